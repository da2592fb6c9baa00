/* SPDX-License-Identifier: Apache-2.0 */
/* Switches OpenSSL to its FIPS provider (fips.h). */
#include "base/crypto/fips.h"

#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/provider.h>

#ifndef NM_FIPS
#define NM_FIPS 0
#endif

/* These providers stay loaded until the process exits. */
static OSSL_PROVIDER *fips_provider, *default_provider;

static void fips_unload_providers(void)
{
    OSSL_PROVIDER_unload(fips_provider);
    OSSL_PROVIDER_unload(default_provider);
}

int nm_fips_init(struct nm_error *reterr)
{
    const char *request = getenv("NOMAD_FIPS");

    if (!nm_empty(request) && !nm_streq(request, "0") && !nm_streq(request, "1"))
        return nm_fail(reterr, -EINVAL, "NOMAD_FIPS must be 1 or 0, not '%s'", request);
    if (!NM_FIPS && !nm_streq(request, "1"))
        return 0;
    /* Load OpenSSL's configuration: it contains the checksum for the FIPS provider's
     * self-test. */
    OPENSSL_init_crypto(OPENSSL_INIT_LOAD_CONFIG, NULL);
    fips_provider = OSSL_PROVIDER_load(NULL, "fips");
    if (!fips_provider)
        return nm_fail(
            reterr, -ENOENT,
            "FIPS mode is requested, but OpenSSL cannot load its FIPS provider "
            "(%s). Install the provider, run 'openssl fipsinstall', and include "
            "its output in the configuration of OpenSSL",
            nm_s(ERR_reason_error_string(ERR_peek_error())));
    /* The default provider is needed to read and write keys, and for the MD5 function of
     * job files. The "fips" property, enabled below, excludes its other algorithms. */
    default_provider = OSSL_PROVIDER_load(NULL, "default");
    if (!default_provider || EVP_default_properties_enable_fips(NULL, 1) != 1)
        return nm_fail(reterr, -EIO, "OpenSSL cannot be switched to FIPS mode");
    atexit(fips_unload_providers); /* runs before the cleanup of OpenSSL */
    return 0;
}

bool nm_fips_is_enabled(void)
{
    return fips_provider != NULL;
}
