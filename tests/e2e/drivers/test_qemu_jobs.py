# SPDX-License-Identifier: Apache-2.0
"""Tasks of the driver qemu: a guest boots, serves a page, continues while the agent restarts, and shuts down when its power
button is pressed."""
import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import urllib.request

import pytest

from lib import Agent, check_equal, guest, launcher_allow, process_find_children

AGENT = '''
plugin "qemu" {
  config {
    image_paths = ["%(dir)s/images"]
  }
}
'''

JOB = '''
job "%(name)s" {
  group "g" {
    network {
      %(network)s
    }
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "vm" {
      driver       = "qemu"
      kill_timeout = "60s"
      config {
        image_path        = "%(image)s"
        drive_interface   = "virtio"
        accelerator       = "%(accelerator)s"
        graceful_shutdown = true
        guest_agent       = true
        args = ["-kernel", "%(images)s/kernel", "-initrd", "%(images)s/initrd", "-no-reboot",
                "-append", "console=ttyS0 quiet panic=-1"]
        port_map {
          web = 80
        }
      }
      resources {
        cpu    = 500
        memory = 192
      }
    }
  }
}'''


def agent_start():
    agent = Agent()
    agent.images = agent.dir / 'images'
    agent.images.mkdir()
    guest.guest_create(agent.images)
    launcher_allow(writable=agent.images)
    agent.config.write_text(AGENT % {'dir': agent.dir})
    return agent.start()


def job_submit(agent, name, image=None, accelerator='tcg', network='port "web" {}'):
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {
        'network': network,
        'name': name, 'images': agent.images, 'image': image or agent.images / 'disk.img', 'accelerator': accelerator}))


def node_attributes(agent):
    """Returns the attributes of the node when they include those of the driver."""
    def read_attributes():
        attributes = agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Attributes']
        return 'driver.qemu.version' in attributes and attributes
    return agent.until(read_attributes, 'the attributes of the driver')


def task_state(agent, name):
    """Returns the state of the job's task. It is empty until the node has reported it."""
    return (agent.allocs(name)[0]['TaskStates'] or {}).get('vm', {'State': '', 'Events': []})


def task_output(agent, alloc):
    return agent.cli('alloc', 'logs', alloc, 'vm')


def alloc_get_page(agent, alloc):
    port = agent.get(f'/v1/allocation/{alloc}')['AllocatedResources']['Shared']['Ports'][0]
    with urllib.request.urlopen(f'http://{port["HostIP"]}:{port["Value"]}/', timeout=10) as res:
        return res.read().decode()


def guest_agent_request(agent, alloc):
    folder = os.open(agent.data / 'alloc' / alloc / 'vm', os.O_PATH)
    try:
        with socket.socket(socket.AF_UNIX) as s:
            s.settimeout(20)
            s.connect(f'/proc/self/fd/{folder}/qa.sock')  # The path itself can be too long for a socket.
            s.sendall(b'us\n')
            return s.makefile().readline()
    finally:
        os.close(folder)


def kill_agent_processes(agent):
    """Kills the agent, its launcher and its plugins at once."""
    launcher = process_find_children(agent.proc.pid, 'nomad-launcher')
    pids = [agent.proc.pid, *launcher, *process_find_children(launcher[0], 'nomad-plugin-worker')]
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):  # It can end with its parent.
            os.kill(pid, signal.SIGKILL)
    agent.proc.wait()


def test_untrusted_machine_fits_into_its_reservation():
    """The guest boots, although QEMU has no memory beyond that of the task."""
    agent = agent_start()
    agent.put('/v1/namespace/team', {'Name': 'team'})
    agent.cli('job', 'run', '-detach', '-namespace=team', agent.job_file(JOB.replace('192', '256') % {
        'network': 'port "web" {}', 'name': 'guest', 'images': agent.images, 'image': agent.images / 'disk.img', 'accelerator': 'kvm:tcg'}))
    alloc = agent.until(lambda: agent.get('/v1/job/guest/allocations?namespace=team'), 'the allocation')[0]['ID']
    logs = agent.data / 'alloc' / alloc / 'alloc/logs'
    agent.until(lambda: any(b'guest: up' in path.read_bytes() for path in logs.glob('vm.stdout.0')), 'the guest has booted', timeout=150)
    groups = pathlib.Path('/sys/fs/cgroup')
    limits = [*groups.glob(f'memory/nomad*/**/{alloc}.vm/memory.limit_in_bytes'), *groups.glob(f'nomad*/**/{alloc}.vm*/memory.max')]
    check_equal([int(path.read_text()) for path in limits], [256 << 20])
    assert 'The guest has 156 MB' in str(agent.get(f'/v1/allocation/{alloc}?namespace=team')['TaskStates'])


@pytest.mark.timeout(480)
@pytest.mark.full
def test_a_guest():
    """A guest boots, and continues while the agent is killed and restarted."""
    agent = agent_start()
    version = subprocess.run(['qemu-system-x86_64', '--version'], capture_output=True, text=True).stdout.split()[3]
    check_equal(node_attributes(agent)['driver.qemu.version'], version)
    job_submit(agent, 'guest')
    alloc = agent.wait_for_alloc('guest')['ID']
    agent.until(lambda: 'guest: up' in task_output(agent, alloc), 'the guest has booted', timeout=300)
    check_equal('guest: the disk says hello from the image' in task_output(agent, alloc), True)
    agent.until(lambda: alloc_get_page(agent, alloc) == 'served by the guest\n', 'the page of the guest')
    check_equal(guest_agent_request(agent, alloc), 'the guest heard us\n')
    kill_agent_processes(agent)
    agent.start()
    agent.until(lambda: 'a running task was recovered' in agent.log.read_text(), 'the task is found again')
    agent.until(lambda: alloc_get_page(agent, alloc) == 'served by the guest\n', 'the page of the guest after the restart')
    agent.cli('job', 'stop', '-detach', 'guest')
    agent.until(lambda: task_state(agent, 'guest')['State'] == 'dead', 'the end of the task', timeout=90)
    check_equal('guest: the power button' in task_output(agent, alloc), True)
    check_equal([e['DisplayMessage'] for e in task_state(agent, 'guest')['Events'] if e['Type'] == 'Terminated'], ['Exit Code: 0'])
    agent.close()


@pytest.mark.timeout(480)
@pytest.mark.full
def test_behind_a_bridge():
    """With the network mode "bridge", the port of the node leads to the guest."""
    agent = agent_start()
    job_submit(agent, 'guest', network='mode = "bridge"\n port "web" {\n to = 8080\n }')
    alloc = agent.wait_for_alloc('guest')['ID']
    agent.until(lambda: 'guest: up' in task_output(agent, alloc), 'the guest has booted', timeout=300)
    agent.until(lambda: alloc_get_page(agent, alloc) == 'served by the guest\n', 'the page of the guest')
    agent.close()


def test_what_a_guest_may_read():
    """A guest cannot read files outside image_paths: neither by their path, nor by a link, nor as the base of an image."""
    agent = agent_start()
    (agent.dir / 'secret').write_text('secret\n')
    (agent.images / 'link').symlink_to(agent.dir / 'secret')
    subprocess.run(['qemu-img', 'create', '-q', '-f', 'qcow2', '-F', 'raw', '-b', agent.dir / 'secret',
                    agent.images / 'overlay'], check=True)
    for name, image, why in (('path', agent.dir / 'secret', 'not in the allowed paths'),
                             ('link', agent.images / 'link', 'not in the allowed paths'),
                             ('overlay', agent.images / 'overlay', 'secret\', which is not in the allowed paths')):
        job_submit(agent, name, image)
        agent.until(lambda: task_state(agent, name)['State'] == 'dead', f'{name} was refused')
        check_equal([why in e['DisplayMessage'] for e in task_state(agent, name)['Events'] if e['Type'] == 'Driver Failure'], [True])
    if 'driver.qemu.kvm' not in node_attributes(agent):
        job_submit(agent, 'kvm', accelerator='kvm')
        agent.until(lambda: task_state(agent, 'kvm')['State'] == 'dead', 'kvm was refused')
        check_equal('does not work on this node' in str(task_state(agent, 'kvm')['Events']), True)
    agent.close()
