/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the JSON of scaling policies, which are a part of jobs. */
#include <stdint.h>

#include "hcl/hcl.h"
#include "nomad/autoscaler.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct nm_arena *arena = nm_arena_new();
    struct nm_value *value = NULL;
    struct nm_error error = { 0 };
    struct nomad_scale_policy plan;

    if (nm_value_from_json(arena, (const char *)data, size, &value, &error) == 0) {
        for (int scaled = HCL_SCALED_GROUP; scaled <= HCL_SCALED_MACHINES; scaled++)
            (void)hcl_scaling_policy_explain(value, (enum hcl_scaled)scaled, arena);
        if (hcl_scaling_policy_read(value, arena, &plan, &error) < 0) {
            if (!error.what[0])
                abort();
        } else {
            for (uint32_t i = 0; i < plan.check_count; i++)
                if (!plan.checks[i]->name || !plan.checks[i]->source ||
                    !plan.checks[i]->query || !plan.checks[i]->strategy ||
                    !plan.checks[i]->group || plan.checks[i]->window_ns < 0)
                    abort();
            if (plan.interval_ns < NM_SECOND)
                abort();
        }
    }
    nm_arena_free(arena);
    return 0;
}
