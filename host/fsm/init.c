/* SPDX-License-Identifier: Apache-2.0 */
/* Creates the initial state of a cluster, and computes the hash of a state. */
#include "fsm/internal.h"

#define NODE_IDENTITY_TTL (24 * NM_HOUR)

static void node_pool_create(struct store *s, const char *name, const char *description)
{
    struct nm_node_pool *p = NM_MAKE(nm_node_pool);

    p->name = name;
    p->description = description;
    p->node_identity_ttl.ns = NODE_IDENTITY_TTL;
    p->create_index = p->modify_index = 1;
    store_put(s, STORE_NODE_POOLS, p);
    nm_unref(p);
}

void fsm_init(struct store *s)
{
    static const char name[] = "default", text[] = "Default shared namespace";
    struct nm_namespace *ns = NM_MAKE(nm_namespace);
    struct nm_digest_ctx *c = nm_digest_new(NM_BLAKE2B_256);
    uint8_t sum[64];
    size_t n;

    ns->name = name;
    ns->description = text;
    nm_digest_add(c, name, sizeof name - 1);
    nm_digest_add(c, text, sizeof text - 1);
    n = nm_digest_end(c, sum);
    ns->hash.n = (uint32_t)n;
    ns->hash.p = nm_arena_mem(nm_arena_of(ns), sum, n);
    ns->create_index = ns->modify_index = 1;
    assert(n <= sizeof sum && !store_count(s, STORE_NAMESPACES)); /* the store is new */
    store_begin(s, 1);
    store_put(s, STORE_NAMESPACES, ns);
    nm_unref(ns);
    node_pool_create(s, "all", "Node pool with all nodes in the cluster.");
    node_pool_create(s, "default", "Default node pool.");
    store_end(s);
}

/* An allocation is encoded without its job: the job is stored once and referenced. */
void fsm_encode_row(enum store_table t, const void *obj, struct nm_buf *out)
{
    struct nm_arena *a;
    struct nm_alloc *bare;

    if (t != STORE_ALLOCS) {
        nm_msgpack_encode(store_table_schema(t), obj, out);
        return;
    }
    a = nm_arena_new();
    bare = NM_SHALLOW(a, nm_alloc, obj);
    bare->job = NULL;
    nm_msgpack_encode(&nm_alloc_schema, bare, out);
    nm_arena_unref(a);
}

uint64_t fsm_hash(const struct store *s)
{
    struct nm_buf b = { 0 };
    uint64_t h = 1;

    for (int t = 0; t < STORE_TABLES; t++) {
        struct store_iter it = store_scan(s, (enum store_index_id)t, 0, NULL, NULL, NULL);
        uint64_t index = store_index(s, (enum store_table)t);
        const void *o;

        h = nm_hash64(&index, sizeof index, h);
        while ((o = store_next(&it)) != NULL) {
            nm_buf_clear(&b);
            fsm_encode_row((enum store_table)t, o, &b);
            h = nm_hash64(b.p, b.n, h);
            if (t == STORE_ALLOCS && ((const struct nm_alloc *)o)->job) {
                const struct nm_job *j = ((const struct nm_alloc *)o)->job;
                uint64_t v[2] = { j->create_index, j->version };

                h = nm_hash64(v, sizeof v, h);
            }
        }
    }
    nm_buf_done(&b);
    return h;
}
