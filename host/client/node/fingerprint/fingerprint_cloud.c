/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the metadata of the cloud that this machine runs in: attributes such as
 * "platform.azure.location" and "unique.platform.aws.instance-id", which jobs use.
 *
 * The cloud is detected by its name in the firmware data. Outside of a cloud no request
 * is sent, which avoids a timeout. The environment variables of Nomad's fingerprints
 * (AZURE_ENV_URL, ...) set another address, and enable the request. The node registers
 * without waiting for the metadata, and registers again when the answers have arrived.
 *
 * Sources: documentation of the clouds' metadata services; names as in Nomad's
 * client/fingerprint/env_*.go (v1.6.5). */
#include "client/client_internal.h"

#define ANSWER_WAIT (5 * NM_SECOND)
#define TRIES_MAX 5
#define RETRY_DELAY (3 * NM_SECOND)

struct fact {
    const char *name; /* name of the attribute */
    bool unique;      /* the value differs on every machine */
    const char *path; /* place in the answer, such as "network/interface/0/macAddress" */
    bool last;        /* use only the part after the last '/' */
};
struct cloud {
    const char *name, *probe, *env, *url, *document, *header;
    const char *file, *text; /* firmware data that identifies the cloud */
    const struct fact *facts;
    size_t facts_n;
    /* link_by: name of the unique fact that identifies the machine */
    const char *link, *link_by;
};
/* In AWS, each fact needs its own request. These requests need a session token, which is
 * requested first. */
#define AWS "aws"

static const struct fact azure[] = {
    { "id", true, "compute/vmId", false },
    { "name", true, "compute/name", false },
    { "location", false, "compute/location", false },
    { "resource-group", false, "compute/resourceGroupName", false },
    { "scale-set", false, "compute/vmScaleSetName", false },
    { "vm-size", false, "compute/vmSize", false },
    { "zone", false, "compute/zone", false },
    { "local-ipv4", true, "network/interface/0/ipv4/ipAddress/0/privateIpAddress",
      false },
    { "public-ipv4", true, "network/interface/0/ipv4/ipAddress/0/publicIpAddress",
      false },
    { "local-ipv6", true, "network/interface/0/ipv6/ipAddress/0/privateIpAddress",
      false },
    { "public-ipv6", true, "network/interface/0/ipv6/ipAddress/0/publicIpAddress",
      false },
    { "mac", true, "network/interface/0/macAddress", false },
};
static const struct fact aws[] = {
    { "ami-id", false, NULL, false },
    { "hostname", true, NULL, false },
    { "instance-id", true, NULL, false },
    { "instance-life-cycle", false, NULL, false },
    { "instance-type", false, NULL, false },
    { "local-hostname", true, NULL, false },
    { "local-ipv4", true, NULL, false },
    { "public-hostname", true, NULL, false },
    { "public-ipv4", true, NULL, false },
    { "mac", true, NULL, false },
    { "placement/availability-zone", false, NULL, false },
};
static const struct fact gce[] = {
    { "hostname", true, "hostname", false },
    { "id", true, "id", false },
    { "cpu-platform", false, "cpuPlatform", false },
    { "scheduling/automatic-restart", false, "scheduling/automaticRestart", false },
    { "scheduling/on-host-maintenance", false, "scheduling/onHostMaintenance", false },
    { "machine-type", false, "machineType", true },
    { "zone", false, "zone", true },
};
static const struct fact digitalocean[] = {
    { "id", true, "droplet_id", false },
    { "hostname", true, "hostname", false },
    { "region", false, "region", false },
    { "private-ipv4", true, "interfaces/private/0/ipv4/ip_address", false },
    { "public-ipv4", true, "interfaces/public/0/ipv4/ip_address", false },
    { "private-ipv6", true, "interfaces/private/0/ipv6/ip_address", false },
    { "public-ipv6", true, "interfaces/public/0/ipv6/ip_address", false },
    { "mac", true, "interfaces/public/0/mac", false },
};

static const struct cloud clouds[] = {
    { "azure", "env_azure", "AZURE_ENV_URL", "http://169.254.169.254/metadata/instance/",
      "?api-version=2019-06-04&format=json", "Metadata: true", "chassis_asset_tag",
      "7783-7084-3265-9085-8269-3286-77", azure, NM_COUNT(azure), "azure", "id" },
    { AWS, "env_aws", "AWS_ENV_URL", "http://169.254.169.254/latest/meta-data/", "", "",
      "sys_vendor", "Amazon EC2", aws, NM_COUNT(aws), NULL, NULL },
    { "gce", "env_gce", "GCE_ENV_URL",
      "http://169.254.169.254/computeMetadata/v1/instance/", "?recursive=true",
      "Metadata-Flavor: Google", "product_name", "Google Compute Engine", gce,
      NM_COUNT(gce), "gce", "id" },
    { "digitalocean", "env_digitalocean", "DO_ENV_URL",
      "http://169.254.169.254/metadata/v1/", ".json", NULL, "sys_vendor", "DigitalOcean",
      digitalocean, NM_COUNT(digitalocean), "digitalocean", "id" },
};

struct cloud_probe {
    struct client *c;
    const struct cloud *cloud;
    struct nm_arena *a;
    const char *base;  /* start of each URL, without the last '/' */
    const char *token; /* for AWS: the HTTP header with the session token */
    size_t next;       /* for AWS: index of the next fact */
    unsigned tries;
    nomad_map attrs;
    void *call;
    struct nm_timer timer;
};

/* ---- attributes -------------------------------------------------------------------- */
static void cloud_add_attribute(struct cloud_probe *p, const struct fact *f,
                                const char *value)
{
    char key[256];

    if (nm_empty(value))
        return;
    snprintf(key, sizeof key, "%splatform.%s.%s", f->unique ? "unique." : "",
             p->cloud->name, f->name);
    for (char *s = key; *s; s++)
        if (*s == '/')
            *s = '.';
    if (f->last && strrchr(value, '/'))
        value = strrchr(value, '/') + 1;
    nm_map_set(p->a, &p->attrs, nm_arena_str(p->a, key), nm_arena_str(p->a, value));
}

static const struct nm_value *value_at_path(const struct nm_value *v, const char *path)
{
    char part[64];

    while (v && *path) {
        size_t n = strcspn(path, "/");
        int64_t i = -1;

        snprintf(part, sizeof part, "%.*s", (int)n, path);
        path += n + (path[n] == '/');
        if (v->type == NM_LIST)
            v = nm_parse_i64(part, &i) == 0 && i >= 0 && (size_t)i < v->n ? v->v[i]
                                                                          : NULL;
        else
            v = nm_value_get(v, part);
    }
    return v;
}

static const char *value_to_text(struct nm_arena *a, const struct nm_value *v)
{
    struct nm_buf b = { 0 };
    char *text;

    if (!v || v->type == NM_NULL || v->type == NM_STRING)
        return v && v->type == NM_STRING ? v->s : "";
    nm_value_to_json(v, &b);
    text = nm_arena_strn(a, (const char *)b.p, b.n);
    nm_buf_done(&b);
    return text;
}

/* Adds a value whose name a user chose, such as a tag or a network. */
static void cloud_add_named(struct cloud_probe *p, const char *kind, const char *name,
                            const char *value, bool unique)
{
    const char *key = nm_arena_printf(p->a, "%s/%s", kind, name);

    cloud_add_attribute(p, &(struct fact){ key, unique, NULL, false }, value);
}

static void cloud_add_tags(struct cloud_probe *p, const struct nm_value *doc)
{
    const struct nm_value *list = value_at_path(doc, "compute/tagsList"),
                          *tags = value_at_path(doc, "tags"),
                          *attrs = value_at_path(doc, "attributes"),
                          *cards = value_at_path(doc, "networkInterfaces");

    for (size_t i = 0; list && list->type == NM_LIST && i < list->n; i++)
        cloud_add_named(p, "tag", nm_value_get_str(list->v[i], "name", ""),
                        nm_value_get_str(list->v[i], "value", ""), false);
    for (size_t i = 0; tags && tags->type == NM_LIST && i < tags->n; i++)
        cloud_add_named(p, "tag", value_to_text(p->a, tags->v[i]), "true", false);
    for (size_t i = 0; attrs && attrs->type == NM_MAP && i < attrs->n; i++)
        cloud_add_named(p, "attr", attrs->k[i], value_to_text(p->a, attrs->v[i]), false);
    for (size_t i = 0; cards && cards->type == NM_LIST && i < cards->n; i++) {
        const char *net = nm_value_get_str(cards->v[i], "network", ""),
                   *name = strrchr(net, '/') ? strrchr(net, '/') + 1 : net;

        cloud_add_named(p, "network", name, "true", false);
        cloud_add_named(p, "network", nm_arena_printf(p->a, "%s/ip", name),
                        nm_value_get_str(cards->v[i], "ip", ""), true);
    }
}

static void cloud_finish(struct cloud_probe *p)
{
    if (!p->attrs.n)
        return;
    log_info(CLIENT_LOG,
             "read the attributes of this machine from the cloud's metadata "
             "service",
             "cloud", p->cloud->name, NULL);
    node_schedule_register(p->c);
    removal_watch_start(p->c, p->cloud->name, p->base,
                        nm_map_value(&p->attrs, "unique.platform.azure.name"));
}

/* ---- requests ---------------------------------------------------------------------- */
static void cloud_request_next(void *arg);

static void cloud_retry(struct cloud_probe *p, const char *reason)
{
    if (++p->tries < TRIES_MAX)
        env_timer(p->c->env, &p->timer, RETRY_DELAY, cloud_request_next, p);
    else
        log_warn(CLIENT_LOG,
                 "the cloud's metadata service does not return attributes of "
                 "this machine",
                 "cloud", p->cloud->name, "reason", reason, NULL);
}

static void cloud_on_document(const struct nm_error *e, int status, const char *body,
                              size_t n, void *arg)
{
    struct cloud_probe *p = arg;
    struct nm_value *doc = NULL;

    p->call = NULL;
    if (e || status != 200 || nm_value_from_json(p->a, body, n, &doc, NM_UNREAD) < 0) {
        cloud_retry(p, e ? e->what : "the response is not valid");
        return;
    }
    for (size_t i = 0; i < p->cloud->facts_n; i++)
        cloud_add_attribute(
            p, &p->cloud->facts[i],
            value_to_text(p->a, value_at_path(doc, p->cloud->facts[i].path)));
    cloud_add_tags(p, doc);
    cloud_finish(p);
}

static void cloud_on_fact(const struct nm_error *e, int status, const char *body,
                          size_t n, void *arg)
{
    struct cloud_probe *p = arg;

    p->call = NULL;
    if (e) {
        cloud_retry(p, e->what);
        return;
    }
    if (status == 200) /* facts can be missing */
        cloud_add_attribute(p, &p->cloud->facts[p->next], nm_arena_strn(p->a, body, n));
    p->next++;
    cloud_request_next(p);
}

static void cloud_on_token(const struct nm_error *e, int status, const char *body,
                           size_t n, void *arg)
{
    struct cloud_probe *p = arg;

    p->call = NULL;
    if (e) {
        cloud_retry(p, e->what);
        return;
    }
    p->token = status == 200
                   ? nm_arena_printf(p->a, "X-aws-ec2-metadata-token: %.*s", (int)n, body)
                   : ""; /* older metadata services have no tokens */
    cloud_request_next(p);
}

static void cloud_fetch(struct cloud_probe *p, const char *method, const char *header,
                        const char *url, nm_fetch_done *cb)
{
    const struct nm_fetch f = { .url = url,
                                .method = method,
                                .header = nm_empty(header) ? NULL : header,
                                .timeout_ns = ANSWER_WAIT };

    p->call = net_fetch(p->c->o.loop, &f, cb, p);
}

static void cloud_request_next(void *arg)
{
    struct cloud_probe *p = arg;
    const struct cloud *of = p->cloud;

    if (strcmp(of->name, AWS) != 0) {
        cloud_fetch(p, NULL, of->header,
                    nm_arena_printf(p->a, "%s%s%s", p->base,
                                    *of->document == '?' ? "/" : "", of->document),
                    cloud_on_document);
    } else if (!p->token) {
        const char *end = strstr(p->base, "/meta-data");

        cloud_fetch(p, "PUT", "X-aws-ec2-metadata-token-ttl-seconds: 300",
                    nm_arena_printf(
                        p->a, "%.*s/api/token",
                        (int)(end ? (size_t)(end - p->base) : strlen(p->base)), p->base),
                    cloud_on_token);
    } else if (p->next < of->facts_n) {
        cloud_fetch(p, NULL, p->token,
                    nm_arena_printf(p->a, "%s/%s", p->base, of->facts[p->next].name),
                    cloud_on_fact);
    } else {
        cloud_finish(p);
    }
}

/* ---- detection --------------------------------------------------------------------- */
static bool cloud_is_detected(const struct cloud *of)
{
    char path[128], text[256];

    if (!nm_empty(getenv(of->env)))
        return true;
    snprintf(path, sizeof path, "/sys/class/dmi/id/%s", of->file);
    return fp_read(path, text, sizeof text) == 0 && nm_has_prefix(text, of->text);
}

void clouds_probe(struct client *c)
{
    for (size_t i = 0; i < NM_COUNT(clouds) && !c->cloud; i++) {
        const char *url = getenv(clouds[i].env);
        struct cloud_probe *p;
        size_t n;

        if (!fp_is_enabled(c, clouds[i].probe) || !c->o.loop ||
            !cloud_is_detected(&clouds[i]))
            continue;
        url = url && *url ? url : clouds[i].url;
        n = strlen(url);
        p = c->cloud = nm_alloc(sizeof *p);
        p->c = c;
        p->cloud = &clouds[i];
        p->a = nm_arena_new();
        p->base = nm_arena_strn(p->a, url, n && url[n - 1] == '/' ? n - 1 : n);
        cloud_request_next(p);
    }
}

void clouds_stop(struct client *c)
{
    struct cloud_probe *p = nm_take(&c->cloud);

    if (!p)
        return;
    if (p->call)
        net_fetch_cancel(p->call);
    env_timer_cancel(c->env, &p->timer);
    nm_arena_free(p->a);
    free(p);
}

void fp_clouds(struct client *c, struct nm_node *n)
{
    const struct cloud_probe *p = c->cloud;
    struct nm_arena *a = nm_arena_of(n);
    const char *id, *zone, *address;

    if (!p || !p->attrs.n)
        return;
    for (uint32_t i = 0; i < p->attrs.n; i++)
        fp_attr(n, nm_arena_str(a, p->attrs.k[i]), nm_arena_str(a, p->attrs.v[i]));
    address =
        nm_map_value(&n->attributes,
                     nm_arena_printf(a, "unique.platform.%s.local-ipv4", p->cloud->name));
    if (!nm_empty(address))
        fp_attr(n, "unique.network.ip-address", address);
    id = nm_map_value(&n->attributes, "unique.platform.aws.instance-id");
    zone = nm_map_value(&n->attributes, "platform.aws.placement.availability-zone");
    if (id)
        nm_map_set(a, &n->links, "aws.ec2", nm_arena_printf(a, "%s.%s", nm_s(zone), id));
    if (p->cloud->link)
        id = nm_map_value(&n->attributes,
                          nm_arena_printf(a, "unique.platform.%s.%s", p->cloud->name,
                                          p->cloud->link_by));
    if (p->cloud->link && id)
        nm_map_set(a, &n->links, p->cloud->link, id);
}
