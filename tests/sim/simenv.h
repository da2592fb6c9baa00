/* SPDX-License-Identifier: Apache-2.0 */
/* simenv simulates several machines in one process: a common clock, and a disk and an
 * event loop for each of them. Modules use them through struct nm_env. The seed
 * determines everything that happens.
 *
 * Disk: written data is visible immediately, but durable only after a sync; names are
 * durable after a sync of their directory. After a crash, any part of the unsynced
 * changes can be missing: in each sector of 512 bytes, the old or the new data remains,
 * or rarely a mixture of both. Of the changes of a directory, the first ones remain.
 *
 * Crashes can happen at any file operation (sim_node.crash_in). After that, each
 * operation returns -EIO, and the test finds that node->dead is set.
 *
 * Event loop: if late_max_ns is set, the loop of a node is sometimes blocked, as by a
 * large request or a paused machine. Events of this time are delivered together
 * afterwards, in their order. */
#ifndef NM_SIMENV_H
#define NM_SIMENV_H

#include "base/base.h"
#include "base/env.h"

struct sim;

struct sim_node {
    struct nm_env env; /* its member ctx points to this node */
    struct sim *sim;
    int id;
    bool dead;        /* set after a planned crash */
    int64_t crash_in; /* number of file operations until a crash; negative: never */
    /* number of file operations until one returns -EIO; negative: never */
    int64_t eio_in;
    bool eio_struck;     /* an operation has returned -EIO */
    uint64_t space;      /* size of the disk in bytes; 0: unlimited */
    bool lying;          /* sync has no effect */
    int64_t work_max_ns; /* maximum duration of work in a worker thread */
    int64_t late_max_ns; /* maximum time for which the event loop is blocked; 0: never */
    /* Maximum delay of the next loop iteration, so that events of other nodes come
     * first. */
    int64_t turn_max_ns;
    int64_t late_until; /* the loop is blocked until this time */
    uint64_t ops, syncs;
    struct sim_disk *disk;
    unsigned timers; /* number of active timers */
};

struct sim *sim_new(uint64_t seed);
void sim_free(struct sim *sim);
struct nm_rng *sim_rng(struct sim *sim);
bool sim_chance(struct sim *sim, double p);
/* returns a number from lo to hi */
int64_t sim_between(struct sim *sim, int64_t lo, int64_t hi);
int64_t sim_time(const struct sim *sim);
struct sim_node *sim_node_new(struct sim *sim, int id);
/* Returns whether the event loop of the node is blocked. Do not call functions of the
 * node in this case. */
bool sim_node_late(const struct sim_node *node);

/* Calls fn(arg) after this time. If `node` is not NULL and crashes before, drop(arg) is
 * called instead. */
void sim_at(struct sim *sim, struct sim_node *node, int64_t after_ns,
            void (*fn)(void *arg), void *arg, void (*drop)(void *arg));
/* Processes one event. Returns false if there is none until this time. */
bool sim_step(struct sim *sim, int64_t until);

/* Simulates a power failure. The caller must free all modules of the node before. The
 * disk keeps only durable data, and the node can be used again. */
void sim_node_crash(struct sim_node *node);
/* Stops the node in an orderly way: no data is lost. */
void sim_node_stop(struct sim_node *node);

/* Runs the seeds that the environment selects, and prints their speed. SIM_SEEDS is the
 * number of seeds (default: `usual`), SIM_FROM the first one (default: 1), and SIM_SEED a
 * single one.
 * With SIM_PARTS, only seeds with the remainder SIM_PART run. */
void sim_seeds(const char *what, uint64_t usual, void (*run)(uint64_t seed, void *arg),
               void *arg);
bool sim_verbose(void); /* Returns whether SIM_VERBOSE is set. */

/* Access to the files of a node, for tests of damaged disks. */
uint8_t *sim_file(struct sim_node *node, const char *path, size_t *ret_n);
void sim_file_cut(struct sim_node *node, const char *path, size_t size);
void sim_files(struct sim_node *node,
               void (*fn)(const char *path, size_t size, void *arg), void *arg);
uint64_t sim_disk_used(struct sim_node *node);
/* Returns a copy of the disk. */
struct sim_disk *sim_disk_copy(struct sim_node *node);
/* Replaces the disk by a copy of `disk`. */
void sim_disk_set(struct sim_node *node, const struct sim_disk *disk);
void sim_disk_free(struct sim_disk *disk);

#endif
