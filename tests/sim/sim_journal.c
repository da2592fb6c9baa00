/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the journal of a client (host/client/state/statedb.c) on a simulated disk. The
 * agent is killed, the power fails, or the disk returns an error, at any file operation.
 * After each restart, every name must have a complete value that is at least as new as
 * the last one whose sync was confirmed. */
#include "simenv.h"

#include "client/state/state.h"

#define NAMES 5
#define RESTARTS 12
#define CHANGES_MAX 60 /* between two restarts */
#define VERSIONS_MAX (RESTARTS * CHANGES_MAX + 1)
/* Values of this size fill the journal, so that it is written anew. */
#define LARGE_VALUE (1u << 20)

/* The versions of one name. Version 0 is its absence at the beginning. */
struct cluster_history {
    char name[8];
    uint32_t size[VERSIONS_MAX]; /* 0: this version deletes the name */
    uint32_t newest;
    uint32_t saved;   /* the last version of this run of the agent, or 0 */
    uint32_t syncing; /* the value of `saved` when the pending sync was requested */
    uint32_t durable;
};

struct machine {
    uint64_t seed;
    struct sim *sim;
    struct sim_node *node;
    struct statedb *db;
    struct cluster_history names[NAMES];
    bool has_large_values, is_syncing, is_flushed;
};

static uint64_t confirmed_syncs;

static void machine_fail(const struct machine *machine,
                         const struct cluster_history *history, const char *what)
{
    printf("VIOLATION seed %llu: %s %s; version %u was synced\n",
           (unsigned long long)machine->seed, history->name, what, history->durable);
    fflush(stdout);
    _Exit(1);
}

/* A value is the number of its version, and then the lowest byte of this number. */
static void value_encode(const struct cluster_history *history, uint32_t version,
                         struct nm_buf *ret)
{
    if (!history->size[version])
        return;
    nm_buf_reserve(ret, history->size[version]);
    memset(ret->p, (uint8_t)version, history->size[version]);
    memcpy(ret->p, &version, sizeof version);
    ret->n = history->size[version];
}

static void machine_change_value(struct machine *machine)
{
    struct cluster_history *history =
        &machine->names[sim_between(machine->sim, 0, NAMES - 1)];
    _cleanup_(nm_buf_done) struct nm_buf value = { 0 };

    history->saved = ++history->newest;
    if (machine->has_large_values && history == machine->names)
        history->size[history->newest] = LARGE_VALUE;
    else if (sim_chance(machine->sim, 0.85))
        history->size[history->newest] = (uint32_t)sim_between(machine->sim, 4, 3000);
    value_encode(history, history->newest, &value);
    statedb_put(machine->db, history->name, value.p, value.n);
}

static void machine_on_synced(int code, void *arg)
{
    struct machine *machine = arg;

    machine->is_syncing = false;
    if (code < 0 || machine->node->dead)
        return;
    confirmed_syncs++;
    for (int i = 0; i < NAMES; i++)
        machine->names[i].durable =
            NM_MAX(machine->names[i].durable, machine->names[i].syncing);
}

static void machine_request_sync(struct machine *machine)
{
    for (int i = 0; i < NAMES; i++)
        machine->names[i].syncing = machine->names[i].saved;
    machine->is_syncing = true;
    statedb_sync(machine->db, machine_on_synced, machine);
}

static void machine_check_value(struct machine *machine,
                                const struct cluster_history *history)
{
    _cleanup_(nm_buf_done) struct nm_buf found = { 0 }, expected = { 0 };
    int code = statedb_get(machine->db, history->name, &found);
    uint32_t version;

    if (code == -ENOENT) {
        for (version = history->durable; version <= history->newest; version++)
            if (!history->size[version])
                return;
        machine_fail(machine, history, "is lost");
    }
    if (code < 0 || found.n < sizeof version)
        machine_fail(machine, history, "cannot be read");
    memcpy(&version, found.p, sizeof version);
    if (version < history->durable || version > history->newest)
        machine_fail(machine, history, "has an outdated value");
    value_encode(history, version, &expected);
    if (found.n != expected.n || memcmp(found.p, expected.p, found.n) != 0)
        machine_fail(machine, history, "has a damaged value");
}

/* Reads a small value while a write can be in progress. This read uses up no fault. */
static void machine_read_value(struct machine *machine)
{
    struct sim_node *node = machine->node;
    int64_t crash_in = node->crash_in, eio_in = node->eio_in;

    if (node->dead)
        return;
    node->crash_in = node->eio_in = -1;
    machine_check_value(machine, &machine->names[NAMES - 1]);
    node->crash_in = crash_in;
    node->eio_in = eio_in;
}

static void machine_on_flushed(void *arg)
{
    ((struct machine *)arg)->is_flushed = true;
}

/* Ends the agent without further file operations, and perhaps cuts the power. */
static void machine_crash(struct machine *machine)
{
    machine->node->dead = true;
    machine->is_flushed = false;
    statedb_flush(machine->db, machine_on_flushed, machine);
    while (!machine->is_flushed)
        sim_step(machine->sim, sim_time(machine->sim) + NM_SECOND);
    statedb_free(machine->db);
    if (sim_chance(machine->sim, 0.5)) {
        sim_node_crash(machine->node);
        return;
    }
    sim_node_stop(machine->node);
    machine->node->dead = false;
    machine->node->crash_in = machine->node->eio_in = -1;
}

static void machine_run_agent(struct machine *machine)
{
    machine->db = statedb_new(&machine->node->env);
    if (statedb_check_readable(machine->db, NM_UNREAD) < 0)
        machine_fail(machine, machine->names, "is in a journal that counts as damaged");
    for (int i = 0; i < NAMES; i++) {
        machine_check_value(machine, &machine->names[i]);
        machine->names[i].saved = 0;
    }
    machine->node->crash_in =
        sim_between(machine->sim, 0, sim_chance(machine->sim, 0.3) ? 8 : 100);
    if (sim_chance(machine->sim, 0.5))
        machine->node->eio_in = sim_between(machine->sim, 0, 20);
    for (int i = 0; i < CHANGES_MAX && !machine->node->dead; i++) {
        int64_t until =
            sim_time(machine->sim) + sim_between(machine->sim, 0, 10 * NM_MILLISECOND);

        /* A failed sync makes the client write a new journal. Disturb that, too. */
        if (machine->node->eio_struck && sim_chance(machine->sim, 0.3))
            machine->node->eio_in = sim_between(machine->sim, 0, 20);
        else if (machine->node->eio_struck)
            machine->node->crash_in = sim_between(machine->sim, 0, 20);
        machine->node->eio_struck = false;
        machine_change_value(machine);
        if (!machine->is_syncing && sim_chance(machine->sim, 0.3))
            machine_request_sync(machine);
        while (sim_step(machine->sim, until))
            machine_read_value(machine);
    }
    machine_crash(machine);
}

static void journal_run_seed(uint64_t seed, void *arg)
{
    _cleanup_free_ struct machine *machine = nm_alloc(sizeof *machine);

    (void)arg;
    machine->seed = seed;
    machine->sim = sim_new(seed);
    machine->node = sim_node_new(machine->sim, 1);
    machine->node->work_max_ns = 5 * NM_MILLISECOND;
    (void)machine->node->env.fs.mkdir(&machine->node->env, ".", 0700);
    machine->has_large_values = seed % 50 == 0;
    for (int i = 0; i < NAMES; i++)
        snprintf(machine->names[i].name, sizeof machine->names[i].name, "%c.task",
                 'a' + i);
    for (int i = 0; i < RESTARTS; i++)
        machine_run_agent(machine);
    sim_free(machine->sim);
}

int main(void)
{
    if (!sim_verbose())
        nm_log_set_level(NM_LOG_ERROR + 1);
    sim_seeds("sim_journal", 300, journal_run_seed, NULL);
    printf("%llu syncs were confirmed\n", (unsigned long long)confirmed_syncs);
    return confirmed_syncs == 0; /* the checks would prove nothing */
}
