/* SPDX-License-Identifier: Apache-2.0 */
/* Lists the functions that the linker replaces in sim_work, because they use the real
 * machine. CMakeLists.txt reads this file. A replacement is named REPLACED(function). */

/* driver.c */
R(plugins_new)
R(plugins_close)
R(plugins_find)
R(plugins_info)
R(plugins_configured)
R(plugins_of_kind)
R(plugins_list_api_ports)
R(plugins_list_local_ports)
R(plugins_set_ineligible)
R(plugin_kind)
R(plugin_name)
R(plugin_is_described)
R(plugin_check_config)
R(plugin_fact)
R(plugin_driver_flags)
R(plugin_driver_isolation)
R(plugin_driver_is_supervised)
R(plugin_driver_hides)
R(plugin_driver_sets_cores)
R(driver_set_cores)
R(plugin_driver_prefetches)
R(driver_task_new)
R(driver_task_get_arena)
R(driver_task_prefetch)
R(driver_task_start)
R(driver_task_recover)
R(driver_task_stop)
R(driver_task_destroy)
R(driver_task_free)
R(probe_start)
R(probe_cancel)

/* launcher.c */
R(launcher_make_folders)
R(launcher_mkdir)
R(launcher_write)
R(launcher_rename)
R(launcher_remove)
R(launcher_unbind)
R(launcher_listen)
R(launcher_run)
R(launcher_set_owners)
R(launcher_reserve_cores)
R(launcher_get_opener)
R(alloc_open_file)
R(download_start)
R(download_cancel)

/* machine.c */
R(fp_cpu)
R(net_lane_work)
R(net_lane_call)
R(network_providers_start)

/* servers.c */
R(server_cluster_speaks)
R(rpc_node_responds)

/* keys.c */
R(nm_entropy)
R(nm_jws_sign_rs256)
R(nm_jws_verify_rs256)
R(EVP_PKEY_Q_keygen)
R(d2i_AutoPrivateKey)
