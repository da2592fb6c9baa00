/* SPDX-License-Identifier: Apache-2.0 */
/* The program nomad-import, which `nomad job import` executes. It reads the input, prints
 * the differences, and writes the files. */
#include <fcntl.h>
#include <getopt.h>
#include <stdarg.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crypto/entropy.h"
#include "base/crypto/guard.h"
#include "import/input.h"

/* Prints an error, and returns the exit code. */
NM_PRINTF(1, 2) static int program_fail(const char *format, ...)
{
    va_list arguments;

    va_start(arguments, format);
    vfprintf(stderr, format, arguments);
    va_end(arguments);
    fputc('\n', stderr);
    return 1;
}

/* Replaces a file in one step, because it can hold the only copy of a secret. */
static int file_write(const struct import_file *file, const char *path)
{
    _cleanup_free_ char *draft = nm_asprintf("%s.%d.tmp", path, (int)getpid());
    size_t length = strlen(file->text);
    int fd = open(draft, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC,
                  file->is_secret ? 0600 : 0644);

    if (fd < 0)
        return program_fail("Failed to create %s: %s", draft, strerror(errno));
    errno = ENOSPC; /* the reason of a short write */
    if (write(fd, file->text, length) != (ssize_t)length || fsync(fd) < 0 ||
        rename(draft, path) < 0) {
        program_fail("Failed to write %s: %s", path, strerror(errno));
        unlink(draft);
        close(fd);
        return 1;
    }
    close(fd);
    return 0;
}

static const char *unsent_mark_path(struct import *import, const char *path)
{
    return nm_arena_printf(import->arena, "%s" IMPORT_UNSENT_SUFFIX, path);
}

/* Prints a path as the end of a command. Its success removes the mark of the file. */
static void file_print_argument(struct import *import, const struct import_file *file,
                                const char *path)
{
    fputs(import_quote_word(import, path), stdout);
    if (file->fetch_command)
        printf(" && rm -f %s", import_quote_word(import, unsent_mark_path(import, path)));
}

/* Prints how to get the earlier versions of the files that are new in the folder. */
static void files_print_fetch_commands(struct import *import, nomad_strings paths)
{
    const char *head =
        "\nIf a command finds an existing job or variable, stop. Do not force it.\n"
        "If it came from this folder, delete its file *" IMPORT_UNSENT_SUFFIX ".\n"
        "For a separate project, choose another -name. For an update, get the existing\n"
        "objects from the cluster, and delete each file that stays empty. In each case,\n"
        "then repeat the import with -force:\n";

    for (uint32_t i = 0; i < paths.n; i++) {
        const struct import_file *file = import->files.v[i];

        if (!file->fetch_command)
            continue;
        printf("%s  # %s > ", head, file->fetch_command);
        file_print_argument(import, file, paths.v[i]);
        putchar('\n');
        head = "";
    }
}

/* Writes the files, and prints the commands that run them. */
static int files_write(struct import *import, const char *prefix, bool can_replace)
{
    static const struct import_file mark = {
        .text = "While this file exists, 'nomad job import' prints a command that "
                "replaces nothing.\n"
    };
    nomad_strings paths = { 0 };
    bool is_setup = true, is_update = false, replaces_values = false;
    struct stat status;

    IMPORT_EACH (struct import_file, file, import->files) {
        const char *path = nm_arena_printf(import->arena, "%s%s", prefix, file->name);

        if (!can_replace && lstat(path, &status) == 0)
            return program_fail("%s already exists. Use -force to replace it.", path);
        nm_strings_push(import->arena, &paths, path);
    }
    for (uint32_t i = 0; i < paths.n; i++) {
        const struct import_file *file = import->files.v[i];

        if (file->fetch_command &&
            file_write(&mark, unsent_mark_path(import, paths.v[i])))
            return 1;
        if (file_write(file, paths.v[i]))
            return 1;
        printf("Wrote %s\n", paths.v[i]);
        is_update |= file->is_job && !file->fetch_command;
        replaces_values |= file->is_secret && !file->fetch_command;
    }
    if (import->node_commands.n || import->volumes.n)
        printf("\nRun once, on the node %s:\n%s", import->host,
               is_update ? "  # Skip the networks and volumes that already exist.\n"
                         : "");
    for (uint32_t i = 0; i < import->node_commands.n; i++)
        printf("  %s\n", import->node_commands.v[i]);
    for (uint32_t i = 0; i < paths.n; i++) {
        const struct import_file *file = import->files.v[i];

        if (is_setup && (file->is_job || file->is_secret)) {
            /* After a refused step, the next job would follow the old version's work. */
            puts("\nRun after this import, and stop if a command fails:\n  (set -e");
            is_setup = false;
        }
        printf("  %s", file->command);
        file_print_argument(import, file, paths.v[i]);
        /* "set -e" ignores a failure before "&&". */
        puts(!is_setup && file->fetch_command ? " || false" : "");
    }
    if (!is_setup)
        puts("  )");
    /* A comment in the block would end it in an interactive zsh. */
    if (replaces_values)
        puts("The command \"var put\" replaces the whole variable. Items that were added "
             "or\nchanged only in the cluster are lost.");
    files_print_fetch_commands(import, paths);
    return 0;
}

/* Warns about the jobs that can replace one that the import has not seen. */
static void jobs_warn_unchecked(struct import *import, bool prints_jobs)
{
    IMPORT_EACH (struct import_file, file, import->files) {
        int length = (int)(strlen(file->name) - strlen(".nomad.hcl"));

        if (!file->is_job || (file->fetch_command && !prints_jobs))
            continue; /* The printed command replaces no job. */
        if (file->fetch_command)
            fputs("Warning: The import knows no version of this job from a cluster. Run "
                  "a new job\nwith -check-index=0. An update can lose data.\n",
                  stderr);
        else
            fprintf(stderr,
                    "Warning: The import has compared this update only with %s.\n"
                    "If the cluster runs another version, the update can lose data.\n",
                    file->name);
        fprintf(stderr,
                "To check it, save the output of 'nomad job inspect -hcl %.*s' as\n"
                "%s beside the input. Then import with -force, without -stdout.\n\n",
                length, file->name, file->name);
    }
}

static nomad_map environment_read(struct nm_arena *arena)
{
    _cleanup_free_ char *current = getcwd(NULL, 0);
    nomad_map variables = { 0 };

    /* Compose sets this variable if the environment lacks it, as it does after sudo. */
    if (current && input_is_text(current, strlen(current)))
        nm_map_set(arena, &variables, "PWD", nm_arena_str(arena, current));
    for (char **entry = environ; *entry; entry++) {
        char *value = nm_arena_str(arena, *entry), *name = strsep(&value, "=");

        if (value && input_is_text(value, strlen(value)))
            nm_map_set(arena, &variables, name, value);
    }
    return variables;
}

/* Returns the text of a file or, for "-", of the standard input. NULL: errno is set. */
static const char *source_read(struct nm_arena *arena, const char *path)
{
    FILE *file = nm_streq(path, "-") ? stdin : fopen(path, "re");
    char *text = NM_GET_N(arena, INPUT_FILE_MAX + 1, char);
    size_t length;
    int code = 0;

    if (!file)
        return NULL;
    length = fread(text, 1, INPUT_FILE_MAX, file);
    if (ferror(file))
        code = errno;
    else if (length == INPUT_FILE_MAX)
        code = EFBIG;
    else if (length != strlen(text))
        code = EILSEQ;
    fclose(file);
    errno = code;
    return code ? NULL : text;
}

/* Sets the folder of the project. As in Compose, its path keeps the names of links, so a
 * link to the newest release remains one project. `real` is the path without links. */
static void project_set_folder(struct import *import, const char *prefix,
                               const char *real)
{
    _cleanup_free_ char *current = get_current_dir_name(), *target = NULL;

    import->folder = nm_s(current);
    import->folder = input_resolve_path(import, prefix);
    target = realpath(import->folder, NULL);
    if (!nm_streq(nm_s(target), real)) /* ".." follows a link */
        import->folder = nm_arena_str(import->arena, real);
}

static int source_refuse(const struct import *import, const char *path)
{
    _cleanup_(nm_buf_done) struct nm_buf names = { 0 };

    if (import->severity == IMPORT_INVALID)
        return program_fail("Nothing was written. Correct the errors.");
    for (uint32_t i = 0; i < import->open_risks.n; i++)
        nm_buf_printf(&names, "%s%s", i ? "," : "", import->open_risks.v[i]);
    return program_fail("Nothing was written. Change %s, or read about these risks "
                        "above, and add them to -accept-risks: %s",
                        path, nm_buf_cstr(&names));
}

static int source_convert(struct import *import, const char *path, bool prints_jobs,
                          bool can_replace)
{
    const char *slash = strrchr(path, '/'),
               *prefix = nm_arena_strn(import->arena, path,
                                       slash ? (size_t)(slash + 1 - path) : 0);
    _cleanup_free_ char *folder = realpath(*prefix ? prefix : ".", NULL);
    const char *text = folder ? source_read(import->arena, path) : NULL;
    bool is_converted;

    if (!text)
        return program_fail("Failed to read %s: %s", path,
                            errno == EILSEQ ? "it is not a text file" : strerror(errno));
    import->path = path + strlen(prefix);
    project_set_folder(import, prefix, folder);
    is_converted = import_convert(import, text);
    fprintf(stderr, "%s\n", import_format_report(import, ""));
    if (!is_converted)
        return source_refuse(import, path);
    if (prints_jobs || can_replace)
        jobs_warn_unchecked(import, prints_jobs);
    if (!prints_jobs)
        return files_write(import, prefix, can_replace);
    for (uint32_t i = 0; i < import->node_commands.n; i++)
        if (!nm_streq(import->node_commands.v[i], import->shown_commands.v[i]))
            fprintf(stderr, "The job needs: %s\n", import->node_commands.v[i]);
    IMPORT_EACH (struct import_file, file, import->files)
        if (file->is_job)
            fputs(file->text, stdout);
        else
            fprintf(stderr, "The job needs %s. Omit -stdout to write both files.\n",
                    file->name);
    return fflush(stdout) ? program_fail("Failed to print the jobs: %s", strerror(errno))
                          : 0;
}

int main(int argc, char **argv)
{
    static const struct option options[] = {
        { "accept-risks", required_argument, NULL, 'a' },
        { "force", no_argument, NULL, 'f' },
        { "stdout", no_argument, NULL, 's' },
        { "host", required_argument, NULL, 'h' },
        { "name", required_argument, NULL, 'n' },
        { 0 },
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    char host[HOST_NAME_MAX + 1] = "";
    struct import import = { .arena = arena,
                             .host = host,
                             .environment = environment_read(arena) };
    bool prints_jobs = false, can_replace = false;
    int option;

    nm_guard_process();
    nm_entropy(&import.item_serial, sizeof import.item_serial);
    gethostname(host, sizeof host - 1);
    while ((option = getopt_long(argc, argv, "", options, NULL)) >= 0 && option != '?') {
        for (char *rest = optarg; option == 'a' && rest;)
            nm_strings_push(arena, &import.accepted_risks, strsep(&rest, ","));
        can_replace |= option == 'f';
        prints_jobs |= option == 's';
        if (option == 'h')
            import.host = optarg;
        if (option == 'n')
            import.name = optarg;
    }
    if (option == '?' || optind != argc - 1)
        return program_fail("Use this program through 'nomad job import'.");
    return source_convert(&import, argv[optind], prints_jobs, can_replace);
}
