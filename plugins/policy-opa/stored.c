/* SPDX-License-Identifier: Apache-2.0 */
/* Lets Open Policy Agent evaluate policies of the cluster that are written in Rego
 * (`nomad sentinel apply`).
 *
 *   read the module -> it is missing or has another text: upload it -> query its package
 *
 * The cluster holds the authoritative copy of each policy, so it does no harm if the OPA
 * server loses its modules. This plugin replaces the package name of each module with a
 * name derived from the digest of its text. Therefore policies do not share rules, and a
 * query never gets the result of another version. */
#include <errno.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "opa.h"

#define PACKAGES "nomad_policies"
#define SPACE " \t\r\n"

struct opa_module {
    struct nomad_instance *in;
    const struct nomad_policy_request *rq;
    const struct nomad_policy_verdict *out;
    char *text;      /* policy text with the replaced package name */
    char *url;       /* URL of the module */
    char *query_url; /* URL to query the module's package */
    bool is_check, has_allow, has_deny;
};

/* ---- modules ----------------------------------------------------------------------- */
static bool module_format_digest(const struct nomad_policy_request *rq, char out[33])
{
    const char *parts[] = { rq->region, rq->policy_name, rq->policy_text };
    EVP_MD_CTX *c = EVP_MD_CTX_new();
    unsigned char sum[EVP_MAX_MD_SIZE];
    bool ok = c && EVP_DigestInit_ex(c, EVP_sha256(), NULL) == 1;

    for (size_t i = 0; ok && i < sizeof parts / sizeof *parts; i++)
        ok = EVP_DigestUpdate(c, parts[i], strlen(parts[i]) + 1) == 1;
    ok = ok && EVP_DigestFinal_ex(c, sum, NULL) == 1;
    EVP_MD_CTX_free(c);
    for (size_t i = 0; ok && i < 16; i++)
        snprintf(out + 2 * i, 3, "%02x", sum[i]);
    return ok;
}

/* Returns a copy of the policy text whose package name is replaced with `package`, or
 * NULL. Line numbers do not change. */
static char *text_replace_package(const char *text, const char *package)
{
    const char *at = text + strspn(text, SPACE);
    char *copy;

    while (*at == '#') {
        at += strcspn(at, "\n");
        at += strspn(at, SPACE);
    }
    if (strncmp(at, "package", strlen("package")) != 0 ||
        asprintf(&copy, "%.*spackage " PACKAGES ".%s%s", (int)(at - text), text, package,
                 at + strcspn(at, ";#\r\n")) < 0)
        return NULL;
    return copy;
}

/* Initializes the module's text and URLs. A policy that is only checked (is_check) gets a
 * separate module, so that it does not replace a module in use. */
static int module_init(struct opa_module *module, bool is_check)
{
    const char *url = ((const struct opa_settings *)module->in->config)->url;
    int n = (int)strlen(url), data = (int)strlen("/data");
    char digest[33], package[40];

    n -= url[n - 1] == '/';
    if (n < data || strncmp(url + n - data, "/data", (size_t)data) != 0)
        return nomad_fail(module->in, -EINVAL,
                          "policies in Rego need a url that ends with /v1/data, not '%s'",
                          url);
    if (!module_format_digest(module->rq, digest))
        return nomad_fail(module->in, -EIO,
                          "the digest of the policy cannot be computed");
    snprintf(package, sizeof package, "%s_%s", is_check ? "check" : "text", digest);
    module->text = text_replace_package(module->rq->policy_text, package);
    if (!module->text)
        return nomad_fail(module->in, -EINVAL,
                          "the policy does not begin with 'package'");
    if (asprintf(&module->url, "%.*s/policies/" PACKAGES "/%s/%s%s", n - data, url,
                 module->rq->region, is_check ? "check/" : "",
                 is_check ? digest : module->rq->policy_name) < 0)
        module->url = NULL;
    if (asprintf(&module->query_url, "%.*s/" PACKAGES "/%s?strict-builtin-errors=true", n,
                 url, package) < 0)
        module->query_url = NULL;
    return module->url && module->query_url
               ? 0
               : nomad_fail(module->in, -ENOMEM, "out of memory");
}

static bool response_has_errors(const json_t *response)
{
    return json_array_size(json_object_get(response, "errors")) > 0;
}

/* Refuses the text of a new policy for its errors. For a stored policy, fails with the
 * first one instead, because an error is no decision. */
static int module_report_errors(const struct opa_module *module, const json_t *response)
{
    const json_t *errors = json_object_get(response, "errors"), *one;
    char text[600];
    size_t i;

    json_array_foreach (errors, i, one) {
        const json_t *at = json_object_get(one, "location");
        const char *message = json_string_value(json_object_get(one, "message"));

        snprintf(text, sizeof text, "%s:%lld:%lld: %s", module->rq->policy_name,
                 (long long)json_integer_value(json_object_get(at, "row")),
                 (long long)json_integer_value(json_object_get(at, "col")),
                 message ? message : "error");
        if (!module->is_check)
            return nomad_fail(module->in, -EDOM, "%s", text);
        module->out->deny(module->out->ref, text);
    }
    return 0;
}

/* Records whether the policy defines the rules `allow` and `deny`. A query result omits a
 * rule whose conditions are false, so a false `allow` would look like a policy without
 * this rule. */
static void module_find_rules(struct opa_module *module, const json_t *ast)
{
    const json_t *rule;
    size_t i;

    json_array_foreach (json_object_get(ast, "rules"), i, rule) {
        const json_t *head = json_object_get(rule, "head");
        const json_t *first = json_array_get(json_object_get(head, "ref"), 0);
        const char *name = json_string_value(first ? json_object_get(first, "value")
                                                   : json_object_get(head, "name"));

        module->has_allow |= name && !strcmp(name, "allow");
        module->has_deny |= name && !strcmp(name, "deny");
    }
}

/* Returns 1 if the server has the module with this text, 0 if not, or a negative code. */
static int module_read(struct opa_module *module)
{
    json_t *response;
    int r = opa_send(module->in, "GET", module->url, "text/plain", NULL, &response);
    const json_t *result = json_object_get(response, "result");
    const char *text = json_string_value(json_object_get(result, "raw"));

    if (r == 200 || r == 404)
        r = text && !strcmp(text, module->text);
    else if (r >= 0)
        r = opa_fail_response(module->in, module->url, r, response);
    if (r == 1)
        module_find_rules(module, json_object_get(result, "ast"));
    json_decref(response);
    return r;
}

/* Returns 1 if the server has the module now, 0 if the request was denied because of
 * errors in the text, or a negative code. */
static int module_provide(struct opa_module *module)
{
    json_t *response;
    int r = module_read(module);

    if (r != 0)
        return r;
    r = opa_send(module->in, "PUT", module->url, "text/plain", module->text, &response);
    if (r == 400 && response_has_errors(response)) {
        r = module_report_errors(module, response);
    } else if (r == 200) {
        r = module_read(module);
        if (r == 0)
            r = nomad_fail(module->in, -EAGAIN,
                           "another program has changed the policy at %s", module->url);
    } else if (r >= 0) {
        r = opa_fail_response(module->in, module->url, r, response);
    }
    json_decref(response);
    return r;
}

/* ---- decisions --------------------------------------------------------------------- */
static void result_apply(const struct opa_module *module, const json_t *result)
{
    const json_t *deny = json_object_get(result, "deny");
    const struct nomad_policy_verdict *out = module->out;
    bool has_reasons =
        json_is_array(deny) || json_is_object(deny) || json_string_length(deny) > 0;

    result_for_each(json_object_get(result, "warn"), out->ref, out->warn);
    if (has_reasons
            ? json_array_size(deny) || json_object_size(deny) || json_is_string(deny)
            : deny && !json_is_false(deny)) {
        out->deny(out->ref, "Result: false");
        if (has_reasons)
            result_for_each(deny, out->ref, out->deny);
    } else if (module->has_allow && !json_is_true(json_object_get(result, "allow"))) {
        out->deny(out->ref, "Result: false");
        out->deny(out->ref, "the rule \"allow\" is not true");
    }
}

static int module_evaluate(const struct opa_module *module)
{
    json_t *response;
    char *body;
    int r;

    if (asprintf(&body, "{\"input\":%s}", module->rq->policy_input) < 0)
        return nomad_fail(module->in, -ENOMEM, "out of memory");
    r = opa_send(module->in, "POST", module->query_url, "application/json", body,
                 &response);
    free(body);
    if (r == 200 && json_is_object(json_object_get(response, "result")))
        result_apply(module, json_object_get(response, "result"));
    else if (r == 200)
        r = nomad_fail(module->in, -EAGAIN,
                       "another program has changed the policy at %s", module->url);
    else if (r >= 0 && response_has_errors(response))
        r = module_report_errors(module, response);
    else if (r >= 0)
        r = opa_fail_response(module->in, module->query_url, r, response);
    json_decref(response);
    return r;
}

int stored_decide(struct nomad_instance *in, const struct nomad_policy_request *rq,
                  const struct nomad_policy_verdict *out)
{
    bool is_check = !strcmp(rq->operation, "policy.check");
    struct opa_module module = { .in = in, .rq = rq, .out = out, .is_check = is_check };
    json_t *response = NULL;
    int r = module_init(&module, is_check);

    if (r == 0)
        r = module_provide(&module);
    if (r == 1 && is_check) /* if this fails, an unused module remains */
        (void)opa_send(in, "DELETE", module.url, "text/plain", NULL, &response);
    if (r == 1 && !module.has_allow && !module.has_deny)
        out->deny(out->ref,
                  "the policy decides nothing: add a rule \"allow\" or \"deny\"");
    else if (r == 1 && !is_check)
        r = module_evaluate(&module);
    json_decref(response);
    free(module.text);
    free(module.url);
    free(module.query_url);
    return r < 0 ? r : 0;
}
