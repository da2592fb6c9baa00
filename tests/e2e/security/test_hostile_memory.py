# SPDX-License-Identifier: Apache-2.0
"""A small artifact can need any amount of memory in processes that run outside of the limits of its task."""
import bz2
import os
import pathlib
import re
import signal
import socket
import subprocess
import tarfile

import pytest

from launcher_client import Launcher
from lib import Agent, Failure, check_equal, launcher_allow, wait_until
from lib.hostile import job_events, job_submit, shell


def process_find(agent, name):
    pids = agent.until(lambda: subprocess.run(['pgrep', '-x', name], capture_output=True, text=True).stdout.split(), f'the start of {name}')
    return pathlib.Path('/proc', pids[0])


def check_shared_limit(process):
    root = pathlib.Path('/sys/fs/cgroup')
    is_unified = (root / 'cgroup.controllers').exists()
    group = re.search(rf':{"" if is_unified else "memory"}:/(.*?)(/nomad_fetch.*)?$', (process / 'cgroup').read_text(), re.M)[1]
    limit = root / group / 'memory.max' if is_unified else root / 'memory' / group / 'memory.limit_in_bytes'
    texts = [(folder / limit.name).read_text() for folder in limit.parents if (folder / limit.name).exists()]
    assert min(int(text) for text in texts if text != 'max\n') <= max(4 << 30, os.sysconf('SC_PHYS_PAGES') * os.sysconf('SC_PAGESIZE') // 4)
    assert f':{"" if is_unified else "pids"}:/nomad_downloads' in (process / 'cgroup').read_text()
    pids_max = (root if is_unified else root / 'pids') / 'nomad_downloads/pids.max'
    assert int(pids_max.read_text()) <= int(pathlib.Path('/proc/sys/kernel/pid_max').read_text()) // 4


def endless_archive_send(server):
    """Answers one request with 100 GB of zeros, which the job does not select."""
    entry = tarfile.TarInfo('skipped')
    entry.size = 10 ** 11
    body = bz2.compress(entry.tobuf()) + bz2.compress(bytes(10 ** 7)) * 10 ** 4
    connection, _ = server.accept()
    connection.recv(65536)
    connection.sendall(b'HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s' % (len(body), body))
    return connection


@pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
def test_kernel_kills_downloads_before_tasks(as_root):
    """The service exempts the agent from the OOM killer. If these processes inherited that, the kernel would kill all tasks."""
    agent = Agent()
    agent.as_root = as_root
    agent.start()
    with socket.create_server(('127.0.0.1', 8001)), socket.create_server(('127.0.0.1', 8002)) as server:
        for name, source in ('clone', 'git::http://127.0.0.1:8001/a.git'), ('archive', 'http://127.0.0.1:8002/a.tar.bz2//other'):
            job_submit(agent, name, shell('true'), task=f'artifact {{\n source = "{source}"\n}}')
        with endless_archive_send(server):
            for name in 'git-remote-http', 'nomad-unpack':
                process = process_find(agent, name)
                agent.until(lambda: (process / 'oom_score_adj').read_text() == '1000\n', f'the score of {name}')
                check_equal(re.findall(r'Max (?:data size|address space) +\d+ +(\d+)', (process / 'limits').read_text()), [str(4 << 30)])
                check_shared_limit(process)


@pytest.mark.parametrize('limit', ['none', 'cpu.max', '../cpu.max', '../memory.max', 'addresses'])
def test_downloads_keep_limits_of_service(limit):
    """Ordinary files imitate the controllers of version 2, which the machine can lack."""
    root, real, folder = pathlib.Path('/sys/fs/cgroup'), pathlib.Path('/run/groups'), pathlib.Path('/var/lib/downloads')
    real.mkdir()
    folder.mkdir()
    subprocess.run(['mount', '--bind', root if (root / 'cgroup.controllers').exists() else root / 'unified', real], check=True)
    launcher_allow(data_dirs=str(folder))
    launcher = Launcher(folder)
    # The start of a fetch plugin creates a group with a packet filter, which plays the service.
    groups = pathlib.Path(f'/proc/{launcher.call("WORKER", "/bin/sleep", 300, v=(1, 0), argv=2)[2]}/cgroup')
    service = wait_until(lambda: re.search('0::/(.*nomad_fetch.*)', groups.read_text()), 'the group')[1] + '/no_metadata'
    (real / service / 'cgroup.procs').write_text(str(launcher.process.pid))
    subprocess.run(['mount', '-t', 'tmpfs', 'none', root], check=True)
    for name in 'cgroup.controllers', 'nomad_downloads/memory.max', 'nomad_downloads/cgroup.procs', f'{service}/cpu.max':
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text('max' if name.endswith('.max') else '')
    if limit == 'addresses':
        subprocess.run(['mount', '--bind', real / service, root / service], check=True)
    else:
        (root / service / limit).write_text('50000')
    check_equal(launcher.call('RUN', 'a', '/bin/true', argv=1)[:2], (0, ''))
    check_equal((root / 'nomad_downloads/cgroup.procs').read_text(), '0' if limit == 'none' else '')


@pytest.mark.parametrize('as_root', [False, True], ids=['packaged', 'root'])
def test_clone_stays_on_the_disk_of_its_allocation(as_root):
    """No limit applies to /tmp, which can be in memory. A killed download would leave its files there."""
    agent = Agent()
    agent.as_root = as_root
    agent.start()
    with socket.create_server(('127.0.0.1', 8001)):
        job_submit(agent, 'clone', shell('true'), task='artifact {\n source = "git::http://127.0.0.1:8001/a.git?sshkey=a2V5"\n}')
        process = process_find(agent, 'git-remote-http')
        key, = agent.data.glob('alloc/*/.*/*/nomad-git-*/key')
        alloc_id, path = str(key.relative_to(agent.data / 'alloc')).split('/', 1)
        with pytest.raises(Failure, match='prohibited'):
            agent.cli('alloc', 'fs', alloc_id, path)
        os.killpg(os.getpgid(int(process.name)), signal.SIGKILL)
        job_events(agent, 'clone')
    check_equal(list(pathlib.Path('/tmp').glob('fetch-*')), [])
    agent.until(lambda: not key.parent.exists(), 'the removal of the clone')
