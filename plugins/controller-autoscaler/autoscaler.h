/* SPDX-License-Identifier: Apache-2.0 */
/* Declares the parts of the autoscaler. After a function has failed, session->reason()
 * returns the reason. */
#ifndef AUTOSCALER_H
#define AUTOSCALER_H

#include "common/text/json.h"
#include "nomad/controller.h"

#define SECOND INT64_C(1000000000)
#define REASON_SIZE 600

/* The state of one policy, for a task group or for machines. Only the thread that
 * evaluates the policy uses it. */
struct policy_state {
    struct nomad_instance *instance;
    const struct nomad_session *session;
    /* An element of /v1/scaling/policies, or of `policies` in session->block. */
    json_t *definition;
    struct nomad_scale_policy *parsed; /* NULL before the first round */
    /* Memory of all parsed policies of the namespace; NULL for machines. */
    _Atomic size_t *namespace_bytes;
    int64_t min, max;
    /* These flags prevent a report of the same error in each round. */
    bool has_check_error, has_refusal;
    struct {
        int64_t started_ns; /* Unix time of the first round */
        int64_t count;      /* as last read or set; -1: unknown */
        int64_t changed_ns; /* Unix time of the last known change */
        bool has_grown;     /* this session made that change, and added machines */
        bool has_restored;  /* nodes of an interrupted removal are eligible again */
    } machines;
};

/* Evaluate a policy once. Return the nanoseconds until the next round, or a negative
 * value if the policy can never have an effect. */
int64_t group_run_round(struct policy_state *policy);
int64_t machines_run_round(struct policy_state *policy);

/* ---- round.c ----------------------------------------------------------------------- */
struct scale_round {
    struct policy_state *policy;
    const struct nomad_scale_group *group; /* NULL for machines */
    int64_t count;
    /* Answers a query of the source "nomad-apm". */
    int (*measure_usage)(const struct scale_round *round,
                         const struct nomad_measure *request);
    /* The results. `error` describes a failed check if the previous round had none. */
    int64_t new_count;
    char reason[REASON_SIZE], error[REASON_SIZE];
};
void round_run_checks(struct scale_round *round);
/* Returns -ENOSPC if the policies of the namespace have used their memory. */
int policy_parse(struct policy_state *policy, const json_t *block);
void policy_unload(struct policy_state *policy);
bool policy_is_in_cooldown(const struct policy_state *policy, int64_t changed_ns,
                           bool has_grown);
int64_t clock_read_ns(clockid_t clock);

/* ---- votes.c ----------------------------------------------------------------------- */
struct scale_vote {
    const char *group; /* of checks whose votes are combined; "": none */
    int64_t wanted;
    const char *reason;
    bool is_given;
};
/* Returns the highest count that the votes request, or `count` if there are none. Within
 * a group of checks, a vote for a change overrides the votes for no change. */
int64_t votes_choose(int64_t count, const struct scale_vote *votes, uint32_t vote_count,
                     const char **ret_reason);

/* ---- strategies.c ------------------------------------------------------------------ */
/* Returns -ENOENT, and sets no reason, if the strategy is not built in. */
int strategy_decide(struct nomad_instance *in, struct nomad_decide *decide);

/* ---- api.c ------------------------------------------------------------------------- */
struct api_position {
    long long index;
    char next_token[128]; /* "" on the last page */
};

/* Both functions free `url_take`, and return -ENOENT for the status 404. The caller
 * frees *ret. `ret_position` can be NULL. */
int api_get(struct nomad_instance *instance, const struct nomad_session *session,
            char *url_take, json_t **ret, struct api_position *ret_position);
int api_put(const struct policy_state *policy, char *url_take, json_t *body_take);

#endif
