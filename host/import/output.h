/* SPDX-License-Identifier: Apache-2.0 */
/* The files of a conversion as trees of HCL blocks. Converters store plain texts in them.
 * Quotes, escapes and secrets are handled when a tree is written. */
#ifndef IMPORT_OUTPUT_H
#define IMPORT_OUTPUT_H

#include "import/input.h"

/* A part of a text that the node replaces. The input cannot contain the mark. */
#define REFERENCE_MARK "\001"
#define REFERENCE(name) REFERENCE_MARK name REFERENCE_MARK

/* The texts before the name of an item, in a field of a task and in a template. */
#define SECRET_BLOCK "job"
#define ITEM_IN_FIELD "${secret." SECRET_BLOCK "."
#define ITEM_IN_TEMPLATE "` }}{{ ."
/* Begins the name of an item whose value the operator supplies. */
#define ITEM_SUPPLIED "external_"

struct output;

/* ---- output.c ---------------------------------------------------------------------- */
struct output *output_new(struct import *import);
/* Appends a block. `label` can be NULL. */
struct output *output_add_block(struct output *parent, const char *type,
                                const char *label);
/* These functions return a child of a block, and create it at the first call. Empty ones
 * are not written. */
struct output *output_block(struct output *parent, const char *type, const char *label);
struct output *output_map(struct output *parent, const char *name);
struct output *output_list(struct output *parent, const char *name);

/* These functions set a member of a block or map. If `name` is NULL, they append to a
 * list. output_text() is for public texts, and omits an empty one. */
void output_text(struct output *parent, const char *name, const char *text);
void output_texts(struct output *parent, const char *name, nomad_strings texts);
void output_empty_list(struct output *parent, const char *name);
void output_number(struct output *parent, const char *name, int64_t number);
void output_flag(struct output *parent, const char *name, bool flag);
void output_duration(struct output *parent, const char *name, int64_t ns);
/* Sets a value of a task that can be a secret: in config, env, a check or a template. The
 * job file only refers to an item of the job's variable. */
void output_value(struct output *parent, const char *name, const char *text);
/* Returns a value that stands for a secret which the operator must supply. `kind` and
 * `name` identify it in the input. */
const char *output_missing_secret(struct input *origin, const char *kind,
                                  const char *name);

/* These functions append to import->files. A job with secrets gets a second file. */
void output_write_volume(struct output *file, const char *name);
void output_write_job(struct output *file, const char *name);

/* ---- earlier.c --------------------------------------------------------------------- */
/* Appends the comments that the next import reads, without the last line break. */
void earlier_write_record(struct import *import, struct nm_buf *out);
/* Reports the dangers of an update from the job files in the folder of the project. */
void earlier_check_folder(struct import *import);

/* ---- secrets.c --------------------------------------------------------------------- */
/* Returns true if the name of a variable shows that its value is a secret. Such a
 * variable is an error in a field that the job must show, such as an image. */
bool secret_is_named(const char *name, const char *value);
/* Returns false for a value such as "true", or an argument such as "sh" or "-c". */
bool secret_is_possible(const char *value, bool is_argument);

/* ---- variable.c -------------------------------------------------------------------- */
struct import_variable {
    struct import *import;
    const char *path;
    nomad_map items;         /* unsorted; the most recently used items are first */
    nomad_map earlier;       /* items of the previous import */
    const char *file;        /* name of the file with the items */
    const char *earlier_job; /* text of the previous job file, or "" */
    nomad_strings missing;   /* items that the operator must add */
    size_t size;             /* bytes of the names and values of `items` */
    bool is_new;             /* no file in the folder shows that the variable exists */
};

/* Reads the file that an earlier import has written for this job, if there is one. */
void variable_init(struct import_variable *variable, struct import *import,
                   const char *job);
/* Returns a text with only the characters that the name of an item can have. */
const char *variable_make_item_name(struct nm_arena *arena, const char *text);
/* Stores a value, and returns the name of its item, which begins with `purpose`. */
const char *variable_add(struct import_variable *variable, const char *purpose,
                         const char *value);
/* Adds an item whose value the operator supplies. */
void variable_require(struct import_variable *variable, const char *name);
/* Appends the earlier items that fit, and reports a variable that is too large or lacks
 * an item of the previous job. */
void variable_finish(struct import_variable *variable);

#endif
