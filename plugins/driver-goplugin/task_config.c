/* SPDX-License-Identifier: Apache-2.0 */
/* Converts a task to the protobuf message that an external go-plugin driver receives. All
 * parts are allocated, so that the message can be freed like a received one. */
#include "goplugin.h"

#define MIB (1 << 20)

static void *memory_allocate(size_t n)
{
    void *p = calloc(1, n ? n : 1);

    if (!p)
        abort();
    return p;
}

static char *text_copy(const char *text)
{
    char *p = strdup(text ? text : "");

    if (!p)
        abort();
    return p;
}

/* Creates a nested message: M(Go__Text, go__text). */
#define M(T, name) name##_made(memory_allocate(sizeof(T)))
#define MADE(T, name)                                                                    \
    static T *name##_made(void *p)                                                       \
    {                                                                                    \
        name##__init(p);                                                                 \
        return p;                                                                        \
    }
MADE(Go__Task, go__task)
MADE(Go__Text, go__text)
MADE(Go__Number, go__number)
MADE(Go__Resources, go__resources)
MADE(Go__Allocated, go__allocated)
MADE(Go__Cpu, go__cpu)
MADE(Go__Memory, go__memory)
MADE(Go__Address, go__address)
MADE(Go__Linux, go__linux)
MADE(Go__Port, go__port)
MADE(Go__Mount, go__mount)
MADE(Go__Device, go__device)
MADE(Go__Network, go__network)
MADE(Go__Hosts, go__hosts)
MADE(Go__Dns, go__dns)

static char **strings_to_array(const nomad_strings *strings, size_t *ret_n)
{
    char **v = memory_allocate(strings->n * sizeof *v);

    for (uint32_t i = 0; i < strings->n; i++)
        v[i] = text_copy(strings->v[i]);
    *ret_n = strings->n;
    return v;
}

static Go__Text *text_entry_new(const char *key, size_t key_n, const char *value)
{
    Go__Text *m = M(Go__Text, go__text);

    m->key = strndup(key, key_n);
    m->value = text_copy(value);
    return m;
}

static void task_set_environment(const struct nomad_task *task, Go__Task *m)
{
    size_t n = 0;

    while (task->env[n])
        n++;
    m->env = memory_allocate((n + 1) * sizeof *m->env);
    for (size_t i = 0; i < n; i++) {
        size_t name = strcspn(task->env[i], "=");

        m->env[m->n_env++] = text_entry_new(
            task->env[i], name, task->env[i][name] ? task->env[i] + name + 1 : "");
    }
    m->env[m->n_env++] = text_entry_new(RUN_VARIABLE, strlen(RUN_VARIABLE), task->id);
    m->device_env = memory_allocate(task->device_env.n * sizeof *m->device_env);
    for (uint32_t i = 0; i < task->device_env.n; i++)
        m->device_env[m->n_device_env++] = text_entry_new(
            task->device_env.k[i], strlen(task->device_env.k[i]), task->device_env.v[i]);
}

/* Adds the ports in two forms, because drivers from before Nomad 0.12 read them from the
 * network resources in the message. */
static void resources_set_ports(const struct nomad_task *task, Go__Resources *rs)
{
    Go__Address *a = M(Go__Address, go__address);

    rs->allocated->networks = memory_allocate(sizeof a);
    rs->allocated->networks[rs->allocated->n_networks++] = a;
    rs->ports = memory_allocate(task->ports.n * sizeof *rs->ports);
    a->dynamic_ports = memory_allocate(task->ports.n * sizeof *a->dynamic_ports);
    for (uint32_t i = 0; i < task->ports.n; i++) {
        const struct nomad_port *port = task->ports.v[i];
        Go__Number *old = M(Go__Number, go__number);
        Go__Port *m = M(Go__Port, go__port);

        m->label = text_copy(port->label);
        m->value = (int32_t)port->value;
        m->to = (int32_t)port->to;
        m->host_ip = text_copy(port->host_ip);
        old->key = text_copy(port->label);
        old->value = m->value;
        rs->ports[rs->n_ports++] = m;
        a->dynamic_ports[a->n_dynamic_ports++] = old;
        if (i == 0)
            a->ip = text_copy(port->host_ip);
    }
}

static void task_set_resources(const struct nomad_task *task, Go__Task *m)
{
    const struct nomad_resources *resources = task->resources;
    Go__Resources *rs = m->resources = M(Go__Resources, go__resources);
    Go__Linux *l = rs->machine = M(Go__Linux, go__linux);

    rs->allocated = M(Go__Allocated, go__allocated);
    rs->allocated->cpu = M(Go__Cpu, go__cpu);
    rs->allocated->cpu->shares = resources->cpu_mhz;
    rs->allocated->memory = M(Go__Memory, go__memory);
    rs->allocated->memory->memory_mb = resources->memory_bytes / MIB;
    rs->allocated->memory->memory_max_mb = resources->memory_max_bytes / MIB;
    l->cpu_shares = resources->cpu_mhz;
    l->memory_limit_bytes = resources->memory_max_bytes > resources->memory_bytes
                                ? resources->memory_max_bytes
                                : resources->memory_bytes;
    l->cpuset_cpus = text_copy(resources->cpuset);
    l->share_of_cpu = resources->cpu_percent / 100;
    resources_set_ports(task, rs);
}

static void task_set_files(const struct nomad_task *task, Go__Task *m)
{
    m->mounts = memory_allocate(task->mounts.n * sizeof *m->mounts);
    for (uint32_t i = 0; i < task->mounts.n; i++) {
        const struct nomad_mount *from = task->mounts.v[i];
        Go__Mount *to = m->mounts[m->n_mounts++] = M(Go__Mount, go__mount);

        to->task_path = text_copy(from->task_path);
        to->host_path = text_copy(from->host_path);
        to->readonly = from->readonly;
        to->propagation = text_copy(from->propagation);
    }
    m->devices = memory_allocate(task->devices.n * sizeof *m->devices);
    for (uint32_t i = 0; i < task->devices.n; i++) {
        const struct nomad_device_file *from = task->devices.v[i];
        Go__Device *to = m->devices[m->n_devices++] = M(Go__Device, go__device);

        to->task_path = text_copy(from->task_path);
        to->host_path = text_copy(from->host_path);
        to->permissions = text_copy(from->permissions);
    }
}

static void task_set_network(const struct nomad_task *task, Go__Task *m)
{
    const struct nomad_task_network *network = task->network;
    const char *mode = network->mode ? network->mode : "",
               *netns = network->netns ? network->netns : "";

    if (*netns)
        m->network = network_read(task->alloc_id);
    if (!m->network && (*netns || !strcmp(mode, "none"))) {
        m->network = M(Go__Network, go__network);
        m->network->mode = *netns ? NETWORK_GROUP : NETWORK_NONE;
        m->network->path = text_copy(netns);
        m->network->hosts = M(Go__Hosts, go__hosts);
        m->network->hosts->hostname = text_copy(network->hostname);
    }
    if (network->dns_servers.n || network->dns_searches.n || network->dns_options.n) {
        m->dns = M(Go__Dns, go__dns);
        m->dns->servers = strings_to_array(&network->dns_servers, &m->dns->n_servers);
        m->dns->searches = strings_to_array(&network->dns_searches, &m->dns->n_searches);
        m->dns->options = strings_to_array(&network->dns_options, &m->dns->n_options);
    }
}

Go__Task *describe_task(struct nomad_task *task, bool needs_config)
{
    const struct goplugin_whole *config = task->config;
    Go__Task *m = M(Go__Task, go__task);
    char reason[600];

    if (!config_encode(peer.task->spec, config->config.json, &m->msgpack_config, reason,
                       sizeof reason) &&
        needs_config) {
        grpc_free(m);
        nomad_fail(task, -EINVAL, "%s", reason);
        return NULL;
    }
    m->id = text_copy(task->id);
    m->name = text_copy(task->name);
    m->user = text_copy(task->user);
    m->alloc_dir = text_copy(task->alloc_dir);
    m->stdout_path = output_path(task, 1);
    m->stderr_path = output_path(task, 2);
    m->task_group_name = text_copy(task->group);
    m->job_name = text_copy(task->job_name);
    m->alloc_id = text_copy(task->alloc_id);
    m->job_id = text_copy(task->job_id);
    m->namespace_ = text_copy(task->ns);
    m->node_name = text_copy(task->node_name);
    m->node_id = text_copy(task->node_id);
    task_set_environment(task, m);
    task_set_resources(task, m);
    task_set_files(task, m);
    task_set_network(task, m);
    return m;
}
