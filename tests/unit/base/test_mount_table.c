/* SPDX-License-Identifier: Apache-2.0 */
/* The reader of the mount table. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/base.h"
#include "base/mount_table.h"

static void names_of_folders_cannot_imitate_fields(void **state)
{
    char text[] =
        "1 0 8:1 /a\tb\\040-\\040nfs /c\\012\\134040 rw shared:1 - ext4 /dev/x rw\n"
        "2 1 truncated\n"
        "3 1 0:5 / /d\\ rw - tmpfs  rw\n";
    _cleanup_(nm_mount_table_done) struct nm_mount_table table = {
        .file = fmemopen(text, strlen(text), "r")
    };
    struct nm_mount_row mount;

    (void)state;
    assert_true(nm_mount_table_next(&table, &mount));
    assert_string_equal(mount.device, "8:1");
    assert_string_equal(mount.root, "/a\tb - nfs");
    assert_string_equal(mount.point, "/c\n\\040");
    assert_string_equal(mount.type, "ext4");
    assert_string_equal(mount.source, "/dev/x");
    assert_true(nm_mount_table_next(&table, &mount));
    assert_string_equal(mount.point, "/d\\");
    assert_string_equal(mount.source, "");
    assert_false(nm_mount_table_next(&table, &mount));
}

static void table_of_this_process_has_proc(void **state)
{
    _cleanup_(nm_mount_table_done) struct nm_mount_table table = nm_mount_table_open();
    bool has_proc = false;

    (void)state;
    for (struct nm_mount_row mount; nm_mount_table_next(&table, &mount);)
        has_proc |= nm_streq(mount.point, "/proc") && nm_streq(mount.type, "proc");
    assert_true(has_proc);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_of_folders_cannot_imitate_fields),
        cmocka_unit_test(table_of_this_process_has_proc),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
