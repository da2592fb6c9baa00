/* SPDX-License-Identifier: Apache-2.0 */
/* Builds the environment of a task.
 *
 * Variables are set in this order, so that later ones can refer to earlier ones: the
 * agent's variables; allocation, ports, upstreams and tokens; metadata; results of hooks;
 * the job's env block. Values from templates are last, and are not interpolated.
 *
 * At the end, characters that a shell does not allow are replaced in the names of ports
 * and metadata. So "${NOMAD_META_a-b}" works in the job, and $NOMAD_META_a_b in the task.
 */
#include <ctype.h>

#include "jobspec/environment/taskenv.h"
#include "jobspec/jobspec.h"

/* Limit for the values of the ${...} in the variables themselves, which each use of the
 * environment pays for. By default, Linux starts no program with more. */
#define VARIABLE_REFERENCES_MAX_MIB 2u

struct taskenv_build {
    const struct task_env_input *in;
    struct nm_arena *arena;
    nomad_map *env;
    struct nm_places *index;       /* of env */
    const struct task_env *result; /* has its attributes and its limit already */
};

/* ---- maps with an index ------------------------------------------------------------ */

static const char *indexed_get(const nomad_map *map, const struct nm_places *index,
                               const char *name)
{
    uint32_t position = nm_places_get(index, name);

    return position == NM_NOWHERE ? NULL : map->v[position];
}

/* Works like nm_map_set(), in constant time, but copies neither `name` nor `value`. */
static void indexed_set(struct nm_arena *arena, nomad_map *map, struct nm_places *index,
                        const char *name, const char *value)
{
    uint32_t position = nm_places_put(index, name, map->n);

    if (position == map->n)
        nm_map_add(arena, map, "", "");
    map->k[position] = name;
    map->v[position] = value;
}

/* Returns an index of the map that needs no nm_places_done(). */
static struct nm_places index_create(struct nm_arena *arena, const nomad_map *map)
{
    _cleanup_(nm_places_done) struct nm_places index = { 0 };
    struct nm_places copy;

    for (uint32_t i = 0; i < map->n; i++)
        nm_places_put(&index, map->k[i], i);
    copy = index;
    if (index.many) {
        copy.many = NM_GET_N(arena, index.slots, struct nm_place);
        memcpy(copy.many, index.many, index.slots * sizeof *index.many);
    }
    return copy;
}

const char *task_env_get_variable(const struct task_env *env, const char *name)
{
    return indexed_get(&env->env, &env->env_index, name);
}

const char *task_env_get_attribute(const struct task_env *env, const char *name)
{
    return indexed_get(&env->attrs, &env->attrs_index, name);
}

/* ---- parts of a job ---------------------------------------------------------------- */

const struct nm_task_group *task_env_group(const struct nm_alloc *alloc)
{
    for (uint32_t i = 0; alloc->job && i < alloc->job->task_groups.n; i++) {
        const struct nm_task_group *tg = NM_AT(nm_task_group, alloc->job->task_groups, i);

        if (nm_streq(tg->name, alloc->task_group))
            return tg;
    }
    return NULL;
}

nomad_map task_env_meta(const struct nm_job *job, const struct nm_task_group *tg,
                        const struct nm_task *task, struct nm_arena *arena)
{
    /* Add the task's keys first, then the group's, then the job's. If keys differ only in
     * case (b, B), the key that is added last provides the value of NOMAD_META_B. */
    const nomad_map *from[] = { task ? &task->meta : NULL, tg ? &tg->meta : NULL,
                                &job->meta };
    _cleanup_(nm_places_done) struct nm_places seen = { 0 };
    nomad_map map = { 0 };

    for (size_t i = 0; i < NM_COUNT(from); i++)
        for (uint32_t k = 0; from[i] && k < from[i]->n; k++)
            if (nm_places_insert(&seen, from[i]->k[k]))
                nm_map_add(arena, &map, from[i]->k[k], from[i]->v[k]);
    return map;
}

const char *task_env_cores(struct nm_arena *arena, const nm_ints *numbers)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    for (uint32_t i = 0; i < numbers->n; i++) {
        uint32_t k = i;

        while (k + 1 < numbers->n && numbers->v[k + 1] == numbers->v[k] + 1)
            k++;
        nm_buf_printf(&buffer, "%s%lld", i ? "," : "", (long long)numbers->v[i]);
        if (k > i)
            nm_buf_printf(&buffer, "-%lld", (long long)numbers->v[k]);
        i = k;
    }
    return nm_arena_str(arena, nm_buf_cstr(&buffer));
}

const char *task_env_host_port(struct nm_arena *arena, const char *ip, int64_t port)
{
    return nm_arena_printf(arena, strchr(ip, ':') ? "[%s]:%lld" : "%s:%lld", ip,
                           (long long)port);
}

/* ---- setters ----------------------------------------------------------------------- */

static void task_env_set(struct taskenv_build *build, const char *name, const char *value)
{
    indexed_set(build->arena, build->env, build->index, nm_arena_str(build->arena, name),
                nm_arena_str(build->arena, nm_s(value)));
}

static void task_env_set_nonempty(struct taskenv_build *build, const char *name,
                                  const char *value)
{
    if (!nm_empty(value))
        task_env_set(build, name, value);
}

static void task_env_set_int(struct taskenv_build *build, const char *name, int64_t value)
{
    if (value)
        task_env_set(build, name,
                     nm_arena_printf(build->arena, "%lld", (long long)value));
}

static void task_env_set_prefixed(struct taskenv_build *build, const char *prefix,
                                  const char *name, const char *value)
{
    task_env_set(build, nm_arena_printf(build->arena, "%s%s", prefix, name), value);
}

static const char *task_env_format_int(struct taskenv_build *build, int64_t value)
{
    return nm_arena_printf(build->arena, "%lld", (long long)value);
}

/* ---- allocation -------------------------------------------------------------------- */

static void task_env_add_resources(struct taskenv_build *build)
{
    const struct nm_alloc *alloc = build->in->alloc;
    const struct nm_allocated_task_resources *resources;

    if (!build->in->task || !alloc->allocated_resources)
        return;
    resources = NM_DICT_GET(nm_allocated_task_resources,
                            alloc->allocated_resources->tasks, build->in->task->name);
    if (!resources)
        return;
    task_env_set_int(build, "NOMAD_MEMORY_LIMIT", resources->memory->memory_mb);
    task_env_set_int(build, "NOMAD_MEMORY_MAX_LIMIT", resources->memory->memory_max_mb);
    task_env_set_int(build, "NOMAD_CPU_LIMIT", resources->cpu->cpu_shares);
    task_env_set(build, "NOMAD_CPU_CORES",
                 resources->cpu->reserved_cores.n
                     ? task_env_cores(build->arena, &resources->cpu->reserved_cores)
                     : " ");
}

/* Returns "2" for "web.front[2]". */
static const char *task_env_alloc_index(struct taskenv_build *build, const char *name)
{
    const char *open = strrchr(name, '[');
    size_t n = open ? strspn(open + 1, "0123456789") : 0;

    return n && open[n + 1] == ']' ? nm_arena_strn(build->arena, open + 1, n) : "";
}

static void task_env_add_alloc(struct taskenv_build *build)
{
    const struct task_env_input *in = build->in;
    const struct nm_alloc *alloc = in->alloc;
    const struct nm_job *job = alloc->job;

    task_env_set_nonempty(build, "NOMAD_ALLOC_DIR", in->alloc_dir);
    task_env_set_nonempty(build, "NOMAD_TASK_DIR", in->task_dir);
    task_env_set_nonempty(build, "NOMAD_SECRETS_DIR", in->secrets_dir);
    task_env_add_resources(build);
    task_env_set_nonempty(build, "NOMAD_ALLOC_ID", alloc->id);
    task_env_set_nonempty(build, "NOMAD_SHORT_ALLOC_ID",
                          nm_arena_strn(build->arena, alloc->id, strnlen(alloc->id, 8)));
    task_env_set_nonempty(build, "NOMAD_ALLOC_NAME", alloc->name);
    task_env_set_nonempty(build, "NOMAD_GROUP_NAME", alloc->task_group);
    task_env_set_nonempty(build, "NOMAD_ALLOC_INDEX",
                          task_env_alloc_index(build, alloc->name));
    for (uint32_t i = 0; i < alloc->results.n; i++)
        task_env_set_nonempty(build, alloc->results.k[i], alloc->results.v[i]);
    task_env_set_nonempty(build, "NOMAD_TASK_NAME", in->task ? in->task->name : NULL);
    task_env_set_nonempty(build, "NOMAD_JOB_ID", alloc->job_id);
    task_env_set_nonempty(build, "NOMAD_JOB_NAME", job->name);
    task_env_set_nonempty(build, "NOMAD_JOB_PARENT_ID", job->parent_id);
    task_env_set_nonempty(build, "NOMAD_DC", in->node->datacenter);
    task_env_set_nonempty(build, "NOMAD_NAMESPACE", alloc->namespace);
    task_env_set_nonempty(build, "NOMAD_REGION", in->region);
    task_env_set_nonempty(build, "NOMAD_PARENT_CGROUP", in->node->cgroup_parent);
}

/* ---- ports ------------------------------------------------------------------------- */

static void task_env_add_shared_ports(struct taskenv_build *build, const nm_list *ports)
{
    const struct nm_alloc_network_status *net = build->in->network;

    for (uint32_t i = 0; i < ports->n; i++) {
        const struct nm_allocated_port_mapping *mapping =
            NM_AT(nm_allocated_port_mapping, *ports, i);
        const char *addr =
            task_env_host_port(build->arena, mapping->host_ip, mapping->value);
        int64_t to = mapping->to > 0 ? mapping->to : mapping->value;

        task_env_set_prefixed(build, "NOMAD_ADDR_", mapping->label, addr);
        task_env_set_prefixed(build, "NOMAD_HOST_ADDR_", mapping->label, addr);
        task_env_set_prefixed(build, "NOMAD_HOST_PORT_", mapping->label,
                              task_env_format_int(build, mapping->value));
        task_env_set_prefixed(build, "NOMAD_IP_", mapping->label, mapping->host_ip);
        task_env_set_prefixed(build, "NOMAD_HOST_IP_", mapping->label, mapping->host_ip);
        task_env_set_prefixed(build, "NOMAD_PORT_", mapping->label,
                              task_env_format_int(build, to));
        task_env_set_prefixed(build, "NOMAD_ALLOC_PORT_", mapping->label,
                              task_env_format_int(build, to));
        if (!net || nm_empty(net->address))
            continue;
        task_env_set_prefixed(build, "NOMAD_ALLOC_INTERFACE_", mapping->label,
                              net->interface_name);
        task_env_set_prefixed(build, "NOMAD_ALLOC_IP_", mapping->label, net->address);
        task_env_set_prefixed(build, "NOMAD_ALLOC_ADDR_", mapping->label,
                              task_env_host_port(build->arena, net->address, to));
    }
}

/* Adds a port of the task's own network block (the older form). */
static void task_env_add_own_port(struct taskenv_build *build,
                                  const struct nm_network_resource *network,
                                  const struct nm_port *port)
{
    const char *mapped = build->in->driver_ports
                             ? nm_map_value(build->in->driver_ports, port->label)
                             : NULL;

    task_env_set_prefixed(build, "NOMAD_ADDR_", port->label,
                          task_env_host_port(build->arena, network->ip, port->value));
    task_env_set_prefixed(build, "NOMAD_IP_", port->label, network->ip);
    task_env_set_prefixed(build, strchr(network->ip, ':') ? "NOMAD_IPv6_" : "NOMAD_IPv4_",
                          port->label, network->ip);
    task_env_set_prefixed(build, "NOMAD_HOST_PORT_", port->label,
                          task_env_format_int(build, port->value));
    task_env_set_prefixed(build, "NOMAD_PORT_", port->label,
                          mapped ? mapped : task_env_format_int(build, port->value));
}

static void task_env_add_other_port(struct taskenv_build *build, const char *task,
                                    const struct nm_network_resource *network,
                                    const struct nm_port *port)
{
    const char *name = nm_arena_printf(build->arena, "%s_%s", task, port->label);

    task_env_set_prefixed(build, "NOMAD_ADDR_", name,
                          task_env_host_port(build->arena, network->ip, port->value));
    task_env_set_prefixed(build, "NOMAD_IP_", name, network->ip);
    task_env_set_prefixed(build, "NOMAD_PORT_", name,
                          task_env_format_int(build, port->value));
}

static void task_env_add_task_ports(struct taskenv_build *build, const char *task,
                                    const struct nm_allocated_task_resources *resources)
{
    bool own = build->in->task && nm_streq(task, build->in->task->name);

    for (uint32_t i = 0; i < resources->networks.n; i++) {
        const struct nm_network_resource *network =
            NM_AT(nm_network_resource, resources->networks, i);
        const nm_list *lists[] = { &network->reserved_ports, &network->dynamic_ports };

        for (size_t k = 0; k < NM_COUNT(lists); k++) {
            for (uint32_t m = 0; m < lists[k]->n; m++) {
                const struct nm_port *port = NM_AT(nm_port, *lists[k], m);

                if (own)
                    task_env_add_own_port(build, network, port);
                else
                    task_env_add_other_port(build, task, network, port);
            }
        }
        if (own)
            break; /* only the first network belongs to the task */
    }
}

static void task_env_add_ports(struct taskenv_build *build)
{
    const struct nm_allocated_resources *resources =
        build->in->alloc->allocated_resources;

    if (!resources)
        return;
    for (uint32_t i = 0; i < resources->tasks.n; i++)
        task_env_add_task_ports(build, resources->tasks.k[i], resources->tasks.v[i]);
    if (resources->shared)
        task_env_add_shared_ports(build, &resources->shared->ports);
}

/* Replaces characters that a shell does not allow in names. Keeps ".", as Nomad does. */
static const char *task_env_clean_name(struct nm_arena *arena, const char *name)
{
    char *text = nm_arena_str(arena, name);

    for (char *p = text; *p; p++)
        if (!isalnum((unsigned char)*p) && *p != '_' && *p != '.')
            *p = '_';
    return text;
}

static void task_env_add_upstream(struct taskenv_build *build,
                                  const struct nm_consul_upstream *upstream)
{
    const char *names[] = { upstream->destination_name,
                            task_env_clean_name(build->arena,
                                                upstream->destination_name) };

    for (size_t i = 0; i < NM_COUNT(names); i++) {
        task_env_set_prefixed(build, "NOMAD_UPSTREAM_IP_", names[i], "127.0.0.1");
        task_env_set_prefixed(build, "NOMAD_UPSTREAM_PORT_", names[i],
                              task_env_format_int(build, upstream->local_bind_port));
        task_env_set_prefixed(
            build, "NOMAD_UPSTREAM_ADDR_", names[i],
            task_env_host_port(build->arena, "127.0.0.1", upstream->local_bind_port));
    }
}

static void task_env_add_upstreams(struct taskenv_build *build)
{
    const struct nm_task_group *tg = task_env_group(build->in->alloc);

    for (uint32_t i = 0; tg && i < tg->services.n; i++) {
        const struct nm_service *service = NM_AT(nm_service, tg->services, i);
        const struct nm_consul_proxy *proxy =
            service->connect && service->connect->sidecar_service
                ? service->connect->sidecar_service->proxy
                : NULL;

        for (uint32_t k = 0; proxy && k < proxy->upstreams.n; k++)
            task_env_add_upstream(build, NM_AT(nm_consul_upstream, proxy->upstreams, k));
    }
}

/* ---- proxies ----------------------------------------------------------------------- */
#define PROXY_ADMIN_PORT 19000
#define PROXY_READY_PORT 19100

/* Returns the address of a mesh proxy's admin or readiness endpoint. A group with its own
 * network uses the IP address `own`, as in Nomad. In the node's network, each allocation
 * gets its own loopback address, because several proxies use the same ports there. */
static const char *proxy_address(const struct nm_alloc *alloc, const char *own,
                                 size_t port, struct nm_arena *arena)
{
    const struct nm_task_group *tg = task_env_group(alloc);
    const struct nm_network_resource *network =
        tg && tg->networks.n ? NM_AT(nm_network_resource, tg->networks, 0) : NULL;
    unsigned part[3] = { 0 };

    if (network && !nm_empty(network->mode) && !nm_streq(network->mode, "host"))
        return nm_arena_printf(arena, "%s:%zu", own, port);
    for (size_t i = 0; i < strlen(alloc->id); i++)
        part[i % 3] = part[i % 3] * 31 + (unsigned char)alloc->id[i];
    return nm_arena_printf(arena, "127.%u.%u.%u:%zu", part[0] % 254 + 1,
                           part[1] % 254 + 1, part[2] % 254 + 1, port);
}

const char *task_env_proxy_admin(const struct nm_alloc *alloc, size_t index,
                                 struct nm_arena *arena)
{
    return proxy_address(alloc, "127.0.0.2", PROXY_ADMIN_PORT + index, arena);
}

const char *task_env_proxy_ready(const struct nm_alloc *alloc, size_t index,
                                 struct nm_arena *arena)
{
    return proxy_address(alloc, "127.0.0.1", PROXY_READY_PORT + index, arena);
}

static void task_env_add_proxies(struct taskenv_build *build)
{
    const struct nm_task_group *tg = task_env_group(build->in->alloc);

    for (uint32_t i = 0; tg && i < tg->tasks.n; i++) {
        const char *kind = nm_s(NM_AT(nm_task, tg->tasks, i)->kind);
        const char *colon = strchr(kind, ':'), *name;

        if (!colon || !nm_has_prefix(kind, "connect-") ||
            nm_has_prefix(kind, "connect-native:") ||
            jobspec_task_find_mesh_service(tg, tg->tasks.v[i]))
            continue;
        name = task_env_clean_name(build->arena, colon + 1);
        task_env_set_prefixed(build, "NOMAD_ENVOY_ADMIN_ADDR_", name,
                              task_env_proxy_admin(build->in->alloc, i, build->arena));
        task_env_set_prefixed(build, "NOMAD_ENVOY_READY_ADDR_", name,
                              task_env_proxy_ready(build->in->alloc, i, build->arena));
    }
}

/* Sets the variables whose names are separated by spaces, unless the value is NULL. */
static void task_env_set_each(struct taskenv_build *builder, const char *names,
                              const char *value)
{
    char *rest = value ? nm_arena_str(builder->arena, names) : NULL;

    for (const char *name; (name = strsep(&rest, " ")) != NULL;)
        if (*name)
            task_env_set(builder, name, value);
}

static void task_env_add_tokens(struct taskenv_build *build)
{
    const nomad_map *map = build->in->tokens;

    if (!nm_empty(build->in->token)) {
        task_env_set(build, "NOMAD_TOKEN", build->in->token);
        task_env_set(build, "NOMAD_UNIX_ADDR",
                     nm_arena_printf(build->arena, "unix://%s/api.sock",
                                     nm_s(build->in->secrets_dir)));
    }
    for (uint32_t i = 0; map && i < map->n; i++)
        task_env_set_prefixed(build, "NOMAD_TOKEN_", map->k[i], map->v[i]);
    task_env_set_each(build, build->in->catalog_variables, build->in->catalog_credential);
    task_env_set_each(build, build->in->store_token_variables, build->in->store_token);
    if (!nm_empty(build->in->store_ns))
        task_env_set_each(build, build->in->store_ns_variables, build->in->store_ns);
}

/* ---- metadata and env block -------------------------------------------------------- */

static const char *task_env_uppercase(struct nm_arena *arena, const char *text)
{
    char *u = nm_arena_str(arena, text);

    for (char *p = u; *p; p++)
        *p = (char)toupper((unsigned char)*p);
    return u;
}

/* Returns the length of a name in ${...}: letters, digits and -_./, as in HashiCorp's
 * argument parser. */
static size_t reference_length(const char *p)
{
    size_t n = 0;

    while (isalnum((unsigned char)p[n]) || (p[n] && strchr("-_./", p[n])))
        n++;
    return n;
}

static const char *task_env_replace_while_building(struct taskenv_build *build,
                                                   const char *text);

/* An entry of a map whose entries can refer to each other. */
struct taskenv_entry {
    const char *name, *value;
    char *unread; /* a copy of the text whose references were not followed yet */
    bool visited;
};

/* Returns an entry that `entry` refers to and that was not visited yet, or NULL. */
static struct taskenv_entry *entry_next_used(struct taskenv_entry *entry,
                                             struct taskenv_entry *all,
                                             const struct nm_places *index)
{
    while ((entry->unread = strstr(entry->unread, "${"))) {
        size_t length = reference_length(entry->unread += 2);
        uint32_t position;

        if (entry->unread[length] != '}')
            continue;
        entry->unread[length] = '\0';
        position = nm_places_get(index, entry->unread);
        entry->unread += length + 1;
        if (position != NM_NOWHERE && !all[position].visited)
            return &all[position];
    }
    return NULL;
}

/* Sets the variables of `map`. An entry is set after the entries that it refers to. In a
 * cycle of references, and where an entry refers to its own name, the reference resolves
 * to the value that the variable had before. The function is not recursive, because a job
 * can have thousands of entries in one chain. */
static void task_env_add_replaced(struct taskenv_build *build, const nomad_map *map)
{
    uint32_t n = map ? map->n : 0, depth = 0;
    struct taskenv_entry *all = NM_GET_N(build->arena, n + 1, struct taskenv_entry);
    struct taskenv_entry **path = NM_GET_N(build->arena, n + 1, struct taskenv_entry *);
    _cleanup_(nm_places_done) struct nm_places index = { 0 };

    for (uint32_t i = 0; i < n; i++) {
        const char *references = nm_s(strstr(nm_s(map->v[i]), "${"));

        all[i] = (struct taskenv_entry){
            map->k[i], map->v[i],
            nm_arena_printf(build->arena, "%s %s", map->k[i], references), false
        };
        nm_places_put(&index, map->k[i], i);
    }
    for (uint32_t i = 0; i < n; i++) {
        struct taskenv_entry *entry = all[i].visited ? NULL : &all[i];

        while (entry) {
            entry->visited = true;
            path[depth++] = entry;
            while (depth && !(entry = entry_next_used(path[depth - 1], all, &index))) {
                const struct taskenv_entry *ready = path[--depth];

                indexed_set(build->arena, build->env, build->index,
                            task_env_replace_while_building(build, ready->name),
                            task_env_replace_while_building(build, ready->value));
            }
        }
    }
}

static void task_env_add_meta(struct taskenv_build *build)
{
    const struct nm_job *job = build->in->alloc->job;
    nomad_map meta = task_env_meta(job, task_env_group(build->in->alloc), build->in->task,
                                   build->arena);
    const struct nm_parameterized_job_config *config = job->parameterized_job;
    _cleanup_(nm_places_done) struct nm_places keys = { 0 }, index = { 0 };
    nomad_map vars = { 0 };

    for (uint32_t i = 0; i < meta.n; i++)
        nm_places_put(&keys, meta.k[i], i);
    for (uint32_t i = 0; config && job->dispatched && i < config->meta_optional.n; i++)
        if (nm_places_insert(&keys, config->meta_optional.v[i]))
            nm_map_add(build->arena, &meta, config->meta_optional.v[i], "");
    for (uint32_t i = 0; i < meta.n; i++) {
        const char *names[] = { task_env_uppercase(build->arena, meta.k[i]), meta.k[i] };

        for (size_t k = 0; k < NM_COUNT(names); k++)
            indexed_set(build->arena, &vars, &index,
                        nm_arena_printf(build->arena, "NOMAD_META_%s", names[k]),
                        meta.v[i]);
    }
    task_env_add_replaced(build, &vars);
}

static nomad_map task_env_clean_names(struct nm_arena *arena, const nomad_map *map)
{
    static const char *const prefixes[] = { "NOMAD_ADDR_", "NOMAD_IP_", "NOMAD_PORT_",
                                            "NOMAD_HOST_PORT_", "NOMAD_META_" };
    _cleanup_(nm_places_done) struct nm_places index = { 0 };
    nomad_map to = { 0 };

    for (uint32_t i = 0; i < map->n; i++) {
        const char *name = map->k[i];

        for (size_t k = 0; k < NM_COUNT(prefixes); k++) {
            if (nm_has_prefix(map->k[i], prefixes[k])) {
                name = task_env_clean_name(arena, map->k[i]);
                break;
            }
        }
        indexed_set(arena, &to, &index, name, map->v[i]);
    }
    return to;
}

/* Replaces ${NOMAD_envoy_version} in the node metadata that names the image of a proxy.
 * The service mesh chooses this version. */
static const char *task_env_replace_proxy_version(const struct task_env_input *in,
                                                  struct nm_arena *arena,
                                                  const char *meta)
{
    static const char reference[] = "${NOMAD_envoy_version}";
    const char *version =
        in->hook_env ? nm_map_value(in->hook_env, "NOMAD_envoy_version") : NULL;
    const char *at = version && meta ? nm_find_text(meta, reference) : NULL;

    return at ? nm_arena_printf(arena, "%.*s%s%s", (int)(at - meta), meta, version,
                                at + sizeof reference - 1)
              : meta;
}

static nomad_map task_env_node_attrs(const struct task_env_input *in,
                                     struct nm_arena *arena)
{
    const struct nm_node *node = in->node;
    nomad_map map = { 0 };

    nm_map_set(arena, &map, "node.unique.id", node->id);
    nm_map_set(arena, &map, "node.region", nm_s(in->region));
    nm_map_set(arena, &map, "node.datacenter", node->datacenter);
    nm_map_set(arena, &map, "node.unique.name", node->name);
    nm_map_set(arena, &map, "node.class", node->node_class);
    nm_map_set(arena, &map, "node.pool", node->node_pool);
    for (uint32_t i = 0; i < node->attributes.n; i++)
        nm_map_add(arena, &map, nm_arena_printf(arena, "attr.%s", node->attributes.k[i]),
                   node->attributes.v[i]);
    for (uint32_t i = 0; i < node->meta.n; i++)
        nm_map_add(arena, &map, nm_arena_printf(arena, "meta.%s", node->meta.k[i]),
                   task_env_replace_proxy_version(in, arena, node->meta.v[i]));
    for (uint32_t i = 0; in->secrets && i < in->secrets->n; i++)
        nm_map_add(arena, &map, nm_arena_printf(arena, "secret.%s", in->secrets->k[i]),
                   in->secrets->v[i]);
    return map;
}

static nomad_map task_env_build_variables(const struct task_env_input *in,
                                          struct task_env *result, struct nm_arena *arena)
{
    size_t *left = result->references_left;
    size_t withheld = *left - NM_MIN(*left, (size_t)VARIABLE_REFERENCES_MAX_MIB << 20);
    _cleanup_(nm_places_done) struct nm_places index = { 0 };
    nomad_map env = { 0 };
    struct taskenv_build build = { in, arena, &env, &index, result };

    *left -= withheld;
    for (uint32_t i = 0; in->host_env && i < in->host_env->n; i++)
        task_env_set(&build, in->host_env->k[i], in->host_env->v[i]);
    task_env_add_alloc(&build);
    task_env_add_ports(&build);
    task_env_add_upstreams(&build);
    task_env_add_proxies(&build);
    task_env_add_tokens(&build);
    task_env_add_meta(&build);
    task_env_add_replaced(&build, in->hook_env);
    task_env_add_replaced(&build, in->device_env);
    task_env_add_replaced(&build, in->task ? &in->task->env : NULL);
    for (uint32_t i = 0; in->template_env && i < in->template_env->n; i++)
        task_env_set(&build, in->template_env->k[i], in->template_env->v[i]);
    if (*left)
        *left += withheld;
    else if (withheld)
        result->references_max_mib = VARIABLE_REFERENCES_MAX_MIB;
    return task_env_clean_names(arena, &env);
}

struct task_env *task_env_build(const struct task_env_input *in, struct nm_arena *arena)
{
    struct task_env *env = NM_GET(arena, struct task_env);
    const struct nm_task_group *group = task_env_group(in->alloc);
    uint32_t task_count = group ? NM_MAX(group->tasks.n, 1u) : 1;
    struct task_env_input client = *in;

    env->references_max_mib = NM_MAX(TASK_ENV_REFERENCES_MAX_MIB / task_count, 1u);
    env->references_left = NM_GET(arena, size_t);
    *env->references_left = (size_t)env->references_max_mib << 20;
    if (in->references_max_bytes)
        *env->references_left = in->references_max_bytes;
    env->secrets_known = in->secrets != NULL;
    env->attrs = task_env_node_attrs(in, arena);
    env->attrs_index = index_create(arena, &env->attrs);
    env->env = task_env_build_variables(in, env, arena);
    env->env_index = index_create(arena, &env->env);
    for (uint32_t i = 0; in->device_env && i < in->device_env->n; i++)
        nm_map_set(arena, &env->device_env, in->device_env->k[i],
                   task_env_replace(env, arena, in->device_env->v[i]));
    env->host_alloc_dir = nm_s(in->host_alloc_dir);
    env->host_task_root = nm_s(in->host_task_root);
    client.alloc_dir = env->host_alloc_dir;
    client.task_dir = nm_arena_printf(arena, "%s/local", env->host_task_root);
    client.secrets_dir = nm_arena_printf(arena, "%s/secrets", env->host_task_root);
    env->client = task_env_build_variables(&client, env, arena);
    env->client_index = index_create(arena, &env->client);
    return env;
}

/* ---- references: ${name} ----------------------------------------------------------- */

bool task_env_count_reference(const struct task_env *env, const char *value)
{
    *env->references_left -= strnlen(value, *env->references_left);
    return *env->references_left > 0;
}

/* Replaces references by the attributes of `env` and by the given variables. */
static const char *task_env_replace_from(const struct task_env *env,
                                         struct nm_arena *arena, const char *text,
                                         const nomad_map *variables,
                                         const struct nm_places *index)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    const char *p = nm_s(text);

    if (!strstr(p, "${"))
        return nm_arena_str(arena, p);
    while (*p) {
        size_t n = p[0] == '$' && p[1] == '{' ? reference_length(p + 2) : 0;
        const char *value = NULL;

        if (n && p[2 + n] == '}') {
            const char *name = nm_arena_strn(arena, p + 2, n);

            value = task_env_get_attribute(env, name);
            if (!value)
                value = indexed_get(variables, index, name);
        }
        if (value && task_env_count_reference(env, value)) {
            nm_buf_puts(&buffer, value);
            p += n + 3;
        } else {
            n = 1 + strcspn(p + 1, "$");
            nm_buf_put(&buffer, p, n);
            p += n;
        }
    }
    return nm_arena_str(arena, nm_buf_cstr(&buffer));
}

static const char *task_env_replace_while_building(struct taskenv_build *build,
                                                   const char *text)
{
    return task_env_replace_from(build->result, build->arena, text, build->env,
                                 build->index);
}

const char *task_env_replace(const struct task_env *env, struct nm_arena *arena,
                             const char *text)
{
    return task_env_replace_from(env, arena, text, &env->env, &env->env_index);
}

int task_env_check_size(const struct task_env *env, struct nm_error *reterr)
{
    if (*env->references_left)
        return 0;
    return nm_fail(
        reterr, -E2BIG,
        "the task definition exceeds %u MiB after its references (${...}) are replaced",
        env->references_max_mib);
}

int task_env_fail_unknown_secret(const struct task_env *env, const char *name,
                                 struct nm_error *reterr)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };

    for (uint32_t i = 0; i < env->attrs.n; i++)
        if (nm_has_prefix(env->attrs.k[i], "secret."))
            nm_buf_printf(&buffer, "%s${%s}", buffer.n ? ", " : "", env->attrs.k[i]);
    if (!buffer.n)
        return nm_fail(reterr, NM_EINVALID,
                       "${%s} is unknown: the task has no secret block", name);
    return nm_fail(reterr, NM_EINVALID,
                   "${%s} is unknown; the task has these secrets: %s", name,
                   nm_buf_cstr(&buffer));
}

int task_env_check_secrets(const struct task_env *env, struct nm_arena *arena,
                           const char *text, struct nm_error *reterr)
{
    for (const char *p = nm_s(text);
         env->secrets_known && (p = strstr(p, "${secret."));) {
        size_t n = reference_length(p += 2);
        const char *name = nm_arena_strn(arena, p, n);

        if (p[n] == '}' && !task_env_get_attribute(env, name) &&
            !task_env_get_variable(env, name))
            return task_env_fail_unknown_secret(env, name, reterr);
    }
    return 0;
}

static nomad_strings task_env_replace_list(const struct task_env *env,
                                           struct nm_arena *arena,
                                           const nomad_strings *strings)
{
    nomad_strings to = { 0 };

    for (uint32_t i = 0; i < strings->n; i++)
        nm_strings_push(arena, &to, task_env_replace(env, arena, strings->v[i]));
    return to;
}

nomad_map task_env_replace_map(const struct task_env *env, struct nm_arena *arena,
                               const nomad_map *map)
{
    _cleanup_(nm_places_done) struct nm_places index = { 0 };
    nomad_map to = { 0 };

    for (uint32_t i = 0; i < map->n; i++)
        indexed_set(arena, &to, &index, task_env_replace(env, arena, map->k[i]),
                    task_env_replace(env, arena, map->v[i]));
    return to;
}

static void task_env_replace_in_object(const struct task_env *env, struct nm_arena *arena,
                                       const struct nomad_schema *schema, void *object);

static void task_env_replace_in_field(const struct task_env *env, struct nm_arena *arena,
                                      const struct nomad_field *field, void *value)
{
    nm_strings_map *lists = value;
    nm_list *blocks = value;

    switch (field->kind) {
    case NM_K_STRING:
        *(const char **)value = task_env_replace(env, arena, *(const char **)value);
        break;
    case NM_K_STRINGS:
        *(nomad_strings *)value = task_env_replace_list(env, arena, value);
        break;
    case NM_K_MAP:
        *(nomad_map *)value = task_env_replace_map(env, arena, value);
        break;
    case NM_K_STRINGSMAP:
        for (uint32_t i = 0; i < lists->n; i++) {
            lists->k[i] = task_env_replace(env, arena, lists->k[i]);
            lists->v[i] = task_env_replace_list(env, arena, &lists->v[i]);
        }
        break;
    case NM_K_LIST:
        for (uint32_t i = 0; i < blocks->n; i++)
            task_env_replace_in_object(env, arena, field->sub, blocks->v[i]);
        break;
    default:
        assert(field->kind == NM_K_BLOCK);
        task_env_replace_in_object(env, arena, field->sub, *(void **)value);
    }
}

static void task_env_replace_in_object(const struct task_env *env, struct nm_arena *arena,
                                       const struct nomad_schema *schema, void *object)
{
    static const struct {
        const struct nomad_schema *schema;
        uint32_t row;
    } fields[] = {
#define I(type, member) { &type##_schema, type##_F_##member },
#include "jobspec/environment/interpolated.tbl.h"
#undef I
    };

    for (size_t i = 0; object && i < NM_COUNT(fields); i++) {
        const struct nomad_field *field = nm_row(fields[i].schema, fields[i].row);

        if (fields[i].schema == schema)
            task_env_replace_in_field(env, arena, field, NM_AT_OFFSET(object, field));
    }
}

void *task_env_replace_fields(const struct task_env *env, struct nm_arena *arena,
                              const struct nomad_schema *schema, const void *object)
{
    void *copy = nm_copy_(schema, object, arena);

    task_env_replace_in_object(env, arena, schema, copy);
    return copy;
}

const char *const *task_env_list(const struct task_env *env, struct nm_arena *arena)
{
    const char **v = NM_GET_N(arena, env->env.n + 1, const char *);

    for (uint32_t i = 0; i < env->env.n; i++)
        v[i] = nm_arena_printf(arena, "%s=%s", env->env.k[i], env->env.v[i]);
    qsort(v, env->env.n, sizeof *v, nm_text_compare);
    return v;
}

/* ---- paths ------------------------------------------------------------------------- */

/* Returns an absolute path without "." and "..". Does not read the file system. */
static const char *path_normalize(struct nm_arena *arena, const char *path)
{
    _cleanup_(nm_buf_done) struct nm_buf buffer = { 0 };
    const char *p = path;

    while (*p) {
        size_t n = strcspn(p, "/");

        if (n == 2 && p[0] == '.' && p[1] == '.') {
            while (buffer.n && buffer.p[buffer.n - 1] != '/')
                buffer.n--;
            if (buffer.n)
                buffer.n--;
        } else if (n && !(n == 1 && p[0] == '.')) {
            nm_buf_putc(&buffer, '/');
            nm_buf_put(&buffer, p, n);
        }
        p += n + (p[n] == '/');
    }
    return buffer.n ? nm_arena_str(arena, nm_buf_cstr(&buffer)) : "/";
}

static bool path_is_below(const char *path, const char *dir)
{
    size_t n = strlen(dir);

    return strncmp(path, dir, n) == 0 && (path[n] == 0 || path[n] == '/');
}

const char *task_env_client_path(const struct task_env *env, struct nm_arena *arena,
                                 const char *path, bool join, bool *ret_escapes)
{
    const char *root = env->host_task_root;
    const char *p =
        task_env_replace_from(env, arena, path, &env->client, &env->client_index);

    if (*p != '/' || (join && !path_is_below(path_normalize(arena, p), root) &&
                      !path_is_below(path_normalize(arena, p), env->host_alloc_dir)))
        p = nm_arena_printf(arena, "%s/%s", root, p);
    p = path_normalize(arena, p);
    *ret_escapes = !path_is_below(p, root) && !path_is_below(p, env->host_alloc_dir);
    return p;
}
