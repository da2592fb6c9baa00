/* SPDX-License-Identifier: Apache-2.0 */
/* The forms of a task's user. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/base.h"
#include "common/text/task_user.h"

#define ZEROS_30 "000000000000000000000000000000"

static void texts_have_one_meaning(void **state)
{
    static const struct {
        const char *text, *name; /* name "": the text is invalid */
        int64_t uid, gid;
        bool is_number, is_root;
    } cases[] = {
        { "root", "root", -1, -1, false, true },
        { "root:7", "root", -1, 7, false, true },
        { "root:staff", "root", -1, -1, false, true },
        { "root:", "root", -1, -1, false, true },
        { "0", "0", 0, -1, true, false },
        { "0:0", "0", 0, 0, true, true },
        { "0:staff", "0", 0, -1, true, true },
        { "-0:+7", "-0", 0, 7, true, true },
        { "+010:010", "+010", 10, 10, true, false },
        { ZEROS_30 "0:7", ZEROS_30 "0", 0, 7, true, true },
        { ZEROS_30 "00:7", ZEROS_30 "00", -1, 7, true, false },
        { "4294967294:4294967294", "4294967294", 4294967294, 4294967294, true, false },
        { "4294967295:7", "4294967295", -1, 7, true, false },
        { "4294967296:7", "4294967296", -1, 7, true, false },
        { "18446744073709551616:7", "18446744073709551616", -1, 7, true, false },
        { "-4294967296:7", "-4294967296", -1, 7, true, false },
        { "-1:7", "-1", -1, 7, true, false },
        { "0x0:0x0", "0x0", -1, -1, false, false },
        { " 0: 0", " 0", -1, -1, false, false },
        { "0 :0 ", "0 ", -1, -1, false, false },
        { "+:-", "+", -1, -1, false, false },
        { "+-0:7", "+-0", -1, 7, false, false },
        { "root\n", "root\n", -1, -1, false, false },
        { "${USER}:7", "${USER}", -1, 7, false, false },
        { "", "", -1, -1, false, false },
        { ":", "", -1, -1, false, false },
        { ":0", "", -1, -1, false, false },
        { "0:0:7", "", -1, -1, false, false },
        { "0:-1", "", -1, -1, false, false },
        { "0:4294967295", "", -1, -1, false, false },
        { "0:4294967296", "", -1, -1, false, false },
        { "0:" ZEROS_30 "00", "", -1, -1, false, false },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        struct task_user user;
        struct passwd entry;
        char buffer[16384];
        bool is_valid = task_user_parse(cases[i].text, &user);
        bool is_root =
            task_user_find(&user, &entry, buffer, sizeof buffer) && entry.pw_uid == 0;

        if (is_valid != (*cases[i].name != 0) || !nm_streq(user.name, cases[i].name) ||
            user.uid != cases[i].uid || user.gid != cases[i].gid ||
            user.is_number != cases[i].is_number || is_root != cases[i].is_root)
            fail_msg("wrong result for \"%s\"", cases[i].text);
    }
}

static void long_names_are_not_shortened(void **state)
{
    struct task_user user;
    char text[sizeof user.name + sizeof ":7"];

    (void)state;
    memset(text, 'a', sizeof user.name);
    strcpy(text + sizeof user.name, ":7");
    assert_false(task_user_parse(text, &user));
    assert_true(task_user_parse(text + 1, &user));
    assert_int_equal(strlen(user.name), sizeof user.name - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(texts_have_one_meaning),
        cmocka_unit_test(long_names_are_not_shortened),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
