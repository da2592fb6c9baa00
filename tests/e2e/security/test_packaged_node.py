# SPDX-License-Identifier: Apache-2.0
"""The packaged agent has no root privileges. Its launcher provides CNI networks, enforced disks and other privileged features of a node,
and none of them gives root to an attacker who controls the agent."""
import contextlib
import errno
import json
import os
import pathlib
import shutil
import signal
import socket
import stat
import struct
import subprocess
import urllib.request
import uuid

import pytest

from launcher_client import Launcher, encode_spec
from lib import ROOT, Agent, Unavailable, check_contains, cluster_start, launcher_allow, wait_until
from lib.hostile import agent_create
from lib.installed import LAUNCHER_CONF, STATE_DIR, USER, images_list, machine_restart
from lib.sandbox import mount

DEBIAN_PROGRAMS = pathlib.Path('/usr/lib/cni')
CONFIGS, PROGRAMS = pathlib.Path('/opt/cni/config'), pathlib.Path('/opt/cni/bin')
LEASES = pathlib.Path('/var/lib/cni/networks/lab')
LAB = [{'type': 'bridge', 'bridge': 'lab0', 'isGateway': True,
        'ipam': {'type': 'host-local', 'ranges': [[{'subnet': '10.90.0.0/24'}]], 'routes': [{'dst': '0.0.0.0/0'}]}},
       {'type': 'portmap', 'capabilities': {'portMappings': True}}]
MB = 1 << 20


def job_submit(agent, name, script, *, kind='service', group='', task='', config=''):
    agent.cli('job', 'run', '-detach', agent.job_file(f'''
job "{name}" {{
  type = "{kind}"
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    {group}
    task "t" {{
      driver = "exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {json.dumps(script)}]
        {config}
      }}
      logs {{
        max_files     = 1
        max_file_size = 1
      }}
      resources {{
        cpu    = 20
        memory = 64
      }}
      {task}
    }}
  }}
}}
'''))


def job_wait_for_failure(agent, name):
    """Returns the messages of the events of a job's failed task."""
    return ' '.join(event['DisplayMessage'] for event in agent.wait_for_alloc(name, 'failed')['TaskStates']['t']['Events'])


def job_wait_for_new_alloc(agent, name, *known):
    return agent.until(lambda: [alloc['ID'] for alloc in agent.allocs(name, 'running') if alloc['ID'] not in known], f'a new allocation of {name}')[0]


def task_wait_for_recovery(agent, alloc_id):
    """Waits until a restarted agent can run a command in the task."""
    agent.until(lambda: agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc_id, '/bin/echo', 'found'), 'the recovery of the task')


def attacker_start():
    """Returns a launcher with the package's launcher.conf, as an attacker who controls the agent can start it."""
    return Launcher('/var/lib/nomad')


def expect_refusal(answer, reason):
    code, error, _, _ = answer
    assert code < 0
    check_contains(error, reason)


def expect_success(answer):
    code, error, _, data = answer
    assert (code, error) == (0, '')
    return data.decode()


def file_create(path, text, mode=0o644, owner='root'):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    shutil.chown(path, owner)
    path.chmod(mode)
    return path


# ---- CNI networks ----
def cni_network_create(name, plugins, folder=CONFIGS):
    return file_create(folder / f'{name}.conflist', json.dumps({'cniVersion': '0.4.0', 'name': name, 'plugins': plugins}))


def cni_install():
    """Configures the network "lab" in Nomad's default folder, with the programs of Debian's package."""
    if not (DEBIAN_PROGRAMS / 'portmap').exists():
        raise Unavailable('the package containernetworking-plugins is not installed')
    CONFIGS.parent.mkdir(exist_ok=True)
    mount('cni', CONFIGS.parent, 'tmpfs', options='mode=755')
    cni_network_create('lab', LAB)


def leases_list():
    return sorted(path.name for path in LEASES.glob('10.*'))


def nat_rules():
    return subprocess.run(['iptables-save', '-t', 'nat'], check=True, capture_output=True, text=True).stdout


def web_submit(agent, name, args='', mode='cni/lab'):
    job_submit(agent, name, f'echo {name} > /local/index.html; exec busybox httpd -f -p 80 -h /local',
               group=f'network {{\nmode = "{mode}"\nport "http" {{\nto = 80\n}}\n{args}\n}}')


def web_wait(agent, name, old_address=None):
    """Waits until a job answers at its own address and at the port of the node. Returns its allocation."""
    def find_answering():
        alloc = agent.get(f'/v1/allocation/{agent.allocs(name, "running")[0]["ID"]}')
        address, port = alloc['NetworkStatus']['Address'], alloc['AllocatedResources']['Shared']['Ports'][0]
        pages = [urllib.request.urlopen(f'http://{host}/', timeout=5).read().decode() for host in (address, f'{port["HostIP"]}:{port["Value"]}')]
        return address != old_address and pages == [f'{name}\n'] * 2 and alloc
    return agent.until(find_answering, f'the page of {name}')


def test_cni_network():
    """A CNI network works without any change of the configuration, survives restarts, and leaves neither addresses nor rules."""
    cni_install()
    agent = Agent().start()
    web_submit(agent, 'web')
    alloc = web_wait(agent, 'web')
    address = alloc['NetworkStatus']['Address']
    assert leases_list() == [address]
    assert alloc['ID'] in nat_rules()

    agent.kill()
    agent.start()
    task_wait_for_recovery(agent, alloc['ID'])
    assert web_wait(agent, 'web')['NetworkStatus']['Address'] == address

    machine_restart(agent)
    new_address = web_wait(agent, 'web', address)['NetworkStatus']['Address']
    assert leases_list() == [new_address]

    agent.cli('job', 'stop', '-detach', 'web')
    agent.until(lambda: not leases_list() and not os.listdir('/run/netns'), 'the removal of the network')
    assert alloc['ID'] not in nat_rules()


def test_cni_arguments_need_permission():
    cni_install()
    agent = Agent().start()
    fixed_address = 'cni {\nargs = { IP = "10.90.0.77" }\n}'
    web_submit(agent, 'refused', fixed_address)
    check_contains(job_wait_for_failure(agent, 'refused'), "'IP' is not allowed by 'cni_args'")
    launcher_allow(cni_args='IP')
    web_submit(agent, 'allowed', fixed_address)
    assert web_wait(agent, 'allowed')['NetworkStatus']['Address'] == '10.90.0.77'


def test_update_to_refused_cni_argument_keeps_the_task():
    cni_install()
    agent = Agent().start()
    web_submit(agent, 'web')
    old = web_wait(agent, 'web')
    for name, reason in {'IP': 'is not allowed by', 'NOMAD_JOB_ID': 'cannot set the CNI argument'}.items():
        web_submit(agent, 'web', 'cni {\nargs = { %s = "10.90.0.76" }\n}' % name)
        agent.until(lambda: reason in str(agent.allocs('web')), reason)
        agent.cli('alloc', 'exec', '-i=false', old['ID'], '/bin/true')
        assert leases_list() == [old['NetworkStatus']['Address']]
    launcher_allow(cni_args='IP')
    web_submit(agent, 'web', 'cni {\nargs = { IP = "10.90.0.77" }\n}')
    job_wait_for_new_alloc(agent, 'web', old['ID'])


def test_cni_arguments_need_permission_of_root_agent():
    cni_install()
    agent = agent_create(True, 'client {\n options = { "network.args" = "MAC, IP" }\n}').start()
    web_submit(agent, 'refused', 'cni {\nargs = { IP = "10.90.0.76", GATEWAY = "10.90.0.9" }\n}')
    check_contains(job_wait_for_failure(agent, 'refused'), "'GATEWAY' is not allowed")
    assert not leases_list()
    web_submit(agent, 'allowed', 'cni {\nargs = { IP = "10.90.0.77", NOMAD_TEAM = "a" }\n}')
    assert web_wait(agent, 'allowed')['NetworkStatus']['Address'] == '10.90.0.77'


def test_job_cannot_forge_its_identity_for_cni():
    cni_install()
    agent = Agent().start()
    for job, name in ('plain', 'NOMAD_NAMESPACE'), ('hidden', 'NOMAD_JOB_ID=other'):
        web_submit(agent, job, f'cni {{\nargs = {{ "{name}" = "prod" }}\n}}')
        check_contains(job_wait_for_failure(agent, job), f"a job cannot set the CNI argument '{name}'")
    assert not leases_list()
    web_submit(agent, 'own', 'cni {\nargs = { NOMAD_TEAM = "prod" }\n}')
    web_wait(agent, 'own')


def network_plugin_install(agent, name, source, settings=''):
    subprocess.run(['cc', '-shared', '-fPIC', '-I', ROOT / 'include', ROOT / source, '-o', agent.etc / 'plugins' / f'network-{name}.so'], check=True)
    agent.config.write_text(f'plugin "{name}" {{\n{settings}\n}}\n')
    agent.put('/v1/agent/reload')


def test_network_plugin_delegates_without_root():
    cni_install()
    cni_network_create('tenant-default', LAB)
    agent = Agent().start()
    network_plugin_install(agent, 'template', 'sdk/template-network/template.c', 'config {\nprefix = "tenant-"\n}')
    web_submit(agent, 'web', mode='template/tenant')
    web_wait(agent, 'web')


def test_network_plugin_needs_permission_for_a_namespace():
    agent = Agent().start()
    network_plugin_install(agent, 'own', 'tests/plugins/src/own_network.c')
    web_submit(agent, 'refused', mode='own/lab')
    check_contains(job_wait_for_failure(agent, 'refused'), 'cannot enter the namespace')
    agent.cli('job', 'stop', '-detach', 'refused')
    agent.stop()
    launcher_allow(root_plugins='own')
    agent.start()
    web_submit(agent, 'web', mode='own/lab')
    alloc = agent.wait_for_alloc('web')['ID']
    check_contains(agent.cli('alloc', 'exec', alloc, 'cat', '/proc/net/fib_trie', '/etc/resolv.conf'), '10.7.0.2', 'nameserver 10.7.0.53')
    agent.until(lambda: agent.get(f'/v1/allocation/{alloc}')['NetworkStatus']['Address'] == '10.7.0.2', 'the address')
    agent.cli('job', 'stop', '-detach', 'web')
    agent.until(lambda: f'released {alloc}' in agent.log.read_text() and not os.listdir('/run/netns'), 'the removal of the network')
    check_contains(agent.log.read_text(), f'connected {alloc} to port 80')


def test_orphaned_network_is_removed():
    """The agent removes a network that belongs to none of its allocations."""
    cni_install()
    agent = Agent()
    (agent.data / 'data').symlink_to('.')  # The launcher gets the same folders as that of the agent.
    launcher = Launcher(agent.data)
    name = str(uuid.uuid4())
    expect_success(launcher.call('NETNS', name))
    expect_success(launcher.call('DELEGATE', name, 'lab', CONFIGS, DEBIAN_PROGRAMS))
    launcher.close()
    assert leases_list()
    agent.start()
    agent.until(lambda: not leases_list() and not os.listdir('/run/netns'), 'the removal of the network')


def test_attacker_cannot_choose_what_cni_runs():
    cni_install()
    launcher = attacker_start()
    calls, name = pathlib.Path('/run/calls'), str(uuid.uuid4())
    script = f'#!/bin/sh\n{{ env; cat; echo; }} >> {calls}\n'
    program = file_create(PROGRAMS / 'probe', script, 0o755)
    config = cni_network_create('probe', [{'type': 'probe', 'capabilities': {'portMappings': True}}])
    expect_success(launcher.call('NETNS', name))

    def connect(*more, netns=name, configs=CONFIGS, path=PROGRAMS, argv=0):
        return launcher.call('DELEGATE', netns, 'probe', configs, path, *more, argv=argv)

    # Namespaces of other programs.
    foreign = str(uuid.uuid4())
    subprocess.run(['ip', 'netns', 'add', foreign], check=True)
    for netns in foreign, '../../../proc/1/ns/net', f'{name}/../{foreign}':
        expect_refusal(connect(netns=netns), 'was not created for this agent')

    # Files of the attacker. The launcher even gives them to root.
    own = launcher.alloc / 'own'
    expect_success(launcher.call('WRITE', 'own/probe', '', v=(0o755, 0), data=script.encode()))
    expect_success(launcher.call('WRITE', 'own/probe.conflist', '', v=(0o644, 0), data=config.read_bytes()))
    for folder in own, f'{PROGRAMS}/../../..{own}', f'{CONFIGS}/../../..{own}':
        expect_refusal(connect(path=f'{PROGRAMS}:{folder}'), "not allowed by 'cni_programs'")
        expect_refusal(connect(configs=folder), "not allowed by 'cni_configs'")
    expect_success(launcher.call('MKDIR', '.', '', v=(0o755, 0)))
    shutil.chown(launcher.folder, 'root')  # A second launcher can do this, with this folder as its alloc_dir.
    launcher_allow(cni_programs=own)
    expect_refusal(connect(path=own), "must be outside of 'data_dirs'")
    moved = shutil.move(own, '/var/tmp')
    launcher_allow(cni_programs=moved)
    expect_refusal(connect(path=moved), "'/var/tmp' must belong to root")

    # Mistakes of the operator. CNI programs start each other, so the second program counts, too.
    helper = file_create(PROGRAMS / 'helper', script, 0o755)
    linked = file_create(pathlib.Path('/opt/vendor/linked'), script, 0o755)
    (PROGRAMS / 'link').symlink_to('../../vendor/linked')
    for path in program, helper, linked, linked.parent, PROGRAMS, config, CONFIGS, CONFIGS.parent:
        mode = path.stat().st_mode
        for owner, more in (USER, 0), ('root', stat.S_IWGRP), ('root', stat.S_IWOTH):
            shutil.chown(path, owner)
            path.chmod(mode | more)
            expect_refusal(connect(), f"{path.name}' must belong to root")
        path.chmod(mode)

    # Values that become the environment and the input.
    expect_refusal(connect('NOMAD_JOB_ID=a;GATEWAY=10.0.0.1', argv=1), 'not a valid CNI argument')
    expect_refusal(connect('NOMAD_JOB_ID=a', 'NOMAD_JOB_ID=b', argv=2), 'is set twice')
    expect_refusal(connect('GATEWAY=10.0.0.1', argv=1), "not allowed by 'cni_args'")
    expect_refusal(connect('127.0.0.1","x":"y 80 80'), 'not a valid port')
    for family, address in (socket.AF_INET, '127.0.0.1'), (socket.AF_INET6, '::'):
        for kind in socket.SOCK_STREAM, socket.SOCK_DGRAM:
            with socket.socket(family, kind) as service:
                service.bind((address, 22))
                if kind == socket.SOCK_STREAM:
                    service.listen()
                expect_refusal(connect('127.0.0.1 8080 80', '127.0.0.1 22 22'), 'port 22 is used by a service of the machine')
    assert not calls.exists()

    expect_success(connect('NOMAD_JOB_ID=a', '127.0.0.1 8080 80', argv=1))
    *variables, sent = calls.read_text().splitlines()
    assert dict(line.split('=', 1) for line in variables) == {
        'PATH': '/usr/sbin:/usr/bin:/sbin:/bin', 'PWD': '/', 'CNI_COMMAND': 'ADD', 'CNI_CONTAINERID': name, 'CNI_IFNAME': 'eth0',
        'CNI_NETNS': f'/var/run/netns/{name}', 'CNI_PATH': str(PROGRAMS), 'CNI_ARGS': 'IgnoreUnknown=true;NOMAD_JOB_ID=a'}
    assert json.loads(sent)['runtimeConfig'] == {'portMappings': [
        {'hostPort': 8080, 'containerPort': 80, 'protocol': protocol, 'hostIP': '127.0.0.1'} for protocol in ('tcp', 'udp')]}

    # After a restart of the machine, the name of the namespace can belong to another program.
    os.unlink(f'/run/nomad/records/networks/{name}')
    calls.unlink()
    expect_success(launcher.call('NETNS_REMOVE', name))
    assert {'CNI_COMMAND=DEL', 'CNI_NETNS='} <= set(calls.read_text().splitlines())
    assert os.path.ismount(f'/run/netns/{name}')


# ---- enforced disks ----
def disk_block(size_mb, keep='sticky'):
    return f'ephemeral_disk {{\nsize = {size_mb}\nenforce = true\n{keep} = true\n}}\n'


def mount_is_harmless(path):
    flags = os.statvfs(path).f_flag
    return os.path.ismount(path) and flags & os.ST_NOSUID and flags & os.ST_NODEV


# Each start appends a letter to two files that only the task's user can read.
COUNTS_STARTS = 'umask 077; printf x >> /alloc/data/starts; printf y >> /local/starts; echo starts=$(cat /alloc/data/starts /local/starts).; '


def test_enforced_disk():
    """A task cannot write more than the size of its disk. The data survives restarts and updates, and the image is deleted at the end."""
    agent = Agent().start()
    job_submit(agent, 'limited', COUNTS_STARTS + 'exec sleep 600', group=disk_block(20))
    first = job_wait_for_new_alloc(agent, 'limited')
    folder = agent.data / 'alloc' / first
    agent.wait_for_log(first, 'starts=xy.')
    assert mount_is_harmless(folder) and mount_is_harmless(folder / 't/secrets')
    assert [image.name for image in images_list()] == [first]

    agent.kill()
    agent.start()
    task_wait_for_recovery(agent, first)
    check_contains(agent.cli('alloc', 'exec', '-i=false', '-t=false', first, '/bin/sh', '-c',
                             'dd if=/dev/zero of=/alloc/data/big bs=1M count=30 2>&1', code=1), 'No space left on device')
    assert 12 * MB < (folder / 'alloc/data/big').stat().st_size < 20 * MB
    agent.until(lambda: 'Disk Full' in agent.cli('alloc', 'status', first), 'the event of the full disk', timeout=120)
    os.truncate(folder / 'alloc/data/big', 12 * MB)

    machine_restart(agent)
    agent.wait_for_log(first, 'starts=xxyy.')

    job_submit(agent, 'limited', COUNTS_STARTS + 'exec sleep 601', group=disk_block(10))
    check_contains(job_wait_for_failure(agent, 'limited'), 'No space left')
    job_submit(agent, 'limited', COUNTS_STARTS + 'exec sleep 602', group=disk_block(30))
    last = job_wait_for_new_alloc(agent, 'limited', first)
    agent.wait_for_log(last, 'starts=xxxyyy.')
    assert (agent.data / 'alloc' / last / 'alloc/data/big').read_bytes() == bytes(12 * MB)

    agent.cli('job', 'stop', '-detach', 'limited')
    agent.until(lambda: agent.put('/v1/client/gc') is not None and not images_list() and not folder.exists(), 'the removal of the images and the folder')


def test_enforced_disk_moves_to_another_node():
    (server,), clients = cluster_start(servers=1, clients=2)
    job_submit(server, 'moving', COUNTS_STARTS + 'exec sleep 600', group=disk_block(20, 'migrate'))
    first = server.wait_for_alloc('moving')
    server.wait_for_log(first['ID'], 'starts=xy.')
    server.cli('node', 'drain', '-enable', '-yes', '-detach', first['NodeID'])
    moved = job_wait_for_new_alloc(server, 'moving', first['ID'])
    check_contains(server.wait_for_log(moved, 'starts='), 'starts=xxyy.')
    target, = (client for client in clients if client.name != first['NodeName'])
    assert mount_is_harmless(target.data / 'alloc' / moved)


def test_enforced_disk_of_root_agent_is_harmless():
    """An agent that runs as root mounts disks with the same options."""
    agent = Agent()
    agent.as_root = True
    agent.start()
    job_submit(agent, 'limited', 'exec sleep 600', group=disk_block(20))
    assert mount_is_harmless(agent.data / 'alloc' / agent.wait_for_alloc('limited')['ID'])


def test_attacker_cannot_provide_a_disk_image():
    launcher = attacker_start()
    name, forged_name = str(uuid.uuid4()), str(uuid.uuid4())
    for path in '.', 'a/logs', f'../{name}', f'{name}/../a':
        expect_refusal(launcher.call('DISK', path, v=(20 * MB, 0)), 'not the folder of an allocation')
    expect_refusal(launcher.call('DISK', name, v=(1 << 60, 0)), "'state_dir'")

    # A valid image of root, at the place where a root agent has it.
    forged = pathlib.Path('/tmp/forged')
    subprocess.run(['mkfs.ext4', '-qF', forged, '4M'], check=True, capture_output=True)
    expect_success(launcher.call('WRITE', f'{forged_name}/.disk-image', '', v=(0o600, 0), data=forged.read_bytes()))
    expect_refusal(launcher.call('DISK', forged_name, v=(4 * MB, 0)), "missing in 'state_dir'")
    assert not os.path.ismount(launcher.alloc / forged_name)

    expect_success(launcher.call('DISK', name, v=(20 * MB, 0)))
    assert mount_is_harmless(launcher.alloc / name)
    image, = images_list()
    assert subprocess.run(['stat', image], user=USER, group=USER, extra_groups=[], capture_output=True).returncode
    (launcher.alloc / 'link').symlink_to(image.parent)
    for path in image, os.path.relpath(image, launcher.alloc), f'link/{name}':
        for request in ('WRITE', path, ''), ('CHOWN', path, USER), ('RENAME', f'{forged_name}/.disk-image', path), ('RENAME', path, 'taken'):
            assert launcher.call(*request)[0] < 0
    with pytest.raises(RuntimeError, match="not allowed by 'data_dirs'"):
        Launcher(STATE_DIR)

    # The operator has chosen a folder in which the attacker can request files of root.
    LAUNCHER_CONF.write_text(f'state_dir = {launcher.folder}/images\n')
    expect_refusal(launcher.call('DISK', str(uuid.uuid4()), v=(20 * MB, 0)), 'must belong to root')


def test_attacker_gains_nothing_from_a_copy():
    launcher = attacker_start()
    source, target = launcher.alloc / 'from', launcher.alloc / 'to'
    secret = file_create(pathlib.Path('/var/lib/closed/secret'), 'SECRET\n', 0o600)
    program = file_create(source / 'program', '#!/bin/sh\n', 0o6755)
    os.setxattr(program, 'security.capability', bytes.fromhex('01000002 80000000 00000000 00000000 00000000'))  # CAP_SETUID
    os.setxattr(program, 'user.color', b'blue')
    os.mknod(source / 'device', stat.S_IFBLK | 0o666, os.makedev(7, 0))
    (source / 'link').symlink_to(secret)
    (source / 'mounted').mkdir()
    mount('other', source / 'mounted', 'tmpfs')
    target.mkdir()
    (target / 'program').symlink_to(secret)
    (launcher.alloc / 'outside').symlink_to(secret.parent)
    for paths in ('outside', 'to'), ('from', 'outside'), ('../../closed', 'to'), (secret.parent, 'to'):
        expect_refusal(launcher.call('COPY', *paths), 'cannot copy')

    expect_success(launcher.call('COPY', 'from', 'to'))
    assert {path.name: stat.filemode(path.lstat().st_mode) for path in target.iterdir()} == {'program': '-rwxr-xr-x', 'link': 'lrwxrwxrwx'}
    assert (target / 'link').lstat().st_uid == launcher.alloc.stat().st_uid != 0
    assert os.listxattr(target / 'program') == ['user.color']
    assert os.listdir(secret.parent) == ['secret'] and secret.read_text() == 'SECRET\n'

    # Without this protection of the kernel, any file of root in the source can be a hard link of the attacker.
    subprocess.run(['mount', '--bind', file_create(pathlib.Path('/run/zero'), '0\n'), '/proc/sys/fs/protected_hardlinks'], check=True)
    expect_refusal(launcher.call('COPY', 'from', 'to'), 'fs.protected_hardlinks')


@pytest.mark.parametrize('group', ['shadow', 'root'])
def test_attacker_gets_no_group_from_an_unfinished_copy(group):
    """The attacker sets the set-group-ID bit of a copy that is not yet executable. The launcher then sets an access control list that
    makes the copy executable, and fails before it sets the final mode."""
    launcher, disk = attacker_start(), str(uuid.uuid4())
    expect_success(launcher.call('DISK', disk, v=(200 * MB, 0)))  # ext4 has room for only one large attribute
    source, target = file_create(launcher.alloc / disk / 'from/program', 'x' * 50 * MB), launcher.alloc / disk / 'to/program'
    target.parent.mkdir()
    shutil.chown(source, USER, group)
    entries = (0x1, 7, -1), (0x2, 5, 12345), (0x4, 5, -1), (0x10, 5, -1), (0x20, 5, -1)  # owner, user, group, mask, others
    os.setxattr(source, 'system.posix_acl_access', struct.pack('<I', 2) + b''.join(struct.pack('<HHi', *entry) for entry in entries))
    os.setxattr(source, 'user.large', bytes(3000))

    def interrupt_copy():
        """Returns true if the attacker was faster than the copy. The request CHOWN would permit these changes."""
        target.unlink(missing_ok=True)
        request = launcher.send_request('COPY', f'{disk}/from', f'{disk}/to')
        wait_until(target.exists, 'the copy', poll=0.001)
        shutil.chown(target, USER, group)
        target.chmod(0o2644)
        with contextlib.suppress(OSError):
            os.setxattr(target, 'user.filler', bytes(3000))
        return launcher.receive_answer(request)[0] == -errno.ENOSPC and target.stat().st_mode & stat.S_IXGRP

    wait_until(interrupt_copy, 'an interrupted copy')
    assert stat.filemode(target.stat().st_mode) == '-rwxr-xr-x'


# ---- features that need a line in launcher.conf ----
def test_mount_propagation_needs_permission():
    volume = pathlib.Path('/run/volume')
    (volume / 'later').mkdir(parents=True)
    launcher_allow(writable=volume)
    agent = Agent(config=f'client {{\nhost_volume "v" {{\npath = "{volume}"\n}}\n}}').start()
    blocks = {'group': 'volume "v" {\ntype = "host"\nsource = "v"\n}',
              'task': 'volume_mount {\nvolume = "v"\ndestination = "/v"\npropagation_mode = "host-to-task"\n}'}
    job_submit(agent, 'refused', 'exec sleep 600', **blocks)
    check_contains(job_wait_for_failure(agent, 'refused'), "'host-to-task' is not allowed by 'propagation'")
    launcher_allow(propagation='host-to-task')
    job_submit(agent, 'allowed', 'exec sleep 600', **blocks)
    alloc = agent.wait_for_alloc('allowed')['ID']
    mount('later', volume / 'later', 'tmpfs')
    file_create(volume / 'later/file', 'mounted later\n')
    assert agent.cli('alloc', 'exec', '-i=false', '-t=false', alloc, '/bin/cat', '/v/later/file') == 'mounted later\n'


def test_added_capability_needs_permission():
    agent = Agent(config='plugin "exec" {\nconfig {\nallow_caps = ["net_raw"]\n}\n}').start()
    job = {'script': 'grep CapEff /proc/self/status', 'kind': 'batch', 'config': 'cap_add = ["NET_RAW"]'}
    job_submit(agent, 'refused', **job)
    check_contains(job_wait_for_failure(agent, 'refused'), "is not allowed by 'capabilities'")
    launcher_allow(capabilities='net_raw')
    job_submit(agent, 'allowed', **job)
    agent.wait_for_log(agent.wait_for_alloc('allowed', 'complete')['ID'], '0000000000002000')


def test_empty_name_drops_no_capability():
    launcher_allow(users='root', capabilities='any')
    agent = Agent(config='client {\n options = { "user.denylist" = "games" }\n}\nplugin "exec" {\n config { allow_caps = ["all"] }\n}').start()
    logs = []
    for name, dropped in ('none', []), ('empty', ['']), ('other', ['sys_time']):
        config = {'command': '/bin/grep', 'args': ['CapEff', '/proc/self/status'], 'cap_drop': dropped}
        task = {'Name': 't', 'Driver': 'exec', 'User': 'root', 'Config': config}
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Type': 'batch', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
        logs.append(agent.wait_for_log(agent.wait_for_alloc(name, 'complete')['ID'], 'CapEff'))
    assert logs[0] == logs[1] != logs[2]


MOUNTING_PLUGIN = '''#!/bin/sh
set -e
path=$DHV_VOLUMES_DIR/$DHV_VOLUME_ID
case $1 in
  fingerprint) echo '{"version": "1.0.0"}' ;;
  create) mkdir -p $path; mountpoint -q $path || mount -t tmpfs volume $path; echo "{\\"path\\": \\"$path\\", \\"bytes\\": 0}" ;;
  delete) umount $path; rmdir $path ;;
esac
'''


def test_host_volume_plugin_needs_permission():
    volumes = pathlib.Path('/run/volumes')
    volumes.mkdir()
    plugin = file_create(pathlib.Path('/etc/volume-plugins/mounting'), MOUNTING_PLUGIN, 0o755)
    launcher_allow(writable=volumes)
    agent = Agent(config=f'client {{\nhost_volumes_dir = "{volumes}"\nhost_volume_plugin_dir = "/etc/volume-plugins"\n}}').start()
    node = agent.get('/v1/nodes')[0]['ID']
    agent.until(lambda: agent.get(f'/v1/node/{node}')['Attributes']['plugins.host_volume.mounting.version'], 'the plugin')
    specification = agent.job_file('type = "host"\nname = "v"\nplugin_id = "mounting"\n'
                                   'capability {\naccess_mode = "single-node-writer"\nattachment_mode = "file-system"\n}\n')
    check_contains(agent.cli('volume', 'create', specification, code=1), "add it to 'root_programs'")
    assert not os.listdir(volumes)

    launcher_allow(root_programs=plugin)
    agent.cli('volume', 'create', specification)
    volume, = volumes.iterdir()
    assert os.path.ismount(volume)
    job_submit(agent, 'writer', 'echo written > /v/file', kind='batch', group='volume "v" {\ntype = "host"\nsource = "v"\n}',
               task='volume_mount {\nvolume = "v"\ndestination = "/v"\n}')
    agent.wait_for_alloc('writer', 'complete')
    assert (volume / 'file').read_text() == 'written\n'
    agent.cli('volume', 'delete', '-type', 'host', volume.name)
    assert not volume.exists()


def test_attacker_runs_only_listed_programs_as_root():
    launcher = attacker_start()
    run_open = 2  # RUN_OPEN of protocol.h

    def run_id(program):
        return expect_success(launcher.call('RUN', '', program, '-un', v=(0, run_open), argv=2)).strip()

    def run_as(user):
        return expect_success(launcher.call('RUN', '', '/usr/bin/id', user, v=(0, 1 << 8), argv=1))  # RUN_AS_USER

    assert run_as('nobody') == subprocess.check_output(['id', 'nobody'], text=True)
    check_contains(run_as('root'), "not allowed by 'users'")
    check_contains(run_as('nobody:0'), 'does not belong to this group')
    assert expect_success(launcher.call('RUN', '', '/usr/bin/id', '-G', argv=2)) == subprocess.check_output(['id', '-G', USER], text=True)
    assert run_id('/usr/bin/id') == USER
    listed = pathlib.Path('/etc/volume-plugins')
    listed.mkdir()
    launcher_allow(root_programs=listed)
    assert run_id(shutil.copy('/usr/bin/id', listed)) == 'root'
    assert run_id('/usr/bin/id') == run_id(f'{listed}/../../usr/bin/id') == USER


def test_attacker_has_no_root_plugins():
    """Without `root_plugins`, no worker runs as root, and the launcher adopts no network namespace of the machine."""
    launcher = attacker_start()
    for name in 'none', 'any', 'script':
        _, _, pid, _ = launcher.call('WORKER', '/usr/bin/find', name, '-fprint', launcher.data / name, argv=4)
        expect_success(launcher.call('WAIT', v=(pid, 0)))
        assert (launcher.data / name).owner() == USER
    expect_refusal(launcher.call('NETNS', uuid.uuid4(), 'nomad', '172.26.64.0/20', '', '0', data=b'/proc/1/ns/net'), "'root_plugins = ...'")


def test_attacker_kills_no_process_of_the_machine():
    """The attacker can write the files from which the launcher learns the processes and the control group of a task."""
    launcher, victim = attacker_start(), subprocess.Popen(['sleep', 'infinity'])
    started = pathlib.Path(f'/proc/{victim.pid}/stat').read_text().split()[21]
    parent = f'operator-{uuid.uuid4()}'
    top = pathlib.Path('/sys/fs/cgroup')
    state = file_create(launcher.data / 'executor/forged/state', f'{victim.pid} {started} ' * 2 + pathlib.Path('/proc/sys/kernel/random/boot_id').read_text())
    state.with_name('spec').write_bytes(encode_spec(command='/bin/true', cgroup_parent_v1=parent, cgroup_parent_v2=parent, cgroup_name='service'))
    launcher.send_request('KILL', v=(victim.pid, signal.SIGKILL))
    expect_success(launcher.call('CLEAN', 'forged'))
    victim.terminate()
    assert victim.wait() == -signal.SIGTERM
    assert not [*top.glob(parent), *top.glob(f'*/{parent}')]


def test_only_the_owner_releases_a_held_port():
    def is_held():
        return '--dport 8099' in subprocess.check_output(['iptables', '-S'], text=True)

    launcher = attacker_start()
    expect_success(launcher.call('HOLD', 'edge', v=(8099, 300)))
    expect_success(launcher.call('HOLD', 'shop', v=(8099, 0)))
    assert is_held()
    expect_success(launcher.call('HOLD', 'edge', v=(8099, 0)))
    assert not is_held()


def test_attacker_gets_no_network_of_the_machine():
    launcher, foreign = attacker_start(), str(uuid.uuid4())
    subprocess.run(['ip', 'netns', 'add', foreign], check=True)
    check_contains(launcher.run_task('true', netns=f'/run/netns/{foreign}'), 'was not created for this agent')
    expect_refusal(launcher.call('NETNS', foreign), 'belongs to another program')
    expect_refusal(launcher.call('NETNS', uuid.uuid4(), 'docker0', '172.26.64.0/20', '', '0'), "not allowed by 'networks'")
    expect_refusal(launcher.call('NETNS', uuid.uuid4(), 'nomad', '172.26.64.0/20', 'fd00::/64', '0'), "not allowed by 'subnets'")
    with socket.create_server(('', 22)):
        expect_refusal(launcher.call('HOLD', v=(22, 5)), "not in 'users'")

    # A program that connects to a socket of the attacker must not see root as its peer.
    launcher.send_request('LISTEN', 'a/api', v=(0o666, 0))
    assert socket.recv_fds(launcher.socket, 4096, 1)[1]
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(launcher.alloc / 'a/api'))
        assert 0 not in struct.unpack('3i', connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[1:]


def test_launcher_trusts_only_files_of_root():
    for path in LAUNCHER_CONF, pathlib.Path('/usr/libexec/nomad/nomad-executor'):
        mode = path.stat().st_mode
        for owner, more in (USER, 0), ('root', stat.S_IWGRP), ('root', stat.S_IWOTH):
            shutil.chown(path, owner)
            path.chmod(mode | more)
            with pytest.raises(RuntimeError, match=f"{path.name}' must belong to root"):
                attacker_start()
        path.chmod(mode)


def test_existing_control_group_needs_permission():
    version = 2 if os.path.exists('/sys/fs/cgroup/cgroup.controllers') else 1
    name = f'operator-{uuid.uuid4()}'
    folder = pathlib.Path('/sys/fs/cgroup', 'pids' * (version == 1), name)
    launcher = attacker_start()
    override = {'cgroup_v2': name} if version == 2 else {'cgroup_v1': f'pids:/{name}'}
    check_contains(launcher.run_task('true', flags=0, **override), "add it to the line 'cgroups = ...'")
    launcher_allow(cgroups=f'/{name}')
    folder.mkdir()
    try:
        check_contains(launcher.run_task('cat /proc/self/cgroup', flags=0, **override), f':/{name}\n')
    finally:
        folder.rmdir()  # Control groups are not part of the sandbox.


def test_foreign_group_needs_permission():
    """A transparent proxy runs as 101:101, whichever groups this user has on the node."""
    launcher = attacker_start()
    launcher_allow(users='any', programs='/bin/sh')
    check_contains(launcher.run_task('true', user='101:0'), "add '101:0' to the line 'users = ...'")
    LAUNCHER_CONF.write_text('users = 101:101\nprograms = /bin/sh\n')
    assert launcher.run_task('id -u; id -g', user='101:101') == '101\n101\n'
    for user in '101:0', '101:10', '10:101':
        check_contains(launcher.run_task('true', user=user), 'refused: ')


def test_task_without_own_root_gains_no_rights():
    """A task that sees the files of the node has only the groups of its user, and set-user-ID programs give it no rights."""
    launcher = attacker_start()
    launcher_allow(programs='/bin/sh')
    program = shutil.copy('/usr/bin/id', '/usr/bin/id-of-root')
    os.chmod(program, 0o4755)
    for user in 'nobody', USER:
        expected = subprocess.check_output(f'id -u {user}; id -G {user}', shell=True, text=True) + 'NoNewPrivs:\t1\n'
        assert launcher.run_task(f'{program} -u; id -G; grep NoNewPrivs /proc/self/status', user=user) == expected


def test_low_port_needs_a_capability():
    agent = Agent(config='dns {\nenabled = true\nport = 53\n}')
    assert agent.spawn().proc.wait(60)
    check_contains(agent.tail(), 'AmbientCapabilities=CAP_NET_BIND_SERVICE')
    setpriv, *rest = agent.command_line()
    agent.command_line = lambda: [setpriv, '--inh-caps=+net_bind_service', '--ambient-caps=+net_bind_service', *rest]
    agent.start()
    socket.create_connection(('127.0.0.1', 53), 5).close()
    job_submit(agent, 'works', 'true', kind='batch')
    agent.wait_for_alloc('works', 'complete')
