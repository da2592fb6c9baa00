/* SPDX-License-Identifier: Apache-2.0 */
/* Encodes the agent's requests to the launcher (launcher.h) as frames. */
#include <unistd.h>

#include "base/node_mounts.h"
#include "executor/executor.h"
#include "launcher/request.h"

static const bool again[OPS] = {
#define O(op, again_, files) [OP_##op] = again_,
#include "launcher/ops.tbl.h"
#undef O
};

bool launcher_request_prepare_retry(struct launcher_request *request)
{
    struct frame_request frame_request;

    memcpy(&frame_request, request->frame->p, sizeof frame_request);
    frame_request.repeated = 1;
    memcpy(request->frame->p, &frame_request, sizeof frame_request);
    request->frame->sent = 0;
    return again[frame_request.op];
}

void launcher_request_free(struct launcher_request *request)
{
    nm_list_del(&request->link);
    outframe_free(request->frame);
    free(request->folder);
    free(request);
}

/* A request that is being built. */
struct request_builder {
    struct frame_request f;
    struct nm_buf b;
};

static void request_add_string(struct request_builder *builder, const char *text)
{
    if (builder->b.n == 0)
        nm_buf_put(&builder->b, &builder->f, sizeof builder->f);
    nm_buf_put(&builder->b, nm_s(text), strlen(nm_s(text)) + 1);
    builder->f.strings_n++;
}

static void request_add_list(struct request_builder *builder, const char *const *v)
{
    for (size_t i = 0; v && v[i]; i++)
        request_add_string(builder, v[i]);
}

static void request_send(struct launcher *launcher, struct request_builder *builder,
                         const void *data, size_t size, const int *fds, size_t fds_n,
                         launcher_cb *cb, void *arg)
{
    struct launcher_request *request = nm_alloc(sizeof *request);

    if (builder->b.n == 0)
        nm_buf_put(&builder->b, &builder->f, sizeof builder->f);
    nm_buf_put(&builder->b, data, size);
    builder->f.seq = ++launcher->seq;
    builder->f.size = (uint32_t)builder->b.n;
    builder->f.bytes_n = (uint32_t)size;
    builder->f.fds_n = (uint32_t)fds_n;
    memcpy(builder->b.p, &builder->f, sizeof builder->f);
    request->seq = builder->f.op == OP_KILL ? 0 : builder->f.seq;
    request->is_too_large =
        builder->f.strings_n > LAUNCHER_STRINGS_MAX || builder->b.n > LAUNCHER_FRAME_MAX;
    request->frame = outframe_new(
        builder->b.p, request->is_too_large ? sizeof builder->f : builder->b.n, fds,
        fds_n);
    if (frame_get_op_files(builder->f.op) != OP_FILES_NONE &&
        frame_get_op_files(builder->f.op) != OP_FILES_UNORDERED && builder->f.strings_n) {
        const char *path = (const char *)builder->b.p + sizeof builder->f;

        if (nm_has_prefix(path, VOLUMES_FOLDER "/"))
            path += strlen(VOLUMES_FOLDER "/");
        /* "<id>.mounts" belongs to the allocation, too. */
        request->folder = nm_asprintf("%.*s", (int)strcspn(path, "./"), path);
        request->is_ordered = frame_get_op_files(builder->f.op) == OP_FILES_ORDERED;
    }
    request->cb = cb;
    request->arg = arg;
    nm_buf_done(&builder->b);
    launcher_send(launcher, request);
}

static void request_send_paths(struct launcher *launcher, enum launcher_op op,
                               const char *left, const char *right, int64_t v0,
                               int64_t v1, launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = (uint16_t)op, .v = { v0, v1 } } };

    request_add_string(&builder, left);
    request_add_string(&builder, right);
    request_send(launcher, &builder, NULL, 0, NULL, 0, cb, arg);
}

void launcher_exec(struct launcher *launcher, const char *id, const void *spec,
                   size_t size, launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = OP_EXEC } };

    request_add_string(&builder, id);
    request_send(launcher, &builder, spec, size, NULL, 0, cb, arg);
}

void launcher_check_exec(struct launcher *launcher, const void *spec, size_t size,
                         launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = OP_CHECK } };

    request_send(launcher, &builder, spec, size, NULL, 0, cb, arg);
}

void launcher_check_task(struct launcher *launcher, const char *user, void **mounts,
                         uint32_t mount_count, launcher_cb *cb, void *arg)
{
    struct exec_spec spec = { .user = user, .mounts = { mount_count, mounts } };
    _cleanup_(nm_buf_done) struct nm_buf bytes = { 0 };

    spec.command = "unused"; /* The decoder requires a command. */
    spec.root = "/";
    exec_spec_encode(&spec, &bytes);
    launcher_check_exec(launcher, bytes.p, bytes.n, cb, arg);
}

void launcher_clean(struct launcher *launcher, const char *id, launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_CLEAN, id, NULL, 0, 0, cb, arg);
}

/* A fourth descriptor is the open program, which runs instead of the file argv[0]. */
void launcher_start_worker(struct launcher *launcher, const char *const *argv,
                           const char *const *env, const int *fds, size_t fds_n,
                           bool is_fetcher, launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = OP_WORKER, .v = { is_fetcher } } };

    request_add_list(&builder, argv);
    builder.f.a_n = builder.f.strings_n;
    request_add_list(&builder, env);
    request_send(launcher, &builder, NULL, 0, fds, fds_n, cb, arg);
}

void launcher_run(struct launcher *launcher, const struct launcher_run *run,
                  launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = OP_RUN,
                                              .v = { run->timeout_ns,
                                                     (run->network ? RUN_NETWORK : 0) |
                                                         (run->open ? RUN_OPEN : 0) } } };

    request_add_string(&builder, run->cwd);
    request_add_list(&builder, run->argv);
    builder.f.a_n = builder.f.strings_n - 1;
    request_add_list(&builder, run->env);
    if (run->user) {
        builder.f.v[1] |= RUN_AS_USER;
        request_add_string(&builder, run->user);
    }
    request_send(launcher, &builder, run->input, run->input_n, NULL, 0, cb, arg);
}

void launcher_kill(struct launcher *launcher, int64_t pid, int signum)
{
    struct request_builder builder = { .f = { .op = OP_KILL, .v = { pid, signum } } };

    request_send(launcher, &builder, NULL, 0, NULL, 0, NULL, NULL);
}

void launcher_wait(struct launcher *launcher, int64_t pid, launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = OP_WAIT, .v = { pid } } };

    request_send(launcher, &builder, NULL, 0, NULL, 0, cb, arg);
}

void launcher_mkdir(struct launcher *launcher, const char *path, unsigned mode,
                    const char *user, launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_MKDIR, path, user, mode, 0, cb, arg);
}

void launcher_write(struct launcher *launcher, const char *path, const void *data,
                    size_t size, unsigned mode, const char *user, launcher_cb *cb,
                    void *arg)
{
    struct request_builder builder = { .f = { .op = OP_WRITE, .v = { mode } } };

    request_add_string(&builder, path);
    request_add_string(&builder, user);
    request_send(launcher, &builder, data, size, NULL, 0, cb, arg);
}

void launcher_chown(struct launcher *launcher, const char *path, const char *user,
                    launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_CHOWN, path, user, 0, 0, cb, arg);
}

void launcher_make_folders(struct launcher *launcher, const struct launcher_folder *f,
                           size_t n, launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = OP_FOLDERS } };
    char numbers[40];

    for (size_t i = 0; i < n; i++) {
        snprintf(numbers, sizeof numbers, "%u %lld", f[i].mode,
                 (long long)f[i].memory_bytes);
        request_add_string(&builder, f[i].path);
        request_add_string(&builder, f[i].user);
        request_add_string(&builder, numbers);
    }
    request_send(launcher, &builder, NULL, 0, NULL, 0, cb, arg);
}

void launcher_remove(struct launcher *launcher, const char *path, launcher_cb *cb,
                     void *arg)
{
    request_send_paths(launcher, OP_REMOVE, path, NULL, 0, 0, cb, arg);
}

void launcher_rename(struct launcher *launcher, const char *from, const char *to,
                     launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_RENAME, from, to, 0, 0, cb, arg);
}

void launcher_merge(struct launcher *launcher, const char *from, const char *to,
                    launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_MERGE, from, to, 0, 0, cb, arg);
}

void launcher_set_owners(struct launcher *launcher, const char *folder, const char *list,
                         launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_OWNERS, folder, list, 0, 0, cb, arg);
}

void launcher_create_volume(struct launcher *launcher, const char *volumes_dir,
                            const char *name, unsigned mode, const char *user,
                            launcher_cb *cb, void *arg)
{
    struct request_builder builder = { .f = { .op = OP_VOLUME_CREATE, .v = { mode } } };

    request_add_string(&builder, name);
    request_add_string(&builder, user);
    request_add_string(&builder, volumes_dir);
    request_send(launcher, &builder, NULL, 0, NULL, 0, cb, arg);
}

void launcher_remove_volume(struct launcher *launcher, const char *volumes_dir,
                            const char *name, launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_VOLUME_REMOVE, name, volumes_dir, 0, 0, cb, arg);
}

static void request_send_bind(struct launcher *launcher, enum launcher_op op,
                              const struct launcher_bind *bind, launcher_cb *cb,
                              void *arg)
{
    struct request_builder request = { .f = { .op = (uint16_t)op,
                                              .v = { bind->is_fixed } } };

    request_add_string(&request, bind->folder);
    request_add_string(&request, bind->path);
    request_add_string(&request, bind->target);
    request_send(launcher, &request, NULL, 0, NULL, 0, cb, arg);
}

void launcher_bind(struct launcher *launcher, const struct launcher_bind *bind,
                   launcher_cb *cb, void *arg)
{
    request_send_bind(launcher, OP_BIND, bind, cb, arg);
}

char *launcher_bind_read_only(struct launcher *launcher, const struct launcher_bind *bind,
                              launcher_cb *cb, void *arg)
{
    request_send_bind(launcher, OP_BIND_READ_ONLY, bind, cb, arg);
    if (getuid() == 0)
        return nm_asprintf("%s/%s/" LAUNCHER_READ_ONLY_NAME, launcher->o.alloc_dir,
                           bind->target);
    return nm_asprintf(NM_READ_ONLY_MOUNTS "/%u/%s/" LAUNCHER_READ_ONLY_NAME, getuid(),
                       bind->target);
}

void launcher_unbind(struct launcher *launcher, const char *folder, launcher_cb *cb,
                     void *arg)
{
    request_send_paths(launcher, OP_UNBIND, folder, NULL, 0, 0, cb, arg);
}

void launcher_mount_disk(struct launcher *launcher, const char *path, int64_t bytes,
                         launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_DISK, path, NULL, bytes, 0, cb, arg);
}

void launcher_reserve_disk(struct launcher *launcher, const char *path, bool is_reserved,
                           launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_RESERVE, path, NULL, is_reserved, 0, cb, arg);
}

void launcher_copy(struct launcher *launcher, const char *from, const char *to,
                   launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_COPY, from, to, 0, 0, cb, arg);
}

void launcher_measure(struct launcher *launcher, const char *path, launcher_cb *cb,
                      void *arg)
{
    request_send_paths(launcher, OP_MEASURE, path, NULL, 0, 0, cb, arg);
}

void launcher_listen(struct launcher *launcher, const char *path, unsigned mode,
                     launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_LISTEN, path, NULL, mode, 0, cb, arg);
}

static void request_send_network(struct launcher *launcher, enum launcher_op op,
                                 const struct launcher_network *network, launcher_cb *cb,
                                 void *arg)
{
    struct request_builder builder = { .f = { .op = (uint16_t)op,
                                              .v = { network->is_hardened } } };

    request_add_string(&builder, network->name);
    if (network->bridge || network->redirects) {
        request_add_string(&builder, network->bridge);
        request_add_string(&builder, network->net);
        request_add_string(&builder, network->net6);
        request_add_string(&builder, network->hairpin ? "1" : "0");
        request_add_list(&builder, network->ports);
        request_add_list(&builder, network->redirects);
    }
    /* Send `from` as the bytes of the frame, not as another string: the launcher stores
     * the strings in a record, which later versions read. */
    request_send(launcher, &builder, nm_s(network->from), strlen(nm_s(network->from)),
                 NULL, 0, cb, arg);
}

void launcher_create_netns(struct launcher *launcher,
                           const struct launcher_network *network, launcher_cb *cb,
                           void *arg)
{
    request_send_network(launcher, OP_NETNS, network, cb, arg);
}

void launcher_check_netns(struct launcher *launcher,
                          const struct launcher_network *network, launcher_cb *cb,
                          void *arg)
{
    request_send_network(launcher, OP_NETNS_CHECK, network, cb, arg);
}

void launcher_delegate_netns(struct launcher *launcher,
                             const struct launcher_delegation *delegation,
                             launcher_cb *cb, void *arg)
{
    struct request_builder request = { .f = { .op = OP_DELEGATE,
                                              .v = { delegation->only_unused_ports } } };

    request.f.v[1] = delegation->is_dry_run;
    request_add_string(&request, delegation->netns);
    request_add_string(&request, delegation->network);
    request_add_string(&request, delegation->config_dir);
    request_add_string(&request, delegation->path);
    for (; delegation->args[request.f.a_n]; request.f.a_n++)
        request_add_string(&request, delegation->args[request.f.a_n]);
    request_add_list(&request, delegation->ports);
    request_send(launcher, &request, NULL, 0, NULL, 0, cb, arg);
}

void launcher_remove_netns(struct launcher *launcher, const char *name, launcher_cb *cb,
                           void *arg)
{
    request_send_paths(launcher, OP_NETNS_REMOVE, name, NULL, 0, 0, cb, arg);
}

void launcher_hold_port(struct launcher *launcher, const char *owner, int64_t port,
                        int64_t duration_ns, launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_HOLD, owner, NULL, port, duration_ns / NM_SECOND, cb,
                       arg);
}

void launcher_restrict_source_ports(struct launcher *launcher, launcher_cb *cb, void *arg)
{
    request_send_paths(launcher, OP_SOURCE_PORTS, "", NULL, 0, 0, cb, arg);
}

void launcher_reserve_cores(struct launcher *launcher, const char *cpus, launcher_cb *cb,
                            void *arg)
{
    request_send_paths(launcher, OP_CORES, cpus, NULL, 0, 0, cb, arg);
}

void launcher_create_metadata_groups(struct launcher *launcher, const int64_t *ports,
                                     size_t port_count, launcher_cb *cb, void *arg)
{
    struct request_builder request = { .f = { .op = OP_METADATA } };

    request_add_string(&request, "");
    request_send(launcher, &request, ports, port_count * sizeof *ports, NULL, 0, cb, arg);
}

void launcher_set_held_ports(struct launcher *launcher, const char *node_id,
                             const char *namespace, const char *ports, launcher_cb *cb,
                             void *arg)
{
    struct request_builder request = { .f = { .op = OP_HELD_PORTS } };

    request_add_string(&request, node_id);
    request_add_string(&request, namespace);
    request_add_string(&request, ports);
    request_send(launcher, &request, NULL, 0, NULL, 0, cb, arg);
}
