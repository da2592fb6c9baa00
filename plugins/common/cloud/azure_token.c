/* SPDX-License-Identifier: Apache-2.0 */
#include "common/cloud/azure_token.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "common/text/ignored.h"
#include "common/text/secret_json.h"
#include "common/text/text.h"
#include "nomad/http.h"

#define ASSERTION "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"

void azure_tokens_init(struct azure_tokens *tokens)
{
    pthread_mutex_init(&tokens->lock, NULL);
    pthread_cond_init(&tokens->request_ended, NULL);
}

void azure_tokens_done(struct azure_tokens *tokens)
{
    for (size_t i = 0; i < AZURE_TOKENS; i++)
        secret_json_free(tokens->v[i].token);
    pthread_cond_destroy(&tokens->request_ended);
    pthread_mutex_destroy(&tokens->lock);
}

static const char *setting_or_env(const char *given, const char *name,
                                  const char *otherwise)
{
    const char *env = getenv(name);

    return given && *given ? given : env && *env ? env : otherwise;
}

void azure_identity_warn_ignored(struct nomad_instance *in,
                                 const struct azure_identity *identity)
{
    setting_warn_if(
        in,
        identity->federated_token_file && *identity->federated_token_file &&
            *setting_or_env(identity->client_secret, "AZURE_CLIENT_SECRET", ""),
        "federated_token_file", "beside client_secret or AZURE_CLIENT_SECRET");
}

/* ---- the request ------------------------------------------------------------------- */

/* A growing text buffer. The old memory is wiped when the buffer is reallocated. */
struct azure_token_text {
    char *p;
    size_t n, cap;
};

static void text_append(struct azure_token_text *text, const char *s, size_t length)
{
    if (text->n + length + 1 > text->cap) {
        size_t cap = (text->n + length + 1) * 2;
        char *p = malloc(cap);

        if (!p)
            abort();
        if (text->p)
            memcpy(p, text->p, text->n);
        secret_json_free(text->p);
        text->p = p;
        text->cap = cap;
    }
    memcpy(text->p + text->n, s, length);
    text->n += length;
    text->p[text->n] = '\0';
}

/* Appends "&key=value", with the value URL-escaped. */
static void text_append_param(struct azure_token_text *text, const char *key,
                              const char *value)
{
    char *escaped = text_url(value);

    if (text->n && text->p[text->n - 1] != '?')
        text_append(text, "&", 1);
    text_append(text, key, strlen(key));
    text_append(text, "=", 1);
    text_append(text, escaped, strlen(escaped));
    secret_json_free(escaped);
}

/* Reads the assertion from its file. The result is not cached, because the file is
 * replaced before the assertion expires. */
static char *assertion_read(struct nomad_instance *in, const char *path)
{
    char buf[16384];
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    ssize_t n = fd < 0 ? -1 : read(fd, buf, sizeof buf - 1);

    if (fd >= 0)
        close(fd);
    if (n <= 0) {
        nomad_fail(in, -EAGAIN, "cannot read the federated token file '%s'", path);
        return NULL;
    }
    while (n && (buf[n - 1] == '\n' || buf[n - 1] == ' '))
        n--;
    buf[n] = '\0';
    return strdup(buf);
}

static int64_t json_get_number(const json_t *answer, const char *key)
{
    const json_t *value = json_object_get(answer, key);

    return json_is_string(value) ? atoll(json_string_value(value))
                                 : (int64_t)json_integer_value(value);
}

/* Sends a token request. Returns 0 and the JSON response in *ret, or a negative code. */
static int azure_token_request(struct nomad_instance *in,
                               const struct azure_identity *identity, const char *method,
                               const char *url, const struct azure_token_text *body,
                               json_t **ret)
{
    const char *key = body ? "Content-Type" : "Metadata",
               *value = body ? "application/x-www-form-urlencoded" : "true";
    struct nomad_http_request rq = {
        .size = sizeof rq,
        .method = method,
        .url = url,
        .headers = { 1, &key, &value },
        .body = body ? body->p : NULL,
        .body_n = body ? body->n : 0,
        .connect_timeout = { 5000000000 },
        .timeout = { 20000000000 },
        .ca_file = identity->ca_file && *identity->ca_file ? identity->ca_file : NULL,
        .secret = true,
        .direct = !body,
        .flags = NOMAD_HTTP_FIXED_URL,
    };
    struct nomad_http_response rs = { .size = sizeof rs };
    const char *reason;
    json_t *a;
    int r = in->host->http(in, &rq, &rs);

    if (r < 0)
        return -EAGAIN;
    a = json_loadb(rs.body, rs.body_n, 0, NULL);
    if (rs.status == 200 && json_is_string(json_object_get(a, "access_token"))) {
        *ret = a;
        in->host->http_free(&rs);
        return 0;
    }
    reason = json_string_value(json_object_get(a, "error_description"));
    /* 404 and 410 come from a metadata service that is being set up. */
    r = rs.status / 100 == 2 || rs.status >= 500 || rs.status == 429 ||
                (!body && (rs.status == 404 || rs.status == 410))
            ? -EAGAIN
            : -EACCES;
    nomad_fail(in, r, "no access token for Azure: %s returned %d%s%.300s",
               body ? "the log-in" : "the metadata service", (int)rs.status,
               reason ? ": " : "", reason ? reason : "");
    json_decref(a);
    in->host->http_free(&rs);
    return r;
}

/* Exchanges an application's secret or assertion for an access token. */
static int azure_token_request_application(struct nomad_instance *in,
                                           const struct azure_identity *identity,
                                           const char *resource, const char *secret,
                                           const char *file, json_t **ret)
{
    const char *host = setting_or_env(identity->authority_host, "AZURE_AUTHORITY_HOST",
                                      "https://login.microsoftonline.com");
    const char *tenant = setting_or_env(identity->tenant_id, "AZURE_TENANT_ID", "");
    const char *client = setting_or_env(identity->client_id, "AZURE_CLIENT_ID", "");
    char *assertion = *secret               ? NULL
                      : identity->assertion ? strdup(identity->assertion)
                                            : assertion_read(in, file),
         scope[300], *url;
    struct azure_token_text body = { 0 };
    int r;

    if (!*secret && !assertion)
        return -EAGAIN;
    url = text_url_format("%-s%-s%s/oauth2/v2.0/token", host,
                          *host && host[strlen(host) - 1] == '/' ? "" : "/", tenant);
    snprintf(scope, sizeof scope, "%s/.default", resource);
    text_append_param(&body, "grant_type", "client_credentials");
    text_append_param(&body, "client_id", client);
    text_append_param(&body, "scope", scope);
    if (*secret) {
        text_append_param(&body, "client_secret", secret);
    } else {
        text_append_param(&body, "client_assertion_type", ASSERTION);
        text_append_param(&body, "client_assertion", assertion);
    }
    secret_json_free(assertion);
    r = azure_token_request(in, identity, "POST", url, &body, ret);
    free(url);
    secret_json_free(body.p);
    return r;
}

static int azure_token_request_machine(struct nomad_instance *in,
                                       const struct azure_identity *identity,
                                       const char *resource, json_t **ret)
{
    const char *host =
        setting_or_env(identity->metadata_host, "AZURE_POD_IDENTITY_AUTHORITY_HOST",
                       "http://169.254.169.254");
    const char *client = setting_or_env(identity->client_id, "AZURE_CLIENT_ID", "");
    struct azure_token_text url = { 0 };
    int r;

    text_append(&url, host, strlen(host) - (*host && host[strlen(host) - 1] == '/'));
    text_append(&url, "/metadata/identity/oauth2/token?", 32);
    text_append_param(&url, "api-version", "2018-02-01");
    text_append_param(&url, "resource", resource);
    if (*client)
        text_append_param(&url, "client_id", client);
    r = azure_token_request(in, identity, "GET", url.p, NULL, ret);
    free(url.p);
    return r;
}

/* ---- cached tokens ----------------------------------------------------------------- */

static char *bearer_format(const char *token)
{
    char *text = malloc(strlen(token) + 8);

    return text ? strcat(strcpy(text, "Bearer "), token) : NULL;
}

/* after a temporary failure, no token is requested for this many seconds, so that waiting
 * threads fail at once instead of repeating the request */
#define AWAY 5

/* A running request, or a call that waits for one. It lives on the stack of its thread.
 */
struct azure_pending_token {
    struct azure_pending_token *next;
    struct azure_pending_token *waiters; /* linked by `next` */
    bool has_ended;                      /* of a waiter, like `code` */
    int code;
    char key[AZURE_TOKEN_KEY_SIZE];
};

static void azure_token_format_key(const struct azure_identity *identity,
                                   const char *resource, char ret[AZURE_TOKEN_KEY_SIZE])
{
    snprintf(ret, AZURE_TOKEN_KEY_SIZE, "%s %s %s", resource,
             identity->assertion ? identity->client_id : "",
             identity->owner ? identity->owner : "");
}

/* Returns AZURE_TOKENS if no token has the key. */
static size_t azure_tokens_find(const struct azure_tokens *tokens, const char *key)
{
    size_t i = 0;

    while (i < AZURE_TOKENS && strcmp(tokens->v[i].key, key) != 0)
        i++;
    return i;
}

/* A new key replaces the token that expires first. */
static void azure_tokens_store(struct azure_tokens *tokens, const char *key,
                               const json_t *answer, int64_t requested_s)
{
    int64_t life = json_get_number(answer, "expires_in");
    size_t slot = azure_tokens_find(tokens, key);

    if (slot == AZURE_TOKENS) {
        slot = 0;
        for (size_t i = 1; i < AZURE_TOKENS; i++)
            if (tokens->v[i].until_s < tokens->v[slot].until_s)
                slot = i;
    }
    secret_json_free(tokens->v[slot].token);
    snprintf(tokens->v[slot].key, sizeof tokens->v[slot].key, "%s", key);
    tokens->v[slot].token =
        strdup(json_string_value(json_object_get(answer, "access_token")));
    tokens->v[slot].until_s = requested_s + life;
    tokens->v[slot].renew_s = requested_s + (life > 600 ? life - 300 : life / 2);
}

/* Returns the link to the running request with this key, or the empty one at the end. */
static struct azure_pending_token **azure_tokens_find_pending(struct azure_tokens *tokens,
                                                              const char *key)
{
    struct azure_pending_token **link = &tokens->pending;

    while (*link && strcmp((*link)->key, key) != 0)
        link = &(*link)->next;
    return link;
}

static int azure_token_fetch(struct nomad_instance *in,
                             const struct azure_identity *identity, const char *resource,
                             json_t **ret)
{
    const char *secret = identity->assertion ? ""
                                             : setting_or_env(identity->client_secret,
                                                              "AZURE_CLIENT_SECRET", "");
    const char *file =
        setting_or_env(identity->federated_token_file, "AZURE_FEDERATED_TOKEN_FILE", "");

    return identity->assertion || *secret || *file
               ? azure_token_request_application(in, identity, resource, secret, file,
                                                 ret)
               : azure_token_request_machine(in, identity, resource, ret);
}

/* Requests a token and stores it. Releases the lock meanwhile. Only the node's own
 * identity has the pause, because a job can make its logins fail. */
static int azure_token_renew(struct nomad_instance *in, struct azure_tokens *tokens,
                             const struct azure_identity *identity, const char *resource,
                             struct azure_pending_token *request)
{
    int64_t requested_s = time(NULL);
    json_t *answer = NULL;
    int code;

    if (!identity->assertion && requested_s < tokens->away_until_s)
        return nomad_fail(in, -EAGAIN,
                          "no access token for Azure: a recent request failed");
    *azure_tokens_find_pending(tokens, request->key) = request;
    pthread_mutex_unlock(&tokens->lock);
    code = azure_token_fetch(in, identity, resource, &answer);
    pthread_mutex_lock(&tokens->lock);
    *azure_tokens_find_pending(tokens, request->key) = request->next;
    for (struct azure_pending_token *each = request->waiters; each; each = each->next) {
        each->has_ended = true;
        each->code = code;
    }
    pthread_cond_broadcast(&tokens->request_ended);
    if (code == 0)
        azure_tokens_store(tokens, request->key, answer, requested_s);
    else if (code == -EAGAIN && !identity->assertion)
        tokens->away_until_s = time(NULL) + AWAY;
    json_decref(answer);
    return code;
}

/* Takes the result of a running request. If each waiter repeated a failed request, their
 * timeouts would add up, and the host would restart the plugin. */
static int azure_token_wait(struct nomad_instance *in, struct azure_tokens *tokens,
                            struct azure_pending_token *running,
                            struct azure_pending_token *waiter)
{
    waiter->next = running->waiters;
    running->waiters = waiter;
    while (!waiter->has_ended)
        pthread_cond_wait(&tokens->request_ended, &tokens->lock);
    if (waiter->code == 0)
        return 0;
    return nomad_fail(in, -EAGAIN, "no access token for Azure: a recent request failed");
}

char *azure_token_get(struct nomad_instance *in, struct azure_tokens *tokens,
                      const struct azure_identity *identity, const char *resource,
                      int *ret_code)
{
    struct azure_pending_token request = { 0 }, *running;
    char *ret = NULL;
    size_t slot;

    *ret_code = 0;
    azure_token_format_key(identity, resource, request.key);
    pthread_mutex_lock(&tokens->lock);
    running = *azure_tokens_find_pending(tokens, request.key);
    slot = azure_tokens_find(tokens, request.key);
    if (running)
        *ret_code = azure_token_wait(in, tokens, running, &request);
    else if (slot == AZURE_TOKENS || time(NULL) >= tokens->v[slot].renew_s)
        *ret_code = azure_token_renew(in, tokens, identity, resource, &request);
    slot = azure_tokens_find(tokens, request.key);
    if (slot == AZURE_TOKENS && *ret_code == 0) /* before this thread has woken up */
        *ret_code = nomad_fail(
            in, -EAGAIN, "no access token for Azure: other tokens have replaced it");
    /* if the renewal failed, use the old token until it expires */
    if (slot < AZURE_TOKENS && (*ret_code == 0 || time(NULL) < tokens->v[slot].until_s))
        ret = bearer_format(tokens->v[slot].token);
    pthread_mutex_unlock(&tokens->lock);
    return ret;
}

void azure_token_invalidate(struct azure_tokens *tokens,
                            const struct azure_identity *identity, const char *resource)
{
    char key[AZURE_TOKEN_KEY_SIZE];
    size_t slot;

    azure_token_format_key(identity, resource, key);
    pthread_mutex_lock(&tokens->lock);
    slot = azure_tokens_find(tokens, key);
    if (slot < AZURE_TOKENS)
        tokens->v[slot].renew_s = 0;
    pthread_mutex_unlock(&tokens->lock);
}
