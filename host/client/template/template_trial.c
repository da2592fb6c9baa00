/* SPDX-License-Identifier: Apache-2.0 */
/* Renders the templates of a task before an update stops the old task.
 *
 * The first round of each start has no data of servers or catalogs yet, and its errors
 * are final. A trial repeats this round, so its errors are certain, unless the template
 * has used something that can differ at the start: a file, a random number, or a variable
 * that a hook will set.
 *
 * A trial runs on the thread of the rounds, and shares their pauses. */
#include "base/crypto/entropy.h"
#include "base/ip.h"
#include "client/task/task.h"
#include "client/template/template_hook.h"
#include "net/net.h"
#include "template/template.h"

#define TRIAL_CPU_NS (100 * NM_MILLISECOND)
#define TRIAL_WAIT_NS (2 * NM_SECOND) /* for the end of a pause */
#define TRIAL_NAME_BYTES_MAX 256

struct template_trial {
    struct nm_work work;
    struct nm_timer timer;
    struct net_loop *loop;
    struct renderer_process *renderer;
    struct task_runner *task; /* own reference */
    struct nm_arena *arena;   /* owns the trial; only the loop allocates from it */
    const struct task_env *env;
    const struct nm_task *spec; /* NULL if secrets/ has no limit on this node */
    const nm_list *templates;
    int64_t secrets_bytes; /* of the complete results for secrets/ */
    const nomad_strings *denied;
    template_variable_fn *can_get;
    template_probe_cb *done; /* NULL after a cancellation; only the loop uses this */
    void *arg;
    int64_t wait_end_ns, pause_ns, now_ns, used_cpu_ns;
    _Atomic bool must_stop; /* the result of the current template proves nothing */
    _Atomic bool is_canceled;
    struct template_usage usage;
    const char *missing_name; /* for trial_on_missing_variable() */
    struct nm_error error;
};

/* ---- on the loop, for the thread --------------------------------------------------- */

static void trial_on_begin(void *arg)
{
    struct template_trial *trial = arg;
    struct client *client = trial->task->alloc->client;

    trial->pause_ns = NM_MAX(client->templates_resume_ns - env_mono(client->env), 0);
    trial->now_ns = env_now(client->env);
}

static void trial_on_missing_variable(void *arg)
{
    struct template_trial *trial = arg;

    if (!trial->done || trial->can_get(trial->task, trial->missing_name))
        trial->must_stop = true;
}

static void trial_on_end(void *arg)
{
    struct template_trial *trial = arg;

    template_budget_pause(trial->task->alloc->client, trial->used_cpu_ns);
}

/* ---- on the thread ----------------------------------------------------------------- */

static const char *trial_get_env(void *arg, const char *name)
{
    struct template_trial *trial = arg;
    const char *value = task_env_get_variable(trial->env, name);

    if (!value)
        value = task_env_get_attribute(trial->env, name);
    trial->missing_name = name;
    if (value ? strstr(value, "${") != NULL : strlen(name) > TRIAL_NAME_BYTES_MAX)
        trial->must_stop = true;
    else if (!value)
        net_lane_call(trial->loop, trial_on_missing_variable, trial);
    return value;
}

static int trial_read_file(void *arg, const char *path, struct nm_buf *out,
                           struct nm_error *reterr)
{
    struct template_trial *trial = arg;

    (void)path;
    (void)out;
    trial->must_stop = true;
    return nm_fail(reterr, -ENOENT, "the task has no files yet");
}

/* The callbacks for random bytes and addresses have no argument. */
static thread_local struct template_trial *current_trial;

static void trial_fill_random(void *data, size_t size)
{
    current_trial->must_stop = true;
    nm_entropy(data, size);
}

/* The network of the allocation can still add an interface. */
static void trial_read_addresses(struct nm_arena *arena, struct nm_ifaces *ret)
{
    current_trial->must_stop = true;
    nm_ifaces_read(arena, ret);
}

static void trial_render(struct template_trial *trial, const struct nm_template *template)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf out = { 0 };
    const struct renderer_options options = { .left = template->left_delim,
                                              .right = template->right_delim,
                                              .error_on_missing_key =
                                                  template->err_missing_key,
                                              .deny = trial->denied,
                                              .usage = &trial->usage };
    const struct renderer_io io = { .env = trial_get_env,
                                    .file = trial_read_file,
                                    .addresses = trial_read_addresses,
                                    .random = trial_fill_random,
                                    .now_ns = trial->now_ns,
                                    .arg = trial };
    nomad_map variables = { 0 };
    struct renderer_outcome outcome;

    trial->must_stop = false;
    if (renderer_process_run(trial->renderer, nm_s(template->embedded_tmpl), &options,
                             &io, &out, &outcome, &trial->error) == 0 &&
        template->envvars && !outcome.lacks_data)
        (void)envfile_parse(nm_buf_cstr(&out), out.n, arena, &variables, &trial->error);
    if (trial->spec && !trial->error.code && !trial->must_stop && !outcome.lacks_data &&
        hook_destination_is_in_memory(template->dest_path)) {
        trial->secrets_bytes += (int64_t)out.n;
        (void)hook_check_secrets_size(trial->spec, trial->secrets_bytes, &trial->error);
    }
    if (trial->must_stop || trial->error.code == RENDERER_UNAVAILABLE ||
        trial->usage.is_exhausted || trial->usage.cpu_ns() > trial->usage.cpu_deadline_ns)
        trial->error = (struct nm_error){ 0 };
}

static void trial_run(void *arg)
{
    struct template_trial *trial = arg;
    int64_t start_ns = trial->usage.cpu_ns();

    net_lane_call(trial->loop, trial_on_begin, trial);
    if (trial->pause_ns)
        return;
    current_trial = trial;
    trial->usage.cpu_deadline_ns = start_ns + TRIAL_CPU_NS;
    for (uint32_t i = 0;
         i < trial->templates->n && !trial->error.code && !trial->is_canceled &&
         trial->usage.cpu_ns() <= trial->usage.cpu_deadline_ns;
         i++) {
        trial_render(trial, trial->templates->v[i]);
        if (trial->error.code)
            nm_error_prepend_index(&trial->error, "template", i);
    }
    trial->used_cpu_ns = trial->usage.cpu_ns() - start_ns;
    net_lane_call(trial->loop, trial_on_end, trial);
}

/* ---- on the loop ------------------------------------------------------------------- */

static void trial_queue(void *arg)
{
    struct template_trial *trial = arg;

    net_lane_work(trial->loop, NET_LANE_TEMPLATE, 0, &trial->work);
}

static void trial_free(struct template_trial *trial)
{
    struct task_runner *task = trial->task;

    nm_arena_free(trial->arena);
    task_runner_request_end(task);
}

static void trial_on_done(void *arg)
{
    struct template_trial *trial = arg;
    struct nm_env *env = trial->task->alloc->client->env;

    if (trial->done && trial->pause_ns &&
        env_mono(env) + trial->pause_ns < trial->wait_end_ns) {
        env_timer(env, &trial->timer, trial->pause_ns, trial_queue, trial);
        return;
    }
    if (trial->done)
        trial->done(trial->error.code ? &trial->error : NULL, trial->arg);
    trial_free(trial);
}

struct template_trial *template_trial_start(struct task_runner *task,
                                            template_variable_fn *can_get,
                                            template_probe_cb *done, void *arg)
{
    struct client *client = task->alloc->client;
    struct template_trial *trial;
    struct nm_arena *arena;

    if (!task->task->templates.n)
        return NULL;
    arena = nm_arena_new();
    nm_arena_keep(arena, nm_arena_of(task->alloc->alloc->job));
    trial = NM_GET(arena, struct template_trial);
    trial->work =
        (struct nm_work){ .run = trial_run, .done = trial_on_done, .arg = trial };
    trial->loop = client->o.loop;
    trial->task = task;
    trial->arena = arena;
    trial->env = task_runner_env(task, arena);
    trial->spec = alloc_dir_has_noexec_secrets(client, true) ? task->task : NULL;
    trial->templates = &task->task->templates;
    trial->denied = client->o.template_deny;
    trial->can_get = can_get;
    trial->done = done;
    trial->arg = arg;
    trial->wait_end_ns = env_mono(client->env) + TRIAL_WAIT_NS;
    trial->renderer = client->renderer;
    trial->usage.cpu_ns = client->o.template_cpu_ns;
    trial->usage.must_stop = &trial->must_stop;
    task_runner_request_begin(task);
    trial_queue(trial);
    return trial;
}

void template_trial_cancel(struct template_trial *trial)
{
    trial->done = NULL;
    trial->is_canceled = trial->must_stop = true;
    if (trial->timer.armed) {
        env_timer_cancel(trial->task->alloc->client->env, &trial->timer);
        trial_free(trial);
    }
}
