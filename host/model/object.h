/* SPDX-License-Identifier: Apache-2.0 */
/* Defines the macros that generate code from the object tables in model/objects. Each
 * inclusion generates one kind of code: the C structs with NM_PASS_STRUCT, the presence
 * bits with NM_PASS_ENUM, the schemas with NM_PASS_COLUMNS, _LAYOUTS, _FIELDS and
 * _SCHEMAS (only in objects.c). There is no include guard. */
#include "model/kinds.h"

#if defined(NM_PASS_STRUCT)
#define OBJECT(o, go, fl)                                                                \
    struct o {                                                                           \
        struct nm_head h_;
#define F(o, kind, m, ...) NM_TYPE_##kind m;
#define S(o, kind, m, api, hcl, sub, ...) NM_TYPE_##kind(sub) m;
#define E(o, m, sub) struct sub m;
#define END(o)                                                                           \
    }                                                                                    \
    ;
#elif defined(NM_PASS_FORWARD)
#define OBJECT(o, go, fl)                                                                \
    struct o;                                                                            \
    extern const struct nomad_schema o##_schema;
#define F(o, kind, m, ...)
#define S(o, kind, m, ...)
#define E(o, m, sub)
#define END(o)
#elif defined(NM_PASS_ENUM)
#define OBJECT(o, go, fl) enum {
#define F(o, kind, m, ...) o##_F_##m,
#define S(o, kind, m, ...) o##_F_##m,
#define E(o, m, sub) o##_F_##m,
#define END(o)                                                                           \
    o##_F_COUNT_                                                                         \
    }                                                                                    \
    ;
#elif defined(NM_PASS_FIELDS)
#define OBJECT(o, go, fl)                                                                \
    static const struct nm_rows o##_rows = {                                             \
        .layout = &o##_layout, .columns = o##_columns, .object_flags = fl, .fields = {
#define F(o, k, m, api_, hcl_, fl, text)                                                 \
    { .size = sizeof(struct nomad_field),                                                \
      .kind = NM_K_##k,                                                                  \
      .offset = offsetof(struct o, m),                                                   \
      .flags = NM_ROW_OWN,                                                               \
      .name = hcl_,                                                                      \
      .api = api_,                                                                       \
      .doc = text },
#define S(o, k, m, api_, hcl_, sub_, fl, text)                                           \
    { .size = sizeof(struct nomad_field),                                                \
      .kind = NM_K_##k,                                                                  \
      .offset = offsetof(struct o, m),                                                   \
      .flags = NM_ROW_OWN,                                                               \
      .name = hcl_,                                                                      \
      .api = api_,                                                                       \
      .sub = &sub_##_schema,                                                             \
      .doc = text },
#define E(o, m, sub_)                                                                    \
    { .size = sizeof(struct nomad_field),                                                \
      .kind = NM_K_EMBED,                                                                \
      .offset = offsetof(struct o, m),                                                   \
      .flags = NM_ROW_OWN,                                                               \
      .sub = &sub_##_schema,                                                             \
      .doc = "" },
#define END(o)                                                                           \
    {                                                                                    \
        .size = sizeof(struct nomad_field), .flags = NM_ROW_OWN                          \
    }                                                                                    \
    }                                                                                    \
    }                                                                                    \
    ;
#elif defined(NM_PASS_COLUMNS)
#define OBJECT(o, go, fl) static struct nm_column o##_columns[] = {
#define F(o, k, m, api, hcl, fl, text) { .flags = fl },
#define S(o, k, m, api, hcl, sub, fl, text) { .flags = fl },
#define E(o, m, sub) { .flags = 0 },
#define END(o)                                                                           \
    }                                                                                    \
    ;
#elif defined(NM_PASS_LAYOUTS)
#define OBJECT(o, go, fl)                                                                \
    static struct o o##_blank;                                                           \
    static struct nm_member o##_members[o##_F_COUNT_ + 1];                               \
    static struct nm_layout o##_layout;
#define F(o, k, m, ...)
#define S(o, k, m, ...)
#define E(o, m, sub)
#define END(o)
#elif defined(NM_PASS_SCHEMAS)
#define OBJECT(o, go, fl)                                                                \
    static_assert(o##_F_COUNT_ <= NM_ROWS_MAX, "presence bits");                         \
    static_assert(sizeof(struct o) <= UINT16_MAX, "offsets of the layout");              \
    const struct nomad_schema o##_schema = { .size = sizeof(struct nomad_schema),        \
                                             .object_size = sizeof(struct o),            \
                                             .field_size = sizeof(struct nomad_field),   \
                                             .n = o##_F_COUNT_,                          \
                                             .name = go,                                 \
                                             .fields = o##_rows.fields };
#define F(o, k, m, ...)
#define S(o, k, m, ...)
#define E(o, m, sub)
#define END(o)
#elif defined(NM_PASS_LIST)
#define OBJECT(o, go, fl)                                                                \
    { &o##_schema, o##_columns, &o##_layout, o##_members, &o##_blank },
#define F(o, k, m, ...)
#define S(o, k, m, ...)
#define E(o, m, sub)
#define END(o)
#endif

#include "model/tables.h"

#undef OBJECT
#undef F
#undef S
#undef E
#undef END
