/* SPDX-License-Identifier: Apache-2.0 */
/* Reads values of the input tree, and records that they were read. */
#include <fcntl.h>
#include <fnmatch.h>
#include <sys/stat.h>
#include <unistd.h>

#include "import/output.h"

bool input_is(const struct input *node, enum input_kind kind)
{
    return node && node->kind == kind;
}

static struct input *input_find(struct input *node)
{
    if (node)
        node->is_found = true;
    return node;
}

struct input *input_first(struct input *node)
{
    return node ? input_find(node->first) : NULL;
}

struct input *input_next(struct input *node)
{
    return input_find(node->next);
}

static struct input *map_find(struct input *map, const char *key, size_t length)
{
    struct input *member = input_is(map, INPUT_MAP) ? map->first : NULL;

    while (member && (strncmp(member->key, key, length) || member->key[length]))
        member = member->next;
    return input_find(member);
}

struct input *input_member(struct input *map, const char *key)
{
    return map_find(map, key, strlen(key));
}

struct input *input_get(struct input *node, const char *path)
{
    while (*path) {
        size_t length = strcspn(path, ".");

        node = map_find(node, path, length);
        path += length + (path[length] == '.');
    }
    return input_is(node, INPUT_NULL) ? NULL : node;
}

void input_consume(struct input *node)
{
    if (node)
        node->is_read = true;
}

const char *input_peek(struct input *node, const char *path)
{
    node = input_get(node, path);
    return input_is(node, INPUT_SCALAR) ? node->text : "";
}

const char *input_value(struct input *node, const char *path)
{
    node = input_get(node, path);
    if (!input_is(node, INPUT_SCALAR))
        return "";
    if (node->is_ambiguous)
        input_report(node, DIFFERENCE_AMBIGUOUS);
    node->is_read = true;
    return node->text;
}

const char *input_text(struct input *node, const char *path)
{
    node = input_get(node, path);
    if (node && node->has_variable && !node->has_secret)
        input_report(node, DIFFERENCE_VARIABLE_SHOWN);
    if (!node || !node->has_secret)
        return input_value(node, "");
    input_reject(node, "The job file would show the value of a secret variable. If the "
                       "value is not secret, write it here, or rename the variable.");
    return "";
}

const char *input_folder(struct input *node, const char *path)
{
    const char *folder = input_text(node, path);

    if (*folder && *folder != '/')
        input_reject(input_get(node, path),
                     "Write an absolute path, which begins with /.");
    return folder;
}

bool input_accept(struct input *node, const char *path, const char *expected)
{
    if (!nm_streq(input_peek(node, path), expected))
        return false;
    input_value(node, path);
    return true;
}

bool input_flag(struct input *node, const char *path, bool fallback)
{
    static const char *const words[] = { "false", "true", "no", "yes",
                                         "off",   "on",   "n",  "y" };

    node = input_get(node, path);
    for (size_t i = 0; i < NM_COUNT(words); i++)
        if (nm_strcaseeq(input_text(node, ""), words[i]))
            return i % 2;
    input_reject(node, "Write true or false.");
    return fallback;
}

int64_t input_signed(struct input *node, const char *path, int64_t fallback)
{
    int64_t number;

    node = input_get(node, path);
    if (nm_parse_i64(input_text(node, ""), &number) != 0)
        input_reject(node, "Write a whole number.");
    else if (number < INT32_MIN || number > INT32_MAX)
        input_reject(node, "The import supports only numbers up to 2147483647.");
    else
        return number;
    return fallback;
}

int64_t input_number(struct input *node, const char *path, int64_t fallback)
{
    int64_t number = input_signed(node, path, fallback);

    if (number >= 0)
        return number;
    input_reject(input_get(node, path), "Write 0 or a positive number.");
    return fallback;
}

int64_t input_mode(struct input *node, const char *path, int64_t fallback)
{
    const char *text = input_text(node, path);
    char *end;
    long mode;

    node = input_get(node, path);
    mode = strtol(text, &end, node && node->is_number ? 10 : 8);
    if (*text && !*end && mode >= 0 && mode <= 07777)
        return mode;
    input_reject(node, "Write a file mode, such as 0440.");
    return fallback;
}

int64_t input_duration_ns(struct input *node, const char *path, int64_t fallback)
{
    int64_t ns;

    node = input_get(node, path);
    if (nm_duration_parse(input_text(node, ""), &ns) == 0 && ns >= 0 &&
        ns / NM_SECOND <= INT32_MAX)
        return ns;
    input_reject(node, "Write a duration, such as 1m30s.");
    return fallback;
}

int64_t input_parse_quantity(struct input *node, const char *text,
                             const struct input_unit *units)
{
    char *unit;
    double number = strtod(text, &unit);

    for (; unit != text && units->name; units++)
        if (nm_streq(unit + (*unit == ' '), units->name) && number >= 0 &&
            number * units->factor < 1e18)
            return (int64_t)(number * units->factor + 0.5);
    input_reject(node, "Write a positive number with a valid unit.");
    return 0;
}

nomad_strings input_texts(struct input *node, const char *path)
{
    nomad_strings texts = { 0 };

    node = input_get(node, path);
    if (input_is(node, INPUT_SCALAR))
        nm_strings_push(node->import->arena, &texts, input_text(node, ""));
    if (input_is(node, INPUT_LIST))
        INPUT_EACH (item, node)
            nm_strings_push(node->import->arena, &texts, input_text(item, ""));
    return texts;
}

bool input_is_text(const char *text, size_t length)
{
    return strcspn(text, REFERENCE_MARK) == length && nm_utf8_valid(text, length);
}

bool input_text_matches(const char *text, const char *const *patterns)
{
    while (*patterns && fnmatch(*patterns, text, FNM_CASEFOLD) != 0)
        patterns++;
    return *patterns != NULL;
}

const char *input_resolve_path(struct import *import, const char *path)
{
    const char *base = *path == '/' ? "" : import->folder;
    char *rest, *result, *end;

    if (*path == '~') {
        base = nm_s(nm_map_value(&import->environment, "HOME"));
        path++;
    }
    rest = nm_arena_printf(import->arena, "%s/%s", base, path);
    end = result = NM_GET_N(import->arena, strlen(rest) + 2, char);
    for (const char *part; (part = strsep(&rest, "/"));) {
        if (nm_streq(part, "..")) {
            end = *result ? strrchr(result, '/') : result;
            *end = '\0';
        } else if (*part && !nm_streq(part, ".")) {
            *end++ = '/';
            end = stpcpy(end, part);
        }
    }
    return *result ? result : "/";
}

const char *input_path_strip_folder(const char *path, const char *folder)
{
    return nm_has_prefix(path, folder) && path[strlen(folder)] == '/'
               ? path + strlen(folder) + 1
               : NULL;
}

bool input_path_is_missing(const char *path)
{
    struct stat status;

    return lstat(path, &status) < 0 && errno == ENOENT;
}

bool input_path_has_project(struct import *import, const char *path)
{
    _cleanup_free_ char *outer = realpath(path, NULL),
                        *inner = realpath(import->folder, NULL);

    if (nm_streq(outer, "/"))
        return true;
    return nm_has_prefix(
        nm_arena_printf(import->arena, "%s/", inner ? inner : import->folder),
        nm_arena_printf(import->arena, "%s/", outer ? outer : path));
}

const char *input_read_file(struct import *import, const char *path, size_t max)
{
    struct stat status;
    bool is_complete;
    char *text;
    int fd;

    if (stat(path, &status) < 0 || !S_ISREG(status.st_mode) ||
        (size_t)status.st_size > max || !input_reserve(import, status.st_size))
        return NULL;
    fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0)
        return NULL;
    text = NM_GET_N(import->arena, status.st_size + 1, char);
    is_complete = read(fd, text, status.st_size) == status.st_size;
    close(fd);
    return is_complete && input_is_text(text, status.st_size) ? text : NULL;
}
