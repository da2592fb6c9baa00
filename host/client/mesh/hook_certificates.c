/* SPDX-License-Identifier: Apache-2.0 */
/* Provides the certificates of identities to a task, as files in secrets/:
 *
 *   nomad_NAME.ca.crt  the trusted roots       nomad_NAME.crt  the certificate and chain
 *   nomad_NAME.key     the private key         nomad_NAME.pem  the key and the chain
 *
 * The task starts when all files exist. After a renewal, change_mode applies when all new
 * files are written. The time of the next renewal is saved with the task, so a restart of
 * the agent neither signals nor restarts the task.
 *
 * This hook also watches the expiry of all certificates in the task's files, including
 * those of a proxy. An expired one is a fault: the task runs, but its peers refuse it. */
#include "client/mesh/mesh.h"
#include "client/state/record.h"
#include "client/task/task_run.h"

#define RENEWED "Certificate was renewed"

struct provided_certificate {
    struct certificates_hook *all;
    struct mesh_certificate *certificate;
    struct secret_files *writing;
    struct mesh_call rewrite; /* retries after a failed write */
    /* task_hash_names() for the newest request, and for the newest certificate */
    uint32_t requested_names, signed_names;
    bool has_files;
    bool is_unwritten; /* the files lack the newest key */
};

struct certificates_hook {
    struct task_runner *task;
    bool hook; /* the task's start waits for this hook */
    size_t n;
    struct provided_certificate v[];
};

static void provided_write(void *arg);

/* Returns a hash of the service names in the task's certificates, in any order. */
static uint32_t task_hash_names(const struct task_runner *task)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nm_list services = { 0 };
    uint32_t sum = 0;

    jobspec_task_list_certified_services(task->alloc->tg, task->task, arena, &services);
    for (uint32_t i = 0; i < services.n; i++) {
        const char *name = NM_AT(nm_service, services, i)->name;

        sum += (uint32_t)nm_hash64(name, strlen(name), 0);
    }
    return sum;
}

/* Returns the Unix time at which the first certificate of the task expires, or 0. */
static int64_t task_get_certificate_end(const struct task_runner *task)
{
    int64_t end_ns = task->certificate_end_ns;

    for (uint32_t i = 0; i < task->certificates.n; i++) {
        const struct nm_saved_certificate *saved = task->certificates.v[i];

        if (saved->end_ns && (!end_ns || saved->end_ns < end_ns))
            end_ns = saved->end_ns;
    }
    return end_ns;
}

static void task_check_certificate_end(void *arg)
{
    struct task_runner *task = arg;
    struct nm_env *env = task->alloc->client->env;
    int64_t end_ns = task_get_certificate_end(task), left_ns = end_ns - env_now(env);
    bool has_expired = end_ns && left_ns <= 0;

    if (left_ns > 0)
        env_timer(env, &task->certificate_timer,
                  NM_MIN(left_ns, CERTIFICATE_CLOCK_CHECK_NS), task_check_certificate_end,
                  task);
    if (task->has_expired_certificate == has_expired)
        return;
    task->has_expired_certificate = has_expired;
    task_runner_save(task);
    alloc_runner_changed(task->alloc);
}

void proxy_set_certificate_end(struct task_runner *task, int64_t end_ns)
{
    if (task->certificate_end_ns != end_ns) {
        task->certificate_end_ns = end_ns;
        task_runner_save(task);
    }
    task_check_certificate_end(task);
}

static void certificates_end_hook(struct certificates_hook *all,
                                  const struct nm_error *error)
{
    for (size_t i = 0; !error && i < all->n; i++)
        if (!all->v[i].has_files)
            return;
    all->hook = false;
    task_runner_hook_end(all->task, error);
}

static void provided_save(const struct provided_certificate *certificate)
{
    struct task_runner *task = certificate->all->task;
    struct nm_arena *arena = nm_arena_new();
    struct nm_saved_certificate *saved = NM_NEW(arena, nm_saved_certificate);

    saved->root_id = nm_arena_str(arena, nm_s(certificate->certificate->root_id));
    saved->names = certificate->signed_names;
    NM_SET(nm_saved_certificate, saved, names);
    saved->renew_ns = certificate->certificate->renew_ns;
    saved->end_ns = certificate->certificate->end_ns;
    task->certificates =
        record_copy_dict(&nm_saved_certificate_schema, &task->certificates, arena);
    nm_arena_free(task->certificates_arena);
    task->certificates_arena = arena;
    nm_dict_put(arena, &task->certificates,
                nm_arena_str(arena, certificate->certificate->identity), saved);
    task_runner_save(task);
    task_check_certificate_end(task);
}

static void provided_on_written(void *arg, const struct nm_error *error)
{
    struct provided_certificate *certificate = arg;
    struct task_runner *task = certificate->all->task;
    const struct nm_workload_identity *identity;
    bool is_renewal = certificate->has_files && certificate->is_unwritten;

    certificate->writing = NULL;
    if (error) {
        mesh_call_retry(task, &certificate->rewrite, "The certificate cannot be written",
                        error, provided_write, certificate);
        if (certificate->all->hook)
            certificates_end_hook(certificate->all, error);
        return;
    }
    certificate->rewrite.failures = 0;
    if (certificate->is_unwritten) {
        certificate->is_unwritten = false;
        certificate->has_files = true;
        provided_save(certificate);
    }
    identity =
        jobspec_task_find_certificate(task->task, certificate->certificate->identity);
    if (certificate->all->hook)
        certificates_end_hook(certificate->all, NULL);
    else if (is_renewal && identity)
        task_notify(task, identity->change_mode, identity->change_signal, RENEWED);
}

static void provided_write(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct provided_certificate *certificate = arg;
    struct mesh_certificate *mesh_certificate = certificate->certificate;
    const char *stem = nm_arena_printf(arena, "nomad_%s", mesh_certificate->identity);
    nomad_map files = { 0 };

    nm_map_add(arena, &files, nm_arena_printf(arena, "%s.ca.crt", stem),
               certificate_get_roots(mesh_certificate, arena));
    if (certificate->is_unwritten) {
        const char *key = nm_buf_cstr(&mesh_certificate->key),
                   *chain = nm_buf_cstr(&mesh_certificate->chain);

        nm_map_add(arena, &files, nm_arena_printf(arena, "%s.key", stem), key);
        nm_map_add(arena, &files, nm_arena_printf(arena, "%s.crt", stem), chain);
        nm_map_add(arena, &files, nm_arena_printf(arena, "%s.pem", stem),
                   nm_arena_printf(arena, "%s%s", key, chain));
    }
    mesh_call_cancel(mesh_certificate->task, &certificate->rewrite);
    secret_files_cancel(certificate->writing);
    certificate->writing = secret_files_write(mesh_certificate->task, &files,
                                              provided_on_written, certificate);
}

static void provided_on_change(void *arg, bool is_new)
{
    struct provided_certificate *certificate = arg;

    certificate->is_unwritten |= is_new;
    if (is_new)
        certificate->signed_names = certificate->requested_names;
    provided_write(certificate);
}

/* Starts to renew all certificates. If `recovered` is true, the certificates from the
 * last run of the agent stay in use. Returns NULL if the task requests no certificates.
 */
static struct certificates_hook *certificates_new(struct task_runner *task,
                                                  bool recovered)
{
    const nm_list *identities = &task->task->identities;
    bool is_proxy = jobspec_task_find_mesh_service(task->alloc->tg, task->task) != NULL;
    struct certificates_hook *all =
        nm_alloc(sizeof *all + identities->n * sizeof all->v[0]);

    all->task = task;
    for (uint32_t i = 0; i < identities->n; i++) {
        const struct nm_workload_identity *id = identities->v[i];
        const struct nm_saved_certificate *saved =
            recovered ? nm_dict_get(&task->certificates, id->name) : NULL;
        struct provided_certificate *certificate = &all->v[all->n];
        const char *root_id = NULL;
        int64_t renew_ns = 0;

        if (!id->certificate || (is_proxy && nm_streq(id->name, NM_MESH_IDENTITY)))
            continue;
        all->n++;
        certificate->all = all;
        certificate->has_files = recovered;
        certificate->requested_names = task_hash_names(task);
        if (saved) {
            root_id = saved->root_id;
            renew_ns = saved->renew_ns;
            if (NM_HAS(nm_saved_certificate, saved, names))
                certificate->requested_names = (uint32_t)saved->names;
        }
        certificate->certificate = certificate_new(task, id->name, root_id, renew_ns,
                                                   provided_on_change, certificate);
    }
    if (!all->n)
        free(nm_take(&all));
    return all;
}

void hook_certificates_start(struct task_runner *task)
{
    struct certificates_hook *all = task->hook_data[HOOK_certificates];

    if (!all) /* if `all` exists, the task is restarting and keeps its certificates */
        all = task->hook_data[HOOK_certificates] = certificates_new(task, false);
    if (!all) {
        task_runner_hook_end(task, NULL);
        return;
    }
    all->hook = true;
    certificates_end_hook(all, NULL);
}

void hook_certificates_cancel(struct task_runner *task)
{
    struct certificates_hook *all = task->hook_data[HOOK_certificates];
    struct nm_error error = { 0 };

    if (!all || !all->hook)
        return;
    nm_fail(&error, -ECANCELED, "the task is being stopped");
    certificates_end_hook(all, &error);
}

void hook_certificates_update(struct task_runner *task)
{
    struct certificates_hook *all = task->hook_data[HOOK_certificates];
    uint32_t names = all ? task_hash_names(task) : 0;

    for (size_t i = 0; all && i < all->n; i++) {
        if (all->v[i].requested_names == names)
            continue;
        all->v[i].requested_names = names;
        certificate_renew(all->v[i].certificate);
    }
}

void hook_certificates_recovered(struct task_runner *task)
{
    if (!task->hook_data[HOOK_certificates])
        task->hook_data[HOOK_certificates] = certificates_new(task, true);
    hook_certificates_update(task);
    env_timer(task->alloc->client->env, &task->certificate_timer, 0,
              task_check_certificate_end, task);
}

void hook_certificates_stop(struct task_runner *task)
{
    struct certificates_hook *all = nm_take(&task->hook_data[HOOK_certificates]);

    env_timer_cancel(task->alloc->client->env, &task->certificate_timer);
    for (size_t i = 0; all && i < all->n; i++) {
        certificate_free(all->v[i].certificate);
        secret_files_cancel(all->v[i].writing);
        mesh_call_cancel(task, &all->v[i].rewrite);
    }
    free(all);
}
