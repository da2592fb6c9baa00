/* SPDX-License-Identifier: Apache-2.0 */
/* Periodic snapshots (server.snapshot_agent): stores the whole state, as `nomad operator
 * snapshot save` writes it, in each configured storage.
 *
 *   on the leader, for each storage:
 *   list the stored snapshots -> the next one is not due: wait
 *                             -> snapshot -> file -> storage -> delete old snapshots
 *
 *   [B1] The only state is the content of the storage: each snapshot's name contains its
 *        time, so that a new leader continues the schedule.
 *   [B2] Old snapshots are deleted only after a new one is stored.
 *   [B3] A snapshot replaces none with a higher index. Otherwise empty servers would
 * delete the backups of the lost cluster. */
#include <fcntl.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "agent/modules.h"
#include "base/backoff.h"

#define ENDING ".snap"
#define STAMP "%Y%m%dT%H%M%SZ"
/* Interval for checking whether this server leads. Backups are hours apart. */
#define LEADER_POLL_NS (10 * NM_SECOND)
#define RETRY_MIN_NS (10 * NM_SECOND)
#define RETRY_MAX_NS (5 * NM_MINUTE)

struct keeper {
    struct agent *ag;
    const char *store; /* name of the plugin */
    int64_t interval_ns, retain, due_ns;
    struct nm_timer timer;
    struct nm_backoff retry;
    struct blob_call *call;
    struct server_snapshot *saving;
    char *file, *key;
    uint64_t index;
    struct nm_arena *old; /* memory of `leaving` */
    nomad_strings leaving;
    uint32_t remaining;
};

struct backup {
    uint32_t n;
    struct keeper *v[];
};

static void backup_check(void *arg);

static void backup_schedule_check(struct keeper *k, int64_t ns)
{
    env_timer(k->ag->env, &k->timer, ns, backup_check, k);
}

static void backup_retry_later(struct keeper *k, const char *what,
                               const struct nm_error *e)
{
    int64_t pause = nm_backoff_next(&k->retry, env_mono(k->ag->env));

    log_error("server", what, "store", k->store, "reason", e->what, "again_in_s",
              LOG_INT(pause / NM_SECOND), NULL);
    backup_schedule_check(k, pause);
}

/* Writes a name such as "nomad-20261221T040512Z-123.snap". */
void backup_name_format(int64_t now_ns, uint64_t index, char out[BACKUP_NAME_SIZE])
{
    time_t now = now_ns / NM_SECOND;
    char stamp[20];
    struct tm tm;

    strftime(stamp, sizeof stamp, STAMP, gmtime_r(&now, &tm));
    snprintf(out, BACKUP_NAME_SIZE, BACKUP_PREFIX "%s-%llu" ENDING, stamp,
             (unsigned long long)index);
}

int64_t backup_name_get_time(const char *key)
{
    struct tm tm = { 0 };
    const char *end;

    if (!nm_has_prefix(key, BACKUP_PREFIX) || !nm_has_suffix(key, ENDING))
        return 0;
    end = strptime(key + strlen(BACKUP_PREFIX), STAMP, &tm);
    return end && *end == '-' ? timegm(&tm) * NM_SECOND : 0;
}

static uint64_t backup_name_get_index(const char *name)
{
    return strtoull(strrchr(name, '-') + 1, NULL, 10);
}

/* ---- deletion of old snapshots ----------------------------------------------------- */
void backup_select_surplus(nomad_strings *names, const char *new_name, int64_t retain)
{
    uint32_t count = 0;

    for (uint32_t i = 0; i < names->n; i++)
        if (!nm_streq(names->v[i], new_name) && /* The same name was overwritten. */
            backup_name_get_index(names->v[i]) <=
                backup_name_get_index(new_name)) /* [B3] */
            names->v[count++] = names->v[i];
    names->n = retain && count >= retain ? count + 1 - (uint32_t)retain : 0;
}

static void backup_delete_next(struct keeper *k);

static void backup_on_deleted(const struct nm_error *e, void *arg)
{
    struct keeper *k = arg;

    k->call = NULL;
    if (e)
        log_warn("server", "an old snapshot cannot be removed", "store", k->store,
                 "object", k->leaving.v[k->remaining], "reason", e->what, NULL);
    k->remaining++;
    backup_delete_next(k);
}

static void backup_delete_next(struct keeper *k)
{
    struct plugin *p = plugins_find(agent_plugins(k->ag), NOMAD_BLOB, k->store);

    if (p && k->remaining < k->leaving.n) {
        k->call = plugin_blob_remove(p, k->leaving.v[k->remaining], backup_on_deleted, k);
        return;
    }
    nm_arena_unref(nm_take(&k->old));
    k->leaving = (nomad_strings){ 0 };
    backup_schedule_check(k, 0);
}

/* ---- creation of a snapshot -------------------------------------------------------- */
static void backup_free_archive(struct keeper *k)
{
    if (k->file)
        unlink(k->file);
    free(nm_take(&k->file));
    free(nm_take(&k->key));
}

static void backup_on_stored(const struct nm_error *e, void *arg)
{
    struct keeper *k = arg;

    k->call = NULL;
    if (e) {
        backup_retry_later(k, "the snapshot could not be stored", e);
    } else {
        log_info("server", "a snapshot was stored", "store", k->store, "object", k->key,
                 "index", LOG_INT(k->index), NULL);
        k->due_ns = backup_name_get_time(k->key) + k->interval_ns;
        k->retry.pause_ns = 0;
        backup_select_surplus(&k->leaving, k->key, k->retain);
        backup_delete_next(k);
    }
    backup_free_archive(k);
}

static void backup_on_snapshot(const struct nm_error *e, uint64_t index, void *arg)
{
    struct keeper *k = arg;
    struct plugin *p = plugins_find(agent_plugins(k->ag), NOMAD_BLOB, k->store);
    struct nm_error missing = { 0 };
    char name[BACKUP_NAME_SIZE];

    k->saving = NULL;
    if (!p) {
        nm_fail(&missing, -ENOENT, "the plugin '%s' of kind blob is no longer installed",
                k->store);
        e = &missing;
    }
    if (e) {
        backup_free_archive(k);
        backup_retry_later(k, "the snapshot was not written", e);
        return;
    }
    backup_name_format(env_now(k->ag->env), index, name);
    k->index = index;
    k->key = nm_strdup(name);
    k->call = plugin_blob_put(p, k->key, k->file, backup_on_stored, k);
}

/* ---- schedule ---------------------------------------------------------------------- */
static void backup_on_listed(const struct nm_error *e, const nm_list *all, void *arg)
{
    struct keeper *k = arg;
    int64_t now = env_now(k->ag->env), newest = 0;
    const char *name;

    k->call = NULL;
    if (e) {
        backup_retry_later(k, "the snapshot store does not respond", e);
        return;
    }
    for (uint32_t i = 0; i < all->n; i++) {
        int64_t t =
            backup_name_get_time(((const struct nomad_blob_info *)all->v[i])->key);
        newest = NM_MAX(newest, t);
    }
    k->due_ns = newest + k->interval_ns;
    if (newest && newest <= now && k->due_ns > now) {
        backup_schedule_check(k, LEADER_POLL_NS);
        return;
    }
    /* [B2] the oldest of these snapshots are deleted after the new one is stored */
    nm_arena_unref(k->old); /* of a failed attempt */
    k->old = nm_arena_new();
    k->leaving = (nomad_strings){ 0 };
    k->remaining = 0;
    for (uint32_t i = 0; i < all->n; i++) {
        const char *key = ((const struct nomad_blob_info *)all->v[i])->key;
        if (backup_name_get_time(key))
            nm_strings_push(k->old, &k->leaving, nm_arena_str(k->old, key));
    }
    name = nm_arena_printf(k->old, "%s-" BACKUP_PREFIX "%lld" ENDING, k->store,
                           (long long)now);
    k->file = nm_asprintf("%s/%s", k->ag->set.data_dir, name);
    /* The paths of the server are relative to the data directory. */
    k->saving = server_snapshot(k->ag->server, name, backup_on_snapshot, k);
}

static void backup_check(void *arg)
{
    struct keeper *k = arg;
    struct plugin *p = plugins_find(agent_plugins(k->ag), NOMAD_BLOB, k->store);
    struct nm_error e = { 0 };

    nm_arena_unref(nm_take(&k->old));
    k->leaving = (nomad_strings){ 0 };
    if (!server_is_leader(k->ag->server)) {
        k->due_ns = 0;
        backup_schedule_check(k, LEADER_POLL_NS);
    } else if (k->due_ns > env_now(k->ag->env)) {
        backup_schedule_check(k, NM_MIN(k->due_ns - env_now(k->ag->env), LEADER_POLL_NS));
    } else if (!p) {
        nm_fail(&e, -ENOENT, "the plugin '%s' of kind blob is not installed", k->store);
        backup_retry_later(k, "snapshots cannot be stored", &e);
    } else {
        k->call = plugin_blob_list(p, BACKUP_PREFIX, backup_on_listed, k);
    }
}

/* ---- life -------------------------------------------------------------------------- */
const char *backup_plugin(const struct nm_agent_snapshot_storage *s)
{
    return !strcmp(s->kind, "azure") ? "azure_blob" : s->kind;
}

void backup_start(struct agent *ag)
{
    const struct nm_agent_snapshot_agent *cfg =
        ag->server ? ag->cfg->server->snapshot_agent : NULL;
    uint32_t n = cfg ? cfg->storage.n : 0;
    struct backup *b;

    if (!n)
        return;
    b = nm_alloc(sizeof *b + n * sizeof b->v[0]);
    b->n = n;
    for (uint32_t i = 0; i < n; i++) {
        struct keeper *k = b->v[i] = nm_alloc(sizeof *k);
        k->ag = ag;
        k->store = backup_plugin(NM_AT(nm_agent_snapshot_storage, cfg->storage, i));
        k->interval_ns = cfg->interval.ns > 0 ? cfg->interval.ns : NM_HOUR;
        k->retain = cfg->retain > 0 ? cfg->retain : 30;
        k->retry = (struct nm_backoff){ .min_ns = RETRY_MIN_NS, .max_ns = RETRY_MAX_NS };
        backup_schedule_check(k, NM_SECOND);
    }
    ag->backup = b;
}

void backup_stop(struct agent *ag)
{
    struct backup *b = nm_take(&ag->backup);

    for (uint32_t i = 0; b && i < b->n; i++) {
        struct keeper *k = b->v[i];

        env_timer_cancel(ag->env, &k->timer);
        if (k->call)
            blob_call_cancel(k->call);
        if (k->saving)
            server_snapshot_cancel(k->saving);
        nm_arena_unref(k->old);
        backup_free_archive(k);
        free(k);
    }
    free(b);
}
