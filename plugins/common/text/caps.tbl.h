/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the names of the Linux capabilities, in the order of their numbers in the kernel.
 */
C(chown) C(dac_override) C(dac_read_search) C(fowner) C(fsetid) C(kill) C(setgid) C(setuid)
C(setpcap) C(linux_immutable) C(net_bind_service) C(net_broadcast) C(net_admin) C(net_raw)
C(ipc_lock) C(ipc_owner) C(sys_module) C(sys_rawio) C(sys_chroot) C(sys_ptrace) C(sys_pacct)
C(sys_admin) C(sys_boot) C(sys_nice) C(sys_resource) C(sys_time) C(sys_tty_config) C(mknod)
C(lease) C(audit_write) C(audit_control) C(setfcap) C(mac_override) C(mac_admin) C(syslog)
C(wake_alarm) C(block_suspend) C(audit_read) C(perfmon) C(bpf) C(checkpoint_restore)
