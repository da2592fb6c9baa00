/* SPDX-License-Identifier: Apache-2.0 */
/* Reviews a job file for mistakes, and explains them with position, cause and remedy.
 *
 * The servers accept what Nomad accepts, and answer with Nomad's texts. All further
 * knowledge is therefore in the command line. Without hints, only the errors remain. A
 * finding is an error only if a task cannot start on any node of this version. */
#ifndef NM_CLI_REVIEW_H
#define NM_CLI_REVIEW_H

#include "cli/cli_internal.h"
#include "hcl/hcl.h"

/* A block, an argument, or one item of an argument that is a list. */
struct job_setting {
    const struct job_setting *parent;
    nm_list children;
    const char *name, *path; /* for example "image" and "group.task.config.image" */
    const char *text;        /* the value; NULL for a block */
    const struct nomad_field *field;   /* NULL inside of maps and of `config` */
    const void *object;                /* the object of a block that has a schema */
    const struct nm_task_group *group; /* the enclosing group, or NULL */
    const struct nm_task *task;        /* the enclosing task, or NULL */
    const struct hcl_place *place;     /* NULL if the position is unknown */
};

/* All members are in the arena of the command. */
struct job_review {
    struct cli *cli;
    const char *file;
    nm_list places;   /* struct hcl_place */
    nm_list settings; /* struct job_setting; a block precedes its contents */
    unsigned errors;  /* number of certain failures */
};

/* ---- settings.c -------------------------------------------------------------------- */
/* Fills review->settings. `job` must be the object to which review->places refer. */
void review_list_settings(struct job_review *review, const struct nm_job *job);
/* Returns the first setting with this name in a block, or NULL. */
const struct job_setting *setting_find_child(const struct job_setting *block,
                                             const char *name);
bool group_uses_host_network(const struct nm_task_group *group);
/* Returns the value of another setting, or "" if it is missing. `path` is one of:
 *
 *   "a", "../a/b"  a path from the block that contains `setting`
 *   "/a/b"         a path from the job
 *   "@a"           a setting of the same block, which groups inherit from the job's
 *                  block; "$" if the groups of a job's block have different values
 *   "@network"     the network_mode of the task; without one, GROUP_NETWORK or "" */
#define GROUP_NETWORK "<group>"
const char *setting_get_context(const struct job_setting *setting, const char *path);
/* Returns true if the path of the setting ends with these whole names. */
bool setting_is(const struct job_setting *setting, const char *names);
/* Returns for example: web.hcl:9:7: group "g", task "t", config.image */
const char *setting_locate(const struct job_review *review,
                           const struct job_setting *setting);
/* Prints a finding. A failure in a group without instances is only a warning. */
void review_report(struct job_review *review, enum hcl_severity severity,
                   const struct job_setting *setting, const char *fmt, ...)
    NM_PRINTF(4, 5);

/* ---- check.c, combinations.c, names.c, references.c -------------------------------- */
/* Prints the findings for a job that has no defaults yet, and counts the errors. */
void review_check_job(struct job_review *review, const struct nm_job *job);
void review_check_combinations(struct job_review *review,
                               const struct job_setting *setting);
void review_check_names(struct job_review *review);
void review_check_references(struct job_review *review);
/* Matches a constant regular expression. A leading "!" negates it. */
bool review_pattern_matches(const char *pattern, const char *text);

/* ---- remedy.c ---------------------------------------------------------------------- */
/* Returns the remedy for a message of the parser, a driver or the servers, or NULL. */
const char *review_find_remedy(const char *message);
/* Prints field and remedy for each error of the parser. */
void review_explain_syntax(const struct job_review *review,
                           const struct hcl_diags *diags);
/* Prints position and remedy for each error in the text of a failed validation. */
void review_explain_rejection(const struct job_review *review, const char *text);

/* Matches the folders that each task has. */
#define TASK_FOLDER_PATTERN                                                              \
    "^(\\.|(\\./)?(local|secrets)|\\$\\{NOMAD_(TASK|SECRETS|ALLOC)_DIR\\})/*$"

#endif
