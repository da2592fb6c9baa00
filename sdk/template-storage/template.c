/* SPDX-License-Identifier: Apache-2.0 */
/* An example of a storage plugin: directories of this node as volumes. `create` makes a
 * directory below `path`; `publish` mounts it for the tasks of an allocation. */
#define _XOPEN_SOURCE 700 /* for nftw */
#include <errno.h>
#include <ftw.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#include "nomad/storage.h"

struct settings {
    const char *path;
};
static const struct nomad_field settings_rows[] = {
    NOMAD_FIELD(struct settings, path, .flags = NOMAD_REQUIRED,
                .doc = "Folder that volumes are made in."),
};
static const struct nomad_schema settings_schema =
    NOMAD_SCHEMA(struct settings, settings_rows);

static int template_describe(struct nomad_instance *in, const struct nomad_volume *v,
                             struct nomad_volume_answer *out)
{
    const struct settings *s = in->config;
    struct nomad_store st = {
        .size = sizeof st,
        .provider = "template",
        .version = "1.0.0",
        .can = NOMAD_CONTROLLER | NOMAD_NODE | NOMAD_CAN_CREATE,
        .healthy = access(s->path, W_OK) == 0,
        .health = "",
        .node = in->node_id,
    };

    (void)v;
    if (!st.healthy)
        st.health = strerror(errno);
    out->store(out->ref, &st);
    return 0;
}

/* Formats the path of a volume. The ID is a directory name and must not lead outside of
 * `path`. */
static int template_volume_path(struct nomad_instance *in, const char *id,
                                char path[PATH_MAX])
{
    const struct settings *s = in->config;

    if (!*id || *id == '.' || strchr(id, '/'))
        return nomad_fail(in, -EINVAL, "'%s' is not a valid folder name for a volume",
                          id);
    snprintf(path, PATH_MAX, "%s/%s", s->path, id);
    return 0;
}

static int template_create(struct nomad_instance *in, const struct nomad_volume *v,
                           struct nomad_volume_answer *out)
{
    struct nomad_volume_state is = { .size = sizeof is,
                                     .id = v->name,
                                     .bytes = v->bytes_min };
    char path[PATH_MAX];
    int r = template_volume_path(in, v->name, path);

    if (r < 0)
        return r;
    /* An earlier call may have created the directory. */
    if (mkdir(path, 0755) < 0 && errno != EEXIST)
        return nomad_fail(in, -errno, "cannot create '%s': %s", path, strerror(errno));
    out->volume(out->ref, &is);
    return 0;
}

static int template_remove_file(const char *path, const struct stat *st, int type,
                                struct FTW *at)
{
    (void)st;
    (void)type;
    (void)at;
    return remove(path);
}

static int template_remove(struct nomad_instance *in, const struct nomad_volume *v,
                           struct nomad_volume_answer *out)
{
    char path[PATH_MAX];
    int r = template_volume_path(in, v->id, path);

    (void)out;
    if (r == 0 &&
        nftw(path, template_remove_file, 16, FTW_DEPTH | FTW_PHYS | FTW_MOUNT) != 0 &&
        errno != ENOENT)
        r = nomad_fail(in, -errno, "cannot remove '%s': %s", path, strerror(errno));
    return r;
}

static int template_publish(struct nomad_instance *in, const struct nomad_volume *v,
                            struct nomad_volume_answer *out)
{
    char path[PATH_MAX];
    int r = template_volume_path(in, v->id, path);

    (void)out;
    if (r < 0)
        return r;
    if (mkdir(v->target, 0755) < 0 && errno != EEXIST)
        return nomad_fail(in, -errno,
                          "cannot create '%s': "
                          "%s",
                          v->target, strerror(errno));
    if (mount(path, v->target, NULL, MS_BIND, NULL) < 0 ||
        (v->readonly &&
         mount(NULL, v->target, NULL, MS_REMOUNT | MS_BIND | MS_RDONLY, NULL) < 0))
        return nomad_fail(in, -errno, "cannot mount '%s': %s", path, strerror(errno));
    return 0;
}

static int template_unpublish(struct nomad_instance *in, const struct nomad_volume *v,
                              struct nomad_volume_answer *out)
{
    (void)out;
    if (umount2(v->target, UMOUNT_NOFOLLOW) < 0 && errno != EINVAL && errno != ENOENT)
        return nomad_fail(in, -errno, "cannot unmount '%s': %s", v->target,
                          strerror(errno));
    return 0;
}

static const struct nomad_storage storage = {
    .size = sizeof storage,
    .describe = template_describe,
    .create = template_create,
    .remove = template_remove,
    .publish = template_publish,
    .unpublish = template_unpublish,
};

NOMAD_PLUGIN(STORAGE, "template", "1.0.0", &storage, .config = &settings_schema);
