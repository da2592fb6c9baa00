/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the certificate authorities of the machine. */
#include "base/crypto/authorities.h"

#include "base/base.h"

#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

/* Paths of the CA bundle in each distribution. A TLS library has only one built-in path,
 * that of the distribution for which it was built. */
static const char *const paths[] = {
    "/etc/ssl/certs/ca-certificates.crt", /* Debian, Ubuntu, Arch, Alpine */
    "/etc/pki/tls/certs/ca-bundle.crt",   /* Fedora, RHEL */
    /* RHEL, if the symbolic link above is missing */
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem", /* openSUSE */
    "/etc/ssl/cert.pem",      /* Alpine without ca-certificates */
};

const char *nm_authorities_find(const char *root)
{
    char path[4096];

    for (size_t i = 0; i < NM_COUNT(paths); i++) {
        snprintf(path, sizeof path, "%s%s", root, paths[i]);
        if (access(path, R_OK) == 0)
            return paths[i];
    }
    return NULL;
}

void nm_authorities_read_folder(const char *folder, struct nm_buf *pem)
{
    const size_t size_max = 4u << 20;
    _cleanup_free_ char *text = nm_alloc(size_max);
    DIR *entries = opendir(folder);
    const struct dirent *entry;

    if (!entries)
        return;
    while ((entry = readdir(entries)) != NULL) {
        _cleanup_close_ int fd =
            openat(dirfd(entries), entry->d_name, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
        ssize_t size = fd < 0 ? 0 : read(fd, text, size_max);

        if (*entry->d_name == '.' || size <= 0 || (size_t)size == size_max)
            continue;
        text[size] = 0;
        if (strstr(text, "-----BEGIN CERTIFICATE-----"))
            nm_buf_printf(pem, "%s\n", text);
    }
    closedir(entries);
}
