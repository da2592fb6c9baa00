/* SPDX-License-Identifier: Apache-2.0 */
/* Interface of admission policies (for example Open Policy Agent): plugins that allow,
 * deny or modify a change. The servers call them before they propose the change.
 *
 * The plugin only returns a verdict. If it fails, exceeds its deadline of 5 s or returns
 * an invalid verdict, the operator's setting default_action in the plugin block decides:
 * "deny" (the default) or "allow". Return -EMSGSIZE if the plugin can never judge this
 * object, for example because of its size: the servers then always refuse it. Return
 * -EDOM if the code of a stored policy fails for this object, as by a division by zero.
 */
#ifndef NOMAD_POLICY_H
#define NOMAD_POLICY_H

#include "nomad/plugin.h"

#ifdef __cplusplus
extern "C" {
#endif

/* The change that the plugin must allow or deny. Strings are valid during the call. */
struct nomad_policy_request {
    uint32_t size;
    /* "job.register", "node.drain" ...; plugins/policy-opa/opa.c lists all of them */
    const char *operation;
    const char *region, *ns;
    /* The object of the change, as JSON of the API. A job has its defaults filled in. */
    const char *object;
    const char *before; /* the object before the change; "null": it does not exist */
    const char *token_name, *token_accessor, *token_type; /* the caller's ACL token */
    nomad_strings policies, roles; /* names of the token's policies and roles */
    const char *remote;            /* address of the caller */
    bool dry_run; /* request of `nomad job plan`: nothing will be changed */
    /* A policy of the cluster (`nomad sentinel apply`) that the plugin evaluates instead
     * of its own rules. If policy_name is NULL, the plugin applies its own rules. The
     * policy sees the members of the JSON object policy_input, such as job, existing_job,
     * namespace and nomad_acl_token. With the operation "policy.check", the plugin only
     * checks the syntax of policy_text, and denies the request if it has errors. */
    const char *policy_name, *policy_text, *policy_input;
};

/* Receives the verdict. Pass `ref` to each function; they copy their text. */
struct nomad_policy_verdict {
    uint32_t size;
    void *ref;
    /* denies the change; call it once for each reason */
    void (*deny)(void *ref, const char *reason);
    void (*warn)(void *ref, const char *text); /* adds a warning that the caller sees */
    void (*patch)(void *ref,
                  const char *json); /* modifies the object: JSON merge patch */
};

/* Functions of a policy: nomad_plugin.ops. */
struct nomad_policy {
    uint32_t size;
    /* Operations that this plugin decides about, NULL-terminated. NULL: all. */
    const char *const *operations;
    /* Decides about one change. The change is allowed if the function returns 0 without a
     * call of out->deny. */
    int (*decide)(struct nomad_instance *instance,
                  const struct nomad_policy_request *request,
                  struct nomad_policy_verdict *out);
};

#ifdef __cplusplus
}
#endif

#endif
