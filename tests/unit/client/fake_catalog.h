/* SPDX-License-Identifier: Apache-2.0 */
/* A service catalog in memory. It replaces a plugin of kind discovery, for example the
 * one for Consul. */
#ifndef CLIENT_TEST_FAKE_CATALOG_H
#define CLIENT_TEST_FAKE_CATALOG_H

#define FAKE_SERVICES 8
#define FAKE_CHANGES 256 /* in one batch */

struct fake_service {
    char id[200], name[32], address[32], tag[32], node[40], alloc[40], check[100];
    bool has_ttl; /* the check waits for results, until the next registration */
    char rights[40];
    int64_t port, status;
};
static struct {
    struct fake_service v[FAKE_SERVICES];
    size_t n;
    bool away;  /* the catalog does not answer */
    bool hangs; /* lists and changes wait until this is false again */
    bool ill;   /* the plugin reports `health` and no attributes */
    int health;
    int refuse; /* error code for each change */
    uint32_t flags;
    int applied, listed, changes;
    int unanswered;      /* calls of fake_catalog_defer() */
    bool is_overloaded;  /* it has time for only the first change of a batch */
    int other_deferrals; /* how often it has deferred a change of the namespace "other" */
    int64_t check_status;  /* result of the checks that the catalog runs itself */
    bool omits_output;     /* of checks */
    int64_t listed_status; /* of each service in a list */
    bool has_other_fault;  /* a list names a cause besides the service's checks */
    /* its servers do not return the services of the local agent yet */
    bool not_replicated;
    int64_t slow_ns;        /* delay of the answer to a change */
    int asked, query_error; /* error code for each query */
    /* each workload registers its services with its own credentials */
    bool logs_in;
    bool expired;   /* the existing credentials have expired */
    uint64_t until; /* Unix time at which new credentials expire */
    int logins, logouts;
    char identity[80]; /* identity that was used for the last login */
    /* requests for the start of a proxy; the first one fails */
    int mesh_starts;
    char mesh_kind[40]; /* kind of the task in the last such request */
    bool mesh_shares_loopback;
    char mesh[600]; /* the part in the mesh of the last registered service */
} fake_catalog;

/* Answers the lookups of templates, with items in the arena. */
static void (*fake_describe)(const struct nomad_query *query, const char *identity,
                             struct nm_arena *arena, nomad_map *items,
                             struct nm_error *reterr);

struct fake_call {
    struct nm_arena *arena; /* with the next two members: the result of fake_describe */
    nomad_map items;
    struct nm_error error;
    struct net_loop *loop;
    catalog_applied *applied;
    catalog_cb *listed;
    void *arg;
    uint32_t n;
    bool login;
    char name[32]; /* the service name of a query */
    struct nm_timer timer;
};

static struct fake_service *fake_service(const char *id)
{
    for (size_t i = 0; i < fake_catalog.n; i++)
        if (nm_streq(fake_catalog.v[i].id, id))
            return &fake_catalog.v[i];
    return NULL;
}

static void fake_catalog_answer(void *arg)
{
    struct fake_call *call = arg;
    struct nm_error error = { 0 };
    int codes[FAKE_CHANGES] = { 0 };
    const char *why[FAKE_CHANGES] = { 0 };
    struct nomad_service s[FAKE_SERVICES] = { 0 };
    struct nomad_owner o[FAKE_SERVICES] = { 0 };
    struct nomad_check c[FAKE_SERVICES] = { 0 };
    const struct nomad_service *list[FAKE_SERVICES];
    void *checks[FAKE_SERVICES];
    struct catalog_found found = { .services = list };
    const char *none[] = { "" }, *rights[1], *tags[FAKE_SERVICES];
    const char *other_fault[] = { "nomad.other_fault" };
    char text[40];

    if (fake_catalog.hangs) {
        env_timer(net_loop_env(call->loop), &call->timer, NM_SECOND, fake_catalog_answer,
                  call);
        return;
    }
    if (fake_catalog.away)
        nm_fail(&error, -EAGAIN, "the catalog is not reachable");
    for (uint32_t i = 0; i < call->n; i++) {
        codes[i] = fake_catalog.expired ? -EKEYEXPIRED : fake_catalog.refuse;
        why[i] = "permission denied";
        if (i > 0 && fake_catalog.is_overloaded)
            codes[i] = -EINPROGRESS;
    }
    for (size_t i = 0; i < fake_catalog.n; i++) {
        struct fake_service *service = &fake_catalog.v[i];

        o[i] = (struct nomad_owner){ .size = sizeof o[i],
                                     .node_id = service->node,
                                     .alloc_id = service->alloc };
        c[i] =
            (struct nomad_check){ .size = sizeof c[i],
                                  .id = service->check,
                                  .type = service->has_ttl ? "ttl" : "",
                                  .status = fake_catalog.check_status,
                                  .output = fake_catalog.omits_output ? "" : "looked" };
        checks[i] = &c[i];
        s[i] =
            (struct nomad_service){ .size = sizeof s[i],
                                    .id = service->id,
                                    .name = service->name,
                                    .address = service->address,
                                    .port = service->port,
                                    .cluster = "default",
                                    .ns = "",
                                    .partition = "",
                                    .owner = &o[i],
                                    .checks = { service->check[0] ? 1 : 0, &checks[i] } };
        tags[i] = service->tag;
        if (service->has_ttl) { /* The client compares checks only if metadata exists. */
            s[i].meta = (nomad_map){ 1, none, none };
            s[i].tags = (nomad_strings){ *service->tag ? 1 : 0, &tags[i] };
        }
        s[i].status = fake_catalog.listed_status;
        if (fake_catalog.has_other_fault)
            s[i].meta = (nomad_map){ 1, other_fault, other_fault };
        list[found.services_n++] = &s[i];
    }
    if (call->login) {
        snprintf(text, sizeof text, "rights-%d", ++fake_catalog.logins);
        rights[0] = text;
        fake_catalog.expired = false;
        found = (struct catalog_found){ .items = { 1, none, rights },
                                        .index = fake_catalog.until };
    }
    fake_catalog.unanswered--;
    if (call->applied)
        call->applied(error.code ? &error : NULL, codes, why, call->arg);
    else
        call->listed(error.code ? &error : NULL, &found, call->arg);
    free(call);
}

/* Answers a query for healthy services. */
static void fake_catalog_answer_query(void *arg)
{
    struct fake_call *call = arg;
    struct nomad_service s[FAKE_SERVICES] = { 0 };
    const struct nomad_service *list[FAKE_SERVICES];
    struct catalog_found found = { .services = list };
    struct nm_error error = { 0 };

    if (fake_catalog.away || fake_catalog.query_error)
        nm_fail(&error, fake_catalog.away ? -EAGAIN : fake_catalog.query_error, "no");
    for (size_t i = 0; i < fake_catalog.n && !fake_catalog.not_replicated; i++) {
        const struct fake_service *service = &fake_catalog.v[i];
        bool looks = *service->check && fake_catalog.flags & NOMAD_RUNS_CHECKS;

        if (!nm_streq(service->name, call->name) ||
            (looks ? fake_catalog.check_status : service->status) != NOMAD_PASSING)
            continue;
        s[i] = (struct nomad_service){ .size = sizeof s[i], .id = service->id };
        list[found.services_n++] = &s[i];
    }
    if (call->listed)
        call->listed(error.code ? &error : NULL, error.code ? NULL : &found, call->arg);
    free(call);
}

/* Answers a request for the start of a proxy. */
static void fake_catalog_answer_start(void *arg)
{
    const char *names[] = { "env:MESH", "file:proxy.json" }, *values[] = { "yes", "{}" };
    struct catalog_found found = { .items = { 2, names, values } };
    struct fake_call *call = arg;
    struct nm_error error = { 0 };

    if (fake_catalog.mesh_starts++ == 0)
        nm_fail(&error, -EAGAIN, "the service is not known yet");
    if (call->listed)
        call->listed(error.code ? &error : NULL, error.code ? NULL : &found, call->arg);
    free(call);
}

static void fake_catalog_answer_template(void *arg)
{
    struct fake_call *call = arg;

    if (call->listed)
        call->listed(call->error.code ? &call->error : NULL,
                     &(struct catalog_found){ .items = call->items }, call->arg);
    nm_arena_free(call->arena);
    free(call);
}

struct catalog_call *plugin_catalog_ask(struct plugin *plugin,
                                        const struct nomad_query *query,
                                        const char *identity, catalog_cb *cb, void *arg)
{
    struct fake_call *call = nm_alloc(sizeof *call);
    struct nm_env *env = net_loop_env(fake_plugins->loop);

    (void)plugin;
    *call = (struct fake_call){ .listed = cb, .arg = arg };
    if (nm_map_value(&query->args, "template_namespace")) {
        call->arena = nm_arena_new();
        if (fake_describe)
            fake_describe(query, identity, call->arena, &call->items, &call->error);
        else
            nm_fail(&call->error, -EAGAIN, "the catalog does not respond");
        env->defer(env, fake_catalog_answer_template, call);
        return (struct catalog_call *)call;
    }
    if (query->lookup == NOMAD_FIND_MESH_START) {
        snprintf(fake_catalog.mesh_kind, sizeof fake_catalog.mesh_kind, "%s",
                 nm_map_value(&query->args, "kind"));
        fake_catalog.mesh_shares_loopback =
            nm_streq(nm_map_value(&query->args, "loopback"), "shared");
        env->defer(env, fake_catalog_answer_start, call);
        return (struct catalog_call *)call;
    }
    assert_true(query->passing_only && query->lookup == NOMAD_FIND_SERVICE);
    fake_catalog.asked++;
    snprintf(call->name, sizeof call->name, "%s", query->name);
    env->defer(env, fake_catalog_answer_query, call);
    return (struct catalog_call *)call;
}

void catalog_call_cancel(struct catalog_call *call)
{
    ((struct fake_call *)call)->listed = NULL;
}

void catalog_call_abandon(struct catalog_call *call, void (*on_ended)(void *arg),
                          void *arg)
{
    catalog_call_cancel(call);
    on_ended(arg);
}

static void fake_catalog_defer(struct fake_call call)
{
    struct fake_call *later = nm_alloc(sizeof *later);

    *later = call;
    fake_catalog.unanswered++;
    env_timer(net_loop_env(call.loop), &later->timer,
              call.applied ? fake_catalog.slow_ns : 0, fake_catalog_answer, later);
}

static void fake_catalog_put(const struct nomad_service *service)
{
    struct fake_service *x = fake_service(service->id);

    if (!x)
        x = &fake_catalog.v[fake_catalog.n++];
    assert_true(fake_catalog.n <= FAKE_SERVICES);
    snprintf(x->id, sizeof x->id, "%s", service->id);
    snprintf(x->name, sizeof x->name, "%s", service->name);
    snprintf(x->address, sizeof x->address, "%s", service->address);
    snprintf(x->tag, sizeof x->tag, "%s", service->tags.n ? service->tags.v[0] : "");
    snprintf(x->node, sizeof x->node, "%s", service->owner->node_id);
    snprintf(x->alloc, sizeof x->alloc, "%s", service->owner->alloc_id);
    x->has_ttl = false;
    snprintf(x->check, sizeof x->check, "%s",
             service->checks.n ? ((const struct nomad_check *)service->checks.v[0])->id
                               : "");
    x->port = service->port;
    x->status = service->status;
    snprintf(fake_catalog.mesh, sizeof fake_catalog.mesh, "%s", nm_s(service->mesh.json));
}

bool plugin_is_catalog(const struct plugin *plugin)
{
    (void)plugin;
    return true;
}

void plugin_catalog_apply(struct plugin *plugin, const struct catalog_change *v,
                          uint32_t n, catalog_applied *cb, void *arg)
{
    (void)plugin;
    assert_true(n <= FAKE_CHANGES);
    fake_catalog.applied++;
    fake_catalog.changes += (int)n;
    for (uint32_t i = 0;
         i < n && !fake_catalog.away && !fake_catalog.refuse && !fake_catalog.expired;
         i++) {
        struct fake_service *old = fake_service(v[i].service->id);

        if (i > 0 && fake_catalog.is_overloaded) {
            fake_catalog.other_deferrals += nm_streq(v[i].service->owner->ns, "other");
            continue;
        }
        fake_catalog.logouts += v[i].remove && v[i].identity;
        if (!v[i].remove) {
            fake_catalog_put(v[i].service);
            snprintf(fake_service(v[i].service->id)->rights, 40, "%s",
                     nm_s(v[i].identity));
        }
        if (v[i].remove && old)
            *old = fake_catalog.v[--fake_catalog.n];
    }
    fake_catalog_defer((struct fake_call){
        .loop = fake_plugins->loop, .applied = cb, .arg = arg, .n = n });
}

bool plugin_catalog_logs_in(const struct plugin *plugin)
{
    (void)plugin;
    return fake_catalog.logs_in;
}

struct catalog_call *plugin_catalog_login(struct plugin *plugin,
                                          const struct nomad_entry *entry,
                                          const char *identity, catalog_cb *cb, void *arg)
{
    static char call; /* this fake cannot cancel a login */

    (void)plugin;
    assert_true(entry->service);
    snprintf(fake_catalog.identity, sizeof fake_catalog.identity, "%s", identity);
    fake_catalog_defer((struct fake_call){
        .loop = fake_plugins->loop, .listed = cb, .arg = arg, .login = true });
    return (struct catalog_call *)&call;
}

void plugin_catalog_logout(struct plugin *plugin, const struct nomad_entry *entry,
                           const char *credential)
{
    (void)plugin;
    (void)entry;
    (void)credential;
    fake_catalog.logouts++;
}

void plugin_catalog_list(struct plugin *plugin, catalog_cb *cb, void *arg)
{
    (void)plugin;
    fake_catalog.listed++;
    fake_catalog_defer(
        (struct fake_call){ .loop = fake_plugins->loop, .listed = cb, .arg = arg });
}

#endif
