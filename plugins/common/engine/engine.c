/* SPDX-License-Identifier: Apache-2.0 */
#include "common/engine/engine.h"

#include <fnmatch.h>
#include <stdarg.h>
#include <unistd.h>

#include "common/text/json_lossy.h"
#include "common/text/linux_options.h"

#define CPU_TIME_MIN_US 1000
#define CPU_PERIOD_DEFAULT_US 100000
#define CPU_PERIOD_MAX_US 1000000
/* The host accepts responses of 16 MiB. A start can double a description, because Docker
 * then repeats the exposed ports, and since version 25 also the aliases. */
#define DESCRIPTION_MAX (6 << 20)
/* Arguments and variables get a quarter of the stack, within these stack sizes. */
#define STACK_BYTES_MIN (512 << 10)
#define STACK_BYTES_MAX (24 << 20)
#define STACK_BYTES_DEFAULT (8 << 20) /* of Linux; the engines do not report theirs */

void engine_read_error(const void *body, size_t n, char *out, size_t size)
{
    json_t *object = body ? json_loadb(body, n, 0, NULL) : NULL;
    const char *text = json_string_value(json_object_get(object, "message"));

    if (text)
        snprintf(out, size, "%s", text);
    else
        snprintf(out, size, "%.*s", (int)(n < size ? n : size - 1),
                 body ? (const char *)body : "");
    json_decref(object);
}

const char *engine_explain_error(const char *message)
{
    static const struct {
        const char *explanation, *parts[4];
    } rows[] = {
#define E(explanation, ...) { explanation ". The engine reports: ", { __VA_ARGS__ } },
#include "common/engine/errors.tbl.h"
#undef E
    };

    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++)
        for (const char *const *part = rows[i].parts; *part; part++) {
            char pattern[64];

            snprintf(pattern, sizeof pattern, "*%s*", *part);
            if (fnmatch(pattern, message, FNM_CASEFOLD) == 0)
                return rows[i].explanation;
        }
    return "the engine reports: ";
}

int engine_get_error_code(const char *message)
{
    return strstr(message, "token too long") ? -EOVERFLOW : -EIO;
}

const char *engine_shorten_error(const char *message)
{
    static const char *const layers[] = { "unable to start container process: ",
                                          "error during container init: ",
                                          "starting container process caused: " };
    const char *at = strstr(message, "external connectivity on endpoint ");

    if (at && (at = strstr(at, "): ")) != NULL)
        return at + strlen("): ");
    for (size_t i = 0; i < sizeof layers / sizeof *layers; i++)
        if ((at = strstr(message, layers[i])) != NULL)
            message = at + strlen(layers[i]);
    return message;
}

static int engine_send_format(const void *ref, struct nomad_instance *in,
                              struct nomad_http_request *rq,
                              struct nomad_http_response *rs, const char *fmt, va_list ap)
{
    char *path = text_url_vformat(fmt, ap);
    int r;

    rq->size = sizeof *rq;
    rs->size = sizeof *rs;
    rs->fd = -1;
    r = engine_send(ref, in, rq, rs, path);
    free(path);
    return r;
}

int engine_request_raw(const void *ref, struct nomad_instance *in,
                       struct nomad_http_request *rq, struct nomad_http_response *rs,
                       const char *fmt, ...)
{
    va_list ap;
    int r;

    va_start(ap, fmt);
    r = engine_send_format(ref, in, rq, rs, fmt, ap);
    va_end(ap);
    return r;
}

/* Frees the response. */
static void answer_read(struct nomad_instance *in, struct nomad_http_response *rs,
                        struct http_answer *ret)
{
    ret->status = (long)rs->status;
    if (rs->status >= 300)
        engine_read_error(rs->body, rs->body_n, ret->message, sizeof ret->message);
    else if (rs->body_n)
        ret->json = json_parse_lossy(rs->body, rs->body_n);
    in->host->http_free(rs);
}

int engine_inspect_image(struct nomad_task *task, const char *name,
                         struct http_answer *ret)
{
    enum { VALUES_MAX_MIB = 4 }; /* Many tasks can hold a description at once. */
    struct nomad_http_request rq =
        ENGINE_WITHIN("GET", engine_get_timeout(task->instance).ns);
    struct nomad_http_response rs = { 0 };
    int r = engine_request_raw(task, task->instance, &rq, &rs, "/images/%s/json", name);

    *ret = (struct http_answer){ 0 };
    if (r < 0)
        return r;
    if (json_estimate_memory(rs.body, rs.body_n) <= VALUES_MAX_MIB << 20) {
        answer_read(task->instance, &rs, ret);
        return 0;
    }
    task->host->http_free(&rs);
    return nomad_fail(task, -EFBIG,
                      "the description of the image has too many values: remove labels, "
                      "variables or arguments from the image");
}

static int engine_exchange(const void *ref, struct nomad_instance *in,
                           struct nomad_http_request rq, json_t *body,
                           struct http_answer *ret, const char *fmt, va_list ap)
{
    static const char *keys[] = { "Content-Type" }, *values[] = { "application/json" };
    struct nomad_http_response rs = { 0 };
    char *text = body ? json_dumps(body, JSON_COMPACT) : NULL;
    int r;

    if (!rq.timeout.ns)
        rq.timeout = engine_get_timeout(in);
    *ret = (struct http_answer){ 0 };
    if (text) {
        rq.body = text;
        rq.body_n = strlen(text);
        rq.headers = (nomad_map){ 1, keys, values };
    }
    r = engine_send_format(ref, in, &rq, &rs, fmt, ap);
    free(text);
    if (r >= 0)
        answer_read(in, &rs, ret);
    return r < 0 ? r : 0;
}

int engine_request(const void *ref, struct nomad_instance *in, const char *method,
                   json_t *body, struct http_answer *ret, const char *fmt, ...)
{
    va_list ap;
    int r;

    va_start(ap, fmt);
    r = engine_exchange(ref, in, ENGINE_WITHIN(method, engine_get_timeout(in).ns), body,
                        ret, fmt, ap);
    va_end(ap);
    return r;
}

int engine_request_limited(const void *ref, struct nomad_instance *in,
                           struct nomad_http_request rq, json_t *body,
                           struct http_answer *ret, const char *fmt, ...)
{
    va_list ap;
    int r;

    va_start(ap, fmt);
    r = engine_exchange(ref, in, rq, body, ret, fmt, ap);
    va_end(ap);
    return r;
}

int engine_fail_losses(struct nomad_task *task)
{
    return nomad_fail(task, -EAGAIN,
                      "the container engine has stopped during %d starts of this task: "
                      "read the log of the engine",
                      ENGINE_LOSSES_MAX);
}

int engine_poll_task(void *ref)
{
    const struct nomad_task *task = ref;

    return task->host->driver->unwanted(task);
}

/* ---- archives ---------------------------------------------------------------------- */
struct archive_load {
    struct nomad_task *task;
    int fd;
};

static int archive_poll(void *ref)
{
    const struct archive_load *load = ref;

    return engine_poll_task(load->task);
}

static int64_t archive_read(void *ref, void *data, size_t size)
{
    const struct archive_load *load = ref;

    return read(load->fd, data, size);
}

int engine_load_image(struct nomad_task *task, const char *path, json_t **ret)
{
    const char *key = "Content-Type", *value = "application/x-tar";
    int fd = engine_open_archive(task, path), r;
    struct archive_load load = { task, fd };
    struct nomad_http_request rq = { .method = "POST",
                                     .read = archive_read,
                                     .poll = archive_poll,
                                     .ref = &load,
                                     .headers = { 1, &key, &value } };
    struct nomad_http_response rs = { 0 };
    char message[1024];

    if (fd < 0)
        return fd;
    r = engine_request_raw(task, task->instance, &rq, &rs, "/images/load?quiet=1");
    if (r == 0 && rs.status >= 300) {
        engine_read_error(rs.body, rs.body_n, message, sizeof message);
        r = nomad_fail(task, -EIO, "unable to load image archive '%s': %s", path,
                       message);
    }
    if (ret)
        *ret = r == 0 && rs.body_n ? json_loadb(rs.body, rs.body_n, 0, NULL) : NULL;
    task->host->http_free(&rs);
    close(fd);
    return r;
}

char *text_to_base64url(const char *text)
{
    char *out = text_base64(text, strlen(text));

    for (char *p = out; *p; p++)
        *p = *p == '+' ? '-' : *p == '/' ? '_' : *p;
    return out;
}

static int64_t cpu_time_raise(int64_t time_us)
{
    return time_us < CPU_TIME_MIN_US ? CPU_TIME_MIN_US : time_us;
}

int64_t engine_get_cpu_limit(const struct nomad_task *task, int64_t period_us,
                             int64_t *ret_quota_us)
{
    int64_t valid_us = cpu_time_raise(period_us ? period_us : CPU_PERIOD_DEFAULT_US);
    double all_us = (double)(valid_us * sysconf(_SC_NPROCESSORS_ONLN));

    *ret_quota_us =
        cpu_time_raise((int64_t)(task->resources->cpu_percent / 100 * all_us));
    return valid_us;
}

int engine_check_cpu_period(struct nomad_task *task, int64_t period_us)
{
    if (period_us >= 0 && period_us <= CPU_PERIOD_MAX_US)
        return 0;
    return nomad_fail(task, -EINVAL, "invalid value for cpu_cfs_period: write 0 to %d",
                      CPU_PERIOD_MAX_US);
}

int engine_validate_ulimits(struct nomad_instance *instance, const nomad_map *limits)
{
    struct ulimit limit;

    for (uint32_t i = 0; i < limits->n; i++)
        if (!strstr(limits->v[i], "${") &&
            !ulimit_parse(limits->k[i], limits->v[i], &limit))
            return nomad_fail(instance, -EINVAL, "ulimit: %s", limit.problem);
    return 0;
}

int engine_set_ulimits(struct nomad_task *task, const nomad_map *limits, json_t *object,
                       const char *const keys[4])
{
    json_t *list = json_array();

    json_object_set_new(object, keys[0], list);
    for (uint32_t i = 0; i < limits->n; i++) {
        struct ulimit limit;

        if (!ulimit_parse(limits->k[i], limits->v[i], &limit))
            return nomad_fail(task, -EINVAL, "ulimit: %s", limit.problem);
        json_array_append_new(list, json_pack("{s:s,s:I,s:I}", keys[1], limit.name,
                                              keys[2], (json_int_t)limit.soft, keys[3],
                                              (json_int_t)limit.hard));
    }
    return 0;
}

static bool error_is_about_limit(const char *message)
{
    return strstr(message, "rlimit") ||
           fnmatch("*write /proc/sys/*invalid argument*", message, 0) == 0 ||
           fnmatch("*write sysctl *invalid argument*", message, 0) == 0;
}

int engine_probe_limits(struct nomad_task *task, const char *container)
{
    struct http_answer answer = { 0 };
    bool is_refused = engine_request(task, task->instance, "POST", NULL, &answer,
                                     "/containers/%s/start", container) == 0 &&
                      answer.status >= 400 && error_is_about_limit(answer.message);
    int code = 0;

    engine_remove(task, container);
    if (is_refused)
        code = nomad_fail(task, -EINVAL, "%s%s", engine_explain_error(answer.message),
                          engine_shorten_error(answer.message));
    answer_done(&answer);
    return code;
}

/* ---- size of the process ----------------------------------------------------------- */
static size_t ulimits_get_argument_space(const nomad_map *limits)
{
    long long bytes = STACK_BYTES_DEFAULT;
    struct ulimit limit;

    for (uint32_t i = 0; i < limits->n; i++)
        if (ulimit_parse(limits->k[i], limits->v[i], &limit) &&
            !strcmp(limit.name, "stack"))
            bytes = limit.soft;
    if (bytes < 0 || bytes > STACK_BYTES_MAX)
        bytes = STACK_BYTES_MAX;
    return (size_t)(bytes < STACK_BYTES_MIN ? STACK_BYTES_MIN : bytes) / 4;
}

/* Checks the length of an argument or a variable, and adds its size to *total. */
static int process_add_text(struct nomad_task *task, const char *text, bool is_variable,
                            size_t *total)
{
    size_t limit = 32 * (size_t)sysconf(_SC_PAGESIZE), length = strlen(text);

    *total += length + 1 + sizeof text;
    if (length < limit)
        return 0;
    return nomad_fail(task, -EINVAL,
                      "%s%.*s is too long: Linux accepts less than %zu KiB; write the "
                      "text to a file with a template",
                      is_variable ? "the variable " : "an argument",
                      is_variable ? (int)strcspn(text, "=") : 0, text, limit >> 10);
}

int engine_check_lengths(struct nomad_task *task, const json_t *entrypoint,
                         const json_t *command, const nomad_map *limits)
{
    const json_t *lists[] = { entrypoint, command }, *word;
    size_t space = ulimits_get_argument_space(limits), total = 0, position;
    int code = 0;

    for (const char *const *entry = task->env; code == 0 && entry && *entry; entry++)
        code = process_add_text(task, *entry, true, &total);
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++)
        json_array_foreach (lists[i], position, word)
            if (code == 0 && json_is_string(word))
                code = process_add_text(task, json_string_value(word), false, &total);
    if (code < 0 || total <= space)
        return code;
    return nomad_fail(task, -EINVAL,
                      "the arguments and variables are too long together: ulimit.stack "
                      "leaves %zu KiB for them; write the text to a file with a template",
                      space >> 10);
}

int engine_check_hostname(struct nomad_task *task, const char *name)
{
    /* Before the start, the name can still contain a variable. */
    if (strlen(name) <= HOST_NAME_MAX || strstr(name, "${"))
        return 0;
    return nomad_fail(task, -EINVAL,
                      "hostname has %zu bytes, but Linux accepts %d; shorten \"%s\"",
                      strlen(name), HOST_NAME_MAX, name);
}

/* ---- ports of images --------------------------------------------------------------- */
int64_t engine_find_exposed_port(struct nomad_task *task, const struct nomad_port *p,
                                 const char *image, bool report)
{
    char message[512];
    struct http_answer answer;
    int64_t port = 0;
    const char *key;
    size_t count = 0;
    json_t *value;

    if (engine_is_dry_run(task))
        return p->value;
    if (engine_inspect_image(task, image, &answer) == 0 && answer.status < 300)
        json_object_foreach (
            json_object_get(json_object_get(answer.json, "Config"), "ExposedPorts"), key,
            value) {
            char *end;
            long number = strtol(key, &end, 10); /* "80/tcp" */

            if (number > 0 && number <= 65535 && (!*end || !strcmp(end, "/tcp"))) {
                port = number;
                count++;
            }
        }
    answer_done(&answer);
    if (count == 1)
        return port;
    if (report) {
        snprintf(
            message, sizeof message,
            "The image exposes %s TCP port, so port \"%s\" leads to port %lld of the "
            "container. To choose another one, write in the network block of the "
            "group: port \"%s\" { to = <port in the container> }",
            count ? "more than one" : "no", p->label, (long long)p->value, p->label);
        task->host->driver->event(task, message);
    }
    return p->value;
}

static void variables_replace_number(json_t *variables, const char *name, int64_t before,
                                     int64_t after)
{
    json_t *entry, *old_entry = json_sprintf("%s=%lld", name, (long long)before);
    size_t i;

    if (strtoll(json_text(variables, name), NULL, 10) == before)
        json_object_set_new(variables, name, json_sprintf("%lld", (long long)after));
    json_array_foreach (variables, i, entry)
        if (json_equal(entry, old_entry))
            json_array_set_new(variables, i,
                               json_sprintf("%s=%lld", name, (long long)after));
    json_decref(old_entry);
}

static void variables_replace_port(json_t *variables, const char *prefix,
                                   const struct nomad_port *port, int64_t inside)
{
    char *name = text_url_format("%-s%-s", prefix, port->label);

    variables_replace_number(variables, name, port->value, inside);
    for (char *dash = name; (dash = strchr(dash, '-')) != NULL;)
        *dash = '_';
    variables_replace_number(variables, name, port->value, inside);
    free(name);
}

void engine_set_port_variables(json_t *variables, const struct nomad_port *port,
                               int64_t inside)
{
    if (inside == port->value || inside == port->to)
        return;
    variables_replace_port(variables, "NOMAD_PORT_", port, inside);
    variables_replace_port(variables, "NOMAD_ALLOC_PORT_", port, inside);
}

bool engine_result_is_loss(int code, const char *path)
{
    bool is_download = strstr(path, "/images/create?") || strstr(path, "/images/pull?");

    return code < 0 && code != -ECANCELED && code != -EFBIG &&
           !(code == -ETIMEDOUT && is_download);
}

int engine_check_description(struct nomad_task *task, const char *container)
{
    struct nomad_http_request request = { .method = "GET",
                                          .timeout = engine_get_timeout(task->instance),
                                          .max = DESCRIPTION_MAX };
    struct nomad_http_response response = { 0 };
    char message[1024];
    int code = engine_request_raw(task, task->instance, &request, &response,
                                  "/containers/%s/json", container);

    if (code == 0 && response.status >= 300) {
        engine_read_error(response.body, response.body_n, message, sizeof message);
        code = nomad_fail(task, -EIO, "Failed to inspect the container: %s", message);
    }
    task->host->http_free(&response);
    if (code != -EFBIG)
        return code;
    return nomad_fail(task, -EINVAL,
                      "the engine's description of the container exceeds %d MiB: shorten "
                      "the labels, aliases, arguments and variables of the task and its "
                      "image",
                      DESCRIPTION_MAX >> 20);
}

int engine_check_dev_mount(struct nomad_task *task, const char *container,
                           bool allows_node_paths)
{
    struct http_answer answer;
    const json_t *mount;
    size_t i;
    int code;

    if (allows_node_paths || engine_task_has_node_devices(task))
        return 0;
    code = engine_request(task, task->instance, "GET", NULL, &answer,
                          "/containers/%s/json", container);
    if (code == 0 && answer.status >= 300)
        code =
            nomad_fail(task, -EIO, "Failed to inspect the container: %s", answer.message);
    json_array_foreach (json_object_get(answer.json, "Mounts"), i, mount) {
        char *target;

        if (asprintf(&target, "/%s", json_text(mount, "Destination")) < 0)
            abort();
        engine_normalize_path(target);
        if (code == 0 && !strcmp(target, "/dev") &&
            strcmp(json_text(mount, "Type"), "tmpfs") != 0)
            code = engine_refuse_dev_mount(task, -EPERM);
        free(target);
    }
    answer_done(&answer);
    return code;
}

bool engine_is_port(const char *text)
{
    char *end;
    long port = strtol(text, &end, 10);

    return !*end && port >= 0 && port <= UINT16_MAX;
}

int engine_validate_port_map(struct nomad_instance *instance, const nomad_map *ports)
{
    for (uint32_t i = 0; i < ports->n; i++)
        if (!engine_is_port(ports->v[i]) && !strstr(ports->v[i], "${"))
            return nomad_fail(
                instance, -EINVAL,
                "port_map: \"%s\" is not a port; write a number up to 65535",
                ports->v[i]);
    return 0;
}
