# SPDX-License-Identifier: Apache-2.0
"""A task that holds the kernel's locks of its folders delays neither its agent nor other jobs.

A task needs many busy processes for this. The test gets the same effect from a page that never arrives.
"""
import concurrent.futures
import contextlib
import ctypes
import fcntl
import glob
import mmap
import os
import pathlib
import platform
import signal
import struct
import subprocess
import threading

import pytest
from lib import process_find_children, wait_until
from lib.hostile import agent_create, job_events, job_submit, shell
from test_packaged_files import processes_named

USERFAULTFD, GETDENTS64 = {'x86_64': (323, 217), 'aarch64': (282, 61)}[platform.machine()]
UFFDIO_API, UFFDIO_REGISTER = 0xc018aa3f, 0xc020aa00
FOLDERS = '.', 'alloc', 'alloc/logs', 'alloc/data', 't', 't/local', 't/secrets', 't/private'
libc = ctypes.CDLL(None, use_errno=True)

TEMPLATES = '''
template {
  data = "{{ with nomadVar \\"nomad/jobs/locker\\" }}{{ .value }}{{ end }}"
  destination = "secrets/written"
  change_mode = "noop"
  wait {
    min = "1ms"
    max = "1ms"
  }
}'''
READING_TEMPLATE = '''
template {
  data = "{{ with nomadVar \\"nomad/jobs/locker\\" }}{{ if ne .value.Value \\"0\\" }}{{ file \\"local/unknown\\" }}{{ end }}{{ end }}"
  destination = "secrets/written"
  change_mode = "noop"
  wait {
    min = "1ms"
    max = "1ms"
  }
}'''


def thread_waits_in_kernel(folder):
    with contextlib.suppress(OSError):
        return pathlib.Path(folder, 'stat').read_text().rpartition(') ')[2][0] == 'D'


def process_wait_for_lock(name, count=1):
    wait_until(lambda: count <= sum(bool(thread_waits_in_kernel(thread)) for pid in processes_named(name)
                                    for thread in glob.glob(f'/proc/{pid}/task/*')), f'a thread of {name} that waits for the lock')


@contextlib.contextmanager
def folders_locked(top, names=FOLDERS, admits_readers=False):
    """A listing holds the shared lock of each folder, and a waiting mkdir() keeps all further readers out."""
    faults = libc.syscall(USERFAULTFD, os.O_CLOEXEC)
    page = mmap.mmap(-1, mmap.PAGESIZE, mmap.MAP_PRIVATE)
    address = ctypes.addressof(ctypes.c_char.from_buffer(page))
    fcntl.ioctl(faults, UFFDIO_API, struct.pack('3Q', 0xaa, 0, 0))
    fcntl.ioctl(faults, UFFDIO_REGISTER, struct.pack('4Q', address, mmap.PAGESIZE, 1, 0))
    threads = []
    try:
        for folder in [os.open(top / name, os.O_RDONLY) for name in names]:
            threads.append(threading.Thread(target=libc.syscall, args=(GETDENTS64, folder, ctypes.c_void_p(address), mmap.PAGESIZE)))
            threads[-1].start()
            os.read(faults, 32)
            if admits_readers:
                continue
            threads.append(threading.Thread(target=os.mkdir, args=(f'new{len(threads)}',), kwargs={'dir_fd': folder}))
            threads[-1].start()
            wait_until(lambda: thread_waits_in_kernel(f'/proc/self/task/{threads[-1].native_id}'), 'the wait for the lock')
        yield
    finally:
        os.close(faults)
        for thread in threads:
            thread.join()


def variable_set(agent, value):
    agent.put('/v1/var/nomad/jobs/locker', {'Items': {'value': value}})


def locker_start(agent, templates, group=''):
    """Returns the ID and the folder of the allocation."""
    variable_set(agent, '0')
    script = 'echo read >/local/input; chmod 700 /alloc/data; echo started; exec sleep 600'
    job_submit(agent, 'locker', shell(script), kind='service', group=group,
               task=f'kill_timeout = "1s"\nrestart {{\n attempts = 5\n delay = "0s"\n}}\n{templates}')
    alloc = agent.wait_for_alloc('locker')['ID']
    agent.wait_for_log(alloc, 'started')
    return alloc, agent.data / 'alloc' / alloc


def check_other_job_works(agent):
    template = 'template {\n data = "{{ file \\"secrets/.nomad-mount\\" }}rendered"\n destination = "local/text"\n}'
    job_submit(agent, 'other', shell('cat /local/text; echo private >/local/own; chmod 600 /local/own'), task=template)
    alloc = agent.wait_for_alloc('other', 'complete')['ID']
    agent.wait_for_log(alloc, 'rendered')
    assert agent.cli('alloc', 'fs', alloc, 't/local/own').strip() == 'private'


@pytest.mark.parametrize('as_root', [False, True])
def test_locked_folders_delay_only_their_allocation(as_root):
    agent = agent_create(as_root).start()
    alloc, folder = locker_start(agent, TEMPLATES)
    requests = [('fs', alloc, 'alloc/data'), ('fs', alloc, 't/local'), ('logs', alloc)]
    with concurrent.futures.ThreadPoolExecutor(len(requests)) as pool:
        with folders_locked(folder):
            variable_set(agent, '1')
            process_wait_for_lock('nomad-launcher')
            answers = [pool.submit(agent.cli, 'alloc', *request) for request in requests]
            check_other_job_works(agent)
            assert not any(answer.done() for answer in answers)
            assert (folder / 't/secrets/written').read_text() == '0'
        assert 'input' in answers[1].result() and 'started' in answers[2].result()
    agent.until(lambda: (folder / 't/secrets/written').read_text() == '1', 'the new text')


def test_template_that_reads_a_locked_folder_delays_no_other_template():
    agent = agent_create(as_root=False).start()
    alloc, folder = locker_start(agent, READING_TEMPLATE)
    with folders_locked(folder, ['t/local']):
        variable_set(agent, '1')
        process_wait_for_lock(pathlib.Path(f'/proc/{agent.proc.pid}/comm').read_text().strip())
        check_other_job_works(agent)
        assert agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Events'][-1]['Type'] == 'Started'
    agent.wait_for_alloc('locker', 'failed')  # The round is repeated, and finds no file.


def test_agent_starts_while_folders_are_locked():
    agent = agent_create(as_root=False).start()
    alloc, folder = locker_start(agent, TEMPLATES)
    agent.stop()
    with folders_locked(folder):
        check_other_job_works(agent.start())
    variable_set(agent, '1')
    agent.until(lambda: (folder / 't/secrets/written').read_text() == '1', 'the new text')
    assert agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Restarts'] == 0


def test_start_that_waits_for_a_lock_does_not_block_the_next_agent():
    agent = agent_create(as_root=False).start()
    alloc, folder = locker_start(agent, '')
    with folders_locked(folder, ['alloc/logs']):
        for pid in processes_named('sleep'):
            os.kill(pid, signal.SIGKILL)
        process_wait_for_lock('nomad-executor')
        agent.stop()
        check_other_job_works(agent.start())
    agent.until(lambda: agent.cli('alloc', 'logs', alloc).count('started') == 2, 'the second start')
    agent.until(lambda: len(processes_named('sleep')) == 1, 'one process')


@pytest.mark.full
def test_locked_folders_do_not_stop_the_garbage_collection():
    agent = agent_create(as_root=False, config='client {\n gc_max_allocs = 3\n gc_interval = "1s"\n}\n').start()

    def job_run(name):
        job_submit(agent, name, shell('true'))
        return agent.wait_for_alloc(name, 'complete')['ID']

    with folders_locked(agent.data / 'alloc', [f'{job_run(name)}/alloc/data' for name in 'ab']):
        third, *_ = map(job_run, 'cdefg')
        agent.until(lambda: not (agent.data / 'alloc' / third).exists(), 'the removal of a folder without a lock')


def test_write_is_repeated_if_its_process_is_killed():
    agent = agent_create(as_root=True).start()
    alloc, folder = locker_start(agent, TEMPLATES)
    with folders_locked(folder, ['t/secrets']):
        variable_set(agent, '1')
        launcher, = process_find_children(agent.proc.pid, 'nomad-launcher')
        writer = wait_until(lambda: [pid for pid in process_find_children(launcher, 'nomad-launcher')
                                     if thread_waits_in_kernel(f'/proc/{pid}')], 'the process of the write')[0]
        os.kill(writer, signal.SIGKILL)
    agent.until(lambda: (folder / 't/secrets/written').read_text() == '1', 'the new text')
    assert agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Events'][-1]['Type'] == 'Started'


def test_repeated_removal_does_not_lock_the_folder_of_all_allocations():
    """The first removal survives its launcher, and holds the lock of the allocation's folder."""
    agent = agent_create(as_root=False).start()
    job_submit(agent, 'ended', shell('true'))
    folder = agent.data / 'alloc' / agent.wait_for_alloc('ended', 'complete')['ID']
    agent.until(lambda: not (folder / 't/private').exists(), 'the removal of the secrets')
    with folders_locked(folder, ['alloc']):
        agent.cli('job', 'stop', '-purge', '-detach', 'ended')
        agent.cli('system', 'gc')
        process_wait_for_lock('nomad-launcher')
        agent.kill()
        agent.start()
        process_wait_for_lock('nomad-launcher', count=2)
        check_other_job_works(agent)
        assert folder.exists()
    agent.until(lambda: not folder.exists(), 'the removal')


def volume_create(agent, name, **members):
    volume = agent.put('/v1/volume/host/create', {'Volume': {'Name': name, 'PluginID': 'mkdir', **members}})['Volume']
    agent.until(lambda: agent.get(f'/v1/volume/host/{volume["ID"]}')['State'] == 'ready', f'the volume {name}')
    return volume['ID'], pathlib.Path(volume['HostPath'])


@pytest.mark.parametrize('volumes_dir', ['alloc/host_volumes', 'volumes'])
def test_deletion_of_a_locked_volume_delays_no_other_volume(volumes_dir):
    agent = agent_create(False, 'client {\n host_volumes_dir = "/var/lib/nomad/volumes"\n}' * (volumes_dir == 'volumes')).start()
    locked, folder = volume_create(agent, 'locked')
    with concurrent.futures.ThreadPoolExecutor() as pool, folders_locked(folder, ['.'], admits_readers=True):
        deletion = pool.submit(agent.call, 'DELETE', f'/v1/volume/host/{locked}')
        process_wait_for_lock('nomad-launcher')
        other, _ = pool.submit(volume_create, agent, 'other').result(timeout=60)
        assert not deletion.done()
        agent.kill()
        check_other_job_works(agent.start())
        agent.cli('volume', 'delete', '-type', 'host', other)
    agent.cli('volume', 'delete', '-type', 'host', locked)
    assert os.listdir(agent.data / volumes_dir) == []


def test_volume_keeps_its_folder_when_the_client_becomes_hardened():
    agent = agent_create(False, 'client {\n options = { "driver.hardened" = "false" }\n}').start()
    volume, folder = volume_create(agent, 'old')
    assert folder == agent.data / 'alloc/host_volumes' / volume
    agent.stop()
    agent.config.write_text(agent.config.read_text().replace('"false"', '"true"'))
    agent.start()
    assert volume_create(agent, 'old', ID=volume) == (volume, folder)
    new, new_folder = volume_create(agent, 'new')
    assert new_folder == folder.parent / new / 'data'
    agent.cli('volume', 'delete', '-type', 'host', volume)
    assert os.listdir(folder.parent) == [new]


def test_blocked_write_does_not_keep_the_disk_space_of_an_ended_allocation():
    """The node has space for one such disk."""
    state_dir = pathlib.Path('/var/lib/nomad-launcher')
    state_dir.mkdir(exist_ok=True)
    subprocess.run(['mount', '-t', 'tmpfs', '-o', 'size=200m,mode=711', 'small', state_dir], check=True)
    agent = agent_create(as_root=False).start()
    disk = 'ephemeral_disk {\n size = 120\n enforce = true\n}'
    _, folder = locker_start(agent, TEMPLATES.replace('secrets/', 'local/'), disk)
    with folders_locked(folder, ['t/local']):
        variable_set(agent, '1')
        process_wait_for_lock('nomad-launcher')
        agent.cli('job', 'stop', '-detach', 'locker')
        agent.wait_for_alloc('locker', 'complete')
        job_submit(agent, 'other', shell('true'), group=disk)
        agent.wait_for_alloc('other', 'complete')
        assert 'can lose writes' not in job_events(agent, 'other')
