/* SPDX-License-Identifier: Apache-2.0 */
/* Determines whether a server has applied the entries that were committed in its absence:
 * before its start, during a pause of its process, or during a partition.
 *
 * After a start, all connections are new, and the messages of the leader show this.
 * Otherwise they can have waited in a connection since the absence began. So the follower
 * asks for the commit index. The answer repeats the follower's clock, which proves that
 * the question is newer than the absence. This is the read index of the dissertation,
 * section 6.4. */
#include "consensus/internal.h"

/* A longer silence of the leader, or delay of this process, is an absence. */
#define ABSENCE_NS (2 * NM_SECOND)
/* Time after a start or a pause in which a server expects a leader. */
#define FIRST_CONTACT_NS (3 * NM_SECOND)
/* A leader of an earlier version never answers. After this time, its messages suffice. */
#define ANSWER_WAIT_NS (30 * NM_SECOND)

static bool process_was_paused(const struct consensus *consensus)
{
    return consensus->timer.at_ns &&
           env_mono(consensus->env) - consensus->timer.at_ns > ABSENCE_NS;
}

static void catch_up_reset(struct consensus *consensus)
{
    consensus->catch_up.was_absent = true;
    consensus->catch_up.since_ns = 0;
    consensus->catch_up.asked_ns = 0;
    consensus->catch_up.index = 0;
}

void catch_up_check_pause(struct consensus *consensus)
{
    if (!process_was_paused(consensus))
        return;
    consensus->catch_up.resumed_ns = env_mono(consensus->env);
    catch_up_reset(consensus);
}

void consensus_record_contact(struct consensus *consensus)
{
    int64_t now_ns = env_mono(consensus->env);

    if ((consensus->contact || consensus->leader_term) &&
        now_ns - consensus->contact > ABSENCE_NS)
        catch_up_reset(consensus);
    consensus->contact = now_ns;
}

void catch_up_on_append(struct consensus *consensus, uint64_t from,
                        const struct c_message *message)
{
    typeof(consensus->catch_up) *state = &consensus->catch_up;
    int64_t now_ns = env_mono(consensus->env);
    struct nm_buf out = { 0 };

    if (!state->since_ns)
        state->since_ns = now_ns;
    if (!state->index &&
        (!state->was_absent || now_ns - state->since_ns > ANSWER_WAIT_NS))
        state->index = message->m.append_entries.leader_commit;
    if (state->index ||
        (state->asked_ns && now_ns - state->asked_ns < consensus->o.heartbeat_ns / 2))
        return;
    state->asked_ns = now_ns;
    raft_message_encode_commit(&out, MSG_ASK_COMMIT, now_ns, 0, consensus->address);
    consensus_send(consensus, from, message->address, &out);
}

void catch_up_on_question(struct consensus *consensus, uint64_t from,
                          const struct c_message *message)
{
    struct nm_buf out = { 0 };

    if (!consensus_has_lease(consensus) || !consensus_get_progress(consensus))
        return;
    raft_message_encode_commit(&out, MSG_COMMIT, message->clock,
                               raft_commit_index(&consensus->raft), consensus->address);
    consensus_send(consensus, from, message->address, &out);
}

void catch_up_on_answer(struct consensus *consensus, const struct c_message *message)
{
    typeof(consensus->catch_up) *state = &consensus->catch_up;

    if (!state->index && state->since_ns && message->clock >= state->since_ns &&
        message->clock <= state->asked_ns)
        state->index = message->commit_index;
}

bool consensus_is_catching_up(const struct consensus *consensus)
{
    int64_t resumed_ns = consensus->catch_up.resumed_ns;
    bool was_paused = process_was_paused(consensus);
    bool has_resumed =
        was_paused || env_mono(consensus->env) < resumed_ns + FIRST_CONTACT_NS;

    if (consensus->leader) /* The others can have elected a successor during a pause. */
        return has_resumed && (was_paused || consensus->leader_since < resumed_ns) &&
               !consensus_has_lease(consensus);
    if (!has_resumed && !consensus_get_leader(consensus, NULL))
        return false;
    return was_paused || !consensus->catch_up.index ||
           consensus->applied < consensus->catch_up.index;
}
