/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the log plugins whose tasks share one connection. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <errno.h>
#include <pthread.h>
#include <time.h>

#include "mock_host.h"
#include "nomad/logs.h"

extern const struct nomad_plugin nomad_plugin;

/* Sets the clock back, so that a wait of up to 30 seconds has already expired. */
int __real_clock_gettime(clockid_t clock, struct timespec *now);
int __wrap_clock_gettime(clockid_t clock, struct timespec *now);
int __wrap_clock_gettime(clockid_t clock, struct timespec *now)
{
    int code = __real_clock_gettime(clock, now);

    now->tv_sec -= 30;
    return code;
}

/* The host restarts a plugin whose batch takes a minute. */
static void batch_does_not_wait_for_all_other_tasks(void **state)
{
    const struct nomad_logs *logs = nomad_plugin.ops;
    struct nomad_plugin unconfigured = nomad_plugin;
    struct nomad_instance *instance;
    struct nomad_mock *mock;
    pthread_mutex_t *lock;

    (void)state;
    unconfigured.init = NULL;
    unconfigured.fini = NULL;
    mock = nomad_mock_new(&unconfigured, NULL);
    instance = nomad_mock_instance(mock);
    lock = instance->state; /* the first member */
    pthread_mutex_init(lock, NULL);
    pthread_mutex_lock(lock);
    assert_int_equal(logs->send(instance, NULL, NULL), -EAGAIN);
    pthread_mutex_unlock(lock);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(batch_does_not_wait_for_all_other_tasks),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
