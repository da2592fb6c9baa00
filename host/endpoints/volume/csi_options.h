/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the mount flags and parameters of CSI volumes whose effect is known.
 *
 * A storage plugin runs as root, and can take a server, a path or a device from each
 * other flag or parameter. */
#ifndef ENDPOINTS_CSI_OPTIONS_H
#define ENDPOINTS_CSI_OPTIONS_H

/* Returns true if the flag gives a task no further access, whatever the other flags are.
 */
bool csi_flag_is_harmless(const char *flag);
/* Returns true if flags, separated by commas, cannot select other storage. They can still
 * override the flags of a volume. */
bool csi_flags_only_tune(const char *flags);
/* Returns true if the type is empty or only names a format of the volume. Other types,
 * such as "devtmpfs" or "fuse.sh", ignore the volume or make mount(8) run a program. */
bool csi_fs_type_is_storage(const char *type);
/* Returns true if a parameter with this name cannot select existing storage. */
bool csi_parameter_only_tunes(const char *name);
/* Returns true if a secret only proves who the caller is. */
bool csi_secret_is_credential(const char *name, const char *value);

#endif
