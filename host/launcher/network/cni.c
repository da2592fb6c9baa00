/* SPDX-License-Identifier: Apache-2.0 */
/* Connects network namespaces to CNI networks and disconnects them, by running the
 * programs of the network (Container Network Interface, version 1.0).
 *
 * A network is a list of programs. ADD runs them in order, each with the result of the
 * previous one. DEL runs them in reverse order with the last result. The record
 * <state>/cni/<namespace> is written before the first program runs, and survives a
 * restart of the machine. So if a record exists, DEL can undo everything; programs accept
 * a repeated DEL.
 *
 * The programs run as root and trust their input. With a policy, the agent therefore
 * chooses only among things that root has provided: a namespace of this launcher, a
 * network in `cni_configs`, folders in `cni_programs`, and arguments in `cni_args`.
 * Everything here runs in a child process and may block. */
#include "launcher/network/cni.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "launcher/launcher.h"
#include "launcher/network/firewall.h"
#include "launcher/network/netns.h"
#include "launcher/serve.h"
#include "model/model.h"

#define PROGRAM_TIMEOUT_NS NM_MINUTE
#define RECORDS "cni"
#define RECORD_BYTES_MAX (4u << 20)
#define ARGS_BYTES_MAX (32u << 10)

/* The strings of a request. The arguments and then the ports follow. */
enum { V_NETNS, V_NETWORK, V_CONFIG_DIR, V_PATH, V_ARGS };

/* The connection of one namespace to one network. */
struct network_attachment {
    const struct launcher_state *launcher;
    struct nm_arena *arena;
    const char *netns;             /* name of the namespace */
    const char *path, *args;       /* CNI_PATH and CNI_ARGS */
    const struct nm_value *config; /* the network, with the list "plugins" */
    struct nm_value *ports;        /* "portMappings" */
    struct nm_value *result;       /* result of the last ADD, or NULL */
    struct nm_value *rules;        /* program -> its NAT rules after ADD, or NULL */
    bool is_hardened;              /* see ports_check_unused() */
};

/* ---- checking the request ---------------------------------------------------------- */
/* Checks that only root can change a folder and the files in it. All files count, because
 * CNI programs start each other. Returns -ENOENT if the folder does not exist. */
static int cni_check_folder(const struct network_attachment *attachment,
                            const char *folder, struct nm_error *reterr)
{
    const struct launcher_policy *policy = attachment->launcher->policy;
    int code = host_path_check_root_only(policy, folder, reterr);
    DIR *entries = code == 0 ? opendir(folder) : NULL;

    if (code < 0)
        return code;
    if (!entries)
        return nm_fail(reterr, -errno, "cannot read '%s': %s", folder,
                       nm_code_text(-errno));
    for (struct dirent *entry; code == 0 && (entry = readdir(entries));) {
        const char *file =
            nm_arena_printf(attachment->arena, "%s/%s", folder, entry->d_name);

        if (!nm_streq(entry->d_name, ".."))
            code = host_path_check_root_only(policy, file, reterr);
    }
    closedir(entries);
    return code == -ENOENT ? -EPERM : code; /* a link whose target can appear later */
}

/* Sets the search path to those folders of `path` that exist. */
static int cni_set_path(struct network_attachment *attachment, const char *path,
                        struct nm_error *reterr)
{
    const struct launcher_policy *policy = attachment->launcher->policy;
    struct nm_arena *arena = attachment->arena;
    char *rest = nm_arena_str(arena, path);
    _cleanup_(nm_buf_done) struct nm_buf existing = { 0 };

    for (const char *folder; policy && (folder = strtok_r(rest, ":", &rest));) {
        struct nm_error error = { 0 };
        int code = POLICY_CHECK_PATH(policy, cni_programs, "the folder", folder, &error);

        if (code == 0)
            code = cni_check_folder(attachment, folder, &error);
        if (code == -ENOENT)
            continue;
        if (code < 0)
            return nm_fail(reterr, code, "%s", error.what);
        nm_buf_printf(&existing, "%s%s", existing.n ? ":" : "", folder);
    }
    attachment->path = policy ? nm_arena_str(arena, nm_buf_cstr(&existing)) : path;
    return 0;
}

struct config_search {
    const char *name;
    const struct nm_value *found;
    const char *why;
};

static void cni_match_config(const struct launcher_cni_config *config, void *arg)
{
    struct config_search *search = arg;

    if (search->found || !nm_streq(config->name, search->name))
        return;
    search->found = config->why ? NULL : config->list;
    search->why = config->why;
}

static int cni_set_config(struct network_attachment *attachment, const char *folder,
                          const char *network, struct nm_error *reterr)
{
    const struct launcher_policy *policy = attachment->launcher->policy;
    struct config_search search = { .name = network };
    int code = POLICY_CHECK_PATH(policy, cni_configs, "the folder", folder, reterr);

    if (code == 0 && policy)
        code = cni_check_folder(attachment, folder, reterr);
    if (code < 0)
        return code;
    launcher_cni_list_configs(folder, attachment->path, attachment->arena,
                              cni_match_config, &search);
    attachment->config = search.found;
    if (search.found)
        return 0;
    return nm_fail(reterr, -ENOENT, "the network '%s' does not exist in %s%s%s", network,
                   folder, search.why ? ": its file " : "", nm_s(search.why));
}

/* Appends an argument of the form "NAME=value". */
static int cni_add_argument(struct network_attachment *attachment, const char *argument,
                            struct nm_buf *args, struct nm_error *reterr)
{
    const char *name = nm_arena_strn(attachment->arena, argument, strcspn(argument, "="));
    int code = 0;

    if (!*name || !argument[strlen(name)] || strchr(argument, ';'))
        return nm_fail(reterr, -EINVAL, "'%s' is not a valid CNI argument", argument);
    if (args->n + 1 + strlen(argument) > ARGS_BYTES_MAX)
        return nm_fail(reterr, -E2BIG, "the CNI arguments are longer than %u bytes",
                       ARGS_BYTES_MAX);
    /* Programs differ in which of two values they use. */
    if (nm_find_text(nm_buf_cstr(args), nm_arena_printf(attachment->arena, ";%s=", name)))
        return nm_fail(reterr, -EINVAL, "the CNI argument '%s' is set twice", name);
    if (!nm_has_prefix(name, "NOMAD_"))
        code = POLICY_CHECK_NAME(attachment->launcher->policy, cni_args,
                                 "the CNI argument", name, reterr);
    if (code == 0)
        nm_buf_printf(args, ";%s", argument);
    return code;
}

static bool cni_plugin_maps_ports(const struct nm_value *plugin)
{
    const struct nm_value *capabilities = nm_value_get(plugin, "capabilities");
    const struct nm_value *maps =
        capabilities ? nm_value_get(capabilities, "portMappings") : NULL;

    return maps && maps->type == NM_BOOL && maps->b;
}

/* Appends a mapping for TCP and one for UDP, if the network forwards ports. */
static int cni_add_port(struct network_attachment *attachment, const char *text,
                        struct nm_error *reterr)
{
    static const char *const protocols[] = { "tcp", "udp" };
    const struct nm_value *plugins = nm_value_get(attachment->config, "plugins");
    struct nm_arena *arena = attachment->arena;
    bool is_forwarded = false;
    char address[NM_IP_TEXT];
    struct port_map port;
    int code;

    for (size_t i = 0; i < plugins->n; i++)
        is_forwarded |= cni_plugin_maps_ports(plugins->v[i]);
    if (!is_forwarded)
        return 0;
    code = port_map_parse(text, &port, reterr);
    if (code == 0 && (attachment->launcher->policy || attachment->is_hardened))
        code = ports_check_unused(attachment->launcher, &port, 1, attachment->is_hardened,
                                  reterr);
    if (code < 0)
        return code;
    nm_ip_text(&port.host, address);
    for (size_t i = 0; i < NM_COUNT(protocols); i++) {
        struct nm_value *mapping = nm_value_map(arena);

        nm_value_put(arena, mapping, "hostPort", nm_value_int(arena, port.port));
        nm_value_put(arena, mapping, "containerPort", nm_value_int(arena, port.to));
        nm_value_put(arena, mapping, "protocol", nm_value_str(arena, protocols[i]));
        nm_value_put(arena, mapping, "hostIP", nm_value_str(arena, address));
        nm_value_add(arena, attachment->ports, mapping);
    }
    return 0;
}

static int cni_parse_request(struct network_attachment *attachment,
                             const struct op_request *request, struct nm_error *reterr)
{
    const char *const *strings = request->v;
    _cleanup_(nm_buf_done) struct nm_buf args = { 0 };
    int code;

    attachment->is_hardened = request->f.v[0];
    nm_buf_puts(&args, "IgnoreUnknown=true");
    attachment->ports = nm_value_list(attachment->arena);
    code = cni_set_path(attachment, strings[V_PATH], reterr);
    if (code == 0)
        code =
            cni_set_config(attachment, strings[V_CONFIG_DIR], strings[V_NETWORK], reterr);
    for (uint32_t i = V_ARGS; code == 0 && i < request->f.strings_n; i++)
        code = i - V_ARGS < request->f.a_n
                   ? cni_add_argument(attachment, strings[i], &args, reterr)
                   : cni_add_port(attachment, strings[i], reterr);
    attachment->args = nm_arena_str(attachment->arena, nm_buf_cstr(&args));
    return code;
}

/* ---- running a program ------------------------------------------------------------- */
/* Formats the input of a program: its own configuration, the network's name, the ports,
 * and the previous result. */
static void cni_format_input(const struct network_attachment *attachment,
                             const struct nm_value *plugin, struct nm_buf *out)
{
    struct nm_arena *arena = attachment->arena;
    struct nm_value *input = nm_value_copy(arena, plugin);
    const char *name = nm_value_get_str(attachment->config, "name", "");
    const char *version = nm_value_get_str(attachment->config, "cniVersion", "0.4.0");

    nm_value_put(arena, input, "name", nm_value_str(arena, name));
    nm_value_put(arena, input, "cniVersion", nm_value_str(arena, version));
    if (cni_plugin_maps_ports(plugin)) {
        struct nm_value *runtime_config = nm_value_map(arena);

        nm_value_put(arena, runtime_config, "portMappings", attachment->ports);
        nm_value_put(arena, input, "runtimeConfig", runtime_config);
    }
    if (attachment->result)
        nm_value_put(arena, input, "prevResult", attachment->result);
    nm_value_to_json(input, out);
}

/* Returns the JSON object in the output of a program, or NULL. The output may contain
 * warnings before and after the object. */
static struct nm_value *cni_parse_output(const char *output, struct nm_arena *arena)
{
    const char *start = strchr(output, '{');
    struct nm_value *object;

    if (!start || nm_value_from_json(arena, start, strlen(start), &object, NM_UNREAD) < 0)
        return NULL;
    return object;
}

/* Returns the value of CNI_NETNS. The value is empty if the launcher has no such
 * namespace any more, because the name may then belong to another program. */
static const char *cni_get_netns_path(const struct network_attachment *attachment)
{
    if (!network_is_recorded(attachment->launcher, attachment->netns))
        return "";
    return nm_arena_printf(attachment->arena, NETNS_DIR "/%s", attachment->netns);
}

/* Runs one program of the network. Stores its result in *ret_result if it has one. */
static int cni_run_plugin(const struct network_attachment *attachment,
                          const char *command, const struct nm_value *plugin,
                          struct nm_value **ret_result, struct nm_error *reterr)
{
    struct nm_arena *arena = attachment->arena;
    const char *network = nm_value_get_str(attachment->config, "name", "");
    const char *type = nm_value_get_str(plugin, "type", "");
    const char *argv[] = { cni_find_program(attachment->path, type, arena), NULL };
    const char *env[] = { PROGRAM_SEARCH_PATH,
                          nm_arena_printf(arena, "CNI_COMMAND=%s", command),
                          nm_arena_printf(arena, "CNI_CONTAINERID=%s", attachment->netns),
                          nm_arena_printf(arena, "CNI_NETNS=%s",
                                          cni_get_netns_path(attachment)),
                          "CNI_IFNAME=eth0",
                          nm_arena_printf(arena, "CNI_PATH=%s", attachment->path),
                          nm_arena_printf(arena, "CNI_ARGS=%s", attachment->args),
                          NULL };
    _cleanup_close_ int input = memfd_create("input", MFD_CLOEXEC);
    const struct serve_program program = { argv, env, input, PROGRAM_TIMEOUT_NS };
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    struct nm_error error = { 0 };
    struct nm_value *result;
    const char *output;
    int code;

    if (!argv[0])
        return nm_fail(reterr, -ENOENT,
                       "the program '%s' does not exist in client.cni_path (%s)", type,
                       attachment->path);
    cni_format_input(attachment, plugin, &text);
    if (input < 0 || pwrite(input, text.p, text.n, 0) != (ssize_t)text.n)
        return nm_fail(reterr, -EIO, "cannot store the input of %s", argv[0]);
    code = program_run(&program, arena, &output, &error);
    result = cni_parse_output(output, arena);
    if (result && nm_value_get(result, "code"))
        return nm_fail(reterr, -EIO, "network '%s': %s", network,
                       nm_value_get_str(result, "msg", "a program failed"));
    if (code < 0)
        return nm_fail(reterr, code, "network '%s': %s", network, error.what);
    if (result)
        *ret_result = result;
    return 0;
}

/* ---- records ----------------------------------------------------------------------- */
static int cni_write_record(const struct network_attachment *attachment,
                            struct nm_error *reterr)
{
    struct nm_arena *arena = attachment->arena;
    struct nm_value *record = nm_value_map(arena);
    const char *unfinished = nm_arena_printf(arena, ".%s", attachment->netns);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };
    _cleanup_close_ int folder =
        state_dir_open(attachment->launcher, RECORDS, true, reterr);
    _cleanup_close_ int file = -1;

    if (folder < 0)
        return folder;
    nm_value_put(arena, record, "List", nm_value_copy(arena, attachment->config));
    nm_value_put(arena, record, "Path", nm_value_str(arena, attachment->path));
    nm_value_put(arena, record, "Args", nm_value_str(arena, attachment->args));
    nm_value_put(arena, record, "Ports", attachment->ports);
    if (attachment->result)
        nm_value_put(arena, record, "Result", attachment->result);
    if (attachment->rules)
        nm_value_put(arena, record, "Rules", attachment->rules);
    nm_value_to_json(record, &text);
    if (text.n >= RECORD_BYTES_MAX) /* cni_read_record() would return only a part */
        return nm_fail(reterr, -E2BIG,
                       "the record of the CNI network is too large: use fewer ports or "
                       "arguments");
    /* The lock keeps two requests for one namespace from mixing their records. */
    file = openat(folder, unfinished, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
    errno = file < 0 ? errno : ENOSPC; /* a short write sets no error */
    if (file < 0 || flock(file, LOCK_EX | LOCK_NB) < 0 || ftruncate(file, 0) < 0 ||
        write(file, text.p, text.n) != (ssize_t)text.n || fsync(file) < 0 ||
        renameat(folder, unfinished, folder, attachment->netns) < 0)
        return nm_fail(reterr, -errno, "cannot write the record of the CNI network: %s",
                       nm_code_text(-errno));
    return 0;
}

/* Returns false if the namespace has no usable record in the folder. */
static bool cni_read_record(struct network_attachment *attachment, int folder)
{
    _cleanup_free_ char *text = nm_alloc(RECORD_BYTES_MAX);
    ssize_t size = file_read(folder, attachment->netns, text, RECORD_BYTES_MAX);
    struct nm_arena *arena = attachment->arena;
    struct nm_value *record;

    if (size < 0 || nm_value_from_json(arena, text, (size_t)size, &record, NM_UNREAD) < 0)
        return false;
    record = nm_value_copy(arena, record); /* the decoded value can point into `text` */
    attachment->config = nm_value_get(record, "List");
    attachment->args = nm_value_get_str(record, "Args", "");
    attachment->ports = nm_value_get(record, "Ports");
    attachment->result = nm_value_get(record, "Result");
    attachment->rules = nm_value_get(record, "Rules");
    return attachment->config && attachment->ports &&
           cni_set_path(attachment, nm_value_get_str(record, "Path", ""), NM_UNREAD) == 0;
}

/* Locks a record, so that no repair adds rules during or after DEL. Returns the
 * descriptor that holds the lock, or -1. */
static int cni_lock_record(int folder, const char *netns, int flags)
{
    int file = openat(folder, netns, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    struct stat status;

    if (file < 0 || (flock(file, LOCK_EX | flags) == 0 && fstat(file, &status) == 0 &&
                     status.st_nlink))
        return file;
    close(file);
    return -1;
}

/* ---- repair of firewall rules ------------------------------------------------------ */
/* CNI has no command that repairs a network, and DEL with ADD would change its address.
 * The standard programs name the namespace in comments of their NAT rules. The launcher
 * records these rules, and repairs the network if one of them disappears. */

static const char *const rule_listers[2] = { "iptables-save", "ip6tables-save" };

/* Returns the NAT rules of an address family, or NULL if they cannot be read. */
static const char *cni_list_rules(int six, struct nm_arena *arena,
                                  struct nm_error *reterr)
{
    const char *argv[] = { rule_listers[six], "-t", "nat", NULL };
    const char *env[] = { PROGRAM_SEARCH_PATH, NULL }, *output;
    _cleanup_close_ int input = open("/dev/null", O_RDONLY | O_CLOEXEC);
    const struct serve_program program = { argv, env, input, PROGRAM_TIMEOUT_NS };

    return program_run(&program, arena, &output, reterr) < 0 ? NULL : output;
}

static void cni_collect_rules(struct network_attachment *attachment)
{
    struct nm_arena *arena = attachment->arena;
    const char *mark = nm_arena_printf(arena, "name: \\\"%s\\\" id: \\\"%s\\\"",
                                       nm_value_get_str(attachment->config, "name", ""),
                                       attachment->netns);

    attachment->rules = nm_value_map(arena);
    for (int six = 0; six < 2; six++) {
        struct nm_error error = { 0 };
        char *rest = nm_arena_str(arena, nm_s(cni_list_rules(six, arena, &error)));
        struct nm_value *own = nm_value_list(arena);

        /* This is no error, because some networks work without iptables. */
        if (error.code)
            fprintf(stderr,
                    "nomad-launcher: cannot record the firewall rules of %s: %s\n",
                    attachment->netns, error.what);

        for (const char *rule; (rule = strtok_r(rest, "\n", &rest));)
            if (nm_find_text(rule, mark))
                nm_value_add(arena, own, nm_value_str(arena, rule));
        nm_value_put(arena, attachment->rules, rule_listers[six], own);
    }
}

/* Appends the recorded rules that `present` lacks, as input for iptables-restore. */
static void cni_put_missing_rules(const struct network_attachment *attachment, int six,
                                  const char *present, struct nm_buf *out)
{
    const struct nm_value *rules = nm_value_get(attachment->rules, rule_listers[six]);

    for (size_t i = 0; rules && i < rules->n; i++) {
        const char *rule = rules->v[i]->s, *chain = strstr(rule, " CNI-");

        if (nm_find_text(present, rule))
            continue;
        if (chain) {
            chain = nm_arena_printf(attachment->arena, ":%.*s - ",
                                    (int)strcspn(chain + 1, " "), chain + 1);
            if (!nm_find_text(present, chain) && !nm_find_text(nm_buf_cstr(out), chain))
                nm_buf_printf(out, "%s[0:0]\n", chain);
        }
        nm_buf_printf(out, "%s\n", rule);
    }
}

/* Appends the recorded rules that the kernel lacks now. */
static int cni_find_missing_rules(const struct network_attachment *attachment, int six,
                                  struct nm_buf *out, struct nm_error *reterr)
{
    const struct nm_value *rules = nm_value_get(attachment->rules, rule_listers[six]);
    const char *present =
        rules && rules->n ? cni_list_rules(six, attachment->arena, reterr) : "";

    if (!present)
        return -EIO;
    cni_put_missing_rules(attachment, six, present, out);
    return 0;
}

/* Repeats ADD for the programs that only write rules, and accept a repetition. Then adds
 * the rules that are still missing: those of "ipMasq". */
static int cni_restore_rules(const struct network_attachment *attachment,
                             struct nm_error *reterr)
{
    const struct nm_value *plugins = nm_value_get(attachment->config, "plugins");
    struct nm_value *ignored;
    int code = 0;

    for (size_t i = 0; code == 0 && i < plugins->n; i++) {
        const char *type = nm_value_get_str(plugins->v[i], "type", "");

        if (nm_streq(type, "portmap") || nm_streq(type, "firewall"))
            code = cni_run_plugin(attachment, "ADD", plugins->v[i], &ignored, reterr);
    }
    for (int six = 0; code == 0 && six < 2; six++) {
        _cleanup_(nm_buf_done) struct nm_buf missing = { 0 }, text = { 0 };

        code = cni_find_missing_rules(attachment, six, &missing, reterr);
        nm_buf_printf(&text, "*nat\n%sCOMMIT\n", nm_buf_cstr(&missing));
        if (missing.n)
            code = firewall_load_rules(six, &text, reterr);
    }
    return code;
}

/* Returns 1 if rules were missing, 0 if none were missing, or an error code. `present`
 * has the rules of both address families, and can be older than the record. */
static int cni_repair(const struct launcher_state *launcher, int folder,
                      const char *netns, const char *const present[2],
                      struct nm_error *reterr)
{
    _cleanup_(nm_arena_freep) struct nm_arena *arena = nm_arena_new();
    _cleanup_(nm_buf_done) struct nm_buf missing = { 0 };
    _cleanup_close_ int lock = cni_lock_record(folder, netns, LOCK_NB);
    struct network_attachment attachment = { .launcher = launcher,
                                             .arena = arena,
                                             .netns = netns };

    if (lock < 0 || access(cni_get_netns_path(&attachment), F_OK) < 0 ||
        !cni_read_record(&attachment, folder) || !attachment.rules)
        return 0;
    for (int six = 0; six < 2 && !missing.n; six++) {
        cni_put_missing_rules(&attachment, six, present[six], &missing);
        if (!missing.n)
            continue;
        nm_buf_clear(&missing);
        if (cni_find_missing_rules(&attachment, six, &missing, reterr) < 0)
            return -EIO;
    }
    if (!missing.n)
        return 0;
    return cni_restore_rules(&attachment, reterr) < 0 ? -EIO : 1;
}

static int cni_repair_all(struct launcher_state *launcher, struct nm_arena *arena,
                          struct nm_error *reterr)
{
    /* After a failure, cni_repair() reads the rules that it needs, and reports errors. */
    const char *present[2] = { nm_s(cni_list_rules(0, arena, NM_UNREAD)),
                               nm_s(cni_list_rules(1, arena, NM_UNREAD)) };
    _cleanup_close_ int folder = state_dir_open(launcher, RECORDS, false, NM_UNREAD);
    DIR *records =
        folder < 0 ? NULL : fdopendir(openat(folder, ".", O_RDONLY | O_CLOEXEC));
    bool repaired = false, failed = false;

    if (!records)
        return 0;
    for (struct dirent *record; (record = readdir(records));) {
        int code = *record->d_name == '.'
                       ? 0
                       : cni_repair(launcher, folder, record->d_name, present, reterr);

        repaired |= code > 0;
        failed |= code < 0;
    }
    closedir(records);
    if (failed)
        return -EIO;
    job_send_answer(launcher, 0, repaired ? "repaired" : "");
    return 0;
}

/* ---- operations -------------------------------------------------------------------- */
void cni_disconnect(const struct launcher_state *launcher, const char *netns,
                    struct nm_arena *arena)
{
    struct network_attachment attachment = { .launcher = launcher,
                                             .arena = arena,
                                             .netns = netns };
    _cleanup_close_ int folder = state_dir_open(launcher, RECORDS, false, NM_UNREAD);
    _cleanup_close_ int lock = -1;
    const struct nm_value *plugins = NULL;
    struct nm_value *ignored;

    if (folder < 0)
        return;
    lock = cni_lock_record(folder, netns, 0);
    if (cni_read_record(&attachment, folder))
        plugins = nm_value_get(attachment.config, "plugins");
    /* Continue after a failure, so that the other programs release their resources. */
    for (size_t i = plugins && plugins->type == NM_LIST ? plugins->n : 0; i > 0; i--)
        (void)cni_run_plugin(&attachment, "DEL", plugins->v[i - 1], &ignored, NM_UNREAD);
    (void)unlinkat(folder, netns, 0);
}

void cni_list_addresses(const struct launcher_state *launcher, struct nm_arena *arena,
                        void (*cb)(const struct nm_ip *address, void *arg), void *arg)
{
    _cleanup_close_ int folder = state_dir_open(launcher, RECORDS, false, NM_UNREAD);
    DIR *records =
        folder < 0 ? NULL : fdopendir(openat(folder, ".", O_RDONLY | O_CLOEXEC));

    if (!records)
        return;
    for (struct dirent *record; (record = readdir(records));) {
        struct network_attachment attachment = { .launcher = launcher,
                                                 .arena = arena,
                                                 .netns = record->d_name };
        const struct nm_value *ips;
        struct nm_ip ip;

        /* The result is also valid if the programs of the record are no longer usable. */
        if (*record->d_name != '.')
            (void)cni_read_record(&attachment, folder);
        ips = attachment.result ? nm_value_get(attachment.result, "ips") : NULL;
        for (size_t i = 0; ips && ips->type == NM_LIST && i < ips->n; i++)
            if (nm_ip_parse(nm_value_get_str(ips->v[i], "address", ""), &ip) == 0)
                cb(&ip, arg);
    }
    closedir(records);
}

/* Returns the first address of a family in the result, or "-". */
static const char *cni_get_address(const struct network_attachment *attachment, int width)
{
    const struct nm_value *ips =
        attachment->result ? nm_value_get(attachment->result, "ips") : NULL;
    char text[NM_IP_TEXT];
    struct nm_ip ip;

    for (size_t i = 0; ips && ips->type == NM_LIST && i < ips->n; i++)
        if (nm_ip_parse(nm_value_get_str(ips->v[i], "address", ""), &ip) == 0 &&
            ip.width == width) {
            nm_ip_text(&ip, text);
            return nm_arena_str(attachment->arena, text);
        }
    return "-";
}

/* Sends the answer of launcher_delegate_netns(). */
static void cni_send_result(struct launcher_state *launcher,
                            const struct network_attachment *attachment)
{
    static const char *const names[][2] = { { "nameservers", "Servers" },
                                            { "search", "Searches" },
                                            { "options", "Options" } };
    const struct nm_value *dns =
        attachment->result ? nm_value_get(attachment->result, "dns") : NULL;
    struct nm_value *settings = nm_value_map(attachment->arena);
    _cleanup_(nm_buf_done) struct nm_buf text = { 0 };

    for (size_t i = 0; dns && i < NM_COUNT(names); i++) {
        struct nm_value *list = nm_value_get(dns, names[i][0]);

        if (list)
            nm_value_put(attachment->arena, settings, names[i][1], list);
    }
    nm_buf_printf(&text, "%s %s %s", cni_get_address(attachment, 32),
                  cni_get_address(attachment, 128),
                  attachment->ports->n ? "forwarded" : "unforwarded");
    if (settings->n) {
        nm_buf_putc(&text, ' ');
        nm_value_to_json(settings, &text);
    }
    job_send_answer(launcher, 0, nm_buf_cstr(&text));
}

int op_cni(struct launcher_state *launcher, const struct op_request *request,
           struct nm_error *reterr)
{
    struct network_attachment attachment = { .launcher = launcher,
                                             .arena = request->arena,
                                             .netns = request->v[V_NETNS] };
    const struct nm_value *plugins;
    int code;

    if (request->f.v[1]) /* a dry run */
        return cni_parse_request(&attachment, request, reterr);
    if (!*attachment.netns && !*request->v[V_NETWORK])
        return cni_repair_all(launcher, request->arena, reterr);
    if (!network_is_recorded(launcher, attachment.netns))
        return nm_fail(reterr, -EACCES, "the network '%s' was not created for this agent",
                       attachment.netns);
    code = cni_parse_request(&attachment, request, reterr);
    if (code < 0)
        return code;
    /* Undo an interrupted request, or one from before a restart of the machine. */
    cni_disconnect(launcher, attachment.netns, attachment.arena);
    code = cni_write_record(&attachment, reterr);
    plugins = nm_value_get(attachment.config, "plugins");
    for (size_t i = 0; code == 0 && i < plugins->n; i++)
        code =
            cni_run_plugin(&attachment, "ADD", plugins->v[i], &attachment.result, reterr);
    if (code < 0)
        return code;
    cni_collect_rules(&attachment);
    code = cni_write_record(&attachment, reterr);
    if (code == 0)
        cni_send_result(launcher, &attachment);
    return code;
}
