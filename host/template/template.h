/* SPDX-License-Identifier: Apache-2.0 */
/* An implementation of Go's text/template language, for template blocks of tasks
 * and the option -t of commands. It has the actions, Go's formatting verbs, the built-in
 * functions, and the functions of consul-template and sprig that need no data from
 * outside. Error messages are those of Go. The prefix template_ means "Go template".
 *
 * The module has no side effects: functions that read data from outside belong to the
 * caller (struct template_lib). Templates come from users, so nesting, steps, output,
 * memory and CPU time are limited (TEMPLATE_* in base/limits.h; struct template_usage).
 *
 *     template_parse(text, &options, arena, &set, &err);
 *     template_execute(set, data, arena, &out, &err); */
#ifndef TEMPLATE_H
#define TEMPLATE_H

#include "base/base.h"
#include "model/model.h"

/* ---- values ------------------------------------------------------------------------ */
/* A value consists of a type and data, like a value in Go's reflection. Messages and %T
 * print the name of the type. Values are allocated in an arena and can be shared. They do
 * not change, except maps that a function declares as mutable.
 *
 * TEMPLATE_NONE is the absence of a value ("<no value>"); TEMPLATE_NIL is a nil inside of
 * a list or map. */
enum template_kind {
    TEMPLATE_NONE,
    TEMPLATE_NIL,
    TEMPLATE_BOOL,
    TEMPLATE_INT,
    TEMPLATE_UINT,
    TEMPLATE_FLOAT,
    TEMPLATE_COMPLEX,
    TEMPLATE_STRING,
    TEMPLATE_LIST,
    TEMPLATE_MAP,
    TEMPLATE_STRUCT
};

struct template_value;
struct template_call;
struct template_func;

struct template_type {
    const char *name;
    enum template_kind kind;
    const struct template_type
        *elem; /* type of the elements of a list or map; NULL: any */
    const struct template_type *key; /* type of the keys of a map; NULL: string */
    const struct template_func
        *methods; /* methods; the receiver is their first argument */
    size_t n;
    /* names of the strings that the zero value of a struct has; ends with NULL. Can be
     * NULL. */
    const char *const *text_members;
    bool opaque; /* %v does not print the members of this struct */
    /* Writes the value for %v, for types that have a method String in Go. NULL: the
     * format depends on the kind. */
    void (*show)(const struct template_value *value, struct nm_buf *out);
};

struct template_value {
    const struct template_type *type;
    union {
        bool b;
        int64_t i;
        uint64_t u;
        double f;
        struct {
            double re, im;
        };
        struct {
            const char *s; /* zero-terminated */
            size_t len;
        };
        struct {
            const struct template_value *
                *v; /* items of a list, or values of a map or struct */
            const struct template_value *
                *k; /* keys of a map or struct; sorted in a map */
            size_t n, cap;
            bool unsorted;
        };
    };
    void *own; /* data behind an opaque struct */
};

extern const struct template_type template_t_none, template_t_any, template_t_bool,
    template_t_int, template_t_int64, template_t_uint64, template_t_uint8,
    template_t_float, template_t_complex, template_t_string, template_t_list,
    template_t_strings, template_t_map, template_t_string_map, template_t_any_map;
extern const struct template_value template_none, template_nil, template_true,
    template_false, template_empty;

const struct template_value *template_int(struct nm_arena *arena, int64_t i);
const struct template_value *template_int64(struct nm_arena *arena, int64_t i);
const struct template_value *template_uint(struct nm_arena *arena, uint64_t u);
const struct template_value *template_float(struct nm_arena *arena, double f);
const struct template_value *template_bool(bool b);
const struct template_value *template_str(struct nm_arena *arena, const char *text);
const struct template_value *template_strn(struct nm_arena *arena, const char *text,
                                           size_t length);
/* Creates a time.Time in UTC with the methods in time.c. */
const struct template_value *template_time(struct nm_arena *arena, int64_t unix_ns);
/* template_value_new() creates an empty list, map or struct, to which the other functions
 * add members. After the last template_map_put(), call template_map_done(): it sorts the
 * keys and keeps only the last value of a repeated key. */
struct template_value *template_value_new(struct nm_arena *arena,
                                          const struct template_type *type);
void template_list_add(struct nm_arena *arena, struct template_value *list,
                       const struct template_value *item);
void template_map_put(struct nm_arena *arena, struct template_value *map, const char *key,
                      const struct template_value *value);
void template_map_put_key(struct nm_arena *arena, struct template_value *map,
                          const struct template_value *key,
                          const struct template_value *value);
void template_map_done(struct template_value *map);
/* Return the member of a map or struct, or NULL. */
const struct template_value *template_map_get(const struct template_value *map,
                                              const char *key);
const struct template_value *template_map_get_key(const struct template_value *map,
                                                  const struct template_value *key);
bool template_is_true(const struct template_value *value);

/* ---- functions --------------------------------------------------------------------- */
typedef const struct template_value *(*template_fn)(struct template_call *call);

/* Parameters of a function: one letter for each type; a '*' at the end makes the last
 * parameter variadic.
 *  s string, a any type, i int, I int64, u uint, U uint32, f float64, b bool, l []string,
 *  m map[string]interface {}, L []interface {}, T time.Time, A addresses, C certificate.
 */
struct template_func {
    const char *name, *params;
    template_fn fn;
};

struct template_lib {
    const struct template_func *funcs;
    size_t n;
    void *ctx;
    const struct template_lib *next;
    /* A function that serves all names that begin with its name, or NULL. A call finds
     * the whole name in call->func. */
    const struct template_func *by_prefix;
};

/* A call of a function. The number and the types of the arguments were checked. The
 * function returns a value, or NULL after template_call_fail(), whose text becomes the
 * end of the template's error message. */
struct template_call {
    struct template_execution *run;
    struct nm_arena *arena;
    const struct template_func *func;
    void *ctx; /* ctx of the function's library */
    const struct template_value *const *arg;
    size_t n;
    struct nm_error *err;
};
const struct template_value *template_call_fail(struct template_call *call,
                                                const char *fmt, ...) NM_PRINTF(2, 3);
/* Returns true if the call can allocate n more bytes. Otherwise reports an error, and the
 * function must return NULL. */
bool template_call_reserve(struct template_call *call, size_t n);
/* Counts one step toward the limit of the rendering. Functions that walk over values must
 * call it, because shared values can be visited many times. Returns false and reports an
 * error if there are too many steps. */
bool template_call_step(struct template_call *call);
/* Returns false if the CPU time of the rendering is used up. A function whose work grows
 * faster than its arguments must call this in its loops, with the bytes that an iteration
 * reads. It can then return any result: the evaluator reports the error. */
bool template_call_has_time(struct template_call *call, size_t bytes);
/* Adds or replaces a member, and keeps the map sorted. Returns false if the type of the
 * map excludes the key or the value, or if the time is used up. Functions trust these
 * types, so only this function may store members whose type a template chooses. */
bool template_call_map_set(struct template_call *call, struct template_value *map,
                           const struct template_value *key,
                           const struct template_value *value);
/* Returns the content of `buffer` as a string and frees `buffer`. Returns NULL if the
 * string is too large. */
const struct template_value *template_call_return_text(struct template_call *call,
                                                       struct nm_buf *buffer);

/* Implements each disabled function: the call fails. */
const struct template_value *template_call_disabled(struct template_call *call);

/* Functions of consul-template that need no data from outside. */
extern const struct template_func template_library[];
extern const size_t template_library_n;
/* Functions of sprig, each with the prefix "sprig_". */
extern const struct template_func template_sprig[];
extern const size_t template_sprig_n;

/* ---- templates --------------------------------------------------------------------- */
/* the option missingkey of Go's templates */
enum template_missing_key {
    TEMPLATE_MISSING_NONE,
    TEMPLATE_MISSING_ZERO,
    TEMPLATE_MISSING_ERROR
};

/* The work of renderings that share TEMPLATE_STEPS_MAX and TEMPLATE_VALUE_MAX. */
struct template_usage {
    size_t steps, bytes;
    bool is_exhausted; /* a rendering has failed because of one of these limits */
    /* Returns the CPU time of this thread, which limits the work that steps do not count.
     * NULL: no limit, only for trusted templates. */
    int64_t (*cpu_ns)(void);
    int64_t cpu_deadline_ns; /* a rendering fails when cpu_ns() exceeds this value */
    /* Another thread sets this flag to end a rendering, as if its CPU time were used up.
     * NULL: no such flag. */
    const _Atomic bool *must_stop;
};

struct template_options {
    const char *name;         /* name of the template in messages */
    const char *left, *right; /* delimiters; NULL or "": {{ and }} */
    enum template_missing_key missing;
    /* libraries of functions; if several define a name, the first one is used */
    const struct template_lib *libs;
    /* patterns of disabled functions; calls fail with "function is disabled" */
    const char *const *deny;
    size_t deny_n;
    int64_t now_ns; /* time for the function timestamp */
    void (*random)(void *data,
                   size_t size); /* NULL: functions that need random numbers fail */
    struct template_usage
        *usage; /* template_execute() adds to it; NULL: the limits are not shared */
    /* The comparisons of names that template_parse() can still make. It subtracts its
     * own, and returns -E2BIG if none remain. NULL: only its own, higher limit applies.
     */
    size_t *comparisons_left;
};

/* a parsed template and all templates that it defines; allocated in the arena */
struct template_set;

/* Parses a template. Returns -EINVAL with the message of Go ("template: name:1: ...").
 * The options, and everything to which they point, must outlive the set; the text is
 * copied. */
int template_parse(const char *text, size_t length,
                   const struct template_options *options, struct nm_arena *arena,
                   struct template_set **ret, struct nm_error *reterr);
/* Checks a call whose first argument is the literal `text`. `ctx` is that of the
 * function's library. Returns 1 if the call has no effects, and must be tried when all
 * its arguments are literal strings. */
typedef int template_literal_check(const struct template_func *func, const char *text,
                                   void *ctx, struct nm_error *reterr);
/* Checks the calls that every rendering reaches, without rendering. Fails for a wrong
 * number of arguments, a literal of the wrong type, a disabled function, arithmetic with
 * a string, its comparison with another type, an invalid regular expression, an undefined
 * template, or an error of `check`. */
int template_check_calls(const struct template_set *set, template_literal_check *check,
                         struct nm_error *reterr);
/* Renders a template. dot is the value of "."; NULL: none. New values are allocated in
 * `arena`. After an error, `out` contains the output up to the error. */
int template_execute(const struct template_set *set, const struct template_value *dot,
                     struct nm_arena *arena, struct nm_buf *out, struct nm_error *reterr);
/* Renders another template of the set, as a part of the call, and returns its output as a
 * string. */
const struct template_value *template_call_template(struct template_call *call,
                                                    const char *name,
                                                    const struct template_value *dot);
/* Returns now_ns of the options. */
int64_t template_call_now(const struct template_call *call);

/* ---- go-sockaddr templates --------------------------------------------------------- */
/* Evaluates a template of HashiCorp's go-sockaddr library, such as "{{ GetPrivateIP }}",
 * with the addresses of a host. Returns -EINVAL with the message of go-sockaddr. */
struct nm_ifaces;
int template_sockaddr_parse(const char *text, const struct nm_ifaces *host,
                            struct nm_arena *arena, const char **ret,
                            struct nm_error *reterr);
/* Does the same as a part of a call, within the limits of the call's rendering. */
const struct template_value *template_call_sockaddr(struct template_call *call,
                                                    const char *text,
                                                    const struct nm_ifaces *host);

/* ---- Go's fmt ---------------------------------------------------------------------- */
void template_sprint(struct nm_buf *out, const struct template_value *const *arg,
                     size_t count, bool line);
void template_sprintf(struct nm_buf *out, const char *fmt, size_t fmt_n,
                      const struct template_value *const *arg, size_t count);
/* Writes a value as %v does. */
void template_value_write(struct nm_buf *out, const struct template_value *value);
/* Writes a time in UTC by a layout of Go, such as "2006-01-02". */
void template_time_format(struct nm_buf *out, const char *layout, int64_t unix_ns);
/* Writes a float like Go's strconv.FormatFloat: the verb is e, E, f, g or G; prec -1
 * gives the fewest digits. */
void template_format_float(struct nm_buf *out, double value, char verb, int prec);

/* ---- JSON, as Go's encoding/json --------------------------------------------------- */
/* Converts a free-form value of the model. If `floats` is true, numbers become
 * float64, as in Go's JSON decoder. */
const struct template_value *
template_from_value(struct nm_arena *arena, const struct nm_value *value, bool floats);
int template_json_parse(struct nm_arena *arena, const char *text, size_t length,
                        const struct template_value **ret, struct nm_error *reterr);
/* Writes a value as JSON, on one line if `indent` is NULL. If `html` is true,
 * escapes <, > and & as \u003c etc. */
int template_json_write(struct nm_buf *out, const struct template_value *value,
                        const char *indent, bool html, struct nm_error *reterr);

/* Parses lines "KEY=value" and "export KEY=value". A value is plain text, or text in
 * '...', or text in "..." with escapes. "#" starts a comment. An indented line without
 * "=" continues the value before it. Appends the variables to the map in arena `arena`.
 * The caller calls nm_map_normalize() once after its last file, to merge repeated keys.
 * Returns 0, or -EINVAL and the line of the error. */
int envfile_parse(const char *text, size_t length, struct nm_arena *arena, nomad_map *ret,
                  struct nm_error *reterr);
/* Returns false if no output of the template can set the variable `name`, whatever data
 * the template reads. */
bool envfile_can_set(const struct template_set *set, const char *name);
/* Returns the number of a line of a template that no action writes and that
 * envfile_parse() rejects, or 0. *ret_is_certain is false if the line is in the body of a
 * block. The delimiters are as in struct template_options. The function keeps no pointer,
 * and can run in any thread. */
unsigned envfile_find_invalid_line(const char *text, const char *left, const char *right,
                                   bool *ret_is_certain);

#endif
