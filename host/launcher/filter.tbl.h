/* SPDX-License-Identifier: Apache-2.0 */
/* System calls that are blocked in tasks, because tasks do not need them and they affect
 * more than the container: D(name). They fail with EPERM. All others are allowed. */
D(acct) D(add_key) D(bpf) D(clock_adjtime) D(clock_settime) D(create_module)
D(delete_module) D(finit_module) D(fsconfig) D(fsmount) D(fsopen) D(fspick)
D(get_kernel_syms) D(init_module) D(ioperm) D(iopl) D(kcmp) D(kexec_file_load)
D(kexec_load) D(keyctl) D(lookup_dcookie) D(mount) D(mount_setattr) D(move_mount)
D(move_pages) D(nfsservctl) D(open_by_handle_at) D(open_tree) D(perf_event_open)
D(pidfd_getfd) D(pivot_root) D(process_madvise) D(query_module) D(quotactl) D(quotactl_fd)
D(reboot) D(request_key) D(setns) D(settimeofday) D(stime) D(swapoff) D(swapon) D(_sysctl)
D(syslog) D(umount) D(umount2) D(unshare) D(uselib) D(userfaultfd) D(ustat) D(vhangup)
D(vm86) D(vm86old)
