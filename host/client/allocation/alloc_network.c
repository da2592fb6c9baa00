/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the network namespace of a group (docs/reference/JOB.md). All tasks of the
 * group share it, whatever their drivers are. It exists until the allocation ends, also
 * while the agent restarts. The mode of the network decides what it contains:
 *
 *   none      only the interface lo
 *   bridge    an interface eth0 behind the node's address; node ports are forwarded
 *   cni/NAME  what the CNI programs of the operator create (cni.c)
 *   host      there is no namespace
 *
 * The launcher creates and removes namespaces. It records them in the data directory, so
 * that the next start removes those that a killed agent has left. */
#include <dirent.h>

#include "client/network/cni.h"
#include "client/network/transparent.h"
#include "client/task/task_run.h"

static const struct nm_network_resource *alloc_network_config(const struct allocrun *a)
{
    return a->tg->networks.n ? NM_AT(nm_network_resource, a->tg->networks, 0) : NULL;
}

bool alloc_has_own_network(const struct allocrun *a)
{
    const struct nm_network_resource *n = alloc_network_config(a);

    return n && (nm_streq(n->mode, "none") || nm_streq(n->mode, "bridge") ||
                 network_mode_is_cni(n->mode));
}

/* ---- addresses --------------------------------------------------------------------- */
void alloc_network_add_address(struct allocrun *a, const char *ip)
{
    const struct nm_network_resource *n = alloc_network_config(a);
    struct nm_alloc_network_status *s = a->network;

    if (nm_empty(ip) || !n ||
        !(nm_streq(n->mode, "bridge") || network_mode_is_cni(n->mode)))
        return;
    if (!s) {
        s = a->network = NM_MAKE(nm_alloc_network_status);
        s->interface_name = "eth0";
        if (n->dns)
            s->dns = NM_COPY(nm_arena_of(s), nm_dns_config, n->dns);
    }
    *(strchr(ip, ':') ? &s->address_ipv6 : &s->address) =
        nm_arena_str(nm_arena_of(s), ip);
}

/* Parses "172.26.64.2 fd00::2"; "-" means no address. */
static void alloc_network_parse_addresses(struct allocrun *a,
                                          const struct launcher_answer *r)
{
    char ip[2][64];
    char text[160];

    snprintf(text, sizeof text, "%.*s", (int)r->n, r->n ? (const char *)r->data : "");
    if (sscanf(text, "%63s %63s", ip[0], ip[1]) != 2)
        return;
    for (int i = 0; i < 2; i++)
        if (!nm_streq(ip[i], "-"))
            alloc_network_add_address(a, ip[i]);
}

/* ---- creation ---------------------------------------------------------------------- */
static const char *const *alloc_network_port_lines(const struct allocrun *a,
                                                   struct nm_arena *to)
{
    const struct nm_allocated_resources *r = a->alloc->allocated_resources;
    uint32_t n = r && r->shared ? r->shared->ports.n : 0;
    const char **v = NM_GET_N(to, n + 1, const char *);

    for (uint32_t i = 0; i < n; i++) {
        const struct nm_allocated_port_mapping *p =
            NM_AT(nm_allocated_port_mapping, r->shared->ports, i);

        v[i] = nm_arena_printf(to, "%s %lld %lld", p->host_ip, (long long)p->value,
                               (long long)(p->to > 0 ? p->to : p->value));
    }
    return v;
}

/* Returns the driver of the group's tasks that creates the namespace itself, or NULL. */
static struct plugin *alloc_network_find_driver(const struct allocrun *a)
{
    for (size_t i = 0; i < a->tasks_n; i++) {
        struct plugin *p = task_driver(a->tasks[i]);

        if (p && plugin_driver_flags(p) & NOMAD_GROUP_NETWORK)
            return p;
    }
    return NULL;
}

static void alloc_network_send_launcher(struct allocrun *a, const char *from,
                                        launcher_cb *cb)
{
    _cleanup_(nm_arena_freep) struct nm_arena *ar = nm_arena_new();
    const struct client_options *o = &a->c->o;
    struct launcher_network n = { .name = a->id, .from = from };

    if (nm_streq(alloc_network_config(a)->mode, "bridge")) {
        n.bridge = o->bridge_name;
        n.net = o->bridge_net;
        n.net6 = o->bridge_net6;
        n.hairpin = o->bridge_hairpin;
        n.ports = alloc_network_port_lines(a, ar);
    }
    n.redirects = transparent_make_rules(a, ar);
    launcher_create_netns(a->c->launcher, &n, cb, a);
}

struct wanted {
    struct allocrun *a;
    launcher_cb *cb;
};

static void alloc_network_on_driver_created(const struct nm_error *e, const char *path,
                                            void *arg)
{
    struct wanted w = *(struct wanted *)arg;
    struct launcher_answer failed = { .code = e ? e->code : 0,
                                      .error = e ? e->what : "",
                                      .fd = -1 };

    free(arg);
    if (e)
        w.cb(&failed, w.a);
    else
        alloc_network_send_launcher(w.a, path, w.cb);
}

static void alloc_network_request(struct allocrun *a, launcher_cb *cb)
{
    struct plugin *maker = alloc_network_find_driver(a);
    struct wanted *w;

    alloc_request_begin(a);
    if (!maker) {
        alloc_network_send_launcher(a, NULL, cb);
        return;
    }
    w = nm_alloc(sizeof *w);
    *w = (struct wanted){ a, cb };
    plugin_driver_network(maker, a->id, alloc_network_config(a)->hostname,
                          alloc_network_on_driver_created, w);
}

static void alloc_network_on_cni_connected(struct allocrun *a, const struct nm_error *e)
{
    alloc_request_end(a, e ? e->code : 0, e ? e->what : NULL);
}

static void alloc_network_connect_cni(void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *ar = nm_arena_new();

    cni_connect(arg, alloc_network_port_lines(arg, ar), alloc_network_on_cni_connected);
}

static void alloc_network_on_created(const struct launcher_answer *r, void *arg)
{
    struct allocrun *a = arg;

    alloc_network_parse_addresses(a, r);
    if (r->code == 0 && network_mode_is_cni(alloc_network_config(a)->mode))
        alloc_network_connect_cni(a);
    else
        alloc_request_end(a, r->code, r->error);
}

void alloc_network_create(struct allocrun *a, void (*done)(struct allocrun *a))
{
    struct nm_error e = { 0 };

    if (!alloc_has_own_network(a)) {
        done(a);
        return;
    }
    a->pending_done = done;
    if (transparent_check(a, &e) < 0) {
        alloc_request_begin(a);
        alloc_request_end(a, e.code, e.what);
        return;
    }
    alloc_network_request(a, alloc_network_on_created);
}

static void alloc_network_on_restored(const struct launcher_answer *r, void *arg)
{
    struct allocrun *a = arg;

    if (r->code < 0)
        log_warn(CLIENT_LOG, "the network of an allocation cannot be restored",
                 "alloc_id", a->id, "reason", r->error, NULL);
    alloc_network_parse_addresses(a, r);
    /* The namespace was created again because the machine has restarted. The CNI programs
     * must first delete their state for the old namespace. */
    if (r->code == 0 && network_mode_is_cni(alloc_network_config(a)->mode) &&
        memmem(r->data, r->n, "made", 4))
        cni_disconnect(a->c, a->id, alloc_network_connect_cni, a);
    else
        alloc_request_end(a, 0, NULL);
}

/* Checks the network after a restart of the agent. After a restart of the machine, the
 * launcher creates it again. */
void alloc_network_restore(struct allocrun *a)
{
    if (alloc_has_own_network(a))
        alloc_network_request(a, alloc_network_on_restored);
}

/* ---- removal ----------------------------------------------------------------------- */
static void alloc_network_on_removed(const struct launcher_answer *r, void *arg)
{
    struct allocrun *a = arg;

    struct plugin *maker = alloc_network_find_driver(a);

    if (r->code < 0)
        log_warn(CLIENT_LOG, "cannot remove a network namespace", "alloc_id", a->id,
                 "reason", r->error, NULL);
    if (maker)
        plugin_driver_network_end(maker, a->id);
    alloc_request_end(a, 0, NULL);
}

static void alloc_network_on_cni_disconnected(void *arg)
{
    struct allocrun *a = arg;

    launcher_remove_netns(a->c->launcher, a->id, alloc_network_on_removed, a);
}

void alloc_network_remove(struct allocrun *a)
{
    if (!alloc_has_own_network(a))
        return;
    alloc_request_begin(a);
    if (network_mode_is_cni(alloc_network_config(a)->mode))
        cni_disconnect(a->c, a->id, alloc_network_on_cni_disconnected, a);
    else
        alloc_network_on_cni_disconnected(a);
}

void client_networks_remove_orphans(struct client *c)
{
    _cleanup_free_ char *path = nm_asprintf("%s/networks", nm_s(c->o.plugins.data_dir));
    DIR *d = opendir(path);

    for (struct dirent *e; d && (e = readdir(d));) {
        const struct allocrun *a = nm_map_get(c->allocs, e->d_name);

        if (nm_is_uuid(e->d_name) && (!a || a->phase >= ALLOC_DEAD))
            launcher_remove_netns(c->launcher, e->d_name, NULL, NULL);
    }
    if (d)
        closedir(d);
    cni_sweep(c);
}
