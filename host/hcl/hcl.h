/* SPDX-License-Identifier: Apache-2.0 */
/* hcl: reads the HCL, JSON and libconfig files that users write: job files, the agent's
 * configuration, variable and specification files, and settings of plugins. Text goes in;
 * objects of the model or free-form values come out.
 *
 * Guarantees: The parsers have no side effects. Files, folders, random bytes and the home
 * folder are reached through struct hcl_io, so the same text with the same io gives the
 * same result. Even malicious text uses only bounded memory and time (NM_DEPTH_MAX and
 * NM_HCL_* of base/limits.h). Reaching a limit is an error with a position. No state is
 * kept between calls. Any thread can call these functions with its own arena.
 *
 * Errors and warnings are collected in struct hcl_diags, several at once, with the
 * positions and wordings of HashiCorp's HCL ("line 3, column 14"; columns count grapheme
 * clusters). Functions that take diags return 0 or -EINVAL; warnings never make them
 * fail. */
#ifndef HCL_H
#define HCL_H

#include "base/base.h"
#include "model/model.h"

/* ---- positions and diagnostics ----------------------------------------------------- */
struct hcl_pos {
    int line, col; /* 1-based; col counts grapheme clusters */
    size_t byte;   /* 0-based offset in the text */
};
struct hcl_range {
    const char *file;          /* file name as the caller gave it; NULL: no position */
    struct hcl_pos start, end; /* end is the position after the last character */
};
enum hcl_severity { HCL_ERROR, HCL_WARNING };
/* Summary of a warning about a key of the agent's configuration that does not exist. */
#define HCL_UNKNOWN_KEY "Unknown key"
#define HCL_IGNORED_KEY "Ignored key"
struct hcl_diag {
    enum hcl_severity severity;
    struct hcl_range range;
    const char *summary; /* short title, such as "Unsupported argument" */
    const char *detail;  /* explanation of one or more sentences */
    const char *excerpt; /* source line and a line of carets below it; NULL: none */
};
/* Collected diagnostics. If the caller leaves `arena` NULL, the first diagnostic creates
 * one; free it with hcl_diags_done(). */
struct hcl_diags {
    struct nm_arena *arena;
    struct hcl_diag *v;
    size_t n, cap;
    size_t errors; /* number of diagnostics that are errors; can exceed n */
    bool own_arena;
    /* The file has a syntax error: hcl_diags_text() prints the first error only. */
    bool first_only;
    /* Agent configuration: paths of the keys that the files set ("client.meta"),
     * allocated in the arena of the values. */
    nomad_strings given;
    /* Agent configuration: position of each key in the files, for hcl_error_locate(). */
    nomad_map places;
};
void hcl_diags_done(struct hcl_diags *diags);
/* Writes one diagnostic: "file:3,5-11: Summary; detail" ("<nil>: ..." if it has no
 * position). */
void hcl_diag_text(const struct hcl_diag *diag, struct nm_buf *out);
/* Writes the errors as Nomad prints them for a rejected job, one per line. For a file
 * with a syntax error, writes the first error and the number of others. */
void hcl_diags_text(const struct hcl_diags *diags, struct nm_buf *out);
/* Writes all diagnostics for a terminal, each with its excerpt and carets. */
void hcl_diags_report(const struct hcl_diags *diags, struct nm_buf *out);

/* ---- access to files and random bytes ---------------------------------------------- */
struct hcl_io {
    /* Reads a file of at most max bytes. Returns 0 or a negative errno. */
    int (*read_file)(void *arg, const char *path, size_t max, struct nm_buf *out);
    /* Lists the names in a folder, without "." and "..". Names of subfolders end with
     * '/'. The names are copied to `arena`. Returns -ENOTDIR if path is a file, or
     * another negative errno. */
    int (*list_dir)(void *arg, const char *path, struct nm_arena *arena,
                    nomad_strings *ret);
    void (*random)(void *arg, void *data, size_t size);
    const char *cwd;  /* base folder of relative paths, for abspath(); NULL: "" */
    const char *home; /* home folder, for pathexpand(); NULL: unknown */
    void *arg;
};
/* The agent and the command line implement these callbacks with files and getrandom().
 * The callbacks run on the thread of the call that received them and only during that
 * call. A function of the language that needs a NULL member fails with a message. */

/* ---- job files --------------------------------------------------------------------- */
/* The position of an argument or a block in a job file. */
struct hcl_place {
    /* The object, nomad_map or nm_value that has received the enclosing block. */
    const void *owner;
    const struct nomad_schema *schema; /* schema of `owner`; NULL if it is no object */
    const char *name;       /* NULL: the place is the block of `owner` itself */
    struct hcl_range range; /* a whole argument, or the type and labels of a block */
    bool is_number;         /* the argument is a duration, and its value has no unit */
};
struct hcl_job_input {
    const char *filename;    /* file name in messages; NULL: "input.hcl" */
    const struct hcl_io *io; /* NULL: no files, no random bytes */
    /* false: functions that read files are rejected (job files sent over HTTP) */
    bool allow_fs;
    const char *base_dir; /* folder that relative file names start from */
    /* hcl2-strict=false: variable files can set variables that the job file does not
     * declare. */
    bool lenient;
    nomad_strings vars;      /* "name=value" of each -var option, in order */
    nomad_strings var_files; /* names of variable files, in order; read through io */
    nomad_strings env;       /* "NOMAD_VAR_x=..." entries; other variables are ignored */
    /* text of a variable file (member Variables of the HTTP API) */
    const char *var_content;
    /* If not NULL, receives each variable whose value comes from `vars` or `env`. The
     * text of a collection is an expression. */
    void (*on_text_value)(const char *name, const char *text, bool is_collection,
                          void *arg);
    void *arg;
    /* If not NULL, receives a struct hcl_place for each argument and block, also after an
     * error. If a name has several places, the last one is the most exact. */
    nm_list *places;
};
/* Parses a job file in native or JSON syntax, of at most NM_HCL_FILE_MAX bytes. The job
 * has only the members that the file sets and the defaults that Nomad's parser adds. The
 * job and all diagnostics are allocated in `arena`. Some forms that Nomad rejects are
 * accepted with a warning (docs/reference/COMPATIBILITY.md).
 * Reference: docs/reference/JOB.md; test cases: tests/unit/hcl/job_*.jsonl. */
int hcl_job_parse(const char *text, size_t length, const struct hcl_job_input *in,
                  struct nm_arena *arena, struct nm_job **ret, struct hcl_diags *diags);

/* ---- expressions ------------------------------------------------------------------- */
/* Evaluates one expression with the functions and variables of job files. A number
 * becomes NM_INT if it is whole and fits, else NM_FLOAT (infinity too); sets are returned
 * sorted. *ret_text (ret_text can be NULL) is the value as text in a template, or NULL if
 * the value cannot be converted to text. */
int hcl_eval_text(const char *text, size_t length, const struct hcl_job_input *in,
                  struct nm_arena *arena, struct nm_value **ret, const char **ret_text,
                  struct hcl_diags *diags);

/* ---- free-form files --------------------------------------------------------------- */
/* Reads a whole file in HCL or JSON without a schema. Attributes are stored by name. A
 * block adds a map to the list under its type; each label nests one map deeper:
 *     a = 1            {"a": 1,
 *     b "x" { c = 2 }   "b": [{"x": [{"c": 2}]}]}
 * References and functions are errors, except ${...}, which stays text. */
int hcl_tree_read(const char *text, size_t length, const char *filename,
                  struct nm_arena *arena, struct nm_value **ret, struct hcl_diags *diags);
/* Reads a file in HCL 1, the older format of ACL policies, into the same shape as
 * hcl_tree_read(). HCL 1 has names, values and blocks, also several on one line, but no
 * expressions. */
int hcl1_tree_read(const char *text, size_t length, const char *filename,
                   struct nm_arena *arena, struct nm_value **ret,
                   struct hcl_diags *diags);

/* ---- agent configuration ----------------------------------------------------------- */
/* Loads the agent's configuration. `paths` are files (HCL, JSON, or libconfig with the
 * suffix .cfg) and folders, of which the *.hcl, *.json and *.cfg files are read in
 * lexical order. The files are merged in the given order into the default values (dev:
 * those of the option -dev). Unknown keys give warnings with a position. Reference:
 * docs/reference/AGENT.md. */
int hcl_agent_config_load(const nomad_strings *paths, bool dev, const struct hcl_io *io,
                          struct nm_arena *arena, struct nm_agent_config **ret,
                          struct hcl_diags *diags);
/* Fills file, line and col of an error about the agent's configuration. The path of the
 * key ("client.meta") is error->where, or else the first word of the message. If the
 * message contains a key in quotes, the position of that key below the path is preferred.
 */
void hcl_error_locate(const nomad_map *places, struct nm_error *error);
/* Creates a configuration with the default values; dev: with those of the option -dev. */
struct nm_agent_config *hcl_agent_config_default(bool dev, struct nm_arena *arena);
/* Sets one key by its path ("client.gc_interval", "consul.address", "client.meta.rack").
 * The text has the form of a command-line option; items of lists are separated by commas.
 * Replaces any earlier value. */
int hcl_agent_config_set(struct nm_agent_config *cfg, const char *key, const char *text,
                         struct nm_arena *arena, struct nm_error *reterr);
/* Merges one configuration text into cfg. The suffix of `name` selects the syntax (.cfg,
 * .json, else HCL). */
int hcl_agent_config_merge(struct nm_agent_config *cfg, const char *text, size_t length,
                           const char *name, struct nm_arena *arena,
                           struct hcl_diags *diags);

/* ---- plugin settings --------------------------------------------------------------- */
/* Reads libconfig text (<name>.cfg beside a plugin) into a map. Integers that do not fit
 * 32 bits need the suffix L, because libconfig would truncate them silently; without it
 * the result is -ERANGE. @include is rejected. On error, reterr has the file, the line
 * and a message. */
int hcl_cfg_read(const char *text, size_t length, const char *filename,
                 struct nm_arena *arena, struct nm_value **ret, struct nm_error *reterr);

/* ---- nomad fmt --------------------------------------------------------------------- */
/* Writes the text in canonical layout to out. Returns -EINVAL and diagnostics if the text
 * has a syntax error. */
int hcl_format(const char *text, size_t length, const char *filename, struct nm_buf *out,
               struct hcl_diags *diags);

/* Reads the block `policy` of a block `scaling`, which jobs store as it was written. The
 * result refers to `arena`. An error message names the invalid member. */
struct nomad_scale_policy;
int hcl_scaling_policy_read(const struct nm_value *policy, struct nm_arena *arena,
                            struct nomad_scale_policy *ret, struct nm_error *reterr);
enum hcl_scaled { HCL_SCALED_GROUP, HCL_SCALED_TASK, HCL_SCALED_MACHINES };
/* Returns the end of a warning that begins with the name of the policy: "has no effect:
 * ..." or "ignores settings: ...". Returns NULL if each setting has an effect. */
const char *hcl_scaling_policy_explain(const struct nm_value *policy,
                                       enum hcl_scaled scaled, struct nm_arena *arena);

#endif
