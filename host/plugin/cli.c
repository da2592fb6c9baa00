/* SPDX-License-Identifier: Apache-2.0 */
/* The commands nomad plugin list | inspect | check: list a directory, describe a file,
 * and run the conformance test of the SDK. No code of a plugin runs in this process:
 * inspect starts a worker for it. */
#include <dirent.h>
#include <sys/mman.h>
#include <unistd.h>

#include "plugin/worker/load.h"
#include "plugin/plugin.h"
#include "plugin/protocol.h"

/* ---- list -------------------------------------------------------------------------- */
static int dirent_compare_by_name(const struct dirent **left, const struct dirent **right)
{
    return strcmp((*left)->d_name, (*right)->d_name);
}

int dirent_may_be_plugin(const struct dirent *entry)
{
    return entry->d_name[0] != '.' && entry->d_type != DT_DIR;
}

bool plugin_path_is_candidate(const char *path)
{
    return nm_has_suffix(path, ".so") || access(path, X_OK) == 0;
}

static char *plugin_find_own_dir(void)
{
    return program_find_file(
        (const char *const[]){ "../plugins", "../lib/nomad/plugins", NULL }, "", R_OK);
}

static int cli_list_dir(const char *folder)
{
    struct dirent **v;
    int n = scandir(folder, &v, dirent_may_be_plugin, dirent_compare_by_name);

    if (n < 0) {
        fprintf(stderr, "Cannot read %s: %s\n", folder, strerror(errno));
        return 1;
    }
    for (int i = 0; i < n; i++) {
        char *path = nm_asprintf("%s/%s", folder, v[i]->d_name);
        struct plugin_image im = { .fd = -1 };
        struct nm_error error = { 0 };
        int r = plugin_path_is_candidate(path) ? plugin_image_open_path(path, &im, &error)
                                               : 0;

        if (r < 0)
            printf("%-16s %-10s %-9s %-5s %s: %s\n", "-", "-", "-", "-", path,
                   error.what);
        else if (im.foreign)
            printf("%-16s %-10s %-9s %-5s %s\n", im.name, "program", "-", "-", path);
        else if (im.fd < 0)
            ;
        else
            printf("%-16s %-10s %-9s %d.%-3d %s\n", im.name,
                   plugin_kind_text(plugin_kind_parse(im.kind)), im.version, im.abi_major,
                   im.abi_minor, path);
        if (im.fd >= 0)
            close(im.fd);
        free(path);
        free(v[i]);
    }
    free(v);
    return 0;
}

static int cli_list(int argc, char **argv)
{
    char *own = plugin_find_own_dir();
    int r = 0;

    printf("%-16s %-10s %-9s %-5s %s\n", "Name", "Kind", "Version", "ABI", "File");
    for (int i = 1; i < argc; i++)
        r |= cli_list_dir(argv[i]);
    if (argc == 1 && own)
        r = cli_list_dir(own);
    else if (argc == 1)
        r = 1;
    if (argc == 1 && !own)
        fprintf(stderr, "No plugin folder was found. Pass the folder as an argument.\n");
    free(own);
    return r;
}

/* ---- inspect ----------------------------------------------------------------------- */
static void cli_print_fields(const struct pw_schema *schema, int depth)
{
    static const char *const kinds[] = {
        "",       "bool",     "number", "number",
        "number", "duration", "string", "list of strings",
        "map",    "block",    "blocks", "any"
    };

    for (uint32_t i = 0; i < schema->fields.n && depth < NM_DEPTH_MAX / 4; i++) {
        const struct pw_field *field = schema->fields.v[i];
        printf("%*s%-*s %-16s%s%s%s%s%s%s\n", 2 + 2 * depth, "", 26 - 2 * depth,
               field->name,
               field->kind > 0 && field->kind <= NOMAD_ANY ? kinds[field->kind] : "?",
               field->doc, field->flags & NOMAD_LABEL ? " Label of the block." : "",
               field->flags & NOMAD_REQUIRED ? " Required." : "",
               nm_empty(field->dflt) ? "" : " Default ", field->dflt,
               nm_empty(field->dflt) ? "" : ".");
        if (field->sub)
            cli_print_fields(field->sub, depth + 1);
    }
}

static void cli_print_digest(int fd)
{
    size_t size = (size_t)lseek(fd, 0, SEEK_END);
    uint8_t *file = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0), sum[64];
    char digest[65];

    if (file == MAP_FAILED) {
        printf("SHA-256  = unknown: %s\n", strerror(errno));
        return;
    }
    nm_hex(sum, nm_digest(NM_SHA256, file, size, sum), digest);
    munmap(file, size);
    printf("SHA-256  = %s\n", digest);
}

static void cli_print_plugin(const struct plugin_image *im,
                             const struct pw_plugin *description)
{
    /* a bridge has no settings under its own name: they are given under the name of the
     * external program */
    bool others = description->for_programs && !im->foreign;

    printf("Name     = %s\nKind     = %s\nVersion  = %s\n", description->name,
           plugin_kind_text((int)description->kind), description->version);
    if (im->foreign) {
        printf("Protocol = Nomad's own\n");
    } else {
        printf("ABI      = %d.%d\n", im->abi_major, im->abi_minor);
        cli_print_digest(im->fd);
    }
    printf("Offers   =");
    for (uint32_t i = 0; i < description->ops.n; i++)
        printf(" %s", description->ops.v[i]);
    printf("\n");
    if (description->schemes.n) {
        printf("Schemes  =");
        for (uint32_t i = 0; i < description->schemes.n; i++)
            printf(" %s", description->schemes.v[i]);
        printf("\n");
    }
    if (!nm_empty(description->format))
        printf("Format   = %s\n", description->format);
    if (description->config && others)
        printf("\nSettings: plugin \"NAME OF THE PROGRAM'S FILE\" { config { } }\n");
    /* A blob store and a fetcher often have the same name, and different settings. */
    else if (description->config &&
             (description->kind == NOMAD_BLOB || description->kind == NOMAD_FETCH))
        printf("\nSettings: plugin \"%s-%s\" { config { } }\n",
               plugin_kind_text((int)description->kind), im->name);
    else if (description->config)
        printf("\nSettings: plugin \"%s\" { config { } }, or %s.cfg beside the file\n",
               im->name, im->name);
    if (description->config)
        cli_print_fields(description->config, 0);
    if (description->task_config && others)
        printf("\nTask: driver = \"WHAT THE PROGRAM CALLS ITSELF\", config { }\n");
    else if (description->task_config)
        printf("\nTask: driver = \"%s\", config { }\n", description->name);
    if (description->task_config)
        cli_print_fields(description->task_config, 0);
}

/* Finds a plugin by its name or its file name in the plugin directory of this
 * installation. The caller frees *ret. Returns false if `name` is a path. */
static bool plugin_find_by_name(const char *name, char **ret)
{
    _cleanup_free_ char *folder =
        strchr(name, '/') || access(name, F_OK) == 0 ? NULL : plugin_find_own_dir();
    struct dirent **v;
    int n =
        folder ? scandir(folder, &v, dirent_may_be_plugin, dirent_compare_by_name) : 0;

    *ret = NULL;
    for (int i = 0; i < n; i++) {
        struct plugin_image im = { .fd = -1 };
        char *path = nm_asprintf("%s/%s", folder, v[i]->d_name);
        size_t len = strlen(name);

        if (!*ret && plugin_path_is_candidate(path) &&
            plugin_image_open_path(path, &im, NM_UNREAD) == 0 &&
            (nm_streq(im.name, name) ||
             (!strncmp(v[i]->d_name, name, len) &&
              (!v[i]->d_name[len] || nm_streq(v[i]->d_name + len, ".so")))))
            *ret = nm_take(&path);
        if (im.fd >= 0)
            close(im.fd);
        free(path);
        free(v[i]);
    }
    if (n > 0 || (folder && n == 0))
        free(v);
    return *ret != NULL;
}

static int cli_inspect(const char *path)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct plugin_image im = { .fd = -1 };
    struct nm_error error = { 0 };
    _cleanup_free_ char *found = NULL;
    struct pw_plugin *description;
    int r;

    if (plugin_find_by_name(path, &found))
        path = found;
    r = plugin_read_description(path, &im, arena, NULL, &description, &error);
    if (r < 0)
        fprintf(stderr, "%s: %s\n", path, error.what);
    else
        cli_print_plugin(&im, description);
    if (im.fd >= 0)
        close(im.fd);
    return r < 0;
}

/* ---- check ------------------------------------------------------------------------- */
static int cli_check(int argc, char **argv)
{
    _cleanup_free_ char *path = program_find_helper("nomad-plugin-check");

    if (!path) {
        fprintf(
            stderr,
            "nomad-plugin-check was not found. Install the SDK (package nomad-sdk).\n");
        return 1;
    }
    (void)argc;
    argv[0] = path;
    execv(path, argv);
    fprintf(stderr, "cannot start %s: %s\n", path, strerror(errno));
    return 1;
}

/* Returns the exit code. */
static int print_usage(FILE *out)
{
    fprintf(out, "Usage: nomad plugin list [folder ...]\n"
                 "       nomad plugin inspect <name | plugin.so>\n"
                 "       nomad plugin check <plugin.so> [options]\n");
    return out == stdout ? 0 : 1;
}

static bool is_help_option(const char *arg)
{
    return !strcmp(arg, "-h") || !strcmp(arg, "-help") || !strcmp(arg, "--help");
}

int plugin_cli(int argc, char **argv)
{
    if (argc >= 2 && !strcmp(argv[0], "check"))
        return cli_check(argc, argv); /* `check` prints its own help */
    if (argc >= 2 && is_help_option(argv[1]))
        return print_usage(stdout);
    if (argc >= 1 && !strcmp(argv[0], "list"))
        return cli_list(argc, argv);
    if (argc == 2 && !strcmp(argv[0], "inspect"))
        return cli_inspect(argv[1]);
    return print_usage(stderr);
}
