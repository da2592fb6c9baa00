/* SPDX-License-Identifier: Apache-2.0 */
/* Tests that a sender of random names does not block the DNS lookups of others. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <uv.h>

/* No time passes, and each request runs at once, without a thread. */
#define uv_hrtime() 0
#define uv_thread_create(thread, run, arg) (run(arg), 0)
#define uv_thread_join(thread) (void)(thread)
#include "controller-dns/answer.c"
#include "controller-dns/index.c"
#include "controller-dns/lookup.c"
#include "mock_host.h"

struct counted_waiter {
    struct lookup_waiter waiter;
    unsigned successes;
};

static int api_on_request(const struct nomad_session *session,
                          const struct nomad_http_request *request,
                          struct nomad_http_response *response)
{
    (void)session;
    (void)request;
    response->status = 200;
    nomad_mock_body(response, "[]");
    return 0;
}

static void waiter_on_result(struct lookup_waiter *waiter,
                             const struct lookup_result *result)
{
    ((struct counted_waiter *)waiter)->successes += result->code == DNS_OK;
}

static void new_name_ask(struct lookup_cache *cache, struct counted_waiter *counted)
{
    static unsigned serial;
    struct dns_place place = { .namespace = "default" };

    snprintf(place.service, sizeof place.service, "name%u", serial++);
    counted->waiter.done = waiter_on_result;
    lookup_service(cache, &place, &counted->waiter);
}

static void random_names_do_not_block_another_sender(void **state)
{
    static struct counted_waiter flood[WAITERS_MAX], other = { .waiter.sender = 1 };
    const struct nomad_plugin plugin = { .size = sizeof plugin, .name = "dns" };
    const struct nomad_session session = { .api = api_on_request };
    struct nomad_mock *mock = nomad_mock_new(&plugin, NULL);
    uv_loop_t *loop = uv_default_loop();
    struct lookup_cache *cache =
        lookup_cache_new(loop, nomad_mock_instance(mock), &session, "");

    (void)state;
    for (unsigned round = 1; round <= 3; round++) {
        for (size_t i = 0; i < WAITERS_MAX; i++)
            new_name_ask(cache, &flood[i]);
        new_name_ask(cache, &other);
        cache_on_wakeup(&cache->wakeup); /* ends the running requests */
        cache_on_wakeup(&cache->wakeup);
        assert_int_equal(other.successes, round);
        assert_true(cache->entry_count <= ENTRIES_MAX);
        while (cache->waiter_count)
            cache_on_wakeup(&cache->wakeup);
    }
    lookup_cache_close(cache);
    uv_run(loop, UV_RUN_DEFAULT);
    uv_loop_close(loop);
    nomad_mock_free(mock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(random_names_do_not_block_another_sender),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
