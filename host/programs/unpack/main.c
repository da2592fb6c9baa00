/* SPDX-License-Identifier: Apache-2.0 */
/* nomad-unpack: unpacks an archive into the current folder. Before it reads the archive,
 * it confines itself to this folder, and gives up its privileges:
 *
 *     nomad-unpack <archive file> <kind> <name> <subfolder> [<files> <bytes>] [one]
 *
 * The kind is one of these:
 *
 *   zip, tar.gz, ...  an archive
 *   disk              the data of an allocation, as a tar without limits (see below)
 *   gz, xz, ...       one compressed file, which gets <name> without its suffix
 *
 * With `one`, the archive must contain exactly one file, which gets <name>. Only files,
 * folders, and links to targets inside the current folder are created. Owners and special
 * bits are dropped. <files> and <bytes> are limits; a negative number means no limit. On
 * failure, the program prints the reason as one sentence, and its exit code is 1.
 *
 * The program may lack the privileges to set owners. So for a disk, it creates private
 * files, and lists their owners and modes in <archive file>.owners, which is the input of
 * launcher_set_owners(). It fails if the tar is incomplete or reports an error. Zeros in
 * the files of a disk become holes. Its symbolic links keep any target, because the task
 * has created them; [U1] does not apply. They are created last, so that no file is
 * written through them.
 *
 * [U1] No chain of links leads out of the current folder, even if it includes links from
 * other archives. The target of each link begins with "../" at most as often as the link
 * has parent folders, and has no ".." after that. So following a link stays inside the
 * folder, because every further link on the way obeys the same rule. A hard link to a
 * symbolic link is not created, because it would have other parent folders. */
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <archive.h>
#include <archive_entry.h>

#include "base/confine.h"
#include "base/artifact_filter.h"

struct unpack_limits {
    int64_t files, bytes;
};
#define TAR_BLOCK 512
#define FLAGS                                                                            \
    (ARCHIVE_EXTRACT_PERM | ARCHIVE_EXTRACT_TIME | ARCHIVE_EXTRACT_SECURE_NODOTDOT |     \
     ARCHIVE_EXTRACT_SECURE_SYMLINKS | ARCHIVE_EXTRACT_SECURE_NOABSOLUTEPATHS |          \
     ARCHIVE_EXTRACT_UNLINK)

static int unpack_print_error(const char *what, const char *detail)
{
    printf("%s%s%s", what, detail ? ": " : "", detail ? detail : "");
    return 1;
}

/* Confines the program to the current folder. Prints the error and returns 1 if that
 * fails. The agent sets NO_ISOLATION for client.artifact.disable_filesystem_isolation. */
static int unpack_confine(void)
{
    int code;

    tzset(); /* the times in a zip file are local times */
    if (nm_confine_to_cwd() < 0 && !getenv("NO_ISOLATION"))
        return unpack_print_error("cannot confine the program", NM_CONFINE_HINT);
    code = nm_drop_privileges(NM_CONFINED_ID, NM_CONFINED_ID, NM_FILES_OF_ROOT);
    if (code == 0 && !getenv("NO_ISOLATION"))
        code = artifact_filter_unpacking();
    return code < 0 ? unpack_print_error("cannot drop the privileges", strerror(-code))
                    : 0;
}

/* ---- input ------------------------------------------------------------------------- */

static bool kind_is_single_file(const char *kind)
{
    return !strcmp(kind, "gz") || !strcmp(kind, "bz2") || !strcmp(kind, "xz") ||
           !strcmp(kind, "zst");
}

/* Enables only the formats of this kind. Another format of libarchive (mtree) contains
 * names of files on this machine instead of their contents. A disk cannot be compressed,
 * so that the limit of its download also limits its files. */
static void archive_enable_formats(struct archive *in, const char *kind)
{
    if (!strcmp(kind, "disk")) {
        archive_read_support_format_tar(in);
        return;
    }
    archive_read_support_format_empty(in);
    archive_read_support_filter_gzip(in);
    archive_read_support_filter_bzip2(in);
    archive_read_support_filter_xz(in);
    archive_read_support_filter_zstd(in);
    if (kind_is_single_file(kind)) {
        archive_read_support_format_raw(in);
        return;
    }
    archive_read_support_format_tar(in);
    archive_read_support_format_zip(in);
}

/* Starts to read an archive at its beginning. Prints the error and returns NULL if that
 * fails. */
static struct archive *archive_open(int fd, const char *kind)
{
    struct archive *in = archive_read_new();

    if (!in)
        abort();
    archive_enable_formats(in, kind);
    if (lseek(fd, 0, SEEK_SET) == 0 && archive_read_open_fd(in, fd, 65536) == ARCHIVE_OK)
        return in;
    unpack_print_error("cannot open the archive", archive_error_string(in));
    archive_read_free(in);
    return NULL;
}

/* ---- names ------------------------------------------------------------------------- */

static bool path_part_is_parent(const char *part, size_t length)
{
    return length == 2 && part[0] == '.' && part[1] == '.';
}

/* Returns path without empty parts, "." and "name/..", so that ".." occurs only at its
 * beginning; *ret_ups is the number of these ".." parts. The caller frees the result. */
static char *path_clean(const char *path, size_t *ret_ups)
{
    char *out = malloc(strlen(path) + 2);
    size_t end = 0, names = 0;

    *ret_ups = 0;
    if (!out)
        abort();
    for (const char *p = path; *p;) {
        size_t n = strcspn(p, "/");

        if (path_part_is_parent(p, n) && names) {
            while (end && out[--end] != '/')
                ;
            names--;
        } else if (n && !(n == 1 && *p == '.')) {
            if (end)
                out[end++] = '/';
            memcpy(out + end, p, n);
            end += n;
            if (path_part_is_parent(p, n))
                ++*ret_ups;
            else
                names++;
        }
        p += n + (p[n] == '/');
    }
    out[end] = 0;
    return out;
}

static size_t path_count_parents(const char *name)
{
    size_t n = 0;

    for (; (name = strchr(name, '/')) != NULL; name++)
        n++;
    return n;
}

/* Returns the part of a normalized path below the folder `sub`, or NULL if the path is
 * outside of this folder. */
static const char *path_strip_folder(const char *path, const char *sub)
{
    size_t n = strlen(sub);

    if (!n)
        return *path ? path : NULL;
    return !strncmp(path, sub, n) && path[n] == '/' ? path + n + 1 : NULL;
}

/* ---- links ------------------------------------------------------------------------- */

/* Sets the normalized target of a symbolic link. Returns false if the target is empty or
 * violates [U1]. */
static bool entry_set_symlink(struct archive_entry *entry, const char *name,
                              const char *link)
{
    size_t ups;
    char *target = path_clean(link, &ups);
    bool ok = *link && *link != '/' && ups <= path_count_parents(name);

    if (ok)
        archive_entry_set_symlink(entry, *target ? target : ".");
    free(target);
    return ok;
}

/* Sets the new name of a hard link's target. Returns false if this file does not exist.
 */
static bool entry_set_hardlink(struct archive_entry *entry, const char *sub,
                               const char *hard)
{
    size_t ups;
    char *path = path_clean(hard, &ups);
    const char *target = ups ? NULL : path_strip_folder(path, sub);
    struct stat st;
    bool ok = target && lstat(target, &st) == 0 && S_ISREG(st.st_mode);

    if (ok)
        archive_entry_set_hardlink(entry, target);
    free(path);
    return ok;
}

/* Prepares an entry for its new name. Returns false if the entry must be skipped. */
static bool entry_prepare(struct archive_entry *entry, const char *name, const char *sub,
                          bool one)
{
    const char *link = archive_entry_symlink(entry),
               *hard = archive_entry_hardlink(entry);

    if (one)
        return !link && !hard && archive_entry_filetype(entry) == AE_IFREG;
    if (link)
        return entry_set_symlink(entry, name, link);
    if (hard)
        return entry_set_hardlink(entry, sub, hard);
    return archive_entry_filetype(entry) == AE_IFREG ||
           archive_entry_filetype(entry) == AE_IFDIR;
}

/* ---- contents ---------------------------------------------------------------------- */

static int entry_copy_data(struct archive *in, struct archive *out, int64_t *left)
{
    const void *p;
    size_t n;
    la_int64_t at;
    int r;

    while ((r = archive_read_data_block(in, &p, &n, &at)) == ARCHIVE_OK) {
        *left -= (int64_t)n;
        if (*left < 0)
            return unpack_print_error("the archive is too large when unpacked", NULL);
        if (archive_write_data_block(out, p, n, at) < ARCHIVE_OK)
            return unpack_print_error("cannot write", archive_error_string(out));
    }
    return r == ARCHIVE_EOF
               ? 0
               : unpack_print_error("cannot read the archive", archive_error_string(in));
}

static int entry_write(struct archive *in, struct archive *out,
                       struct archive_entry *entry, int64_t *left)
{
    if (archive_write_header(out, entry) < ARCHIVE_WARN)
        return unpack_print_error("cannot write", archive_error_string(out));
    if (archive_entry_size(entry) > 0 && entry_copy_data(in, out, left))
        return 1;
    if (archive_write_finish_entry(out) < ARCHIVE_WARN)
        return unpack_print_error("cannot write", archive_error_string(out));
    return 0;
}

/* Sets the new name of an entry. Returns false if the entry must be skipped. A name that
 * leads out of the folder is kept, so that libarchive rejects the entry and the
 * extraction fails. */
static bool entry_rename(struct archive_entry *entry, const char *sub, const char *one)
{
    const char *given = archive_entry_pathname(entry);
    size_t ups;
    char *path = path_clean(given ? given : "", &ups);
    const char *name = path_strip_folder(path, sub);
    bool ok = ups || (name && entry_prepare(entry, name, sub, one != NULL));

    if (ok && !ups)
        archive_entry_set_pathname(entry, one ? one : name);
    free(path);
    return ok;
}

/* ---- disks ------------------------------------------------------------------------- */

/* Creates an entry, and lists its owner and its mode. Prints the error and returns 1 if
 * that fails, or if the entry is the error report of the other node (snapshot.c). */
static int disk_write_entry(struct archive *in, struct archive *out,
                            struct archive_entry *entry, FILE *owners)
{
    const char *name = archive_entry_pathname(entry);
    int64_t remaining = INT64_MAX;
    char reason[512] = "";

    if (fnmatch("NOMAD-*-ERROR.log", name, FNM_PATHNAME) == 0) {
        (void)archive_read_data(in, reason, sizeof reason - 1);
        return unpack_print_error("the other node cannot read all files", reason);
    }
    fprintf(owners, "%u %u %o %s%c", (unsigned)archive_entry_uid(entry),
            (unsigned)archive_entry_gid(entry), (unsigned)archive_entry_perm(entry), name,
            0);
    archive_entry_set_perm(entry,
                           archive_entry_filetype(entry) == AE_IFDIR ? 0700 : 0600);
    return entry_write(in, out, entry, &remaining);
}

enum disk_pass { DISK_FILES, DISK_LINKS };

/* Creates the entries that belong to this pass. */
static int disk_extract(struct archive *in, struct archive *out, enum disk_pass pass,
                        FILE *owners)
{
    struct archive_entry *entry;
    int r;

    while ((r = archive_read_next_header(in, &entry)) == ARCHIVE_OK ||
           r == ARCHIVE_WARN) {
        bool is_wanted;

        if (archive_entry_symlink(entry))
            is_wanted = pass == DISK_LINKS && archive_entry_pathname(entry);
        else
            is_wanted = pass == DISK_FILES && entry_rename(entry, "", NULL);
        if (is_wanted && disk_write_entry(in, out, entry, owners))
            return 1;
    }
    if (r != ARCHIVE_EOF)
        return unpack_print_error("cannot read the archive", archive_error_string(in));
    /* libarchive also accepts a tar that was cut off between two entries; only a complete
     * one ends with an empty block. */
    if (archive_filter_bytes(in, 0) - archive_read_header_position(in) < TAR_BLOCK)
        return unpack_print_error("the archive is incomplete", NULL);
    return 0;
}

static int disk_run_pass(int fd, struct archive *out, enum disk_pass pass, FILE *owners)
{
    /* A link must not replace a folder, whose mode and time libarchive sets later. */
    static const int flags[] = {
        [DISK_FILES] = FLAGS | ARCHIVE_EXTRACT_SPARSE,
        [DISK_LINKS] = (FLAGS & ~ARCHIVE_EXTRACT_UNLINK) | ARCHIVE_EXTRACT_NO_OVERWRITE,
    };
    struct archive *in = archive_open(fd, "disk");
    int r;

    if (!in)
        return 1;
    archive_write_disk_set_options(out, flags[pass]);
    r = disk_extract(in, out, pass, owners);
    archive_read_free(in);
    return r;
}

/* Unpacks the disk in the file `path`, which is open as `fd`. */
static int disk_unpack(int fd, const char *path, struct archive *out)
{
    char list[PATH_MAX];
    FILE *owners;
    int r;

    snprintf(list, sizeof list, "%s.owners", path);
    owners = fopen(list, "we");
    if (!owners)
        return unpack_print_error("cannot create the list of owners", strerror(errno));
    r = unpack_confine() || disk_run_pass(fd, out, DISK_FILES, owners) ||
        disk_run_pass(fd, out, DISK_LINKS, owners);
    if (!r && (fflush(owners) || ferror(owners)))
        r = unpack_print_error("cannot write the list of owners", strerror(errno));
    fclose(owners);
    return r;
}

/* ---- archives ---------------------------------------------------------------------- */

/* Returns true if the entry is the folder `sub`, or lies below it. */
static bool entry_is_in_folder(struct archive_entry *entry, const char *sub)
{
    const char *given = archive_entry_pathname(entry);
    size_t ups;
    char *path = path_clean(given ? given : "", &ups);
    bool is_inside = path_strip_folder(path, sub) ||
                     (!strcmp(path, sub) && archive_entry_filetype(entry) == AE_IFDIR);

    free(path);
    return is_inside;
}

/* Returns the number of folders that the extraction creates for the path. */
static int64_t path_count_missing_parents(const char *path)
{
    char *parent = strdup(path), *slash;
    int64_t count = 0;

    while (parent && (slash = strrchr(parent, '/')) != NULL) {
        *slash = '\0';
        if (access(parent, F_OK) == 0)
            break;
        count++;
    }
    free(parent);
    return count;
}

/* Extracts the entries of an archive. If `one` is not NULL, the archive must contain a
 * single file, which gets this name. */
static int archive_extract(struct archive *in, struct archive *out, const char *sub,
                           const struct unpack_limits *max, const char *one)
{
    struct archive_entry *entry;
    int64_t remaining = max->bytes, files = 0, folders = 0;
    bool has_folder = !*sub;
    int r;

    while ((r = archive_read_next_header(in, &entry)) == ARCHIVE_OK ||
           r == ARCHIVE_WARN) {
        has_folder = has_folder || entry_is_in_folder(entry, sub);
        if (!entry_rename(entry, sub, one))
            continue;
        /* Implied folders have their own count, because Nomad does not count them. */
        folders += path_count_missing_parents(archive_entry_pathname(entry));
        if (++files > (one ? 1 : max->files) || (!one && folders > max->files)) {
            if (one)
                (void)remove(one);
            return unpack_print_error(
                one ? "the archive contains more than one file, but the mode is \"file\""
                    : "the archive contains too many files",
                NULL);
        }
        archive_entry_set_perm(entry, archive_entry_perm(entry) & 0777);
        if (entry_write(in, out, entry, &remaining))
            return 1;
    }
    if (r != ARCHIVE_EOF)
        return unpack_print_error("cannot read the archive", archive_error_string(in));
    if (!has_folder)
        return unpack_print_error("the source has no such subfolder", sub);
    return one && !files ? unpack_print_error("the archive contains no file", NULL) : 0;
}

/* Decompresses a single file. `kind` is the suffix to remove from `name`, or "" for none.
 */
static int archive_decompress_file(struct archive *in, const char *name, const char *kind,
                                   const struct unpack_limits *max)
{
    struct archive_entry *entry;
    size_t n = strlen(name), k = strlen(kind) + 1;
    int64_t remaining = max->bytes;
    char *to = strdup(name);
    FILE *file;
    int r;

    if (k > 1 && n > k && to[n - k] == '.')
        to[n - k] = 0;
    (void)!unlink(to); /* may exist if an earlier run was killed */
    file = strchr(to, '/') || !*to ? NULL : fopen(to, "wxe");
    free(to);
    if (!file)
        return unpack_print_error("cannot create the file", strerror(errno));
    r = archive_read_next_header(in, &entry);
    if (r == ARCHIVE_OK) {
        char buf[65536];
        la_ssize_t got;

        while ((got = archive_read_data(in, buf, sizeof buf)) > 0 &&
               (remaining -= got) >= 0 &&
               fwrite(buf, 1, (size_t)got, file) == (size_t)got)
            ;
        r = got == 0  ? 0
            : got < 0 ? unpack_print_error("cannot decompress", archive_error_string(in))
            : remaining < 0
                ? unpack_print_error("the file is too large when unpacked", NULL)
                : unpack_print_error("cannot write", strerror(errno));
    } else {
        r = r == ARCHIVE_EOF
                ? 0 /* an empty file */
                : unpack_print_error("cannot read the archive", archive_error_string(in));
    }
    return fclose(file) ? unpack_print_error("cannot write", strerror(errno)) : r;
}

static int64_t limit_parse(const char *text)
{
    int64_t n = strtoll(text, NULL, 10);

    return n < 0 ? INT64_MAX : n;
}

static int archive_unpack(struct archive *in, struct archive *out, char **argv, bool one,
                          const struct unpack_limits *max)
{
    const char *kind = argv[2], *name = argv[3];
    size_t ups;
    char *sub;
    int r;

    /* two filters are normal: the compression and the file itself */
    if (archive_filter_count(in) > 2)
        return unpack_print_error("the archive is compressed more than once", NULL);
    if (kind_is_single_file(kind))
        return archive_decompress_file(in, name, one ? "" : kind, max);
    sub = path_clean(argv[4], &ups);
    r = ups ? unpack_print_error("the path of the subfolder points outside the archive",
                                 NULL)
            : archive_extract(in, out, sub, max, one ? name : NULL);
    free(sub);
    return r;
}

int main(int argc, char **argv)
{
    struct archive *in = NULL, *out = archive_write_disk_new();
    bool one = argc > 5 && !strcmp(argv[argc - 1], "one");
    int n = argc - one, fd, r;
    struct unpack_limits max;

    nm_oom_score_raise();            /* a launcher without root cannot do this */
    (void)prctl(PR_SET_DUMPABLE, 0); /* the launcher has set the limit of core dumps */
    if ((n != 5 && n != 7) || !out)
        return unpack_print_error(
            "usage: nomad-unpack <file> <kind> <name> <subfolder> [<files> "
            "<bytes>] [one]",
            NULL);
    max = (struct unpack_limits){ limit_parse(n == 7 ? argv[5] : "-1"),
                                  limit_parse(n == 7 ? argv[6] : "100000000000") };
    umask(022);
    archive_write_disk_set_options(out, FLAGS);
    /* A link could name a private file of the agent. */
    fd = open(argv[1], O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        r = unpack_print_error("cannot open the archive", strerror(errno));
    } else if (!strcmp(argv[2], "disk")) {
        r = disk_unpack(fd, argv[1], out);
    } else {
        in = unpack_confine() ? NULL : archive_open(fd, argv[2]);
        r = in ? archive_unpack(in, out, argv, one, &max) : 1;
    }
    archive_write_free(out);
    archive_read_free(in);
    (void)fflush(stdout);
    _exit(r); /* the exit handlers of sanitizers need /proc */
}
