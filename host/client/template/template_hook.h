/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the state of one task's templates, which hook_template.c and template_watch.c
 * share. */
#ifndef CLIENT_TEMPLATE_HOOK_H
#define CLIENT_TEMPLATE_HOOK_H

#include "client/state/alloc_files.h"
#include "jobspec/environment/taskenv.h"
#include "client/template/template.h"

#define TEMPLATE_MARK 8                      /* bytes of a digest (template_versions.c) */
#define TEMPLATE_SOURCE_BYTES_MAX (8u << 20) /* for all templates of an allocation */
/* The steps for opening a file. Another thread does this work, so the limit of CPU time
 * does not include it. */
#define TEMPLATE_FILE_STEPS 200
#define TEMPLATE_WATCH_BYTES 1024 /* state and request of a watch */

struct template_file {
    const struct nm_template *spec; /* a copy in templates->arena */
    const char *text;
    size_t source_n; /* bytes that were read; `text` ends at the first null byte */
    const char *rel; /* destination; relative to alloc_dir */
    char *rendered;  /* the text that was written last */
    size_t rendered_n;
    uint8_t made_from[TEMPLATE_MARK], text_mark[TEMPLATE_MARK];
    uint8_t rendered_from[TEMPLATE_MARK]; /* `made_from` of `rendered`; 0: unknown */
    bool want_script, want_signal, no_value_reported;
    bool lacks_data;    /* the last rendering was incomplete */
    bool is_unreadable; /* an earlier run wrote the file, which must not be replaced */
};

/* The output of one template in a round. */
struct template_result {
    struct nm_buf text;
    uint8_t made_from[TEMPLATE_MARK], text_mark[TEMPLATE_MARK];
    bool is_rendered, lacks_data;
};

/* The work for one rendering. */
struct template_cost {
    size_t steps, bytes;
    int64_t round_cpu_ns; /* includes the earlier renderings of the round */
    bool is_exhausted;    /* as in struct template_usage */
};

struct template_dep;
struct template_reader;
struct template_round;
struct task_templates {
    struct task_runner *task;
    struct nm_arena *arena;
    /* owns `env` and the texts of source files after they were read again, or NULL */
    struct nm_arena *reload_arena;
    const struct task_env *env;
    struct template_file *files;
    uint32_t n;
    struct nm_map *deps; /* kind and key -> struct template_dep */
    /* memory of the watches that the running round has not read yet, in bytes */
    size_t unread_watch_bytes;
    struct template_round *round; /* the round that is queued or renders, or NULL */
    struct template_reader *reader; /* the code that waits for a file, or NULL */
    bool first;                   /* the hook waits for the files */
    bool check_files;   /* before the hook ends, check whether files are missing */
    bool from_scratch;  /* the next round discards all values and files */
    bool is_outdated;   /* the next start reads `env` and sources, and renders */
    bool has_downloads; /* artifacts can have overwritten the rendered files */
    bool ran_first;     /* scripts with run_on_first_render were started */
    bool busy, pending, stopping;
    bool is_recovering; /* `reader` loads the files of an earlier run of the agent */
    void (*use_env)(struct task_runner *task); /* of hook_template_lend_env(), or NULL */
    bool is_partial;  /* the round writes some files, while others lack data */
    bool is_overdue;  /* a running or restarting task has lacked data for a while */
    bool is_canceled; /* the hook was canceled during the round */
    /* the next start reads sources in alloc/ again, in the same cases as Nomad */
    bool rereads_shared;
    bool has_reported_source; /* an event has named a source whose change is ignored */
    /* why the watches were stopped to free memory, or NULL; each further round fails */
    const char *oversize;
    /* monotonic time of the next round after the node had no memory; 0: none */
    int64_t retry_ns;
    unsigned late_count; /* consecutive rounds whose files have taken too long */
    size_t writing;
    bool want_restart, want_scripts, want_signals;
    bool changed_during_start; /* files changed while the driver was starting the task */
    int64_t splay_ns;
    struct nm_timer splay;
    struct nm_timer quiet; /* expires when nothing has changed for a while */
    /* monotonic time of the first change that was not rendered; 0: none */
    int64_t since_ns;
    /* index of the newest change that was not rendered, as in task_changes; 0: none */
    uint64_t change_index;
    struct nm_timer missing_event; /* delays the event about missing data */
    struct nm_error err;
};

struct task_templates *template_new(struct task_runner *task);
void template_free(struct task_templates *templates);
/* Returns true if the task is restarting, and each of its templates has a file. */
bool template_restart_has_files(const struct task_templates *templates);
/* Requests all secrets again, because the task has a new Vault token. */
void template_repeat_secrets(struct task_runner *task);
/* Renders again, because requested data has arrived or changed. */
void template_changed(struct task_templates *templates);

/* Returns true if the template has once = true and was written. */
bool template_is_final(const struct template_file *file);

/* Queues a round of rendering on a worker thread, unless one is queued. Call both
 * functions on the loop. A canceled round does not use `templates` again.
 * (template_round.c) */
void template_round_queue(struct task_templates *templates);
void template_round_cancel(struct task_templates *templates);
/* A round calls these functions on the loop. The first returns false if the round must
 * not run now. The second can take the texts of the results. (hook_template.c) */
bool templates_begin_round(struct task_templates *templates);
void templates_end_round(struct task_templates *templates,
                         struct template_result *results, const struct nm_error *error);
/* Cancels a round whose file is late, and renders again when the folder answers. */
void templates_repeat_round(struct task_templates *templates);
/* Cancels a round that a fault of the node has ended, and renders again after a pause. */
void templates_retry_round(struct task_templates *templates,
                           const struct nm_error *fault);

/* Call template_watch_begin() before rendering all templates, and template_watch_end()
 * afterward. The latter starts to watch the data that templates requested in between, and
 * stops watching all other data. (template_watch.c) */
void template_watch_begin(struct task_templates *templates);
void template_watch_end(struct task_templates *templates);
void template_watch_stop(struct task_templates *templates);
/* Stops the watches that have no accepted value. The next round starts them again. */
void template_watch_stop_unknown(struct task_templates *templates);
/* Returns true if a watch keeps an old value because the node has no memory. */
bool template_watch_has_refusals(const struct task_templates *templates);
/* Returns the value, or NULL until it is available. `holder` keeps the value valid. */
const struct nm_value *template_watch_get(struct task_templates *templates,
                                          enum renderer_source kind, const char *key,
                                          struct nm_arena *holder);
/* Returns a text that is equal for equal requests. The caller frees it. This function can
 * run in any thread. */
char *template_watch_format_name(enum renderer_source kind, const char *key);
/* These functions record which version of the files the task's program has read.
 * (template_versions.c) */
bool template_has_changed(const struct task_templates *templates,
                          const struct template_file *file);
void template_mark_known(
    struct task_runner *task); /* the program has read the current files */
/* Records the current version of one file, so that its change is handled only once. */
void template_mark_handled(struct task_templates *templates,
                           const struct template_file *file);

/* Returns true if the file is pinned: a change of the file replaces the allocation, and
 * the task has already started with this file. A pinned file is not rewritten when its
 * data changes. */
bool template_is_pinned(const struct task_templates *templates,
                        const struct template_file *file);

/* These functions count toward the limits that the templates of an allocation share, and
 * return an error that names an exceeded limit. template_budget_reset() begins a round:
 * it keeps only the cost of the source texts. (template_budget.c) */
void template_budget_reset(struct task_templates *templates);
int template_budget_add(struct task_templates *templates, enum template_resource resource,
                        size_t amount, struct nm_error *reterr);
int template_budget_check(struct task_templates *templates, struct nm_error *reterr);
int template_budget_add_output(struct task_templates *templates,
                               const struct template_file *file, const char *text,
                               size_t size, struct nm_error *reterr);
/* Returns true if sources and output fit into the allocation's assured memory. */
bool template_budget_texts_are_assured(const struct alloc_runner *alloc);
/* Charges the memory that the templates keep (state/alloc_memory.h). `results` has the
 * next text of each file, or is NULL. Returns -EAGAIN if the next round is postponed.
 * Each other failure stops all watches. */
int template_budget_charge(struct task_templates *templates,
                           const struct template_result *results,
                           struct nm_error *reterr);
/* Handles a refusal of alloc_memory_charge(), which other jobs can cause. If the task has
 * started, it must not fail: this function delays its next round, and returns true. */
bool template_budget_postpone(struct task_templates *templates,
                              const struct nm_error *refusal);
/* Delays the next round, and reports the reason once. */
void template_budget_delay(struct task_templates *templates,
                           const struct nm_error *refusal);
/* Sets the limits for the next rendering of a round. `start_cpu_ns` is the CPU time of
 * the rendering thread at the start of the round. */
void template_budget_get_usage(const struct task_templates *templates,
                               int64_t start_cpu_ns, struct template_usage *ret);
/* Counts the work and the output of a rendering. */
int template_budget_add_rendering(struct task_templates *templates,
                                  const struct template_file *file,
                                  const struct template_cost *cost,
                                  const struct nm_buf *out, struct nm_error *reterr);
/* Pauses the templates of the client in proportion to the CPU time of a round. */
void template_budget_pause(struct client *client, int64_t used_cpu_ns);
/* Returns how long a round can wait for all its files. Each late round doubles it. */
int64_t template_budget_get_file_wait_ns(const struct task_templates *templates);
void template_budget_add_late_round(struct task_templates *templates);
/* Pauses the templates of the namespace in proportion to a wait for a file. */
void template_budget_add_file_wait(const struct alloc_runner *alloc, int64_t wait_ns);
/* Returns the time for which the next round must wait, or 0. */
int64_t template_budget_get_pause_ns(const struct task_templates *templates);

/* Returns the mounts of the task, plus a mount for each template whose destination is
 * outside the task's own folders. (template_mounts.c) */
nm_list template_mounts(struct task_runner *task, const struct task_env *env,
                        struct nm_arena *arena);
/* Appends only the mounts of the templates. The earlier `mounts` have precedence. */
void template_mounts_add(struct task_runner *task, const struct task_env *env,
                         struct nm_arena *arena, nm_list *mounts);

/* Adds an event, once, if a template wrote "<no value>" although its source does not
 * contain this text. */
void template_report_no_value(struct task_templates *templates,
                              struct template_file *file, const struct nm_buf *out);
/* Adds an event that lists missing data if the task still waits for it after
 * MISSING_REPORT_DELAY. A running task then gets the files that have their data. */
void template_schedule_missing_report(struct task_templates *templates);

/* Sets the options of a blocking query that has the rights of the task. */
void template_set_query_options(const struct task_runner *task, uint64_t index,
                                struct nm_query_options *options, struct nm_arena *arena);

/* Splits "path@namespace": returns the path, and sets the namespace in the options. */
const char *template_split_namespace(const char *key, struct nm_query_options *options,
                                     struct nm_arena *arena);

/* ---- template_probe.c -------------------------------------------------------------- */
struct template_probe;
typedef void template_probe_cb(const struct nm_error *error, void *arg);
/* Reports an error if the templates of a task that has not started would wait for a
 * denied variable, or for an absent catalog, unless `skips_catalogs` is true. Returns
 * NULL and does not call `done` if there is nothing to check. The result is valid until
 * that call or its cancellation. */
struct template_probe *template_probe_start(struct task_runner *task, bool skips_catalogs,
                                            template_probe_cb *done, void *arg);
void template_probe_cancel(struct template_probe *probe);

/* ---- template_trial.c -------------------------------------------------------------- */
struct template_trial;
/* Returns true if a hook can set the variable before the templates are rendered. */
typedef bool template_variable_fn(struct task_runner *task, const char *name);
/* Reports an error if the first rendering of a task that has not started is certain to
 * fail. Returns NULL and does not call `done` if the task has no templates. The result is
 * valid until that call or its cancellation. */
struct template_trial *template_trial_start(struct task_runner *task,
                                            template_variable_fn *can_get,
                                            template_probe_cb *done, void *arg);
void template_trial_cancel(struct template_trial *trial);

/* ---- template_reader.c ------------------------------------------------------------- */
/* Calls run(), which can use template_reader_read(), and then done(). Both can return
 * before this function does. run() must not free `templates`. */
void template_reader_start(struct task_templates *templates, void (*run)(void *arg),
                           void (*done)(void *arg), void *arg);
/* Waits for alloc_read_start(). The result is valid until the next read. */
struct alloc_file *template_reader_read(struct task_templates *templates,
                                        const char *path, int flags, size_t size_max);
/* Lets run() finish with reads that fail with -ECANCELED, and does not call done(). */
void template_reader_cancel(struct task_templates *templates);

/* ---- template_source.c ------------------------------------------------------------- */
/* The functions that read files of the task need template_reader_start(). */
/* Reads a file in the allocation's folder. `rel` is relative to alloc_dir. */
int template_read_alloc_file(struct task_templates *templates, const char *rel,
                             struct nm_buf *out, struct nm_error *reterr);
/* Reads the current content of a file whose path is from the job. */
int template_read_file(struct task_templates *templates, const char *path,
                       struct nm_buf *out, struct nm_error *reterr);
/* Fails if other tasks can write the source of a template, and the client does not allow
 * this. */
int template_source_check(struct task_runner *task, const struct task_env *env,
                          const struct nm_template *template, struct nm_error *reterr);
/* Reads the saved text of a template's source, or its file if no text is saved. Before a
 * start of the task, an event reports a changed file. With `rereads_shared`, such a file
 * is read instead if other tasks can have generated it. */
int template_source_read(struct task_templates *templates,
                         const struct template_file *file, struct nm_buf *out,
                         struct nm_error *reterr);
/* Saves the result of template_source_read(), unless a text is already saved. */
void template_source_keep(struct task_templates *templates,
                          const struct nm_template *template, struct nm_buf *text);
/* Replaces the saved sources that a download contains, and saves those for a kept disk.
 * Call this before `from`, a file or folder in the download's `folder`, is moved to `to`.
 * The paths are relative to alloc_dir. Fails if the new texts are unreadable or too
 * large. */
int template_sources_refresh(struct alloc_runner *alloc, const char *folder,
                             const char *from, const char *to, struct nm_error *reterr);
void template_sources_remove(struct task_runner *task);

/* ---- hook_template.c --------------------------------------------------------------- */
/* Calls renderer_check() for the embedded templates, up to a limit of their size. */
int template_check_all(const struct task_runner *task, const struct renderer_io *io,
                       struct nm_error *reterr);
/* Returns false if no template with env = true can set the variable `name`. */
bool hook_template_can_set(const struct task_runner *task, const char *name);
/* Fails if an embedded template of the task can never be rendered on this node. */
int hook_template_check(struct task_runner *task, struct nm_error *reterr);
/* Works like hook_path(), and also rejects the folders that each allocation has. */
const char *hook_template_destination(struct task_runner *task,
                                      const struct task_env *env, struct nm_arena *arena,
                                      const char *path, struct nm_error *reterr);
void hook_template_cancel(struct task_runner *task);
/* Makes the next start of the task render its templates from the files and the
 * environment that the task has then. */
void hook_template_expire(struct task_runner *task);
/* Like hook_template_expire(), and makes this start write all files again. */
void hook_template_expire_files(struct task_runner *task);
/* Calls `use` while a task that is not recovered yet has the variables in the files of
 * its templates, if these are readable. Afterward the variables are removed, because
 * templates must not see their own variables. */
void hook_template_lend_env(struct task_runner *task,
                            void (*use)(struct task_runner *task));
void hook_template_recovered(struct task_runner *task);
void hook_template_running(struct task_runner *task);
void hook_template_stop(struct task_runner *task);

#endif
