/* SPDX-License-Identifier: Apache-2.0 */
/* Names in client.options that the daemon reads: O(pattern, older name, when).
 *
 * `when` is HARDENED if only a client with driver.hardened applies the option. Plugins
 * declare their options with the fact settings_options. Each other name causes a warning.
 * tests/e2e/commands/test_ignored_settings.py compares this list with the readers. */
O("*.token.namespaces", "", HARDENED)
O("alloc_dir.open", "", ALWAYS)
O("driver.allowlist", "driver.whitelist", ALWAYS)
O("driver.denylist", "driver.blacklist", ALWAYS)
O("driver.hardened", "", ALWAYS)
O("env.allowlist", "", HARDENED)
O("env.denylist", "env.blacklist", ALWAYS)
O("fingerprint.allowlist", "fingerprint.whitelist", ALWAYS)
O("fingerprint.denylist", "fingerprint.blacklist", ALWAYS)
O("metadata.namespaces", "", HARDENED)
O("network.args", "", HARDENED)
O("node_files.namespaces", "", HARDENED)
O("outer_volumes.namespaces", "", HARDENED)
O("ports.per_address", "", ALWAYS)
O("preemption.namespaces", "", HARDENED)
O("propagation.namespaces", "", HARDENED)
O("protected.ports", "", HARDENED)
O("secrets.*.env", "", ALWAYS)
O("secrets.*.user", "", ALWAYS)
O("secrets.pool_mb", "", HARDENED)
O("shared_templates.namespaces", "", HARDENED)
O("user.allowlist", "", HARDENED)
O("user.checked_drivers", "", ALWAYS)
O("user.denylist", "user.blacklist", ALWAYS)
O("writable_proc.namespaces", "", HARDENED)
