/* SPDX-License-Identifier: Apache-2.0 */
/* The plugin "csi" of kind storage. Storage plugins are healthy if fake_storage_healthy
 * is set. Each mount and unmount is recorded as a line in fake_mounts. */
#ifndef CLIENT_TEST_FAKE_STORAGE_H
#define CLIENT_TEST_FAKE_STORAGE_H

static struct plugin fake_storage = { .name = "csi" };
static bool fake_storage_healthy;
/* the recorded calls: "mount vol-1 <user>\
 * unmount ..." */
static char fake_mounts[4096];
static char fake_mount_error[64];  /* error of the next call only; "": none */
static int fake_mount_code = -EIO; /* the code of this error */
/* the calls that run now, and their largest number; without those for the health */
static int fake_mount_calls, fake_mount_calls_max;

struct volume_call {
    enum volume_step step;
    volume_cb *cb;
    void *arg;
    char error[64];
};

static inline void fake_volume_answer(void *arg)
{
    struct volume_call *call = arg;
    struct nomad_store store = { .size = sizeof store,
                                 .provider = "acme",
                                 .version = "1",
                                 .health = "",
                                 .can = NOMAD_NODE | NOMAD_CONTROLLER | NOMAD_CAN_STAGE,
                                 .healthy = true,
                                 .node = "n1" };
    struct volume_answer answer = { .store =
                                        call->step == VOLUME_describe ? &store : NULL,
                                    .next = "" };
    struct nm_error error = { 0 };

    fake_mount_calls -= call->step != VOLUME_describe;
    if (*call->error)
        nm_fail(&error, fake_mount_code, "%s", call->error);
    if (call->cb)
        call->cb(error.code ? &error : NULL, error.code ? NULL : &answer, call->arg);
    free(call);
}

struct volume_call *plugin_volume(struct plugin *plugin, enum volume_step step,
                                  const struct nomad_volume *volume,
                                  const nomad_map *secrets, const struct volume_place *at,
                                  volume_cb *cb, void *arg)
{
    struct volume_call *call = nm_alloc(sizeof *call);
    size_t n = strlen(fake_mounts);

    assert_ptr_equal(plugin, &fake_storage);
    *call = (struct volume_call){ .step = step, .cb = cb, .arg = arg };
    if (step == VOLUME_describe && !fake_storage_healthy) {
        strcpy(call->error, "no process listens on the socket");
    } else if (step != VOLUME_describe) {
        memcpy(call->error, fake_mount_error, sizeof call->error);
        fake_mount_error[0] = 0;
        fake_mount_calls++;
        fake_mount_calls_max = NM_MAX(fake_mount_calls_max, fake_mount_calls);
        snprintf(fake_mounts + n, sizeof fake_mounts - n, "%s%s %s %.1s%s%s%s\n",
                 *call->error ? "!" : "", step == VOLUME_mount ? "mount" : "unmount",
                 volume->id, at ? at->user : "",
                 secrets && secrets->n ? " with secrets" : "",
                 volume->readonly ? " ro" : "", !at || at->stage ? "" : " unstaged");
    }
    net_loop_env(fake_plugins->loop)
        ->defer(net_loop_env(fake_plugins->loop), fake_volume_answer, call);
    return call;
}

void volume_call_cancel(struct volume_call *call)
{
    call->cb = NULL;
}

struct nomad_store *volume_store_copy(struct nm_arena *arena,
                                      const struct nomad_store *store)
{
    struct nomad_store *to = NM_GET(arena, struct nomad_store);

    *to = *store; /* all texts of the object are static */
    return to;
}

bool volume_store_same(const struct nomad_store *left, const struct nomad_store *right)
{
    return left->can == right->can && left->healthy == right->healthy;
}

bool plugin_storage_for_tasks(const struct plugin *plugin)
{
    return plugin == &fake_storage;
}

#endif
