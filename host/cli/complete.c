/* SPDX-License-Identifier: Apache-2.0 */
/* Shell completion. The shell runs this program with the line in COMP_LINE and reads the
 * printed words (bash: "complete -C"; zsh: bashcompinit; fish: a function). So no script
 * needs an update when commands change. */
#include "cli/cli_internal.h"

#include <curl/curl.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#define WORDS_MAX 64

static void completion_print(const char *word, size_t len, const char *typed)
{
    size_t n = strlen(typed);

    if (len >= n && !strncmp(word, typed, n))
        printf("%.*s\n", (int)len, word);
}

static void offer_options(const struct cli_option *list, size_t n, const char *typed)
{
    for (size_t i = 0; i < n; i++) {
        char name[64];
        int len =
            snprintf(name, sizeof name, "-%s%s", list[i].name, list[i].arg ? "=" : "");
        completion_print(name, (size_t)len, typed);
    }
}

/* Prints the words that can follow argv[0..n) in any row. */
static void offer_words(const char *path, char **argv, int n, const char *typed,
                        const char **last)
{
    const char *rest = cli_after_words(path, argv, n);
    size_t len;

    if (!rest || !*rest)
        return;
    len = strcspn(rest, " ");
    if (*last && !strncmp(*last, rest, len) && (!(*last)[len] || (*last)[len] == ' '))
        return;
    *last = rest;
    completion_print(rest, len, typed);
}

/* Finds the command at the beginning of the line. *ret_words is the number of its words.
 */
static const struct cli_command *completion_command(int argc, char **argv, int *ret_words)
{
    size_t n, aliases_n;
    const struct cli_command *cmds = cli_commands(&n);
    const struct cli_alias *aliases = cli_aliases(&aliases_n);

    for (int words = NM_MIN(argc, 4); words > 0; words--) {
        const char *path = NULL, *rest;

        *ret_words = words;
        for (size_t i = 0; i < aliases_n; i++)
            if ((rest = cli_after_words(aliases[i].path, argv, words)) && !*rest)
                path = aliases[i].target;
        for (size_t i = 0; i < n; i++)
            if (path ? !strcmp(cmds[i].path, path)
                     : (rest = cli_after_words(cmds[i].path, argv, words)) && !*rest)
                return &cmds[i];
    }
    return NULL;
}

/* ---- names and IDs of objects ------------------------------------------------------ */

/* Returns the search context (the kind of object) for completing a command's first
 * argument, or NULL. */
static const char *argument_search_context(const struct cli_command *cmd)
{
    static const struct {
        const char *argument, *context;
    } contexts[] = {
        { "<allocation>", "allocs" },    { "<deployment", "deployments" },
        { "<evaluation>", "evals" },     { "<job", "jobs" },
        { "<namespace>", "namespaces" }, { "<node-pool>", "node_pools" },
        { "<node>", "nodes" },           { "<node_id>", "nodes" },
        { "<parameterized", "jobs" },    { "<plugin", "plugins" },
        { "<quota>", "quotas" },         { "<service_name>", "services" },
        { "<vol", "volumes" },
    };

    for (size_t i = 0; i < NM_COUNT(contexts); i++)
        if (nm_has_prefix(cmd->usage, contexts[i].argument))
            return contexts[i].context;
    return NULL;
}

/* Returns the value of an option "-name=value" on the line, or of an environment
 * variable. */
static const char *line_get_option(char **argv, int n, const char *option,
                                   const char *variable)
{
    for (int i = 0; i < n; i++)
        if (nm_has_prefix(argv[i], option))
            return argv[i] + strlen(option);
    return nm_s(getenv(variable));
}

/* Prints the objects whose ID begins with the typed text. The shell blocks meanwhile, so
 * the process exits if the agent does not answer within a second. */
static void offer_objects(const struct cli_command *cmd, char **argv, int n,
                          const char *typed)
{
    const char *context = argument_search_context(cmd);
    bool selects_job = false; /* "alloc logs -job NAME" */
    struct cli cli = { .cmd = cmd, .arena = nm_arena_new() };
    json_t *body, *answer = NULL, *id;
    size_t i;

    for (int k = 0; k < n; k++)
        selects_job = selects_job || !strcmp(argv[k], "-job");
    context = selects_job && context ? "jobs" : context;
    cli.address = line_get_option(argv, n, "-address=", "NOMAD_ADDR");
    cli.address = *cli.address ? cli.address : "http://127.0.0.1:4646";
    cli.region = line_get_option(argv, n, "-region=", "NOMAD_REGION");
    cli.ns = line_get_option(argv, n, "-namespace=", "NOMAD_NAMESPACE");
    cli.token = line_get_option(argv, n, "-token=", "NOMAD_TOKEN");
    fflush(stdout);
    alarm(1);
    if (context && curl_global_init(CURL_GLOBAL_DEFAULT) == 0) {
        body = json_pack("{s:s, s:s}", "Prefix", typed, "Context", context);
        if (cli_put(&cli, body, &answer, "/v1/search") == 0)
            json_array_foreach (json_member(json_member(answer, "Matches"), context), i,
                                id)
                printf("%s\n", json_string_value(id));
        json_decref(body);
        json_decref(answer);
        curl_easy_cleanup(cli.curl);
        curl_global_cleanup();
    }
    alarm(0);
    nm_arena_free(cli.arena);
}

/* Returns true if no argument of the command precedes the word that is being typed. */
static bool word_is_first_argument(char **argv, int n)
{
    for (int i = 0; i < n; i++)
        if (*argv[i] != '-')
            return false;
    return true;
}

int cli_complete(const char *line)
{
    _cleanup_free_ char *copy = nm_strdup(line);
    char *argv[WORDS_MAX], *at = copy, *w;
    const char *typed = "", *last = NULL;
    size_t n, aliases_n, len = strlen(line);
    const struct cli_command *cmds = cli_commands(&n), *cmd;
    const struct cli_alias *aliases = cli_aliases(&aliases_n);
    int argc = 0, words = 0;

    while (argc < WORDS_MAX && (w = strsep(&at, " \t")))
        if (*w)
            argv[argc++] = w;
    if (argc > 1 && len && line[len - 1] != ' ' && line[len - 1] != '\t')
        typed = argv[--argc];
    if (!argc)
        return 0;
    cmd = completion_command(argc - 1, argv + 1, &words);
    if (cmd && (*typed == '-' || !*typed)) {
        size_t common_n;
        const struct cli_option *common = cli_common_options(cmd->common, &common_n);
        offer_options(cmd->options, cmd->options_n, typed);
        offer_options(common, common_n, typed);
    }
    for (size_t i = 0; i < n; i++)
        offer_words(cmds[i].path, argv + 1, argc - 1, typed, &last);
    for (size_t i = 0; argc == 1 && i < aliases_n; i++)
        if (!aliases[i].deprecated)
            completion_print(aliases[i].path, strlen(aliases[i].path), typed);
    if (cmd && *typed != '-' &&
        word_is_first_argument(argv + 1 + words, argc - 1 - words))
        offer_objects(cmd, argv + 1 + words, argc - 1 - words, typed);
    return 0;
}

/* ---- installation in shells -------------------------------------------------------- */
/* Overwrites a file without emptying it first, so that a full disk cannot destroy it. The
 * file keeps its owner and its links. */
static bool shell_file_write(const char *path, const struct nm_buf *text)
{
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
    bool is_written;

    if (fd < 0)
        return false;
    errno = ENOSPC; /* the reason of a short write */
    is_written = write(fd, text->p, text->n) == (ssize_t)text->n &&
                 ftruncate(fd, (off_t)text->n) == 0;
    return close(fd) == 0 && is_written;
}

/* Returns 1 if the file had to change, or 0. Sets *has_failed after an error message. */
static int shell_file_update(const char *path, const char *line, bool install,
                             bool *has_failed)
{
    struct nm_buf out = { 0 };
    _cleanup_(nm_fclosep) FILE *file = fopen(path, "re");
    char *text = NULL;
    size_t cap = 0, n = strlen(line);
    bool exists = false;

    while (file && getline(&text, &cap, file) >= 0)
        if (strncmp(text, line, n))
            nm_buf_puts(&out, text);
        else
            exists = true;
    free(text);
    if (install)
        nm_buf_printf(&out, "%s%s\n", out.n && out.p[out.n - 1] != '\n' ? "\n" : "",
                      line);
    if (exists != install) {
        if (shell_file_write(path, &out))
            printf("%s %s\n", install ? "Completion added to" : "Completion removed from",
                   path);
        else
            *has_failed = cli_fail("Error writing %s: %s", path, cli_errno(errno));
    }
    nm_buf_done(&out);
    return exists != install;
}

static bool file_exists(const char *path)
{
    return access(path, F_OK) == 0;
}

int cli_complete_install(bool install)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *home = getenv("HOME"), *line, *bash, *zsh, *fish;
    char self[4096];
    ssize_t n = readlink("/proc/self/exe", self, sizeof self - 1);
    bool has_failed = false;
    int shells = 0;

    if (!home || !*home || n <= 0)
        return cli_fail("Error: the home folder is unknown; set HOME");
    self[n] = '\0';
    line = nm_arena_printf(arena, "complete -C %s nomad", self);
    bash = nm_arena_printf(arena, "%s/.bashrc", home);
    zsh = nm_arena_printf(arena, "%s/.zshrc", home);
    fish = nm_arena_printf(arena, "%s/.config/fish", home);
    if (file_exists(bash))
        shells += shell_file_update(bash, line, install, &has_failed);
    if (file_exists(zsh)) {
        if (install) /* uninstall keeps this line: other programs may need it */
            shell_file_update(zsh, "autoload -U +X bashcompinit && bashcompinit", true,
                              &has_failed);
        shells += shell_file_update(zsh, line, install, &has_failed);
    }
    if (file_exists(fish)) {
        mkdir(nm_arena_printf(arena, "%s/completions", fish), 0755);
        fish = nm_arena_printf(arena, "%s/completions/nomad.fish", fish);
        shells += shell_file_update(
            fish,
            nm_arena_printf(arena,
                            "complete -f -c nomad -a '(env COMP_LINE=(commandline "
                            "-cp) %s)'",
                            self),
            install, &has_failed);
    }
    if (!shells)
        return cli_fail(
            "Error: nothing to %s: %s in %s", install ? "install" : "uninstall",
            install ? "no shell configuration without the completion was found"
                    : "the completion is not in any shell configuration",
            home);
    return has_failed;
}
