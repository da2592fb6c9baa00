/* SPDX-License-Identifier: Apache-2.0 */
/* Tests gossip between several members in one process, with a simulated clock and
 * network: members that join, leave or fail are detected, and slow connections do not
 * count as failures. The program prints its seed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <time.h>

#include "swim/swim.h"

#define MEMBERS 7

struct packet {
    struct nm_list item;
    int from, to;
    int64_t at;
    struct nm_buf bytes;
};

struct member {
    struct world *w;
    int id;
    struct swim *s;
    size_t news[SWIM_GONE + 1];
};

struct world {
    struct member m[MEMBERS];
    struct nm_list packets;
    struct nm_rng rng;
    int64_t now;
    unsigned loss; /* lost packets in percent */
    bool cut[MEMBERS][MEMBERS];
    struct nm_buf recorded[400]; /* recorded copies of packets */
    size_t recorded_n;
    bool recording;
    struct swim_key key;
    bool sealed;
};

static struct nm_addr addr_of(int id)
{
    return (
        struct nm_addr){ .ip = { 10, 0, 0, (uint8_t)(id + 1) }, .n = 4, .port = 4648 };
}

static void member_on_send(const struct nm_addr *to, const void *p, size_t n, void *arg)
{
    struct member *m = arg;
    struct world *w = m->w;
    struct packet *k;

    assert_true(n <= 1400);
    if (w->recording && w->recorded_n < NM_COUNT(w->recorded))
        nm_buf_put(&w->recorded[w->recorded_n++], p, n);
    if (nm_rng_below(&w->rng, 100) < w->loss)
        return;
    k = nm_alloc(sizeof *k);
    k->from = m->id;
    k->to = to->ip[3] - 1;
    k->at = w->now + (int64_t)nm_rng_below(&w->rng, 50) * NM_MILLISECOND;
    nm_buf_put(&k->bytes, p, n);
    nm_list_add(&w->packets, &k->item);
}

static void members_exchange(struct world *w, int a, int b, bool join)
{
    struct nm_buf one = { 0 }, two = { 0 };
    struct swim_scan scan[2] = { 0 };
    struct nm_error e = { 0 };

    if (!w->m[a].s || !w->m[b].s || w->cut[a][b] || w->cut[b][a])
        return;
    swim_sync_write(w->m[a].s, w->now, join, &one);
    swim_sync_write(w->m[b].s, w->now, join, &two);
    assert_int_equal(swim_sync_read(w->m[b].s, &scan[0], w->now, one.p, one.n, NULL, &e),
                     1);
    assert_int_equal(swim_sync_read(w->m[a].s, &scan[1], w->now, two.p, two.n, NULL, &e),
                     1);
    if (join)
        swim_announce_join(w->m[a].s, w->now);
    nm_buf_done(&one);
    nm_buf_done(&two);
}

static int wanted_exchange[MEMBERS];

static void on_sync(const struct nm_addr *to, void *arg)
{
    wanted_exchange[((struct member *)arg)->id] = to->ip[3];
}

static void on_news(const struct swim_member *who, enum swim_news what, void *arg)
{
    (void)who;
    ((struct member *)arg)->news[what]++;
}

static void on_entropy(void *p, size_t n, void *arg)
{
    struct member *m = arg;

    for (size_t i = 0; i < n; i++)
        ((uint8_t *)p)[i] = (uint8_t)nm_rng_below(&m->w->rng, 256);
}

static void member_start(struct world *w, int i)
{
    static const char *k[] = { "role" }, *v[] = { "test" };
    const nomad_map tags = { 1, k, v };
    char name[16];
    struct swim_options o = { .name = name,
                              .addr = addr_of(i),
                              .tags = &tags,
                              .send = member_on_send,
                              .sync = on_sync,
                              .news = on_news,
                              .entropy = on_entropy,
                              .arg = &w->m[i],
                              .keys = &w->key,
                              .keys_n = w->sealed,
                              .seed = nm_rng_u64(&w->rng) };

    snprintf(name, sizeof name, "m%d", i);
    w->m[i].w = w;
    w->m[i].id = i;
    memset(w->m[i].news, 0, sizeof w->m[i].news);
    w->m[i].s = swim_new(&o, w->now);
}

static void member_kill(struct world *w, int i)
{
    swim_free(w->m[i].s);
    w->m[i].s = NULL;
}

static void world_deliver_packets(struct world *w)
{
    NM_LIST_EACH_SAFE(i, &w->packets)
    {
        struct packet *k = NM_CONTAINER(i, struct packet, item);
        struct nm_addr from = addr_of(k->from);

        if (k->at > w->now)
            continue;
        nm_list_del(&k->item);
        if (w->m[k->to].s && !w->cut[k->from][k->to])
            swim_receive_packet(w->m[k->to].s, w->now, &from, k->bytes.p, k->bytes.n);
        nm_buf_done(&k->bytes);
        free(k);
        nm_next_ = w->packets.next; /* the receiver may have added packets to the list */
        if (nm_next_ == &w->packets)
            break;
    }
}

static void world_advance(struct world *w, int64_t ns)
{
    for (int64_t end = w->now + ns; w->now < end; w->now += 10 * NM_MILLISECOND) {
        world_deliver_packets(w);
        for (int i = 0; i < MEMBERS; i++) {
            if (w->m[i].s && w->now >= swim_next_due(w->m[i].s))
                swim_tick(w->m[i].s, w->now);
            if (wanted_exchange[i])
                members_exchange(w, i, wanted_exchange[i] - 1, false);
            wanted_exchange[i] = 0;
        }
    }
}

static struct world *gossip_world_new(bool sealed)
{
    struct world *w = nm_alloc(sizeof *w);
    const char *given = getenv("SEED");
    uint64_t seed = given ? strtoull(given, NULL, 10) : (uint64_t)time(NULL);

    print_message("SEED=%llu\n", (unsigned long long)seed);
    nm_rng_seed(&w->rng, seed);
    nm_list_init(&w->packets);
    w->now = NM_SECOND;
    w->sealed = sealed;
    w->key.n = 32;
    for (int i = 0; i < MEMBERS; i++)
        member_start(w, i);
    for (int i = 1; i < MEMBERS; i++)
        members_exchange(w, i, 0, true);
    world_advance(w, 10 * NM_SECOND);
    return w;
}

static void gossip_world_free(struct world *w)
{
    w->now = INT64_MAX;
    for (int i = 0; i < MEMBERS; i++)
        member_kill(w, i);
    world_deliver_packets(w);
    free(w);
}

/* Returns how many other members see member `who` in this state. */
static int count_members_that_see(struct world *w, int who, enum swim_status st)
{
    char name[16];
    int n = 0;

    snprintf(name, sizeof name, "m%d", who);
    for (int i = 0; i < MEMBERS; i++) {
        const struct swim_member *m =
            w->m[i].s ? swim_find_member(w->m[i].s, name) : NULL;

        n += i != who && m && m->status == st;
    }
    return n;
}

/* Waits until n members see member `who` in this state. */
static void wait_until_seen(struct world *w, int who, enum swim_status st, int n)
{
    for (int i = 0; i < 150 && count_members_that_see(w, who, st) != n; i++)
        world_advance(w, NM_SECOND);
    assert_int_equal(count_members_that_see(w, who, st), n);
}

static void all_members_see_each_other(void **state)
{
    struct world *w = gossip_world_new(true);

    (void)state;
    for (int i = 0; i < MEMBERS; i++) {
        assert_int_equal(count_members_that_see(w, i, SWIM_ALIVE), MEMBERS - 1);
        assert_int_equal(w->m[i].news[SWIM_JOINED], MEMBERS - 1);
    }
    gossip_world_free(w);
}

static void failed_member_can_join_again(void **state)
{
    struct world *w = gossip_world_new(false);

    (void)state;
    member_kill(w, 3);
    wait_until_seen(w, 3, SWIM_FAILED, MEMBERS - 1);
    member_start(w, 3);
    members_exchange(w, 3, 0, true);
    wait_until_seen(w, 3, SWIM_ALIVE, MEMBERS - 1);
    assert_int_equal(w->m[0].news[SWIM_HAS_FAILED], 1);
    gossip_world_free(w);
}

static void leaving_member_is_marked_as_left(void **state)
{
    struct world *w = gossip_world_new(false);

    (void)state;
    swim_leave(w->m[2].s, w->now);
    world_advance(w, 5 * NM_SECOND);
    assert_false(swim_is_leaving(w->m[2].s));
    member_kill(w, 2);
    wait_until_seen(w, 2, SWIM_LEFT, MEMBERS - 1);
    member_start(w, 2);
    members_exchange(w, 2, 5, true);
    wait_until_seen(w, 2, SWIM_ALIVE, MEMBERS - 1);
    gossip_world_free(w);
}

static void lost_packets_are_no_failures(void **state)
{
    struct world *w = gossip_world_new(false);

    (void)state;
    w->loss = 20;
    world_advance(w, 1200 * NM_SECOND);
    for (int i = 0; i < MEMBERS; i++)
        assert_int_equal(w->m[i].news[SWIM_HAS_FAILED], 0);
    gossip_world_free(w);
}

/* Replayed old packets must not mark a member as failed, because their incarnation
 * numbers are outdated. */
static void replayed_packets_are_ignored(void **state)
{
    struct world *w = gossip_world_new(true);
    struct nm_addr from = addr_of(1);

    (void)state;
    w->recording = true;
    member_kill(w, 3);
    wait_until_seen(w, 3, SWIM_FAILED, MEMBERS - 1);
    w->recording = false;
    member_start(w, 3);
    members_exchange(w, 3, 0, true);
    wait_until_seen(w, 3, SWIM_ALIVE, MEMBERS - 1);
    world_advance(w, 30 * NM_SECOND);
    memset(w->m[0].news, 0, sizeof w->m[0].news);
    assert_true(w->recorded_n > 100);
    for (size_t i = 0; i < w->recorded_n; i++) {
        for (int k = 0; k < MEMBERS; k++)
            swim_receive_packet(w->m[k].s, w->now, &from, w->recorded[i].p,
                                w->recorded[i].n);
        nm_buf_done(&w->recorded[i]);
    }
    world_advance(w, 60 * NM_SECOND);
    assert_int_equal(w->m[0].news[SWIM_HAS_FAILED], 0);
    for (int i = 0; i < MEMBERS; i++)
        assert_int_equal(count_members_that_see(w, i, SWIM_ALIVE), MEMBERS - 1);
    gossip_world_free(w);
}

static void separated_halves_merge_again(void **state)
{
    struct world *w = gossip_world_new(false);

    (void)state;
    for (int i = 0; i < 3; i++)
        for (int k = 3; k < MEMBERS; k++)
            w->cut[i][k] = w->cut[k][i] = true;
    world_advance(w, 300 * NM_SECOND);
    assert_int_equal(count_members_that_see(w, 0, SWIM_FAILED), MEMBERS - 3);
    memset(w->cut, 0, sizeof w->cut);
    for (int i = 0; i < MEMBERS; i++)
        wait_until_seen(w, i, SWIM_ALIVE, MEMBERS - 1);
    gossip_world_free(w);
}

static void failed_member_can_be_forced_to_leave(void **state)
{
    struct world *w = gossip_world_new(false);

    (void)state;
    member_kill(w, 1);
    member_kill(w, 4);
    world_advance(w, 150 * NM_SECOND);
    assert_int_equal(swim_force_leave(w->m[0].s, w->now, "m1", false), 0);
    assert_int_equal(swim_force_leave(w->m[0].s, w->now, "m4", true), 0);
    assert_int_equal(swim_force_leave(w->m[0].s, w->now, "m9", false), -ENOENT);
    wait_until_seen(w, 1, SWIM_LEFT, MEMBERS - 2);
    assert_int_equal(count_members_that_see(w, 4, SWIM_LEFT) +
                         count_members_that_see(w, 4, SWIM_FAILED),
                     0);
    gossip_world_free(w);
}

/* As in serf, the other member of a pair is not asked, so it is marked as leaving. In
 * larger clusters, the member corrects the state. */
static void living_member_corrects_a_forced_leave(void **state)
{
    struct world *w = gossip_world_new(false);

    (void)state;
    assert_int_equal(swim_force_leave(w->m[0].s, w->now, "m1", false), 0);
    assert_int_equal(count_members_that_see(w, 1, SWIM_LEAVING), 1);
    wait_until_seen(w, 1, SWIM_ALIVE, MEMBERS - 1);
    for (int i = 2; i < MEMBERS; i++)
        member_kill(w, i);
    world_advance(w, 150 * NM_SECOND);
    for (int i = 2; i < MEMBERS; i++)
        wait_until_seen(w, i, SWIM_FAILED, 2);
    assert_int_equal(swim_force_leave(w->m[0].s, w->now, "m1", false), 0);
    world_advance(w, 10 * NM_SECOND);
    assert_int_equal(count_members_that_see(w, 1, SWIM_LEAVING), 1);
    assert_int_equal(swim_force_leave(w->m[0].s, w->now, "m1", true), 0);
    assert_null(swim_find_member(w->m[0].s, "m1"));
    gossip_world_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(living_member_corrects_a_forced_leave),
        cmocka_unit_test(all_members_see_each_other),
        cmocka_unit_test(failed_member_can_join_again),
        cmocka_unit_test(leaving_member_is_marked_as_left),
        cmocka_unit_test(lost_packets_are_no_failures),
        cmocka_unit_test(replayed_packets_are_ignored),
        cmocka_unit_test(separated_halves_merge_again),
        cmocka_unit_test(failed_member_can_be_forced_to_leave),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
