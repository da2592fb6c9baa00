/* SPDX-License-Identifier: Apache-2.0 */
/* Renders all templates of a task once, on the thread of NET_LANE_TEMPLATE, because a job
 * chooses how long this takes. hook_template.c decides what happens with the results.
 *
 *   queued --templates_begin_round()--> rendering --templates_end_round()--> ended
 *
 * [R1] The thread reads no state of the client. It asks the loop for each template, file
 *      and watched value, and waits meanwhile. The functions round_on_*() run there.
 * [R2] The round keeps the arenas of the texts, of the environment and of each value that
 *      it has read. These do not change, so a task can stop at any time.
 * [R3] A round reads each value once. A later change causes another round.
 * [R4] The lane has one thread. Only one round uses memory, and it sees the whole cost of
 *      the earlier rounds.
 * [R5] A task can hold the lock of a file. So the wait of a round for files has a limit,
 *      and pauses its namespace. A round that exceeds the limit is repeated later. */
#include <semaphore.h>

#include "base/crypto/entropy.h"
#include "base/ip.h"
#include "client/task/task.h"
#include "client/template/template_hook.h"
#include "net/net.h"
#include "template/template.h"

/* The loop copies and parses a key in one step. */
#define KEY_BYTES_MAX (8u << 20)

struct template_round {
    struct nm_work work;
    struct net_loop *loop;
    struct renderer_process *renderer;
    struct task_runner *task; /* own reference */
    /* Only the loop uses this member. NULL: the round has ended, or was canceled. */
    struct task_templates *templates;
    struct nm_arena *arena; /* owns the round; only the loop allocates from it */
    _Atomic bool must_stop; /* the round was canceled, or has exceeded a limit */
    const struct task_env *env;
    struct nm_map *values; /* name of a request -> struct nm_value, or &no_value */
    struct template_result *results; /* one for each template */
    uint32_t result_count;
    struct nm_error error;
    int64_t start_cpu_ns, used_cpu_ns; /* CPU time of the thread */

    /* The file for which the thread waits [R5]. */
    struct round_read *file_read; /* or NULL */
    sem_t file_done;
    struct nm_timer file_timer;
    int64_t file_start_ns, files_wait_ns;

    /* The template that the thread renders. `text` is NULL if there is none. */
    uint32_t index;
    const char *text;
    struct renderer_options options;
    int64_t now_ns;
    struct template_usage usage;
    struct template_cost cost;
    struct nm_digest_ctx *inputs; /* digest of the data that the template has read */
    struct nm_error render_error;
};

/* A request of the thread for a file or a watched value. */
struct round_read {
    struct template_round *round;
    struct task_templates *templates;
    enum renderer_source kind;
    const char *key;
    const struct nm_value *value;
    struct nm_buf *content;
    struct nm_error *error;
    int code;
};

static const struct nm_value no_value;

/* ---- on the loop ------------------------------------------------------------------- */

/* Counts the loop's CPU time since start_ns as if the thread had used it. */
static void round_charge_loop(struct template_round *round, int64_t start_ns)
{
    int64_t used_ns = round->usage.cpu_ns() - start_ns;

    round->start_cpu_ns -= used_ns;
    round->usage.cpu_deadline_ns -= used_ns;
}

/* Lets the thread continue, which ends the life of `file_read`. */
static void round_end_file_wait(struct template_round *round)
{
    struct nm_env *env = round->task->alloc->client->env;
    int64_t wait_ns = env_mono(env) - round->file_start_ns;

    env_timer_cancel(env, &round->file_timer);
    round->files_wait_ns += wait_ns;
    template_budget_add_file_wait(round->task->alloc, wait_ns);
    round->file_read = NULL;
    sem_post(&round->file_done);
}

static void round_read_on_fiber(void *arg)
{
    struct round_read *read = arg;

    read->code =
        template_read_file(read->templates, read->key, read->content, read->error);
}

static void round_on_file_read(void *arg)
{
    const struct round_read *read = arg;

    round_end_file_wait(read->round);
}

static void round_on_file_late(void *arg)
{
    struct template_round *round = arg;

    templates_repeat_round(round->templates);
}

static void round_on_file(void *arg)
{
    struct round_read *read = arg;
    struct template_round *round = read->round;
    struct nm_env *env = round->task->alloc->client->env;
    int64_t start_ns = round->usage.cpu_ns(), left_ns;

    read->templates = round->templates;
    round->file_start_ns = env_mono(env);
    if (round->templates)
        read->code = template_budget_add(round->templates, TEMPLATE_STEPS,
                                         TEMPLATE_FILE_STEPS, read->error);
    if (read->code < 0) {
        round_end_file_wait(round);
        return;
    }
    round->file_read = read;
    left_ns = template_budget_get_file_wait_ns(round->templates) - round->files_wait_ns;
    env_timer(env, &round->file_timer, NM_MAX(left_ns, 0), round_on_file_late, round);
    template_reader_start(round->templates, round_read_on_fiber, round_on_file_read,
                          read);
    round_charge_loop(round, start_ns);
}

static void round_on_value(void *arg)
{
    struct round_read *read = arg;
    struct template_round *round = read->round;
    int64_t start_ns = round->usage.cpu_ns();

    if (!round->templates)
        return;
    read->value =
        template_watch_get(round->templates, read->kind, read->key, round->arena);
    if (template_budget_check(round->templates, &round->error) < 0)
        round->must_stop = true;
    round_charge_loop(round, start_ns);
}

static void round_select_file(struct template_round *round,
                              const struct template_file *file)
{
    struct client *client = round->task->alloc->client;

    round->text = file->text;
    round->now_ns = env_now(client->env);
    round->options =
        (struct renderer_options){ .left = file->spec->left_delim,
                                   .right = file->spec->right_delim,
                                   .error_on_missing_key = file->spec->err_missing_key,
                                   .hides_secrets = client_is_hardened(client),
                                   .deny = client->o.template_deny,
                                   .usage = &round->usage };
    template_budget_get_usage(round->templates, round->start_cpu_ns, &round->usage);
    round->usage.must_stop = &round->must_stop;
}

/* Selects the next template that needs a rendering, or ends the round. */
static void round_advance(struct template_round *round)
{
    struct task_templates *templates = round->templates;

    for (; !round->error.code && round->index < templates->n; round->index++) {
        const struct template_file *file = &templates->files[round->index];

        if (template_is_final(file)) {
            (void)template_budget_add_output(templates, file, file->rendered,
                                             file->rendered_n, &round->error);
        } else if (template_budget_check(templates, &round->error) == 0) {
            round_select_file(round, file);
            return;
        }
    }
    if (round->error.code)
        nm_error_prepend_index(&round->error, "template", round->index - 1);
    template_budget_pause(round->task->alloc->client, round->used_cpu_ns);
    round->templates = NULL;
    templates->round = NULL;
    templates_end_round(templates, round->results, &round->error);
}

static void round_on_begin(void *arg)
{
    struct template_round *round = arg;
    struct task_templates *templates = round->templates;

    if (!templates)
        return;
    if (!templates_begin_round(templates)) {
        if (round->templates)
            template_round_cancel(templates);
        return;
    }
    nm_arena_keep(round->arena, templates->arena);
    if (templates->reload_arena)
        nm_arena_keep(round->arena, templates->reload_arena);
    round->env = templates->env;
    round->result_count = templates->n;
    round->results = NM_GET_N(round->arena, templates->n, struct template_result);
    round_advance(round);
}

static void round_on_rendered(void *arg)
{
    struct template_round *round = arg;
    struct task_templates *templates = round->templates;
    uint32_t index = round->index++;

    round->text = NULL;
    if (!templates) { /* A job must not avoid the pause by stopping its task. */
        template_budget_pause(round->task->alloc->client, round->used_cpu_ns);
        return;
    }
    if (!round->error.code && round->render_error.code == RENDERER_UNAVAILABLE) {
        template_budget_pause(round->task->alloc->client, round->used_cpu_ns);
        templates_retry_round(templates, &round->render_error);
        return;
    }
    if (!round->error.code &&
        template_budget_add_rendering(templates, &templates->files[index], &round->cost,
                                      &round->results[index].text, &round->error) == 0)
        round->error = round->render_error;
    round_advance(round);
}

static void round_free(void *arg)
{
    struct template_round *round = arg;
    struct task_runner *task = round->task;

    sem_destroy(&round->file_done);
    nm_arena_free(round->arena);
    task_runner_request_end(task);
}

/* ---- on the thread ----------------------------------------------------------------- */

static void round_add_input(struct template_round *round, const char *what,
                            const void *data, size_t size)
{
    nm_digest_add(round->inputs, what, strlen(what) + 1);
    nm_digest_add(round->inputs, &size, sizeof size);
    nm_digest_add(round->inputs, data, size);
}

static const char *round_get_env(void *arg, const char *name)
{
    struct template_round *round = arg;
    const char *value = task_env_get_variable(round->env, name);

    if (!value) /* "node.unique.name", "meta.rack" */
        value = task_env_get_attribute(round->env, name);
    round_add_input(round, name, nm_s(value), strlen(nm_s(value)));
    return value;
}

static int round_read_file(void *arg, const char *path, struct nm_buf *out,
                           struct nm_error *reterr)
{
    struct round_read read = {
        .round = arg, .key = path, .content = out, .error = reterr, .code = -ECANCELED
    };

    if (strlen(path) > KEY_BYTES_MAX)
        return nm_fail(reterr, -ENAMETOOLONG, "the path is too long");
    net_lane_call(read.round->loop, round_on_file, &read);
    while (sem_wait(&read.round->file_done) < 0)
        ;
    if (read.code == 0)
        round_add_input(read.round, path, out->p, out->n);
    return read.code;
}

static const struct nm_value *round_find_value(struct template_round *round,
                                               enum renderer_source kind, const char *key)
{
    _cleanup_free_ char *name = template_watch_format_name(kind, key);
    struct round_read read = { .round = round, .kind = kind, .key = key };

    read.value = nm_map_get(round->values, name);
    if (!read.value) {
        net_lane_call(round->loop, round_on_value, &read);
        nm_map_put(round->values, name, (void *)(read.value ? read.value : &no_value));
    }
    return read.value == &no_value ? NULL : read.value;
}

static const struct nm_value *round_get_value(void *arg, enum renderer_source kind,
                                              const char *key)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    struct template_round *round = arg;
    const struct nm_value *value;

    if (strlen(key) > KEY_BYTES_MAX) {
        nm_fail(&round->error, NM_EINVALID,
                "the name of a variable, service, key or secret exceeds %u bytes",
                KEY_BYTES_MAX);
        round->must_stop = true;
    }
    if (round->must_stop)
        return NULL;
    value = round_find_value(round, kind, key);
    if (value)
        nm_msgpack_put_value(&buffer, value);
    round_add_input(round, key, buffer.p, buffer.n);
    return value;
}

static void round_render_file(struct template_round *round)
{
    struct template_result *result = &round->results[round->index];
    const struct renderer_io io = { .env = round_get_env,
                                    .file = round_read_file,
                                    .data = round_get_value,
                                    .arg = round,
                                    .addresses = nm_ifaces_read,
                                    .random = nm_entropy,
                                    .now_ns = round->now_ns };
    size_t steps_before = round->usage.steps;
    struct renderer_outcome outcome;
    uint8_t sum[64];

    round->inputs = nm_digest_new(NM_SHA256);
    (void)renderer_process_run(round->renderer, round->text, &round->options, &io,
                               &result->text, &outcome, &round->render_error);
    result->lacks_data = outcome.lacks_data;
    (void)nm_digest_end(nm_take(&round->inputs), sum);
    memcpy(result->made_from, sum, sizeof result->made_from);
    (void)nm_digest(NM_SHA256, result->text.p, result->text.n, sum);
    memcpy(result->text_mark, sum, sizeof result->text_mark);
    result->is_rendered = true;
    round->used_cpu_ns = round->usage.cpu_ns() - round->start_cpu_ns;
    round->cost = (struct template_cost){ .steps = round->usage.steps - steps_before,
                                          .bytes = outcome.memory_bytes,
                                          .round_cpu_ns = round->used_cpu_ns,
                                          .is_exhausted = round->usage.is_exhausted };
}

static void round_run(void *arg)
{
    struct template_round *round = arg;

    round->start_cpu_ns = round->usage.cpu_ns();
    round->values = nm_map_new();
    net_lane_call(round->loop, round_on_begin, round);
    while (round->text) {
        round_render_file(round);
        net_lane_call(round->loop, round_on_rendered, round);
    }
    nm_map_free(round->values);
    for (uint32_t i = 0; i < round->result_count; i++)
        nm_buf_done(&round->results[i].text);
}

/* ---- start and cancellation -------------------------------------------------------- */

void template_round_queue(struct task_templates *templates)
{
    struct client *client = templates->task->alloc->client;
    struct template_round *round;
    struct nm_arena *arena;

    if (templates->round)
        return;
    arena = nm_arena_new();
    round = templates->round = NM_GET(arena, struct template_round);
    round->work = (struct nm_work){ .run = round_run, .done = round_free, .arg = round };
    round->loop = client->o.loop;
    round->renderer = client->renderer;
    round->task = templates->task;
    round->templates = templates;
    round->arena = arena;
    sem_init(&round->file_done, 0, 0);
    round->usage.cpu_ns = client->o.template_cpu_ns;
    task_runner_request_begin(round->task);
    net_lane_work(round->loop, NET_LANE_TEMPLATE, 0, &round->work);
}

void template_round_cancel(struct task_templates *templates)
{
    struct template_round *round = nm_take(&templates->round);

    if (!round)
        return;
    round->templates = NULL;
    round->must_stop = true;
    if (round->file_read) {
        template_reader_cancel(templates);
        round_end_file_wait(round);
    }
}
