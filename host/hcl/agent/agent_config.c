/* SPDX-License-Identifier: Apache-2.0 */
/* Loads the agent's configuration from files and folders, in the given order.
 *
 * From a folder, the files *.hcl, *.json and *.cfg are read, sorted by name. Backup files
 * of editors and subfolders are ignored. */
#include "hcl/agent/agent.h"

#include <stdlib.h>

static bool file_is_editor_backup(const char *name)
{
    size_t n = strlen(name);

    return name[n - 1] == '~' || nm_has_prefix(name, ".#") ||
           (name[0] == '#' && name[n - 1] == '#');
}

static bool file_is_config(const char *name)
{
    return *name && !file_is_editor_backup(name) &&
           (nm_has_suffix(name, ".hcl") || nm_has_suffix(name, ".json") ||
            nm_has_suffix(name, ".cfg"));
}

static void config_report_error(struct hcl_diags *diags, const char *file,
                                const char *summary, const char *detail)
{
    struct hcl_range range = { .file = file };

    hcl_diag_add(diags, HCL_ERROR, NULL, range, summary, detail);
}

static bool text_is_json(const char *text, size_t length, const char *name)
{
    size_t i = 0;

    while (i < length && strchr(" \t\r\n", text[i]))
        i++;
    return nm_has_suffix(name, ".json") || (i < length && text[i] == '{');
}

int hcl_agent_config_merge(struct nm_agent_config *cfg, const char *text, size_t length,
                           const char *name, struct nm_arena *arena,
                           struct hcl_diags *diags)
{
    struct hcl_run run = { .arena = arena, .diags = diags, .literal_refs = true };
    struct hcl_node *root = NULL;
    size_t before = diags->errors;
    struct nm_error error = { 0 };

    name = nm_arena_str(arena, name);
    if (nm_has_suffix(name, ".cfg")) {
        if (cfg_parse_nodes(text, length, name, arena, &root, &error) < 0) {
            struct hcl_range range = { .file = name,
                                       .start = { error.line, 1, 0 },
                                       .end = { error.line, 1, 0 } };
            hcl_diag_add(diags, HCL_ERROR, NULL, range, "Invalid configuration",
                         nm_arena_str(arena, error.what));
            return -EINVAL;
        }
    } else if (text_is_json(text, length, name)) {
        if (hcl_nodes_parse(&run, text, length, name, HCL_JSON, &root) < 0)
            return -EINVAL;
    } else if (agent_parse(&run, text, length, name, &root) < 0) {
        return -EINVAL;
    }
    agent_config_apply(&run, root, cfg);
    return diags->errors > before ? -EINVAL : 0;
}

static int config_load_file(struct nm_agent_config *cfg, const char *path,
                            const struct hcl_io *io, struct nm_arena *arena,
                            struct hcl_diags *diags)
{
    struct nm_buf text = { 0 };
    int r = io->read_file(io->arg, path, NM_HCL_FILE_MAX, &text);

    if (r < 0) {
        config_report_error(diags, nm_arena_str(arena, path), "Cannot read the file",
                            nm_code_text(r));
    } else {
        nm_strings_push(arena, &cfg->files, path);
        r = hcl_agent_config_merge(cfg, nm_buf_cstr(&text), text.n, path, arena, diags);
    }
    nm_buf_done(&text);
    return r;
}

static int config_load_path(struct nm_agent_config *cfg, const char *path,
                            const struct hcl_io *io, struct nm_arena *arena,
                            struct hcl_diags *diags)
{
    nomad_strings names = { 0 };
    int r = io->list_dir(io->arg, path, arena, &names), worst = 0;

    if (r == -ENOTDIR)
        return config_load_file(cfg, path, io, arena, diags);
    if (r < 0) {
        config_report_error(diags, nm_arena_str(arena, path),
                            "Cannot read the configuration",
                            r == -ENOENT ? "no such file or directory" : nm_code_text(r));
        return -EINVAL;
    }
    if (names.n)
        qsort(names.v, names.n, sizeof *names.v, nm_text_compare);
    for (uint32_t i = 0; i < names.n; i++)
        if (file_is_config(names.v[i])) {
            const char *slash = nm_has_suffix(path, "/") ? "" : "/";
            r = config_load_file(
                cfg, nm_arena_printf(arena, "%s%s%s", path, slash, names.v[i]), io, arena,
                diags);
            worst = r < 0 ? r : worst;
        }
    return worst;
}

/* Gives the default address to all clusters, because a file can add named ones. */
static void vaults_set_address(struct nm_agent_config *cfg, const char *address)
{
    for (uint32_t i = 0; i < cfg->vault.n; i++) {
        struct nm_agent_vault *vault = cfg->vault.v[i];

        if (nm_empty(vault->address))
            vault->address = address;
    }
}

int hcl_agent_config_load(const nomad_strings *paths, bool dev, const struct hcl_io *io,
                          struct nm_arena *arena, struct nm_agent_config **ret,
                          struct hcl_diags *diags)
{
    struct nm_agent_config *cfg = hcl_agent_config_default(dev, arena);
    const char *vault_address = NM_AT(nm_agent_vault, cfg->vault, 0)->address;
    int r, worst = 0;

    for (uint32_t i = 0; i < paths->n; i++) {
        nm_strings_push(arena, &cfg->config_paths, paths->v[i]);
        r = config_load_path(cfg, paths->v[i], io, arena, diags);
        worst = r < 0 ? -EINVAL : worst;
    }
    vaults_set_address(cfg, vault_address);
    if (worst == 0)
        *ret = cfg;
    return worst;
}
