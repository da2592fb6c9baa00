/* SPDX-License-Identifier: Apache-2.0 */
/* Selects the instances of a service for an answer, without reading all of them.
 *
 * The index has one group of rows for each tag and each kind of record. A group has no
 * duplicates, so any of its rows can fill an answer. The empty tag has all instances.
 * The groups stay sorted, but each selection shuffles rows inside a group. */
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "dns.h"

/* Each instance has one of the first three kinds. */
enum row_kind { ROW_IPV4, ROW_IPV6, ROW_HOST, ROW_SRV };

struct dns_index_row {
    const char *tag;
    enum row_kind kind;
    const struct dns_instance *instance;
};

static int row_compare_group(const struct dns_index_row *row, const char *tag,
                             unsigned kind)
{
    int order = strcasecmp(row->tag, tag);

    return order ? order : (int)row->kind - (int)kind;
}

/* Returns 0 if both rows result in the same record. */
static int row_compare(const void *left, const void *right)
{
    const struct dns_index_row *a = left, *b = right;
    const struct dns_address *x = &a->instance->addr, *y = &b->instance->addr;
    int order = row_compare_group(a, b->tag, b->kind);

    if (!order)
        order = x->n - y->n;
    if (!order && x->n)
        order = memcmp(x->ip, y->ip, x->n);
    else if (!order)
        order = strncmp(a->instance->host, b->instance->host, DNS_NAME_MAX);
    if (!order && a->kind == ROW_SRV)
        order = x->port - y->port;
    return order;
}

static void index_add(struct dns_index *index, const char *tag,
                      const struct dns_instance *instance, bool has_srv)
{
    struct dns_index_row row = { .tag = tag, .kind = ROW_HOST, .instance = instance };

    if (strlen(tag) >= DNS_NAME_MAX) /* No question can name this tag. */
        return;
    if (instance->addr.n)
        row.kind = instance->addr.n == 4 ? ROW_IPV4 : ROW_IPV6;
    index->rows[index->count++] = row;
    row.kind = ROW_SRV;
    if (has_srv)
        index->rows[index->count++] = row;
}

bool dns_index_init(struct dns_index *index, const struct dns_instance *v, size_t n)
{
    size_t tag_count = n, kept = 0;

    for (size_t i = 0; i < n; i++)
        tag_count += v[i].tags ? v[i].tags->n : 0;
    *index = (struct dns_index){ .rows = calloc(2 * tag_count + 1, sizeof *index->rows) };
    if (!index->rows)
        return false;
    for (size_t i = 0; i < n; i++) {
        bool has_srv = v[i].addr.n || dns_name_is_valid(v[i].host);

        index_add(index, "", &v[i], has_srv);
        for (uint32_t k = 0; v[i].tags && k < v[i].tags->n; k++)
            index_add(index, v[i].tags->v[k], &v[i], has_srv);
    }
    qsort(index->rows, index->count, sizeof *index->rows, row_compare);
    for (size_t i = 0; i < index->count; i++)
        if (!kept || row_compare(&index->rows[kept - 1], &index->rows[i]))
            index->rows[kept++] = index->rows[i];
    index->count = kept;
    return true;
}

/* Returns the position of the first row that is not before this group. */
static size_t index_find(const struct dns_index *index, const char *tag, unsigned kind)
{
    size_t low = 0, high = index->count;

    while (low < high) {
        size_t middle = low + (high - low) / 2;

        if (row_compare_group(&index->rows[middle], tag, kind) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Copies up to `max` random instances of a group to `out`. Returns their number. */
static size_t index_draw(struct dns_index *index, const char *tag, unsigned kind,
                         size_t max, unsigned *seed, struct dns_instance *out)
{
    size_t first = index_find(index, tag, kind);
    size_t size = index_find(index, tag, kind + 1) - first, count = MIN(size, max);
    struct dns_index_row *rows = index->rows + first;

    for (size_t i = 0; i < count; i++) {
        size_t from = i + (size_t)rand_r(seed) % (size - i);
        struct dns_index_row row = rows[from];

        rows[from] = rows[i];
        rows[i] = row;
        out[i] = *row.instance;
    }
    return count;
}

static void instances_shuffle(struct dns_instance *v, size_t n, unsigned *seed)
{
    for (; n > 1; n--) {
        size_t to = (size_t)rand_r(seed) % n;
        struct dns_instance last = v[n - 1];

        v[n - 1] = v[to];
        v[to] = last;
    }
}

size_t dns_index_select(struct dns_index *index, const char *tag, uint16_t type, bool tcp,
                        unsigned *seed, struct dns_instance out[DNS_SELECTED_MAX])
{
    size_t max = tcp ? DNS_TCP_RECORDS : DNS_UDP_RECORDS, count = 0;

    if (type == DNS_SRV)
        count = index_draw(index, tag, ROW_SRV, max, seed, out);
    if (type == DNS_A || type == DNS_ANY)
        count = index_draw(index, tag, ROW_IPV4, max, seed, out);
    if (type == DNS_AAAA || type == DNS_ANY)
        count += index_draw(index, tag, ROW_IPV6, max, seed, out + count);
    if (type == DNS_ANY)
        instances_shuffle(out, count, seed);
    /* One instance shows that the name exists. A host name becomes a CNAME record, which
     * is allowed only if no instance has an address. */
    for (unsigned kind = ROW_IPV4; !count && kind <= ROW_HOST; kind++)
        count = index_draw(index, tag, kind, 1, seed, out);
    return count;
}
