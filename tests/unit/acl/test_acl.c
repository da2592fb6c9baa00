/* SPDX-License-Identifier: Apache-2.0 */
/* Tests ACL policies: the access that they grant, their JSON form, and the errors of
 * invalid ones. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "acl/acl.h"

static const char *const ns_names[] = {
#define N(id, text, ...) text,
#include "acl/capabilities.tbl.h"
};
static const char *const var_names[] = {
#define V(id, text) text,
#include "acl/capabilities.tbl.h"
};
static const char *const pool_names[] = {
#define P(id, text, ...) text,
#include "acl/capabilities.tbl.h"
};
static const char *const volume_names[] = {
#define H(id, text, ...) text,
#include "acl/capabilities.tbl.h"
};

static unsigned name_index(const char *const *v, size_t count, const char *text)
{
    for (unsigned i = 0; i < count; i++)
        if (!strcmp(v[i], text))
            return i;
    fail_msg("unknown capability %s", text);
    return 0;
}

static const struct acl *acl_from_policies(struct nm_arena *arena,
                                           const char *const *texts, size_t count)
{
    const struct acl_policy **v = NM_GET_N(arena, count, const struct acl_policy *);
    struct nm_error error = { 0 };

    for (size_t i = 0; i < count; i++) {
        struct acl_policy *policy;

        if (acl_policy_parse(texts[i], true, arena, &policy, &error) < 0)
            fail_msg("%s: %s", texts[i], error.what);
        v[i] = policy;
    }
    return acl_new(v, count, arena);
}

static bool acl_answer(const struct acl *acl, const char *kind, const char *name,
                       const char *path, const char *op)
{
    if (!strcmp(kind, "namespace"))
        return acl_allows_namespace(
            acl, name, ACL_BIT(name_index(ns_names, NM_COUNT(ns_names), op)));
    if (!strcmp(kind, "namespace-any"))
        return acl_has_namespace(acl, name);
    if (!strcmp(kind, "variable"))
        return acl_allows_variable(acl, name, path,
                                   name_index(var_names, NM_COUNT(var_names), op));
    if (!strcmp(kind, "node_pool"))
        return acl_allows_pool(acl, name,
                               name_index(pool_names, NM_COUNT(pool_names), op));
    assert_string_equal(kind, "host_volume");
    return acl_allows_volume(acl, name,
                             name_index(volume_names, NM_COUNT(volume_names), op));
}

static void answers_match_recorded_ones(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_fclosep) FILE *file = fopen(NM_TEST_DIR "/questions.txt", "re");
    char line[2000], kind[40], name[200], path[200], op[60], answer[8];
    const struct acl *acl = NULL;
    int asked = 0, wrong = 0;

    (void)state;
    assert_non_null(file);
    while (fgets(line, sizeof line, file)) {
        const char *text = line + 2;

        if (*line == '#')
            continue;
        if (*line == '=') {
            acl = acl_from_policies(arena, &text, 1);
            continue;
        }
        assert_int_equal(
            sscanf(line, "%39s %199s %199s %59s %7s", kind, name, path, op, answer), 5);
        asked++;
        if (!strcmp(name, "\"\""))
            *name = '\0';
        if (acl_answer(acl, kind, name, path, op) != !strcmp(answer, "yes")) {
            print_error("%s", line);
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
    assert_true(asked > 390);
}

static void policies_of_a_token_are_merged(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *const two[] = {
        "namespace \"a\" { policy = \"read\" } node { policy = \"read\" } quota { policy "
        "= \"write\" }",
        "namespace \"a\" { capabilities = [\"submit-job\"] } namespace \"b\" { policy = "
        "\"write\" }\n"
        "node { policy = \"write\" } quota { policy = \"deny\" } operator { policy = "
        "\"read\" }",
        "{\"namespace\": {\"b\": {\"policy\": \"deny\"}}, \"plugin\": {\"policy\": "
        "\"list\"}}",
    };
    const struct acl *acl = acl_from_policies(arena, two, 3);

    (void)state;
    assert_true(acl_allows_namespace(acl, "a", ACL_BIT(ACL_NS_READ_JOB)));
    assert_true(acl_allows_namespace(acl, "a", ACL_BIT(ACL_NS_SUBMIT_JOB)));
    assert_false(acl_allows_namespace(acl, "a", ACL_BIT(ACL_NS_READ_FS)));
    assert_false(acl_has_namespace(acl, "b"));
    assert_true(acl_allows_namespace(acl, "*", ACL_BIT(ACL_NS_SUBMIT_JOB)));
    assert_false(acl_allows_namespace(acl, "*", ACL_BIT(ACL_NS_READ_FS)));
    assert_true(acl_allows_area(acl, ACL_NODE, ACL_WRITE));
    assert_false(acl_allows_area(acl, ACL_QUOTA, ACL_READ));
    assert_false(acl_allows_area(acl, ACL_AGENT, ACL_READ));
    assert_true(acl_allows_in_area(acl, ACL_OPERATOR, ACL_BIT(ACL_OP_KEYRING_READ)));
    assert_false(acl_allows_in_area(acl, ACL_OPERATOR, ACL_BIT(ACL_OP_KEYRING_ROTATE)));
    assert_true(acl_allows_area(acl, ACL_PLUGIN, ACL_LIST));
    assert_false(acl_allows_area(acl, ACL_PLUGIN, ACL_READ));
    assert_true(acl_allows_area(acl_management, ACL_AGENT, ACL_WRITE) &&
                acl_is_management(acl_management));
}

static void any_variable_needs_the_capability(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *const rules[] = {
        "namespace \"a\" { variables { path \"x/*\" { capabilities = [\"write\"] } } }",
        "namespace \"b\" { variables { path \"x/*\" { capabilities = [\"read\"] } } }",
    };
    const struct acl *acl = acl_from_policies(arena, rules, NM_COUNT(rules));

    (void)state;
    assert_true(acl_allows_any_variable(acl, "a", ACL_VAR_WRITE));
    assert_true(acl_allows_any_variable(acl, "*", ACL_VAR_WRITE));
    assert_false(acl_allows_any_variable(acl, "b", ACL_VAR_WRITE));
    assert_false(acl_allows_any_variable(acl, "*", ACL_VAR_DESTROY));
    assert_true(acl_has_variables(acl, "b"));
}

static void policy_has_the_json_form_of_nomad(void **state)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct nm_buf buffer = { 0 };
    struct acl_policy *policy;

    (void)state;
    assert_int_equal(
        acl_policy_parse(
            "namespace \"default\" {\n  policy = \"read\"\n}\nnode {\n  policy = "
            "\"read\"\n}\n",
            true, arena, &policy, NM_UNREAD),
        0);
    nm_value_to_json(acl_policy_to_value(policy, arena), &buffer);
    assert_string_equal(nm_buf_cstr(&buffer),
                        "{\"Agent\":null,\"ExtraKeysHCL\":null,\"HostVolumes\":null,"
                        "\"Namespaces\":[{\"Capabilities\":["
                        "\"list-jobs\",\"parse-job\",\"read-job\",\"csi-list-volume\","
                        "\"csi-read-volume\",\"read-job-"
                        "scaling\",\"list-scaling-policies\",\"read-scaling-policy\","
                        "\"host-volume-read\"],\"Name\":"
                        "\"default\",\"Policy\":\"read\",\"Variables\":null}],\"Node\":{"
                        "\"Policy\":\"read\"},\"NodePools\""
                        ":null,\"Operator\":null,\"Plugin\":null,\"Quota\":null,\"Raw\":"
                        "\"namespace \\\"default\\\" {\\n  "
                        "policy = \\\"read\\\"\\n}\\nnode {\\n  policy = "
                        "\\\"read\\\"\\n}\\n\",\"Sentinel\":null}");
    nm_buf_done(&buffer);
}

static void invalid_policy_is_rejected(void **state)
{
    static const struct {
        const char *text, *what;
        bool anyway; /* accepted if the policy is only read, not stored */
    } t[] = {
        { "namespace \"x\" {",
          "Failed to parse ACL Policy: At 1:17: object expected closing RBRACE got: EOF",
          false },
        { "x", "At 1:3: key 'x' expected start of object ('{') or assignment ('=')",
          false },
        { "x\n", "At 2:1: key 'x' expected start of object", false },
        { "x \"y\" z", "At 1:9: key 'x \"y\" z' expected start of object", false },
        { "node { policy }", "At 1:15: key 'policy' expected start of object", false },
        { "x ]", "At 1:3: expected: IDENT | STRING | ASSIGN | LBRACE got: RBRACK",
          false },
        { "nonsense \"x\" { policy = \"read\" }", "Invalid policy: nonsense", false },
        { "namespace \"x\" { policy = \"zz\" }",
          "Invalid namespace policy: &acl.NamespacePolicy{Name:\"x\", Policy:\"zz\", "
          "Capabilities:[]string(nil), Variables:(*acl.VariablesPolicy)(nil)}",
          false },
        { "namespace \"x\" { capabilities = [\"fly\"] }",
          "Invalid namespace capability 'fly': &acl.NamespacePolicy{Name:\"x\", "
          "Policy:\"\", "
          "Capabilities:[]string{\"fly\"}, Variables:(*acl.VariablesPolicy)(nil)}",
          false },
        { "namespace \"a b\" { policy = \"read\" }",
          "Invalid namespace name: &acl.NamespacePolicy{Name:\"a b\"", false },
        { "namespace \"x\" { variables { path \"/a\" { capabilities = [\"read\"] } } }",
          "Invalid variable path \"/a\"", false },
        { "node { policy = \"list\" }",
          "Invalid node policy: &acl.NodePolicy{Policy:\"list\"}", false },
        { "node_pool \"a\" { policy = \"x\" }", "Invalid node pool policy 'x' for 'a'",
          false },
        { "namespace { policy = \"read\" }",
          "Invalid namespace name: &acl.NamespacePolicy{Name:\"\"", false },
        { "namespace \"x\" { policy = 1 }", "Policy:\"1\"", false },
        { "node { policy = \"read\" } nods { policy = \"read\" }",
          "Invalid or duplicate policy keys: nods", true },
        { "node { policy = \"read\" }\nnode { policy = \"write\" }",
          "Invalid or duplicate policy keys: node", true },
        { "namespace \"x\" { variables { pth \"a\" { capabilities = [\"read\"] } } }",
          "Invalid variable policy: no variable paths in namespace x", true },
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (size_t i = 0; i < NM_COUNT(t); i++) {
        struct nm_error error = { 0 };
        struct acl_policy *policy;

        assert_int_equal(acl_policy_parse(t[i].text, true, arena, &policy, &error),
                         -EINVAL);
        if (!strstr(error.what, t[i].what))
            fail_msg("%s: %s", t[i].text, error.what);
        assert_int_equal(acl_policy_parse(t[i].text, false, arena, &policy, &error),
                         t[i].anyway ? 0 : -EINVAL);
    }
}

static void unknown_caller_has_no_rights(void **state)
{
    const struct acl_need *need = acl_need_find("ANYTHING");

    (void)state;
    assert_non_null(need);
    assert_false(acl_meets_need(acl_nothing, need, "default"));
    assert_true(acl_meets_need(acl_management, need, "default"));
}

/* For tasks that can see the files of their node, `alloc-exec` alone does not suffice. */
static void exec_on_the_node_needs_both_capabilities(void **state)
{
    static const struct {
        const char *caps;
        bool exec, node_exec;
    } rows[] = {
        { "\"alloc-exec\"", true, false },
        { "\"alloc-node-exec\"", false, false },
        { "\"alloc-exec\", \"alloc-node-exec\"", true, true },
    };
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    (void)state;
    for (size_t i = 0; i < NM_COUNT(rows); i++) {
        _cleanup_free_ char *text =
            nm_asprintf("namespace \"default\" { capabilities = [%s] }", rows[i].caps);
        struct acl_policy *policy;
        const struct acl *acl;

        assert_int_equal(acl_policy_parse(text, true, arena, &policy, NM_UNREAD), 0);
        acl = acl_new((const struct acl_policy **)&policy, 1, arena);
        assert_int_equal(acl_meets_need(acl, acl_need_find("ALLOC_EXEC"), "default"),
                         rows[i].exec);
        assert_int_equal(acl_meets_need(acl, acl_need_find("ALLOC_NODE_EXEC"), "default"),
                         rows[i].node_exec);
        assert_false(acl_meets_need(acl, acl_need_find("ALLOC_NODE_EXEC"), "other"));
    }
    assert_true(
        acl_meets_need(acl_management, acl_need_find("ALLOC_NODE_EXEC"), "default"));
}

/* All capabilities that the tables of methods and routes name exist. */
static void all_used_capabilities_exist(void **state)
{
    static const char *const names[] = {
#define M(id, name, req, resp, mode, cap, ...) #cap,
#include "rpc/methods.tbl.h"
#undef M
#define A(handler, need) #need,
#define L A
#include "api/access.tbl.h"
#undef L
#undef A
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(names); i++)
        if (!acl_need_find(names[i]))
            fail_msg("unknown capability %s", names[i]);
    assert_true(acl_meets_need(acl_management, acl_need_find("SUBMIT_JOB"), "x"));
    assert_true(acl_meets_need(acl_management, acl_need_find("MANAGEMENT"), NULL));
}

/* Listing scaling policies requires the capability for it, or both capabilities for
 * reading jobs. */
static void some_requests_need_one_of_several_capabilities(void **state)
{
    static const struct {
        const char *caps;
        bool met;
    } cases[] = {
        { "\"list-scaling-policies\"", true },
        { "\"list-jobs\", \"read-job\"", true },
        { "\"read-job\"", false },
        { "\"list-jobs\"", false },
    };

    (void)state;
    for (size_t i = 0; i < NM_COUNT(cases); i++) {
        _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
        const char *text = nm_arena_printf(
            arena, "namespace \"a\" { capabilities = [%s] }", cases[i].caps);
        const struct acl *acl = acl_from_policies(arena, &text, 1);

        assert_int_equal(acl_meets_need(acl, acl_need_find("LIST_SCALING"), "a"),
                         cases[i].met);
        assert_int_equal(acl_meets_need(acl, acl_need_find("LIST_SCALING"), "*"),
                         cases[i].met);
        assert_false(acl_meets_need(acl, acl_need_find("LIST_SCALING"), "b"));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(answers_match_recorded_ones),
        cmocka_unit_test(policies_of_a_token_are_merged),
        cmocka_unit_test(any_variable_needs_the_capability),
        cmocka_unit_test(policy_has_the_json_form_of_nomad),
        cmocka_unit_test(invalid_policy_is_rejected),
        cmocka_unit_test(all_used_capabilities_exist),
        cmocka_unit_test(exec_on_the_node_needs_both_capabilities),
        cmocka_unit_test(some_requests_need_one_of_several_capabilities),
        cmocka_unit_test(unknown_caller_has_no_rights),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
