/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the configurations of CNI networks: the files in the operator's folder, sorted by
 * name.
 *
 * Errors in a file are reported in the log, by `nomad config validate`, and as an
 * attribute of the node, which the scheduler shows for jobs that wait. The folders
 * of networks and CNI plugins are watched, so that a new network needs no restart. */
#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "client/network/cni.h"

#define CONFIG_MAX 65536
#define COLLECT_TIME (200 * NM_MILLISECOND) /* between a change and the next check */
/* polling interval, used if the system cannot watch any more folders */
#define CHECK_INTERVAL (5 * NM_SECOND)

/* ---- one file ---------------------------------------------------------------------- */
static const char *cni_read_file(int dir, const char *file, struct nm_arena *a,
                                 size_t *ret_n)
{
    _cleanup_close_ int fd = openat(dir, file, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    struct stat st;
    char *text;
    ssize_t n;

    if (fd < 0 || fstat(fd, &st) < 0)
        return nm_arena_printf(a, "cannot be read: %s", nm_code_text(-errno));
    if (!S_ISREG(st.st_mode) || st.st_size > CONFIG_MAX)
        return S_ISREG(st.st_mode) ? "is larger than 64 KiB" : "is not a file";
    text = nm_arena_get_n(a, CONFIG_MAX + 1, 1);
    n = read(fd, text, CONFIG_MAX);
    *ret_n = n < 0 ? 0 : (size_t)n;
    return text;
}

/* Converts the older format, which is a single program, to a list. */
static struct nm_value *cni_convert_to_list(struct nm_arena *a, struct nm_value *v)
{
    struct nm_value *list, *one;

    if (nm_value_get(v, "plugins"))
        return v;
    one = nm_value_list(a);
    nm_value_add(a, one, v);
    list = nm_value_map(a);
    nm_value_put(a, list, "name", nm_value_str(a, nm_value_get_str(v, "name", "")));
    nm_value_put(a, list, "cniVersion",
                 nm_value_str(a, nm_value_get_str(v, "cniVersion", "0.4.0")));
    nm_value_put(a, list, "plugins", one);
    return list;
}

const char *cni_program(const char *path, const char *type, struct nm_arena *a)
{
    for (const char *p = path; *p && !strchr(type, '/');) {
        size_t n = strcspn(p, ":");
        const char *file = nm_arena_printf(a, "%.*s/%s", (int)n, p, type);

        if (access(file, X_OK) == 0)
            return file;
        p += n + (p[n] == ':');
    }
    return NULL;
}

/* Returns why the programs cannot run, or NULL. */
static const char *cni_check_programs(const struct nm_value *list, const char *path,
                                      struct nm_arena *a)
{
    const struct nm_value *l = nm_value_get(list, "plugins");

    if (l->type != NM_LIST || !l->n)
        return "contains no list \"plugins\"";
    for (size_t i = 0; i < l->n; i++) {
        const char *type =
            l->v[i]->type == NM_MAP ? nm_value_get_str(l->v[i], "type", "") : "";

        if (!*type)
            return "contains a plugin without a \"type\"";
        if (!cni_program(path, type, a))
            return nm_arena_printf(
                a, "needs the program '%s', which is not in client.cni_path (%s)", type,
                path);
    }
    return NULL;
}

/* Returns "lab" for "lab.conflist". */
static const char *file_stem(struct nm_arena *a, const char *file)
{
    return nm_arena_strn(a, file, (size_t)(strrchr(file, '.') - file));
}

static struct cni_config cni_read_config(int dir, const char *file, const char *path,
                                         struct nm_arena *a)
{
    struct cni_config f = { .file = file, .name = file_stem(a, file) };
    struct nm_error e = { 0 };
    struct nm_value *v = NULL;
    size_t n = SIZE_MAX;
    const char *text = cni_read_file(dir, file, a, &n);

    if (n == SIZE_MAX) {
        f.why = text;
    } else if (nm_value_from_json_text(a, text, n, &v, &e) < 0) {
        f.why = nm_arena_printf(a, "is not JSON: %s", e.what);
    } else if (v->type != NM_MAP || !*nm_value_get_str(v, "name", "")) {
        f.why = "contains no \"name\"";
    } else {
        f.name = nm_value_get_str(v, "name", "");
        f.list = cni_convert_to_list(a, v);
        f.why = cni_check_programs(f.list, path, a);
    }
    return f;
}

/* ---- folder ------------------------------------------------------------------------ */
static int file_is_cni_config(const struct dirent *e)
{
    return nm_has_suffix(e->d_name, ".conflist") || nm_has_suffix(e->d_name, ".conf") ||
           nm_has_suffix(e->d_name, ".json");
}

void cni_configs(const char *folder, const char *path, struct nm_arena *a,
                 void (*fn)(const struct cni_config *f, void *arg), void *arg)
{
    struct dirent **v;
    int n = scandir(folder, &v, file_is_cni_config, alphasort);
    _cleanup_close_ int dir = open(folder, O_PATH | O_DIRECTORY | O_CLOEXEC);

    for (int i = 0; i < n; i++) {
        struct cni_config f =
            cni_read_config(dir, nm_arena_str(a, v[i]->d_name), path, a);

        fn(&f, arg);
        free(v[i]);
    }
    if (n >= 0)
        free(v);
}

/* ---- changes ----------------------------------------------------------------------- */
struct folder_scan {
    struct client *c;
    uint64_t seen;
    bool tell;
};

static void cni_add_to_digest(const struct cni_config *f, void *arg)
{
    struct folder_scan *l = arg;

    l->seen = nm_hash64(f->name, strlen(f->name) + 1, l->seen);
    l->seen = nm_hash64(nm_s(f->why), strlen(nm_s(f->why)) + 1, l->seen);
    if (l->tell && f->why)
        log_warn(CLIENT_LOG, "a CNI network cannot be used", "network", f->name, "file",
                 f->file, "reason", f->why, NULL);
}

static void cni_check_folder(void *arg);

static void cni_on_folder_changed(void *arg)
{
    struct client *c = arg;

    env_timer(c->env, &c->cni_timer, COLLECT_TIME, cni_check_folder, c);
}

/* Watches a folder, or the closest parent that exists. */
static struct net_folder *cni_watch_path(struct client *c, char *path)
{
    struct net_folder *w;
    char *slash;

    while (!(w = net_folder_watch(c->o.loop, *path ? path : "/", cni_on_folder_changed,
                                  c)) &&
           (slash = strrchr(path, '/')))
        *slash = '\0';
    return w;
}

/* Watches the folders of networks and of plugins. The watches are recreated after each
 * change, because folders can be created or replaced. Returns false if a folder cannot be
 * watched. */
static bool cni_watch_folders(struct client *c)
{
    _cleanup_free_ char *all = nm_asprintf("%s:%s", c->o.cni_config_dir, c->o.cni_path);
    bool complete = true;
    size_t n = 0;

    for (char *save = NULL, *path = strtok_r(all, ":", &save);
         path && n < NM_COUNT(c->cni_folders); path = strtok_r(NULL, ":", &save)) {
        net_folder_watch_stop(c->cni_folders[n]);
        c->cni_folders[n] = cni_watch_path(c, path);
        complete = complete && c->cni_folders[n];
        n++;
    }
    return complete;
}

static void cni_check_folder(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct client *c = arg;
    struct folder_scan l = { .c = c, .seen = 1 };
    bool watched = cni_watch_folders(c);

    cni_configs(c->o.cni_config_dir, c->o.cni_path, a, cni_add_to_digest, &l);
    if (l.seen != c->cni_seen) {
        c->cni_seen = l.seen;
        l.tell = true;
        cni_configs(c->o.cni_config_dir, c->o.cni_path, a, cni_add_to_digest, &l);
        node_schedule_register(c);
    }
    if (!watched)
        env_timer(c->env, &c->cni_timer, CHECK_INTERVAL, cni_check_folder, c);
}

void cni_watch(struct client *c)
{
    cni_check_folder(c);
}

void cni_watch_stop(struct client *c)
{
    env_timer_cancel(c->env, &c->cni_timer);
    for (size_t i = 0; i < NM_COUNT(c->cni_folders); i++)
        net_folder_watch_stop(nm_take(&c->cni_folders[i]));
}

/* ---- validation -------------------------------------------------------------------- */
struct check {
    void (*fn)(const char *file, const char *reason, void *arg);
    void *arg;
};

static void cni_report_unusable(const struct cni_config *f, void *arg)
{
    const struct check *k = arg;

    if (f->why)
        k->fn(f->file, f->why, k->arg);
}

void client_check_cni(const char *folder, const char *path,
                      void (*fn)(const char *file, const char *reason, void *arg),
                      void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct check k = { fn, arg };

    cni_configs(folder, path, a, cni_report_unusable, &k);
}
