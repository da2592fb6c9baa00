# SPDX-License-Identifier: Apache-2.0
"""Drivers run with the rights of the agent's user. They must not fail, or skip a check, where a task has more rights than this user."""
import contextlib
import functools
import http.server
import json
import os
import pathlib
import shutil
import socket
import tarfile
import threading

import pytest

from lib import BUILD, Agent, Unavailable, check_contains, fail_unless, launcher_allow
from lib.engine import Engine
from lib.installed import USER
from lib.network import CLIENT_CONFIG, ethernet_create
from test_hostile_paths import engine_start

ONCE = 'restart {\n attempts = 0\n mode = "fail"\n}\nreschedule {\n attempts = 0\n unlimited = false\n}\n'
IMAGE = 'image = "busybox:1"'


class EngineOfMachine(Engine):
    """dockerd in the PID namespace of the agent, which then sees the processes of containers."""

    def namespace_command(self, *args):
        return list(args)


def task_text(name, driver, script, config='', settings=''):
    return f'task "{name}" {{\n driver = "{driver}"\n {settings}\n config {{\n {config}\n command = "/bin/sh"\n args = ["-c", {json.dumps(script)}]\n}}\n}}\n'


def job_submit(agent, name, *parts):
    agent.cli('job', 'run', '-detach', agent.job_file(f'job "{name}" {{\n group "g" {{\n{ONCE}{"".join(parts)}}}\n}}\n'))


def failure_read(agent, job):
    return ' '.join(event['DisplayMessage'] for event in agent.wait_for_alloc(job, 'failed')['TaskStates']['t']['Events'])


def test_link_in_closed_folder_is_not_mounted():
    """A task hides a link to the node in a folder that the agent cannot enter. The folder itself can be mounted."""
    Engine().start().create_image('busybox:1')
    agent = Agent().start()
    prepare = task_text('prepare', 'exec', 'mkdir -m 700 /alloc/closed; ln -s /etc /alloc/closed/link', settings='lifecycle {\n hook = "prestart"\n}')
    job_submit(agent, 'escape', prepare, task_text('t', 'docker', 'touch /host/written', IMAGE + '\n volumes = ["../alloc/closed/link:/host"]'))
    job_submit(agent, 'honest', prepare, task_text('t', 'docker', 'ls /data; sleep 600', IMAGE + '\n volumes = ["../alloc/closed:/data"]'))
    check_contains(failure_read(agent, 'escape'), 'leads out of the folder')
    fail_unless(not pathlib.Path('/etc/written').exists(), 'the container has written to the node')
    agent.wait_for_log(agent.wait_for_alloc('honest')['ID'], 'link', '-task', 't')


def test_artifact_cannot_replace_mounted_folder():
    """An archive has a link named `local`. The Engine would follow it, and the task can change the target of the link."""
    Engine().start().create_image('busybox:1')
    agent = Agent().start()
    with tarfile.open(agent.dir / 'link.tar.gz', 'w:gz') as archive:
        link = tarfile.TarInfo('local')
        link.type, link.linkname = tarfile.SYMTYPE, 'secrets/x'
        archive.addfile(link)
    site = http.server.ThreadingHTTPServer(('127.0.0.1', 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=agent.dir))
    threading.Thread(target=site.serve_forever, daemon=True).start()
    job_submit(agent, 'link', task_text('t', 'docker', 'sleep 600', IMAGE,
                                        f'artifact {{\n source = "http://127.0.0.1:{site.server_port}/link.tar.gz"\n destination = "."\n}}'))
    check_contains(failure_read(agent, 'link'), 'Is a directory')
    fail_unless(not (agent.data / 'alloc' / agent.allocs('link')[0]['ID'] / 't/local').is_symlink(), 'local/ is a link')


def test_abandoned_command_in_container_ends():
    """A command of root in a container is killed when its caller disappears."""
    def command_is_running():
        return 'sleep 12345' in engine.run_client('top', f't-{alloc}')

    engine = EngineOfMachine().start()
    engine.create_image('busybox:1')
    agent = Agent().start()
    job_submit(agent, 'box', task_text('t', 'docker', 'sleep 600', IMAGE))
    alloc = agent.wait_for_alloc('box')['ID']
    caller = agent.cli_start('alloc', 'exec', '-t=false', alloc, 'sleep', '12345')
    agent.until(command_is_running, 'the start of the command')
    caller.kill()
    agent.until(lambda: not command_is_running(), 'the end of the command')


def test_proxy_of_mesh_gets_name_servers():
    """The driver writes resolv.conf also into the folder of a proxy, which other users must not change."""
    ethernet_create()
    agent = Agent(config=CLIENT_CONFIG).start()
    job_submit(agent, 'api', 'network {\n mode = "bridge"\n dns {\n servers = ["10.0.0.53"]\n}\n}\n',
               'service {\n name = "api"\n provider = "nomad"\n port = "9001"\n connect {\n sidecar_service {}\n}\n}\n',
               task_text('t', 'exec', 'sleep 600'))
    alloc = agent.until(lambda: next(a for a in agent.allocs('api') if a['TaskStates']['connect-proxy-api']['State'] == 'running'), 'the proxy')
    folder = agent.data / 'alloc' / alloc['ID'] / 'connect-proxy-api'
    check_contains((folder / 'resolv.conf').read_text(), 'nameserver 10.0.0.53')
    fail_unless(not folder.stat().st_mode & 0o022, 'other users can change the folder of the proxy')


def monitor_answers(task_folder):
    with contextlib.chdir(task_folder), socket.socket(socket.AF_UNIX) as monitor:  # The whole path is too long for a socket.
        monitor.connect('qm.sock')
        return monitor.recv(1)


@pytest.mark.parametrize('is_recovered', [False, True])
def test_power_button_of_other_user(is_recovered):
    """Only its own user can connect to the monitor of QEMU, so the launcher connects the driver for `graceful_shutdown`."""
    event = 'qemu_system_powerdown_request'
    launcher_allow(programs=shutil.which('qemu-system-x86_64'))
    agent = Agent(config='plugin "qemu" {\n config {\n args_allowlist = ["-S", "-trace"]\n}\n}').start()
    job_submit(agent, 'guest', 'task "t" {\n driver = "qemu"\n user = "nobody"\n kill_timeout = "1s"\n',
               'template {\n data = "disk"\n destination = "local/disk"\n perms = "666"\n}\n',
               'template {\n data = "ON=true"\n destination = "local/env"\n env = true\n}\n',
               f'config {{\n image_path = "local/disk"\n graceful_shutdown = "${{ON}}"\n args = ["-S", "-trace", "{event}"]\n}}\n}}\n')
    alloc = agent.wait_for_alloc('guest')['ID']
    agent.until(lambda: monitor_answers(agent.data / 'alloc' / alloc / 't'), 'the monitor')
    if is_recovered:
        agent.stop()
        agent.start()
    agent.cli('job', 'stop', '-detach', 'guest')
    agent.until(lambda: event in agent.cli('alloc', 'logs', '-stderr', alloc), 'the power button')


@pytest.mark.parametrize('as_root', [False, True])
def test_files_of_job_do_not_configure_qemu(as_root):
    """The loader and QEMU read files in /etc, which would bypass `args_allowlist`."""
    agent = Agent(config='plugin "qemu" {\n config {\n hardened = true\n args_allowlist = ["-S", "-snapshot", "-D"]\n}\n}')
    agent.as_root = as_root
    files = {'local/disk': 'disk', 'etc/ld.so.preload': '/local/own.so',
             'etc/qemu/qemu.conf': '[chardev "own"]\nbackend = "file"\npath = "local/mark"\n'}
    job_submit(agent.start(), 'guest', 'task "t" {\n driver = "qemu"\n kill_timeout = "1s"\n',
               *(f'template {{\n data = {json.dumps(data)}\n destination = "{path}"\n}}\n' for path, data in files.items()),
               'config {\n image_path = "local/disk"\n graceful_shutdown = true\n args = ["-S", "-snapshot", "-D", "/tmp/log"]\n}\n}\n')
    alloc = agent.wait_for_alloc('guest')['ID']
    folder = agent.data / 'alloc' / alloc / 't'
    agent.until(lambda: monitor_answers(folder), 'the monitor')
    assert ((folder / 'local/mark').exists(), 'own.so' in agent.cli('alloc', 'logs', '-stderr', alloc)) == (False, False)


@pytest.mark.parametrize('driver', ['docker', 'podman'])
def test_recovered_terminal_has_logs(driver):
    """The variables of templates are unknown during a recovery."""
    engine_start(driver)
    agent = Agent(config='plugin "podman" {\n config {\n allow_privileged = true\n}\n}').start()
    job_submit(agent, 'shell', task_text('t', driver, 'echo first; until [ -e /alloc/go ]; do sleep 1; done; echo second; sleep 3600',
                                         'image = "localhost/busybox:1"\n network_mode = "none"\n tty = "${ON}"',
                                         'template {\n data = "ON=true"\n destination = "local/env"\n env = true\n}'))
    alloc = agent.wait_for_alloc('shell')['ID']
    agent.wait_for_log(alloc, 'first')
    agent.stop()
    agent.start()
    (agent.data / 'alloc' / alloc / 'alloc/go').touch()
    agent.wait_for_log(alloc, 'second')
    assert agent.cli('alloc', 'logs', alloc).split() == ['first', 'second']


@pytest.mark.exclusive('cores')
@pytest.mark.parametrize('option', ['cpuset_cpus', 'network_mode'])
def test_recovered_option_stays_empty(option):
    """The driver continues to choose the processors of the container, and removes the container that holds its network."""
    if os.cpu_count() < 2:
        raise Unavailable('this machine has only one processor')
    engine = Engine().start()
    engine.create_image('busybox:1')
    agent = Agent().start()
    job_submit(agent, 'shell', 'network {\n mode = "bridge"\n}\n',
               task_text('t', 'docker', 'sleep 3600', f'{IMAGE}\n {option} = "${{EMPTY}}"',
                         'kill_timeout = "1s"\n template {\n data = "EMPTY="\n destination = "local/env"\n env = true\n}'))
    container = 't-' + agent.wait_for_alloc('shell')['ID']
    agent.stop()
    engine.run_client('update', '--cpuset-cpus=0', container)
    agent.start()
    agent.until(lambda: engine.run_client('inspect', '-f', '{{.HostConfig.CpusetCpus}}', container) != '0', 'all processors')
    agent.cli('job', 'stop', '-detach', 'shell')
    agent.until(lambda: not engine.run_client('ps', '-q'), 'the end of both containers')


def test_plugins_of_other_users_are_not_loaded():
    agent = Agent()
    folder = agent.etc / 'plugins'
    for name, owner, group, mode in ('foreign', 'nobody', 'root', 0o755), ('shared', 'root', 'nogroup', 0o775), ('mock', USER, USER, 0o775):
        path = shutil.copy(BUILD / 'tests/plugins/driver-mock.so', folder / f'driver-{name}.so')
        shutil.chown(path, owner, group)
        path.chmod(mode)
    (folder / 'mock_driver.cfg').touch()
    shutil.chown(folder / 'mock_driver.cfg', 'nobody')
    agent.start()
    for reason in "foreign.so' belongs to user 65534", "shared.so' is writable by group 65534", "'mock_driver.cfg' must be a regular file that belongs to":
        agent.until(lambda: reason in agent.log.read_text(), reason)
