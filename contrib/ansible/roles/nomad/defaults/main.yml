# SPDX-License-Identifier: Apache-2.0
# Package: a file on the machine that runs Ansible, or a name in the package sources of the machines.
nomad_package: nomad

# Install the package also if another version is installed. playbooks/upgrade.yml sets this.
nomad_upgrade: false

# Address at which the other machines reach this one.
nomad_address: "{{ ansible_default_ipv4.address | default(ansible_host) }}"

# Settings of the agent (docs/reference/AGENT.md), in addition to those that the cluster writes into cluster.json:
#   nomad_config: { datacenter: dc2, client: { node_class: web } }
nomad_config: {}
