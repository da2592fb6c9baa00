/* SPDX-License-Identifier: Apache-2.0 */
/* Loads a plugin from a file that only trusted users can have written.
 *
 *    directory and file: owner, mode, kind, size
 *        -> copy in a sealed memfd -> note -> dlopen
 *
 * docs/internals/decisions.md, "Plugins and tasks", has the reason for each rule. */
#ifndef PLUGIN_LOAD_H
#define PLUGIN_LOAD_H

#include "base/base.h"
#include "nomad/plugin.h"
#include "plugin/kind_properties.h"

#define PLUGIN_FILE_MAX (256u << 20) /* bytes of a plugin file */
/* The bridge to programs that use Nomad's plugin protocol. The bridge is not a driver
 * itself. */
#define PLUGIN_BRIDGE_NAME "goplugin"
#define PLUGIN_BRIDGE "driver-" PLUGIN_BRIDGE_NAME ".so"

/* Data of a plugin file that is known without running its code. */
struct plugin_image {
    int fd; /* sealed copy; -1 if the file cannot be used */
    char kind[32], name[64], version[64];
    int abi_major, abi_minor;
    /* true for a program that uses Nomad's plugin protocol: `fd` is then the bridge, and
     * `name` is the program's file name */
    bool foreign;
};

/* Checks the owner and mode of a directory of plugins. `dir` is an open descriptor. */
int plugin_dir_check(int dir, const char *path, struct nm_error *reterr);
/* Copies and seals a file, and reads its note. If the file is a program, the function
 * processes the bridge instead. Returns -ENOEXEC if the file is no plugin. */
int plugin_image_open(int dir, const char *file, struct plugin_image *ret,
                      struct nm_error *reterr);
/* Finds and parses the plugin's note, the marked text that NOMAD_PLUGIN() embeds. */
int plugin_note_parse(const void *data, size_t size, struct plugin_image *ret,
                      struct nm_error *reterr);
/* Reads the texts that NOMAD_FACT() embeds, into `arena`. */
int plugin_image_read_facts(const struct plugin_image *image, struct nm_arena *arena,
                            nomad_map *ret, struct nm_error *reterr);
/* Checks whether this version supports a plugin's ABI. The error explains what to do. */
int plugin_abi_check(const char *name, int major, int minor, struct nm_error *reterr);
/* Converts "DRIVER" to NOMAD_DRIVER. Returns 0 for an unknown kind. */
int plugin_kind_parse(const char *s);

/* Loads the code of an image into this process. The descriptor stays open, and the object
 * is never unloaded. */
struct loaded_plugin {
    int fd;
    const struct nomad_plugin *plugin;
};
int plugin_load(int image, const char *name, struct loaded_plugin *ret,
                struct nm_error *reterr);

/* ---- inspect.c --------------------------------------------------------------------- */
/* Returns the path of `name` in one of these directories (relative to this program's,
 * NULL-terminated), or NULL. The caller frees it. */
char *program_find_file(const char *const *places, const char *name, int mode);
char *program_find_helper(const char *name);
/* Opens and checks the image of a file. The caller closes ret->fd. */
int plugin_image_open_path(const char *path, struct plugin_image *ret,
                           struct nm_error *reterr);
/* Reads the description of a plugin from a worker, in arena `a`. If `settings` is a map,
 * the plugin must also accept it; -EINVAL means that it does not. */
struct pw_plugin;
struct nm_value;
int plugin_read_description(const char *path, struct plugin_image *im,
                            struct nm_arena *arena, const struct nm_value *settings,
                            struct pw_plugin **ret, struct nm_error *reterr);
/* Return true if a directory entry, or a path, can be a plugin. */
struct dirent;
int dirent_may_be_plugin(const struct dirent *entry);
bool plugin_path_is_candidate(const char *path);

#endif
