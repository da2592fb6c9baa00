/* SPDX-License-Identifier: Apache-2.0 */
/* Periodic snapshots (server.snapshot_agent): stores the whole state, as `nomad operator
 * snapshot save` writes it. Each storage has a thread, so that none delays another:
 *
 *   list the stored snapshots -> the next one is not due: wait
 *                             -> snapshot -> file -> storage -> delete old snapshots
 *
 *   [B1] The only state is the content of the storage: each snapshot's name contains its
 *        time, so that a new leader continues the schedule.
 *   [B2] Old snapshots are deleted only after a new one is stored. */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <pthread.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>
#include <zlib.h>

#include "common/text/json.h"
#include "common/text/snapshot_name.h"
#include "nomad/controller.h"

#define SECOND INT64_C(1000000000)
#define CLOCK_CHECK_NS (10 * SECOND) /* the time of day can jump */
#define RETRY_MIN_NS (10 * SECOND)
#define RETRY_MAX_NS (300 * SECOND)
#define DEFAULT_INTERVAL_NS (3600 * SECOND)
#define TAR_HEADER_BYTES 512

struct snapshot_storage {
    struct nomad_instance *instance;
    const struct nomad_session *session;
    const char *store; /* name of the blob plugin */
    int64_t interval_ns, retain;
    pthread_t thread;
    json_t *names;     /* of the snapshots in the last list, the oldest first */
    int64_t newest_ns; /* time of the newest snapshot, or 0 */
};

static int64_t now_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    return now.tv_sec * SECOND + now.tv_nsec;
}

/* ---- the archive ------------------------------------------------------------------- */
static int archive_write(void *ref, const void *bytes, size_t size)
{
    return fwrite(bytes, 1, size, ref) != size;
}

/* Takes over fd. */
static int archive_download(const struct snapshot_storage *storage, int fd)
{
    struct nomad_instance *instance = storage->instance;
    FILE *file = fdopen(fd, "w");
    const struct nomad_http_request request = { .size = sizeof request,
                                                .url = "/v1/operator/snapshot",
                                                .write = archive_write,
                                                .ref = file,
                                                .body_on_ok = true };
    struct nomad_http_response response = { .size = sizeof response };
    bool has_write_error;
    int code;

    if (!file) {
        close(fd);
        return nomad_fail(instance, -ENOMEM, "out of memory");
    }
    code = storage->session->api(storage->session, &request, &response);
    if (code == 0) {
        if (response.status != 200)
            code = nomad_fail(instance, -EIO, "status %d: %.*s", (int)response.status,
                              (int)response.body_n, (const char *)response.body);
        instance->host->http_free(&response);
    }
    has_write_error = ferror(file);
    if (fclose(file) != 0 || has_write_error)
        return nomad_fail(instance, -EIO,
                          "cannot write the snapshot to '%s': check the free space",
                          instance->data_dir);
    return code;
}

/* Returns the index in meta.json, which is the first file of an archive, or 0. */
static int64_t archive_read_index(const char *path)
{
    char start[8192] = "";
    gzFile file = gzopen(path, "rbe");
    json_t *meta = NULL;
    int64_t index;

    if (gzread(file, start, sizeof start - 1) > 0 && !strcmp(start, "meta.json"))
        meta = json_loads(start + TAR_HEADER_BYTES, JSON_DISABLE_EOF_CHECK, NULL);
    gzclose(file);
    index = json_int(meta, "Index");
    json_decref(meta);
    return index;
}

/* Removes the files that a killed worker has left. */
static void archives_remove(const char *path)
{
    DIR *folder = opendir(path);

    if (!folder)
        return;
    for (struct dirent *entry; (entry = readdir(folder));)
        if (!fnmatch(SNAPSHOT_NAME_PREFIX "*", entry->d_name, 0))
            unlinkat(dirfd(folder), entry->d_name, 0);
    closedir(folder);
}

/* ---- one storage ------------------------------------------------------------------- */
static void storage_add_name(void *ref, const struct nomad_blob_info *object)
{
    struct snapshot_storage *storage = ref;
    int64_t time_ns = snapshot_name_get_time(object->key);

    if (time_ns)
        json_array_append_new(storage->names, json_string(object->key));
    storage->newest_ns = MAX(storage->newest_ns, time_ns);
}

static void storage_delete_surplus(struct snapshot_storage *storage, const char *new_name)
{
    const struct nomad_session *session = storage->session;
    struct snapshot_retention retention = { .new_name = new_name,
                                            .retain = storage->retain };

    for (size_t i = json_array_size(storage->names); i-- > 0;) {
        const char *name = json_string_value(json_array_get(storage->names, i));

        if (!snapshot_retention_drops(&retention, name))
            continue;
        if (session->blob_remove(session, storage->store, name) < 0)
            nomad_warn(storage->instance,
                       "an old snapshot cannot be removed: store=%s object=%s: %s",
                       storage->store, name, session->reason());
    }
}

static int storage_upload(struct snapshot_storage *storage, const char *path)
{
    const struct nomad_session *session = storage->session;
    long long index = archive_read_index(path);
    char name[SNAPSHOT_NAME_SIZE];
    int code;

    if (!index)
        return nomad_fail(storage->instance, -EBADMSG, "the archive has no index");
    snapshot_name_format(now_ns(), (uint64_t)index, name);
    code = session->blob_put(session, storage->store, name, strrchr(path, '/') + 1);
    if (code < 0)
        return code;
    nomad_info(storage->instance, "a snapshot was stored: store=%s object=%s index=%lld",
               storage->store, name, index);
    storage->newest_ns = snapshot_name_get_time(name);
    storage_delete_surplus(storage, name); /* [B2] */
    return 0;
}

/* Returns the time until the next snapshot, which is not positive if it is due. */
static int64_t storage_get_wait(const struct snapshot_storage *storage)
{
    int64_t age_ns = now_ns() - storage->newest_ns;

    return storage->newest_ns && age_ns >= 0 ? storage->interval_ns - age_ns : 0;
}

static int storage_save_if_due(struct snapshot_storage *storage)
{
    const struct nomad_blob_list list = { sizeof list, SNAPSHOT_NAME_PREFIX, storage,
                                          storage_add_name };
    char path[PATH_MAX];
    int code, fd;

    json_array_clear(storage->names);
    storage->newest_ns = 0;
    code =
        storage->session->blob_list(storage->session, storage->store, &list); /* [B1] */
    if (code < 0 || storage_get_wait(storage) > 0)
        return code;
    snprintf(path, sizeof path, "%s/" SNAPSHOT_NAME_PREFIX "XXXXXX",
             storage->instance->data_dir);
    fd = mkostemp(path, O_CLOEXEC);
    if (fd < 0)
        return nomad_fail(storage->instance, -errno, "cannot create '%s': %s", path,
                          strerror(errno));
    code = archive_download(storage, fd);
    if (code == 0)
        code = storage_upload(storage, path);
    unlink(path);
    return code;
}

static void *storage_run(void *arg)
{
    struct snapshot_storage *storage = arg;
    const struct nomad_session *session = storage->session;
    int64_t pause_ns = 0, retry_ns = RETRY_MIN_NS;

    storage->names = json_array();
    while (session->wait(session, (nomad_duration){ pause_ns })) {
        if (storage_get_wait(storage) > 0 || storage_save_if_due(storage) == 0) {
            pause_ns = MIN(storage_get_wait(storage), CLOCK_CHECK_NS);
            retry_ns = RETRY_MIN_NS;
        } else if (session->wait(session, (nomad_duration){ 0 })) {
            pause_ns = retry_ns;
            retry_ns = MIN(2 * retry_ns, RETRY_MAX_NS);
            storage->instance->host->log(
                storage->instance, NOMAD_ERROR,
                "the snapshot could not be stored: store=%s again_in_s=%d: %s",
                storage->store, (int)(pause_ns / SECOND), session->reason());
        }
    }
    json_decref(storage->names);
    return NULL;
}

static int snapshots_run(struct nomad_instance *instance,
                         const struct nomad_session *session)
{
    json_t *block = json_loads(session->block, 0, NULL);
    const json_t *stores = json_object_get(block, "stores");
    int64_t interval_ns = json_int(block, "interval_ns"),
            retain = json_int(block, "retain");
    size_t count = json_array_size(stores), started = 0;
    struct snapshot_storage *storages = calloc(count + 1, sizeof *storages);
    nomad_duration pause = { 0 };

    if (!storages) {
        json_decref(block);
        return nomad_fail(instance, -ENOMEM, "out of memory");
    }
    archives_remove(instance->data_dir);
    while (started < count && session->wait(session, pause)) {
        struct snapshot_storage *storage = &storages[started];

        storage->instance = instance;
        storage->session = session;
        storage->store = json_string_value(json_array_get(stores, started));
        storage->interval_ns = interval_ns > 0 ? interval_ns : DEFAULT_INTERVAL_NS;
        storage->retain = retain;
        if (pthread_create(&storage->thread, NULL, storage_run, storage) == 0) {
            started++;
        } else {
            nomad_warn(instance, "cannot create a thread for '%s'", storage->store);
            pause.ns = RETRY_MIN_NS;
        }
    }
    while (session->wait(session, (nomad_duration){ DEFAULT_INTERVAL_NS }))
        continue;
    while (started)
        pthread_join(storages[--started].thread, NULL);
    free(storages);
    json_decref(block);
    return 0;
}

static const struct nomad_controller controller = { sizeof controller, snapshots_run };
NOMAD_PLUGIN(CONTROL, "snapshots", "1.0.0", &controller);
NOMAD_FACT("agent_block", "snapshot_agent");
NOMAD_FACT("rights", "operator { capabilities = [\"snapshot-save\"] }");
NOMAD_FACT("uses", "blob");
NOMAD_FACT("idle", "stop");
