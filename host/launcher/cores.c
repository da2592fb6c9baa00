/* SPDX-License-Identifier: Apache-2.0 */
/* The operation CORES: reserves processors for containers, which are not in the control
 * groups of the supervisors. */
#include <unistd.h>

#include "launcher/serve.h"

int op_cores(struct launcher_state *l, const struct op_request *a, struct nm_error *e)
{
    const char *cpus = a->v[0];
    int code;

    if (cpus[strspn(cpus, "0123456789,-")])
        return nm_fail(e, -EINVAL, "'%s' is not a list of processors", cpus);
    code = cores_reserve_for_containers(CGROUP_MOUNT, getpid(), cpus, &l->reserved_cores);
    return code < 0 ? nm_fail(e, code, "cannot reserve the processors '%s': %s", cpus,
                              nm_code_text(code))
                    : 0;
}
