/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the labels and variables that the engine copies into each line of a container's
 * log. The engine adds its own defaults to the log options, so only the description of a
 * created container shows which ones it selects. */
#include <ctype.h>
#include <regex.h>

#include "docker.h"

#define ATTRIBUTES_MAX 512 /* bytes of JSON */

/* Writes the POSIX form of what follows a backslash. Returns false if there is none. */
static bool escape_translate(FILE *out, char escaped, bool is_in_class)
{
    const char *members = escaped == 'd'   ? "0-9"
                          : escaped == 'w' ? "[:alnum:]_"
                          : escaped == 's' ? "[:space:]"
                                           : NULL;

    if (members)
        fprintf(out, is_in_class ? "%s" : "[%s]", members);
    else if (ispunct((unsigned char)escaped))
        fprintf(out, is_in_class ? "[.%c.]" : "[[.%c.]]", escaped);
    else
        return false;
    return true;
}

/* Compiles the usual forms of Go's patterns (pkg.go.dev/regexp/syntax). Returns false for
 * other forms. */
static bool pattern_compile(const char *text, regex_t *ret)
{
    bool ignores_case = !strncmp(text, "(?i)", 4), is_in_class = false, is_valid = true;
    char *translated;
    size_t size;
    FILE *out = open_memstream(&translated, &size);

    if (!out)
        abort();
    for (text += ignores_case ? 4 : 0; is_valid && *text; text++) {
        if (*text == '\\') {
            is_valid = escape_translate(out, *++text, is_in_class);
            continue;
        }
        is_in_class = *text == '[' || (is_in_class && (*text != ']' || text[-1] == ':'));
        fputc(*text, out);
        if (!is_in_class && !strncmp(text, "(?:", 3))
            text += 2;
    }
    fclose(out);
    is_valid = is_valid &&
               regcomp(ret, translated,
                       REG_EXTENDED | REG_NOSUB | (ignores_case ? REG_ICASE : 0)) == 0;
    free(translated);
    return is_valid;
}

/* `names` is a list with commas. */
static bool names_include(const char *names, const char *name)
{
    for (; *names; names += *names == ',') {
        size_t length = strcspn(names, ",");

        if (length == strlen(name) && !strncmp(names, name, length))
            return true;
        names += length;
    }
    return false;
}

/* Adds the bytes of the attributes that are in `names` or match `pattern` to *size. */
static int attributes_measure(struct nomad_task *task, json_t *attributes,
                              const char *names, const char *pattern, size_t *size)
{
    const char *name;
    regex_t compiled;
    json_t *value;

    if (*pattern && !pattern_compile(pattern, &compiled))
        return nomad_fail(task, -EPERM,
                          "the driver cannot evaluate the pattern \"%s\" in the log "
                          "options of the node: simplify it, or add the log driver to "
                          "allow_log_drivers of the agent's plugin \"docker\"",
                          pattern);
    json_object_foreach (attributes, name, value)
        if (names_include(names, name) ||
            (*pattern && regexec(&compiled, name, 0, NULL, 0) == 0))
            *size += log_text_measure(name) +
                     log_text_measure(json_text(attributes, name)) + strlen("\"\":\"\",");
    if (*pattern)
        regfree(&compiled);
    return 0;
}

/* Adds a list of "NAME=value" to an object. */
static void variables_add(json_t *variables, const json_t *list)
{
    json_t *entry;
    size_t i;

    json_array_foreach (list, i, entry) {
        const char *text = json_string_value(entry);
        const char *value = text ? strchr(text, '=') : NULL;

        if (value)
            json_object_setn_new(variables, text, (size_t)(value - text),
                                 json_string(value + 1));
    }
}

static int configs_check(struct nomad_task *task, const json_t *configs,
                         const json_t *options)
{
    json_auto_t *labels = json_object(), *variables = json_object();
    size_t i, size = 0;
    json_t *config;
    int code;

    json_array_foreach (configs, i, config) {
        json_object_update(labels, json_object_get(config, "Labels"));
        variables_add(variables, json_object_get(config, "Env"));
    }
    code = attributes_measure(task, labels, json_text(options, "labels"),
                              json_text(options, "labels-regex"), &size);
    if (code == 0)
        code = attributes_measure(task, variables, json_text(options, "env"),
                                  json_text(options, "env-regex"), &size);
    if (code < 0 || size <= ATTRIBUTES_MAX)
        return code;
    return nomad_fail(task, -EPERM,
                      "the log options of the node copy more than %d bytes of labels and "
                      "variables into each line: shorten them, or add the log driver to "
                      "allow_log_drivers of the agent's plugin \"docker\"",
                      ATTRIBUTES_MAX);
}

int container_check_log_attributes(struct nomad_task *task,
                                   const struct engine_rights *rights, const char *id,
                                   const json_t *configs)
{
    json_auto_t *own = NULL;
    struct http_answer answer;
    const json_t *logging;
    int code;

    if (!rights->is_untrusted)
        return 0;
    code = engine_request(task, task->instance, "GET", NULL, &answer,
                          "/containers/%s/json", id);
    if (code == 0 && answer.status >= 300)
        code =
            nomad_fail(task, -EIO, "Failed to inspect the container: %s", answer.message);
    own = json_pack("[O?]", json_object_get(answer.json, "Config"));
    logging = json_object_get(json_object_get(answer.json, "HostConfig"), "LogConfig");
    if (code == 0 && !rights_allow_log_driver(rights, json_text(logging, "Type")))
        code = configs_check(task, configs ? configs : own,
                             json_object_get(logging, "Config"));
    answer_done(&answer);
    return code;
}
