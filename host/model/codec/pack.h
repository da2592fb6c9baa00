/* SPDX-License-Identifier: Apache-2.0 */
/* Packs objects into few bytes. Members that are zero or absent take no space, and
 * strings that many objects share are stored once, in a pool. The format is only for the
 * memory of this process, except for the functions for files below.
 *
 * Unpacking returns an equal object: members, the difference between nil and empty,
 * presence bits. Members with the flag REF are not packed; the caller keeps them.
 *
 * A pool can be used by one thread only. */
#ifndef NM_PACK_H
#define NM_PACK_H

#include "model/model.h"

struct nm_pool;
struct nm_pool *nm_pool_new(void);
/* Frees a pool. All its texts must have been released. NULL is allowed. */
void nm_pool_free(struct nm_pool *pool);
/* Returns the pool's copy of a text. It is valid until it has been released as often as
 * it was requested. */
const char *nm_pool_ref(struct nm_pool *pool, const char *text);
void nm_pool_unref(struct nm_pool *pool, const char *text); /* text: from nm_pool_ref */
struct nm_pool_stats {
    size_t texts, bytes;
};
void nm_pool_get_stats(const struct nm_pool *pool, struct nm_pool_stats *ret);

/* Returns the packed object. Free it with nm_pack_free, which also releases its texts. */
uint8_t *nm_pack(struct nm_pool *pool, const struct nomad_schema *schema,
                 const void *obj);
void nm_pack_free(struct nm_pool *pool, uint8_t *packed); /* NULL is allowed */
/* Returns the bytes of a packed object with its texts, even if others share them. */
size_t nm_pack_measure(const struct nm_pool *pool, const uint8_t *packed);
/* Unpacks into obj, a new object from nm_new_ in arena a. Copies everything. */
void nm_unpack(const struct nm_pool *pool, const struct nomad_schema *schema,
               const uint8_t *packed, void *obj, struct nm_arena *arena);

/* ---- packed objects in a file ------------------------------------------------------
 * The texts of the objects are numbered in the order of their first use. The writer must
 * write the contents of `texts` before the object that needs them, and then clear it. In
 * another version of this program, the schema can have other rows; therefore a
 * description of the object (nm_pack_shape) comes first. */
struct nm_pack_saver {
    struct nm_pool *pool;
    uint32_t mark, n;
    struct nm_buf texts, one;
};
void nm_pack_save_begin(struct nm_pack_saver *sv, struct nm_pool *pool);
void nm_pack_save(struct nm_pack_saver *sv, const uint8_t *packed, struct nm_buf *out);
/* Like nm_pack_save(), for an object that has only the given members. They are strings
 * or unsigned numbers, in the order of their rows. */
struct nm_pack_member {
    uint32_t row;
    bool is_pooled;   /* `text` is from nm_pool_ref() */
    const char *text; /* NULL: the member is `number` */
    uint64_t number;
};
void nm_pack_save_members(struct nm_pack_saver *sv, const struct nm_pack_member *members,
                          size_t n, struct nm_buf *out);
void nm_pack_save_end(struct nm_pack_saver *sv);
void nm_pack_shape(const struct nomad_schema *schema, struct nm_buf *out);

struct pool_text;
struct pool_shape;
struct nm_pack_loader {
    struct nm_pool *pool;
    struct pool_text **text;
    uint32_t n, cap;
    struct pool_shape *shapes; /* NULL: the file has the rows of this version */
};
void nm_pack_load_begin(struct nm_pack_loader *ld, struct nm_pool *pool);
/* Read the description and texts. Both copy their data and return 0 or -EBADMSG. */
int nm_pack_load_shape(struct nm_pack_loader *ld, const struct nomad_schema *schema,
                       const void *data, size_t size);
int nm_pack_load_texts(struct nm_pack_loader *ld, const void *bytes, size_t size);
/* Reads the object at *p and moves *p behind it. Returns NULL if the data is damaged. Set
 * `trusted` if this program wrote the data and the caller has verified its checksum.
 * Otherwise everything in the object is validated. */
uint8_t *nm_pack_load(struct nm_pack_loader *ld, const struct nomad_schema *schema,
                      bool trusted, const uint8_t **p, const uint8_t *end);
void nm_pack_load_end(struct nm_pack_loader *ld);

#endif
