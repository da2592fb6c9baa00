/* SPDX-License-Identifier: Apache-2.0 */
/* The interface between the host and a plugin.
 *
 * A plugin is a shared object that exports one symbol, nomad_plugin. It does not link
 * against the host: all services of the host are function pointers in struct nomad_host.
 * Every struct that is passed between host and plugin begins with its size and grows only
 * at its end. Host and plugin can be compiled with different sizes of a struct. Members
 * beyond the smaller size do not exist: test for them with NOMAD_KNOWS().
 *
 * Versions. The host rejects a plugin with another major version or with a newer minor
 * version than its own. Within a major version, structs grow only at their end and
 * constants keep their values, so a plugin that works with one host works with every
 * later one (tests/plugins/abi checks this).
 *
 *   0.1  first version
 *   0.2  nomad_host: output_mark, output_since
 *   0.3  services for one kind of plugin have a struct of their own (host->driver);
 *        sizes in nomad_exec and nomad_exit of nomad_exec_io; versions of a driver's
 *        saved state; ref distinguishes instance and task; order of members for C++;
 *        headers of all kinds
 *   0.4  nomad_plugin: become, for foreign plugin files; NOMAD_WHOLE in nomad/schema.h
 *   1.0  NOMAD_RUNS_ELSEWHERE; the first version that later hosts load
 *   1.1  NOMAD_FACT(); the kinds proxy, node, auth, controller and network;
 *        nomad_plugin: list_external, remove_external
 *
 * Processes. By default each plugin runs in a worker process of its own. With
 * isolation = "inline" it runs inside the agent. The plugin cannot see the difference.
 *
 * Threads. Calls about one task (or one fetch) never overlap. Calls about different tasks
 * can overlap, on different threads. The exception is a driver's exec, which may run for
 * days: it overlaps with the other calls of its task, except destroy. The host calls
 * destroy after every exec was canceled and has returned. init and fini overlap with no
 * other call.
 *
 * Deadlines. Every call may block. When a call exceeds its deadline, the host treats the
 * plugin as hung and kills its worker process. The deadlines are: 30 minutes for start
 * and recover, the given timeout plus one minute for stop, the given timeout or one hour
 * for fetch, none for exec until it is canceled, and 30 s for every other call unless the
 * header file of the plugin's kind specifies another deadline. If a driver has tasks of
 * several namespaces, the host waits for late calls about the tasks of one namespace.
 *
 * Errors. Functions return 0 on success. On failure they return a negative errno value,
 * after a call of host->fail() with the reason: one sentence for the person who wrote the
 * job or the configuration. -EAGAIN means that the same call may succeed later.
 *
 * Languages. C11, or C++ from C++11 on (gcc, clang). The macros are the same, but in C++
 * designated initializers must keep the order of the members. */
#ifndef NOMAD_PLUGIN_H
#define NOMAD_PLUGIN_H

#include "nomad/schema.h"

#ifdef __cplusplus
extern "C" {
#endif

#define NOMAD_ABI_MAJOR 1
#define NOMAD_ABI_MINOR 1

/* The kinds of plugins. The numbers never change; each kind has a header file with its
 * name, such as nomad/driver.h. */
enum nomad_plugin_kind {
    NOMAD_DRIVER = 1, /* runs tasks */
    NOMAD_DEVICE,     /* detects devices of the node and assigns them to tasks */
    NOMAD_DISCOVERY,  /* registers services in an external catalog */
    NOMAD_SECRETS,    /* reads secrets from an external store */
    NOMAD_METRICS,    /* exports metrics */
    NOMAD_LOGS,       /* ships the logs of tasks */
    NOMAD_FETCH,      /* downloads artifacts */
    NOMAD_BLOB,       /* stores snapshots and archives */
    NOMAD_POLICY,     /* admits or rejects jobs */
    NOMAD_SCALING,    /* computes counts from measurements */
    NOMAD_STORAGE,    /* creates and mounts volumes */
    NOMAD_PROXY,      /* configures a proxy for ingress or for the service mesh */
    NOMAD_NODE_INFO,  /* the kind "node": describes the machine and its removal */
    NOMAD_AUTH,       /* verifies the credentials of a login */
    NOMAD_CONTROL,    /* the kind "controller": works with the HTTP API */
    NOMAD_NETWORK,    /* connects the network namespace of a group */
    NOMAD_KINDS       /* number of kinds plus one */
};

enum nomad_log_severity { NOMAD_ERROR, NOMAD_WARN, NOMAD_INFO, NOMAD_DEBUG };
enum nomad_stream { NOMAD_STDOUT, NOMAD_STDERR };

struct nomad_task;
struct nomad_secret;
struct nomad_http_request;
struct nomad_http_response;
struct nomad_driver_host;
struct nomad_external_list;

/* Type of the struct behind a `ref` argument of the host's services. This value is stored
 * in the second member of struct nomad_instance and struct nomad_task. */
enum nomad_ref { NOMAD_REF_INSTANCE = 1, NOMAD_REF_TASK };

/* One configured plugin. The host creates it before init and frees it after fini. */
struct nomad_instance {
    uint32_t size;
    uint32_t ref; /* NOMAD_REF_INSTANCE */
    const struct nomad_host *host;
    /* The decoded `plugin "name" { config { } }` block, as nomad_plugin.config describes
     * it. Read-only. */
    const void *config;
    /* nomad_plugin.state_size bytes for the plugin's own data, zeroed before init. The
     * plugin owns them until fini returns. */
    void *state;
    const char *data_dir; /* private directory of the plugin; survives restarts */
    const char *node_id;  /* ID of this client node; "" until the node has one */
};

/* Services of the host for all kinds of plugins. `ref` is the struct nomad_instance or
 * the struct nomad_task that the current call is about. Every thread of the plugin may
 * call these functions; all of them may block. */
struct nomad_host {
    uint32_t size;
    uint32_t abi_minor; /* minor ABI version of the host */
    /* Records the reason why the current call fails, in printf format, and returns
     * `code`. Use it as `return host->fail(ref, -ENOENT, "...")`. */
    int (*fail)(const void *ref, int code, const char *fmt, ...);
    /* Writes one line to the agent's log under the name of the plugin. `severity` is an
     * enum nomad_log_severity, `fmt` a printf format. */
    void (*log)(const void *ref, int severity, const char *fmt, ...);
    /* Calls fn(arg) once, after the given time, on a thread of the plugin. Returns the ID
     * of the timer for timer_stop. */
    uint64_t (*timer)(struct nomad_instance *instance, nomad_duration after,
                      void (*fn)(void *arg), void *arg);
    /* Stops a timer. If its function is running, waits until it has returned, so fn does
     * not run after this call. */
    void (*timer_stop)(struct nomad_instance *instance, uint64_t id);
    /* Requests a new fingerprint soon. Call this function when the attributes of a driver
     * or the devices of the node have changed. */
    void (*changed)(struct nomad_instance *instance);
    /* Sends an HTTP request over TCP, TLS or a unix socket and waits for the response.
     * See nomad/http.h. */
    int (*http)(const void *ref, const struct nomad_http_request *request,
                struct nomad_http_response *response);
    /* Frees what http() has stored in the response. */
    void (*http_free)(struct nomad_http_response *response);
    /* Returns a copy of `size` bytes as a secret value. struct nomad_secret has no
     * members, so it cannot be printed by accident. The host excludes the secret's memory
     * from core dumps and wipes it when the secret is freed. All functions accept NULL as
     * an empty secret. */
    struct nomad_secret *(*secret)(const void *data, size_t size);
    /* Returns the bytes of a secret, followed by a zero byte that *ret_size does not
     * count. `ret_size` may be NULL. The bytes stay valid until secret_free. */
    const char *(*reveal)(const struct nomad_secret *secret, size_t *ret_size);
    /* Wipes and frees a secret that secret() has returned. */
    void (*secret_free)(struct nomad_secret *secret);
    /* Services for drivers (nomad/driver.h). NULL for all other kinds. */
    const struct nomad_driver_host *driver;
};

enum nomad_health { NOMAD_UNDETECTED, NOMAD_UNHEALTHY, NOMAD_HEALTHY };

/* Receives the node attributes that a plugin detects and the health of what the plugin
 * depends on. Pass `ref` to both functions; they copy their arguments. */
struct nomad_fingerprint {
    uint32_t size;
    void *ref;
    /* Sets a node attribute, for example "driver.x.version". */
    void (*set)(void *ref, const char *key, const char *value);
    /* Sets the health (enum nomad_health) with one sentence that explains it. */
    void (*health)(void *ref, int health, const char *description);
};

/* A foreign file: a file in a plugin directory that does not implement this interface,
 * such as an executable that was made for HashiCorp Nomad. A plugin with the function
 * `become` acts on its behalf. */
struct nomad_guest {
    uint32_t size;
    const char *path;
    const char *const *args; /* `args` of its plugin block, NULL-terminated */
    const char *data_dir;    /* as in struct nomad_instance */
    char *why;               /* buffer for the reason of a failure, one sentence */
    size_t why_n;            /* size of `why` in bytes */
};

/* Describes a plugin. Define it with NOMAD_PLUGIN(). */
struct nomad_plugin {
    uint32_t size;
    uint16_t abi_major, abi_minor; /* NOMAD_ABI_MAJOR and _MINOR when it was compiled */
    uint32_t kind;                 /* enum nomad_plugin_kind */
    const char *name;              /* as in `driver = "name"` of a job */
    const char *version;
    const void *ops; /* functions of the kind: struct nomad_driver, nomad_metrics, ... */
    /* schema of plugin "name" { config { } }; NULL: none */
    const struct nomad_schema *config;
    uint32_t state_size; /* bytes of nomad_instance.state */
    /* Prepares a new instance. Returns 0 or a negative errno value. May be NULL. */
    int (*init)(struct nomad_instance *instance);
    /* Frees what init has created. May be NULL. */
    void (*fini)(struct nomad_instance *instance);
    /* Describes a foreign plugin file. `as` begins as a copy of this struct; the function
     * replaces name, version, config and ops with the values that the foreign file
     * reports. They must stay valid as long as the process runs. The host calls this
     * function before any other, in a separate worker process for each file, never
     * inline, with a deadline of 25 s. Returns 0, or a negative errno value with the
     * reason in guest->why; -EAGAIN means that it may succeed later. NULL for ordinary
     * plugins. */
    int (*become)(const struct nomad_guest *guest, struct nomad_plugin *as);
    /* Reports the objects that this plugin has created outside of any node, also for
     * other nodes (nomad/external.h). NULL if the plugin creates none. */
    int (*list_external)(struct nomad_instance *in, struct nomad_external_list *out);
    /* Removes the objects with these keys. A missing object is no error. If one object
     * cannot be removed, the function tries the others, and then fails. */
    int (*remove_external)(struct nomad_instance *in, const nomad_strings *keys);
};

#ifdef __cplusplus
}
#define NOMAD_C_ extern "C"
#else
#define NOMAD_C_ extern
#endif

/* Defines the symbol nomad_plugin, and a string with ABI version, kind, name and version,
 * which the host reads from the file without running any code of the plugin:
 *
 *     NOMAD_PLUGIN(DRIVER, "hello", "1.0.0", &driver, .config = &schema); */
#define NOMAD_STR_(x) #x
#define NOMAD_STR(x) NOMAD_STR_(x)
#define NOMAD_PLUGIN(kind_, name_, version_, ops_, ...)                                  \
    __attribute__((used)) static const char nomad_plugin_note[] =                        \
        "\1nomad-plugin\2" NOMAD_STR(NOMAD_ABI_MAJOR) "." NOMAD_STR(                     \
            NOMAD_ABI_MINOR) " " #kind_ " " name_ " " version_ "\3";                     \
    NOMAD_C_ __attribute__((visibility("default")))                                      \
    const struct nomad_plugin nomad_plugin;                                              \
    const struct nomad_plugin nomad_plugin = { .size = sizeof(struct nomad_plugin),      \
                                               .abi_major = NOMAD_ABI_MAJOR,             \
                                               .abi_minor = NOMAD_ABI_MINOR,             \
                                               .kind = NOMAD_##kind_,                    \
                                               .name = name_,                            \
                                               .version = version_,                      \
                                               .ops = ops_,                              \
                                               __VA_ARGS__ }

/* Declares a fact about the plugin, which the host also reads without running any code.
 * Both arguments are string literals. The value is a list of words that are separated by
 * spaces, with at most 4000 bytes. If a key is repeated, the host joins the values in any
 * order. The host ignores unknown keys; docs/SDK.md lists the known ones.
 *
 *     NOMAD_FACT("environment", "HCLOUD_TOKEN AWS_"); */
#define NOMAD_JOIN_(a, b) a##b
#define NOMAD_JOIN(a, b) NOMAD_JOIN_(a, b)
#define NOMAD_FACT(key_, value_)                                                         \
    __attribute__((used)) static const char NOMAD_JOIN(nomad_fact_, __COUNTER__)[] =     \
        "\1nomad-fact\2" key_ "=" value_ "\3"

/* Shorthands for fail and log of struct nomad_host. `obj` is a struct nomad_instance or a
 * struct nomad_task:
 *
 *     return nomad_fail(task, -ENOENT, "there is no image '%s'", image); */
#define nomad_fail(obj, code, ...) ((obj)->host->fail((obj), (code), __VA_ARGS__))
#define nomad_info(obj, ...) ((obj)->host->log((obj), NOMAD_INFO, __VA_ARGS__))
#define nomad_warn(obj, ...) ((obj)->host->log((obj), NOMAD_WARN, __VA_ARGS__))
#define nomad_debug(obj, ...) ((obj)->host->log((obj), NOMAD_DEBUG, __VA_ARGS__))

/* True if the struct at p, which begins with its size, contains this member. */
#define NOMAD_KNOWS(p, member)                                                           \
    ((p)->size >= offsetof(__typeof__(*(p)), member) + sizeof((p)->member))

#endif
