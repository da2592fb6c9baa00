/* SPDX-License-Identifier: Apache-2.0 */
/* secrets-env: reads secrets from the agent's environment, for development.
 * NOMAD_SECRET_DB_PASSWORD is the secret DB_PASSWORD. Tasks never inherit these
 * variables.
 *
 *     "DB_PASSWORD" ... { "value": "x" }, or its members if it is a JSON object
 *     "DB" ............ all variables that begin with DB_:
 *                       { "user": "app", "password": "x" } */
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/cloud/node_identity.h"
#include "common/text/secret_json.h"

static const char prefix[] = "NOMAD_SECRET_";

struct env_settings {
    nomad_strings namespaces;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct env_settings, namespaces, .dflt = "[\"default\"]",
                .doc = "Namespaces whose jobs can read the secrets. \"*\" means all."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct env_settings, settings_rows);

static int secrets_env_init(struct nomad_instance *in)
{
    (void)in;
    secret_json_init();
    return 0;
}

/* Returns the variables with a common prefix as an object with lower case names. */
static json_t *variables_read_group(const char *path)
{
    size_t n = strlen(path);
    json_t *all = json_object();

    for (char **e = environ; *e; e++) {
        const char *name = *e + sizeof prefix - 1, *eq = strchr(*e, '=');
        char key[256];
        size_t k = 0;

        if (strncmp(*e, prefix, sizeof prefix - 1) || !eq || strncmp(name, path, n) ||
            name[n] != '_')
            continue;
        for (const char *c = name + n + 1; c < eq && k < sizeof key - 1; c++)
            key[k++] = (char)tolower((unsigned char)*c);
        key[k] = '\0';
        json_object_set_new(all, key, json_string(eq + 1));
    }
    if (json_object_size(all))
        return all;
    json_decref(all);
    return NULL;
}

static json_t *variables_list_names(void)
{
    json_t *all = json_array();

    for (char **e = environ; *e; e++)
        if (!strncmp(*e, prefix, sizeof prefix - 1))
            json_array_append_new(all,
                                  json_stringn(*e + sizeof prefix - 1,
                                               strcspn(*e + sizeof prefix - 1, "=")));
    return all;
}

static int secrets_env_ask(struct nomad_instance *in,
                           const struct nomad_secrets_question *rq,
                           struct nomad_secrets_answer *out)
{
    const struct env_settings *settings = in->config;
    char name[512];
    const char *text;
    json_t *value;

    if (node_identity_check(in, "env", &settings->namespaces, rq->session->job_ns) < 0)
        return -EACCES;
    if (rq->verb == NOMAD_SECRETS_WRITE)
        return nomad_fail(in, -ENOTSUP, "environment variables are read-only");
    if (strlen(rq->path) + sizeof prefix > sizeof name)
        return nomad_fail(in, -ENAMETOOLONG, "the name of the variable is too long");
    strcat(strcpy(name, prefix), rq->path);
    text = getenv(name);
    if (rq->verb == NOMAD_SECRETS_LIST)
        value = variables_list_names();
    else
        value =
            text ? secret_json_parse(text, strlen(text)) : variables_read_group(rq->path);
    if (!value)
        return nomad_fail(
            in, -ENOENT,
            "the agent's environment contains neither %s nor a variable that begins with "
            "%s_",
            name, name);
    if (rq->plain && json_is_object(value)) {
        json_t *plain = secret_json_plain(value);
        json_decref(value);
        value = plain;
    }
    secret_json_answer(out, value);
    /* a constant version: the environment does not change while the agent runs */
    out->mark(out->ref, "1");
    return 0;
}

static const struct nomad_secrets secrets = { .size = sizeof secrets,
                                              .ask = secrets_env_ask };

NOMAD_FACT("environment", "NOMAD_SECRET_");
NOMAD_PLUGIN(SECRETS, "env", "1.0.0", &secrets, .config = &settings_schema,
             .init = secrets_env_init);
