/* SPDX-License-Identifier: Apache-2.0 */
/* Renders task templates: Go's text/template with the functions of consul-template that
 * are supported (see docs/reference/template-functions.md). All external data is
 * read through struct renderer_io. */
#ifndef CLIENT_TEMPLATE_H
#define CLIENT_TEMPLATE_H

#include "base/base.h"
#include "model/model.h"

/* the CPU time for one round of all templates of an allocation */
#if defined(NM_SANITIZED)
#define TEMPLATE_CPU_SECONDS_MAX 30
#else
#define TEMPLATE_CPU_SECONDS_MAX 5
#endif

/* The start of the names of all functions that plugins declare. With this prefix, a
 * template can be parsed without the plugins, and no plugin can replace a function. */
#define RENDERER_PLUGIN_PREFIX "plugin_"

struct template_usage;
struct nm_ifaces;

/* Kinds of data that templates request. */
enum renderer_source {
    RENDERER_VAR,
    RENDERER_VAR_LIST,
    RENDERER_SERVICE,
    RENDERER_SERVICES,
    RENDERER_VAR_EXISTS,
    RENDERER_CATALOG,
    RENDERER_SECRET
};

struct renderer_io {
    const char *(*env)(void *arg, const char *name); /* returns NULL if it is not set */
    /* Reads a file of the task. Returns 0 or an error. */
    int (*file)(void *arg, const char *path, struct nm_buf *out, struct nm_error *reterr);
    /* Returns requested data, or NULL until it is available. The format of the key
     * depends on the kind: "path@namespace" or a prefix of it; "name@region" or
     * "count|hash\nname@region"; "@region". RENDERER_VAR_EXISTS returns a bool as soon as
     * it is known. RENDERER_CATALOG: a key of template_catalog.h; the value is null if it
     * does not exist. RENDERER_SECRET: a key of client/secrets/secret_store.h. */
    const struct nm_value *(*data)(void *arg, enum renderer_source kind, const char *key);
    /* Addresses of this node, and random bytes. If NULL, functions that need them fail.
     */
    void (*addresses)(struct nm_arena *arena, struct nm_ifaces *ret);
    void (*random)(void *data, size_t size);
    /* Fails if the task can never read the secret. Only renderer_check() calls this. */
    int (*check_secret)(void *arg, const char *path, struct nm_error *reterr);
    /* Receives a variable (RENDERER_VAR) that every rendering reads, or a key of a
     * catalog that it needs (RENDERER_CATALOG). Only renderer_check() calls this. */
    void (*note_read)(void *arg, enum renderer_source kind, const char *key);
    int64_t now_ns;
    void *arg;
};

struct renderer_options {
    const char *name;         /* for errors; NULL: none */
    const char *left, *right; /* delimiters; "": {{ and }} */
    bool error_on_missing_key;
    bool is_env; /* the output must be an env file; only renderer_check() reads this */
    bool
        hides_secrets; /* after a variable or a secret was read, errors quote no values */
    /* disabled functions ("*Values"); NULL: those that run programs or write files */
    const nomad_strings *deny;
    struct template_usage *usage; /* as in struct template_options */
    /* as in struct template_options; if none remain, renderer_check() returns 0 */
    size_t *comparisons_left;
};

/* Renders a template. *ret_missing is true if data was not available yet, so that `out`
 * is not final. Errors have the same text as in Go. */
int renderer_run(const char *text, const struct renderer_options *options,
                 const struct renderer_io *io, struct nm_arena *arena, struct nm_buf *out,
                 bool *ret_missing, struct nm_error *reterr);

/* A child process that renders templates, and starts when it is needed. Only one thread
 * can use it at a time. (template_process.c) */
struct renderer_process *renderer_process_new(void);
void renderer_process_free(struct renderer_process *process); /* accepts NULL */

struct renderer_outcome {
    bool lacks_data;     /* as *ret_missing of renderer_run() */
    size_t memory_bytes; /* of the template and its values */
};

/* A failure of the node, and not of the template. A later rendering can succeed. */
#define RENDERER_UNAVAILABLE (-ECHILD)

/* Calls renderer_run() in `process`, or in this process if it is NULL. Blocks. A crash,
 * or a function that ignores the limits, fails only this rendering. `options` must have a
 * usage with a clock. The functions of `io` run on this thread. */
int renderer_process_run(struct renderer_process *process, const char *text,
                         const struct renderer_options *options,
                         const struct renderer_io *io, struct nm_buf *out,
                         struct renderer_outcome *ret, struct nm_error *reterr);

/* Returns the CPU time of the calling thread, plus the time that a child process has
 * rendered for it. */
int64_t template_read_thread_cpu_ns(void);

/* Parses a template, and checks the calls that every rendering reaches. Returns 0, or
 * -EINVAL and the error as in Go: "template: NAME:2: unexpected EOF". */
int renderer_check(const char *text, const struct renderer_options *options,
                   const struct renderer_io *io, struct nm_error *reterr);
/* Returns false if a template with env = true cannot set the variable `name`. */
bool renderer_can_set(const char *text, const struct renderer_options *options,
                      const char *name);

#endif
