/* SPDX-License-Identifier: Apache-2.0 */
/* Guards the use of the Raft engine (libraft): checks its version and struct layout, and
 * checks encoded configurations before the engine decodes them. */
#include "consensus/internal.h"

static_assert(RAFT_VERSION_NUMBER == 2201,
              "the step interface is that of libraft 0.22.1");

/* Decodes a configuration. The engine's decoder does not check lengths, so this function
 * does it first. */
int configuration_decode(const void *bytes, size_t size, struct raft_configuration *ret)
{
    const uint8_t *p = bytes, *end = p + size;
    struct raft_buffer buf = { (void *)bytes, size };
    uint64_t count = 0;

    if (size < 9 || p[0] != 1)
        return -EBADMSG;
    for (int i = 0; i < 8; i++)
        count |= (uint64_t)p[1 + i] << (8 * i);
    if (count == 0 || count > CONSENSUS_SERVERS_MAX)
        return -EBADMSG;
    p += 9;
    for (uint64_t i = 0; i < count; i++) {
        const uint8_t *zero;

        if (end - p < 8)
            return -EBADMSG;
        p += 8;
        zero = memchr(p, 0, (size_t)(end - p));
        if (!zero || zero - p >= CONSENSUS_ADDRESS_MAX || end - zero < 2 ||
            zero[1] > RAFT_SPARE)
            return -EBADMSG;
        p = zero + 2;
    }
    return raft_configuration_decode(&buf, ret) == 0 ? 0 : -EBADMSG;
}

/* ---- the engine's record of a follower [G12] --------------------------------------- */
/* The layout of struct raft_progress in libraft 0.22.1, which its header does not define.
 * engine_check_progress_layout() compares it with the answers of the engine before it is
 * used. */
struct engine_progress {
    unsigned short state; /* 0: the leader sends one message at a time, and waits */
    unsigned short catch_up, features, capacity;
    raft_index next_index, match_index;
    raft_time last_send, last_recv;
    raft_index snapshot_index;
    raft_time snapshot_sent;
};

static struct engine_progress *engine_progress_of(struct raft *raft, raft_id id)
{
    struct engine_progress *all = (void *)raft->leader_state.progress;

    assert(raft_state(raft) == RAFT_LEADER);
    for (unsigned i = 0; i < raft->configuration.n; i++)
        if (raft->configuration.servers[i].id == id)
            return &all[i];
    return NULL;
}

void engine_reset_progress(struct raft *raft, raft_id id, raft_index index)
{
    struct engine_progress *progress = engine_progress_of(raft, id);

    assert(progress && index <= raft_last_index(raft));
    progress->state = 0;
    progress->match_index = 0;
    progress->next_index = index + 1;
    progress->snapshot_index = 0;
    progress->snapshot_sent = UINT64_MAX;
}

/* Creates a test engine that leads three servers, and returns true if its progress
 * records match struct engine_progress. */
static bool engine_check_progress_layout(void)
{
    struct raft *raft = nm_alloc(sizeof *raft);
    struct raft_snapshot_metadata md = { .index = 7,
                                         .term = 1,
                                         .configuration_index = 1 };
    struct raft_event ev = { .type = RAFT_START };
    struct raft_update update = { 0 };
    raft_index match = 0;
    bool ok = false;

    if (raft_init(raft, NULL, NULL, 1, "probe") != 0) {
        free(raft);
        return false;
    }
    raft->tracer = NULL;
    raft_configuration_init(&md.configuration);
    raft_configuration_add(&md.configuration, 1, "probe", RAFT_VOTER);
    raft_configuration_add(&md.configuration, 2, "second", RAFT_STANDBY);
    raft_configuration_add(&md.configuration, 3, "third", RAFT_STANDBY);
    ev.start.term = 1;
    ev.start.metadata = &md;
    ev.start.start_index = 8;
    if (raft_step(raft, &ev, &update) == 0 && raft_state(raft) == RAFT_LEADER) {
        struct engine_progress *progress = engine_progress_of(raft, 3);

        ok = progress->state == 0 && progress->next_index == 8 &&
             progress->match_index == 0 && progress->snapshot_index == 0 &&
             progress->snapshot_sent == UINT64_MAX;
        progress->match_index = ok ? 5 : progress->match_index;
        ok = ok && raft_match_index(raft, 3, &match) == 0 && match == 5 &&
             raft_match_index(raft, 2, &match) == 0 && match == 0;
    }
    raft_close(raft, NULL);
    free(raft);
    return ok;
}

/* [G6] Returns true if the loaded library is the supported version. Later versions have
 * the same soname and do not export their number, but they copy the configurations of
 * which this version takes ownership (start, snapshot, configuration events): memory
 * would leak, and the library would free memory that it does not own. This function tests
 * the behavior. */
bool engine_is_supported(void)
{
    struct raft *raft = nm_alloc(sizeof *raft);
    struct raft_snapshot_metadata md = { .index = 1,
                                         .term = 1,
                                         .configuration_index = 1 };
    struct raft_event ev = { .type = RAFT_START };
    struct raft_update update = { 0 };
    bool taken;

    if (raft_init(raft, NULL, NULL, 1, "probe") != 0) {
        free(raft);
        return false;
    }
    raft->tracer = NULL;
    raft_configuration_init(&md.configuration);
    raft_configuration_add(&md.configuration, 2, "other", RAFT_VOTER);
    ev.start.term = 1;
    ev.start.metadata = &md;
    ev.start.start_index = 2;
    taken = raft_step(raft, &ev, &update) == 0 &&
            raft->configuration.servers == md.configuration.servers;
    if (!taken)
        raft_configuration_close(&md.configuration);
    raft_close(raft, NULL);
    free(raft);
    return taken && engine_check_progress_layout();
}

static_assert((int)CONSENSUS_COMMAND == (int)RAFT_COMMAND &&
                  (int)CONSENSUS_BARRIER == (int)RAFT_BARRIER &&
                  (int)CONSENSUS_CHANGE == (int)RAFT_CHANGE,
              "the log has the engine's numbers");

int consensus_encode_snapshot_meta(uint64_t index, const struct consensus_server *servers,
                                   size_t n, struct nm_buf *out, struct nm_error *reterr)
{
    struct raft_configuration conf;
    struct raft_buffer buf = { 0 };
    int r = 0;

    raft_configuration_init(&conf);
    for (size_t i = 0; i < n && r == 0; i++)
        r = raft_configuration_add(&conf, servers[i].id, servers[i].address,
                                   (int)servers[i].role);
    if (r == 0)
        r = raft_configuration_encode(&conf, &buf);
    raft_configuration_close(&conf);
    if (r != 0)
        return nm_fail(reterr, -EINVAL, "these servers cannot form a cluster: %s",
                       raft_strerror(r));
    for (int i = 0; i < 8; i++)
        nm_buf_putc(out, (char)(uint8_t)((index | RECOVERY_MARK) >> (8 * i)));
    nm_buf_put(out, buf.base, buf.len);
    raft_free(buf.base);
    return 0;
}

int consensus_decode_change(const void *bytes, size_t size, struct nm_arena *arena,
                            struct consensus_server out[CONSENSUS_SERVERS_MAX],
                            size_t *ret_n)
{
    static const enum consensus_role roles[] = { [RAFT_STANDBY] = CONSENSUS_STANDBY,
                                                 [RAFT_VOTER] = CONSENSUS_VOTER,
                                                 [RAFT_SPARE] = CONSENSUS_SPARE };
    struct raft_configuration configuration;

    if (configuration_decode(bytes, size, &configuration) < 0)
        return -EBADMSG;
    *ret_n = configuration.n;
    for (unsigned i = 0; i < configuration.n; i++)
        out[i] = (struct consensus_server){ configuration.servers[i].id,
                                            nm_arena_str(
                                                arena, configuration.servers[i].address),
                                            roles[configuration.servers[i].role] };
    raft_configuration_close(&configuration);
    return 0;
}
