/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the state of a check: whether its status is a result of its present definition,
 * for the present run of its task. The status itself is a member of the check.
 *
 * A catalog that runs checks lists a status at all times. That status can be
 * initial_status, or a result from before an update of the job or a start of the task.
 * While the state doubts the catalog, these rules apply (checks.c):
 * [I1] A listed success is no result. The client probes the instance, and reports a
 * failing answer.
 * [I2] No failure counts for check_restart.
 * [I3] The doubt ends when the probe confirms a listed success, or when the catalog has
 * run the check.
 *
 * This file has no side effects. The client saves the state with the status. */
#ifndef CLIENT_CHECK_STATE_H
#define CLIENT_CHECK_STATE_H

/* The client saves these numbers, so append new states. */
enum check_state {
    CHECK_AWAITED,   /* The check has no result yet. */
    CHECK_CURRENT,   /* The status is a result of the present definition. */
    CHECK_INHERITED, /* The instance has passed before, and keeps its routes. */
    CHECK_DOUBTED,   /* The status in the catalog can be older than the definition. */
    CHECK_INHERITED_DOUBTED, /* Both of the previous two states apply. */
    /* An update has added the check to a service in a catalog. The catalog can omit the
     * running instance until the first result, and its status is doubted. */
    CHECK_ADDED,
    CHECK_STATE_COUNT
};

enum check_event {
    /* The client or the catalog has run the present definition [I3]. */
    CHECK_ON_RESULT,
    /* An update in place has kept or replaced the check of a passing instance, or the
     * agent has loaded a success of its previous run. */
    CHECK_ON_INHERIT,
    /* An update in place has given a service in a catalog a check with a new ID. */
    CHECK_ON_ADD,
    /* The earlier result no longer applies, for example after a start of the task. */
    CHECK_ON_DISCARD,
    /* The catalog lists a status that it can have got without the present definition, or
     * without the present run of the task. */
    CHECK_ON_DOUBT,
    CHECK_EVENT_COUNT
};

enum check_state check_state_get_next(enum check_state state, enum check_event event);
/* Returns true if routes count the check as passing, while deployments wait for it. */
bool check_state_is_inherited(enum check_state state);
bool check_state_doubts_catalog(enum check_state state);

#endif
