/* SPDX-License-Identifier: Apache-2.0 */
#include "common/cloud/node_rights.h"

#include <string.h>

#include "common/cloud/node_identity.h"

bool namespace_is_granted(const nomad_strings *listed, bool hardened, const char *job_ns)
{
    if (listed->v)
        return node_identity_is_allowed(listed, job_ns);
    return !hardened || !strcmp(job_ns, "default");
}

enum privilege_gap privilege_find_gap(bool allow_privileged, const nomad_strings *listed,
                                      bool hardened, const char *job_ns)
{
    if (namespace_is_granted(listed, hardened, job_ns))
        return allow_privileged ? PRIVILEGE_GRANTED : PRIVILEGE_LACKS_SETTING;
    return allow_privileged ? PRIVILEGE_LACKS_NAMESPACE : PRIVILEGE_LACKS_BOTH;
}

const char *privilege_describe_gap(enum privilege_gap gap)
{
    switch (gap) {
    case PRIVILEGE_LACKS_NAMESPACE:
        return "the job's namespace in privileged_namespaces";
    case PRIVILEGE_LACKS_BOTH:
        return "allow_privileged with the job's namespace in privileged_namespaces";
    default:
        return "allow_privileged";
    }
}
