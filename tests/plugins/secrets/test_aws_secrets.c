/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-aws_secrets: reads a secret and a parameter with the role and the region of the
 * machine. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/cloud/aws.h"
#include "mock_host.h"

extern const struct nomad_plugin nomad_plugin;

struct settings {
    const char *region, *endpoint;
    nomad_duration refresh;
    struct aws_identity aws;
    nomad_strings namespaces;
};

#define ANY_PATH "/proc/self/comm" /* serves as a token file and as a URI */

static char seen_url[400], seen_body[400];

static const char *header_get(const struct nomad_http_request *rq, const char *name)
{
    for (uint32_t i = 0; i < rq->headers.n; i++)
        if (!strcmp(rq->headers.k[i], name))
            return rq->headers.v[i];
    return "";
}

/* The metadata service of a machine with a role. */
static const char *metadata_answer(const char *url)
{
    if (strstr(url, "/latest/api/token"))
        return "T";
    if (strstr(url, "/placement/region"))
        return "eu-central-1";
    if (strstr(url, "/security-credentials/web"))
        return "{\"AccessKeyId\":\"ID\",\"SecretAccessKey\":\"KEY\",\"Token\":\"S\","
               "\"Expiration\":\"2099-01-01T00:00:00Z\"}";
    return strstr(url, "/security-credentials/") ? "web" : NULL;
}

static int aws_on_request(void *arg, const struct nomad_http_request *rq,
                          struct nomad_http_response *rs)
{
    const char *metadata = metadata_answer(rq->url);
    const char *target = header_get(rq, "x-amz-target");

    (void)arg;
    assert_int_equal(rq->direct, !strstr(rq->url, ".amazonaws.com"));
    if (strstr(rq->url, "://sts.") || strstr(rq->url, ANY_PATH))
        return -ECONNREFUSED;
    rs->status = 200;
    if (metadata) {
        nomad_mock_body(rs, metadata);
        return 0;
    }
    assert_non_null(strstr(header_get(rq, "authorization"), "Credential=ID/"));
    snprintf(seen_url, sizeof seen_url, "%s", rq->url);
    snprintf(seen_body, sizeof seen_body, "%.*s", (int)rq->body_n,
             (const char *)rq->body);
    if (strstr(seen_body, "none")) {
        rs->status = 400;
        nomad_mock_body(rs, "{\"__type\":\"ResourceNotFoundException\","
                            "\"Message\":\"Secrets Manager can't find it\"}");
    } else if (!strcmp(target, "secretsmanager.GetSecretValue")) {
        nomad_mock_body(rs, "{\"SecretString\":\"s3cret\",\"VersionId\":\"v1\"}");
    } else {
        assert_string_equal(target, "AmazonSSM.GetParameter");
        nomad_mock_body(rs, "{\"Parameter\":{\"Value\":\"other\",\"Version\":4}}");
    }
    return 0;
}

static const struct nomad_mock_answer *aws_secret_read(struct nomad_mock *mock,
                                                       const char *path)
{
    const struct nomad_secrets_session agent = { .size = sizeof agent, .alloc_id = "" };
    struct nomad_secrets_question question = { .size = sizeof question,
                                               .session = &agent,
                                               .verb = NOMAD_SECRETS_READ,
                                               .path = path,
                                               .version = "" };

    return nomad_mock_ask(mock, NULL, &question);
}

static void a_machine_reads_its_secrets(void **state)
{
    struct settings settings = { "", "", { 1 }, { "", "", "", "" }, { 0 } };
    struct nomad_mock *mock;

    (void)state;
    for (char *const *v =
             (char *[]){ "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ACCESS_KEY_ID", NULL };
         *v; v++)
        unsetenv(*v);
    mock = nomad_mock_new(&nomad_plugin, &settings);
    assert_non_null(mock);
    nomad_mock_http(mock, aws_on_request, NULL);
    assert_string_equal(aws_secret_read(mock, "db")->value, "{\"value\":\"s3cret\"}");
    assert_string_equal(seen_url, "https://secretsmanager.eu-central-1.amazonaws.com/");
    assert_string_equal(seen_body, "{\"SecretId\":\"db\"}");
    assert_string_equal(aws_secret_read(mock, "ssm:/web/db")->value,
                        "{\"value\":\"other\"}");
    assert_string_equal(seen_url, "https://ssm.eu-central-1.amazonaws.com/");
    assert_string_equal(seen_body, "{\"Name\":\"/web/db\",\"WithDecryption\":true}");
    assert_int_equal(
        aws_secret_read(mock, "arn:aws:secretsmanager:us-east-1:1:secret:db")->code, 0);
    assert_string_equal(seen_url, "https://secretsmanager.us-east-1.amazonaws.com/");
    assert_int_equal(aws_secret_read(mock, "none")->code, -ENOENT);
    seen_url[0] = '\0';
    assert_int_equal(aws_secret_read(mock, "arn:aws:ssm:evil.example/#:1:db")->code,
                     -EINVAL);
    assert_int_equal(aws_secret_read(mock, "arn:aws:ssm:s3-us-west-2:1:db")->code,
                     -EINVAL);
    assert_string_equal(seen_url, "");
    nomad_mock_free(mock);
}

static void failed_login_does_not_use_the_role_of_the_machine(void **state)
{
    static const char *const variables[] = { "AWS_WEB_IDENTITY_TOKEN_FILE",
                                             "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
                                             "AWS_CONTAINER_CREDENTIALS_FULL_URI" };
    struct settings settings = { "", "", { 1 }, { "", "", "", "" }, { 0 } };
    struct nomad_mock *mock = nomad_mock_new(&nomad_plugin, &settings);

    (void)state;
    nomad_mock_http(mock, aws_on_request, NULL);
    setenv("AWS_ROLE_ARN", "narrow", 1);
    seen_url[0] = '\0';
    for (size_t i = 0; i < sizeof variables / sizeof *variables; i++) {
        setenv(variables[i], ANY_PATH, 1);
        assert_int_equal(aws_secret_read(mock, "arn:aws:ssm:zz-none-1:1:db")->code,
                         -EAGAIN);
        unsetenv(variables[i]);
    }
    assert_string_equal(seen_url, "");
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_machine_reads_its_secrets),
        cmocka_unit_test(failed_login_does_not_use_the_role_of_the_machine),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
