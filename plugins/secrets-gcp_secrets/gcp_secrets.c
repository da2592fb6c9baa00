/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-gcp_secrets: reads secrets of Google Cloud Secret Manager.
 *
 *     db-password ................... of the machine's project, newest version
 *     projects/P/secrets/db-password  of another project
 *
 * The plugin only reads, with the rights of the machine or of a service account. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/cloud/gcp.h"
#include "common/cloud/node_identity.h"
#include "common/net/url_part.h"
#include "common/text/secret_json.h"
#include "common/text/text.h"

#define SCOPE "https://www.googleapis.com/auth/cloud-platform"
#define NAME_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

struct gcp_secrets_settings {
    const char *project;
    nomad_duration refresh;
    const char *credentials, *endpoint, *metadata_host, *ca_file;
    nomad_strings namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct gcp_secrets_settings, project,
                .doc = "ID of the project (GOOGLE_PROJECT). Empty: that of the machine."),
    NOMAD_FIELD(struct gcp_secrets_settings, refresh, .dflt = "\"5m\"",
                .doc =
                    "Time between two reads of a value that a template uses. Limited by "
                    "client.template.vault_default_lease_duration."),
    NODE_IDENTITY_FIELD(struct gcp_secrets_settings, "the service account of the node"),
    NOMAD_FIELD(struct gcp_secrets_settings, credentials, .doc = GCP_CREDENTIALS_DOC),
    NOMAD_FIELD(struct gcp_secrets_settings, endpoint,
                .dflt = "\"https://secretmanager.googleapis.com\"",
                .doc = "URL of Secret Manager."),
    NOMAD_FIELD(struct gcp_secrets_settings, metadata_host, .doc = GCP_METADATA_DOC),
    NOMAD_FIELD(struct gcp_secrets_settings, ca_file, .doc = GCP_CA_DOC),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct gcp_secrets_settings, settings_rows);

struct gcp_secrets_state {
    struct namespace_peers peers;
};

static int secrets_init(struct nomad_instance *in)
{
    (void)in;
    secret_json_init();
    return 0;
}

/* Writes "projects/P/secrets/NAME/versions/VERSION". */
static int secret_locate(struct nomad_instance *in, const struct gcp_identity *who,
                         const struct nomad_secrets_question *question, char *ret,
                         size_t size)
{
    const struct gcp_secrets_settings *settings = in->config;
    const char *version =
        question->version && *question->version ? question->version : "latest";
    const char *project = getenv("GOOGLE_PROJECT");
    char found[128] = "";

    if (!*question->path || question->path[strspn(question->path, NAME_CHARACTERS "/")] ||
        version[strspn(version, NAME_CHARACTERS)])
        return nomad_fail(in, -EINVAL,
                          "'%s' is not a valid name in Secret Manager: use letters, "
                          "digits, dashes and underscores",
                          question->path);
    if (!strncmp(question->path, "projects/", 9)) {
        snprintf(ret, size,
                 strstr(question->path, "/versions/") ? "%s" : "%s/versions/%s",
                 question->path, version);
        return 0;
    }
    project = *settings->project ? settings->project : project ? project : "";
    if (!*project && !gcp_project_find(in, who, found, sizeof found))
        return nomad_fail(in, -EAGAIN,
                          "the project is unknown: set project in the settings of "
                          "gcp_secrets, or give projects/P/secrets/NAME");
    snprintf(ret, size, "projects/%s/secrets/%s/versions/%s", *project ? project : found,
             question->path, version);
    return 0;
}

static int answer_write(struct nomad_instance *in,
                        const struct nomad_secrets_question *question,
                        const json_t *answer, struct nomad_secrets_answer *out)
{
    const json_t *payload = json_object_get(answer, "payload");
    const char *data = json_string_value(json_object_get(payload, "data"));
    const char *name = json_string_value(json_object_get(answer, "name"));
    size_t n = 0;
    char *text = data ? text_unbase64(data, &n) : NULL;
    json_t *value, *plain;

    if (!text)
        return peer_fail_format(in, "Google Cloud");
    value = secret_json_parse(text, n);
    secret_json_free(text);
    if (question->plain && json_is_object(value)) {
        plain = secret_json_plain(value);
        json_decref(value);
        value = plain;
    }
    if (!value)
        return nomad_fail(in, -EINVAL, "'%s' is not text", question->path);
    secret_json_answer(out, value);
    out->mark(out->ref, name ? name : "");
    return 0;
}

static int secrets_ask(struct nomad_instance *in,
                       const struct nomad_secrets_question *question,
                       struct nomad_secrets_answer *out)
{
    const struct gcp_secrets_settings *settings = in->config;
    const struct gcp_identity who = { settings->credentials, settings->metadata_host,
                                      settings->ca_file, SCOPE };
    struct nomad_lease lease = { .size = sizeof lease,
                                 .id = "",
                                 .duration = settings->refresh };
    char path[600], url[1000];
    json_t *answer = NULL;
    int r;

    if (question->verb != NOMAD_SECRETS_READ)
        return nomad_fail(in, -ENOTSUP, "gcp_secrets only reads secrets");
    r = node_identity_check(in, "gcp_secrets", &settings->namespaces,
                            question->session->job_ns);
    if (r < 0)
        return r;
    r = secret_locate(in, &who, question, path, sizeof path);
    if (r < 0)
        return r;
    snprintf(url, sizeof url, "%s/v1/%s:access", url_part_trim(settings->endpoint).text,
             path);
    r = gcp_request_send(
        in,
        namespace_peers_get(&((struct gcp_secrets_state *)in->state)->peers, "",
                            question->session->job_ns),
        &who, url, NULL, &answer);
    if (r == 0)
        r = answer_write(in, question, answer, out);
    json_decref(answer);
    if (r == 0)
        out->lease(out->ref, &lease);
    return r;
}

static const struct nomad_secrets secrets = { .size = sizeof secrets,
                                              .ask = secrets_ask };

NOMAD_FACT("environment", "GOOGLE_ GCE_METADATA_HOST");
NOMAD_PLUGIN(SECRETS, "gcp_secrets", "1.0.0", &secrets, .config = &settings_schema,
             .state_size = sizeof(struct gcp_secrets_state), .init = secrets_init);
