/* SPDX-License-Identifier: Apache-2.0 */
#include "base/mount_table.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Removes the first field from *line, and replaces its octal escapes, such as \040.
 * Returns "" if no field remains. */
static char *line_take_field(char **line)
{
    char *field = *line, *in = field, *out = field;

    while (*in && *in != ' ') {
        if (in[0] == '\\' && strspn(in + 1, "01234567") >= 3) {
            *out++ = (char)((in[1] & 3) << 6 | (in[2] & 7) << 3 | (in[3] & 7));
            in += 4;
        } else {
            *out++ = *in++;
        }
    }
    *line = *in ? in + 1 : in;
    *out = '\0';
    return field;
}

struct nm_mount_table nm_mount_table_open_at(int folder, const char *path)
{
    int descriptor = openat(folder, path, O_RDONLY | O_CLOEXEC);
    FILE *file = descriptor < 0 ? NULL : fdopen(descriptor, "r");

    if (!file && descriptor >= 0)
        close(descriptor);
    return (struct nm_mount_table){ .file = file };
}

struct nm_mount_table nm_mount_table_open(void)
{
    return nm_mount_table_open_at(AT_FDCWD, "/proc/self/mountinfo");
}

bool nm_mount_table_next(struct nm_mount_table *table, struct nm_mount_row *ret)
{
    while (table->file && getline(&table->line, &table->capacity, table->file) > 0) {
        char *rest = table->line;

        ret->id = strtoull(line_take_field(&rest), NULL, 10);
        (void)line_take_field(&rest); /* the ID of its parent */
        ret->device = line_take_field(&rest);
        ret->root = line_take_field(&rest);
        ret->point = line_take_field(&rest);
        ret->is_read_only = !strncmp(rest, "ro", 2); /* always the first option */
        rest = strstr(rest, " - "); /* ends the options and the optional fields */
        if (!rest)
            continue;
        rest += strlen(" - ");
        ret->type = line_take_field(&rest);
        ret->source = line_take_field(&rest);
        return true;
    }
    return false;
}

void nm_mount_table_done(struct nm_mount_table *table)
{
    if (table->file)
        fclose(table->file);
    free(table->line);
}

bool nm_mount_table_is_complete(const struct nm_mount_table *table)
{
    return table->file && feof(table->file) && !ferror(table->file);
}
