/* SPDX-License-Identifier: Apache-2.0 */
/* Variables of the agent's environment that the worker of a plugin inherits: E(kind, "NAME").
 * kind is NOMAD_KINDS for every plugin.  A name that ends with "_" stands for all names that
 * begin with it.  Variables of the dynamic loader are never inherited.
 *
 * Fetchers get credentials only if client.artifact.set_environment_variables names them:
 * every author of a job can use a fetcher's credentials.
 *
 * tests/modules/environment.py compares this table with the variables that plugins read.
 */
E(NOMAD_KINDS, "PATH")
E(NOMAD_KINDS, "HOME")
E(NOMAD_KINDS, "TMPDIR")
E(NOMAD_KINDS, "TZ")
E(NOMAD_KINDS, "LANG")
E(NOMAD_KINDS, "http_proxy")
E(NOMAD_KINDS, "https_proxy")
E(NOMAD_KINDS, "no_proxy")
E(NOMAD_KINDS, "HTTP_PROXY")
E(NOMAD_KINDS, "HTTPS_PROXY")
E(NOMAD_KINDS, "NO_PROXY")
E(NOMAD_KINDS, "SSL_CERT_FILE")
E(NOMAD_KINDS, "SSL_CERT_DIR")
E(NOMAD_KINDS, "NOMAD_FIPS")
E(NOMAD_KINDS, "OPENSSL_CONF")
E(NOMAD_KINDS, "OPENSSL_MODULES")
E(NOMAD_KINDS, "DOCKER_HOST")
E(NOMAD_KINDS, "DOCKER_CONFIG")
E(NOMAD_KINDS, "DOCKER_CERT_PATH")
E(NOMAD_KINDS, "DOCKER_TLS_VERIFY")
E(NOMAD_KINDS, "KUBECONFIG")
E(NOMAD_KINDS, "KUBERNETES_SERVICE_HOST")
E(NOMAD_KINDS, "KUBERNETES_SERVICE_PORT")
E(NOMAD_KINDS, "JAVA_HOME")
E(NOMAD_KINDS, "ASAN_OPTIONS")
E(NOMAD_KINDS, "UBSAN_OPTIONS")
E(NOMAD_KINDS, "LSAN_OPTIONS")
E(NOMAD_KINDS, "TSAN_OPTIONS")
E(NOMAD_KINDS, "GCOV_PREFIX")
E(NOMAD_SECRETS, "NOMAD_SECRET_")
E(NOMAD_SECRETS, "VAULT_")
E(NOMAD_SECRETS, "AWS_")
E(NOMAD_SECRETS, "AZURE_")
E(NOMAD_SECRETS, "GOOGLE_")
E(NOMAD_SECRETS, "GCE_METADATA_HOST")
E(NOMAD_DISCOVERY, "CONSUL_")
E(NOMAD_DISCOVERY, "AZURE_")
E(NOMAD_DISCOVERY, "ARM_")
E(NOMAD_BLOB, "AWS_")
E(NOMAD_BLOB, "AZURE_")
E(NOMAD_SCALING, "AZURE_")
E(NOMAD_LOGS, "AZURE_")
E(NOMAD_METRICS, "AZURE_")
E(NOMAD_METRICS, "OTEL_")
