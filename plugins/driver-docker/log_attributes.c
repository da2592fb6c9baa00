/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the labels and variables that the engine copies into each line of a container's
 * log. The engine adds its own defaults to the log options, so only the description of
 * the created container shows which ones it selects. */
#include <regex.h>

#include "docker.h"

#define ATTRIBUTES_MAX 512 /* bytes of JSON */

/* The log options "labels" and "labels-regex", or "env" and "env-regex". */
struct attribute_filter {
    const char *names; /* separated by commas */
    regex_t pattern;
    bool has_pattern, selects_all;
};

static void filter_init(struct attribute_filter *filter, const char *names,
                        const char *pattern)
{
    /* Without these characters, a pattern of Go has the same meaning in POSIX. */
    bool is_portable = !strchr(pattern, '\\') && !strstr(pattern, "(?");

    filter->names = names;
    filter->has_pattern =
        *pattern && is_portable &&
        regcomp(&filter->pattern, pattern, REG_EXTENDED | REG_NOSUB) == 0;
    filter->selects_all = *pattern && !filter->has_pattern;
}

static bool filter_selects(const struct attribute_filter *filter, const char *name)
{
    for (const char *item = filter->names; *item; item += *item == ',') {
        size_t length = strcspn(item, ",");

        if (length == strlen(name) && !strncmp(item, name, length))
            return true;
        item += length;
    }
    return filter->selects_all ||
           (filter->has_pattern && regexec(&filter->pattern, name, 0, NULL, 0) == 0);
}

static size_t attributes_measure(json_t *attributes, const char *names,
                                 const char *pattern)
{
    struct attribute_filter filter;
    const char *name;
    size_t size = 0;
    json_t *value;

    filter_init(&filter, names, pattern);
    json_object_foreach (attributes, name, value)
        if (filter_selects(&filter, name))
            size += log_text_measure(name) +
                    log_text_measure(json_text(attributes, name)) + strlen("\"\":\"\",");
    if (filter.has_pattern)
        regfree(&filter.pattern);
    return size;
}

/* Converts a list of "NAME=value" to an object. */
static json_t *variables_parse(const json_t *list)
{
    json_t *variables = json_object(), *entry;
    size_t i;

    json_array_foreach (list, i, entry) {
        const char *text = json_string_value(entry);
        const char *value = text ? strchr(text, '=') : NULL;

        if (value)
            json_object_setn_new(variables, text, (size_t)(value - text),
                                 json_string(value + 1));
    }
    return variables;
}

static size_t container_measure_attributes(const json_t *container)
{
    const json_t *config = json_object_get(container, "Config");
    const json_t *options = json_object_get(
        json_object_get(json_object_get(container, "HostConfig"), "LogConfig"), "Config");
    json_t *variables = variables_parse(json_object_get(config, "Env"));
    size_t size = attributes_measure(json_object_get(config, "Labels"),
                                     json_text(options, "labels"),
                                     json_text(options, "labels-regex")) +
                  attributes_measure(variables, json_text(options, "env"),
                                     json_text(options, "env-regex"));

    json_decref(variables);
    return size;
}

int container_check_log_attributes(struct nomad_task *task,
                                   const struct engine_rights *rights, const char *id)
{
    struct http_answer answer;
    int code;

    if (!rights->is_untrusted || rights_list_log_driver(rights))
        return 0;
    code = engine_request(task, task->instance, "GET", NULL, &answer,
                          "/containers/%s/json", id);
    if (code == 0 && answer.status >= 300)
        code =
            nomad_fail(task, -EIO, "Failed to inspect the container: %s", answer.message);
    if (code == 0 && container_measure_attributes(answer.json) > ATTRIBUTES_MAX)
        code = nomad_fail(task, -EPERM,
                          "the log options of the node copy more than %d bytes of labels "
                          "and variables into each line: shorten them, or add the log "
                          "driver to allow_log_drivers of the agent's plugin \"docker\"",
                          ATTRIBUTES_MAX);
    answer_done(&answer);
    return code;
}
