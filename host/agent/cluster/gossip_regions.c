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
#include "swim/swim.h"

#define MEMBERS_FILE "serf.members"
#define MEMBERS_BYTES_MAX (1u << 20)
#define PAUSE_MIN (1 * NM_SECOND)
#define PAUSE_MAX (30 * NM_SECOND)

struct finder {
    struct agent *ag;
    const struct swim *swim;
    const char *self;
    nomad_strings fixed; /* configured entries */
    struct kept saved;
    struct nm_timer timer;
    int64_t pause;
    uint32_t next; /* selects the next server of a region */
};

/* ---- stored addresses -------------------------------------------------------------- */
static const char *entry_get_address(const char *entry)
{
    return strrchr(entry, ' ') + 1; /* a region can contain spaces, an address cannot */
}

static bool entry_is_in_region(const char *entry, const char *region)
{
    size_t n = strlen(region);

    return !strncmp(entry, region, n) && entry_get_address(entry) == entry + n + 1;
}

static void finder_save(const struct finder *f)
{
    _cleanup_free_ char *path = nm_asprintf("%s/%s", f->ag->set.server_dir, MEMBERS_FILE);
    const nomad_strings *l = &f->saved.l;
    struct nm_error e = { 0 };
    struct nm_buf out = { 0 };

    if (f->ag->set.temporary)
        return;
    nm_buf_putc(&out, '[');
    for (uint32_t i = 0; i < l->n; i++) {
        nm_buf_puts(&out, i ? ",\n " : "");
        nm_json_string(&out, l->v[i], strlen(l->v[i]));
    }
    nm_buf_puts(&out, "]\n");
    if (replace_file(path, out.p, out.n, 0600, &e) < 0)
        log_warn("gossip",
                 "the addresses of the other servers were not "
                 "saved",
                 "reason", e.what, NULL);
    nm_buf_done(&out);
}

/* Loads the stored addresses. A damaged file is ignored: the servers will be seen again.
 */
static void finder_load(struct finder *f)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    const char *path = nm_arena_printf(a, "%s/%s", f->ag->set.server_dir, MEMBERS_FILE);
    struct nm_buf text = { 0 };
    struct nm_value *v = NULL;
    nomad_strings l = { 0 };

    if (!f->ag->set.temporary &&
        agent_io.read_file(NULL, path, MEMBERS_BYTES_MAX, &text) == 0)
        nm_value_from_json(a, (const char *)text.p, text.n, &v, NM_UNREAD);
    nm_buf_done(&text);
    for (size_t i = 0; v && v->type == NM_LIST && i < v->n; i++)
        if (v->v[i]->type == NM_STRING && strchr(v->v[i]->s, ' '))
            nm_strings_push(a, &l, v->v[i]->s);
    kept_set(&f->saved, &l);
}

struct round {
    const struct finder *f;
    struct nm_arena *a;
    /* `now`: the members' addresses. `regions`: the regions that have a member; if
     * `living` is set, a member that is alive. */
    nomad_strings now, regions;
    bool living;
};

static void round_add_member(const struct swim_member *m, void *arg)
{
    struct round *r = arg;
    const char *region = nm_map_value(&m->tags, "region");
    char address[NM_ADDR_TEXT];

    if (!region || !nm_streq(nm_map_value(&m->tags, "role"), SERVER_ROLE) ||
        !strcmp(m->name, r->f->self))
        return;
    if (!r->living || m->status == SWIM_ALIVE)
        nm_strings_push(r->a, &r->regions, region);
    nm_addr_text(&m->addr, address);
    if (m->status != SWIM_LEFT)
        nm_strings_push(r->a, &r->now, nm_arena_printf(r->a, "%s %s", region, address));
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
void finder_update_regions(struct finder *f)
{
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct round r = { .f = f, .a = a };

    swim_for_each_member(f->swim, round_add_member, &r);
    for (uint32_t i = 0; i < f->saved.l.n; i++)
        if (!regions_contain(&r.regions, f->saved.l.v[i]))
            nm_strings_push(a, &r.now, f->saved.l.v[i]);
    if (nm_strings_equal(&r.now, &f->saved.l))
        return;
    kept_set(&f->saved, &r.now);
    finder_save(f);
}

/* ---- search ------------------------------------------------------------------------ */
static void finder_on_joined(const struct nm_error *e, void *arg)
{
    (void)e; /* ignore the error: the next check tries again */
    (void)arg;
}

/* Tries to join one server of a region that has no living member. Each periodic check
 * selects the next server of the region. */
static void finder_join_region(struct finder *f, const char *region,
                               const nomad_strings *l, uint32_t first)
{
    uint32_t n = 0, pick;

    for (uint32_t i = first; i < l->n; i++)
        n += entry_is_in_region(l->v[i], region);
    assert(n > 0); /* the entry at `first` is in the region */
    pick = f->next % n;
    for (uint32_t i = first; i < l->n; i++)
        if (entry_is_in_region(l->v[i], region) && !pick--)
            gossip_join(f->ag->gossip, entry_get_address(l->v[i]), GOSSIP_REJOIN,
                        finder_on_joined, f);
}

static void finder_check_regions(void *arg)
{
    struct finder *f = arg;
    _cleanup_(nm_arena_freep) struct nm_arena *a = nm_arena_new();
    struct round r = { .f = f, .a = a, .living = true };
    const nomad_strings *const lists[] = { &f->fixed, &f->saved.l };
    bool missing = false;

    swim_for_each_member(f->swim, round_add_member, &r);
    for (size_t k = 0; k < NM_COUNT(lists); k++)
        for (uint32_t i = 0; i < lists[k]->n; i++) {
            const char *entry = lists[k]->v[i], *region;

            if (regions_contain(&r.regions, entry))
                continue;
            region =
                nm_arena_strn(a, entry, (size_t)(entry_get_address(entry) - entry) - 1);
            finder_join_region(f, region, lists[k], i);
            nm_strings_push(a, &r.regions, region);
            missing = true;
        }
    f->next++;
    f->pause = missing ? nm_backoff_double(f->pause, PAUSE_MIN, PAUSE_MAX) : PAUSE_MIN;
    env_timer(f->ag->env, &f->timer, missing ? f->pause : PAUSE_MAX, finder_check_regions,
              f);
}

/* ---- life -------------------------------------------------------------------------- */
struct finder *finder_new(struct agent *ag, const struct swim *swim, const char *self)
{
    const nm_strings_map *m = &ag->cfg->region_servers;
    struct finder *f = nm_alloc(sizeof *f);

    f->ag = ag;
    f->swim = swim;
    f->self = self;
    f->pause = PAUSE_MIN;
    for (uint32_t i = 0; i < m->n; i++)
        for (uint32_t k = 0; strcmp(m->k[i], ag->set.region) && k < m->v[i].n; k++)
            nm_strings_push(ag->arena, &f->fixed,
                            nm_arena_printf(ag->arena, "%s %s", m->k[i], m->v[i].v[k]));
    finder_load(f);
    env_timer(ag->env, &f->timer, 0, finder_check_regions, f);
    return f;
}

/* Clears the stored addresses when this server leaves, unless rejoin_after_leave is set.
 */
void finder_leave(struct finder *f)
{
    if (!f || f->ag->cfg->server->rejoin_after_leave)
        return;
    kept_set(&f->saved, &(nomad_strings){ 0 });
    finder_save(f);
}

void finder_free(struct finder *f)
{
    if (!f)
        return;
    env_timer_cancel(f->ag->env, &f->timer);
    nm_arena_free(f->saved.arena);
    free(f);
}
