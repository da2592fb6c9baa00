/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps a number in a file of the data directory. The file is written in the background,
 * so a crash can lose the last change. */
#include "base/logging/log.h"
#include "server/internal.h"

struct stored_number {
    struct nm_env *env;
    char *dir;
    const char *name;
    uint64_t value;
    uint64_t written; /* the value of the last or the running write */
    struct nm_work work;
    int write_result;
    bool is_writing;
    bool is_freed; /* the running write frees the struct */
};

static void stored_number_write_file(void *arg)
{
    struct stored_number *number = arg;

    number->write_result =
        fs_write_number(number->env, number->dir, number->name, number->written);
}

static void stored_number_on_written(void *arg)
{
    struct stored_number *number = arg;

    number->is_writing = false;
    if (number->is_freed) {
        stored_number_free(number);
        return;
    }
    if (number->write_result < 0)
        log_warn("server", "cannot write a file of the data directory", "path",
                 number->dir, "file", number->name, "reason",
                 nm_code_text(number->write_result), NULL);
    stored_number_set(number, number->value);
}

struct stored_number *stored_number_new(const struct server *server, const char *name)
{
    struct stored_number *number = nm_alloc(sizeof *number);

    number->env = server->env;
    number->dir = nm_strdup(server->o.data_dir);
    number->name = name;
    number->value = number->written = fs_read_number(number->env, number->dir, name);
    return number;
}

uint64_t stored_number_get(const struct stored_number *number)
{
    return number->value;
}

void stored_number_set(struct stored_number *number, uint64_t value)
{
    number->value = value;
    if (number->is_writing || number->written == value)
        return;
    number->written = value;
    number->is_writing = true;
    number->work = (struct nm_work){ .run = stored_number_write_file,
                                     .done = stored_number_on_written,
                                     .arg = number };
    number->env->work(number->env, &number->work);
}

void stored_number_free(struct stored_number *number)
{
    if (!number)
        return;
    number->is_freed = true;
    if (number->is_writing)
        return;
    free(number->dir);
    free(number);
}
