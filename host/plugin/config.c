/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the settings of a plugin: the block in the agent's configuration, or else the
 * file <name>.cfg beside the plugin. */
#include "plugin/config.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "hcl/hcl.h"
#include "plugin/internal.h"

#define CFG_MAX (1u << 20)

int plugin_read_cfg_file(int dir, const char *name, struct nm_arena *arena,
                         struct nm_value **ret, struct nm_error *error)
{
    char file[80];
    _cleanup_close_ int fd = -1;
    struct nm_buf buffer = { 0 };
    struct stat st;
    int r;

    snprintf(file, sizeof file, "%s.cfg", name);
    fd = openat(dir, file, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    if (fd < 0 && errno == ENOENT)
        return 0;
    if (fd < 0 || fstat(fd, &st) < 0)
        return nm_fail(error, -errno, "cannot read the settings file '%s': %s", file,
                       strerror(errno));
    if (!S_ISREG(st.st_mode) || st.st_size > CFG_MAX || st.st_mode & S_IWOTH ||
        (st.st_uid != 0 && st.st_uid != geteuid()))
        return nm_fail(error, -EACCES,
                       "the settings file '%s' must be a regular file that belongs to "
                       "root or the agent's user and is not writable by other users",
                       file);
    nm_buf_reserve(&buffer, (size_t)st.st_size + 1);
    for (ssize_t k;
         (k = read(fd, buffer.p + buffer.n, (size_t)st.st_size - buffer.n)) > 0;)
        buffer.n += (size_t)k;
    r = hcl_cfg_read((const char *)buffer.p, buffer.n, file, arena, ret, error);
    nm_buf_done(&buffer);
    return r;
}

bool plugin_settings_are_for(const char *given, int kind, const char *name)
{
    char other[160];

    snprintf(other, sizeof other, "nomad-%s-%s", plugin_kind_text(kind), name);
    return !strcmp(given, name) || !strcmp(given, other) ||
           !strcmp(given, other + strlen("nomad-"));
}

int plugin_settings_find(struct plugins *all, int dir, int kind, const char *name,
                         const struct plugin_settings *given, size_t n,
                         struct nm_arena *arena, nm_bytes *ret, bool *ret_inline,
                         struct nm_error *reterr)
{
    struct nm_value *drop_in = NULL;
    const struct nm_value *config = NULL;
    struct nm_buf buffer = { 0 };
    int r = 0;

    for (size_t i = 0; i < n; i++) {
        if (!plugin_settings_are_for(given[i].name, kind, name))
            continue;
        config = given[i].config;
        if (nm_streq(given[i].isolation, "inline"))
            *ret_inline = true;
        else if (!nm_empty(given[i].isolation) &&
                 strcmp(given[i].isolation, "worker") != 0)
            return nm_fail(reterr, -EINVAL,
                           "isolation = \"%s\" is invalid: use \"worker\" or \"inline\"",
                           given[i].isolation);
    }
    if (*ret_inline && kind == NOMAD_FETCH && !all->no_fetch_isolation)
        return nm_fail(reterr, -EINVAL,
                       "downloads cannot be confined with isolation = \"inline\": remove "
                       "it, or set client.artifact.disable_filesystem_isolation");
    if (!config) {
        r = plugin_read_cfg_file(dir, name, arena, &drop_in, reterr);
        config = drop_in;
    }
    if (r < 0 || !config)
        return r;
    nm_msgpack_put_value(&buffer, config);
    *ret = (nm_bytes){ (uint32_t)buffer.n, nm_arena_mem(arena, buffer.p, buffer.n) };
    nm_buf_done(&buffer);
    return 0;
}
