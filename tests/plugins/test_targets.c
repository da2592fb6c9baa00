/* SPDX-License-Identifier: Apache-2.0 */
/* Tests which mounts of a container the probe of an update replaces with substitutes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "common/engine/targets.h"

const struct nomad_plugin nomad_plugin = { .name = "engine" };

/* /proc counts as a remote mount, because its links lead to the mounts of tasks. */
static void source_that_can_hang_is_not_looked_up(void **state)
{
    const struct nomad_task task = { .alloc_id = "allocation" };
    json_auto_t *substitutes = json_object();
    json_auto_t *targets = json_object();
    json_auto_t *binds = json_object();

    (void)state;
    binds_add(binds, "/dev", "/local", false);
    binds_add(binds, "/proc/self/root/dev", "/remote", false);
    substitutes_add_binds(&task, substitutes, targets, binds);
    assert_true(json_is_true(json_object_get(substitutes, "/local")));
    assert_null(json_object_get(substitutes, "/remote"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(source_that_can_hang_is_not_looked_up),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
