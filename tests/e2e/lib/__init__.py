# SPDX-License-Identifier: Apache-2.0
"""Common code of the end-to-end tests (../README.md)."""
from lib.common import (BUILD, PACKAGE, PROGRAM, ROOT, TASK_PORTS, Failure, Unavailable, check_contains, check_equal, conda_install,
                        fail_unless, files_read, free_port_pair, free_ports, installation_folder, npm_install, pip_install,
                        process_find_children, process_is_alive, task_ports, wait_until)
from lib.installed import Agent, cluster_create, cluster_start, launcher_allow
from lib.plain import PlainAgent, firewall_remove_chains
