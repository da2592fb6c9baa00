/* SPDX-License-Identifier: Apache-2.0 */
/* The evaluation broker decides which evaluation is processed next. It is used on the
 * leader only, holds references to stored evaluations, and writes nothing.
 *
 * Rules (docs/internals/servers.md, "Evaluation queue")
 *
 * [B1] At most one evaluation for each (namespace, job) is ready or outstanding. The
 * others wait in a heap of their job: higher priority first, then the newer one
 * (ModifyIndex).
 *
 * [B2] The ready evaluations of a scheduler type have an order: higher priority first,
 * then lower CreateIndex. Among several types the best head is next; ties are broken at
 * random.
 *
 * [B3] An ack makes the best waiting evaluation of the job ready. All others that wait
 * become cancelable; the leader marks them canceled in batches.
 *
 * [B4] A delivery that is not answered within nack_timeout counts as a nack. The first
 * redelivery comes after initial_nack_delay, the n-th after (n - 1) * subsequent_delay.
 * After delivery_limit deliveries the evaluation moves to the failed queue.
 *
 * [B5] An evaluation whose wait or wait_until is in the future is delayed with a timer.
 *
 * [B6] An evaluation that is enqueued again under the token of its delivery is kept. It
 * is enqueued after an ack and dropped after a nack.
 *
 * [B7] Each namespace has ready heaps of its own. With fair share, among heads of equal
 * priority, that of the namespace with the smallest share is next. A namespace's share is
 * its fraction of the CPU or of the memory that all competing namespaces use, whichever
 * is larger.
 *
 * [B8] A namespace that has used too much of the scheduler's time comes after those with
 * a smaller debt, whatever the priorities are.
 *
 * All functions run on the loop; the time comes from `env`. */
#ifndef NM_BROKER_H
#define NM_BROKER_H

#include "base/base.h"
#include "base/env.h"
#include "model/model.h"

struct broker;

#define BROKER_FAILED_QUEUE "_failed"

struct broker_usage {
    double cpu, memory;
};

struct broker_options {
    int64_t nack_timeout_ns;          /* default: 60 s */
    int64_t initial_nack_delay_ns;    /* default: 1 s */
    int64_t subsequent_nack_delay_ns; /* default: 20 s */
    int delivery_limit;               /* default: 3 */
    uint64_t seed; /* seed of the random numbers of [B2] and of the tokens */
    /* Reports that an evaluation is ready, at most once in each loop iteration. */
    void (*on_ready)(void *arg);
    /* Returns the resources of the allocations of a namespace. Needed only for [B7]. */
    struct broker_usage (*get_usage)(void *arg, const char *ns);
    /* Returns the debt of a namespace [B8]. Can be NULL. */
    int64_t (*get_debt)(void *arg, const char *ns);
    void *arg;
};

struct broker *broker_new(struct nm_env *env, const struct broker_options *options);
void broker_free(struct broker *broker);

/* Starts or stops the broker. A stopped broker is empty and ignores new evaluations. A
 * new broker is stopped. */
void broker_set_enabled(struct broker *broker, bool on);
bool broker_enabled(const struct broker *broker);
/* Turns [B7] on or off for evaluations that become ready from now on. */
void broker_set_fair_share(struct broker *broker, bool on);
/* Returns true if fair share has to choose between several namespaces. */
bool broker_is_contended(const struct broker *broker);

/* Adds an evaluation and takes a reference. Ignores an evaluation whose ID is already in
 * the broker, unless `token` matches its outstanding delivery ([B6]). `token` may be
 * NULL. */
void broker_enqueue(struct broker *broker, const struct nm_eval *eval, const char *token);

/* Returns the next evaluation of one of the `count` types, or NULL. The broker owns the
 * reference. *ret_token and *ret_wait_index are valid until the ack or nack. The state
 * must have reached *ret_wait_index, the highest ModifyIndex of the job's evaluations,
 * before the evaluation is processed. */
const struct nm_eval *broker_dequeue(struct broker *broker, const char *const *types,
                                     size_t count, const char **ret_token,
                                     uint64_t *ret_wait_index);

/* Returns the token of the evaluation's current delivery, or NULL if no delivery waits
 * for an ack or nack. */
const char *broker_outstanding(const struct broker *broker, const char *eval_id);
/* These functions return 0, -ENOENT if the evaluation is not outstanding, or -EPERM if
 * the token belongs to another delivery. */
int broker_ack(struct broker *broker, const char *eval_id, const char *token);
int broker_nack(struct broker *broker, const char *eval_id, const char *token);
/* Stops the timeout of a delivery, for example while its plan waits to be applied. */
int broker_pause(struct broker *broker, const char *eval_id, const char *token);

/* Moves up to `count` cancelable evaluations ([B3]) to `out`. The caller owns the
 * references.
 */
size_t broker_take_cancelable(struct broker *broker, const struct nm_eval **out,
                              size_t count);

/* Removes an evaluation that was deleted from the state. */
void broker_forget(struct broker *broker, const char *eval_id);

struct broker_stats {
    size_t ready, unacked, pending, waiting, cancelable, failed;
};
void broker_get_stats(const struct broker *broker, struct broker_stats *ret);
/* Writes the statistics of up to `n` scheduler types, in order of first use, and returns
 * their number. The names are borrowed. */
struct broker_type_stats {
    const char *type;
    size_t ready, unacked;
};
size_t broker_type_stats(const struct broker *broker, struct broker_type_stats *ret,
                         size_t n);

#endif
