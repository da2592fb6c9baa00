/* SPDX-License-Identifier: Apache-2.0 */
/* Spreads rumors, the gossip messages about changes in the cluster, to a few members at a
 * time. The number of times that a rumor is sent grows with the logarithm of the number
 * of members (at least twice memberlist's: in small clusters a rumor is lost easily).
 * Rumors are also appended to every ping and answer. */
#include "swim/internal.h"

#include <math.h>

#define RETRANSMIT_FACTOR 4
#define GOSSIP_NODES 4
#define PACKET 1400u /* bytes of a packet that is not fragmented on the Internet */
#define OVERHEAD 64u /* bytes for encryption, checksum and compound header */
#define PARTS_MAX 64u
#define EVENTS_MAX 512u /* most queued rumors that are not about a member */
/* members that count as dead still receive rumors for this long, because they may be
 * alive */
#define GOSSIP_TO_DEAD_NS (60 * NM_SECOND)

void rumor_free(struct rumor *r)
{
    nm_list_del(&r->item);
    nm_buf_done(&r->bytes);
    free(r->about);
    free(r);
}

void rumor_add(struct swim *s, const char *about, struct nm_buf *take)
{
    struct rumor *r;
    size_t events = 0;

    if (take->n > PACKET - OVERHEAD - 2) { /* too large for a packet */
        nm_buf_done(take);
        return;
    }
    NM_LIST_EACH_SAFE(i, &s->rumors)
    {
        struct rumor *old = NM_CONTAINER(i, struct rumor, item);

        if (old->about ? about && !strcmp(old->about, about) : ++events >= EVENTS_MAX)
            rumor_free(old); /* superseded, or the oldest in a full queue */
    }
    r = nm_alloc(sizeof *r);
    r->about = about ? nm_strdup(about) : NULL;
    r->bytes = *take;
    memset(take, 0, sizeof *take);
    r->item.next = s->rumors.next; /* new rumors first */
    r->item.prev = &s->rumors;
    s->rumors.next->prev = &r->item;
    s->rumors.next = &r->item;
}

static int rumor_max_sends(const struct swim *s)
{
    return RETRANSMIT_FACTOR * NM_MAX(2, (int)ceil(log10((double)nodes_count_up(s) + 1)));
}

/* Fills `parts` with rumors that fit. */
static size_t packet_add_rumors(struct swim *s, struct nm_buf *parts, size_t n,
                                size_t space)
{
    NM_LIST_EACH(i, &s->rumors)
    {
        struct rumor *r = NM_CONTAINER(i, struct rumor, item);

        if (n == PARTS_MAX || r->bytes.n + 2 > space)
            continue;
        space -= r->bytes.n + 2;
        parts[n++] = r->bytes;
        r->sent_count++;
    }
    return n;
}

static void rumors_remove_sent(struct swim *s)
{
    int max_sends = rumor_max_sends(s);

    NM_LIST_EACH_SAFE(i, &s->rumors)
    {
        struct rumor *r = NM_CONTAINER(i, struct rumor, item);

        if (r->sent_count >= max_sends)
            rumor_free(r);
    }
}

/* Sends messages to a member, and rumors in the remaining space. Frees the messages. */
void packet_send(struct swim *s, const struct nm_addr *to, struct nm_buf *first, size_t n,
                 bool crc)
{
    struct nm_buf parts[PARTS_MAX], out = { 0 };
    size_t space = PACKET - OVERHEAD, all;

    for (size_t i = 0; i < n; i++) {
        parts[i] = first[i];
        space -= NM_MIN(space, first[i].n + 2);
    }
    all = packet_add_rumors(s, parts, n, space);
    if (all) {
        wire_write_packet(&s->seal, parts, all, crc, &out);
        s->o.send(to, out.p, out.n, s->o.arg);
    }
    nm_buf_done(&out);
    for (size_t i = 0; i < n; i++)
        nm_buf_done(&first[i]);
    rumors_remove_sent(s);
}

static bool node_can_receive_rumors(const struct swim *s, const struct node *n)
{
    return node_is_up(s, n) || (n->state == NODE_DEAD && n->pub.addr.n &&
                                s->next_gossip - n->changed < GOSSIP_TO_DEAD_NS);
}

void rumors_tick(struct swim *s, int64_t now)
{
    struct node *receivers[GOSSIP_NODES] = { 0 };

    if (now < s->next_gossip)
        return;
    s->next_gossip = now + s->o.gossip_ns;
    for (int i = 0; i < GOSSIP_NODES && !nm_list_empty(&s->rumors); i++) {
        struct node *n = node_choose_random(s, node_can_receive_rumors);
        bool again = false;

        for (int k = 0; k < i; k++)
            again |= receivers[k] == n;
        if (!n || again)
            continue;
        receivers[i] = n;
        packet_send(s, &n->pub.addr, NULL, 0, true);
    }
}
