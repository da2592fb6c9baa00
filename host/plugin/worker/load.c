/* SPDX-License-Identifier: Apache-2.0 */
/* Loads a plugin from a file (load.h). Only this file uses libltdl. */
#include "plugin/worker/load.h"

#include <dlfcn.h>
#include <elf.h>
#include <fcntl.h>
#include <ltdl.h>
#include <pthread.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "model/model.h"

static const char note_begin[] = "\1nomad-plugin\2";
static const char fact_begin[] = "\1nomad-fact\2";

#define FACT_BYTES_MAX 4096
#define FACTS_MAX 256

/* ---- owner of the file ------------------------------------------------------------- */
/* Checks that only root and the agent's user can change the file. */
static int file_check_owner(const struct stat *st, const char *what, const char *path,
                            struct nm_error *error)
{
    if (st->st_uid != 0 && st->st_uid != geteuid())
        return nm_fail(error, -EACCES,
                       "%s '%s' belongs to user %u. Plugins must belong to root or to "
                       "the agent's user",
                       what, path, (unsigned)st->st_uid);
    if (st->st_mode & S_IWOTH)
        return nm_fail(error, -EACCES,
                       "%s '%s' is writable by all users (mode %04o). Remove this "
                       "permission with chmod o-w",
                       what, path, (unsigned)st->st_mode & 07777);
    if (st->st_mode & S_IWGRP && st->st_gid != 0 && st->st_gid != getegid())
        return nm_fail(error, -EACCES, "%s '%s' is writable by group %u (mode %04o)",
                       what, path, (unsigned)st->st_gid, (unsigned)st->st_mode & 07777);
    return 0;
}

int plugin_dir_check(int dir, const char *path, struct nm_error *reterr)
{
    struct stat st;

    if (fstat(dir, &st) < 0)
        return nm_fail(reterr, -errno, "cannot read folder '%s': %s", path,
                       strerror(errno));
    return file_check_owner(&st, "folder", path, reterr);
}

/* ---- note -------------------------------------------------------------------------- */
int plugin_kind_parse(const char *s)
{
#define K(name, text, ...)                                                               \
    if (!strcmp(s, #name))                                                               \
        return NOMAD_##name;
#include "plugin/kinds/kinds.tbl.h"
#undef K
    return 0;
}

int plugin_abi_check(const char *name, int major, int minor, struct nm_error *reterr)
{
    bool fits = NOMAD_ABI_MAJOR == 0
                    ? major == 0 && minor == NOMAD_ABI_MINOR
                    : major == NOMAD_ABI_MAJOR && minor <= NOMAD_ABI_MINOR;

    if (fits)
        return 0;
    return nm_fail(reterr, -ENOEXEC,
                   "plugin '%s' was built for ABI %d.%d, but this host supports %d.%d. "
                   "Build the plugin with the SDK of this version",
                   name, major, minor, NOMAD_ABI_MAJOR, NOMAD_ABI_MINOR);
}

/* Parses "0.1 DRIVER hello 1.0.0". */
static int note_parse_fields(char *text, struct plugin_image *ret, struct nm_error *error)
{
    char *save = NULL, *f[4];

    for (int i = 0; i < 4; i++) {
        f[i] = strtok_r(i ? NULL : text, " ", &save);
        if (!f[i])
            return nm_fail(error, -ENOEXEC, "the plugin's note is incomplete");
    }
    if (sscanf(f[0], "%5d.%5d", &ret->abi_major, &ret->abi_minor) != 2)
        return nm_fail(error, -ENOEXEC, "the plugin's note has no ABI version");
    snprintf(ret->kind, sizeof ret->kind, "%s", f[1]);
    snprintf(ret->name, sizeof ret->name, "%s", f[2]);
    snprintf(ret->version, sizeof ret->version, "%s", f[3]);
    for (const char *c = ret->name; *c; c++)
        if (!strchr("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-",
                    *c))
            return nm_fail(
                error, -ENOEXEC,
                "the plugin's name must consist of letters, digits, '_' and '-'");
    return 0;
}

int plugin_note_parse(const void *data, size_t size, struct plugin_image *ret,
                      struct nm_error *reterr)
{
    const uint8_t *at = memmem(data, size, note_begin, sizeof note_begin - 1), *end;
    char text[256];

    if (!at)
        return nm_fail(
            reterr, -ENOEXEC,
            "the file has no plugin note. Use the macro NOMAD_PLUGIN of nomad/plugin.h");
    at += sizeof note_begin - 1;
    size -= (size_t)(at - (const uint8_t *)data);
    end = memchr(at, '\3', NM_MIN(size, sizeof text - 1));
    if (!end)
        return nm_fail(reterr, -ENOEXEC, "the plugin's note is not terminated");
    memcpy(text, at, (size_t)(end - at));
    text[end - at] = '\0';
    return note_parse_fields(text, ret, reterr);
}

/* Adds "key=value" to the facts. */
static void facts_add(nomad_map *facts, char *text, struct nm_arena *arena)
{
    char *value = strchr(text, '=');
    const char *earlier;

    if (!value)
        return;
    *value++ = '\0';
    earlier = nm_map_value(facts, text);
    if (nm_streq(nm_s(earlier), value))
        return; /* debug information can contain a copy */
    if (earlier)
        value = nm_arena_printf(arena, "%s %s", earlier, value);
    nm_map_set(arena, facts, text, value);
}

int plugin_image_read_facts(const struct plugin_image *image, struct nm_arena *arena,
                            nomad_map *ret, struct nm_error *reterr)
{
    size_t size = (size_t)lseek(image->fd, 0, SEEK_END), count = 0;
    char *file = mmap(NULL, size, PROT_READ, MAP_PRIVATE, image->fd, 0);
    const char *at = file, *end;

    *ret = (nomad_map){ 0 };
    if (file == MAP_FAILED)
        return nm_fail(reterr, -errno, "mmap: %s", strerror(errno));
    while (
        (at = memmem(at, (size_t)(file + size - at), fact_begin, strlen(fact_begin)))) {
        at += strlen(fact_begin);
        end = memchr(at, '\3', NM_MIN((size_t)(file + size - at), FACT_BYTES_MAX));
        if (!end || ++count > FACTS_MAX)
            break;
        facts_add(ret, nm_arena_strn(arena, at, (size_t)(end - at)), arena);
    }
    munmap(file, size);
    if (at)
        return nm_fail(
            reterr, -ENOEXEC,
            "the plugin has more than %d facts, or a fact of more than %d bytes",
            FACTS_MAX, FACT_BYTES_MAX);
    return 0;
}

/* Returns true for a program. Only programs have an interpreter; shared objects have
 * none, whatever their mode is. */
static bool elf_has_interpreter(const uint8_t *data, size_t size)
{
    Elf64_Ehdr h;
    Elf64_Phdr ph;

    if (size < sizeof h)
        return false;
    memcpy(&h, data, sizeof h);
    if (h.e_type != ET_DYN || h.e_ident[EI_CLASS] != ELFCLASS64)
        return h.e_type == ET_EXEC;
    for (size_t i = 0; i < h.e_phnum; i++) {
        size_t at = h.e_phoff + i * sizeof ph;

        if (h.e_phoff > size || at + sizeof ph > size)
            return false;
        memcpy(&ph, data + at, sizeof ph);
        if (ph.p_type == PT_INTERP)
            return true;
    }
    return false;
}

static bool bytes_are_elf(const uint8_t *data, size_t size)
{
    return size >= SELFMAG && !memcmp(data, ELFMAG, SELFMAG);
}

/* ---- programs ---------------------------------------------------------------------- */
/* Returns true if the file is an executable or a script, which is assumed to use Nomad's
 * plugin protocol. The first bytes of the file distinguish it from a shared object. */
static bool file_is_program(int fd, const struct stat *st)
{
    uint8_t p[4096];
    ssize_t n = pread(fd, p, sizeof p, 0);

    return n > 0 && st->st_mode & 0111 &&
           (!bytes_are_elf(p, (size_t)n) || elf_has_interpreter(p, (size_t)n));
}

/* Opens the bridge of this installation, which is loaded instead of the program. */
static int plugin_open_bridge(const char *file, struct plugin_image *ret,
                              struct nm_error *error)
{
    static const char *const places[] = { "../plugins/", "../lib/nomad/plugins/", NULL };
    _cleanup_free_ char *bridge = program_find_file(places, PLUGIN_BRIDGE, R_OK);
    const char *dot = strrchr(file, '.');
    int r;

    if (!bridge)
        return nm_fail(error, -ENOEXEC,
                       "this file is a program, not a shared object, and " PLUGIN_BRIDGE
                       ", which supports such programs, is not installed");
    r = plugin_image_open_path(bridge, ret, error);
    if (r < 0)
        return nm_error_prepend(error, PLUGIN_BRIDGE);
    ret->foreign = true;
    ret->version[0] = '\0';
    snprintf(ret->name, sizeof ret->name, "%.*s",
             (int)(dot && !strcmp(dot, ".exe") ? (size_t)(dot - file) : strlen(file)),
             file);
    return 0;
}

/* ---- sealed copy ------------------------------------------------------------------- */
static int file_copy_sealed(int from, size_t size, const char *file, int *ret,
                            struct nm_error *error)
{
    _cleanup_close_ int fd = memfd_create(file, MFD_CLOEXEC | MFD_ALLOW_SEALING);
    size_t done = 0;
    char buf[65536];

    if (fd < 0)
        return nm_fail(error, -errno, "memfd: %s", strerror(errno));
    while (done < size) {
        ssize_t k = read(from, buf, NM_MIN(sizeof buf, size - done));
        if (k <= 0)
            return nm_fail(error, k < 0 ? -errno : -EIO,
                           "cannot read the whole plugin file");
        if (write(fd, buf, (size_t)k) != k)
            return nm_fail(error, -EIO,
                           "there is not enough memory for a copy of the plugin file");
        done += (size_t)k;
    }
    if (fcntl(fd, F_ADD_SEALS, F_SEAL_WRITE | F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL) <
        0)
        return nm_fail(error, -errno,
                       "cannot make the in-memory copy of the plugin file read-only: %s",
                       strerror(errno));
    *ret = fd;
    fd = -1;
    return 0;
}

static int image_read_note(int fd, size_t size, struct plugin_image *ret,
                           struct nm_error *error)
{
    uint8_t *p = mmap(NULL, size, PROT_READ, MAP_PRIVATE, fd, 0);
    int r;

    if (p == MAP_FAILED)
        return nm_fail(error, -errno, "mmap: %s", strerror(errno));
    r = bytes_are_elf(p, size)
            ? plugin_note_parse(p, size, ret, error)
            : nm_fail(error, -ENOEXEC, "the file is not a shared object");
    munmap(p, size);
    return r;
}

int plugin_image_open(int dir, const char *file, struct plugin_image *ret,
                      struct nm_error *reterr)
{
    _cleanup_close_ int from = openat(dir, file,
                                      O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK),
                        fd = -1;
    struct stat st;
    int r;

    ret->fd = -1;
    if (from < 0)
        return nm_fail(reterr, -errno, "cannot open it: %s",
                       errno == ELOOP ? "a plugin file must not be a symbolic link"
                                      : strerror(errno));
    if (fstat(from, &st) < 0 || !S_ISREG(st.st_mode))
        return nm_fail(reterr, -ENOEXEC, "the file is not a regular file");
    r = file_check_owner(&st, "file", file, reterr);
    if (r < 0)
        return r;
    if (file_is_program(from, &st))
        return plugin_open_bridge(file, ret, reterr);
    if (st.st_size == 0 || (uint64_t)st.st_size > PLUGIN_FILE_MAX)
        return nm_fail(reterr, -EFBIG,
                       "the plugin file is empty or too large: %lld bytes",
                       (long long)st.st_size);
    r = file_copy_sealed(from, (size_t)st.st_size, file, &fd, reterr);
    if (r == 0)
        r = image_read_note(fd, (size_t)st.st_size, ret, reterr);
    if (r < 0)
        return r;
    ret->fd = fd;
    fd = -1;
    return 0;
}

/* ---- loading the library ----------------------------------------------------------- */
static int plugin_check_descriptor(const struct nomad_plugin *plugin, const char *name,
                                   struct nm_error *error)
{
    const uint32_t *ops_size = plugin->ops;
    int r;

    if (plugin->size < offsetof(struct nomad_plugin, name))
        return nm_fail(error, -ENOEXEC,
                       "plugin '%s' has an invalid descriptor size: %u bytes", name,
                       plugin->size);
    r = plugin_abi_check(name, plugin->abi_major, plugin->abi_minor, error);
    if (r < 0)
        return r;
    if (!NOMAD_KNOWS(plugin, ops) || nm_empty(plugin->name) || !plugin->version ||
        !ops_size)
        return nm_fail(
            error, -ENOEXEC,
            "the descriptor of plugin '%s' lacks a name, a version or operations", name);
    if (strcmp(plugin->name, name) != 0)
        return nm_fail(error, -ENOEXEC,
                       "the name is '%s' in the note, but '%s' in the descriptor", name,
                       plugin->name);
    if (*ops_size < 2 * sizeof(uint32_t) || *ops_size > 4096)
        return nm_fail(error, -ENOEXEC,
                       "plugin '%s' has an invalid size of its operations: %u bytes",
                       name, *ops_size);
    if (plugin->state_size > 256u << 20)
        return nm_fail(error, -ENOEXEC,
                       "plugin '%s' has a state_size of %u bytes; the limit is 256 MiB",
                       name, plugin->state_size);
    return 0;
}

int plugin_load(int image, const char *name, struct loaded_plugin *ret,
                struct nm_error *reterr)
{
    /* libltdl has global state and one slot for its last error. */
    static pthread_mutex_t once = PTHREAD_MUTEX_INITIALIZER;
    char path[64];
    lt_dladvise advice;
    lt_dlhandle h = NULL;
    void *first;
    int r = 0;

    snprintf(path, sizeof path, "/proc/self/fd/%d", image);
    /* dlopen() reports the reason; libltdl reports "file not found" for every error. */
    first = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (!first)
        return nm_fail(reterr, -ENOEXEC, "cannot load plugin '%s': %s", name, dlerror());
    pthread_mutex_lock(&once);
    if (lt_dlinit() == 0 && lt_dladvise_init(&advice) == 0) {
        lt_dladvise_local(&advice);
        lt_dladvise_resident(&advice);
        h = lt_dlopenadvise(path, advice);
        lt_dladvise_destroy(&advice);
    }
    ret->plugin = h ? lt_dlsym(h, "nomad_plugin") : NULL;
    if (!ret->plugin)
        r = nm_fail(reterr, -ENOEXEC, "cannot load plugin '%s': %s", name,
                    h ? "the file does not define the symbol nomad_plugin"
                      : nm_s(lt_dlerror()));
    pthread_mutex_unlock(&once);
    if (h)
        dlclose(first); /* libltdl keeps its own reference */
    if (r == 0)
        r = plugin_check_descriptor(ret->plugin, name, reterr);
    ret->fd = image;
    return r;
}
