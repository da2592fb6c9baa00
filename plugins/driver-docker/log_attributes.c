/* SPDX-License-Identifier: Apache-2.0 */
/* Limits the labels and variables that the engine copies into each line of a container's
 * log. The engine adds its own defaults to the log options, so only the description of a
 * created container shows which ones it selects. */
#define PCRE2_CODE_UNIT_WIDTH 8
#include <pcre2.h>

#include "docker.h"

#define ATTRIBUTES_MAX 512 /* bytes of JSON */
#define MATCH_STEPS_MAX 10000

/* Returns false only if the engine certainly does not select the name. PCRE2 and Go
 * (pkg.go.dev/regexp/syntax) differ for control characters and outside of ASCII.
 * `pattern` is NULL if PCRE2 has rejected it. */
static bool pattern_can_match(const pcre2_code *pattern, const char *name)
{
    pcre2_match_context *limits;
    pcre2_match_data *match;
    int code;

    for (size_t i = 0; name[i]; i++)
        if (name[i] < ' ' || name[i] > '~' || i == ATTRIBUTES_MAX)
            return true;
    if (!pattern)
        return true;
    limits = pcre2_match_context_create(NULL);
    match = pcre2_match_data_create(1, NULL);
    if (!limits || !match)
        abort();
    pcre2_set_match_limit(limits, MATCH_STEPS_MAX);
    code = pcre2_match(pattern, (PCRE2_SPTR)name, strlen(name), 0, 0, match, limits);
    pcre2_match_data_free(match);
    pcre2_match_context_free(limits);
    return code != PCRE2_ERROR_NOMATCH;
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

/* Returns the bytes of the attributes that are in `names` or can match `pattern`. */
static size_t attributes_measure(json_t *attributes, const char *names,
                                 const char *pattern)
{
    PCRE2_SIZE error_offset;
    int error;
    pcre2_code *compiled = pcre2_compile((PCRE2_SPTR)pattern, strlen(pattern), PCRE2_UTF,
                                         &error, &error_offset, NULL);
    const char *name;
    size_t size = 0;
    json_t *value;

    json_object_foreach (attributes, name, value)
        if (names_include(names, name) || (*pattern && pattern_can_match(compiled, name)))
            size += log_text_measure(name) +
                    log_text_measure(json_text(attributes, name)) + strlen("\"\":\"\",");
    pcre2_code_free(compiled);
    return size;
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
    size_t i, size;
    json_t *config;

    json_array_foreach (configs, i, config) {
        json_object_update(labels, json_object_get(config, "Labels"));
        variables_add(variables, json_object_get(config, "Env"));
    }
    size = attributes_measure(labels, json_text(options, "labels"),
                              json_text(options, "labels-regex")) +
           attributes_measure(variables, json_text(options, "env"),
                              json_text(options, "env-regex"));
    if (size <= ATTRIBUTES_MAX)
        return 0;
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
