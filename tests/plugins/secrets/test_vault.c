/* SPDX-License-Identifier: Apache-2.0 */
/* Tests secrets-vault with rare responses of a Vault: a standby server, invalid data,
 * shortened leases. tests/e2e/integrations/test_vault_jobs.py uses a real one. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "../../../plugins/secrets-vault/vault.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

struct answer {
    const char *request; /* for example "GET /v1/..." */
    int status;
    const char *body;
};
static const struct answer *answers;
static char requests[4096];

static int vault_answer(void *arg, const struct nomad_http_request *rq,
                        struct nomad_http_response *rs)
{
    char line[600];

    (void)arg;
    assert_true(rq->secret);
    snprintf(line, sizeof line, "%s %s", rq->method,
             rq->url + strlen("http://vault:8200"));
    strncat(requests, line, sizeof requests - strlen(requests) - 2);
    strcat(requests, "\n");
    for (const struct answer *answer = answers; answer->request; answer++)
        if (!strcmp(answer->request, line)) {
            rs->status = answer->status;
            nomad_mock_body(rs, answer->body);
            return answer->status ? 0 : -ECONNREFUSED;
        }
    rs->status = 404;
    nomad_mock_body(rs, "{\"errors\":[]}");
    return 0;
}

static struct vault_cluster cluster = {
    .name = "default",
    .address = "http://vault:8200",
    .ns = "",
    .role = "web",
    .auth_path = "jwt-nomad",
    .token = "",
    .jwt_file = "",
    .ca_file = "",
    .ca_path = "",
    .cert_file = "",
    .key_file = "",
    .server_name = "",
};

static struct nomad_mock *mock_new_with_answers(const struct answer *answer)
{
    static void *all[] = { &cluster };
    static const nomad_blocks settings = {
        1, all
    }; /* struct settings has only this member */
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);

    assert_non_null(mock);
    answers = answer;
    requests[0] = '\0';
    nomad_mock_http(mock, vault_answer, NULL);
    return mock;
}

#define MOUNTS(path) "GET /v1/sys/internal/ui/mounts/" path
#define KV2 "{\"data\":{\"path\":\"secret/\",\"options\":{\"version\":\"2\"}}}"

static void key_value_secrets_are_read(void **state)
{
    static const struct answer a[] = {
        { MOUNTS("secret/db"), 200, KV2 },
        { MOUNTS("secret/data/db"), 200, KV2 },
        { "GET /v1/secret/data/db", 200,
          "{\"data\":{\"data\":{\"pw\":\"x\",\"n\":1},\"metadata\":{\"version\":3,"
          "\"created_time\":\"t\"}}}" },
        { "GET /v1/secret/data/db?version=2", 200,
          "{\"data\":{\"data\":{\"pw\":\"old\"},\"metadata\":{\"version\":2}}}" },
        { MOUNTS("secret"), 200, KV2 },
        { "GET /v1/secret/metadata?list=true", 200, "{\"data\":{\"keys\":[\"db\"]}}" },
        { 0 },
    };
    struct nomad_mock *mock = mock_new_with_answers(a);
    const struct nomad_mock_answer *answer;
    struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                               .path = "secret/db",
                                               .plain = true };

    (void)state;
    answer = nomad_mock_ask(mock, "t", &question);
    assert_int_equal(answer->code, 0);
    assert_string_equal(answer->value, "{\"pw\":\"x\",\"n\":\"1\"}");
    assert_string_equal(answer->mark, "3@t");
    question = (struct nomad_secrets_question){ .verb = NOMAD_SECRETS_READ,
                                                .path = "secret/data/db",
                                                .have = "3@t" };
    answer = nomad_mock_ask(mock, "t", &question);
    assert_int_equal(answer->code, 0);
    assert_string_equal(answer->value, ""); /* the known version is still current */
    question = (struct nomad_secrets_question){ .verb = NOMAD_SECRETS_READ,
                                                .path = "secret/db?version=2" };
    assert_non_null(strstr(nomad_mock_ask(mock, "t", &question)->value, "old"));
    question = (struct nomad_secrets_question){ .verb = NOMAD_SECRETS_READ,
                                                .path = "secret/db",
                                                .version = "2" };
    assert_non_null(strstr(nomad_mock_ask(mock, "t", &question)->value, "old"));
    question =
        (struct nomad_secrets_question){ .verb = NOMAD_SECRETS_LIST, .path = "secret/" };
    assert_string_equal(nomad_mock_ask(mock, "t", &question)->value, "[\"db\"]");
    nomad_mock_free(mock);
}

/* Names can contain any character, and none of them changes another part of the URL. */
static void names_are_escaped(void **state)
{
    static const struct answer a[] = {
        { MOUNTS("secret/a%20b+c/%C3%A4"), 200, KV2 },
        { "GET /v1/secret/data/a%20b+c/%C3%A4?version=2", 200,
          "{\"data\":{\"data\":{\"pw\":\"x\"},\"metadata\":{\"version\":2}}}" },
        { MOUNTS("kv/100%25%0D%0Ax"), 403, "{}" },
        { "GET /v1/kv/100%25%0D%0Ax", 200, "{\"data\":{\"pw\":\"y\"}}" },
        { 0 },
    };
    struct nomad_mock *mock = mock_new_with_answers(a);
    struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                               .path = "secret/a b+c/\xc3\xa4?version=2",
                                               .plain = true };

    (void)state;
    assert_string_equal(nomad_mock_ask(mock, "t", &question)->value, "{\"pw\":\"x\"}");
    question.path = "kv/100%\r\nx";
    assert_string_equal(nomad_mock_ask(mock, "t", &question)->value, "{\"pw\":\"y\"}");
    nomad_mock_free(mock);
}

static void errors_have_codes_and_reasons(void **state)
{
    static const struct {
        int status, code;
        const char *body, *reason;
    } cases[] = {
        { 403, -EACCES, "{\"errors\":[\"permission denied\"]}", "* permission denied" },
        { 404, -ENOENT, "{\"errors\":[]}", "Code: 404" },
        { 412, -EAGAIN, "{\"errors\":[\"required index state not present\"]}", "412" },
        { 429, -EAGAIN, "", "429" },
        { 503, -EAGAIN, "{\"errors\":[\"Vault is sealed\"]}", "* Vault is sealed" },
        { 502, -EAGAIN, "<html>Bad gateway</html>", "502" },
        { 400, -EINVAL, "{\"errors\":\"none\"}", "400" },
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct answer a[] = { { "GET /v1/kv/db", cases[i].status, cases[i].body },
                              { 0 } };
        struct nomad_mock *mock = mock_new_with_answers(a);
        struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                                   .path = "kv/db" };

        assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, cases[i].code);
        if (!strstr(nomad_mock_reason(mock), cases[i].reason))
            fail_msg("%d: '%s'", cases[i].status, nomad_mock_reason(mock));
        nomad_mock_free(mock);
    }
}

/* Successful responses without the expected data must not count as an empty secret,
 * because a task would lose its password. */
static void invalid_responses_are_temporary_errors(void **state)
{
    static const char *const bodies[] = { "",
                                          "[]",
                                          "null",
                                          "{\"data\":7}",
                                          "{\"auth\":{}}",
                                          "{\"auth\":{\"client_token\":1}}",
                                          "{\"request_id\":7,\"data\":{\"pw\":7}}",
                                          "{\"data\":{\"pw\":\"x",
                                          "<html>Please log in</html>" };

    (void)state;
    for (size_t i = 0; i < sizeof bodies / sizeof *bodies; i++) {
        struct answer a[] = { { "GET /v1/kv/db", 200, bodies[i] },
                              { MOUNTS("kv/db"), 200, bodies[i] },
                              { "PUT /v1/auth/jwt-nomad/login", 200, bodies[i] },
                              { "PUT /v1/sys/leases/renew", 200, bodies[i] },
                              { 0 } };
        struct nomad_mock *mock = mock_new_with_answers(a);
        struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                                   .path = "kv/db",
                                                   .plain = i % 2 };

        assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, -EAGAIN);
        assert_int_equal(nomad_mock_login(mock, "", "jwt")->code, -EAGAIN);
        assert_int_equal(nomad_mock_renew(mock, "t", "l/1")->code, -EAGAIN);
        nomad_mock_free(mock);
    }
}

/* A response with status 404 that does not come from Vault says nothing about the
 * secret. */
static void foreign_responses_are_temporary_errors(void **state)
{
    static const struct answer a[] = {
        { MOUNTS("kv/db"), 403, "{\"errors\":[\"permission denied\"]}" },
        { "GET /v1/kv/db", 404, "<html>no such page</html>" },
        { "PUT /v1/auth/token/renew-self", 403, "Forbidden" },
        { 0 },
    };
    struct nomad_mock *mock = mock_new_with_answers(a);
    struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                               .path = "kv/db" };

    (void)state;
    assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, -EAGAIN);
    assert_int_equal(nomad_mock_renew(mock, "t", "")->code, -EAGAIN);
    nomad_mock_free(mock);
}

/* If a policy does not permit the task to revoke its leases, the agent uses its own
 * token for a listed namespace, and otherwise reports the reason. */
static void leases_are_revoked(void **state)
{
    static const struct answer no[] = { { "PUT /v1/sys/leases/revoke", 403,
                                          "{\"errors\":[\"permission denied\"]}" },
                                        { 0 } };
    struct nomad_mock *mock = mock_new_with_answers(no);

    (void)state;
    assert_int_equal(nomad_mock_revoke(mock, "tok", "l/1"), -EACCES);
    assert_non_null(strstr(nomad_mock_reason(mock), "sys/leases/revoke"));
    assert_string_equal(requests, "PUT /v1/sys/leases/revoke\n");
    nomad_mock_free(mock);
    cluster.token = "agent";
    mock = mock_new_with_answers(no);
    assert_int_equal(nomad_mock_revoke(mock, "tok", "l/1"), -EACCES);
    assert_string_equal(requests, "PUT /v1/sys/leases/revoke\n");
    assert_non_null(strstr(nomad_mock_reason(mock), "namespaces"));
    nomad_mock_free(mock);
    cluster.namespaces = (nomad_strings){ 1, (const char *[]){ "default" } };
    mock = mock_new_with_answers(no);
    assert_int_equal(nomad_mock_revoke(mock, "tok", "l/1"), -EACCES);
    assert_string_equal(requests,
                        "PUT /v1/sys/leases/revoke\nPUT /v1/sys/leases/revoke\n");
    nomad_mock_free(mock);
    cluster.token = "";
    cluster.namespaces = (nomad_strings){ 0 };
}

/* After a rate limit error, no request is sent for some time. */
static void rate_limit_pauses_requests(void **state)
{
    static const struct answer a[] = {
        { MOUNTS("kv/db"), 429, "{\"errors\":[\"rate limit\"]}" }, { 0 }
    };
    struct nomad_mock *mock = mock_new_with_answers(a);
    struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                               .path = "kv/db" };

    (void)state;
    assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, -EAGAIN);
    assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, -EAGAIN);
    assert_string_equal(requests, MOUNTS("kv/db") "\n");
    nomad_mock_free(mock);
}

/* A job can choose the status of sys/health, or exceed the rate limit of its own mount.
 */
static void job_cannot_pause_other_namespaces(void **state)
{
    static const struct answer responses[] = {
        { "GET /v1/sys/health?activecode=429", 429, "{}" },
        { "GET /v1/kv/db", 200, "{\"data\":{}}" },
        { 0 },
    };
    struct nomad_mock *mock = mock_new_with_answers(responses);
    struct nomad_secrets_session session = {
        .size = sizeof session, .cluster = "default", .ns = "", .job_ns = "hostile"
    };
    struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                               .session = &session,
                                               .path = "sys/health?activecode=429" };

    (void)state;
    assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, -EAGAIN);
    question.path = "kv/db";
    session.job_ns = "default";
    assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, 0);
    session.job_ns = ""; /* the agent */
    assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, 0);
    nomad_mock_free(mock);
}

static void leases_are_renewed(void **state)
{
    static const struct answer a[] = {
        { "PUT /v1/auth/jwt-nomad/login", 200,
          "{\"auth\":{\"client_token\":\"tok\",\"lease_duration\":60,\"renewable\":true}"
          "}" },
        { "GET /v1/database/creds/app", 200,
          "{\"lease_id\":\"database/creds/app/"
          "1\",\"lease_duration\":3600,\"renewable\":true,\"data\":{\"password\":\"p\"}"
          "}" },
        { "PUT /v1/sys/leases/renew", 200,
          "{\"lease_id\":\"database/creds/app/"
          "1\",\"lease_duration\":10,\"renewable\":true}" },
        { "PUT /v1/auth/token/renew-self", 403, "{\"errors\":[\"permission denied\"]}" },
        { 0 },
    };
    struct nomad_mock *mock = mock_new_with_answers(a);
    const struct nomad_mock_answer *answer = nomad_mock_login(mock, "", "jwt");
    struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                               .path = "database/creds/app" };

    (void)state;
    assert_string_equal(answer->credential, "tok");
    assert_int_equal(answer->duration.ns, 60000000000);
    answer = nomad_mock_ask(mock, "tok", &question);
    assert_string_equal(answer->lease, "database/creds/app/1");
    assert_true(answer->renewable);
    answer = nomad_mock_renew(mock, "tok", answer->lease);
    assert_int_equal(answer->duration.ns,
                     /* shorter than before, so the host requests new credentials */
                     10000000000);
    assert_int_equal(nomad_mock_renew(mock, "tok", "")->code, -EKEYEXPIRED);
    nomad_mock_free(mock);
}

static char shown[600];

static int login_record(void *arg, const struct nomad_http_request *rq,
                        struct nomad_http_response *rs)
{
    (void)arg;
    snprintf(shown, sizeof shown, "%s %.*s", rq->url, (int)rq->body_n,
             (const char *)rq->body);
    rs->status = 200;
    nomad_mock_body(rs, "{\"auth\":{\"client_token\":\"t\"}}");
    return 0;
}

/* On Kubernetes, the login uses the token of the pod instead of the workload identity. */
static void login_can_use_a_token_file(void **state)
{
    static const struct answer none[] = { { 0 } };
    struct nomad_mock *mock = mock_new_with_answers(none);
    char path[] = "/tmp/nomad-jwt-XXXXXX";
    int fd = mkstemp(path);

    (void)state;
    assert_int_equal(write(fd, "pod\n", 4), 4);
    close(fd);
    cluster.jwt_file = path;
    cluster.auth_path = "kubernetes";
    nomad_mock_http(mock, login_record, NULL);
    assert_int_equal(nomad_mock_login(mock, "nomad", "workload")->code, -EACCES);
    cluster.namespaces = (nomad_strings){ 1, (const char *[]){ "default" } };
    cluster.agent_only = true;
    assert_int_equal(nomad_mock_login(mock, "nomad", "workload")->code, -EACCES);
    cluster.agent_only = false;
    assert_string_equal(nomad_mock_login(mock, "nomad", "workload")->credential, "t");
    assert_string_equal(shown, "http://vault:8200/v1/auth/kubernetes/login "
                               "{\"jwt\":\"pod\",\"role\":\"nomad\"}");
    /* Slashes at the ends of settings do not reach the URL. */
    cluster.auth_path = "/other/";
    cluster.address = "http://vault:8200/";
    assert_string_equal(nomad_mock_login(mock, "nomad", "workload")->credential, "t");
    assert_non_null(strstr(shown, "http://vault:8200/v1/auth/other/login "));
    cluster.address = "http://vault:8200";
    unlink(path);
    assert_int_equal(nomad_mock_login(mock, "nomad", "workload")->code, -EAGAIN);
    cluster.jwt_file = "";
    cluster.auth_path = "jwt-nomad";
    cluster.namespaces = (nomad_strings){ 0 };
    /* The certificate of the node is an identity, too. */
    cluster.cert_file = "node.pem";
    assert_int_equal(
        nomad_mock_ask(mock, "t",
                       &(struct nomad_secrets_question){ .verb = NOMAD_SECRETS_WRITE,
                                                         .path = "auth/cert/login" })
            ->code,
        -EACCES);
    assert_non_null(strstr(nomad_mock_reason(mock), "cluster \"default\" { namespaces"));
    cluster.cert_file = "";
    nomad_mock_free(mock);
}

static void paths_stay_below_the_api(void **state)
{
    static const struct answer none[] = { { 0 } };
    static const char *const paths[] = { "..", "../../other", "a/../../../other",
                                         "a/..?b=c" };
    static const uint32_t verbs[] = { NOMAD_SECRETS_READ, NOMAD_SECRETS_WRITE,
                                      NOMAD_SECRETS_LIST };
    struct nomad_mock *mock = mock_new_with_answers(none);
    struct nomad_secrets_question question = { 0 };

    (void)state;
    nomad_mock_http(mock, login_record, NULL);
    shown[0] = '\0';
    for (size_t i = 0; i < sizeof paths / sizeof *paths; i++)
        for (size_t k = 0; k < sizeof verbs / sizeof *verbs; k++) {
            question.path = paths[i];
            question.verb = verbs[k];
            assert_int_equal(nomad_mock_ask(mock, "t", &question)->code, -EINVAL);
            assert_string_equal(shown, "");
        }
    question.path = "secret/..a/b..";
    nomad_mock_ask(mock, "t", &question);
    assert_non_null(strstr(shown, "/secret/..a/b.."));
    nomad_mock_free(mock);
}

/* Checks that a request names the Vault namespace `arg`, or none if this is empty. */
static int namespace_check(void *arg, const struct nomad_http_request *rq,
                           struct nomad_http_response *rs)
{
    const char *sent = "";

    for (uint32_t i = 0; i < rq->headers.n; i++)
        if (!strcmp(rq->headers.k[i], "X-Vault-Namespace"))
            sent = rq->headers.v[i];
    assert_string_equal(sent, arg);
    return vault_answer(NULL, rq, rs);
}

static void namespace_of_job_overrides_that_of_agent(void **state)
{
    static const struct answer secret[] = {
        { MOUNTS("secret/db"), 200, KV2 },
        { "GET /v1/secret/data/db", 200,
          "{\"data\":{\"data\":{\"pw\":\"x\"},\"metadata\":{\"version\":1}}}" },
        { 0 },
    };
    static struct {
        char agent[8], job[8], sent[8];
    } rows[] = {
        { "", "", "" },
        { "ops", "", "ops" },
        { "", "team", "team" },
        { "ops", "team", "team" },
    };

    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct nomad_mock *mock = mock_new_with_answers(secret);
        struct nomad_secrets_session session = { .size = sizeof session,
                                                 .cluster = "default",
                                                 .ns = rows[i].job,
                                                 .alloc_id = "alloc",
                                                 .task = "task",
                                                 .job_id = "job",
                                                 .job_ns = "default",
                                                 .role = "" };
        struct nomad_secrets_question question = { .verb = NOMAD_SECRETS_READ,
                                                   .path = "secret/db",
                                                   .plain = true,
                                                   .session = &session };

        cluster.ns = rows[i].agent;
        nomad_mock_http(mock, namespace_check, rows[i].sent);
        assert_string_equal(nomad_mock_ask(mock, NULL, &question)->value,
                            "{\"pw\":\"x\"}");
        nomad_mock_free(mock);
    }
    cluster.ns = "";
}

/* Lists the accessors in `arg`. Only the token "old" can be read. */
static int accessors_answer(void *arg, const struct nomad_http_request *rq,
                            struct nomad_http_response *rs)
{
    bool is_old = rq->body_n && memmem(rq->body, rq->body_n, "old", 3);

    rs->status = !rq->body_n || is_old ? 200 : 500;
    nomad_mock_body(rs, !rq->body_n ? arg
                                    : "{\"data\":{\"meta\":{\"nomad_node_id\":\"n\","
                                      "\"nomad_allocation_id\":\"a\"}}}");
    return 0;
}

static void on_external(void *count, const char *node_id, const char *alloc_id,
                        const char *key)
{
    (void)node_id;
    (void)alloc_id;
    assert_string_equal(key, "old default");
    ++*(int *)count;
}

static void new_tokens_do_not_delay_older_ones(void **state)
{
    char first[] = "{\"data\":{\"keys\":[\"a\",\"old\"]}}";
    char second[] = "{\"data\":{\"keys\":[\"b\",\"old\"]}}";
    struct nomad_mock *mock = mock_new_with_answers(NULL);
    struct nomad_instance *instance = nomad_mock_instance(mock);
    int count = 0;
    struct nomad_external_list list = { sizeof list, &count, on_external, NULL };

    (void)state;
    cluster.token = "agent";
    nomad_mock_http(mock, accessors_answer, first);
    assert_int_equal(nomad_plugin.list_external(instance, &list), -EAGAIN);
    nomad_mock_http(mock, accessors_answer, second);
    assert_int_equal(nomad_plugin.list_external(instance, &list), -EAGAIN);
    cluster.token = "";
    assert_int_equal(count, 1);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_are_escaped),
        cmocka_unit_test(paths_stay_below_the_api),
        cmocka_unit_test(key_value_secrets_are_read),
        cmocka_unit_test(errors_have_codes_and_reasons),
        cmocka_unit_test(invalid_responses_are_temporary_errors),
        cmocka_unit_test(foreign_responses_are_temporary_errors),
        cmocka_unit_test(rate_limit_pauses_requests),
        cmocka_unit_test(job_cannot_pause_other_namespaces),
        cmocka_unit_test(leases_are_revoked),
        cmocka_unit_test(new_tokens_do_not_delay_older_ones),
        cmocka_unit_test(leases_are_renewed),
        cmocka_unit_test(login_can_use_a_token_file),
        cmocka_unit_test(namespace_of_job_overrides_that_of_agent),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
