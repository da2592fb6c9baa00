/* SPDX-License-Identifier: Apache-2.0 */
/* Keys that users write into the config block of a task although no driver supports them,
 * and advice on what to use instead. Most of these keys come from tools that configure
 * containers in one place. A(advice, keys...) */
A("write the file with a template block, or mount a volume, and pass its path to the "
  "program in args or env",
  "tls_cert_file", "tls_key_file", "tls_ca_file", "cert_file", "key_file", "ca_file")
A("use the env block of the task", "environment", "env", "env_file")
A("use a template block of the task", "secrets", "configs")
A("use the resources block of the task", "cpu", "cpus", "memory", "mem_limit")
A("use a check block in a service block", "healthcheck", "health_check")
A("use ports with labels from the group's network block", "expose", "publish")
A("use the network block of the group", "networks")
A("use the restart block of the group", "restart", "restart_policy")
A("use the lifecycle block of the task", "depends_on")
