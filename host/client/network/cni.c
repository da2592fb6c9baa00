/* SPDX-License-Identifier: Apache-2.0 */
/* Connects allocations to CNI networks and disconnects them, by running the programs of
 * the network (cni.h).
 *
 * A network is a list of programs. ADD runs them in order, each with the result of the
 * previous one. DEL runs them in reverse order with the last result. The list and the
 * result are saved in the state entry "<alloc>.cni" before the first program runs. So if
 * this entry exists, DEL can undo everything; programs accept a repeated DEL.
 *
 * The launcher runs the programs in the network of the node. */
#include "client/network/cni.h"

#define PROGRAM_TIME NM_MINUTE

struct session {
    struct client *c;
    struct nm_arena *arena;
    const char *alloc_id, *args;
    struct allocrun *a;          /* for ADD; own reference */
    const struct nm_value *list; /* the configuration of the network, with "plugins" */
    struct nm_value *result;     /* the last result, or NULL */
    struct nm_value *ports;      /* "portMappings" */
    bool add;
    size_t done; /* number of programs that have run */
    cni_cb *connected;
    void (*disconnected)(void *arg);
    void *arg;
};

bool network_mode_is_cni(const char *mode)
{
    return nm_has_prefix(nm_s(mode), "cni/");
}

/* ---- finding the network ----------------------------------------------------------- */
struct search {
    const char *name;
    const struct nm_value *found;
    const char *why;
};

static void cni_match_name(const struct cni_config *f, void *arg)
{
    struct search *s = arg;

    if (s->found || !nm_streq(f->name, s->name))
        return;
    s->found = f->why ? NULL : f->list;
    s->why = f->why;
}

/* ---- running a program ------------------------------------------------------------- */
/* Converts texts of the form "<address> <port> <port inside>" to CNI port mappings, one
 * for TCP and one for UDP. */
static struct nm_value *cni_port_mappings(struct nm_arena *a, const char *const *ports)
{
    struct nm_value *list = nm_value_list(a);
    int port, to;
    char ip[64];

    for (size_t i = 0; ports[i]; i++)
        for (int k = 0; k < 2 && sscanf(ports[i], "%63s %d %d", ip, &port, &to) == 3;
             k++) {
            struct nm_value *m = nm_value_map(a);

            nm_value_put(a, m, "hostPort", nm_value_int(a, port));
            nm_value_put(a, m, "containerPort", nm_value_int(a, to));
            nm_value_put(a, m, "protocol", nm_value_str(a, k ? "udp" : "tcp"));
            nm_value_put(a, m, "hostIP", nm_value_str(a, ip));
            nm_value_add(a, list, m);
        }
    return list;
}

/* Returns the input of a program: its own configuration, the network's name, and the
 * previous result. */
static struct nm_value *cni_program_input(struct session *s,
                                          const struct nm_value *plugin)
{
    struct nm_arena *a = s->arena;
    struct nm_value *v = nm_value_copy(a, plugin), *runtime_config = nm_value_map(a);
    const struct nm_value *can = nm_value_get(plugin, "capabilities");
    const struct nm_value *ports = can ? nm_value_get(can, "portMappings") : NULL;

    nm_value_put(a, v, "name", nm_value_str(a, nm_value_get_str(s->list, "name", "")));
    nm_value_put(a, v, "cniVersion",
                 nm_value_str(a, nm_value_get_str(s->list, "cniVersion", "0.4.0")));
    if (s->ports && ports && ports->type == NM_BOOL && ports->b) {
        nm_value_put(a, runtime_config, "portMappings", s->ports);
        nm_value_put(a, v, "runtimeConfig", runtime_config);
    }
    if (s->result)
        nm_value_put(a, v, "prevResult", s->result);
    return v;
}

static void cni_run_next(struct session *s);

static void cni_finish(struct session *s, const struct nm_error *e)
{
    struct client *c = s->c;
    struct allocrun *a = s->a;

    if (s->add)
        s->connected(a, e);
    else if (s->disconnected)
        s->disconnected(s->arg);
    if (a)
        allocrun_unref(a);
    nm_arena_free(s->arena);
    client_unref(c);
}

/* Parses the output of a program, which may contain warnings before and after the JSON
 * object. */
static struct nm_value *cni_parse_output(const struct launcher_answer *r,
                                         struct nm_arena *a)
{
    const char *from = r->n ? memchr(r->data, '{', r->n) : NULL,
               *to = from ? (const char *)r->data + r->n : NULL;
    struct nm_value *v = NULL;

    while (from && to > from && to[-1] != '}')
        to--;
    return from && nm_value_from_json(a, from, (size_t)(to - from), &v, NM_UNREAD) == 0 &&
                   v->type == NM_MAP
               ? v
               : NULL;
}

static void cni_on_program_exit(const struct launcher_answer *r, void *arg)
{
    struct session *s = arg;
    struct nm_value *v = cni_parse_output(r, s->arena);
    struct nm_error e = { 0 };

    if (s->add && (r->code < 0 || r->status || (v && nm_value_get(v, "code")))) {
        nm_fail(&e, r->code < 0 ? r->code : -EIO, "network '%s': %s",
                nm_value_get_str(s->list, "name", ""),
                r->code < 0 ? r->error
                : v         ? nm_value_get_str(v, "msg", "a program failed")
                            : "a program failed");
        cni_finish(s, &e);
        return;
    }
    if (s->add && v)
        s->result = v;
    s->done++;
    cni_run_next(s);
}

static void cni_run_program(struct session *s, const struct nm_value *plugin)
{
    _cleanup_(nm_buf_done) struct nm_buf in = { 0 };
    struct nm_arena *a = s->arena;
    const char *type = nm_value_get_str(plugin, "type", "");
    const char *path = cni_program(s->c->o.cni_path, type, a);
    const char *argv[] = { path, NULL };
    const char *env[] = { "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
                          s->add ? "CNI_COMMAND=ADD" : "CNI_COMMAND=DEL",
                          nm_arena_printf(a, "CNI_CONTAINERID=%s", s->alloc_id),
                          nm_arena_printf(a, "CNI_NETNS=/var/run/netns/%s", s->alloc_id),
                          "CNI_IFNAME=eth0",
                          nm_arena_printf(a, "CNI_PATH=%s", s->c->o.cni_path),
                          nm_arena_printf(a, "CNI_ARGS=%s", s->args),
                          NULL };
    struct launcher_run r = {
        .argv = argv, .env = env, .network = true, .timeout_ns = PROGRAM_TIME
    };
    struct launcher_answer none = { .code = -ENOENT, .fd = -1 };

    if (!path) {
        none.error = nm_arena_printf(a,
                                     "the program '%s' does not exist in client.cni_path "
                                     "(%s)",
                                     type, s->c->o.cni_path);
        cni_on_program_exit(&none, s);
        return;
    }
    nm_value_to_json(cni_program_input(s, plugin), &in);
    r.input = in.p;
    r.input_n = in.n;
    launcher_run(s->c->launcher, &r, cni_on_program_exit, s);
}

/* ---- running all programs ---------------------------------------------------------- */
static void cni_save(struct session *s)
{
    struct nm_value *m = nm_value_map(s->arena);
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    _cleanup_free_ char *name = nm_asprintf("%s.cni", s->alloc_id);

    nm_value_put(s->arena, m, "List", nm_value_copy(s->arena, s->list));
    nm_value_put(s->arena, m, "Args", nm_value_str(s->arena, s->args));
    nm_value_put(s->arena, m, "Ports", s->ports);
    if (s->result)
        nm_value_put(s->arena, m, "Result", s->result);
    nm_msgpack_put_value(&b, m);
    statedb_put(s->c->db, name, b.p, b.n);
}

/* Sets the allocation's IPv4 and IPv6 address from the CNI result, which lists addresses
 * in the form "10.1.2.3/24". If a family has several addresses, the first one in the list
 * is used, because it is set last. */
static void cni_set_addresses(struct session *s)
{
    const struct nm_value *ips = s->result ? nm_value_get(s->result, "ips") : NULL;

    for (size_t i = ips && ips->type == NM_LIST ? ips->n : 0; i > 0; i--) {
        const char *text = nm_value_get_str(ips->v[i - 1], "address", "");

        alloc_network_add_address(s->a,
                                  nm_arena_strn(s->arena, text, strcspn(text, "/")));
    }
}

static void cni_run_next(struct session *s)
{
    const struct nm_value *plugins = nm_value_get(s->list, "plugins");

    if (plugins && plugins->type == NM_LIST && s->done < plugins->n) {
        cni_run_program(s, plugins->v[s->add ? s->done : plugins->n - 1 - s->done]);
    } else if (s->add) {
        cni_save(s);
        cni_set_addresses(s);
        cni_finish(s, NULL);
    } else {
        _cleanup_free_ char *name = nm_asprintf("%s.cni", s->alloc_id);

        statedb_put(s->c->db, name, NULL, 0);
        cni_finish(s, NULL);
    }
}

static struct session *cni_session_new(struct client *c, const char *alloc_id)
{
    struct nm_arena *a = nm_arena_new();
    struct session *s = NM_GET(a, struct session);

    s->arena = a;
    s->c = c;
    s->alloc_id = nm_arena_str(a, alloc_id);
    client_ref(c);
    return s;
}

static const char *cni_args(const struct allocrun *a, struct nm_arena *to)
{
    const struct nm_network_resource *n = NM_AT(nm_network_resource, a->tg->networks, 0);
    const char *text = nm_arena_printf(
        to,
        "IgnoreUnknown=true;NOMAD_REGION=%s;NOMAD_NAMESPACE=%s;NOMAD_JOB_ID=%s;"
        "NOMAD_GROUP_NAME=%s;NOMAD_ALLOC_ID=%s",
        a->c->o.region, a->alloc->namespace, a->alloc->job_id, a->alloc->task_group,
        a->id);

    for (uint32_t i = 0; n->cni && i < n->cni->args.n; i++)
        text =
            nm_arena_printf(to, "%s;%s=%s", text, n->cni->args.k[i], n->cni->args.v[i]);
    return text;
}

void cni_connect(struct allocrun *a, const char *const *ports, cni_cb *done)
{
    const char *mode = NM_AT(nm_network_resource, a->tg->networks, 0)->mode;
    struct session *s = cni_session_new(a->c, a->id);
    struct search found = { .name = mode + 4 };
    struct nm_error e = { 0 };

    s->a = allocrun_ref(a);
    s->add = true;
    s->ports = cni_port_mappings(s->arena, ports);
    s->connected = done;
    s->args = cni_args(a, s->arena);
    cni_configs(a->c->o.cni_config_dir, a->c->o.cni_path, s->arena, cni_match_name,
                &found);
    s->list = found.found;
    if (!s->list) {
        nm_fail(&e, -ENOENT, "the network '%s' does not exist in %s%s%s", mode + 4,
                a->c->o.cni_config_dir, found.why ? ": its file " : "", nm_s(found.why));
        cni_finish(s, &e);
        return;
    }
    cni_save(s);
    cni_run_next(s);
}

void cni_disconnect(struct client *c, const char *alloc_id, void (*done)(void *arg),
                    void *arg)
{
    struct session *s = cni_session_new(c, alloc_id);
    _cleanup_(nm_buf_done) struct nm_buf b = { 0 };
    struct nm_value *m = NULL;
    size_t used;

    s->disconnected = done;
    s->arg = arg;
    if (statedb_get(c->db, nm_arena_printf(s->arena, "%s.cni", alloc_id), &b) < 0 ||
        nm_msgpack_value(b.p, b.n, s->arena, &m, &used, NM_UNREAD) < 0 ||
        m->type != NM_MAP) {
        cni_finish(s, NULL);
        return;
    }
    m = nm_value_copy(s->arena, m); /* the decoded value points into buffer b */
    s->list = nm_value_get(m, "List");
    s->result = nm_value_get(m, "Result");
    s->ports = nm_value_get(m, "Ports");
    s->args = nm_value_get_str(m, "Args", "");
    if (s->list)
        cni_run_next(s);
    else
        cni_finish(s, NULL);
}

static void cni_remove_orphan(const char *name, void *arg)
{
    struct client *c = arg;
    char id[NM_UUID_LEN + 1];
    const struct allocrun *a;

    snprintf(id, sizeof id, "%s", name);
    a = nm_map_get(c->allocs, id);
    if (!a || a->phase >= ALLOC_DEAD)
        cni_disconnect(c, id, NULL, NULL);
}

void cni_sweep(struct client *c)
{
    statedb_list(c->db, ".cni", cni_remove_orphan, c);
}
