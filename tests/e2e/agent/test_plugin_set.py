# SPDX-License-Identifier: Apache-2.0
"""The set of plugins: an agent without plugins, plugins that a reload adds, and plugins without work."""
import json
import os
import pathlib
import re
import shutil
import subprocess

import pytest

from lib import BUILD, ROOT, Agent, PlainAgent, check_contains, check_equal, process_find_children

FILES = pathlib.Path('/srv/examples')
SETTINGS = {
    'device': 'pattern = "/dev/null"',
    'discovery': f'file = "{FILES}/hosts"',
    'driver': 'enabled = true',
    'fetch': f'folder = "{FILES}"',
    'logs': f'file = "{FILES}/tasks.log"',
    'metrics': '',
    'policy': f'file = "{FILES}/freeze"',
    'secrets': f'file = "{FILES}/secrets"',
    'storage': f'path = "{FILES}"',
}
JOB = """
job "user" {
  group "g" {
    network {
      port "http" {}
    }
    task "t" {
      driver = "template"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $WORD $(cat local/artifact); exec sleep 600"]
      }
      artifact {
        source = "share://artifact"
      }
      secret "db" {
        provider = "template"
        path     = "db"
      }
      env {
        WORD = "${secret.db.value}"
      }
      service {
        provider = "template"
        name     = "registered"
        port     = "http"
      }
      resources {
        device "serial" {}
      }
    }
  }
}
"""
VOLUME = """
id        = "created"
name      = "created"
type      = "csi"
plugin_id = "template"
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
"""
SMALL_JOB = 'job "small" {\ngroup "g" {\ntask "t" {\ndriver = "raw_exec"\nconfig {\ncommand = "/bin/sh"\n' \
            'args = ["-c", "echo started; exec sleep 600"]\n}\n}\n}\n}\n'


def plugin_states(agent):
    return {f'{plugin["Kind"]}-{plugin["Name"]}': (plugin['State'], plugin['Health'])
            for plugin in json.loads(agent.cli('plugin', 'status', '-type=agent', '-json'))}


def test_new_plugins_are_usable_after_a_reload():
    """The examples of the SDK are added one at a time, because any new registration of the node can hide an outdated list."""
    agent = Agent(config='server {\n  csi_controller_node_pools = ["default"]\n}\n').start()
    FILES.mkdir()
    shutil.chown(FILES, 'nomad')
    (FILES / 'secrets').write_text('db=hidden\n')
    (FILES / 'artifact').write_text('downloaded\n')
    node = f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}'
    for kind, settings in SETTINGS.items():
        subprocess.run(['cc', '-shared', '-fPIC', '-I', ROOT / 'include', ROOT / 'sdk' / f'template-{kind}/template.c',
                        '-o', agent.etc / f'plugins/{kind}-template.so'], check=True)
        agent.config.write_text(agent.config.read_text() + f'plugin "{kind}-template" {{\nconfig {{\n{settings}\n}}\n}}\n')
        agent.put('/v1/agent/reload')
        agent.until(lambda kind=kind: plugin_states(agent)[f'{kind}-template'] == ('running', 'healthy'), f'the {kind} plugin')
        if kind in ('discovery', 'secrets'):
            agent.until(lambda kind=kind: f'plugins.{kind}.template.version' in agent.get(node)['Attributes'], f'an attribute for {kind}')

    agent.until(lambda: agent.get('/v1/plugin/csi/template')['ControllersHealthy'], 'the storage plugin')
    agent.cli('volume', 'create', agent.job_file(VOLUME))
    assert (FILES / 'created').is_dir()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    agent.until(lambda: 'hidden downloaded' in (FILES / 'tasks.log').read_text(), 'the output of the task in the log sink')
    agent.until(lambda: 'registered' in (FILES / 'hosts').read_text(), 'the service in the catalog')
    agent.until(lambda: 'nomad' in agent.get('/v1/metrics?format=template'), 'metrics in the new format')
    (FILES / 'freeze').write_text('frozen today\n')
    check_contains(agent.cli('job', 'run', '-detach', agent.job_file(SMALL_JOB), code=1), 'frozen today')

    (agent.etc / 'plugins/secrets-template.so').unlink()
    agent.put('/v1/agent/reload')
    agent.until(lambda: 'plugins.secrets.template.version' not in agent.get(node)['Attributes'], 'a node without the removed plugin')
    check_contains(agent.cli('plugin', 'status', '-type=agent'), 'the plugin file was removed')


@pytest.mark.full
def test_plugin_adds_a_template_function():
    """A task waits for the plugin, and restarts when the result changes. The argument cannot select another namespace."""
    def submit(name, text):
        template = f'template {{\ndestination = "local/out"\nsplay = "0s"\ndata = "{text}"\n}}\n'
        job = SMALL_JOB.replace('small', name).replace('echo started', 'cat local/out').replace('config {', template + 'config {')
        agent.cli('job', 'run', '-detach', agent.job_file(job))

    def wait_for_event(job, text):
        agent.until(lambda: text in json.dumps(agent.get(f'/v1/job/{job}/allocations')), f'the event "{text}"')

    def set_color(color):
        (flags / 'new').write_text(json.dumps({'color': color}))
        (flags / 'new').rename(flags / 'a?template_namespace=b')

    agent = Agent().start()
    flags = pathlib.Path('/srv/flags/default')
    flags.mkdir(parents=True)
    set_color('green')
    submit('reader', '{{ with plugin_flag `a?template_namespace=b` | parseJSON }}{{ .color }}{{ end }}')
    wait_for_event('reader', 'no plugin of this node declares this function')

    subprocess.run(['cc', '-shared', '-fPIC', '-I', ROOT / 'include', ROOT / 'tests/plugins/src/function.c',
                    '-o', agent.etc / 'plugins/discovery-flags.so'], check=True)
    agent.put('/v1/agent/reload')
    alloc = agent.wait_for_alloc('reader')['ID']
    agent.wait_for_log(alloc, 'green')
    set_color('blue')
    submit('early', '{{ plugin_flag `late` }}')
    submit('long', '{{ plugin_flag (sprig_repeat 2000 `x`) }}')
    wait_for_event('long', 'exceed 1024 bytes')
    wait_for_event('early', 'Missing: plugin_flag(late)')
    (flags / 'late').write_text('arrived')
    agent.wait_for_log(alloc, 'greenblue')
    agent.wait_for_log(agent.wait_for_alloc('early')['ID'], 'arrived')
    wait_for_event('early', 'has the data that it waited for')


def test_agent_without_plugins_schedules():
    agent = Agent()
    folder = pathlib.Path('/usr/lib/nomad/plugins')
    shutil.copy(folder / 'driver-raw_exec.so', agent.dir)
    subprocess.run(['mount', '-t', 'tmpfs', '-o', 'mode=755', 'none', folder], check=True)
    agent.start()
    check_equal(plugin_states(agent), {})
    agent.cli('job', 'run', '-detach', agent.job_file(SMALL_JOB))
    agent.until(lambda: 'missing drivers' in json.dumps(agent.get('/v1/job/small/evaluations')), 'the decision of the scheduler')

    agent.install_plugin(agent.dir / 'driver-raw_exec.so')
    agent.put('/v1/agent/reload')
    agent.wait_for_log(agent.wait_for_alloc('small')['ID'], 'started')


def test_driver_without_facts_does_not_escape_hardening():
    agent = Agent()
    folder = pathlib.Path('/usr/lib/nomad/plugins')
    code = (folder / 'driver-exec.so').read_bytes()
    subprocess.run(['mount', '-t', 'tmpfs', '-o', 'mode=755', 'none', folder], check=True)
    (folder / 'driver-exec.so').write_bytes(code.replace(b'hardening', b'forgotten'))
    agent.start()
    agent.until(lambda: plugin_states(agent)['driver-exec'][0] == 'disabled', 'a disabled driver')
    check_contains(str(agent.get('/v1/agent/plugins')), 'install a newer driver')


def test_refused_copy_does_not_remove_hardening():
    """The settings follow the facts of an older copy, although the agent runs the driver of the package."""
    agent = Agent()
    code = pathlib.Path('/usr/lib/nomad/plugins/driver-docker.so').read_bytes()
    (agent.etc / 'plugins/driver-docker.so').write_bytes(code.replace(b'hardening', b'forgotten'))
    (agent.etc / 'plugins' / 'docker.cfg').write_text('invalid {')
    agent.start()
    agent.until(lambda: 'install a newer driver' in str(agent.get('/v1/agent/plugins')), 'a disabled driver')


def test_reload_keeps_hardening():
    """The client's options need a restart, so a reload neither frees nor disables a driver."""
    agent = Agent().start()
    agent.config.write_text('client {\n options {\n "driver.hardened" = "false"\n}\n}\n')
    agent.put('/v1/agent/reload')
    check_contains(agent.tail(), 'client.options')
    job = 'job "j" {\n task "t" {\n driver = "exec"\n config {\n command = "/bin/grep"\n args = ["CapBnd", "/proc/self/status"]\n}\n}\n type = "batch"\n}'
    agent.cli('job', 'run', '-detach', agent.job_file(job))
    check_contains(agent.wait_for_log(agent.wait_for_alloc('j', 'complete')['ID'], 'CapBnd'), '0000000000000400')  # net_bind_service


def test_status_shows_all_kinds_on_a_terminal():
    agent = Agent().start()

    def read_terminal():
        return subprocess.run(['script', '-qec', f'{agent.bin} plugin status -verbose', '/dev/null'], env=os.environ | agent.cli_env,
                              stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True).stdout

    agent.until(lambda: re.search(r'driver +raw_exec .* healthy', read_terminal()), 'the health of a driver')
    kinds = {folder.name.removeprefix('template-') for folder in ROOT.glob('sdk/template-*')}
    check_equal(kinds - set(re.findall(r'^\w+', read_terminal(), re.M)), set())
    check_equal(agent.cli('plugin', 'status'), 'Container Storage Interface\nNo CSI plugins\n')


def test_idle_agent_has_few_processes():
    agent = Agent().start()
    launcher, = process_find_children(agent.proc.pid, 'nomad-launcher')
    agent.until(lambda: plugin_states(agent)['driver-raw_exec'] == ('idle', 'healthy'), 'an idle driver')
    agent.until(lambda: not process_find_children(launcher, 'nomad-plugin-worker'), 'the end of all workers')
    agent.cli('job', 'run', '-detach', agent.job_file(SMALL_JOB))
    agent.wait_for_log(agent.wait_for_alloc('small')['ID'], 'started')
    check_equal(plugin_states(agent)['driver-raw_exec'], ('running', 'healthy'))


def test_idle_dev_agent_is_small():
    """Only the agent and its launcher remain."""
    agent = PlainAgent(BUILD).start()
    agent.until(lambda: plugin_states(agent)['discovery-consul'] == ('idle', 'undetected'), 'an idle catalog')
    agent.until(lambda: not agent.plugin_workers(), 'the end of all workers')
    launcher, = process_find_children(agent.proc.pid, '')
    agent.until(lambda: not process_find_children(launcher, ''), 'no further process')
    # The rest of the PSS is code, whose size depends on the page cache and on other processes.
    texts = [pathlib.Path(f'/proc/{pid}/smaps_rollup').read_text() for pid in (agent.proc.pid, launcher)]
    assert sum(int(re.search(r'Pss_Anon:\s+(\d+)', text)[1]) for text in texts) <= 10 * 1024, texts
