/* SPDX-License-Identifier: Apache-2.0 */
/* Builds gRPC requests and sends them to a CSI plugin, with retries. */
#include <errno.h>
#include <jansson.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "csi.h"

#include "common/net/retry.h"

/* timeout of one attempt; the default of other CSI clients */
#define TRY_NS 120000000000
/* delay before the second attempt, doubled for each further one */
#define PAUSE_NS 100000000

/* ---- memory of a request ----------------------------------------------------------- */
struct piece {
    struct piece *next;
    size_t n;
    max_align_t p[];
};

struct operation operation_begin(struct nomad_instance *in, const struct nomad_volume *v,
                                 struct nomad_volume_answer *out)
{
    return (
        struct operation){ .in = in, .v = v, .out = out, .each_ns = TRY_NS, .tries = 3 };
}

void operation_end(struct operation *t)
{
    while (t->pieces) {
        struct piece *x = t->pieces;

        t->pieces = x->next;
        explicit_bzero(x->p, x->n);
        free(x);
    }
}

void *operation_alloc(struct operation *t, size_t n)
{
    struct piece *x = calloc(1, sizeof *x + n);

    if (!x)
        abort();
    x->n = n;
    x->next = t->pieces;
    t->pieces = x;
    return x->p;
}

/* ---- parts of a request ------------------------------------------------------------ */
char *operation_text(const char *s)
{
    return (char *)(uintptr_t)(s ? s : "");
}

static Csi__Pair *pair_new(struct operation *t, const char *key, const char *value)
{
    Csi__Pair *p = operation_alloc(t, sizeof *p);

    csi__pair__init(p);
    p->key = operation_text(key);
    p->value = operation_text(value);
    return p;
}

size_t operation_pairs(struct operation *t, const nomad_map *m, Csi__Pair ***ret)
{
    *ret = operation_alloc(t, (m->n + 1) * sizeof(void *));
    for (uint32_t i = 0; i < m->n; i++)
        (*ret)[i] = pair_new(t, m->k[i], m->v[i]);
    return m->n;
}

size_t operation_secrets(struct operation *t, Csi__Pair ***ret)
{
    size_t len, n = 0;
    const char *text = t->in->host->reveal(t->v->secrets, &len);
    json_t *all = len ? json_loadb(text, len, 0, NULL) : NULL, *value;
    const char *key;

    *ret = operation_alloc(t, (json_object_size(all) + 1) * sizeof(void *));
    json_object_foreach(all, key, value)
    {
        const char *s = json_string_value(value);
        size_t k = strlen(key) + 1, v = s ? strlen(s) + 1 : 1;
        char *copy = operation_alloc(t, k + v);

        memcpy(copy, key, k);
        memcpy(copy + k, s ? s : "", v);
        (*ret)[n++] = pair_new(t, copy, copy + k);
    }
    json_decref(all);
    return n;
}

static Csi__Use *capability_create(struct operation *t, const struct nomad_volume_use *u)
{
    Csi__Use *to = operation_alloc(t, sizeof *to);

    csi__use__init(to);
    to->access = operation_alloc(t, sizeof *to->access);
    csi__number__init(to->access);
    to->access->value = (int32_t)u->access;
    if (u->block) {
        to->block = operation_alloc(t, sizeof *to->block);
        csi__nothing__init(to->block);
    } else {
        to->mount = operation_alloc(t, sizeof *to->mount);
        csi__mount__init(to->mount);
        to->mount->fs_type = operation_text(u->fs_type);
        to->mount->n_flags = u->mount_flags.n;
        to->mount->flags = (char **)(uintptr_t)u->mount_flags.v;
    }
    return to;
}

size_t operation_uses(struct operation *t, Csi__Use ***ret)
{
    *ret = operation_alloc(t, (t->v->uses.n + 1) * sizeof(void *));
    for (uint32_t i = 0; i < t->v->uses.n; i++)
        (*ret)[i] = capability_create(t, t->v->uses.v[i]);
    return t->v->uses.n;
}

Csi__Use *operation_use(struct operation *t)
{
    return t->v->uses.n ? capability_create(t, t->v->uses.v[0]) : NULL;
}

Csi__Range *operation_range(struct operation *t)
{
    Csi__Range *r;

    if (!t->v->bytes_min && !t->v->bytes_max)
        return NULL;
    r = operation_alloc(t, sizeof *r);
    csi__range__init(r);
    r->required = t->v->bytes_min;
    r->limit = t->v->bytes_max;
    return r;
}

nomad_map map_from_pairs(size_t n, Csi__Pair **v)
{
    const char **all = calloc(2 * n + 1, sizeof *all);

    if (!all)
        abort();
    for (size_t i = 0; i < n; i++) {
        all[i] = v[i]->key;
        all[n + i] = v[i]->value;
    }
    return (nomad_map){ (uint32_t)n, all, all + n };
}

void map_done(nomad_map *m)
{
    free(m->k);
}

/* ---- requests ---------------------------------------------------------------------- */
static bool error_is_temporary(int code)
{
    return code == GRPC_UNAVAILABLE || code == GRPC_RESOURCE_EXHAUSTED ||
           code == GRPC_ABORTED /* another request about the volume is still running */ ||
           code == GRPC_DEADLINE_EXCEEDED;
}

void *operation_request(struct operation *t, const char *method,
                        const ProtobufCMessageDescriptor *reply, const void *rq)
{
    struct grpc_call c = {
        .address = t->v->store, .method = method, .reply = reply, .timeout_ns = t->each_ns
    };
    void *got = grpc_request(&c, rq, &t->st);

    for (unsigned i = 1; !got && i < t->tries && error_is_temporary(t->st.code); i++) {
        retry_sleep(PAUSE_NS, (int)i - 1);
        got = grpc_request(&c, rq, &t->st);
    }
    return got;
}

int operation_fail(struct operation *t)
{
    static const struct {
        int code;
        const char *hint;
    } hints[] = {
        { GRPC_NOT_FOUND, "the object does not exist in the storage: " },
        { GRPC_ALREADY_EXISTS,
          "an object with this name already exists with different properties: " },
        { GRPC_RESOURCE_EXHAUSTED, "the storage does not have enough free space: " },
        { GRPC_FAILED_PRECONDITION, "the object is in use, or its state does not allow "
                                    "the operation: " },
        { GRPC_OUT_OF_RANGE, "the size is not supported: " },
        { GRPC_UNIMPLEMENTED, "the storage plugin does not support this operation: " },
        { GRPC_INTERNAL, "the storage plugin failed; the log of its task can contain the "
                         "reason: " },
        { GRPC_UNAVAILABLE, "the storage plugin is not available: " },
    };
    const char *hint = "";

    for (size_t i = 0; i < sizeof hints / sizeof hints[0]; i++)
        if (hints[i].code == t->st.code)
            hint = hints[i].hint;
    return nomad_fail(t->in, grpc_errno(&t->st), "%s%s", hint, t->st.message);
}

int operation_run(struct operation *t, const char *method, const void *rq, bool missing)
{
    void *got = operation_request(t, method, &csi__nothing__descriptor, rq);
    int r = got || (missing && t->st.code == GRPC_NOT_FOUND) ? 0 : operation_fail(t);

    grpc_free(got);
    operation_end(t);
    return r;
}
