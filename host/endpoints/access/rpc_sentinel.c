/* SPDX-License-Identifier: Apache-2.0 */
/* Implements the RPC methods Sentinel.* for the stored policies that accept or reject
 * jobs and volumes.
 *
 *   apply    -> the plugin of the policy's language checks the text -> log entry
 *   a job is registered, planned, scaled or reverted, or a volume is created
 *            -> access/policy.c asks the plugin about each policy
 *            -> the enforcement level decides what a failed policy means:
 *
 *               advisory         a warning
 *               soft-mandatory   an error; a warning with -policy-override
 *               hard-mandatory   an error */
#include "endpoints/access/sentinel.h"
#include "base/text/strings.h"

#define POLICY_MAX (1 << 20) /* bytes in the text of a policy */
#define POLICIES_MAX 100     /* each one is evaluated for each job */

/* ---- reads ------------------------------------------------------------------------- */
static void sentinel_watch_list(struct srv_call *c, struct store_watch *w)
{
    (void)c;
    store_watch_table(w, STORE_SENTINEL_POLICIES);
}

static void sentinel_add_to_list(struct srv_page *p, const void *row)
{
    struct nm_sentinel_policy_list_response *r = p->c->resp;
    const struct nm_sentinel_policy *x = srv_keep(p->c, row);
    struct nm_sentinel_policy_list_stub *s =
        NM_NEW(p->c->a, nm_sentinel_policy_list_stub);

    s->name = x->name;
    s->description = x->description;
    s->scope = x->scope;
    s->enforcement_level = x->enforcement_level;
    s->hash = x->hash;
    s->create_index = x->create_index;
    s->modify_index = x->modify_index;
    nm_list_push(p->c->a, &r->policies, s);
}

static int sentinel_run_list(struct srv_call *c, struct nm_error *e)
{
    struct nm_sentinel_policy_list_response *r = c->resp;
    struct srv_page p = {
        .c = c,
        .it = store_sentinel_policies(srv_store(c), c->q->prefix),
        .schema = &nm_sentinel_policy_schema,
        .add = sentinel_add_to_list,
    };

    r->policies = (nm_list){ 0, NM_GET_N(c->a, 1, void *) };
    srv_set_index_from_one(c, STORE_SENTINEL_POLICIES);
    return srv_page_run(&p, e);
}

static void sentinel_list(struct srv_call *c)
{
    struct nm_sentinel_policy_list_response *r = c->resp;

    srv_read(c, &r->meta, sentinel_watch_list, sentinel_run_list);
}

static void sentinel_watch_get(struct srv_call *c, struct store_watch *w)
{
    const struct nm_sentinel_policy_specific_request *in = c->req;

    store_watch_key(w, STORE_BY_SENTINEL_POLICIES, in->name, NULL);
}

static int sentinel_run_get(struct srv_call *c, struct nm_error *e)
{
    const struct nm_sentinel_policy_specific_request *in = c->req;
    struct nm_single_sentinel_policy_response *r = c->resp;

    (void)e;
    r->policy = srv_keep(c, store_sentinel_policy(srv_store(c), in->name));
    if (r->policy)
        srv_set_index(c, r->policy->modify_index);
    else
        srv_set_index_from_one(c, STORE_SENTINEL_POLICIES);
    return 0;
}

static void sentinel_get(struct srv_call *c)
{
    struct nm_single_sentinel_policy_response *r = c->resp;

    srv_read(c, &r->meta, sentinel_watch_get, sentinel_run_get);
}

/* ---- writes ------------------------------------------------------------------------ */
/* Maps each RPC method to the scope of the policies that check its requests. */
static const struct {
    enum rpc_method_id id;
    const char *scope;
} scopes[] = {
    { RPC_job_register, "submit-job" },
    { RPC_job_plan, "submit-job" },
    { RPC_job_scale, "submit-job" },
    { RPC_job_revert, "submit-job" },
    { RPC_host_volume_create, "submit-host-volume" },
    { RPC_host_volume_register, "submit-host-volume" },
    { RPC_csi_volume_create, "submit-csi-volume" },
    { RPC_csi_volume_register, "submit-csi-volume" },
};

static bool scope_exists(const char *scope)
{
    for (size_t i = 0; i < NM_COUNT(scopes); i++)
        if (nm_streq(scope, scopes[i].scope))
            return true;
    return false;
}

static int sentinel_validate(struct srv_call *c, const struct nm_sentinel_policy *p,
                             struct nm_error *e)
{
    static const char *const levels[] = { "advisory", "soft-mandatory",
                                          "hard-mandatory" };
    struct store_iter it = store_sentinel_policies(srv_store(c), NULL);
    size_t n = 0;

    if (!nm_name_is_valid(nm_s(p->name), "-_"))
        return nm_fail_http(
            e, 400, "invalid name '%s': use 1 to 128 letters, digits, '-' and '_'",
            nm_s(p->name));
    if (!scope_exists(p->scope))
        return nm_fail_http(e, 400,
                            "invalid scope '%s': use submit-job, submit-host-volume or "
                            "submit-csi-volume",
                            nm_s(p->scope));
    if (!nm_is_one_of(p->enforcement_level, levels, NM_COUNT(levels)))
        return nm_fail_http(e, 400,
                            "invalid enforcement level '%s': use advisory, "
                            "soft-mandatory or hard-mandatory",
                            nm_s(p->enforcement_level));
    if (strlen(nm_s(p->policy)) > POLICY_MAX)
        return nm_fail_http(e, 400, "the policy is larger than 1 MiB");
    while (store_next(&it))
        n++;
    if (n >= POLICIES_MAX && !store_sentinel_policy(srv_store(c), p->name))
        return nm_fail_http(e, 400, "there are already %d policies: combine some of them",
                            POLICIES_MAX);
    return 0;
}

static const nm_list *request_get_csi_volumes(const struct srv_call *c)
{
    if (c->rpc->method->id == RPC_csi_volume_create)
        return &((const struct nm_csi_volume_create_request *)c->req)->volumes;
    return &((const struct nm_csi_volume_register_request *)c->req)->volumes;
}

int sentinel_check_request(struct srv_call *c, struct nm_error *e)
{
    const struct nm_sentinel_policy_upsert_request *in = c->req;
    enum rpc_method_id id = c->rpc->method->id;

    if ((id == RPC_csi_volume_create || id == RPC_csi_volume_register) &&
        request_get_csi_volumes(c)->n > 1)
        return nm_fail_http(
            e, 400,
            "policies check each volume separately: send only one volume per request");
    if (id != RPC_sentinel_upsert)
        return 0;
    if (in->policies.n == 0)
        return nm_fail_http(e, 400, "must specify at least one policy");
    for (uint32_t i = 0; i < in->policies.n; i++)
        if (sentinel_validate(c, in->policies.v[i], e) < 0)
            return -EINVAL;
    return 0;
}

static void sentinel_upsert(struct srv_call *c)
{
    const struct nm_sentinel_policy_upsert_request *in = c->req;
    struct nm_sentinel_policy_upsert_request *req =
        NM_COPY(c->a, nm_sentinel_policy_upsert_request, in);
    struct nm_error e = { 0 };

    if (sentinel_check_request(c, &e) < 0) {
        srv_fail(c, &e);
        return;
    }
    for (uint32_t i = 0; i < req->policies.n; i++) {
        struct nm_sentinel_policy *p = req->policies.v[i];
        nomad_strings all = { 0 };

        nm_strings_push(c->a, &all, p->name);
        nm_strings_push(c->a, &all, nm_s(p->description));
        nm_strings_push(c->a, &all, p->scope);
        nm_strings_push(c->a, &all, p->enforcement_level);
        nm_strings_push(c->a, &all, nm_s(p->policy));
        p->hash = srv_hash_texts(c->a, &all);
    }
    srv_propose(c, FSM_sentinel_upsert, req, srv_reply_index);
}

static void sentinel_delete(struct srv_call *c)
{
    const struct nm_sentinel_policy_delete_request *in = c->req;

    if (in->names.n == 0)
        srv_fail_http(c, 400, "must specify at least one policy to delete");
    else
        srv_propose(c, FSM_sentinel_delete, in, srv_reply_index);
}

/* ---- evaluation -------------------------------------------------------------------- */
nm_list sentinel_find_policies(struct srv_call *c)
{
    enum rpc_method_id id = c->rpc->method->id;
    struct store_iter it = store_sentinel_policies(srv_store(c), NULL);
    const struct nm_sentinel_policy *p;
    const char *scope = NULL;
    nm_list l = { 0 };

    if (id == RPC_sentinel_upsert)
        return ((const struct nm_sentinel_policy_upsert_request *)c->req)->policies;
    for (size_t i = 0; i < NM_COUNT(scopes); i++)
        if (id == scopes[i].id)
            scope = scopes[i].scope;
    while (scope && (p = store_next(&it)) != NULL)
        if (nm_streq(p->scope, scope))
            nm_list_push(c->a, &l, srv_keep(c, p));
    return l;
}

/* Returns the job that the request would store, or NULL if the method will reject it. */
static const struct nm_job *request_get_new_job(struct srv_call *c)
{
    enum rpc_method_id id = c->rpc->method->id;
    const struct nm_job_scale_request *scale = c->req;
    const struct nm_job_revert_request *revert = c->req;
    const struct nm_job *old;
    struct nm_task_group *g;
    struct nm_job *j;

    if (id == RPC_job_revert)
        return store_job_version(srv_store(c), srv_ns(c), revert->job_id,
                                 revert->job_version);
    if (id == RPC_job_scale) {
        old = store_job(srv_store(c), srv_ns(c), scale->job_id);
        j = old ? NM_COPY(c->a, nm_job, old) : NULL;
        g = j ? (struct nm_task_group *)(uintptr_t)sched_group(
                    j, nm_s(nm_map_value(&scale->target, "Group")))
              : NULL;
        if (g && NM_HAS(nm_job_scale_request, scale, count))
            g->count = scale->count;
        return j;
    }
    old = id == RPC_job_register ? ((const struct nm_job_register_request *)c->req)->job
                                 : ((const struct nm_job_plan_request *)c->req)->job;
    if (!old)
        return NULL;
    j = NM_COPY(c->a, nm_job, old);
    if (nm_empty(j->namespace))
        j->namespace = "default";
    nm_job_canonicalize(j, c->a);
    return j;
}

static void input_add_object(struct nm_buf *b, const char *name,
                             const struct nomad_schema *s, const void *obj)
{
    nm_buf_printf(b, "%s\"%s\":", b->n > 1 ? "," : "", name);
    if (obj)
        nm_json_encode(s, obj, NM_JSON_HTTP, b);
    else
        nm_buf_puts(b, "null");
}

static void input_add_job(struct srv_call *c, struct nm_buf *b)
{
    const struct nm_job *j = request_get_new_job(c);
    const struct nm_job *old = j ? store_job(srv_store(c), j->namespace, j->id) : NULL;

    input_add_object(b, "job", &nm_job_schema, j);
    input_add_object(b, "existing_job", &nm_job_schema, old);
    nm_buf_printf(b, ",\"job_exists\":%s", old ? "true" : "false");
}

/* Adds a host volume to the input of the policies. If the request names no node, `node`
 * is null, because the servers choose the node later. */
static void input_add_host_volume(struct srv_call *c, struct nm_buf *b)
{
    const struct nm_host_volume_create_request *in = c->req;
    const struct nm_host_volume *v = in->volume, *old;
    const struct nm_node *n = v ? store_node(srv_store(c), nm_s(v->node_id)) : NULL;
    const char *pool = n ? n->node_pool : v ? nm_s(v->node_pool) : "";
    struct store_iter it = store_scan(srv_store(c), STORE_BY_HOST_VOLUMES, 2, srv_ns(c),
                                      v ? nm_s(v->id) : "", NULL);

    old = v && !nm_empty(v->id) ? store_next(&it) : NULL;
    input_add_object(b, "volume", &nm_host_volume_schema, v);
    input_add_object(b, "existing_volume", &nm_host_volume_schema, old);
    input_add_object(b, "node", &nm_node_schema, n);
    input_add_object(b, "node_pool", &nm_node_pool_schema,
                     store_node_pool(srv_store(c), pool));
    nm_buf_printf(b, ",\"volume_exists\":%s", old ? "true" : "false");
}

static void input_add_csi_volume(struct srv_call *c, struct nm_buf *b)
{
    const nm_list *l = request_get_csi_volumes(c);
    const struct nm_csi_volume *v = l->n ? l->v[0] : NULL, *old;

    old = v ? store_csi_volume(srv_store(c), srv_ns(c), nm_s(v->id)) : NULL;
    input_add_object(b, "volume", &nm_csi_volume_schema, v);
    input_add_object(b, "existing_volume", &nm_csi_volume_schema, old);
    nm_buf_printf(b, ",\"volume_exists\":%s", old ? "true" : "false");
}

const char *sentinel_make_input(struct srv_call *c)
{
    const struct nm_acl_token *t = c->caller.token;
    enum rpc_method_id id = c->rpc->method->id;
    struct nm_acl_token *shown = NULL;
    struct nm_buf b = { 0 };
    const char *text;

    if (id == RPC_sentinel_upsert)
        return "{}";
    if (t) {
        shown = NM_SHALLOW(c->a, nm_acl_token, t);
        shown->secret_id = "";
    }
    nm_buf_puts(&b, "{");
    if (id == RPC_host_volume_create || id == RPC_host_volume_register)
        input_add_host_volume(c, &b);
    else if (id == RPC_csi_volume_create || id == RPC_csi_volume_register)
        input_add_csi_volume(c, &b);
    else
        input_add_job(c, &b);
    input_add_object(&b, "nomad_acl_token", &nm_acl_token_schema, shown);
    input_add_object(&b, "namespace", &nm_namespace_schema,
                     store_namespace(srv_store(c), srv_ns(c)));
    nm_buf_puts(&b, "}");
    text = nm_arena_str(c->a, nm_buf_cstr(&b));
    nm_buf_done(&b);
    return text;
}

/* ---- enforcement levels ------------------------------------------------------------ */
static char *failure_format(struct nm_arena *a, const char *name, const char *failure,
                            bool is_allowed)
{
    int first = (int)strcspn(failure, "\n");

    return nm_arena_printf(a, "%s : %.*s%s%s", name, first, failure,
                           is_allowed ? " (allowed failure based on level)" : "",
                           failure + first);
}

/* Adds the warnings to the response for a host volume. Jobs get their warnings when they
 * are admitted. */
static void call_set_volume_warnings(struct srv_call *c)
{
    struct nm_host_volume_create_response *created = c->resp;
    struct nm_host_volume_register_response *registered = c->resp;

    if (c->rpc->method->id == RPC_host_volume_create)
        created->warnings = nm_warnings_text(c->a, &c->warnings);
    if (c->rpc->method->id == RPC_host_volume_register)
        registered->warnings = nm_warnings_text(c->a, &c->warnings);
}

bool sentinel_enforce(struct srv_call *c, const nm_list *policies,
                      const nomad_strings *failures, bool override)
{
    nomad_strings errors = { 0 };
    struct nm_buf b = { 0 };

    for (uint32_t i = 0; i < failures->n; i++) {
        const struct nm_sentinel_policy *p = policies->v[i];
        bool is_allowed = nm_streq(p->enforcement_level, "advisory") ||
                          (override && nm_streq(p->enforcement_level, "soft-mandatory"));

        if (nm_empty(failures->v[i]))
            continue;
        if (c->rpc->method->id == RPC_sentinel_upsert) {
            srv_fail_http(c, 400, "invalid policy: %s", failures->v[i]);
            return false;
        }
        nm_strings_push(c->a, is_allowed ? &c->warnings : &errors,
                        failure_format(c->a, p->name, failures->v[i], is_allowed));
    }
    if (errors.n == 0) {
        call_set_volume_warnings(c);
        return true;
    }
    nm_buf_printf(&b, "%u error(s) occurred:\n", errors.n);
    for (uint32_t i = 0; i < errors.n; i++)
        nm_buf_printf(&b, "\n* %s", errors.v[i]);
    srv_fail_http(c, 500, "%s", nm_buf_cstr(&b));
    nm_buf_done(&b);
    return false;
}

void rpc_sentinel_init(struct server *s)
{
    static const struct srv_row rows[] = {
        { RPC_sentinel_list, sentinel_list },
        { RPC_sentinel_get, sentinel_get },
        { RPC_sentinel_upsert, sentinel_upsert },
        { RPC_sentinel_delete, sentinel_delete },
    };

    srv_register(s, rows, NM_COUNT(rows));
}
