/* SPDX-License-Identifier: Apache-2.0 */
/* discovery-azure_dns: registers services in a private DNS zone of Azure. The instances
 * of a service are stored in its TXT record set, with one record for each:
 *
 *     web  TXT  "nomad NODE" "ID" "ADDRESS PORT WEIGHT" "NAMESPACE"
 *
 * The settings assign each name to one namespace, so an outage never changes its owner.
 *
 * The leader writes the changes of all nodes. The other record sets are derived from the
 * TXT set, and only those that differ are written:
 *
 *     web                     A, AAAA    the addresses
 *     _web._tcp               SRV        ports and weights
 *     ip-10-0-0-1.web         A          the target of SRV
 *
 * So one instance costs at most four writes. Lists complete interrupted changes. */
#include <arpa/inet.h>
#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/text/json.h"
#include "common/text/text.h"
#include "nomad/external.h"
#include "zone.h"

#define TRIES 3 /* of a change, if other programs write the same record sets */
#define CHANGE_TIME_NS (15 * SECOND_NS)
#define REPAIR_TIME_NS SECOND_NS
#define SETS_PER_NAME 4 /* TXT, A, AAAA and SRV; each instance can add a target */
#define LABEL_MAX 62    /* the name of the SRV set adds an underscore */
#define LABEL_CHARACTERS                                                                 \
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"

static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct azure_dns_settings, subscription, .flags = NOMAD_REQUIRED,
                .doc = "ID of the subscription."),
    NOMAD_FIELD(struct azure_dns_settings, resource_group, .flags = NOMAD_REQUIRED,
                .doc = "Resource group of the zone."),
    NOMAD_FIELD(struct azure_dns_settings, zone, .flags = NOMAD_REQUIRED,
                .doc = "Name of the private zone, such as services.example.internal."),
    NOMAD_FIELD(struct azure_dns_settings, endpoint,
                .dflt = "\"https://management.azure.com\"",
                .doc = "URL of the Azure Resource Manager."),
    NOMAD_FIELD(struct azure_dns_settings, ttl, .dflt = "\"10s\"",
                .doc = "Time for which resolvers can cache a record."),
    NODE_IDENTITY_FIELD(struct azure_dns_settings,
                        "the identity of the node to register services"),
    NOMAD_FIELD(
        struct azure_dns_settings, owners,
        .doc = "Namespace for each service name, or for a prefix such as \"shop-*\". "
               "Other names belong to default, or to the only entry of namespaces."),
    AZURE_FIELDS(struct azure_dns_settings, azure),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct azure_dns_settings, settings_rows);

static int azure_dns_init(struct nomad_instance *in)
{
    const struct azure_dns_settings *settings = in->config;
    struct azure_dns_state *state = in->state;

    secret_json_init();
    pthread_mutex_init(&state->writer_lock, NULL);
    pthread_mutex_init(&state->sets_lock, NULL);
    azure_identity_warn_ignored(in, &settings->azure);
    azure_tokens_init(&state->tokens);
    for (uint32_t i = 0; i < settings->owners.n; i++) {
        const char *pattern = settings->owners.k[i];
        const char *rest = pattern + strspn(pattern, LABEL_CHARACTERS);

        if (*rest && strcmp(rest, "*") != 0)
            return nomad_fail(in, -EINVAL,
                              "owners: \"%s\" is not valid: write a service name, or a "
                              "prefix and \"*\"",
                              pattern);
    }
    return 0;
}

static void azure_dns_fini(struct nomad_instance *in)
{
    struct azure_dns_state *state = in->state;

    json_decref(state->sets);
    json_decref(state->owned);
    json_decref(state->set_counts);
    pthread_mutex_destroy(&state->writer_lock);
    pthread_mutex_destroy(&state->sets_lock);
    azure_tokens_done(&state->tokens);
}

/* ---- instances --------------------------------------------------------------------- */
struct azure_dns_instance {
    char node[64], id[256], address[200], alloc_id[37];
    long long port, weight;
};

/* Parses a TXT record. Returns false if it was not written by this plugin. */
static bool instance_parse(const json_t *record, struct azure_dns_instance *to)
{
    const json_t *value = json_object_get(record, "value");
    const char *node = json_string_value(json_array_get(value, 0));
    const char *id = json_string_value(json_array_get(value, 1));
    const char *at = json_string_value(json_array_get(value, 2));

    if (!node || !id || !at || sscanf(node, "nomad %63s", to->node) != 1)
        return false;
    snprintf(to->id, sizeof to->id, "%s", id);
    if (sscanf(id, "_nomad-task-%36s", to->alloc_id) != 1)
        to->alloc_id[0] = '\0';
    return sscanf(at, "%199s %lld %lld", to->address, &to->port, &to->weight) == 3;
}

/* Returns the namespace of the service's job, or "" for a service of the agent. */
static const char *service_get_namespace(const struct nomad_service *service)
{
    return service->owner && service->owner->ns ? service->owner->ns : "";
}

/* Returns true if one of the TXT records belongs to another namespace. */
static bool instances_have_other_namespace(const json_t *txt, const char *job_ns)
{
    for (size_t i = 0; i < json_array_size(txt); i++) {
        const json_t *texts = json_object_get(json_array_get(txt, i), "value");
        const char *owner = json_string_value(json_array_get(texts, 3));

        if (owner && strcmp(owner, job_ns) != 0)
            return true;
    }
    return false;
}

static json_t *instance_format(const struct nomad_service *service)
{
    return json_pack(
        "{s:[s+,s,o,s]}", "value", "nomad ", service->owner->node_id, service->id,
        json_sprintf(
            "%s %lld %lld", service->address, (long long)service->port,
            (long long)(service->weight_passing > 0 ? service->weight_passing : 1)),
        service_get_namespace(service));
}

static bool instances_exist(const json_t *txt)
{
    struct azure_dns_instance instance;

    for (size_t i = 0; i < json_array_size(txt); i++)
        if (instance_parse(json_array_get(txt, i), &instance))
            return true;
    return false;
}

static void instances_remove(json_t *txt, const struct nomad_service *service)
{
    struct azure_dns_instance instance;

    for (size_t i = json_array_size(txt); i-- > 0;)
        if (instance_parse(json_array_get(txt, i), &instance) &&
            !strcmp(instance.id, service->id) &&
            !strcmp(instance.node, service->owner->node_id))
            json_array_remove(txt, i);
}

/* ---- names ------------------------------------------------------------------------- */
/* The name of a service in lower case, and the keys of its record sets. */
struct service_keys {
    char name[LABEL_MAX + 1];
    char txt[ZONE_KEY_SIZE], a[ZONE_KEY_SIZE], aaaa[ZONE_KEY_SIZE], srv[ZONE_KEY_SIZE];
};

/* Returns false if the name could select the records of another service or zone. */
static bool service_keys_init(struct service_keys *keys, const char *name)
{
    size_t length = strspn(name, LABEL_CHARACTERS);

    if (!length || length > LABEL_MAX || name[length])
        return false;
    for (size_t i = 0; i <= length; i++)
        keys->name[i] = (char)tolower((unsigned char)name[i]);
    snprintf(keys->txt, sizeof keys->txt, "TXT/%s", keys->name);
    snprintf(keys->a, sizeof keys->a, "A/%s", keys->name);
    snprintf(keys->aaaa, sizeof keys->aaaa, "AAAA/%s", keys->name);
    snprintf(keys->srv, sizeof keys->srv, "SRV/_%s._tcp", keys->name);
    return true;
}

/* Returns false if the key is not that of a service's TXT set. */
static bool service_keys_parse(struct service_keys *keys, const char *key)
{
    return !strncmp(key, "TXT/", strlen("TXT/")) &&
           service_keys_init(keys, key + strlen("TXT/"));
}

static int name_check_owner(struct nomad_instance *in, const char *name,
                            const char *job_ns)
{
    const struct azure_dns_settings *settings = in->config;
    int code = node_identity_check(in, "azure_dns", &settings->namespaces, job_ns);

    if (code < 0 || !*job_ns || !strcmp(zone_find_owner(settings, name), job_ns))
        return code;
    return nomad_fail(
        in, -EACCES,
        "the name \"%s\" belongs to another namespace. The operator can assign it with "
        "owners = { \"%s\" = \"%s\" } in the settings of plugin \"azure_dns\"",
        name, name, job_ns);
}

/* Writes the usual form of an IP address. Returns false for any other text. */
static bool address_parse_ip(const char *address, char ret[INET6_ADDRSTRLEN])
{
    int family = strchr(address, ':') ? AF_INET6 : AF_INET;
    struct in6_addr binary;

    return inet_pton(family, address, &binary) == 1 &&
           inet_ntop(family, &binary, ret, INET6_ADDRSTRLEN);
}

/* ---- derived record sets ----------------------------------------------------------- */
static void sets_add_record(json_t *sets, const char *key, json_t *record_take)
{
    if (!json_object_get(sets, key))
        json_object_set_new(sets, key, json_array());
    if (!records_contain(json_object_get(sets, key), record_take))
        json_array_append(json_object_get(sets, key), record_take);
    json_decref(record_take);
}

/* Adds the records that follow from an instance to `sets`, which has a list for each key.
 */
static void instance_derive(const struct nomad_instance *in,
                            const struct service_keys *keys,
                            const struct azure_dns_instance *instance, json_t *sets)
{
    const struct azure_dns_settings *settings = in->config;
    char ip[INET6_ADDRSTRLEN], host_key[ZONE_KEY_SIZE];
    json_t *target;

    if (address_parse_ip(instance->address, ip)) {
        bool is_ipv6 = strchr(ip, ':') != NULL;
        json_t *record = json_pack("{s:s}", is_ipv6 ? "ipv6Address" : "ipv4Address", ip);

        for (char *separator = ip; (separator = strpbrk(separator, ".:"));)
            *separator = '-';
        snprintf(host_key, sizeof host_key, "%s/ip-%s.%s", is_ipv6 ? "AAAA" : "A", ip,
                 keys->name);
        sets_add_record(sets, is_ipv6 ? keys->aaaa : keys->a, json_incref(record));
        sets_add_record(sets, host_key, record);
        target = json_sprintf("ip-%s.%s.%s", ip, keys->name, settings->zone);
    } else {
        target = json_string(instance->address);
    }
    sets_add_record(sets, keys->srv,
                    json_pack("{s:i,s:I,s:I,s:o}", "priority", 1, "weight",
                              (json_int_t)instance->weight, "port",
                              (json_int_t)instance->port, "target", target));
}

/* Returns the derived records of a service by their keys. The caller frees them. */
static json_t *service_derive(const struct nomad_instance *in,
                              const struct service_keys *keys)
{
    const json_t *txt = zone_get_records(in, keys->txt);
    struct azure_dns_instance instance;
    json_t *sets = json_object();

    for (size_t i = 0; i < json_array_size(txt); i++)
        if (instance_parse(json_array_get(txt, i), &instance))
            instance_derive(in, keys, &instance, sets);
    return sets;
}

/* Returns true if the zone has all records of the instance. */
static bool instance_is_resolvable(const struct nomad_instance *in,
                                   const struct service_keys *keys,
                                   const struct azure_dns_instance *instance)
{
    json_t *sets = json_object(), *records;
    bool is_complete = true;
    const char *key;

    instance_derive(in, keys, instance, sets);
    json_object_foreach (sets, key, records)
        is_complete &=
            records_contain(zone_get_records(in, key), json_array_get(records, 0));
    json_decref(sets);
    return is_complete;
}

static int service_write_addresses(struct nomad_instance *in,
                                   const struct service_keys *keys)
{
    json_t *sets = service_derive(in, keys);
    int code = zone_put(in, keys->a, keys->name, json_object_get(sets, keys->a));

    if (code == 0)
        code = zone_put(in, keys->aaaa, keys->name, json_object_get(sets, keys->aaaa));
    json_decref(sets);
    return code;
}

/* Writes all derived sets. A target exists as long as a SRV record points to it. */
static int service_write_derived(struct nomad_instance *in,
                                 const struct service_keys *keys)
{
    const struct azure_dns_state *state = in->state;
    json_t *sets = service_derive(in, keys), *value;
    const char *key;
    int code = 0;

    json_object_foreach (sets, key, value)
        if (code == 0 && strcmp(key, keys->srv) != 0)
            code = zone_put(in, key, keys->name, value);
    if (code == 0)
        code = zone_put(in, keys->srv, keys->name, json_object_get(sets, keys->srv));
    json_object_foreach (json_object_get(state->owned, keys->name), key, value)
        if (code == 0 && !json_object_get(sets, key))
            code = zone_put(in, key, keys->name, NULL);
    json_decref(sets);
    return code;
}

/* Completes interrupted changes, once after each read of the zone. */
static void zone_repair(struct nomad_instance *in)
{
    struct azure_dns_state *state = in->state;
    struct service_keys keys;
    const char *name;
    json_t *owned;

    if (!state->needs_repair)
        return;
    state->needs_repair = false;
    json_object_foreach (state->owned, name, owned)
        if (service_keys_init(&keys, name) && service_write_derived(in, &keys) == -ESTALE)
            return;
}

/* ---- changes ----------------------------------------------------------------------- */
/* Checks that the operator does not use the name. A job could otherwise add records of
 * another type, such as AAAA beside A, and so receive the connections for this name. */
static int name_check_unused(struct nomad_instance *in, const struct service_keys *keys)
{
    int code = zone_check_owner(in, keys->a, keys->name);
    char alias[ZONE_KEY_SIZE];

    snprintf(alias, sizeof alias, "CNAME/%s", keys->name);
    if (code == 0 && zone_get_records(in, keys->txt))
        code = zone_check_owner(in, keys->txt, keys->name);
    if (code == 0)
        code = zone_check_owner(in, alias, keys->name);
    if (code == 0)
        code = zone_check_owner(in, keys->aaaa, keys->name);
    return code < 0 ? code : zone_check_owner(in, keys->srv, keys->name);
}

/* Checks a registration by itself. Azure would refuse the sets of all instances. */
static int service_check(struct nomad_instance *in, const struct nomad_service *service)
{
    size_t length = strspn(service->address, LABEL_CHARACTERS ".");
    struct azure_dns_instance instance;
    struct service_keys keys;
    char ip[INET6_ADDRSTRLEN];

    if (!service_keys_init(&keys, service->name))
        return nomad_fail(in, -EINVAL,
                          "the service name \"%s\" is not a DNS label: use at most %d "
                          "letters, digits and hyphens",
                          service->name, LABEL_MAX);
    if (!address_parse_ip(service->address, ip) &&
        (!length || service->address[length] || length >= sizeof instance.address))
        return nomad_fail(
            in, -EINVAL,
            "the address \"%.200s\" is not valid: use an IP address or a host name",
            service->address);
    if (strlen(service->id) > ZONE_TEXT_MAX)
        return nomad_fail(in, -EINVAL,
                          "the ID of the service exceeds %d characters: shorten the "
                          "names of group, task and port",
                          ZONE_TEXT_MAX);
    if (service->weight_passing > UINT16_MAX || service->port < 0 ||
        service->port > UINT16_MAX)
        return nomad_fail(in, -EINVAL,
                          "weight and port of a SRV record must not exceed %d",
                          UINT16_MAX);
    return name_check_owner(in, keys.name, service_get_namespace(service));
}

static size_t instances_count_characters(const json_t *txt)
{
    size_t count = 0, k;
    json_t *text;

    for (size_t i = 0; i < json_array_size(txt); i++)
        json_array_foreach (json_object_get(json_array_get(txt, i), "value"), k, text)
            count += json_string_length(text);
    return count;
}

static int instances_add(struct nomad_instance *in, json_t *txt,
                         const struct nomad_service *service)
{
    const struct azure_dns_settings *settings = in->config;
    int code = service_check(in, service);

    if (code < 0)
        return code;
    if (instances_have_other_namespace(txt, service_get_namespace(service)))
        return nomad_fail(in, -EEXIST,
                          "the name \"%s\" in the zone %s has instances of another "
                          "namespace: stop their job, or choose another name",
                          service->name, settings->zone);
    if (json_array_append_new(txt, instance_format(service)) < 0)
        return nomad_fail(in, -EINVAL, "the ID of the service is not valid UTF-8");
    if (json_array_size(txt) <= ZONE_RECORDS_MAX &&
        instances_count_characters(txt) <= ZONE_TEXTS_MAX)
        return 0;
    json_array_remove(txt, json_array_size(txt) - 1);
    return nomad_fail(
        in, -ENOSPC,
        "Azure stores at most %d instances with %d characters for the name \"%s\": "
        "lower the count, or use provider = \"nomad\"",
        ZONE_RECORDS_MAX, ZONE_TEXTS_MAX, service->name);
}

/* Returns the number of record sets that the services of each namespace can need. */
static json_t *namespaces_count_sets(const struct nomad_instance *in)
{
    const struct azure_dns_state *state = in->state;
    json_t *counts = json_object(), *set;
    struct service_keys keys;
    const char *key, *owner;

    json_object_foreach (state->sets, key, set) {
        const json_t *txt = zone_get_records(in, key);
        json_int_t count = SETS_PER_NAME + (json_int_t)json_array_size(txt);

        if (!service_keys_parse(&keys, key) || !instances_exist(txt))
            continue;
        owner = zone_find_owner(in->config, keys.name);
        json_object_set_new(counts, owner, json_integer(json_int(counts, owner) + count));
    }
    return counts;
}

/* Checks that the owner of the name can add an instance. A zone that is too large to read
 * would stop the changes of all namespaces. */
static int name_check_space(struct nomad_instance *in, const char *name)
{
    const struct azure_dns_state *state = in->state;
    int64_t used = json_int(state->set_counts, zone_find_owner(in->config, name));
    int64_t unused = ZONE_SETS_MAX;
    const char *owner;
    json_t *count;

    json_object_foreach (state->set_counts, owner, count)
        unused -= json_integer_value(count);
    if (!zone_share_is_full(in->config, used, unused))
        return 0;
    return nomad_fail(in, -ENOSPC,
                      "the namespace has used its share of the zone's %d record sets: "
                      "remove services, or use provider = \"nomad\"",
                      ZONE_SETS_MAX);
}

/* Writes the TXT set and the addresses of a service, with the changes at these positions.
 */
static int service_write_instances(struct nomad_instance *in,
                                   const struct service_keys *keys,
                                   const struct nomad_changes *all,
                                   const json_t *positions)
{
    json_t *txt = json_array();
    int code = 0;

    json_array_extend(txt, zone_get_records(in, keys->txt));
    for (size_t i = 0; i < json_array_size(positions); i++) {
        uint32_t position = (uint32_t)json_integer_value(json_array_get(positions, i));
        const struct nomad_service_change *change = all->changes.v[position];
        size_t count = json_array_size(txt);
        int result;

        instances_remove(txt, change->service);
        if (change->remove)
            continue;
        result = json_array_size(txt) < count ? 0 : name_check_space(in, keys->name);
        if (result == 0)
            result = instances_add(in, txt, change->service);
        all->result(all->ref, position, result, NULL);
    }
    if (instances_exist(txt) && !instances_exist(zone_get_records(in, keys->txt)))
        code = name_check_unused(in, keys);
    if (code == 0)
        code = zone_put(in, keys->txt, NULL, txt);
    json_decref(txt);
    return code < 0 ? code : service_write_addresses(in, keys);
}

/* Returns the positions of the changes for each name. Refuses names that are not valid.
 */
static json_t *changes_group_by_name(struct nomad_instance *in,
                                     const struct nomad_changes *all)
{
    json_t *names = json_object();
    struct service_keys keys;

    for (uint32_t i = 0; i < all->changes.n; i++) {
        const struct nomad_service_change *change = all->changes.v[i];

        if (service_keys_init(&keys, change->service->name))
            sets_add_record(names, keys.name, json_integer(i));
        else if (!change->remove)
            all->result(all->ref, i, service_check(in, change->service), NULL);
    }
    return names;
}

/* The addresses of all services come first, because they need the fewest requests. */
enum change_step { STEP_INSTANCES, STEP_DERIVED };

/* Runs one step for each name. If it fails, reports this and clears the name's positions.
 */
static void changes_run_step(struct nomad_instance *in, const struct nomad_changes *all,
                             json_t *names, enum change_step step)
{
    const struct azure_dns_state *state = in->state;
    struct service_keys keys;
    json_t *positions;
    const char *name;

    json_object_foreach (names, name, positions) {
        int code = state->sets ? -ESTALE : -EAGAIN;

        if (!json_array_size(positions) || !service_keys_init(&keys, name))
            continue;
        for (int attempt = 0; attempt < TRIES && code == -ESTALE; attempt++) {
            if (attempt && zone_refresh(in) < 0)
                break;
            code = step == STEP_INSTANCES
                       ? service_write_instances(in, &keys, all, positions)
                       : service_write_derived(in, &keys);
        }
        if (code == 0)
            continue;
        for (size_t i = 0; i < json_array_size(positions); i++)
            all->result(all->ref,
                        (uint32_t)json_integer_value(json_array_get(positions, i)),
                        code == -ESTALE ? -EAGAIN : code, NULL);
        json_array_clear(positions);
    }
}

static int azure_dns_apply(struct nomad_instance *in, const struct nomad_changes *all)
{
    json_t *names = changes_group_by_name(in, all);
    int code = zone_open(in, CHANGE_TIME_NS);
    struct azure_dns_state *state = in->state;

    if (code == 0) {
        json_decref(state->set_counts);
        state->set_counts = namespaces_count_sets(in);
        changes_run_step(in, all, names, STEP_INSTANCES);
        changes_run_step(in, all, names, STEP_DERIVED);
    }
    zone_close(in);
    json_decref(names);
    return code;
}

/* ---- lists ------------------------------------------------------------------------- */
typedef void instance_visitor(struct nomad_instance *in, const struct service_keys *keys,
                              struct azure_dns_instance *instance, void *arg);

/* Completes interrupted changes, and then visits each instance in the zone. */
static int zone_visit(struct nomad_instance *in, int64_t repair_ns,
                      instance_visitor *visit, void *arg)
{
    const struct azure_dns_state *state = in->state;
    struct azure_dns_instance instance;
    int code = zone_open(in, repair_ns);
    struct service_keys keys;
    json_t *set, *record;
    const char *key;
    size_t i;

    if (code == 0)
        zone_repair(in);
    json_object_foreach (state->sets, key, set) {
        const json_t *txt =
            service_keys_parse(&keys, key) ? zone_get_records(in, key) : NULL;

        json_array_foreach (txt, i, record)
            if (instance_parse(record, &instance))
                visit(in, &keys, &instance, arg);
    }
    zone_close(in);
    return code;
}

static void instance_report(struct nomad_found *out, const char *name,
                            const struct azure_dns_instance *instance)
{
    struct nomad_owner owner = { .size = sizeof owner,
                                 .node_id = instance->node,
                                 .alloc_id = instance->alloc_id };
    struct nomad_service service = { .size = sizeof service,
                                     .id = instance->id,
                                     .name = name,
                                     .address = instance->address,
                                     .port = instance->port,
                                     .cluster = "default",
                                     .owner = &owner };

    out->service(out->ref, &service);
}

static void instance_report_of_node(struct nomad_instance *in,
                                    const struct service_keys *keys,
                                    struct azure_dns_instance *instance, void *arg)
{
    struct nomad_found *out = arg;

    if (strcmp(instance->node, out->node_id ? out->node_id : in->node_id) != 0)
        return;
    if (!instance_is_resolvable(in, keys, instance))
        instance->port = -1; /* so that the host registers the instance again */
    instance_report(out, keys->name, instance);
}

static int azure_dns_list(struct nomad_instance *in, struct nomad_found *out)
{
    return zone_visit(in, REPAIR_TIME_NS, instance_report_of_node, out);
}

/* ---- lost nodes -------------------------------------------------------------------- */
static void instance_report_external(struct nomad_instance *in,
                                     const struct service_keys *keys,
                                     struct azure_dns_instance *instance, void *arg)
{
    char key[sizeof keys->name + sizeof instance->node + sizeof instance->id];
    struct nomad_external_list *out = arg;

    (void)in;
    snprintf(key, sizeof key, "%s %s %s", keys->name, instance->node, instance->id);
    out->add(out->ref, instance->node, instance->alloc_id, key);
}

static int azure_dns_list_external(struct nomad_instance *in,
                                   struct nomad_external_list *out)
{
    return zone_visit(in, CHANGE_TIME_NS, instance_report_external, out);
}

struct instance_removal {
    struct nomad_service_change change;
    struct nomad_service service;
    struct nomad_owner owner;
    char name[64], node[64];
};

static void removal_on_result(void *ref, uint32_t position, int code, const char *reason)
{
    (void)position;
    (void)reason;
    *(int *)ref = code;
}

static int azure_dns_remove_external(struct nomad_instance *in, const nomad_strings *keys)
{
    struct instance_removal *removals = calloc(keys->n + 1, sizeof *removals);
    void **list = calloc(keys->n + 1, sizeof *list);
    int code = removals && list ? 0 : -ENOMEM, failure = 0;
    struct nomad_changes all = { sizeof all, { 0, list }, &failure, removal_on_result };

    for (uint32_t i = 0; code == 0 && i < keys->n; i++) {
        struct instance_removal *removal = &removals[i];
        int id_offset = 0;

        if (sscanf(keys->v[i], "%63s %63s%*c%n", removal->name, removal->node,
                   &id_offset) != 2)
            continue;
        removal->owner.node_id = removal->node;
        removal->service = (struct nomad_service){ .id = keys->v[i] + id_offset,
                                                   .name = removal->name,
                                                   .owner = &removal->owner };
        removal->change =
            (struct nomad_service_change){ .remove = true, .service = &removal->service };
        list[all.changes.n++] = &removal->change;
    }
    if (code == 0)
        code = azure_dns_apply(in, &all);
    free(list);
    free(removals);
    return code < 0 ? code : failure;
}

/* ---- lookups ----------------------------------------------------------------------- */
static void zone_report_names(struct nomad_instance *in, struct nomad_found *out)
{
    const struct azure_dns_state *state = in->state;
    struct service_keys keys;
    const char *key;
    json_t *set;

    json_object_foreach (state->sets, key, set)
        if (service_keys_parse(&keys, key) && instances_exist(zone_get_records(in, key)))
            out->item(out->ref, keys.name, "[]", strlen("[]"));
}

/* A template needs no DNS records. A service that moves here from another catalog does.
 */
static void zone_report_service(struct nomad_instance *in, const char *name,
                                bool is_template, struct nomad_found *out)
{
    struct azure_dns_instance instance;
    struct service_keys keys;
    json_t *record;
    size_t i;

    if (!service_keys_init(&keys, name))
        return;
    json_array_foreach (zone_get_records(in, keys.txt), i, record)
        if (instance_parse(record, &instance) &&
            (is_template || instance_is_resolvable(in, &keys, &instance)))
            instance_report(out, name, &instance);
}

static int azure_dns_ask(struct nomad_instance *in, const struct nomad_query *query,
                         struct nomad_found *out)
{
    const char *job_ns = text_map_get(&query->args, "template_namespace");
    bool lists_names = *job_ns && query->lookup == NOMAD_FIND_SERVICES;
    const struct azure_dns_settings *settings = in->config;
    struct azure_dns_state *state = in->state;
    int code = 0;

    if (query->tag && *query->tag)
        return nomad_fail(
            in, -ENOTSUP,
            "the plugin azure_dns stores no tags: remove the tag from the lookup");
    if (!lists_names && query->lookup != NOMAD_FIND_SERVICE)
        return nomad_fail(in, -ENOTSUP,
                          "the plugin azure_dns supports only the addresses of services");
    /* Each task can resolve a name, but only the node's identity can list all names. */
    if (lists_names)
        code = node_identity_check(in, "azure_dns", &settings->namespaces, job_ns);
    if (code == 0)
        code = zone_lock_copy(in);
    if (code < 0)
        return code;
    if (lists_names)
        zone_report_names(in, out);
    else
        zone_report_service(in, query->name, *job_ns, out);
    pthread_mutex_unlock(&state->sets_lock);
    return 0;
}

static const struct nomad_discovery discovery = {
    .size = sizeof discovery,
    .flags = NOMAD_ONLY_PASSING | NOMAD_LISTS_SELDOM | NOMAD_LACKS_TAGS,
    .apply = azure_dns_apply,
    .list = azure_dns_list,
    .ask = azure_dns_ask,
};

NOMAD_FACT("environment", "AZURE_");
NOMAD_FACT("one_writer", "subscription resource_group zone namespaces owners");
NOMAD_FACT("max_instances", NOMAD_STR(ZONE_RECORDS_MAX));
NOMAD_PLUGIN(DISCOVERY, "azure_dns", "1.0.0", &discovery, .config = &settings_schema,
             .state_size = sizeof(struct azure_dns_state), .init = azure_dns_init,
             .fini = azure_dns_fini, .list_external = azure_dns_list_external,
             .remove_external = azure_dns_remove_external);
