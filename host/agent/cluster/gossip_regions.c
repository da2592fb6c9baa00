/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the servers of other regions again. Their addresses are stored in the server's
 * folder. While a region has no living member, this server tries to join the servers of
 * that region in turn.
 *
 *   region_servers of the configuration ---\
 *   the last run (serf.members) ------------> "region address" --> no living member? join
 *   changes of members --------------------/
 *
 * Therefore `server join` is needed only once to connect regions, and not after a
 * restart. */
#include "base/backoff.h"
#include "base/text/strings.h"
#include "agent/cluster/gossip.h"

#include "agent/internal.h"
#include "gossip/gossip.h"

#define MEMBERS_FILE "serf.members"
#define MEMBERS_BYTES_MAX (1u << 20)
#define PAUSE_MIN (1 * NM_SECOND)
#define PAUSE_MAX (30 * NM_SECOND)

struct gossip_regions_finder {
    struct agent *ag;
    const struct gossip *protocol;
    const char *self;
    nomad_strings fixed; /* configured entries */
    struct runtime_value saved;
    struct nm_timer timer;
    int64_t pause;
    uint32_t next; /* selects the next server of a region */
};

/* ---- stored addresses -------------------------------------------------------------- */
static const char *entry_get_address(const char *entry)
{
    return strrchr(entry, ' ') + 1; /* a region can contain spaces, an address cannot */
}

static const char *entry_get_region(const char *entry, struct nm_arena *arena)
{
    return nm_arena_strn(arena, entry, (size_t)(entry_get_address(entry) - entry) - 1);
}

static bool entry_is_in_region(const char *entry, const char *region)
{
    size_t n = strlen(region);

    return !strncmp(entry, region, n) && entry_get_address(entry) == entry + n + 1;
}

static void finder_save(const struct gossip_regions_finder *finder)
{
    _cleanup_free_ char *path =
        nm_asprintf("%s/%s", finder->ag->set.server_dir, MEMBERS_FILE);
    const nomad_strings *strings = &finder->saved.l;
    struct nm_error error = { 0 };
    struct nm_buf out = { 0 };

    if (finder->ag->set.temporary)
        return;
    nm_buf_putc(&out, '[');
    for (uint32_t i = 0; i < strings->n; i++) {
        nm_buf_puts(&out, i ? ",\n " : "");
        nm_json_string(&out, strings->v[i], strlen(strings->v[i]));
    }
    nm_buf_puts(&out, "]\n");
    if (replace_file(path, out.p, out.n, 0600, &error) < 0)
        log_warn("gossip",
                 "the addresses of the other servers were not "
                 "saved",
                 "reason", error.what, NULL);
    nm_buf_done(&out);
}

/* Loads the stored addresses. A damaged file is ignored: the servers will be seen again.
 */
static void finder_load(struct gossip_regions_finder *finder)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    const char *path =
        nm_arena_printf(arena, "%s/%s", finder->ag->set.server_dir, MEMBERS_FILE);
    struct nm_buf text = { 0 };
    struct nm_value *value = NULL;
    nomad_strings strings = { 0 };

    if (!finder->ag->set.temporary &&
        agent_io.read_file(NULL, path, MEMBERS_BYTES_MAX, &text) == 0)
        nm_value_from_json(arena, (const char *)text.p, text.n, &value, NM_UNREAD);
    nm_buf_done(&text);
    for (size_t i = 0; value && value->type == NM_LIST && i < value->n; i++)
        if (value->v[i]->type == NM_STRING && strchr(value->v[i]->s, ' '))
            nm_strings_push(arena, &strings, value->v[i]->s);
    kept_set(&finder->saved, &strings);
}

struct gossip_regions_round {
    const struct gossip_regions_finder *finder;
    struct nm_arena *arena;
    /* `now`: the members' addresses. `regions`: the regions that have a member; if
     * `living` is set, a member that is alive. */
    nomad_strings now, regions;
    bool living;
};

static void round_add_member(const struct gossip_member *member, void *arg)
{
    struct gossip_regions_round *round = arg;
    const char *region = nm_map_value(&member->tags, "region");
    char address[NM_ADDR_TEXT];

    if (!region || !nm_streq(nm_map_value(&member->tags, "role"), SERVER_ROLE) ||
        !strcmp(member->name, round->finder->self))
        return;
    if (!round->living || member->status == GOSSIP_ALIVE)
        nm_strings_push(round->arena, &round->regions, region);
    nm_addr_text(&member->addr, address);
    if (member->status != GOSSIP_LEFT)
        nm_strings_push(round->arena, &round->now,
                        nm_arena_printf(round->arena, "%s %s", region, address));
}

static bool regions_contain(const nomad_strings *regions, const char *entry)
{
    for (uint32_t i = 0; i < regions->n; i++)
        if (entry_is_in_region(entry, regions->v[i]))
            return true;
    return false;
}

/* Updates the addresses of regions that have members, and keeps those of other regions.
 */
void finder_update_regions(struct gossip_regions_finder *finder)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct gossip_regions_round round = { .finder = finder, .arena = arena };

    gossip_for_each_member(finder->protocol, round_add_member, &round);
    for (uint32_t i = 0; i < finder->saved.l.n; i++)
        if (!regions_contain(&round.regions, finder->saved.l.v[i]))
            nm_strings_push(arena, &round.now, finder->saved.l.v[i]);
    if (nm_strings_equal(&round.now, &finder->saved.l))
        return;
    kept_set(&finder->saved, &round.now);
    finder_save(finder);
}

/* Lists the regions that have a member, and this one. */
static nomad_strings finder_list_present(const struct gossip_regions_finder *finder,
                                         struct nm_arena *arena)
{
    struct gossip_regions_round round = { .finder = finder, .arena = arena };

    nm_strings_push(arena, &round.regions, finder->ag->set.region);
    gossip_for_each_member(finder->protocol, round_add_member, &round);
    return round.regions;
}

const char *finder_find_absent_region(const struct gossip_regions_finder *finder,
                                      struct nm_arena *arena)
{
    nomad_strings present = finder_list_present(finder, arena);

    for (uint32_t i = 0; i < finder->saved.l.n; i++)
        if (!regions_contain(&present, finder->saved.l.v[i]))
            return entry_get_region(finder->saved.l.v[i], arena);
    return NULL;
}

void finder_forget_region(struct gossip_regions_finder *finder, const char *member_name)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    nomad_strings present = finder_list_present(finder, arena), kept = { 0 };

    for (uint32_t i = 0; i < finder->saved.l.n; i++) {
        const char *entry = finder->saved.l.v[i];

        if (regions_contain(&present, entry) ||
            !nm_has_suffix(member_name,
                           nm_arena_printf(arena, ".%s", entry_get_region(entry, arena))))
            nm_strings_push(arena, &kept, entry);
    }
    if (kept.n == finder->saved.l.n)
        return;
    kept_set(&finder->saved, &kept);
    finder_save(finder);
}

/* ---- search ------------------------------------------------------------------------ */
static void finder_on_joined(const struct nm_error *error, void *arg)
{
    (void)error; /* ignore the error: the next check tries again */
    (void)arg;
}

/* Tries to join one server of a region that has no living member. Each periodic check
 * selects the next server of the region. */
static void finder_join_region(struct gossip_regions_finder *finder, const char *region,
                               const nomad_strings *strings, uint32_t first)
{
    uint32_t n = 0, pick;

    for (uint32_t i = first; i < strings->n; i++)
        n += entry_is_in_region(strings->v[i], region);
    assert(n > 0); /* the entry at `first` is in the region */
    pick = finder->next % n;
    for (uint32_t i = first; i < strings->n; i++)
        if (entry_is_in_region(strings->v[i], region) && !pick--)
            agent_gossip_join(finder->ag->gossip, entry_get_address(strings->v[i]),
                              GOSSIP_REJOIN, finder_on_joined, finder);
}

static void finder_check_regions(void *arg)
{
    struct gossip_regions_finder *finder = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    struct gossip_regions_round round = { .finder = finder,
                                          .arena = arena,
                                          .living = true };
    const nomad_strings *const lists[] = { &finder->fixed, &finder->saved.l };
    bool missing = false;

    gossip_for_each_member(finder->protocol, round_add_member, &round);
    for (size_t k = 0; k < NM_COUNT(lists); k++)
        for (uint32_t i = 0; i < lists[k]->n; i++) {
            const char *entry = lists[k]->v[i], *region;

            if (regions_contain(&round.regions, entry))
                continue;
            region = entry_get_region(entry, arena);
            finder_join_region(finder, region, lists[k], i);
            nm_strings_push(arena, &round.regions, region);
            missing = true;
        }
    finder->next++;
    finder->pause =
        missing ? nm_backoff_double(finder->pause, PAUSE_MIN, PAUSE_MAX) : PAUSE_MIN;
    env_timer(finder->ag->env, &finder->timer, missing ? finder->pause : PAUSE_MAX,
              finder_check_regions, finder);
}

/* ---- life -------------------------------------------------------------------------- */
struct gossip_regions_finder *finder_new(struct agent *ag, const struct gossip *protocol,
                                         const char *self)
{
    const nm_strings_map *m = &ag->cfg->region_servers;
    struct gossip_regions_finder *finder = nm_alloc(sizeof *finder);

    finder->ag = ag;
    finder->protocol = protocol;
    finder->self = self;
    finder->pause = PAUSE_MIN;
    for (uint32_t i = 0; i < m->n; i++)
        for (uint32_t k = 0; strcmp(m->k[i], ag->set.region) && k < m->v[i].n; k++)
            nm_strings_push(ag->arena, &finder->fixed,
                            nm_arena_printf(ag->arena, "%s %s", m->k[i], m->v[i].v[k]));
    finder_load(finder);
    env_timer(ag->env, &finder->timer, 0, finder_check_regions, finder);
    return finder;
}

/* Clears the stored addresses when this server leaves, unless rejoin_after_leave is set.
 */
void finder_leave(struct gossip_regions_finder *finder)
{
    if (!finder || finder->ag->cfg->server->rejoin_after_leave)
        return;
    kept_set(&finder->saved, &(nomad_strings){ 0 });
    finder_save(finder);
}

void finder_free(struct gossip_regions_finder *finder)
{
    if (!finder)
        return;
    env_timer_cancel(finder->ag->env, &finder->timer);
    nm_arena_free(finder->saved.arena);
    free(finder);
}
