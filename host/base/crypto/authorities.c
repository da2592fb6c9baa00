/* SPDX-License-Identifier: Apache-2.0 */
/* Finds the certificate authorities of the machine. */
#include "base/crypto/authorities.h"

#include "base/base.h"

#include <unistd.h>

/* Paths of the CA bundle in each distribution. A TLS library has only one built-in path,
 * that of the distribution for which it was built. */
static const char *const paths[] = {
    "/etc/ssl/certs/ca-certificates.crt", /* Debian, Ubuntu, Arch, Alpine */
    "/etc/pki/tls/certs/ca-bundle.crt",   /* Fedora, RHEL */
    /* RHEL, if the symbolic link above is missing */
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",                            /* openSUSE */
    "/etc/ssl/cert.pem", /* Alpine without ca-certificates */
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
