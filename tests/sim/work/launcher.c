/* SPDX-License-Identifier: Apache-2.0 */
/* Replaces the launcher, and the client's access to the files of allocations. These files
 * are texts in memory that survive all faults. Folders exist only as parts of paths. */
#include "replaced.h"

#include <sys/mman.h>
#include <unistd.h>

const char *machine_read(const struct machine *machine, const char *folder,
                         const char *path)
{
    _cleanup_free_ char *key = nm_asprintf("%s/%s", folder, path);

    return nm_map_get(machine->files, key);
}

void machine_write(struct machine *machine, const char *folder, const char *path,
                   const char *text)
{
    if (text)
        nm_map_put(machine->files, TEXT("%s/%s", folder, path), TEXT("%s", text));
}

static nomad_strings machine_list_files(const struct machine *machine, const char *folder)
{
    nomad_strings paths = { 0 };

    for (struct nm_map_iter iter = { 0 }; nm_map_next(machine->files, &iter);)
        if (nm_has_prefix(iter.key, folder) && iter.key[strlen(folder)] == '/')
            nm_strings_push(world.arena, &paths, TEXT("%s", iter.key));
    return paths;
}

/* Returns an error code that identifies the machine. */
int REPLACED(launcher_get_opener)(struct launcher *launcher)
{
    return -1 - (int)(launcher->machine - world.machines);
}

int REPLACED(alloc_open_file)(const struct alloc_folder *folder, const char *path,
                              int flags, const char *verb, struct nm_error *reterr)
{
    const char *text =
        machine_read(&world.machines[-1 - folder->opener], folder->id, path);
    int fd;

    if (!text)
        return nm_fail_http(reterr, 404, "%s %s: no such file", verb, path);
    fd = memfd_create("file", MFD_CLOEXEC);
    if (fd < 0 || pwrite(fd, text, strlen(text), 0) < 0)
        violation("cannot create a file in memory: %s", strerror(errno));
    return fd;
}

/* ---- requests to the launcher ------------------------------------------------------ */

struct reply {
    int code;
    launcher_cb *done;
    void *arg;
};

static void reply_deliver(void *arg)
{
    const struct reply *reply = arg;
    struct launcher_answer answer = { .code = reply->code,
                                      .error =
                                          reply->code ? "the launcher has refused" : "",
                                      .fd = -1 };

    if (reply->done)
        reply->done(&answer, reply->arg);
}

/* Schedules the answer. Returns true if the request must take effect. */
static bool launcher_reply(struct launcher *launcher, int code, launcher_cb *done,
                           void *arg)
{
    struct reply *reply = NM_GET(world.arena, struct reply);

    *reply = (struct reply){ code, done, arg };
    world_after(random_ordered_delay(&launcher->machine->launcher_at), reply_deliver,
                reply);
    return code == 0 && !launcher->machine->node->dead;
}

void REPLACED(launcher_write)(struct launcher *launcher, const char *path,
                              const void *bytes, size_t size, unsigned mode,
                              const char *user, launcher_cb *done, void *arg)
{
    if (launcher_reply(launcher, 0, done, arg))
        nm_map_put(launcher->machine->files, path,
                   nm_arena_strn(world.arena, size ? bytes : "", size));
}

void REPLACED(launcher_rename)(struct launcher *launcher, const char *from,
                               const char *to, launcher_cb *done, void *arg)
{
    struct machine *machine = launcher->machine;
    nomad_strings paths = machine_list_files(machine, from);
    int code = paths.n && machine_list_files(machine, to).n ? -ENOTEMPTY : 0;

    if (!launcher_reply(launcher, code, done, arg))
        return;
    for (uint32_t i = 0; i < paths.n; i++)
        machine_write(machine, to, paths.v[i] + strlen(from) + 1,
                      nm_map_del(machine->files, paths.v[i]));
}

void REPLACED(launcher_remove)(struct launcher *launcher, const char *path,
                               launcher_cb *done, void *arg)
{
    struct machine *machine = launcher->machine;
    const struct process *writer = process_find(machine_read(machine, path, DATA_FILE));
    nomad_strings paths = machine_list_files(machine, path);

    if (!launcher_reply(launcher, 0, done, arg))
        return;
    for (uint32_t i = 0; i < paths.n; i++)
        nm_map_del(machine->files, paths.v[i]);
    if (writer) {
        trace("%s removes %.8s with the data of %s", machine->name, path, writer->name);
        judge_data_removal(writer);
    }
}

/* Unpacks a downloaded disk. The archive is the text of its only file. */
void REPLACED(launcher_run)(struct launcher *launcher, const struct launcher_run *run,
                            launcher_cb *done, void *arg)
{
    const char *archive = run->argv[1] + sizeof MACHINE_ROOT;

    assert(nm_streq(run->argv[2], "disk"));
    if (launcher_reply(launcher, 0, done, arg))
        machine_write(launcher->machine, run->cwd, DATA_FILE,
                      nm_map_get(launcher->machine->files, archive));
}

void REPLACED(launcher_make_folders)(struct launcher *launcher,
                                     const struct launcher_folder *folders, size_t count,
                                     launcher_cb *done, void *arg)
{
    launcher_reply(launcher, 0, done, arg);
}

void REPLACED(launcher_mkdir)(struct launcher *launcher, const char *path, unsigned mode,
                              const char *user, launcher_cb *done, void *arg)
{
    launcher_reply(launcher, 0, done, arg);
}

void REPLACED(launcher_unbind)(struct launcher *launcher, const char *folder,
                               launcher_cb *done, void *arg)
{
    launcher_reply(launcher, 0, done, arg);
}

void REPLACED(launcher_set_owners)(struct launcher *launcher, const char *folder,
                                   const char *list, launcher_cb *done, void *arg)
{
    launcher_reply(launcher, 0, done, arg);
}

void REPLACED(launcher_reserve_cores)(struct launcher *launcher, const char *cores,
                                      launcher_cb *done, void *arg)
{
    launcher_reply(launcher, 0, done, arg);
}

void REPLACED(launcher_listen)(struct launcher *launcher, const char *path, unsigned mode,
                               launcher_cb *done, void *arg)
{
    launcher_reply(launcher, -ENOTSUP, done, arg);
}

/* ---- downloads from other nodes ---------------------------------------------------- */

struct artifact_download {
    struct machine *from, *to;
    const char *alloc_id, *file;
    struct nm_timer timer;
    bool is_canceled;
    download_cb *done;
    void *arg;
};

static void download_finish(void *arg)
{
    struct artifact_download *download = arg;
    const char *data = machine_read(download->from, download->alloc_id, DATA_FILE);
    struct nm_error error = { 0 };

    if (download->is_canceled)
        nm_fail(&error, -ECANCELED, "canceled");
    else if (!machine_is_reachable(download->from) || !machine_is_reachable(download->to))
        nm_fail(&error, -ETIMEDOUT, "no connection");
    else if (!client_has_alloc(download->from->client, download->alloc_id))
        nm_fail(&error, -ENOENT, "unknown allocation");
    else if (data)
        nm_map_put(download->to->files, download->file, TEXT("%s", data));
    download->done(error.code ? &error : NULL, download->arg);
}

struct artifact_download *REPLACED(download_start)(struct client *client,
                                                   const struct nm_node *node,
                                                   const char *path, const char *token,
                                                   const char *file, int64_t bytes_max,
                                                   download_cb *done, void *arg)
{
    struct artifact_download *download = NM_GET(world.arena, struct artifact_download);

    *download = (struct artifact_download){
        .from = machine_find(node->id),
        .to = client->launcher->machine,
        .alloc_id = TEXT("%.*s", NM_UUID_LEN, path + strlen("/v1/client/allocation/")),
        .file = TEXT("%s", file + sizeof MACHINE_ROOT),
        .done = done,
        .arg = arg,
    };
    env_timer(client->env, &download->timer, random_delay(10, 2000), download_finish,
              download);
    return download;
}

void REPLACED(download_cancel)(struct artifact_download *download)
{
    download->is_canceled = true;
    env_timer(&download->to->node->env, &download->timer, 0, download_finish, download);
}
