/* SPDX-License-Identifier: Apache-2.0 */
/* Renders the templates of a task (docs/internals/client.md; docs/reference/JOB.md).
 *
 * All templates are rendered (template_round.c) and written before the task starts.
 * template_watch.c watches the variables, services and secrets that they read. After a
 * change, the templates are rendered again, and change_mode decides what happens to the
 * task: a restart takes precedence over signals. */
#include <fcntl.h>
#include <unistd.h>

#include "base/text/strings.h"
#include "client/secrets/secret_store.h"
#include "client/services/services.h"
#include "client/state/alloc_memory.h"
#include "client/state/redact.h"
#include "client/task/task_run.h"
#include "client/template/template_hook.h"
#include "template/template.h"

/* Limits for the templates of an allocation that the loop parses in advance. */
#define CHECKED_BYTES_MAX (512u << 10)
#define CHECKED_COMPARISONS_MAX (4u << 20)

static void templates_render(struct task_templates *templates);
static bool templates_are_rendered(const struct task_templates *templates);
static void templates_on_quiet(void *arg);
static void templates_write_missing(struct task_templates *templates);
static void templates_render_from_scratch(struct task_templates *templates);

/* ---- reading ----------------------------------------------------------------------- */

/* Loads the existing file of a template that has once = true or is pinned
 * (template_is_pinned). A restart of the agent then does not replace the file that the
 * program was started with. */
static void template_load_final(struct task_templates *templates,
                                struct template_file *file)
{
    struct nm_error error = { 0 };
    struct nm_buf buffer = { 0 };

    if ((!file->spec->once && !template_is_pinned(templates, file)) ||
        nm_empty(templates->task->templates_known))
        return;
    if (template_read_alloc_file(templates, file->rel, &buffer, &error) == 0) {
        file->rendered_n = buffer.n;
        file->rendered = nm_buf_steal(&buffer);
    } else if (nm_error_http(&error) != 404 && error.code != -ECANCELED) {
        file->is_unreadable = true;
        /* The caller checks the budget. */
        (void)template_budget_add(templates, TEMPLATE_OUTPUT, buffer.n, NM_UNREAD);
        task_log(NM_LOG_WARN, templates->task,
                 "the file of a template cannot be read, and stays unchanged",
                 error.what);
    }
    nm_buf_done(&buffer);
}

const char *hook_template_destination(struct task_runner *task,
                                      const struct task_env *env, struct nm_arena *arena,
                                      const char *path, struct nm_error *reterr)
{
    static const char *const own[] = { "", "/local", "/secrets", "/tmp" };
    static const char *const shared[] = { "alloc", "alloc/data", "alloc/logs",
                                          "alloc/tmp" };
    const char *rel = hook_path(task, env, arena, path, true, reterr), *inside;
    const char *name = task->task->name;

    if (!rel)
        return NULL;
    inside = rel + strlen(task->alloc->id) + 1;
    if (nm_is_one_of(inside, shared, NM_COUNT(shared)) ||
        (nm_has_prefix(inside, name) &&
         nm_is_one_of(inside + strlen(name), own, NM_COUNT(own)))) {
        nm_fail(reterr, NM_EINVALID, "the path '%s' is a folder: add the name of a file",
                path);
        return NULL;
    }
    return rel;
}

static int template_load(struct task_templates *templates, struct template_file *file,
                         struct nm_error *reterr)
{
    const struct nm_template *template = file->spec;
    struct nm_buf buffer = { 0 };
    int r;

    file->rel = hook_template_destination(templates->task, templates->env,
                                          templates->arena, template->dest_path, reterr);
    if (!file->rel)
        return reterr->code;
    /* Read nothing if other tasks have exceeded a limit. */
    if (template_budget_add(templates, TEMPLATE_SOURCE, 0, reterr) < 0 ||
        template_budget_add(templates, TEMPLATE_OUTPUT, 0, reterr) < 0)
        return reterr->code;
    template_load_final(templates, file);
    r = template_budget_add_output(templates, file, file->rendered, file->rendered_n,
                                   reterr);
    file->text = template->embedded_tmpl;
    if (r == 0 && nm_empty(file->text)) {
        r = template_source_read(templates, file, &buffer, reterr);
        file->text = nm_arena_str(templates->arena, nm_buf_cstr(&buffer));
        /* A download can have replaced the output with the source. */
        if (templates->first && file->rendered && nm_streq(file->rendered, file->text)) {
            free(nm_take(&file->rendered));
            file->rendered_n = 0;
        }
    }
    file->source_n = NM_MAX(buffer.n, strlen(nm_s(file->text)));
    if (r == 0)
        r = template_budget_add(templates, TEMPLATE_SOURCE, file->source_n, reterr);
    else /* A file that is too large was read up to the limit. */
        (void)template_budget_add(templates, TEMPLATE_SOURCE, buffer.n, NM_UNREAD);
    if (r == 0 && nm_empty(template->embedded_tmpl))
        template_source_keep(templates, template, &buffer);
    nm_buf_done(&buffer);
    return r < 0 ? r : template_budget_charge(templates, NULL, reterr);
}

/* Reads the source of a template again, because a download can have replaced it. If this
 * fails, the template keeps its text. */
static void template_reload_source(struct task_templates *templates,
                                   struct template_file *file)
{
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    bool is_read = template_budget_add(templates, TEMPLATE_STEPS, TEMPLATE_FILE_STEPS,
                                       NM_UNREAD) == 0 &&
                   template_budget_add(templates, TEMPLATE_SOURCE, 0, NM_UNREAD) == 0 &&
                   template_source_read(templates, file, &text, NM_UNREAD) == 0;

    /* A file that is too large was read up to the limit. */
    if (template_budget_add(templates, TEMPLATE_SOURCE, text.n, NM_UNREAD) == 0 &&
        is_read)
        template_source_keep(templates, file->spec, &text);
    if (is_read) {
        if (!nm_streq(file->text, nm_buf_cstr(&text)))
            memset(file->rendered_from, 0, sizeof file->rendered_from);
        file->text = nm_buf_cstr(&text);
        file->source_n = text.n;
    }
    file->text = nm_arena_str(templates->reload_arena, file->text);
}

/* Reads the environment and the sources again. The caller checks the budget. */
static void templates_reload(void *arg)
{
    struct task_templates *templates = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *previous = templates->reload_arena;
    struct task_runner *task = templates->task;
    nomad_map template_env = task->template_env;

    templates->is_outdated = false;
    templates->reload_arena = nm_arena_new();
    /* As at the first start, templates do not see the variables that they set. */
    task->template_env = (nomad_map){ 0 };
    templates->env = task_runner_env(task, templates->reload_arena);
    task->template_env = template_env;
    memset(task->template_cost, 0, sizeof task->template_cost);
    for (uint32_t i = 0; i < templates->n; i++)
        if (nm_empty(templates->files[i].spec->embedded_tmpl))
            template_reload_source(templates, &templates->files[i]);
}

void hook_template_expire(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    if (templates)
        templates->is_outdated = true;
}

void hook_template_expire_files(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    if (templates)
        templates->is_outdated = templates->has_downloads = true;
}

/* ---- variables of templates with env = true ---------------------------------------- */

/* Returns -EAGAIN if a later round must load the variables. */
static int templates_load_env(struct task_templates *templates, struct nm_error *reterr)
{
    const char *dir = templates->task->alloc->client->o.alloc_dir;
    struct task_runner *task = templates->task;
    struct nm_arena *arena = nm_arena_new();
    nomad_map map = { 0 };

    for (uint32_t i = 0; i < templates->n; i++) {
        struct template_file *file = &templates->files[i];
        struct nm_error error = { 0 };

        if (file->spec->envvars &&
            envfile_parse(file->rendered, file->rendered_n, arena, &map, &error) < 0) {
            nm_arena_free(arena);
            return nm_fail(reterr, error.code,
                           "Template failed to read environment variables: error "
                           "parsing env template \"%s/%s\": %s",
                           dir, file->rel, error.what);
        }
    }
    nm_map_normalize(&map, NOMAD_MAP);
    if (task->template_arena)
        alloc_memory_move(task->alloc, task->template_arena, arena);
    if (alloc_memory_charge(task->alloc, arena, 0, reterr) < 0) {
        if (task->template_arena)
            alloc_memory_move(task->alloc, arena, task->template_arena);
        nm_arena_free(arena);
        return template_budget_postpone(templates, reterr) ? -EAGAIN : reterr->code;
    }
    nm_arena_free(task->template_arena);
    task->template_arena = arena;
    task->template_env = map;
    return 0;
}

/* Reads the variables of a recovered task from its files, because services and checks
 * need them before the data of the templates arrives. The next rendering replaces them.
 */
static void templates_recover_env(struct task_templates *templates)
{
    struct task_runner *task = templates->task;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_map env = { 0 };

    for (uint32_t i = 0; i < templates->n; i++) {
        const struct template_file *file = &templates->files[i];
        _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

        if (!file->spec->envvars)
            continue;
        if (template_read_alloc_file(templates, file->rel, &text, NM_UNREAD) < 0 ||
            template_budget_add_output(templates, file, nm_buf_cstr(&text), text.n,
                                       NM_UNREAD) < 0 ||
            envfile_parse(nm_buf_cstr(&text), text.n, arena, &env, NM_UNREAD) < 0)
            return; /* the services wait for the rendering */
    }
    if (alloc_memory_charge(task->alloc, arena, 0, NM_UNREAD) < 0)
        return;
    nm_map_normalize(&env, NOMAD_MAP);
    task->template_arena = nm_take(&arena);
    task->template_env = env;
}

/* ---- end of a round ---------------------------------------------------------------- */

static void templates_end_hook(struct task_templates *templates,
                               const struct nm_error *error)
{
    struct task_runner *task = templates->task;
    struct nm_error err = { 0 };

    templates->first = templates->rereads_shared = false;
    if (error) {
        err = *error;
        hook_template_stop(task);
    }
    task_runner_hook_end(task, error ? &err : NULL);
}

static void template_kill_task(struct task_runner *task, const char *reason)
{
    struct nm_task_event *ev = task_event_new("Killing");

    ev->kill_reason = nm_arena_str(nm_arena_of(ev), reason);
    task_event_fails(ev);
    task_runner_kill(task, ev);
}

static void templates_fail(struct task_templates *templates, const struct nm_error *error)
{
    _cleanup_free_ char *text = nm_asprintf(
        "%s%s", nm_has_prefix(error->what, "Template failed") ? "" : "Template failed: ",
        error->what);
    struct task_runner *task = templates->task;

    task_log(NM_LOG_ERROR, task, "a template failed", error->what);
    template_kill_task(task, text);
    if (task->hook_data[HOOK_template] == templates && templates->first)
        templates_end_hook(templates, error); /* the task was already being killed */
}

static void template_on_signaled(const struct nm_error *error, void *arg)
{
    struct task_runner *task = arg;

    if (error)
        task_log(NM_LOG_WARN, task, "a task did not receive its signal", error->what);
    alloc_runner_unref(task->alloc);
}

/* ---- scripts ----------------------------------------------------------------------- */

struct check_script {
    struct task_runner *task;
    char *command, *args; /* for events */
    bool fatal;           /* fail_on_error: a failure kills the task */
};

static void template_script_on_output(int stream, const void *data, size_t size,
                                      void *arg)
{
    (void)stream;
    (void)data;
    (void)size;
    (void)arg;
}

static void template_script_on_exit(const struct nm_error *error,
                                    const struct nomad_exit *exit, void *arg)
{
    struct check_script *script = arg;
    struct task_runner *task = script->task;
    bool bad = error || exit->code || exit->signal;
    _cleanup_free_ char *text =
        error ? nm_asprintf(
                    "Template failed to run script %s with arguments %s on change: %s",
                    script->command, script->args, error->what)
        : bad
            ? nm_asprintf(
                  "Template ran script %s with arguments %s on change but it exited with "
                  "code: %lld",
                  script->command, script->args, (long long)exit->code)
            : nm_asprintf(
                  "Template successfully ran script %s with arguments: %s. Exit code: 0",
                  script->command, script->args);

    if (!task->alloc->detached)
        task_runner_message(task, bad ? "Task hook failed" : "Task hook message", text);
    /* A restart or a stop of the task or of the agent also ends the script. */
    if (bad && script->fatal && task->st == TASK_RUNNING && !task->alloc->detached)
        template_kill_task(task, "Template script failed, task is being killed");
    free(script->command);
    free(script->args);
    free(script);
    alloc_runner_unref(task->alloc);
}

static void template_run_script(struct task_templates *templates,
                                const struct nm_change_script *spec)
{
    enum { SHOWN_BYTES_MAX = 400 };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct task_runner *task = templates->task;
    _cleanup_(nm_buf_done) struct nm_buf args = { 0 };
    struct check_script *script = nm_alloc(sizeof *script);
    struct driver_exec_events ev = { template_script_on_output, template_script_on_exit,
                                     script };
    nomad_strings argv = { 0 };
    struct nm_error error = { 0 };
    struct driver_exec *exec;

    nm_strings_push(arena, &argv, task_env_replace(templates->env, arena, spec->command));
    for (uint32_t i = 0; i < spec->args.n; i++) {
        nm_strings_push(arena, &argv,
                        task_env_replace(templates->env, arena, spec->args.v[i]));
        nm_buf_printf(&args, "%s%s", i ? " " : "", argv.v[i + 1]);
    }
    *script =
        (struct check_script){ task, nm_asprintf("%.*s", SHOWN_BYTES_MAX, argv.v[0]),
                               nm_asprintf("[%.*s]", SHOWN_BYTES_MAX, nm_buf_cstr(&args)),
                               spec->fail_on_error };
    alloc_runner_ref(task->alloc);
    if (task_runner_check_script(task, &error) < 0) {
        template_script_on_exit(&error, NULL, script);
        return;
    }
    exec = driver_task_exec(task->handle, &argv, false,
                            spec->timeout.ns > 0 ? spec->timeout.ns : 5 * NM_SECOND, &ev);
    if (exec)
        driver_exec_input(exec, NULL, 0);
}

static void templates_run_scripts(struct task_templates *templates)
{
    for (uint32_t i = 0; i < templates->n; i++) {
        if (templates->files[i].want_script && templates->files[i].spec->change_script)
            template_run_script(templates, templates->files[i].spec->change_script);
        templates->files[i].want_script = false;
    }
}

/* Returns each signal that a changed file requests, once, and clears the requests. */
static nomad_strings templates_take_signals(struct task_templates *templates,
                                            struct nm_arena *arena)
{
    nomad_strings signals = { 0 };

    for (uint32_t i = 0; i < templates->n; i++) {
        struct template_file *file = &templates->files[i];
        const char *name =
            nm_empty(file->spec->change_signal) ? "SIGHUP" : file->spec->change_signal;

        if (file->want_signal && !nm_strings_has(&signals, name))
            nm_strings_push(arena, &signals, name);
        file->want_signal = false;
    }
    templates->want_signals = false;
    return signals;
}

static void templates_apply_change_modes(void *arg);

/* Called when the task runs. Runs scripts with run_on_first_render, and applies the
 * change_mode of files that changed while the driver was starting the task. */
void hook_template_running(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    if (templates && templates->changed_during_start) {
        templates->changed_during_start = false;
        env_timer(task->alloc->client->env, &templates->splay, 0,
                  templates_apply_change_modes, templates);
    }
    for (uint32_t i = 0; templates && !templates->ran_first && i < templates->n; i++) {
        const struct nm_template *template = templates->files[i].spec;

        if (nm_streq(template->change_mode, "script") && template->change_script &&
            template->change_script->run_on_first_render)
            template_run_script(templates, template->change_script);
    }
    if (templates)
        templates->ran_first = true;
}

/* Restarts the task, sends a signal or runs scripts, according to the change_mode of the
 * changed files. A random delay (splay) keeps the nodes from doing this at the same time.
 */
static void templates_apply_change_modes(void *arg)
{
    struct task_templates *templates = arg;
    struct task_runner *task = templates->task;
    bool restart = templates->want_restart;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings signals;
    struct nm_error error = { 0 };

    if (task->st == TASK_STARTING) {
        templates->changed_during_start = true;
        return;
    }
    if (task->st == TASK_RUNNING && templates->writing)
        return; /* templates_finish_round() continues when the files are written */
    templates->want_restart = templates->want_scripts = false;
    templates->splay_ns = 0;
    signals = templates_take_signals(templates, arena);
    if (task->st != TASK_RUNNING)
        return;
    if (!restart) {
        template_mark_known(task);
        task_runner_save(task);
        templates_run_scripts(templates);
    }
    if (restart) {
        task_runner_restart(task, "Template with change_mode restart re-rendered", false,
                            &error);
        return;
    }
    for (uint32_t i = 0; i < signals.n; i++) {
        alloc_runner_ref(task->alloc);
        task_runner_signal(task, signals.v[i], "Template re-rendered",
                           template_on_signaled, task);
    }
}

static void template_add_change(struct task_templates *templates,
                                struct template_file *file)
{
    if (nm_streq(file->spec->change_mode, "signal"))
        templates->want_signals = file->want_signal = true;
    else if (nm_streq(file->spec->change_mode, "script"))
        templates->want_scripts = file->want_script = true;
    else if (!nm_streq(file->spec->change_mode, "noop") &&
             !nm_streq(file->spec->change_mode, "rollout"))
        templates->want_restart = true;
    templates->splay_ns = NM_MAX(templates->splay_ns, file->spec->splay.ns);
}

/* Continues the wait for missing data, after the other files were written. */
static void templates_resume_wait(struct task_templates *templates)
{
    template_schedule_missing_report(templates);
    if (templates->is_canceled)
        hook_template_cancel(templates->task);
    else if (templates->pending)
        template_changed(templates);
}

/* Ends a round after template_budget_postpone(), and schedules the next one. */
static void templates_await_memory(struct task_templates *templates)
{
    templates->err.code = 0;
    templates->busy = false;
    env_timer(templates->task->alloc->client->env, &templates->quiet,
              template_budget_get_pause_ns(templates), templates_on_quiet, templates);
    if (templates->task->killing) /* The stop can have arrived during a write. */
        hook_template_cancel(templates->task);
}

bool template_restart_has_files(const struct task_templates *templates)
{
    return templates->first && templates->check_files &&
           templates_are_rendered(templates);
}

/* Returns true if a restarting task starts with its old files, because data is overdue.
 * The task waits briefly, because a new source can request data for the first time. */
static bool templates_can_reuse_files(const struct task_templates *templates)
{
    return templates->is_overdue && template_restart_has_files(templates);
}

static void templates_finish_round(struct task_templates *templates)
{
    struct task_runner *task = templates->task;
    struct client *client = task->alloc->client;
    struct nm_error error = { 0 };
    int code;

    templates->busy = false;
    if (templates->stopping) {
        template_free(templates);
        return;
    }
    if (templates->from_scratch) {
        templates_render_from_scratch(templates);
        return;
    }
    if (templates->err.code) {
        templates_fail(templates, &templates->err);
        return;
    }
    if (templates->first && templates->is_outdated && !task->killing) {
        templates->is_partial = false;
        templates_render(templates);
        return;
    }
    if (templates->is_partial) {
        templates->is_partial = false;
        if (templates->first && !templates_can_reuse_files(templates)) {
            templates_resume_wait(templates);
            return;
        }
    }
    code = templates_are_rendered(templates) ? templates_load_env(templates, &error) : 0;
    if (code == -EAGAIN) {
        templates_await_memory(templates);
        return;
    }
    if (code < 0) {
        templates_fail(templates, &error);
        return;
    }
    if (!template_budget_get_pause_ns(templates) &&
        !template_watch_has_refusals(templates))
        templates->retry_ns = 0;
    hook_services_resume(task);
    if (templates->first && templates->check_files) {
        templates_write_missing(templates);
        return;
    }
    if (templates->first) {
        templates_end_hook(templates, NULL);
    } else if ((templates->want_restart || templates->want_signals ||
                templates->want_scripts) &&
               !templates->splay.armed) {
        int64_t wait =
            templates->splay_ns > 0
                ? (int64_t)nm_rng_below(&client->rng, (uint64_t)templates->splay_ns)
                : 0;

        templates->splay_ns = 0;
        env_timer(client->env, &templates->splay, wait, templates_apply_change_modes,
                  templates);
    }
    if (task->hook_data[HOOK_template] == templates && templates->pending)
        template_changed(templates);
}

static void template_on_written(struct task_runner *task, const struct nm_error *error)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    if (error && !templates->err.code)
        templates->err = *error;
    if (--templates->writing == 0)
        templates_finish_round(templates);
}

/* ---- a round: render all templates, write the changed ones ------------------------- */

static unsigned template_file_mode(const struct nm_template *template)
{
    char *end;
    unsigned long v = strtoul(nm_s(template->perms), &end, 8);

    return nm_empty(template->perms) || *end || v > 07777 ? 0644 : (unsigned)v;
}

static const char *template_file_owner(struct task_templates *templates,
                                       const struct nm_template *template)
{
    bool uid = NM_HAS(nm_template, template, uid) && template->uid >= 0;
    bool gid = NM_HAS(nm_template, template, gid) && template->gid >= 0;
    const char *remote = hook_remote_owner(templates->task, templates->arena);
    long long default_uid =
        alloc_task_runs_as_agent(templates->task->alloc, templates->task->task)
            ? geteuid()
            : 0;

    if (remote)
        return remote;
    if (!uid && !gid)
        return "";
    return nm_arena_printf(templates->arena, "%lld:%lld",
                           uid ? (long long)template->uid : default_uid,
                           gid ? (long long)template->gid : 0LL);
}

static void template_update_file(struct task_templates *templates,
                                 struct template_file *file, struct nm_buf *buffer)
{
    bool same = file->rendered && file->rendered_n == buffer->n &&
                (!buffer->n || memcmp(file->rendered, buffer->p, buffer->n) == 0);
    bool known;

    if (template_is_pinned(templates, file) && (file->rendered || !templates->first)) {
        if (template_has_changed(templates, file)) {
            template_mark_handled(templates, file);
            task_rollout_request(templates->task, "Template", same,
                                 templates->change_index);
        }
        if (file->rendered)
            return;
    }
    /* A restart with equal inputs keeps the file, which can contain random values. */
    if (templates->first && file->rendered &&
        memcmp(file->rendered_from, file->made_from, sizeof file->made_from) == 0)
        return;
    memcpy(file->rendered_from, file->made_from, sizeof file->made_from);
    if (same)
        return;
    known = !file->rendered &&
            (file->is_unreadable ||
             (!templates->first && !template_has_changed(templates, file)));
    file->is_unreadable = false;
    if (!templates->first && !known)
        template_add_change(templates, file);
    free(file->rendered);
    file->rendered_n = buffer->n;
    file->rendered = nm_buf_steal(buffer);
    if (known)
        return; /* the running program already has this file */
    templates->writing++;
    hook_write(templates->task, file->rel, file->rendered, file->rendered_n,
               template_file_mode(file->spec), template_file_owner(templates, file->spec),
               template_on_written);
}

/* Writes files that do not exist any more: some programs delete what they have read, and
 * secrets/ is empty after a restart of the machine. If artifacts were downloaded again,
 * all files are written, because an archive can contain files of the same names. */
static void templates_write_missing(struct task_templates *templates)
{
    bool overwritten =
        templates->has_downloads || hook_artifacts_can_change(templates->task);

    templates->check_files = templates->has_downloads = false;
    templates->busy = true;
    templates->writing = 1;
    for (uint32_t i = 0; i < templates->n; i++) {
        struct template_file *file = &templates->files[i];

        templates->writing++;
        (overwritten ? hook_write : hook_write_missing)(
            templates->task, file->rel, file->rendered, file->rendered_n,
            template_file_mode(file->spec), template_file_owner(templates, file->spec),
            template_on_written);
    }
    if (--templates->writing == 0)
        templates_finish_round(templates);
}

static bool templates_are_rendered(const struct task_templates *templates)
{
    for (uint32_t i = 0; i < templates->n; i++)
        if (!templates->files[i].rendered)
            return false;
    return true;
}

/* For restart { render_templates = true }: discards all values and files, so that the
 * task starts with new secrets, also if the lease of the old ones is still valid. */
static void templates_render_from_scratch(struct task_templates *templates)
{
    templates->from_scratch = templates->check_files = false;
    template_watch_stop(templates);
    store_revoke_all_saved(templates->task);
    templates->is_outdated = templates->rereads_shared = true;
    for (uint32_t i = 0; i < templates->n; i++) {
        free(templates->files[i].rendered);
        templates->files[i].rendered = NULL;
    }
    templates_render(templates);
}

static bool templates_render_on_restart(const struct task_runner *task)
{
    const struct nm_restart_policy *policy = task->task->restart_policy
                                                 ? task->task->restart_policy
                                                 : task->alloc->tg->restart_policy;

    return policy && policy->render_templates;
}

/* Handles a restart of the task. The watches continue. All files must exist before the
 * program starts again, including those that an earlier run of the agent has written. */
static void templates_restart_hook(struct task_templates *templates)
{
    templates->first = templates->check_files = true;
    if (templates->is_outdated) { /* New sources can request new data: wait again. */
        templates->is_overdue = false;
        env_timer_cancel(templates->task->alloc->client->env, &templates->missing_event);
    }
    if (templates_render_on_restart(templates->task)) {
        templates->from_scratch = true;
        if (!templates->busy)
            templates_render_from_scratch(templates);
        return; /* if busy, this is done at the end of the current round */
    }
    if (!templates->busy && templates->is_outdated)
        templates_render(templates);
    else if (!templates->busy && templates_are_rendered(templates))
        templates_write_missing(templates);
    /* Otherwise the current round of rendering writes the missing files, or the next
     * round does when the missing data arrives. */
}

bool template_is_final(const struct template_file *file)
{
    return file->spec->once && file->rendered;
}

/* Returns true if the file can be written while other templates of the task lack data.
 * A pinned file waits, because it would keep outdated data at the start of the task.
 * A running task waits briefly, so that one change of several files has one effect. It is
 * not restarted if its next start would wait for the missing data. */
static bool template_is_ready_early(struct task_templates *templates,
                                    struct template_file *file)
{
    bool restarts =
        nm_empty(file->spec->change_mode) || nm_streq(file->spec->change_mode, "restart");

    if (file->lacks_data || template_is_pinned(templates, file))
        return false;
    if (templates->first)
        return true;
    return templates->is_overdue &&
           (!restarts || (templates_are_rendered(templates) &&
                          !templates_render_on_restart(templates->task)));
}

/* Returns true, and renders later, if the templates of the client or of the task pause.
 */
static bool templates_wait_for_pause(struct task_templates *templates)
{
    int64_t pause_ns = template_budget_get_pause_ns(templates);

    if (pause_ns)
        env_timer(templates->task->alloc->client->env, &templates->quiet, pause_ns,
                  templates_on_quiet, templates);
    return pause_ns > 0;
}

static void templates_render(struct task_templates *templates)
{
    if (!templates_wait_for_pause(templates))
        template_round_queue(templates);
}

/* Renders after a step that has read files. */
static void templates_resume(void *arg)
{
    struct task_templates *templates = arg;

    templates->busy = false;
    if (templates->from_scratch)
        templates_render_from_scratch(templates);
    else
        templates_render(templates);
}

static void templates_await_folder(void *arg)
{
    (void)template_reader_read(arg, ".", O_PATH, 0);
}

void templates_repeat_round(struct task_templates *templates)
{
    template_round_cancel(templates);
    template_budget_add_late_round(templates);
    template_reader_start(templates, templates_await_folder, templates_resume, templates);
}

void templates_retry_round(struct task_templates *templates, const struct nm_error *fault)
{
    template_round_cancel(templates);
    template_budget_delay(templates, fault);
    templates_await_memory(templates);
}

bool templates_begin_round(struct task_templates *templates)
{
    if (templates->busy) { /* A restart has begun to write files meanwhile. */
        templates->pending = true;
        return false;
    }
    if (templates_wait_for_pause(templates))
        return false;
    if (templates->first && templates->is_outdated) {
        template_round_cancel(templates);
        templates->busy = true;
        template_reader_start(templates, templates_reload, templates_resume, templates);
        return false;
    }
    template_budget_reset(templates);
    templates->pending = false;
    templates->busy = true;
    template_watch_begin(templates);
    return true;
}

/* Copies the digests of a round to the files. Returns true if a template lacks data. */
static bool templates_store_marks(struct task_templates *templates,
                                  const struct template_result *results)
{
    bool missing = false;

    for (uint32_t i = 0; i < templates->n; i++) {
        struct template_file *file = &templates->files[i];

        if (!results[i].is_rendered)
            continue;
        memcpy(file->made_from, results[i].made_from, sizeof file->made_from);
        memcpy(file->text_mark, results[i].text_mark, sizeof file->text_mark);
        file->lacks_data = results[i].lacks_data;
        missing |= file->lacks_data;
    }
    return missing;
}

void templates_end_round(struct task_templates *templates,
                         struct template_result *results, const struct nm_error *error)
{
    struct client *client = templates->task->alloc->client;
    bool missing = templates_store_marks(templates, results), is_postponed = false;
    /* The task has restarted, or its sources have changed, during the rendering. */
    bool is_obsolete =
        templates->from_scratch || (templates->first && templates->is_outdated);

    templates->err = *error;
    templates->writing = 1;
    templates->late_count = 0;
    template_watch_end(templates);
    if (templates->err.code) /* The watches stay until the task has stopped. */
        (void)template_budget_charge(templates, NULL, NM_UNREAD);
    else
        is_postponed =
            template_budget_charge(templates, results, &templates->err) == -EAGAIN;
    for (uint32_t i = 0; i < templates->n && !templates->err.code; i++)
        if (!template_is_final(&templates->files[i]) &&
            (!missing || template_is_ready_early(templates, &templates->files[i]))) {
            template_report_no_value(templates, &templates->files[i], &results[i].text);
            template_update_file(templates, &templates->files[i], &results[i].text);
        }
    if (!templates->err.code && !missing) {
        if (!templates->pending)
            templates->change_index = 0;
        templates->is_overdue = false;
        env_timer_cancel(client->env, &templates->missing_event);
        if (!templates->first) /* The charge still includes texts that were longer. */
            (void)template_budget_charge(templates, NULL, NM_UNREAD);
    }
    templates->writing--;
    templates->is_partial = missing && (templates->writing || is_obsolete ||
                                        templates_can_reuse_files(templates));
    if (is_postponed) {
        templates_await_memory(templates);
    } else if (missing && !templates->is_partial && !templates->err.code) {
        templates->busy = false; /* template_changed() follows when data arrives */
        template_schedule_missing_report(templates);
        if (templates->pending)
            template_changed(templates);
    } else if (templates->writing == 0) {
        templates_finish_round(templates);
    }
}

/* ---- changes ----------------------------------------------------------------------- */
static void templates_on_quiet(void *arg)
{
    struct task_templates *templates = arg;

    templates->since_ns = 0;
    if (templates->busy)
        templates->pending = true;
    else
        templates_render(templates);
}

/* Returns the minimum and maximum wait before the templates are rendered again: the
 * longest values that the templates set, or the agent's defaults. The agent's wait_bounds
 * limit the values from jobs. */
static void templates_wait_times(const struct task_templates *templates, int64_t *ret_min,
                                 int64_t *ret_max)
{
    const struct client_options *options = &templates->task->alloc->client->o;

    *ret_min = *ret_max = 0;
    for (uint32_t i = 0; i < templates->n; i++) {
        const struct nm_wait_config *config = templates->files[i].spec->wait;

        *ret_min =
            NM_MAX(*ret_min, config ? config->min.ns : options->template_wait_min_ns);
        *ret_max =
            NM_MAX(*ret_max, config ? config->max.ns : options->template_wait_max_ns);
    }
    *ret_min = NM_MAX(*ret_min, options->template_bound_min_ns);
    if (options->template_bound_max_ns > 0)
        *ret_max = NM_MIN(*ret_max, options->template_bound_max_ns);
}

/* Renders the templates again, because data has changed. For a running task, waits until
 * nothing has changed for a while, so that many changes lead to one rendering. */
void template_changed(struct task_templates *templates)
{
    struct nm_env *env = templates->task->alloc->client->env;
    int64_t min, max, now = env_mono(env);

    templates_wait_times(templates, &min, &max);
    if (templates->busy) {
        templates->pending = true;
    } else if (templates->first || min <= 0) {
        templates_on_quiet(templates);
    } else {
        templates->since_ns = templates->since_ns ? templates->since_ns : now;
        if (max > 0)
            min = NM_MIN(min, NM_MAX(templates->since_ns + max - now, 0));
        env_timer(env, &templates->quiet, min, templates_on_quiet, templates);
    }
}

/* ---- hook -------------------------------------------------------------------------- */

static int template_io_check_secret(void *arg, const char *path, struct nm_error *reterr)
{
    return store_check_path(arg, path, reterr);
}

int template_check_all(const struct task_runner *task, const struct renderer_io *io,
                       struct nm_error *reterr)
{
    const nomad_strings *denied = task->alloc->client->o.template_deny;
    size_t space = CHECKED_BYTES_MAX / task->alloc->tasks_n;
    size_t comparisons = CHECKED_COMPARISONS_MAX / task->alloc->tasks_n;

    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const struct nm_template *template = task->task->templates.v[i];
        const char *text = nm_s(template->embedded_tmpl);
        struct renderer_options options = { .left = template->left_delim,
                                            .right = template->right_delim,
                                            .deny = denied,
                                            .is_env = template->envvars,
                                            .comparisons_left = &comparisons };

        if (strlen(text) > space)
            continue;
        space -= strlen(text);
        if (renderer_check(text, &options, io, reterr) < 0) {
            nm_error_prepend_index(reterr, "template", i);
            return reterr->code;
        }
    }
    return 0;
}

int hook_template_check(struct task_runner *task, struct nm_error *reterr)
{
    struct renderer_io io = { .check_secret = template_io_check_secret, .arg = task };

    return template_check_all(task, &io, reterr);
}

bool hook_template_can_set(const struct task_runner *task, const char *name)
{
    size_t space = CHECKED_BYTES_MAX / task->alloc->tasks_n;
    size_t comparisons = CHECKED_COMPARISONS_MAX / task->alloc->tasks_n;

    for (uint32_t i = 0; i < task->task->templates.n; i++) {
        const struct nm_template *template = task->task->templates.v[i];
        const char *text = nm_s(template->embedded_tmpl);
        struct renderer_options options = { .left = template->left_delim,
                                            .right = template->right_delim,
                                            .comparisons_left = &comparisons };

        if (!template->envvars)
            continue;
        if (!*text || strlen(text) > space || renderer_can_set(text, &options, name))
            return true;
        space -= strlen(text);
    }
    return false;
}

static void templates_load_first(void *arg)
{
    struct task_templates *templates = arg;

    for (uint32_t i = 0; i < templates->n; i++) {
        if (template_load(templates, &templates->files[i], &templates->err) < 0) {
            nm_error_prepend_index(&templates->err, "template", i);
            return;
        }
    }
    templates->err.code = 0;
}

static void templates_on_first_loaded(void *arg)
{
    struct task_templates *templates = arg;
    struct task_runner *task = templates->task;
    struct nm_error error = templates->err;

    /* The task has run before, but not in this run of the agent. */
    templates->from_scratch =
        !nm_empty(task->templates_known) && templates_render_on_restart(task);
    if (error.code)
        templates_fail(templates, &error);
    else
        templates_resume(templates);
}

void hook_template_start(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    if (task->task->templates.n == 0) {
        task_runner_hook_end(task, NULL);
        return;
    }
    if (templates && !templates->is_recovering) {
        templates_restart_hook(templates);
        return;
    }
    if (templates)
        template_free(templates);
    templates = template_new(task);
    task->hook_data[HOOK_template] = templates;
    templates->busy = true;
    template_reader_start(templates, templates_load_first, templates_on_first_loaded,
                          templates);
}

static void templates_load_lent_env(void *arg)
{
    struct task_templates *templates = arg;

    for (uint32_t i = 0; i < templates->n; i++) {
        struct template_file *file = &templates->files[i];

        file->rel =
            hook_template_destination(templates->task, templates->env, templates->arena,
                                      file->spec->dest_path, NM_UNREAD);
        if (!file->rel)
            return;
    }
    templates_recover_env(templates);
}

static void templates_on_lent_env(void *arg)
{
    struct task_templates *templates = arg;
    struct task_runner *task = templates->task;

    template_budget_reset(templates);
    templates->use_env(task);
    nm_arena_free(nm_take(&task->template_arena));
    task->template_env = (nomad_map){ 0 };
    template_free(templates);
}

void hook_template_lend_env(struct task_runner *task,
                            void (*use)(struct task_runner *task))
{
    struct task_templates *templates;

    if (!task_lacks_template_env(task) || task->hook_data[HOOK_template]) {
        use(task);
        return;
    }
    templates = task->hook_data[HOOK_template] = template_new(task);
    templates->first = false;
    templates->busy = templates->is_recovering = true;
    templates->use_env = use;
    template_reader_start(templates, templates_load_lent_env, templates_on_lent_env,
                          templates);
}

static void templates_load_recovered(void *arg)
{
    struct task_templates *templates = arg;
    struct task_runner *task = templates->task;

    for (uint32_t i = 0; i < templates->n; i++) {
        struct template_file *file = &templates->files[i];
        int code = template_load(templates, file, &templates->err);
        bool has_read_files = file->rendered || nm_empty(file->spec->embedded_tmpl);

        /* After a reboot, other tasks can generate the source again. */
        templates->is_outdated |= nm_empty(file->spec->embedded_tmpl);
        /* The last run kept the same texts, unless the task has enlarged its files. */
        if (code < 0 &&
            (code != -EAGAIN ||
             (has_read_files && !template_budget_texts_are_assured(task->alloc))))
            return;
    }
    templates->err.code = 0;
    if (task->task->services.n || task->alloc->tg->services.n)
        templates_recover_env(templates);
}

static void templates_on_recovered(void *arg)
{
    struct task_templates *templates = arg;
    struct task_runner *task = templates->task;

    templates->is_recovering = task->is_loading_templates = false;
    if (templates->err.code) {
        task_runner_message(task, "Template",
                            nm_arena_printf(templates->arena,
                                            "Templates are not updated until the task "
                                            "restarts: %s",
                                            templates->err.what));
        task_log(NM_LOG_WARN, task,
                 "changes of a running task's templates are not detected",
                 templates->err.what);
        template_free(templates);
    } else {
        templates_resume(templates);
    }
    hook_services_resume(task);
}

/* Watches the data of a task that was started by an earlier run of the agent. Changes
 * since then are handled as if the agent had never stopped. */
void hook_template_recovered(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    if (templates && templates->use_env)
        template_free(templates);
    if (task->task->templates.n == 0 || task->hook_data[HOOK_template] ||
        task->changes.secret_recovery)
        return;
    templates = template_new(task);
    templates->first = false;
    templates->ran_first = templates->busy = templates->is_recovering = true;
    task->is_loading_templates = true;
    task->hook_data[HOOK_template] = templates;
    template_reader_start(templates, templates_load_recovered, templates_on_recovered,
                          templates);
}

void hook_template_cancel(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];
    struct nm_error error = { 0 };

    if (templates)
        templates->is_canceled = templates->is_partial;
    if (!templates || templates->writing || !templates->first)
        return; /* a write in progress cannot be canceled */
    nm_fail(&error, -ECANCELED, "the task is being stopped");
    templates_end_hook(templates, &error);
}

void hook_template_stop(struct task_runner *task)
{
    struct task_templates *templates = task->hook_data[HOOK_template];

    if (templates) {
        template_round_cancel(templates);
        template_reader_cancel(templates);
        template_watch_stop(templates);
    }
    /* A refused value has a lease, but no watch. */
    if (task->task->templates.n && store_memory_needs_cleanup(task))
        store_revoke_all_saved(task);
    if (!templates)
        return;
    env_timer_cancel(task->alloc->client->env, &templates->quiet);
    env_timer_cancel(task->alloc->client->env, &templates->splay);
    if (templates->writing) {
        templates->stopping = true; /* templates_finish_round() frees `templates` */
        return;
    }
    template_free(templates);
}
