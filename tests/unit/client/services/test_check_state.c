/* SPDX-License-Identifier: Apache-2.0 */
/* Tests each event in each state of a check. */
#include "client/services/check_state.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define BOTH CHECK_INHERITED_DOUBTED

static const struct state_row {
    enum check_state state;
    bool is_inherited, doubts_catalog;
    /* The columns are the events RESULT, INHERIT, ADD, DISCARD and DOUBT. */
    enum check_state next[5];
} rows[] = {
    { CHECK_AWAITED,
      false,
      false,
      { CHECK_CURRENT, CHECK_INHERITED, CHECK_ADDED, CHECK_AWAITED, CHECK_DOUBTED } },
    { CHECK_CURRENT,
      false,
      false,
      { CHECK_CURRENT, CHECK_INHERITED, CHECK_ADDED, CHECK_AWAITED, CHECK_DOUBTED } },
    { CHECK_INHERITED,
      true,
      false,
      { CHECK_CURRENT, CHECK_INHERITED, CHECK_ADDED, CHECK_AWAITED, BOTH } },
    { CHECK_DOUBTED,
      false,
      true,
      { CHECK_CURRENT, BOTH, CHECK_ADDED, CHECK_DOUBTED, CHECK_DOUBTED } },
    { BOTH, true, true, { CHECK_CURRENT, BOTH, CHECK_ADDED, CHECK_DOUBTED, BOTH } },
    { CHECK_ADDED,
      false,
      true,
      { CHECK_CURRENT, CHECK_ADDED, CHECK_ADDED, CHECK_ADDED, CHECK_ADDED } },
};

static_assert(sizeof rows / sizeof *rows == CHECK_STATE_COUNT, "Add a row.");
static_assert(sizeof rows->next / sizeof *rows->next == CHECK_EVENT_COUNT,
              "Add a column.");

static void each_transition_follows_the_table(void **unused)
{
    (void)unused;
    for (enum check_state state = 0; state < CHECK_STATE_COUNT; state++) {
        const struct state_row *row = &rows[state];

        assert_int_equal(row->state, state); /* The client saves these numbers. */
        assert_int_equal(check_state_is_inherited(state), row->is_inherited);
        assert_int_equal(check_state_doubts_catalog(state), row->doubts_catalog);
        for (enum check_event event = 0; event < CHECK_EVENT_COUNT; event++)
            if (check_state_get_next(state, event) != row->next[event])
                fail_msg("The event %d in the state %d has a wrong result.", event,
                         state);
    }
}

static void only_a_result_ends_a_doubt(void **unused)
{
    (void)unused;
    for (enum check_state state = 0; state < CHECK_STATE_COUNT; state++) {
        for (enum check_event event = 0; event < CHECK_EVENT_COUNT; event++) {
            enum check_state next = check_state_get_next(state, event);

            assert_int_equal(next == CHECK_CURRENT, event == CHECK_ON_RESULT);
            if (event != CHECK_ON_RESULT && check_state_doubts_catalog(state))
                assert_true(check_state_doubts_catalog(next));
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_transition_follows_the_table),
        cmocka_unit_test(only_a_result_ends_a_doubt),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
