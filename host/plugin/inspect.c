/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the description of a plugin without an agent: starts a worker for the file, reads
 * its first message, and terminates the worker. No code of the plugin runs in this
 * process.
 *
 * Used by the command line (plugin list, inspect) and by config validate. */
#include <dirent.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "plugin/facts.h"
#include "plugin/worker/load.h"
#include "plugin/kinds/secrets.h"
#include "plugin/plugin.h"
#include "plugin/protocol.h"

/* ---- files ------------------------------------------------------------------------- */
/* Tries `places` in order. Callers list the directories of a build tree before those of
 * an installation. */
char *program_find_file(const char *const *places, const char *name, int mode)
{
    char dir[4096], *slash;
    ssize_t n = readlink("/proc/self/exe", dir, sizeof dir - 1);

    dir[n > 0 ? n : 0] = '\0';
    slash = strrchr(dir, '/');
    if (slash)
        *slash = '\0';
    for (; *places; places++) {
        char *path = nm_asprintf("%s/%s%s", dir, *places, name);
        if (access(path, mode) == 0)
            return path;
        free(path);
    }
    return NULL;
}

char *program_find_helper(const char *name)
{
    return program_find_file(
        (const char *const[]){ "", "../bin/", "../libexec/nomad/", NULL }, name, X_OK);
}

/* Opens the directory of a path, and returns the file name in *ret_file. */
static int plugin_open_dir(const char *path, const char **ret_file,
                           struct nm_error *error)
{
    const char *slash = strrchr(path, '/');
    char *dir =
        slash ? nm_asprintf("%.*s", (int)NM_MAX(slash - path, 1), path) : nm_strdup(".");
    int fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    *ret_file = slash ? slash + 1 : path;
    if (fd < 0)
        nm_fail(error, -errno, "cannot open folder '%s': %s", dir, strerror(errno));
    else if (plugin_dir_check(fd, dir, error) < 0) {
        close(fd);
        fd = -1;
    }
    free(dir);
    return fd;
}

int plugin_image_open_path(const char *path, struct plugin_image *ret,
                           struct nm_error *error)
{
    const char *file;
    int dir = plugin_open_dir(path, &file, error), r;

    if (dir < 0)
        return error->code;
    r = plugin_image_open(dir, file, ret, error);
    close(dir);
    if (r == 0)
        r = plugin_abi_check(ret->name, ret->abi_major, ret->abi_minor, error);
    return r;
}

/* ---- description ------------------------------------------------------------------- */
static int worker_spawn(const char *worker, const char *path,
                        const struct plugin_image *im, int sock, pid_t *ret)
{
    char *const argv[] = { (char *)(uintptr_t)worker, (char *)(uintptr_t)im->name,
                           im->foreign ? (char *)(uintptr_t)path : NULL, "", NULL };
    posix_spawn_file_actions_t fa;
    int s = fcntl(sock, F_DUPFD_CLOEXEC, 16), m = fcntl(im->fd, F_DUPFD_CLOEXEC, 16), r;

    posix_spawn_file_actions_init(&fa);
    posix_spawn_file_actions_adddup2(&fa, s, 3);
    posix_spawn_file_actions_adddup2(&fa, m, 4);
    posix_spawn_file_actions_addclosefrom_np(&fa, 5); /* It would write errors to 5. */
    unsetenv("LD_LIBRARY_PATH");
    unsetenv("LTDL_LIBRARY_PATH");
    r = posix_spawn(ret, worker, &fa, NULL, argv, environ);
    posix_spawn_file_actions_destroy(&fa);
    close(s);
    close(m);
    return -r;
}

/* Waits up to ten seconds for the first frame of a worker. */
static int worker_receive_frame(int fd, struct nm_buf *in, struct pw_header *header,
                                const uint8_t **body)
{
    int64_t until = nm_mono_ns() + 10 * NM_SECOND, k;

    while ((k = pw_next(in->p, in->n, header, body)) == 0) {
        struct pollfd poll_fd = { fd, POLLIN, 0 };
        ssize_t n;
        if (nm_mono_ns() > until || poll(&poll_fd, 1, 1000) < 0)
            return -ETIMEDOUT;
        if (!poll_fd.revents)
            continue;
        nm_buf_reserve(in, 65536);
        n = recv(fd, in->p + in->n, 65536, 0);
        if (n <= 0)
            return -EPIPE;
        in->n += (size_t)n;
    }
    return k < 0 ? (int)k : 0;
}

/* Receives the plugin's description from the worker into *ret. On failure, returns a
 * negative code and stores the reason in *error. */
static int worker_receive_description(int fd, struct nm_arena *arena,
                                      struct pw_plugin **ret, struct nm_error *error)
{
    struct nm_buf in = { 0 };
    struct pw_header header;
    const uint8_t *body;
    struct pw_error *why;
    int r = worker_receive_frame(fd, &in, &header, &body);

    if (r == 0 && header.type == PW_HELLO)
        r = PW_DECODE(pw_plugin, body, header.length, arena, ret, error);
    else if (r == 0 && header.type == PW_REFUSED &&
             (r = PW_DECODE(pw_error, body, header.length, arena, &why, error)) == 0)
        r = nm_fail(error, -ENOEXEC, "%s%s%s", why->where, *why->where ? ": " : "",
                    why->what);
    else if (!error->code)
        r = nm_fail(error, r < 0 ? r : -EBADMSG,
                    "the worker process exited before it described the plugin");
    nm_buf_done(&in);
    return r;
}

/* Prints each warning once, because plugins of several kinds can share a name and a
 * block. The printed lines stay in memory until the command ends. */
static void plugin_print_warning(const struct pw_plugin *plugin, const char *text)
{
    static struct nm_buf printed;
    _cleanup_free_ char *line =
        nm_asprintf("WARNING: plugin \"%s\": %s\n", plugin->name, text);

    if (nm_find_text(nm_buf_cstr(&printed), line))
        return;
    nm_buf_puts(&printed, line);
    fputs(line, stderr);
}

static void plugin_print_ignored_settings(const struct pw_plugin *plugin,
                                          const struct nm_value *settings,
                                          struct nm_arena *arena)
{
    for (uint32_t i = 0; plugin->config && i < plugin->config->fields.n; i++) {
        const struct pw_field *field = plugin->config->fields.v[i];

        if (nm_has_prefix(nm_s(field->doc), PLUGIN_IGNORED_DOC) &&
            nm_value_get(settings, field->name))
            plugin_print_warning(
                plugin, nm_arena_printf(arena, "the setting %s has no effect; remove it",
                                        field->name));
    }
}

/* Sends the settings to the worker, as an agent does, and prints its warnings. Only a
 * permanent rejection is an error, because a service that the plugin needs may run on
 * another machine. */
static int worker_check_settings(int fd, struct nm_arena *arena,
                                 const struct pw_plugin *plugin,
                                 const struct nm_value *settings, struct nm_error *error)
{
    struct pw_init init = {
        .data_dir = "", .node_id = "", .alloc_dir = "", .allowed_networks = ""
    };
    struct nm_buf buffer = { 0 }, config = { 0 };
    struct pw_header header;
    const uint8_t *body;
    struct pw_error *why;
    struct pw_line *line;
    int r;

    plugin_print_ignored_settings(plugin, settings, arena);
    nm_msgpack_put_value(&config, settings);
    init.config = (nm_bytes){ (uint32_t)config.n, config.p };
    pw_frame(&buffer, PW_INIT, 1, &pw_init_schema, &init);
    nm_buf_done(&config);
    if (send(fd, buffer.p, buffer.n, MSG_NOSIGNAL) != (ssize_t)buffer.n)
        buffer.n = 0; /* the worker has ended: there will be no response */
    nm_buf_clear(&buffer);
    while ((r = worker_receive_frame(fd, &buffer, &header, &body)) == 0 &&
           header.id != 1) {
        if (header.type == PW_LOG &&
            PW_DECODE(pw_line, body, header.length, arena, &line, NM_UNREAD) == 0 &&
            line->severity == NOMAD_WARN)
            plugin_print_warning(plugin, line->text);
        nm_buf_drop(&buffer, sizeof header + header.length);
    }
    if (r == 0 && header.type == PW_FAILED &&
        PW_DECODE(pw_error, body, header.length, arena, &why, NM_UNREAD) == 0 &&
        why->code == -EINVAL) {
        r = nm_fail(error, -EINVAL, "%s", why->what);
        snprintf(error->where, sizeof error->where, "%s", why->where);
    }
    nm_buf_done(&buffer);
    return r == -EINVAL ? r : 0;
}

int plugin_read_description(const char *path, struct plugin_image *im,
                            struct nm_arena *arena, const struct nm_value *settings,
                            struct pw_plugin **ret, struct nm_error *error)
{
    _cleanup_free_ char *worker = program_find_helper("nomad-plugin-worker");
    int pair[2], r = plugin_image_open_path(path, im, error);
    pid_t pid;

    if (r < 0)
        return r;
    if (!worker)
        return nm_fail(error, -ENOENT, "nomad-plugin-worker was not found");
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, pair) < 0)
        return nm_fail(error, -errno, "cannot create a socket pair: %s", strerror(errno));
    r = worker_spawn(worker, path, im, pair[1], &pid);
    close(pair[1]);
    if (r < 0) {
        nm_fail(error, r, "cannot start %s", worker);
    } else {
        r = worker_receive_description(pair[0], arena, ret, error);
        if (r == 0 && settings)
            r = worker_check_settings(pair[0], arena, *ret, settings, error);
        kill(pid, SIGKILL);
        waitpid(pid, NULL, 0);
    }
    close(pair[0]);
    return r;
}

/* ---- settings without an agent ----------------------------------------------------- */
/* Checks the settings `settings` with the first plugin in `dir` that they apply to. */
static int plugin_check_settings_in_dir(const char *dir,
                                        const struct plugin_settings *settings,
                                        struct nm_arena *keep, nomad_strings *names,
                                        struct nm_error *error)
{
    struct dirent **v = NULL;
    int n = scandir(dir, &v, dirent_may_be_plugin, alphasort), found = 0;

    for (int i = 0; i < n; i++) {
        _cleanup_free_ char *path = nm_asprintf("%s/%s", dir, v[i]->d_name);
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        struct plugin_image im = { .fd = -1 };
        struct nm_error other = { 0 }, err = { 0 };
        struct pw_plugin *description;

        if (!found && plugin_path_is_candidate(path) &&
            plugin_image_open_path(path, &im, &other) == 0)
            nm_strings_push(keep, names, nm_arena_str(keep, im.name));
        if (im.fd >= 0 && plugin_settings_are_for(settings->name,
                                                  plugin_kind_parse(im.kind), im.name)) {
            found = 1;
            close(im.fd);
            im.fd = -1;
            if (settings->config &&
                plugin_read_description(path, &im, arena, settings->config, &description,
                                        &err) == -EINVAL) {
                *error = err;
                found = -EINVAL;
            }
        }
        if (im.fd >= 0)
            close(im.fd);
        free(v[i]);
    }
    free(v);
    return found;
}

int plugin_settings_check(const char *const *dirs, const struct plugin_settings *settings,
                          struct nm_arena *arena, nomad_strings *names,
                          struct nm_error *reterr)
{
    int r = 0;

    for (; r == 0 && *dirs; dirs++)
        r = plugin_check_settings_in_dir(*dirs, settings, arena, names, reterr);
    if (r < 0) {
        if (!nm_has_prefix(reterr->where, "config"))
            /* add the prefix "config" unless the worker has already added it */
            nm_error_prepend(reterr, "config");
        nm_error_prepend(reterr, settings->name);
    }
    return r;
}

/* ---- facts without an agent -------------------------------------------------------- */
static void installed_add_file(nm_list *installed, const char *path,
                               struct nm_arena *arena)
{
    struct plugin_image image = { .fd = -1 };
    nomad_map facts;

    if (plugin_path_is_candidate(path) &&
        plugin_image_open_path(path, &image, NM_UNREAD) == 0 &&
        plugin_kind_parse(image.kind) &&
        plugin_image_read_facts(&image, arena, &facts, NM_UNREAD) == 0) {
        struct installed_plugin *plugin = NM_GET(arena, struct installed_plugin);

        plugin->kind = plugin_kind_parse(image.kind);
        plugin->name = nm_arena_str(arena, image.name);
        plugin->facts = facts;
        nm_list_push(arena, installed, plugin);
    }
    nm_closep(&image.fd);
}

nm_list plugin_list_installed(const char *const *folders, struct nm_arena *arena)
{
    nm_list installed = { 0 };

    for (; *folders; folders++) {
        _cleanup_free_ struct dirent **files = NULL;
        int count = scandir(*folders, &files, dirent_may_be_plugin, alphasort);

        for (int i = 0; i < count; i++) {
            installed_add_file(
                &installed, nm_arena_printf(arena, "%s/%s", *folders, files[i]->d_name),
                arena);
            free(files[i]);
        }
    }
    return installed;
}

nm_list plugin_list_key_services(const char *const *folders, struct nm_arena *arena)
{
    nm_list installed = plugin_list_installed(folders, arena), services = { 0 };

    for (uint32_t i = 0; i < installed.n; i++) {
        const struct installed_plugin *plugin = installed.v[i];
        struct key_service_facts *service = NM_GET(arena, struct key_service_facts);

        service->provider = nm_map_value(&plugin->facts, "keyring_provider");
        service->required = nm_s(nm_map_value(&plugin->facts, "keyring_required"));
        service->optional = nm_s(nm_map_value(&plugin->facts, "keyring_optional"));
        if (plugin->kind == NOMAD_SECRETS && service->provider)
            nm_list_push(arena, &services, service);
    }
    return services;
}

/* ---- tasks without an agent -------------------------------------------------------- */
const struct nomad_schema *plugin_task_schema_in(const char *dir, const char *driver,
                                                 struct nm_arena *arena)
{
    _cleanup_free_ char *path = nm_asprintf("%s/driver-%s.so", dir, driver);
    struct plugin_image im = { .fd = -1 };
    const struct nomad_schema *schema = NULL;
    struct pw_plugin *description;

    if (!strchr(driver, '/') && access(path, R_OK) == 0 &&
        plugin_read_description(path, &im, arena, NULL, &description, NM_UNREAD) == 0 &&
        description->task_config &&
        pw_schema_unpack(arena, description->task_config, &schema, NM_UNREAD) < 0)
        schema = NULL;
    if (im.fd >= 0)
        close(im.fd);
    return schema;
}
