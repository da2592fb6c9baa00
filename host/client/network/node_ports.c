/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the ports of the node that allocations have, and reports them to the launcher,
 * which denies them to other namespaces (executor/isolation/held_ports.h). */
#include "client/network/network.h"
#include "client/state/protected_ports.h"

#define PORT_COUNT 65536

/* held_ports.c describes the format of a report. */
#define CHANGES "+\n"
#define RELEASED "*"
#define OPENED "!"
#define FORWARDED "forwarded"

struct port_visitor {
    void (*visit)(struct port_visitor *visitor, struct node_port port);
    struct nm_arena *arena;
    void *arg;
};

struct report_line {
    const char *namespace, *address;
    struct report_line *next;
};

struct port_report {
    struct nm_buf text;
    const struct alloc_runner *alloc; /* whose ports are being added */
    bool is_selected[PORT_COUNT];
    struct report_line *lines[PORT_COUNT];
};

static void port_visit(struct port_visitor *visitor, const char *address, int64_t number,
                       bool ignores_collision)
{
    struct node_port port = { .address = nm_s(address),
                              .number = number,
                              .ignores_collision = ignores_collision };

    if (number > 0 && number < PORT_COUNT)
        visitor->visit(visitor, port);
}

/* Visits the ports in the block resources { network } of a task. */
static void task_visit_ports(const struct nm_allocated_task_resources *task,
                             struct port_visitor *visitor)
{
    for (uint32_t i = 0; task && i < task->networks.n; i++) {
        const struct nm_network_resource *network = task->networks.v[i];
        const nm_list *lists[] = { &network->reserved_ports, &network->dynamic_ports };

        for (size_t list = 0; list < NM_COUNT(lists); list++)
            for (uint32_t j = 0; j < lists[list]->n; j++) {
                const struct nm_port *port = lists[list]->v[j];

                port_visit(visitor, network->ip, port->value, port->ignore_collision);
            }
    }
}

static void alloc_visit_ports(const struct alloc_runner *alloc,
                              struct port_visitor visitor)
{
    const struct nm_allocated_resources *resources = alloc->alloc->allocated_resources;

    if (!resources)
        return;
    for (uint32_t i = 0; resources->shared && i < resources->shared->ports.n; i++) {
        const struct nm_allocated_port_mapping *port = resources->shared->ports.v[i];

        port_visit(&visitor, port->host_ip, port->value, port->ignore_collision);
    }
    for (uint32_t i = 0; i < resources->tasks.n; i++)
        task_visit_ports(resources->tasks.v[i], &visitor);
}

static void list_add_port(struct port_visitor *visitor, struct node_port port)
{
    struct node_port *copy = NM_GET(visitor->arena, struct node_port);

    *copy = port;
    copy->name =
        nm_arena_printf(visitor->arena, "%s:%lld", port.address, (long long)port.number);
    nm_list_push(visitor->arena, visitor->arg, copy);
}

nm_list alloc_list_ports(const struct alloc_runner *alloc, struct nm_arena *arena)
{
    struct jobspec_port_sharing sharing =
        jobspec_group_get_port_sharing(alloc->tg, arena);
    nm_list ports = { 0 };

    alloc_visit_ports(alloc, (struct port_visitor){ list_add_port, arena, &ports });
    for (uint32_t i = 0; i < ports.n; i++) {
        struct node_port *port = ports.v[i];

        port->is_shared = jobspec_port_is_shared(&sharing, port->number);
    }
    return ports;
}

static bool lines_have_address(const struct report_line *line, const char *address)
{
    while (line && !nm_streq(line->address, address))
        line = line->next;
    return line != NULL;
}

/* Adds a line, unless the report has it or omits the port. */
static void report_add_line(struct port_report *report, const struct node_port *port,
                            const char *namespace, bool is_forwarded,
                            struct nm_arena *arena)
{
    struct report_line **line = &report->lines[port->number];

    if (!report->is_selected[port->number])
        return;
    for (; *line; line = &(*line)->next)
        if (nm_streq((*line)->namespace, namespace) &&
            nm_streq((*line)->address, port->address))
            return;
    *line = NM_GET(arena, struct report_line);
    **line = (struct report_line){ namespace, port->address, NULL };
    nm_buf_printf(&report->text, "%lld %s %s%s\n", (long long)port->number, namespace,
                  port->address, is_forwarded ? " " FORWARDED : "");
}

/* An allocation that holds no ports yet gets only addresses without a line. */
static void report_add_port(struct port_visitor *visitor, struct node_port port)
{
    struct port_report *report = visitor->arg;
    const struct alloc_runner *alloc = report->alloc;

    if (alloc->holds_ports ||
        !lines_have_address(report->lines[port.number], port.address))
        report_add_line(report, &port, alloc->alloc->namespace,
                        alloc_has_own_network(alloc), visitor->arena);
}

static void report_add_alloc(struct port_report *report, const struct alloc_runner *alloc,
                             struct nm_arena *arena)
{
    report->alloc = alloc;
    alloc_visit_ports(alloc, (struct port_visitor){ report_add_port, arena, report });
}

static void report_add_client(struct port_report *report, const struct client *client,
                              struct nm_arena *arena)
{
    nm_list retained = retained_ports_list(client, arena);

    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);)
        if (((struct alloc_runner *)iter.val)->holds_ports)
            report_add_alloc(report, iter.val, arena);
    /* Like a forwarded port, a retained port receives requests at only one address. */
    for (uint32_t i = 0; i < retained.n; i++) {
        const struct retained_port *port = retained.v[i];

        report_add_line(report, &port->port, port->namespace, true, arena);
    }
    /* Without the allocations that wait, a port would be free during an update. */
    for (struct nm_map_iter iter = { 0 }; nm_map_next(client->allocs, &iter);) {
        struct alloc_runner *alloc = iter.val;

        if (!alloc->holds_ports && alloc->phase < ALLOC_DEAD)
            report_add_alloc(report, alloc, arena);
    }
}

void node_ports_send(const struct client *client, const char *namespace, launcher_cb *cb,
                     void *arg)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct port_report *report = NM_GET(arena, struct port_report);
    nm_ints opened = protected_ports_list_opened(client, arena);

    for (uint32_t i = 0; i < opened.n; i++)
        nm_buf_printf(&report->text, "%lld " OPENED "\n", (long long)opened.v[i]);
    memset(report->is_selected, true, sizeof report->is_selected);
    report_add_client(report, client, arena);
    launcher_set_held_ports(client->launcher, client->node.id, namespace,
                            nm_buf_cstr(&report->text), cb, arg);
    nm_buf_done(&report->text);
}

void node_ports_create_groups(const struct client *client, const char *namespace,
                              launcher_cb *cb, void *arg)
{
    launcher_set_held_ports(client->launcher, client->node.id, namespace, CHANGES, cb,
                            arg);
}

static void node_ports_on_updated(const struct launcher_answer *answer, void *arg)
{
    (void)arg;
    /* If the launcher cannot use BPF at all, the events of tasks report this. */
    if (answer->code < 0 && answer->code != -ECANCELED && answer->code != -EPERM &&
        answer->code != -ENOSYS)
        log_warn(CLIENT_LOG, "cannot deny ports to other namespaces", "reason",
                 answer->error, NULL);
}

void node_ports_send_changes(const struct client *client, nm_list ports,
                             bool are_released)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct port_report *report;

    if (!client_is_hardened(client) || !ports.n)
        return;
    report = NM_GET(arena, struct port_report);
    for (uint32_t i = 0; i < ports.n; i++)
        report->is_selected[((struct node_port *)ports.v[i])->number] = true;
    nm_buf_printf(&report->text, CHANGES);
    report_add_client(report, client, arena);
    for (uint32_t i = 0; are_released && i < ports.n; i++)
        report_add_line(report, ports.v[i], RELEASED, false, arena);
    launcher_set_held_ports(client->launcher, client->node.id, "",
                            nm_buf_cstr(&report->text), node_ports_on_updated, NULL);
    nm_buf_done(&report->text);
}

void node_ports_update(const struct alloc_runner *alloc)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();

    node_ports_send_changes(alloc->client, alloc_list_ports(alloc, arena),
                            !alloc->holds_ports);
}

void node_ports_restore(const struct client *client)
{
    if (client_is_hardened(client))
        node_ports_send(client, "", node_ports_on_updated, NULL);
}

static void node_ports_on_weighted(const struct launcher_answer *answer, void *arg)
{
    /* Only the map of ports can fail, and its own reports log this. */
    (void)answer;
    (void)arg;
}

void node_ports_restore_weights(const struct client *client)
{
    if (client_is_hardened(client))
        launcher_set_held_ports(client->launcher, client->node.id, "", CHANGES,
                                node_ports_on_weighted, NULL);
}

void node_ports_update_weights(const struct task_runner *task)
{
    const struct alloc_runner *alloc = task->alloc;

    if (!alloc->detached && task->plugin && plugin_driver_sets_cores(task->plugin))
        node_ports_restore_weights(alloc->client);
}
