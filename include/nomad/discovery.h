/* SPDX-License-Identifier: Apache-2.0 */
/* Interface of service discovery plugins: they register services in an external catalog
 * (Consul, DNS zones, a hosts file) and look services up there.
 *
 * The host keeps the list of services that should be registered: the services of this
 * node's tasks, with their checks and health. The plugin receives differences and needs
 * no list of its own:
 *
 *   at start and every few minutes            list --> services registered by this node
 *       the host compares                     apply(missing, changed and extra services)
 *   a task starts or stops, a check changes   apply(that difference)
 *
 * The plugin must not change registrations of other owners. It stores each registration's
 * owner in whatever form the catalog allows (a prefix of the ID, metadata of a record),
 * and list returns only the registrations that this node owns. If several nodes share one
 * record (the addresses of a name), apply changes only the part of this node, with the
 * catalog's compare-and-set.
 *
 * If the catalog limits requests, declare the fact "one_writer" with the settings that
 * identify the catalog. The leader's plugin then receives apply, list and ask of all
 * nodes that have the same values, and one apply combines the changes of many nodes. Take
 * the node from nomad_owner and nomad_found, and report no index. Keep the
 * compare-and-set: two leaders can overlap, and other nodes still write themselves.
 *
 * apply and list never overlap; ask can overlap with every call. The deadline is 60 s;
 * for ask it is 60 s plus the `wait` of the query. If a change fails with -EAGAIN, the
 * host repeats it with growing pauses; after any other error it repeats the change after
 * the next list. */
#ifndef NOMAD_DISCOVERY_H
#define NOMAD_DISCOVERY_H

#include "nomad/plugin.h"

#ifdef __cplusplus
extern "C" {
#endif

enum nomad_check_status { NOMAD_PASSING = 1, NOMAD_WARNING, NOMAD_CRITICAL };

/* A health check of a service. The host runs the check and passes its status to the
 * plugin, unless the plugin has the flag NOMAD_RUNS_CHECKS and can run checks of this
 * type. */
struct nomad_check {
    uint32_t size;
    const char *id, *name;
    const char *type;    /* "http", "tcp", "grpc", "script", "ttl" */
    int64_t status;      /* enum nomad_check_status */
    const char *output;  /* output of the last run */
    const char *address; /* address and port of http, tcp, grpc */
    const char *protocol, *method, *path, *body; /* request of an http check */
    nomad_blocks headers; /* struct nomad_header, of an http check */
    const char *grpc_service, *tls_server_name;
    bool tls, tls_skip_verify; /* use TLS; do not verify the certificate */
    nomad_duration interval, timeout;
    /* Number of successive results that change the status. */
    int64_t success_before_passing, failures_before_warning, failures_before_critical;
    const char *notes; /* free text from the job file, for human readers */
};
struct nomad_header {
    uint32_t size;
    const char *name;
    nomad_strings values;
};

/* Owner of a registration. Store as much of it in the catalog as is necessary to
 * recognize and to remove the registration later. */
struct nomad_owner {
    uint32_t size;
    const char *node_id;                               /* never "" */
    const char *alloc_id, *ns, *job_id, *group, *task; /* "": owned by the agent itself */
};

/* One instance of a service. */
struct nomad_service {
    uint32_t size;
    const char *id;      /* unique in the cluster; stays the same across restarts */
    const char *name;    /* "web" */
    const char *address; /* IP address or host name */
    int64_t port;        /* 0: none */
    nomad_strings tags;  /* tags in effect; for canaries, the job's canary_tags */
    bool canary;
    nomad_map meta; /* metadata in effect; for canaries, the job's canary_meta */
    nomad_map tagged_addresses;             /* for example "lan_ipv4" = "10.0.0.1:80" */
    int64_t weight_passing, weight_warning; /* DNS weights by health */
    bool enable_tag_override; /* other programs can change the tags in the catalog */
    int64_t status;      /* worst status of the checks; NOMAD_PASSING without checks */
    nomad_blocks checks; /* struct nomad_check */
    const char *cluster; /* name of the catalog, for example "default" */
    /* namespace and partition in the catalog; "": use the plugin's settings */
    const char *ns, *partition;
    const struct nomad_owner *owner;
    /* Credential from login, with which the plugin registers the service. After the
     * service is removed, the host calls logout for this credential. NULL: use the
     * agent's credential. */
    const struct nomad_secret *identity;
    /* Service mesh settings, as a JSON object; mesh.json is NULL if there are none.
     *   Connect  the `connect` block in the format of the API
     *   Name     name of the service before its variables were replaced
     *   Port     label of the service's port
     *   Ports    the ports that Connect or Port name, and those that were added for the
     *            proxy, by label: Address and Value on the node, and To, the port in the
     *            network of the group */
    nomad_any mesh;
    /* If true, the operator has not given the agent's credential to the job's namespace.
     * A plugin with login must then not register the service with this credential. */
    bool agent_credential_denied;
};

/* One difference to apply. */
struct nomad_service_change {
    uint32_t size;
    bool remove; /* remove the service; else register or update it */
    /* A service to remove has only id, name, cluster, ns, partition, address, port and
     * owner. */
    const struct nomad_service *service;
    /* If true, the service is a mesh gateway, and this change is not about one of its
     * instances. Write the configuration that all instances share, which service->mesh
     * contains. Servers send this change when the job is submitted. */
    bool shared;
};
struct nomad_changes {
    uint32_t size;
    nomad_blocks changes; /* struct nomad_service_change */
    void *ref;
    /* Reports the result of changes.v[index]: 0 or a negative errno value with a reason.
     * If `reason` is NULL, the reason of the last nomad_fail() or failed host service
     * applies. Changes without a reported result have the result of apply as a whole.
     *
     * If a batch could exceed the deadline of 60 seconds, report -EINPROGRESS for its
     * remaining changes. The host sends them again at once, and counts no failure. This
     * is allowed only for changes with an owner->alloc_id, and not for the first one. */
    void (*result)(void *ref, uint32_t index, int code, const char *reason);
};

/* ---- lookups, for templates, upstreams and finding servers ------------------------- */
/* The kinds of lookups, and the functions with which ask reports their results. */
enum nomad_lookup {
    NOMAD_FIND_SERVICE = 1, /* instances of the service `name`: service() for each */
    NOMAD_FIND_SERVICES,    /* all services: item(name, tags as a JSON list) */
    NOMAD_FIND_KEY,         /* the value of the key `name`: item(name, value) */
    NOMAD_FIND_KEYS,        /* all keys below `name`: item(name, value) for each */
    NOMAD_FIND_NODES,       /* item(name, JSON in the format of the catalog's API) */
    NOMAD_FIND_DATACENTERS, /* item(name, "") for each */
    NOMAD_FIND_MESH_ROOTS,  /* root certificates of the mesh: item("", JSON) */
    /* certificate and key of the service `name`: item("", JSON) */
    NOMAD_FIND_MESH_LEAF,
    /* Startup configuration for the proxy of the service `name`, or for the service's
     * task if the task implements the mesh protocol itself. Items:
     *   "file:NAME"    content of a file in the task's folder for secrets
     *   "env:NAME"     value of an environment variable
     *   "socket:NAME"  "tcp://HOST:PORT" or "unix:///PATH", to which the host connects
     *                  the unix socket alloc_dir/tmp/NAME
     * Returns -EAGAIN while the catalog does not know the service. `args` has:
     *   id             ID of the service
     *   kind           "connect-proxy", "connect-native", "connect-ingress",
     *                  "connect-terminating" or "connect-mesh"
     *   network        "own" if the group has its own network, or "host"
     *   loopback       "shared" if other jobs can reach `admin` and `ready`, or "own"
     *   index          number that is unique in the allocation
     *   alloc_dir, secrets_dir    folders, as the task sees them
     *   admin, ready   addresses for the proxy's own interfaces, HOST:PORT
     *   ready_socket   unix socket that must answer GET /ready with 200 when the proxy
     *                  accepts connections
     *   namespace, job, group, alloc_id    the owners of the task */
    NOMAD_FIND_MESH_START,
    /* The next three lookups occur only with NOMAD_DESCRIBES_REQUESTS. */
    NOMAD_FIND_MESH_SERVICE, /* instances of `name` that accept connections of the mesh */
    NOMAD_FIND_NODE,         /* the node `name` and its services */
    NOMAD_FIND_LOCAL_NODE,   /* the name of this node in the catalog */
    /* A call of a function from the fact "template_functions": item("", text), with any
     * flags. `name` is the argument, and `args` has the name of the "function". Without
     * an item, the template waits. Since 1.1. */
    NOMAD_FIND_FUNCTION
};
struct nomad_query {
    uint32_t size;
    uint32_t lookup; /* enum nomad_lookup */
    const char *name;
    const char *tag;                                   /* "": any */
    const char *cluster, *datacenter, *ns, *partition; /* "": use the plugin's settings */
    const char *near_node; /* sort by distance from this node; "": any order */
    bool passing_only;     /* only healthy instances */
    const struct nomad_secret
        *identity; /* credential from login; NULL: the agent's own */
    /* 0: return at once. Any other value is the index of the previous result: block until
     * the result has changed, for at most `wait`. */
    uint64_t index;
    nomad_duration wait;
    /* Arguments of NOMAD_FIND_MESH_START. The lookup of a template has these instead:
     *   template_namespace    namespace of the job; only templates have this argument
     *   agent_credential      "allowed", or "denied" if the job must not use it
     *   peer, sameness-group  if the template names them */
    nomad_map args;
};

/* Receives results. Pass `ref` to each function; they copy their arguments. */
struct nomad_found {
    uint32_t size;
    void *ref;
    void (*service)(void *ref, const struct nomad_service *service);
    void (*item)(void *ref, const char *name, const void *value, size_t size);
    void (*index)(void *ref, uint64_t index); /* index of this result */
    /* For list: the node whose registrations are wanted. NULL: in->node_id. Since 1.1. */
    const char *node_id;
};

/* ---- workloads with their own rights in the catalog --------------------------------
 * A workload presents the JWT that Nomad's servers have signed, and gets a credential.
 * The host keeps the credential as long as the workload runs. */
struct nomad_entry {
    uint32_t size;
    const char *cluster, *ns, *partition; /* as in struct nomad_service */
    /* true: the credential registers a service; false: it is for a task and its templates
     */
    bool service;
    const struct nomad_owner *owner;
    const struct nomad_secret *identity; /* login: the JWT; logout: the credential */
};

/* ---- finding other agents ----------------------------------------------------------
 * retry_join = ["provider=azure tag_name=role tag_value=nomad"] calls `find` of the
 * plugin azure. The other words become `args`, without their quotes. A plugin that only
 * finds agents leaves apply and list NULL. */
struct nomad_places {
    uint32_t size;
    nomad_map args;     /* can contain secrets: never log them */
    const char *region; /* region of the wanted agents */
    bool for_client;    /* true: find RPC addresses of servers; false: gossip addresses */
};

enum nomad_discovery_flags {
    NOMAD_RUNS_CHECKS = 1 << 0, /* the catalog itself runs http, tcp and grpc checks */
    /* The catalog cannot store health: the host removes a service while it is
     * critical. */
    NOMAD_ONLY_PASSING = 1 << 1,
    NOMAD_LISTS_SELDOM = 1 << 2, /* call list only every 5 minutes, not every 30 s */
    /* Limits of the catalog. Servers refuse jobs whose templates exceed them. */
    NOMAD_LACKS_LOOKUPS = 1 << 3, /* implied if ask is NULL */
    NOMAD_LACKS_TAGS = 1 << 4,    /* ask cannot select instances by a tag */
    /* A blocked call of ask occupies a thread, and a node can watch thousands of values.
     * With this flag, ask answers the lookup of a template at once, with the description
     * of an HTTP GET request. The host sends the request and waits for the response. Its
     * body is JSON as docs/SDK.md describes it; status 404 means "not found". Items:
     *   url            required; includes `index` and `wait` of the query
     *   unix_socket    path to connect to instead of the host in the URL
     *   header:NAME    value of a header
     *   authorization  value of the header Authorization
     *   ca_file, cert_file, key_file    PEM files for https
     *   insecure       if present, any certificate of the server is accepted
     *   index_header   name of the header that contains the index of the response
     *   expired_text   text in an error response after which the task logs in again */
    NOMAD_DESCRIBES_REQUESTS = 1 << 5
};

/* Functions of a discovery plugin: nomad_plugin.ops. They return 0 or a negative errno
 * value. */
struct nomad_discovery {
    uint32_t size;
    uint32_t flags; /* enum nomad_discovery_flags */
    /* Registers, updates and removes services in the catalog. */
    int (*apply)(struct nomad_instance *instance, const struct nomad_changes *changes);
    /* Reports all registrations of this node (owner->node_id equals instance->node_id)
     * with out->service. */
    int (*list)(struct nomad_instance *instance, struct nomad_found *out);
    /* Answers a query from the catalog. NULL: the plugin does not support lookups. When
     * a service moves from another catalog to this one, the host removes it from the old
     * catalog only after NOMAD_FIND_SERVICE has returned its ID from this one. */
    int (*ask)(struct nomad_instance *instance, const struct nomad_query *query,
               struct nomad_found *out);
    /* Reports attributes of the node ("consul.version") and the health of the catalog.
     * May be NULL. */
    int (*fingerprint)(struct nomad_instance *instance, struct nomad_fingerprint *out);
    /* Finds other agents and reports each address as the name of an item: "10.0.0.1" or
     * "10.0.0.1:4648". The host ignores the value. Finding none is not an error. May be
     * NULL. */
    int (*find)(struct nomad_instance *instance, const struct nomad_places *places,
                struct nomad_found *out);
    /* Creates a credential for a workload. Reports it as the value of an item without a
     * name. If the credential expires, reports the Unix time of its expiry with
     * out->index; the host logs in again before that time. Returns -EACCES if the catalog
     * rejects the workload, and -EAGAIN if the login may succeed later. apply and ask
     * return -EKEYEXPIRED when a credential has expired. login and logout are both NULL
     * if workloads have no rights of their own in this catalog. */
    int (*login)(struct nomad_instance *instance, const struct nomad_entry *entry,
                 struct nomad_found *out);
    /* Revokes a credential that login has created. */
    int (*logout)(struct nomad_instance *instance, const struct nomad_entry *entry);
};

#ifdef __cplusplus
}
#endif

#endif
