/* SPDX-License-Identifier: Apache-2.0 */
/* policy-opa: asks Open Policy Agent for decisions (REST API, POST /v1/data/PATH).
 *
 * The result of a rule can be:
 *     true or false
 *     a list (or set) of reasons for a rejection; an empty list allows the operation
 *     an object: allow, deny (true or reasons), warn (texts), patch (changes)
 * An undefined result (no such rule, or no matching one) leads to default_action, and so
 * does an object with neither allow nor deny. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "nomad/http.h"
#include "opa.h"

static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct opa_settings, url, .flags = NOMAD_REQUIRED,
                .doc = "URL of the data API, such as \"http://127.0.0.1:8181/v1/data\"."),
    NOMAD_FIELD(struct opa_settings, paths, .dflt = "[\"nomad/admission\"]",
                .doc = "Paths of the rules, such as \"nomad/admission\". Each rule can "
                       "reject a change. A rule allow in a package needs a default. "
                       "Empty: evaluate only the policies of the cluster."),
    NOMAD_FIELD(
        struct opa_settings, operations, .dflt = "[\"job.register\"]",
        .doc = "Operations to check: job.register, job.dispatch, job.scale, job.revert, "
               "job.deregister, host_volume.create, csi_volume.create, node.drain, "
               "node.eligibility, node.deregister."),
    NOMAD_FIELD(struct opa_settings, token, .flags = NOMAD_SECRET,
                .doc = "Bearer token."),
    NOMAD_FIELD(
        struct opa_settings, default_action, .dflt = "\"deny\"",
        .doc =
            "Decision if the server does not answer or has no such rule: deny or allow."),
    NOMAD_FIELD(struct opa_settings, allow_override,
                .doc = "Turn a rejection into a warning if the caller uses "
                       "-policy-override and has the right to do so."),
    NOMAD_FIELD(struct opa_settings, timeout, .dflt = "\"2s\"",
                .doc = "Time limit for a request, at most 4s."),
    NOMAD_FIELD(struct opa_settings, ca_file,
                .doc = "PEM file with CA certificates. Empty: the CAs of the system."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct opa_settings, settings_rows);

static int opa_init(struct nomad_instance *in)
{
    const struct opa_settings *settings = in->config;

    if (strcmp(settings->default_action, "deny") &&
        strcmp(settings->default_action, "allow"))
        return nomad_fail(in, -EINVAL,
                          "default_action must be \"deny\" or \"allow\", not '%s'",
                          settings->default_action);
    if (!strstr(settings->url, "://"))
        return nomad_fail(in, -EINVAL, "url must begin with http://, not '%s'",
                          settings->url);
    return 0;
}

/* ---- query ------------------------------------------------------------------------- */
static json_t *opa_json_strings(const nomad_strings *strings)
{
    json_t *a = json_array();

    for (uint32_t i = 0; i < strings->n; i++)
        json_array_append_new(a, json_string(strings->v[i]));
    return a;
}

/* Converts the request to JSON, or returns NULL. The object is in input.object, and for
 * job.register also in input.job. The objects are copied as text, because jansson rejects
 * some valid JSON, such as "\u0000", and a rule that sees no object denies nothing. */
static char *request_to_json(const struct nomad_policy_request *rq)
{
    bool is_job = !strcmp(rq->operation, "job.register");
    json_t *input =
        json_pack("{s:s, s:s, s:s, s:b, s:s, s:{s:s, s:s, s:s, s:o, s:o}}", "operation",
                  rq->operation, "region", rq->region, "namespace", rq->ns, "dry_run",
                  rq->dry_run, "remote", rq->remote, "token", "name", rq->token_name,
                  "accessor_id", rq->token_accessor, "type", rq->token_type, "policies",
                  opa_json_strings(&rq->policies), "roles", opa_json_strings(&rq->roles));
    char *members = json_dumps(input, JSON_COMPACT | JSON_EMBED), *text;

    if (!members || asprintf(&text, "{\"input\":{%s,\"object\":%s,\"before\":%s%s%s}}",
                             members, rq->object, rq->before, is_job ? ",\"job\":" : "",
                             is_job ? rq->object : "") < 0)
        text = NULL;
    json_decref(input);
    free(members);
    return text;
}

int opa_send(struct nomad_instance *in, const char *method, const char *url,
             const char *type, const char *body, json_t **ret)
{
    const struct opa_settings *settings = in->config;
    char bearer[4096];
    const char *k[] = { "Content-Type", "Authorization" }, *v[] = { type, bearer };
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = method,
        .url = url,
        .headers = { *settings->token ? 2 : 1, k, v },
        .body = body,
        .body_n = body ? strlen(body) : 0,
        .connect_timeout = settings->timeout,
        .timeout = settings->timeout,
        .ca_file = *settings->ca_file ? settings->ca_file : NULL,
    };
    struct nomad_http_response rs = { .size = sizeof rs };
    int r;

    *ret = NULL;
    snprintf(bearer, sizeof bearer, "Bearer %s", settings->token);
    r = in->host->http(in, &rq, &rs);
    explicit_bzero(bearer, sizeof bearer);
    if (r < 0)
        return r;
    *ret = json_loadb(rs.body ? rs.body : "", rs.body_n, 0, NULL);
    r = (int)rs.status;
    in->host->http_free(&rs);
    if (r == 200 && !json_is_object(*ret))
        return nomad_fail(in, -EBADMSG,
                          "the response of %s is not an Open Policy Agent response; "
                          "check that url points to the data API (.../v1/data)",
                          url);
    return r;
}

int opa_fail_response(struct nomad_instance *in, const char *url, int status,
                      const json_t *response)
{
    const char *message = json_string_value(json_object_get(response, "message"));

    return nomad_fail(in, -EAGAIN, "%s returned %d%s%.200s", url, status,
                      message ? ": " : "", message ? message : "");
}

static int opa_request(struct nomad_instance *in, const char *path, const char *body,
                       json_t **ret)
{
    const struct opa_settings *settings = in->config;
    size_t n = strlen(settings->url);
    json_t *response;
    char url[1024];
    int r;

    snprintf(url, sizeof url, "%s%s%s", settings->url,
             n && settings->url[n - 1] == '/' ? "" : "/", path + (*path == '/'));
    r = opa_send(in, "POST", url, "application/json", body, &response);
    if (r == 200)
        *ret = json_incref(json_object_get(response, "result"));
    else if (r >= 0)
        r = opa_fail_response(in, url, r, response);
    json_decref(response);
    return r < 0 ? r : 0;
}

/* ---- result ------------------------------------------------------------------------ */
size_t result_for_each(const json_t *value, void *ref,
                       void (*fn)(void *ref, const char *text))
{
    const char *key;
    json_t *item;
    size_t i, n = 0;

    if (json_is_string(value)) {
        fn(ref, json_string_value(value));
        return 1;
    }
    json_array_foreach (value, i, item) {
        char *text = json_is_string(item) ? strdup(json_string_value(item))
                                          : json_dumps(item, JSON_ENCODE_ANY);
        fn(ref, text);
        free(text);
        n++;
    }
    json_object_foreach ((json_t *)(uintptr_t)value, key, item) {
        fn(ref, key);
        n++;
    }
    return n;
}

static void result_read_object(const json_t *value, const char *path,
                               const struct nomad_policy_verdict *out)
{
    const json_t *patch = json_object_get(value, "patch"),
                 *allow = json_object_get(value, "allow"),
                 *deny = json_object_get(value, "deny");
    bool is_refused =
        (allow && !json_is_true(allow)) || json_is_true(deny) || json_is_number(deny);
    char text[300];

    if (!result_for_each(deny, out->ref, out->deny) && is_refused) {
        snprintf(text, sizeof text, "the rule %s does not allow this request", path);
        out->deny(out->ref, text);
    }
    result_for_each(json_object_get(value, "warn"), out->ref, out->warn);
    if (json_is_object(patch)) {
        char *json = json_dumps(patch, JSON_COMPACT);
        out->patch(out->ref, json);
        free(json);
    }
}

/* The result of a package lacks the rules that do not match, so it can be empty. */
static bool result_is_undefined(const json_t *result)
{
    if (!json_is_object(result))
        return !result || json_is_null(result);
    return !json_object_get(result, "allow") && !json_object_get(result, "deny");
}

static int result_read(struct nomad_instance *in, const char *path, const json_t *value,
                       const struct nomad_policy_verdict *out)
{
    const struct opa_settings *settings = in->config;
    char text[300];

    if (result_is_undefined(value) && strcmp(settings->default_action, "allow") != 0) {
        snprintf(text, sizeof text,
                 "Open Policy Agent has no rule '%s' that decides this request%s", path,
                 json_is_object(value) ? ": give the rule allow or deny a default" : "");
        out->deny(out->ref, text);
    } else if (json_is_array(value)) {
        result_for_each(value, out->ref, out->deny);
    } else if (json_is_object(value)) {
        result_read_object(value, path, out);
    } else if (json_is_false(value)) {
        snprintf(text, sizeof text, "the rule %s does not allow this request", path);
        out->deny(out->ref, text);
    } else if (!json_is_true(value) && !result_is_undefined(value)) {
        return nomad_fail(
            in, -EBADMSG,
            "the result of the rule '%s' is not true, false, a list or an object", path);
    }
    return 0;
}

static bool policy_applies_to(const struct opa_settings *settings, const char *operation)
{
    for (uint32_t i = 0; i < settings->operations.n; i++)
        if (!strcmp(settings->operations.v[i], operation))
            return true;
    return !settings->operations.n;
}

static int opa_decide(struct nomad_instance *in, const struct nomad_policy_request *rq,
                      struct nomad_policy_verdict *out)
{
    const struct opa_settings *settings = in->config;
    char *body;
    int r = 0;

    if (rq->policy_name)
        return stored_decide(in, rq, out);
    if (!policy_applies_to(settings, rq->operation))
        return 0;
    body = request_to_json(rq);
    if (!body)
        return nomad_fail(in, -EMSGSIZE, "the request cannot be written as JSON");
    for (uint32_t i = 0; r == 0 && i < settings->paths.n; i++) {
        json_t *value = NULL;

        r = opa_request(in, settings->paths.v[i], body, &value);
        if (r == 0)
            r = result_read(in, settings->paths.v[i], value, out);
        json_decref(value);
    }
    free(body);
    return r;
}

static const struct nomad_policy policy = { sizeof policy, NULL, opa_decide };
NOMAD_FACT("policy_language", "Rego");
NOMAD_FACT("policy_keyword", "package");
NOMAD_FACT("policy_needs", "url");
NOMAD_PLUGIN(POLICY, "opa", "1.0.0", &policy, .config = &settings_schema,
             .init = opa_init);
