/* SPDX-License-Identifier: Apache-2.0 */
/* Validates a task and its resources. */
#include "rules/validate/validate.h"

enum { CPU_MIN = 1, MEMORY_MIN_MB = 10, NAME_MAX_LEN = 128 };
enum { TASK_DEPTH = 1, LOCAL_DEPTH = 2 }; /* depth of <alloc>/<task>/local */

/* Returns true if the name of an action has 1 to 128 characters and no white space. */
static bool action_name_is_valid(const char *s)
{
    size_t chars = 0, n = strlen(s);
    uint32_t cp;

    for (size_t i = 0; i < n; chars++) {
        if (strchr("\t\n\f\r ", s[i]))
            return false;
        i += NM_MAX(nm_utf8_next(s + i, n - i, &cp), (size_t)1);
    }
    return chars >= 1 && chars <= NAME_MAX_LEN;
}

/* Returns true if a relative path escapes from the allocation directory. The path starts
 * `depth` levels below that directory. */
static bool path_escapes(const char *path, int depth)
{
    assert(depth >= 0);
    for (const char *p = path; *p;) {
        size_t n = strcspn(p, "/");
        if (n == 2 && !strncmp(p, "..", 2)) {
            if (--depth < 0)
                return true;
        } else if (n && !(n == 1 && *p == '.')) {
            depth++;
        }
        p += n;
        p += *p == '/';
    }
    return false;
}

/* ---- resources --------------------------------------------------------------------- */
/* Limits an amount, so that the sums for nodes and quotas cannot overflow. */
static void amount_validate(const char *name, uint64_t amount, struct faults *faults)
{
    if (amount > INT32_MAX)
        faults_add(faults, "maximum %s value is %d; got %llu", name, INT32_MAX,
                   (unsigned long long)amount);
}

static void device_validate(const struct nm_requested_device *d, struct faults *f)
{
    if (nm_empty(d->name))
        faults_add(
            f, "device name must be given as one of the following: type, vendor/type, "
               "or vendor/type/name");
    amount_validate("Count", d->count, f);
    for (uint32_t i = 0; i < d->constraints.n; i++) {
        const struct nm_constraint *c = NM_AT(nm_constraint, d->constraints, i);
        struct faults inner = { .a = f->a, .admission = f->admission };
        if (ONE_OF(c->operand, "distinct_hosts", "distinct_property")) {
            faults_add(f, "Constraint %u validation failed: using unsupported operand %s",
                       i + 1, nm_quoted(f->a, c->operand));
            continue;
        }
        constraint_validate(c, &inner);
        faults_add_list_with_prefix(f, &inner,
                                    "Constraint %u validation failed: ", i + 1);
    }
    affinities_validate(&d->affinities, f);
}

static void numa_validate(const struct nm_resources *r, struct faults *f)
{
    struct nm_places asked = { 0 };

    if (!r->numa)
        return;
    if (!ONE_OF(r->numa->affinity, "none", "prefer", "require"))
        faults_add(f, "numa affinity must be one of none, prefer, or require");
    for (uint32_t i = 0; i < r->devices.n; i++)
        nm_places_put(&asked, NM_AT(nm_requested_device, r->devices, i)->name, i);
    for (uint32_t i = 0; i < r->numa->devices.n; i++)
        if (nm_places_get(&asked, r->numa->devices.v[i]) == NM_NOWHERE)
            faults_add(f, "numa device %s not requested as task resource",
                       nm_quoted(f->a, r->numa->devices.v[i]));
    nm_places_done(&asked);
    if (nm_streq(r->numa->affinity, "require") && r->cores == 0 && !r->numa->devices.n)
        faults_add(f, "numa affinity require needs cores or devices: the CPU share of a "
                      "task does not belong to a NUMA node");
}

void resources_validate(const struct nm_resources *r, struct faults *f)
{
    struct faults inner = { .a = f->a, .admission = f->admission };

    if (r->cores > 0 && r->cpu > 0)
        faults_add(f, "Task can only ask for 'cpu' or 'cores' resource, not both.");
    if (r->cpu < CPU_MIN && r->cores == 0)
        faults_add(&inner, "minimum CPU value is %d; got %lld", CPU_MIN,
                   (long long)r->cpu);
    if (r->memory_mb < MEMORY_MIN_MB)
        faults_add(&inner, "minimum MemoryMB value is %d; got %lld", MEMORY_MIN_MB,
                   (long long)r->memory_mb);
    faults_add_list(f, &inner);
    amount_validate("CPU", (uint64_t)NM_MAX(r->cpu, 0), f);
    amount_validate("Cores", (uint64_t)NM_MAX(r->cores, 0), f);
    amount_validate("MemoryMB", (uint64_t)NM_MAX(r->memory_mb, 0), f);
    amount_validate("MemoryMaxMB", (uint64_t)NM_MAX(r->memory_max_mb, 0), f);
    if (r->cores < 0)
        faults_add(f, "cores value (%lld) cannot be negative", (long long)r->cores);
    if (r->disk_mb > 0)
        faults_add(f,
                   "Task can't ask for disk resources, they have to be specified at the "
                   "task group level.");
    for (uint32_t i = 0; i < r->devices.n; i++) {
        inner.v = (nomad_strings){ 0 };
        device_validate(NM_AT(nm_requested_device, r->devices, i), &inner);
        faults_add_list_with_prefix(f, &inner, "device %u failed validation: ", i + 1);
    }
    numa_validate(r, f);
    if (r->memory_max_mb != 0 && r->memory_max_mb != -1 &&
        r->memory_max_mb < r->memory_mb)
        faults_add(f,
                   "MemoryMaxMB value (%lld) should be larger than MemoryMB value (%lld)",
                   (long long)r->memory_max_mb, (long long)r->memory_mb);
    if (r->secrets_mb < 0)
        faults_add(f, "SecretsMB value (%lld) cannot be negative",
                   (long long)r->secrets_mb);
    if (r->secrets_mb > r->memory_mb)
        faults_add(f,
                   "SecretsMB value (%lld) cannot be larger than MemoryMB value (%lld)",
                   (long long)r->secrets_mb, (long long)r->memory_mb);
}

static void task_logs_validate(const struct nm_log_config *l,
                               const struct nm_ephemeral_disk *disk, struct faults *f)
{
    int64_t used;

    if (__builtin_mul_overflow(l->max_files, l->max_file_size_mb, &used))
        used = INT64_MAX;
    if (l->max_files < 1)
        faults_add(f, "minimum number of files is 1; got %lld", (long long)l->max_files);
    if (l->max_file_size_mb < 1)
        faults_add(f, "minimum file size is 1MB; got %lld",
                   (long long)l->max_file_size_mb);
    if (disk && disk->size_mb <= used)
        faults_add(
            f,
            "log storage (%lld MB) must be less than requested disk capacity (%lld MB)",
            (long long)used, (long long)disk->size_mb);
}

/* ---- files ------------------------------------------------------------------------- */
static const char *text_trim(struct nm_arena *a, const char *s)
{
    size_t n;

    s += strspn(s, " \t\r\n");
    for (n = strlen(s); n && strchr(" \t\r\n", s[n - 1]);)
        n--;
    return nm_arena_strn(a, s, n);
}

static void checksum_validate(const char *text, struct faults *f)
{
    static const struct {
        const char *name;
        int size;
    } kinds[] = { { "md5", 16 }, { "sha1", 20 }, { "sha256", 32 }, { "sha512", 64 } };
    const char *sum = text_trim(f->a, text);
    const char *colon = strchr(sum, ':'), *hex = colon ? colon + 1 : "";
    uint8_t bytes[128];
    size_t i, n = strlen(hex);

    if (strstr(sum, "${"))
        return;
    if (nm_empty(sum)) {
        faults_add(f, "checksum value cannot be empty");
        return;
    }
    if (!colon || strchr(colon + 1, ':')) {
        faults_add(f, "checksum must be given as \"type:value\"; got %s",
                   nm_quoted(f->a, sum));
        return;
    }
    if (n / 2 > sizeof bytes || nm_unhex(hex, bytes, sizeof bytes) < 0) {
        size_t ok = strspn(hex, "0123456789abcdefABCDEF");
        if (ok == n)
            faults_add(f, "invalid checksum: encoding/hex: odd length hex string");
        else
            faults_add(f, "invalid checksum: encoding/hex: invalid byte: U+%04X '%c'",
                       (unsigned char)hex[ok], hex[ok]);
        return;
    }
    for (i = 0; i < NM_COUNT(kinds); i++)
        if (strlen(kinds[i].name) == (size_t)(colon - sum) &&
            !strncmp(kinds[i].name, sum, (size_t)(colon - sum)))
            break;
    if (i == NM_COUNT(kinds))
        faults_add(f, "unsupported checksum type: %.*s", (int)(colon - sum), sum);
    else if (n != (size_t)kinds[i].size * 2)
        faults_add(f, "invalid %s checksum: %s", kinds[i].name, hex);
}

void artifact_validate(const struct nm_task_artifact *t, struct faults *f)
{
    const char *sum = nm_map_value(&t->getter_options, "checksum");

    if (nm_empty(t->getter_source))
        faults_add(f, "source must be specified");
    if (!nm_empty(t->getter_mode) && !ONE_OF(t->getter_mode, "any", "file", "dir"))
        faults_add(f, "invalid artifact mode %s; must be one of: any, file, dir",
                   nm_quoted(f->a, t->getter_mode));
    if (path_escapes(t->relative_dest, TASK_DEPTH))
        faults_add(f, "destination escapes allocation directory");
    artifact_refresh_validate(t, f);
    if (sum)
        checksum_validate(sum, f);
}

static void template_change_validate(const struct nm_template *t, struct faults *f)
{
    if (ONE_OF(t->change_mode, "noop", "restart", "rollout"))
        return;
    if (nm_streq(t->change_mode, "signal")) {
        if (nm_empty(t->change_signal))
            faults_add(f, "Must specify signal value when change mode is signal");
        if (t->envvars)
            faults_add(f, "cannot use signals with env var templates");
    } else if (nm_streq(t->change_mode, "script")) {
        if (!t->change_script)
            faults_add(
                f, "must specify change script configuration value when change mode is "
                   "script");
        else if (nm_empty(t->change_script->command))
            faults_add(f, "must specify script path value when change mode is script");
    } else {
        faults_add(f, "Invalid change mode. Must be one of the following: noop, signal, "
                      "script, restart");
    }
}

static void template_perms_validate(const char *perms, struct faults *f)
{
    bool digits = !perms[strspn(perms, "01234567")];

    if (digits && strtoul(perms, NULL, 8) <= 07777)
        return;
    faults_add(f, "Failed to parse %s as octal: strconv.ParseUint: parsing %s: %s",
               nm_quoted(f->a, perms), nm_quoted(f->a, perms),
               digits ? "value out of range" : "invalid syntax");
}

void template_validate(const struct nm_template *t, struct faults *f)
{
    if (nm_empty(t->source_path) && nm_empty(t->embedded_tmpl))
        faults_add(f, "Must specify a source path or have an embedded template");
    if (nm_empty(t->dest_path))
        faults_add(f, "Must specify a destination for the template");
    if (path_escapes(t->dest_path, TASK_DEPTH))
        faults_add(f, "destination escapes allocation directory");
    template_change_validate(t, f);
    if (t->splay.ns < 0)
        faults_add(f, "Must specify positive splay value");
    template_perms_validate(t->perms, f);
    if (t->wait && NM_HAS(nm_wait_config, t->wait, max) &&
        t->wait->min.ns > t->wait->max.ns)
        faults_add(f, "wait min %s is greater than max %s",
                   duration_text(f->a, t->wait->min), duration_text(f->a, t->wait->max));
}

/* ---- identities and secrets -------------------------------------------------------- */
void workload_identity_validate(const struct nm_workload_identity *w, struct faults *f)
{
    bool standard = nm_empty(w->name) || nm_streq(w->name, "default");

    if (!nm_empty(w->name) && !nm_name_is_valid(w->name, "-_"))
        faults_add(f, "invalid name %s. Must match regex ^[a-zA-Z0-9-_]{1,128}$",
                   nm_quoted(f->a, w->name));
    for (uint32_t i = 0; i < w->audience.n; i++)
        if (nm_empty(w->audience.v[i]))
            faults_add(f, "an empty string is an invalid audience (%u)", i + 1);
    if (ONE_OF(w->change_mode, "", "noop", "restart")) {
        if (!nm_empty(w->change_signal))
            faults_add(f, "can only use change_signal=%s with change_mode=\"signal\"",
                       nm_quoted(f->a, w->change_signal));
    } else if (!nm_streq(w->change_mode, "signal")) {
        faults_add(f, "invalid change_mode: %s", w->change_mode);
    } else if (nm_empty(w->change_signal)) {
        faults_add(f,
                   "change_signal must be specified when using change_mode=\"signal\"");
    }
    if (w->ttl.ns > 0 && standard)
        faults_add(f, "ttl for default identity not yet supported");
    if (w->ttl.ns < 0)
        faults_add(f, "ttl must be >= 0");
    if (!nm_empty(w->filepath) && !w->file)
        faults_add(f, "file parameter must be true in order to specify filepath");
    certificate_identity_validate(w, f);
}

static void secret_validate(const struct nm_secret *s, struct faults *f)
{
    bool built_in = ONE_OF(s->provider, "nomad", "vault");

    if (nm_empty(s->name))
        faults_add(f, "secret name cannot be empty");
    if (!nm_name_is_valid(s->name, "_"))
        faults_add(f, "secret name must match regex ^[a-zA-Z0-9_]{1,128}$");
    if (nm_empty(s->provider))
        faults_add(f, "secret provider cannot be empty");
    if (nm_empty(s->path))
        faults_add(f, "secret path cannot be empty");
    if (built_in && s->env.n)
        faults_add(f, "%s provider cannot use the env block", s->provider);
    if (!built_in && s->config)
        faults_add(f, "custom plugin provider %s cannot use the config block",
                   s->provider);
}

static void secrets_validate(const struct nm_task *t, struct faults *f)
{
    struct nm_places names = { 0 };

    for (uint32_t i = 0; i < t->secrets.n; i++) {
        const struct nm_secret *s = NM_AT(nm_secret, t->secrets, i);
        struct faults inner = { .a = f->a, .admission = f->admission };
        if (nm_places_put(&names, s->name, i) != i)
            faults_add(f, "Duplicate secret %s found", nm_quoted(f->a, s->name));
        secret_validate(s, &inner);
        faults_add_list_with_prefix(f, &inner,
                                    "Secret %s is invalid: ", nm_quoted(f->a, s->name));
        if (nm_streq(s->provider, "vault") && !t->vault)
            faults_add(f, "Secret %s has provider \"vault\" but no vault block",
                       nm_quoted(f->a, s->name));
    }
    nm_places_done(&names);
}

static void vault_validate(const struct nm_vault *v, struct faults *f)
{
    if (nm_streq(v->change_mode, "signal")) {
        if (nm_empty(v->change_signal))
            faults_add(f, "Signal must be specified when using change mode \"signal\"");
    } else if (!ONE_OF(v->change_mode, "noop", "restart")) {
        faults_add(f, "Unknown change mode %s", nm_quoted(f->a, v->change_mode));
    }
}

/* ---- mounts, plugins, actions ------------------------------------------------------ */
static void mount_validate(const struct nm_volume_mount *m, struct faults *f)
{
    if (nm_empty(m->volume))
        faults_add(f, "volume mount references an empty volume");
    if (!ONE_OF(m->propagation_mode, "", "private", "host-to-task", "bidirectional"))
        faults_add(f, "volume mount has an invalid propagation mode: \"%s\"",
                   m->propagation_mode);
    if (!ONE_OF(m->se_linux_label, "", "z", "Z"))
        faults_add(f, "volume mount has an invalid SELinux label: \"%s\"",
                   m->se_linux_label);
}

static void mounts_validate(const struct nm_task_group *tg, const struct nm_task *t,
                            struct faults *f)
{
    for (uint32_t i = 0; i < t->volume_mounts.n; i++) {
        const struct nm_volume_mount *m = NM_AT(nm_volume_mount, t->volume_mounts, i);
        struct faults inner = { .a = f->a, .admission = f->admission };

        if (!nm_dict_get(&tg->volumes, m->volume))
            faults_add(f, "Volume Mount (%u) references undefined volume %s", i,
                       m->volume);
        mount_validate(m, &inner);
        if (inner.v.n)
            faults_add(f, "Volume Mount (%u) is invalid: \"%s\"", i,
                       nm_multierror(f->a, &inner.v));
    }
}

static void csi_plugin_validate(const struct nm_task_csi_plugin_config *c,
                                struct faults *f)
{
    size_t n = strlen(c->mount_dir);

    if (nm_empty(c->id))
        faults_add(f, "CSIPluginConfig must have a non-empty PluginID");
    if (!ONE_OF(c->type, "node", "controller", "monolith"))
        faults_add(f,
                   "CSIPluginConfig PluginType must be one of 'node', 'controller', or "
                   "'monolith', got: \"%s\"",
                   c->type);
    if (n && !strncmp(c->stage_publish_base_dir, c->mount_dir, n) &&
        (c->mount_dir[n - 1] == '/' || c->stage_publish_base_dir[n] == '/' ||
         !c->stage_publish_base_dir[n]) &&
        !nm_streq(c->type, "controller"))
        faults_add(f,
                   "CSIPluginConfig StagePublishBaseDir must not be a subdirectory of "
                   "MountDir, got: "
                   "StagePublishBaseDir=\"%s\" MountDir=\"%s\"",
                   c->stage_publish_base_dir, c->mount_dir);
}

/* maximum number of services that one error message lists; Nomad lists all */
enum { NAMES_LISTED_MAX = 100 };

static void proxy_task_validate(const struct scope *in, const struct nm_task *t,
                                struct faults *f)
{
    const char *name = t->kind + strlen("connect-proxy:");
    struct nm_buf names = { 0 };
    uint32_t listed = 0;

    assert(nm_has_prefix(t->kind, "connect-proxy:")); /* so `name` points into the text */
    if (t->services.n)
        faults_add(f, "Connect proxy task must not have a service block");
    if (t->leader)
        faults_add(f, "Connect proxy task must not have leader set");
    if (nm_places_get(&in->proxied, name) != NM_NOWHERE)
        return;
    for (uint32_t i = 0; i < in->tg->services.n && listed < NAMES_LISTED_MAX; i++) {
        const struct nm_service *s = NM_AT(nm_service, in->tg->services, i);
        if (s->connect && s->connect->sidecar_service)
            nm_buf_printf(&names, "%s%s", listed++ ? ", " : "", s->name);
    }
    if (!listed)
        faults_add(f, "No Connect services in task group with Connect proxy (%s)",
                   nm_quoted(f->a, name));
    else
        faults_add(
            f,
            "Connect proxy service name (%s) not found in Connect services from task "
            "group: [%s]",
            nm_quoted(f->a, name), nm_buf_cstr(&names));
    nm_buf_done(&names);
}

static void lifecycle_validate(const struct nm_task_lifecycle_config *l, struct faults *f)
{
    if (!l)
        return;
    if (nm_empty(l->hook))
        faults_add(f, "Lifecycle validation failed: no lifecycle hook provided");
    else if (!ONE_OF(l->hook, "prestart", "poststart", "poststop"))
        faults_add(f, "Lifecycle validation failed: invalid hook: %s", l->hook);
}

/* ---- the task ---------------------------------------------------------------------- */
static void task_times_validate(const struct scope *in, const struct nm_task *t,
                                struct faults *f)
{
    const struct nm_update_strategy *u = in->tg->update;

    if (t->kill_timeout.ns < 0)
        faults_add(f, "KillTimeout must be a positive value");
    else if (nm_job_is(in->j, "service") && u && u->progress_deadline.ns > 0 &&
             t->kill_timeout.ns > u->progress_deadline.ns)
        faults_add(f, "KillTimout (%s) longer than the group's ProgressDeadline (%s)",
                   duration_text(f->a, t->kill_timeout),
                   duration_text(f->a, u->progress_deadline));
    if (t->shutdown_delay.ns < 0)
        faults_add(f, "ShutdownDelay must be a positive value");
}

static void task_placement_validate(const struct nm_job *j, const struct nm_task *t,
                                    struct faults *f)
{
    for (uint32_t i = 0; i < t->constraints.n; i++) {
        const struct nm_constraint *c = NM_AT(nm_constraint, t->constraints, i);
        struct faults inner = { .a = f->a, .admission = f->admission };
        constraint_validate(c, &inner);
        faults_add_list_with_prefix(f, &inner,
                                    "Constraint %u validation failed: ", i + 1);
        if (ONE_OF(c->operand, "distinct_hosts", "distinct_property"))
            faults_add(f, "Constraint %u has disallowed Operand at task level: %s", i + 1,
                       c->operand);
    }
    if (!nm_job_is(j, "system"))
        affinities_validate(&t->affinities, f);
    else if (t->affinities.v)
        faults_add(f, "System jobs may not have an affinity block");
}

static void task_files_validate(const struct nm_task *t, struct faults *f)
{
    struct nm_places places = { 0 };
    struct faults inner = { .a = f->a, .admission = f->admission };

    for (uint32_t i = 0; i < t->artifacts.n; i++) {
        inner.v = (nomad_strings){ 0 };
        artifact_validate(NM_AT(nm_task_artifact, t->artifacts, i), &inner);
        faults_add_list_with_prefix(f, &inner, "Artifact %u validation failed: ", i + 1);
    }
    inner.v = (nomad_strings){ 0 };
    if (t->vault)
        vault_validate(t->vault, &inner);
    faults_add_list_with_prefix(f, &inner, "Vault validation failed: ");
    for (uint32_t i = 0; i < t->templates.n; i++) {
        uint32_t other =
            nm_places_put(&places, NM_AT(nm_template, t->templates, i)->dest_path, i);
        assert(other <= i);
        inner.v = (nomad_strings){ 0 };
        template_validate(NM_AT(nm_template, t->templates, i), &inner);
        faults_add_list_with_prefix(f, &inner, "Template %u validation failed: ", i + 1);
        if (other < i)
            faults_add(f, "Template %u has same destination as %u", i + 1, other + 1);
    }
    nm_places_done(&places);
}

static void actions_and_identities_validate(const struct nm_task *t, struct faults *f)
{
    struct nm_places names = { 0 };
    struct faults inner = { .a = f->a, .admission = f->admission };

    for (uint32_t i = 0; i < t->actions.n; i++) {
        const struct nm_action *x = NM_AT(nm_action, t->actions, i);
        if (nm_places_put(&names, x->name, i) != i)
            faults_add(f, "Action %s defined multiple times", x->name);
        inner.v = (nomad_strings){ 0 };
        if (!action_name_is_valid(x->name))
            faults_add(&inner, "invalid name '%s'", x->name);
        if (nm_empty(x->command))
            faults_add(&inner, "command cannot be empty");
        faults_add_list_with_prefix(f, &inner, "Action %s validation failed: ", x->name);
    }
    nm_places_done(&names);
    for (uint32_t i = 0; i < t->identities.n; i++)
        if (nm_streq(NM_AT(nm_workload_identity, t->identities, i)->name, "default")) {
            faults_add(f, "Duplicate default identities found");
            break;
        }
    inner.v = (nomad_strings){ 0 };
    if (t->identity)
        workload_identity_validate(t->identity, &inner);
    faults_add_list_with_prefix(f, &inner, "Identity %s is invalid: ",
                                nm_quoted(f->a, t->identity ? t->identity->name : ""));
    for (uint32_t i = 0; i < t->identities.n; i++) {
        const struct nm_workload_identity *w =
            NM_AT(nm_workload_identity, t->identities, i);
        inner.v = (nomad_strings){ 0 };
        workload_identity_validate(w, &inner);
        faults_add_list_with_prefix(f, &inner,
                                    "Identity %s is invalid: ", nm_quoted(f->a, w->name));
    }
}

static void task_name_validate(const struct nm_task *t, struct faults *f)
{
    if (nm_empty(t->name))
        faults_add(f, "Missing task name");
    /* The task name also names a subdirectory of the allocation directory. */
    if (strpbrk(t->name, "/\\"))
        faults_add(f, "Task name cannot include slashes");
    else if (ONE_OF(t->name, "alloc", ".", ".."))
        faults_add(f, "Task cannot be named %s", nm_quoted(f->a, t->name));
    else if (t->name[0] == '.')
        faults_add(f, "Task name cannot begin with a dot: clients use such names for "
                      "their own files");
    if (nm_empty(t->driver))
        faults_add(f, "Missing task driver");
}

void task_validate(const struct scope *in, const struct nm_task *t, struct faults *f)
{
    struct faults inner = { .a = f->a, .admission = f->admission };

    task_name_validate(t, f);
    task_times_validate(in, t, f);
    if (t->resources)
        resources_validate(t->resources, &inner);
    faults_add_list(f, &inner);
    inner.v = (nomad_strings){ 0 };
    if (t->log_config)
        task_logs_validate(t->log_config, in->tg->ephemeral_disk, &inner);
    faults_add_list(f, &inner);
    task_placement_validate(in->j, t, f);
    inner.v = (nomad_strings){ 0 };
    task_services_validate(in, t, &inner);
    faults_add_list(f, &inner);
    task_files_validate(t, f);
    task_rollout_validate(in, t, f);
    if (t->dispatch_payload && path_escapes(t->dispatch_payload->file, LOCAL_DEPTH))
        faults_add(f,
                   "Dispatch Payload validation failed: destination escapes allocation "
                   "directory");
    lifecycle_validate(t->lifecycle, f);
    if (nm_has_prefix(t->kind, "connect-proxy:"))
        proxy_task_validate(in, t, f);
    mounts_validate(in->tg, t, f);
    if (t->csi_plugin_config)
        csi_plugin_validate(t->csi_plugin_config, f);
    actions_and_identities_validate(t, f);
    task_certificates_validate(in->tg, t, f);
    secrets_validate(t, f);
}
