# SPDX-License-Identifier: Apache-2.0
"""Groups with the network modes bridge, none and cni: ports, addresses, DNS, restarts of the agent, and removal of everything."""
import contextlib
import ctypes
import json
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import time
import urllib.request
import uuid

import pytest

from lib import ROOT, Agent, Failure, Unavailable, check_equal, fail_unless, free_ports, launcher_allow, process_find_children, process_is_alive
from lib.engine import Engine
from lib.network import CLIENT_CONFIG, NODE_IP, ethernet_create, has_iptables, iptables_remove

ALLOCS = 200  # allocations that are started and stopped at once
CONFIG = CLIENT_CONFIG + '''
client {
  gc_max_allocs     = 10000
  memory_total_mb   = 100000
  cpu_total_compute = 100000
}
'''


@pytest.fixture(params=['iptables', 'nft'])
def each_firewall(request):
    if request.param == 'nft':
        iptables_remove()
    return request.param


def agent_start(more='', bridge='nomad', user='nomad'):
    ethernet_create()
    a = Agent(config=CONFIG + more)
    a.bridge = bridge
    a.as_root = user == 'root'
    a.records = a.data / 'networks' if a.as_root else pathlib.Path('/run/nomad/records/networks')
    return a.start()


def task_config(name, script, driver='exec', **more):
    return {'Name': name, 'Driver': driver, 'Resources': {'CPU': 20, 'MemoryMB': 16}, 'LogConfig': {'MaxFiles': 1, 'MaxFileSizeMB': 1},
            'Config': {'command': '/bin/sh', 'args': ['-c', script]}, **more}


def web_script(text):
    return f'mkdir -p /tmp/www; echo {text} > /tmp/www/index.html; exec busybox httpd -f -p 80 -h /tmp/www'


def job_submit(a, name, *tasks, network=None, count=1, kind='service', **group):
    a.put('/v1/jobs', {'Job': {'ID': name, 'Type': kind, 'Datacenters': ['*'], 'TaskGroups': [{
        'Name': 'g', 'Count': count, 'EphemeralDisk': {'SizeMB': 10}, 'Tasks': list(tasks), **group,
        'Networks': [network or {'Mode': 'bridge', 'DynamicPorts': [{'Label': 'http', 'To': 80}]}]}]}})


def alloc_wait(a, name, status='running'):
    return a.get(f'/v1/allocation/{a.wait_for_alloc(name, status)["ID"]}')


def page_get(alloc, timeout=30):
    """Returns the page that the task serves at the only port of the allocation, requested from the node."""
    port, = alloc['AllocatedResources']['Shared']['Ports']
    with urllib.request.urlopen(f'http://{port["HostIP"]}:{port["Value"]}/', timeout=timeout) as r:
        return r.read().decode()


def page_wait(a, alloc):
    """Waits until the task serves a page, and returns it."""
    return a.until(lambda: page_get(alloc, timeout=2), 'a page at the port of the task')


def wire_name(alloc_id):
    return f'nm{alloc_id.replace("-", "")[:12]}'


def network_parts(a):
    """Returns what exists for networks of this agent: the bridge, firewall rules, records of namespaces, and addresses."""
    links = [link['ifname'] for link in json.loads(subprocess.run(
        ['ip', '-j', 'link'], check=True, capture_output=True).stdout)]
    commands = [['iptables-save'], ['ip6tables-save']] if has_iptables() else [['nft', 'list', 'ruleset']]
    rules = ''.join(subprocess.run(command, check=True, capture_output=True, text=True).stdout for command in commands)
    names = [p.name for folder in {a.records, a.data / 'networks'} for p in folder.glob('*')]
    return ([link for link in links if link == a.bridge] + [r for r in rules.splitlines() if a.bridge in r] + names +
            [str(p) for p in pathlib.Path('/run/nomad').glob(f'{a.bridge}/*')])


def jobs_purge(a):
    for job in a.get('/v1/jobs'):
        a.call('DELETE', f'/v1/job/{job["ID"]}?purge=true')


def agent_end(a):
    """Stops all jobs, and checks that the agent removes their networks."""
    jobs_purge(a)
    a.until(lambda: not network_parts(a), 'the removal of all networks')
    a.close()


@pytest.mark.parametrize('user', ['nomad', 'root'])
def test_two_groups_one_port(each_firewall, user):
    """Two groups listen on port 80 of their own networks. Tasks of different drivers in a group share its network."""
    a = agent_start(user=user)
    for name in 'one', 'two':
        job_submit(a, name, task_config('web', web_script(name)), task_config('peer', 'cd $NOMAD_TASK_DIR; until busybox wget -qO it http://127.0.0.1; do '
               'sleep 0.1; done; cat it; exec sleep 600', driver='raw_exec'))
    for name in 'one', 'two':
        alloc = alloc_wait(a, name)
        check_equal(page_wait(a, alloc), f'{name}\n')
        a.until(lambda i=alloc['ID'], n=name: a.cli('alloc', 'logs', i, 'peer') == f'{n}\n', 'the page in the output of the other task')
        if not alloc['NetworkStatus']['Address'].startswith('172.26.64.'):
            raise Failure(f'the network status is {alloc["NetworkStatus"]}')
    # Tasks reach the other group and a server of the node.
    other = alloc_wait(a, 'two')['NetworkStatus']['Address']
    gateway = other.rsplit('.', 1)[0] + '.1'
    subprocess.Popen(['busybox', 'httpd', '-f', '-p', f'{gateway}:{a.serf}', '-h', a.data])
    a.until(lambda: urllib.request.urlopen(f'http://{gateway}:{a.serf}/launcher.lock'), 'a page of the server on the node')
    for at in f'{other}:80', f'{gateway}:{a.serf}/launcher.lock':
        a.cli('alloc', 'exec', '-task', 'web', alloc_wait(a, 'one')['ID'], 'timeout', '30', 'busybox', 'wget', '-qO-',
              f'http://{at}')
    agent_end(a)


def static_port(port):
    return {'Mode': 'bridge', 'ReservedPorts': [{'Label': 'http', 'To': 80, 'Value': port}]}


@pytest.mark.full_cases('iptables')
def test_stopping_job_gets_no_connections_of_next_job(each_firewall):
    """A job needs the port of a stopped job, while that job delays its end."""
    a = agent_start()
    port, = free_ports(1)
    hours = 1000 * 3600 * 10**9
    job_submit(a, 'group', task_config('web', web_script('group')), network=static_port(port), ShutdownDelay=hours)
    holder = alloc_wait(a, 'group')
    for name in 'task', 'last':
        check_equal(page_wait(a, holder), f'{holder["JobID"]}\n')
        a.call('DELETE', f'/v1/job/{holder["JobID"]}')
        a.until(lambda h=holder: a.get(f'/v1/allocation/{h["ID"]}')['DesiredStatus'] == 'stop', 'the stop by the servers')
        job_submit(a, name, task_config('web', web_script(name), ShutdownDelay=hours if name == 'task' else 0), network=static_port(port))
        a.until(lambda n=name: any(e['Status'] == 'blocked' for e in a.get(f'/v1/job/{n}/evaluations')), 'a blocked evaluation')
        check_equal(a.allocs(name), [])
        a.cli('alloc', 'stop', '-detach', '-no-shutdown-delay', holder['ID'])
        holder = alloc_wait(a, name)
    check_equal(page_wait(a, holder), 'last\n')
    agent_end(a)


def test_nft_keeps_ports_of_others():
    """Neither a port that is already forwarded nor the repair of deleted rules removes the ports of other networks."""
    iptables_remove()
    a = agent_start()
    job_submit(a, 'web', task_config('web', web_script('here')))
    web = alloc_wait(a, 'web')
    check_equal(page_wait(a, web), 'here\n')
    port, = free_ports(1)
    address, table = web['AllocatedResources']['Shared']['Ports'][0]['HostIP'], f'ip nomad_{a.bridge}'
    for protocol in 'tcp', 'udp':
        subprocess.run(['nft', f'add element {table} ports {{ {protocol} . {address} . {port} : 192.0.2.7 . 80 }}'], check=True)
    job_submit(a, 'collides', task_config('t', 'exec sleep 600'), network=static_port(port), ReschedulePolicy={'Attempts': 0, 'Unlimited': False})
    alloc_wait(a, 'collides', 'failed')
    subprocess.run(['nft', f'flush chain {table} lo; delete chain {table} lo'], check=True)
    job_submit(a, 'repairs', task_config('t', 'exec sleep 600'))
    alloc_wait(a, 'repairs')
    rules = subprocess.check_output(['nft', f'list table {table}'], text=True)
    check_equal([rules.count(part) for part in ('192.0.2.7', 'chain lo', '@ports')], [2, 1, 2])
    check_equal(page_get(web), 'here\n')
    agent_end(a)


def iptables_flush_during_repair():
    """Empties the table nat after the launcher has written its chains, and before it inserts the jumps to them."""
    path = pathlib.Path('/usr/sbin/iptables')
    real = f'{path.resolve()} iptables'
    path.unlink()
    path.write_text(f'#!/bin/sh\ncase "$*" in *-N*PORTS) {real} -w -t nat -F;; esac\nexec {real} "$@"\n')
    path.chmod(0o755)


@pytest.mark.full_cases('nft')
def test_deleted_rules_are_restored(each_firewall):
    """After a reload of the firewall, the client writes each rule again, exactly once, and reports this."""
    def list_parts():
        return sorted(re.sub(r'\[\d+:\d+\]', '', part) for part in network_parts(a))
    a = agent_start()
    job_submit(a, 'web', task_config('web', web_script('here')))
    web = alloc_wait(a, 'web')
    check_equal(page_wait(a, web), 'here\n')
    before = list_parts()
    if has_iptables():
        iptables_flush_during_repair()
    subprocess.run('iptables -w -F && iptables -w -t nat -F' if has_iptables() else 'nft flush ruleset', shell=True, check=True)
    a.until(lambda: 'were missing, and were restored' in a.tail(1000), 'the report of the repair')
    check_equal(page_wait(a, web), 'here\n')
    a.until(lambda: list_parts() == before, 'the same rules as before')
    if not has_iptables():
        subprocess.run(['nft', f'flush table ip nomad_{a.bridge}'], check=True)
        a.until(lambda: list_parts() == before, 'the rules of the flushed table')
        check_equal(page_wait(a, web), 'here\n')
    agent_end(a)


def test_hairpin_mode_reaches_the_kernel():
    agent = agent_start('client {\n  bridge_network_hairpin_mode = true\n}\n')
    job_submit(agent, 'loop', task_config('t', 'exec sleep 600'))
    wire = wire_name(alloc_wait(agent, 'loop')['ID'])
    check_equal(pathlib.Path('/sys/class/net', wire, 'brport/hairpin_mode').read_text(), '1\n')


@pytest.mark.full
def test_gateway_keeps_hardware_address():
    """The hardware address of the bridge does not change when allocations start and stop: tasks have it in their neighbor tables."""
    a = agent_start()
    net = pathlib.Path('/sys/class/net', a.bridge)
    a.records.mkdir(mode=0o700, exist_ok=True)
    # A bridge without an assigned address, as older versions created it, has the lowest address of its ports.
    port = f'{a.bridge}p'
    for line in f'{a.bridge} type bridge', f'{port} type veth peer name {a.bridge}q':
        subprocess.run(['ip', 'link', 'add', *line.split()], check=True)
    subprocess.run(['ip', 'link', 'set', port, 'master', a.bridge], check=True)
    check_equal((net / 'address').read_text(), pathlib.Path('/sys/class/net', port, 'address').read_text())
    (a.records / f'+{a.bridge}').touch()
    check_equal((net / 'addr_assign_type').read_text() == '3\n', False)
    for old in True, False:
        before = (net / 'address').read_text() if old else None
        job_submit(a, 'stays', task_config('t', 'exec sleep 600'))
        alloc_wait(a, 'stays')
        if old:
            subprocess.run(['ip', 'link', 'del', port], check=True)
        before = before or (net / 'address').read_text()
        job_submit(a, 'comes', task_config('t', 'exec sleep 600'), count=8)
        a.until(lambda: len(a.allocs('comes', 'running')) == 8, '8 more allocations')
        check_equal((net / 'address').read_text(), before)
        a.call('DELETE', '/v1/job/comes?purge=true')
        a.until(lambda: len(list((net / 'brif').iterdir())) == 1, 'one port of the bridge')
        check_equal((net / 'address').read_text(), before)
        a.call('DELETE', '/v1/job/stays?purge=true')
        a.until(lambda: not network_parts(a), 'the removal of all networks')
    agent_end(a)


ECHO = """
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.bind(('', 8053))
while True:
    s.sendto(sys.argv[1].encode(), s.recvfrom(99)[1])"""


def test_datagrams_reach_new_version(each_firewall):
    """A client that continues to send UDP packets to a port reaches the next version of the job."""
    a = agent_start()
    port, = free_ports(1)
    job_submit(a, 'other', task_config('t', 'exec sleep 600'))  # keeps the bridge
    alloc_wait(a, 'other')
    client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    client.settimeout(0.1)
    for name in 'first', 'second':
        job_submit(a, 'echo', task_config('t', f'exec /usr/bin/python3 -c "{ECHO}" {name}', driver='raw_exec'),
               network={'Mode': 'bridge', 'ReservedPorts': [{'Label': 'dns', 'To': 8053, 'Value': port}]})
        mapped, = alloc_wait(a, 'echo')['AllocatedResources']['Shared']['Ports']
        client.connect((mapped['HostIP'], port))

        def receive_answer(wanted=name):
            client.send(b'x')
            return client.recv(99).decode().strip() == wanted
        a.until(receive_answer, f'an answer of the {name} version')
    agent_end(a)


@pytest.mark.parametrize('user', ['nomad', 'root'])
@pytest.mark.full_cases('iptables-root', 'nft-root', 'nft-nomad')
def test_networks_after_restart(each_firewall, user):
    """After the agent was killed, allocations keep their networks, and a network without an allocation is removed. After a restart of
    the machine, networks are created again."""
    a = agent_start(user=user)
    job_submit(a, 'web', task_config('web', web_script('here')))
    alloc = alloc_wait(a, 'web')
    check_equal(page_wait(a, alloc), 'here\n')
    a.kill()
    check_equal(page_get(alloc), 'here\n')
    lost = str(uuid.uuid4())
    subprocess.run(['ip', 'netns', 'add', lost], check=True)
    (a.records / lost).write_text(f'{a.bridge}\n10.0.0.0/24\n\n0\n127.0.0.1 7 7\n')
    (a.data / 'networks' / lost).touch()  # An agent without root cannot read the records, and finds its networks here.
    a.start()
    a.until(lambda: a.get(f'/v1/client/allocation/{alloc["ID"]}/stats'), 'the node knows it')
    check_equal(page_wait(a, alloc), 'here\n')
    check_equal(alloc_wait(a, 'web')['NetworkStatus'], alloc['NetworkStatus'])
    a.until(lambda: not pathlib.Path(f'/run/netns/{lost}').exists(), 'the removal of the network without an allocation')
    # Remove what a restart of the machine removes.
    a.kill()
    subprocess.run(['ip', 'link', 'del', a.bridge], check=True)
    subprocess.run(['umount', '-l', f'/run/netns/{alloc["ID"]}'], check=True)
    if not a.as_root:  # The records of a root agent are on the disk, so it also replaces a link and a file that are left.
        subprocess.run(['ip', 'link', 'del', wire_name(alloc['ID'])], check=True)
        os.unlink(f'/run/netns/{alloc["ID"]}')
    shutil.rmtree('/run/nomad')
    a.start()
    a.until(lambda: a.cli('alloc', 'restart', alloc['ID']) is not None, 'the restart of the recovered task')
    check_equal(page_wait(a, alloc), 'here\n')
    agent_end(a)


def test_mode_none_and_dns():
    """The mode "none" provides no network. The block `dns` sets the name servers of tasks."""
    a = agent_start()
    job_submit(a, 'alone', task_config('t', 'ls /sys/class/net | tr "\\n" " "; timeout 2 busybox wget -qO- http://192.0.2.1 || echo cut'),
           network={'Mode': 'none'}, kind='batch')
    job_submit(a, 'names', task_config('t', 'cat /etc/resolv.conf; ip -4 -o addr show eth0 | wc -l'), kind='batch',
           network={'Mode': 'bridge', 'DNS': {'Servers': ['192.0.2.53'], 'Searches': ['example.test']}})
    check_equal('cut' in a.cli('alloc', 'logs', alloc_wait(a, 'alone', 'complete')['ID']), True)
    output = a.cli('alloc', 'logs', alloc_wait(a, 'names', 'complete')['ID']).splitlines()
    check_equal(output[:2], ['search example.test', 'nameserver 192.0.2.53'])
    check_equal(output[-1], '1')
    agent_end(a)


@pytest.mark.full
def test_containers_share_network():
    """Tasks of docker and exec share a network, also after the agent was killed."""
    engine = Engine().start()
    engine.create_image('web:1')
    a = agent_start()
    a.until(lambda: a.get(f'/v1/node/{a.get("/v1/nodes")[0]["ID"]}')['Drivers']['docker']['Healthy'], 'a healthy driver docker')
    box = task_config('box', web_script('container'), driver='docker')
    box['Config'].update(image='web:1', command='/bin/sh', extra_hosts=['shop:127.0.0.1', 'node:host-gateway'])
    box['Resources']['MemoryMB'] = 32
    other = task_config('other', 'cat /etc/hosts; hostname; exec sleep 600', driver='docker')
    other['Config'].update(image='web:1', extra_hosts=['db:127.0.0.1', 'six:::1'])
    peer = task_config('peer', 'cd $NOMAD_TASK_DIR; until busybox wget -qO it http://127.0.0.1; do sleep 0.1; done; cat it; '
                'exec sleep 600')
    job_submit(a, 'mixed', box, other, peer, network={
        'Mode': 'bridge', 'Hostname': 'here-it-is', 'DynamicPorts': [{'Label': 'http', 'To': 80}]})
    alloc = alloc_wait(a, 'mixed')
    check_equal(page_wait(a, alloc), 'container\n')
    a.until(lambda: a.cli('alloc', 'logs', alloc['ID'], 'peer') == 'container\n', 'the page of the container in the output of the exec task')
    a.until(lambda: {f'{alloc["NetworkStatus"]["Address"]}\there-it-is', 'here-it-is'} <= set(a.cli('alloc', 'logs', alloc['ID'], 'other').splitlines()),
            'name and address in a container')
    hosts = [line.split() for line in a.cli('alloc', 'exec', '-task', 'other', alloc['ID'], 'cat', '/etc/hosts').splitlines()]
    gateway = f'{alloc["NetworkStatus"]["Address"].rsplit(".", 2)[0]}.'
    for address, name in ('127.0.0.1', 'shop'), ('127.0.0.1', 'db'), ('::1', 'six'):
        check_equal((name, [address, name] in hosts), (name, True))
    check_equal([line[0].startswith(gateway) for line in hosts if line[1] == 'node'], [True])
    boxes = engine.run_client('ps', '-q')
    check_equal(len(boxes.split()), 3)  # two tasks, and a container that holds the network
    a.kill()
    a.start()
    a.until(lambda: a.get(f'/v1/client/allocation/{alloc["ID"]}/stats'), 'the node knows it')
    check_equal(page_wait(a, alloc), 'container\n')
    check_equal(engine.run_client('ps', '-q'), boxes)
    a.cli('alloc', 'restart', alloc['ID'], 'box')
    check_equal(page_wait(a, alloc), 'container\n')
    jobs_purge(a)
    a.until(lambda: not engine.run_client('ps', '-aq'), 'the removal of all containers')
    agent_end(a)


def network_get_page(netns, address, timeout=30):
    """Returns the page that a process in a network namespace receives from an address, or an empty text."""
    return subprocess.run(['ip', 'netns', 'exec', netns, 'timeout', str(timeout), 'busybox', 'wget', '-qO-', f'http://{address}/'],
                          check=False, capture_output=True, text=True).stdout.strip()


def network_send_loopback_to(netns, gateway):
    """Makes a network namespace send its packets for 127.0.0.1 to a gateway, and accept the answers. A container can send such
    packets with the sysctl route_localnet and SO_BINDTODEVICE."""
    subprocess.run(['ip', 'netns', 'exec', netns, 'sh', '-ec', 'cd /proc/sys/net/ipv4/conf/all; echo 1 | tee route_localnet accept_local; '
                    f'ip route replace table local 127.0.0.1 via {gateway}; ip route del table local local 127.0.0.1 || true'], check=True)


def test_named_networks_are_closed_to_the_bridge():
    """On a hardened node, a group reaches the containers of a named network only at the ports that they publish for other hosts."""
    a = agent_start('client {\n  options = { "driver.hardened" = "true" }\n}\n')
    engine = Engine(bridge=True, firewall=True).start()
    engine.create_image('web:1')
    engine.run_client('network', 'create', 'shop')
    engine.run_client('network', 'create', '--internal', 'inner')
    public, private, new_public, new_private = free_ports(4)
    pages = {}

    def container_start(name, *ports):
        engine.run_client('run', '-d', '--name', name, '--network', name, *ports, 'web:1', 'sh', '-c', web_script(name))
        pages[name] = engine.run_client('inspect', '-f', '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}', f'/{name}')
        a.until(lambda n=name: urllib.request.urlopen(f'http://{pages[n]}/', timeout=2), f'the page of {name}')
    container_start('shop', '-p', f'{public}:80', '-p', f'127.0.0.1:{private}:80')
    container_start('inner')
    container_start('bridge')
    job_submit(a, 'web', task_config('web', web_script('group')))
    alloc = alloc_wait(a, 'web')
    check_equal(page_wait(a, alloc), 'group\n')
    network_send_loopback_to(alloc['ID'], '172.26.64.1')
    check_equal([network_get_page(alloc['ID'], at, timeout=1) for at in (pages['shop'], pages['inner'], f'127.0.0.1:{private}')], [''] * 3)
    check_equal([network_get_page(alloc['ID'], at) for at in (pages['bridge'], f'{NODE_IP}:{public}')], ['bridge', 'shop'])
    port, = alloc['AllocatedResources']['Shared']['Ports']
    check_equal(engine.run_client('exec', 'shop', 'busybox', 'wget', '-qO-', f'http://{NODE_IP}:{port["Value"]}/'), 'group')
    # Docker 29 has the rules of internal networks in another chain.
    rules = subprocess.check_output(['iptables', '-w', '-S', 'DOCKER-ISOLATION-STAGE-1'], text=True).splitlines()
    moved = ''.join(f'-D{rule[2:]}\n{rule.replace("ISOLATION-STAGE-1", "INTERNAL")}\n' for rule in rules if rule.endswith('DROP'))
    subprocess.run(['iptables-restore', '-w', '-n'], input=f'*filter\n:DOCKER-INTERNAL -\n{moved}COMMIT\n', text=True, check=True)
    check_equal(network_get_page(alloc['ID'], pages['inner'], timeout=1), '')
    # The rules of a new network precede those of the bridge.
    engine.run_client('network', 'create', 'new')
    container_start('new', '-p', f'{NODE_IP}:{new_public}:80', '-p', f'127.0.0.1:{new_private}:80')
    check_equal([network_get_page(alloc['ID'], at, timeout=1) for at in (pages['new'], f'127.0.0.1:{new_private}')], [''] * 2)
    check_equal(network_get_page(alloc['ID'], f'{NODE_IP}:{new_public}'), 'new')
    for name in 'shop', 'new':
        subprocess.run(['iptables', '-w', '-I', 'NOMAD-ADMIN', '-i', 'nomad', '-d', pages[name], '-j', 'ACCEPT'], check=True)
        check_equal(network_get_page(alloc['ID'], pages[name]), name)
    subprocess.run(['iptables', '-w', '-F', 'NOMAD-ADMIN'], check=True)
    fail_unless('were missing' not in a.tail(1000), 'the client has restored complete rules')
    agent_end(a)
    engine.run_client('network', 'create', 'later')  # The client has left the chains of the engine.


@contextlib.contextmanager
def network_enter(netns):
    """Moves this thread into a network namespace. Its sockets stay there afterwards."""
    setns = ctypes.CDLL(None).setns
    with open('/proc/thread-self/ns/net', 'rb') as own, open(f'/run/netns/{netns}', 'rb') as other:
        check_equal(setns(other.fileno(), 0), 0)
        try:
            yield
        finally:
            check_equal(setns(own.fileno(), 0), 0)


def lan_create():
    """Connects the host `lan` to the node. Its addresses are 10.0.0.1 and fd00:2::1."""
    subprocess.run(['sh', '-ec', 'ip netns add lan; ip link set switch netns lan; ip -n lan link set switch up; '
                    'ip -n lan address add 10.0.0.1/24 dev switch; ip -n lan address add fd00:2::1/64 dev switch nodad; '
                    'ip address add fd00:2::11/64 dev eth0 nodad'], check=True)


def source_port_observe(netns, address, kind, port, datagrams=1):
    """Sends from a port of a network namespace to an address of the host `lan`. Returns the source port that arrives there."""
    family = socket.AF_INET6 if ':' in address else socket.AF_INET
    with network_enter('lan'):
        receiver = socket.socket(family, kind)
    with network_enter(netns):
        sender = socket.socket(family, kind)
    with receiver, sender:
        receiver.settimeout(30)
        sender.settimeout(30)
        receiver.bind((address, 0))
        sender.bind(('', port))
        if kind == socket.SOCK_DGRAM:
            for _ in range(datagrams):
                sender.sendto(b'x', receiver.getsockname())
            return receiver.recvfrom(1)[1][1]
        receiver.listen()
        sender.connect(receiver.getsockname())
        connection, source = receiver.accept()
        connection.close()
        return source[1]


@pytest.mark.full_cases('iptables')
def test_groups_cannot_send_from_ports_of_services(each_firewall):
    """A group that sends from a port of the node receives the requests for that port. A hardened node prevents this, also on an
    existing bridge."""
    def observe_all(port):
        return [source_port_observe(alloc['ID'], address, kind, port)
                for address in ('10.0.0.1', 'fd00:2::1') for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM)]
    a = agent_start('client {\n  bridge_network_subnet_ipv6 = "fd00:1::/64"\n  options = { "driver.hardened" = "false" }\n}\n', user='root')
    lan_create()
    job_submit(a, 'sender', task_config('t', 'exec sleep 600'))
    alloc = alloc_wait(a, 'sender')
    check_equal(observe_all(8053), [8053] * 4)
    a.kill()
    a.config.write_text(a.config.read_text().replace('"driver.hardened" = "false"', '"driver.hardened" = "true"'))
    a.start()
    a.until(lambda: 'were missing, and were restored' in a.tail(1000), 'the update of the rules')
    ports = observe_all(8054)
    fail_unless(all(32768 <= port <= 60999 for port in ports), f'the source ports are {ports}')
    check_equal(observe_all(40000), [40000] * 4)
    agent_end(a)


def test_containers_cannot_send_from_ports_of_services():
    """A hardened node also restricts the source ports of Docker's network, but not those of a network that it only routes."""
    def observe(address, kind, port):
        return source_port_observe('container', address, kind, port, datagrams=2)  # The node can drop the first one.

    def shell(script):
        subprocess.run(['sh', '-ec', script], check=True)
    udp, tcp, high = socket.SOCK_DGRAM, socket.SOCK_STREAM, range(32768, 61000)
    engine = Engine(bridge=True, firewall=True).start()
    engine.create_image('web:1')
    a = agent_start('client {\n  options = { "driver.hardened" = "true" }\n}\n')
    lan_create()
    task = task_config('web', web_script('container'), driver='docker')
    task['Config'].update(image='web:1', ports=['http'])
    job_submit(a, 'web', task, network={'DynamicPorts': [{'Label': 'http', 'To': 80}]})
    alloc = alloc_wait(a, 'web')
    check_equal(page_wait(a, alloc), 'container\n')
    pid = engine.run_client('inspect', '-f', '{{.State.Pid}}', f'web-{alloc["ID"]}')
    pathlib.Path('/run/netns/container').symlink_to(f'/proc/{engine.init.pid}/root/proc/{pid}/ns/net')
    shell('for last in 2 3 4 5; do ip -n lan address add 10.0.0.$last/24 dev switch; done')
    check_equal([observe('10.0.0.1', kind, 40000) for kind in (udp, tcp)], [40000] * 2)
    ports = [observe('10.0.0.1', udp, 8053), observe('10.0.0.2', tcp, 8053)]
    fail_unless(all(port in high for port in ports), f'the source ports are {ports}')
    port, = alloc['AllocatedResources']['Shared']['Ports']
    check_equal(network_get_page('lan', f'{NODE_IP}:{port["Value"]}'), 'container')
    # Packets without translation keep their port. So do those for a server with an exception.
    # Each step has a new port, because the kernel reuses the translation of a port.
    shell('iptables -w -t nat -I POSTROUTING -d 10.0.0.3 -j ACCEPT; ip -n lan route add default via 10.0.0.11; '
          'nft add rule inet nomad_source_ports admin ip daddr 10.0.0.4 accept')
    check_equal([observe(address, udp, 8054) for address in ('10.0.0.3', '10.0.0.4')], [8054] * 2)
    # This version of Docker translates IPv6 only as an experimental feature.
    shell('echo 1 > /proc/sys/net/ipv6/conf/all/forwarding; ip6tables -w -t nat -A POSTROUTING -s fd00:3::/64 -j MASQUERADE; '
          'echo 0 > /proc/sys/net/ipv6/conf/docker0/disable_ipv6; ip address add fd00:3::1/64 dev docker0 nodad; '
          'nsenter --net=/run/netns/container sh -ec "echo 0 > /proc/sys/net/ipv6/conf/eth0/disable_ipv6; '
          'ip address add fd00:3::2/64 dev eth0 nodad; ip route add default via fd00:3::1"')
    fail_unless(observe('fd00:2::1', tcp, 8053) in high, 'IPv6 keeps the source port')
    # An exception also applies to a server that the container has already tried.
    shell('nft add rule inet nomad_source_ports admin ip daddr 10.0.0.1 accept')
    check_equal(observe('10.0.0.1', udp, 8056), 8056)
    # A container with many destinations fills no set, and loses no further packets. Its routed connections stay as they are.
    with network_enter('container'), socket.socket(type=udp) as sender:
        sender.bind(('', 8057))
        for last in range(200):
            sender.sendto(b'x', (f'192.0.2.{last}', 53))
    fail_unless(source_port_observe('container', '10.0.0.5', udp, 8058) in high, 'a busy container keeps the source port')
    pairs = subprocess.check_output('nft list set inet nomad_source_ports pairs4'.split(), text=True)
    fail_unless(pairs.count('192.0.2.') <= 16, pairs)
    check_equal(observe('10.0.0.3', udp, 40001), 40001)
    shell('rules=$(nft list table inet nomad_source_ports); echo "$rules" | unshare --net nft -f -')  # Operators save their rules.
    # The name of the bridge does not matter, except for the bridges of Kubernetes.
    for number, (bridge, keeps_port) in enumerate((('shop0', False), ('cni0', True))):
        shell(f'''ip netns add {bridge}; ip link add {bridge} up type bridge; ip address add 10.7.{number}.1/24 dev {bridge}
            ip link add wire{number} up master {bridge} type veth peer name eth0 netns {bridge}; ip -n {bridge} link set eth0 up
            ip -n {bridge} address add 10.7.{number}.2/24 dev eth0; ip -n {bridge} route add default via 10.7.{number}.1
            iptables -w -t nat -A POSTROUTING -s 10.7.{number}.0/24 -j MASQUERADE
            iptables -w -I FORWARD -i {bridge} -j ACCEPT; iptables -w -I FORWARD -o {bridge} -j ACCEPT''')
        check_equal(source_port_observe(bridge, '10.0.0.5', tcp, 8060 + number) == 8060 + number, keeps_port)
    shell('nft delete table inet nomad_source_ports')
    a.until(lambda: 'source ports of containers were missing' in a.tail(1000), 'the repair of the rules')
    fail_unless(observe('10.0.0.5', udp, 8055) in high, 'the restored rules keep the source port')
    # If nft fails or is missing, only containers of trusted namespaces start. Running containers continue.
    nft = pathlib.Path('/usr/sbin/nft')
    nft.unlink()
    nft.write_text('#!/bin/sh\necho no nf_tables; exit 1\n')
    nft.chmod(0o755)
    a.stop()
    a.start()
    task['Config']['ports'] = []
    for name, reason in ('broken', 'no nf_tables'), ('missing', "'nft' was not found"):
        job_submit(a, name, task, network={'Mode': 'host'}, kind='batch', RestartPolicy={'Attempts': 0, 'Mode': 'fail'},
                   ReschedulePolicy={'Attempts': 0, 'Unlimited': False})
        events = json.dumps(alloc_wait(a, name, 'failed')['TaskStates']['web']['Events'])
        fail_unless(reason in events and 'must install nftables' in events and '"Started"' not in events, events)
        nft.unlink(missing_ok=True)
    check_equal(engine.run_client('inspect', '-f', '{{.State.Pid}}', f'web-{alloc["ID"]}'), pid)
    a.stop()
    (a.etc / 'trusted.hcl').write_text('client {\n  options = { "metadata.namespaces" = "default" }\n}\n')
    a.start()
    job_submit(a, 'trusted', task, network={'Mode': 'host'})
    fail_unless('cannot restrict the source ports' in json.dumps(alloc_wait(a, 'trusted')['TaskStates']), 'the task has no warning')
    jobs_purge(a)
    a.close()


def test_loopback_stays_inside_the_node(each_firewall):
    """Other hosts do not reach a port that is forwarded from 127.0.0.1. Tasks pose neither as the loopback interface nor as a router."""
    a = agent_start('client {\n  host_network "local" {\n    cidr = "127.0.0.1/32"\n  }\n}\n')
    job_submit(a, 'web', task_config('web', web_script('here')), network={'Mode': 'bridge', 'DynamicPorts': [
        {'Label': 'private', 'To': 80, 'HostNetwork': 'local'}, {'Label': 'public', 'To': 80}]})
    alloc = alloc_wait(a, 'web')
    pages = {port['Label']: f'{port["HostIP"]}:{port["Value"]}' for port in alloc['AllocatedResources']['Shared']['Ports']}
    a.until(lambda: urllib.request.urlopen(f'http://{pages["private"]}/', timeout=2), 'the page at the loopback address')
    subprocess.run(['sh', '-ec', 'ip netns add lan; ip link set switch netns lan; ip -n lan link set switch up; '
                    'ip -n lan address add 10.0.0.1/24 dev switch'], check=True)
    network_send_loopback_to('lan', NODE_IP)
    check_equal([network_get_page('lan', pages['public']), network_get_page('lan', pages['private'], timeout=1)], ['here', ''])
    network_send_loopback_to(alloc['ID'], '172.26.64.1')
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as service:
        service.bind(('172.26.64.1', 0))
        service.settimeout(30)
        for source in '127.0.0.5', alloc['NetworkStatus']['Address']:
            subprocess.run(['ip', 'netns', 'exec', alloc['ID'], '/usr/bin/python3', '-c', 'import socket; s = socket.socket(type=socket.SOCK_DGRAM); '
                            f's.bind(("{source}", 0)); s.sendto(b"x", {service.getsockname()})'], check=True)
        check_equal(service.recvfrom(1)[1][0], alloc['NetworkStatus']['Address'])
    check_equal(pathlib.Path('/proc/sys/net/ipv6/conf/nomad/accept_ra').read_text(), '0\n')
    agent_end(a)


def test_addresses_of_host_networks():
    """The operator can choose the bridge and its subnets. Tasks have IPv6 addresses, and ports can be published on the addresses of host networks."""
    link, prefix = 'lab', 'fd00:7'
    subprocess.run(['ip', 'link', 'add', link, 'type', 'bridge'], check=True)
    for address in f'{prefix}::1/64', '10.211.0.1/32':
        subprocess.run(['ip', 'addr', 'add', address, 'dev', link, *['nodad'] * (':' in address)], check=True)
    subprocess.run(['ip', 'link', 'set', link, 'up'], check=True)
    launcher_allow(networks='tasks', subnets=f'10.77.0.0/24 {prefix}:1::/64')
    a = agent_start(f"""
client {{
  bridge_network_name        = "tasks"
  bridge_network_subnet      = "10.77.0.0/24"
  bridge_network_subnet_ipv6 = "{prefix}:1::/64"
  host_network "six" {{
    cidr = "{prefix}::/64"
  }}
  host_network "lab" {{
    cidr = "10.211.0.1/32"
  }}
}}""", bridge='tasks')
    port, = free_ports(1)
    job_submit(a, 'web', task_config('web', web_script('both')), network={'Mode': 'bridge', 'DynamicPorts': [
        {'Label': 'http', 'To': 80, 'HostNetwork': 'six'}], 'ReservedPorts': [
        {'Label': 'lab', 'To': 80, 'Value': port, 'HostNetwork': 'lab'}]})
    alloc = alloc_wait(a, 'web')
    ports = {p['Label']: p for p in alloc['AllocatedResources']['Shared']['Ports']}
    check_equal(alloc['NetworkStatus']['Address'].startswith('10.77.0.'), True)
    check_equal(ports['http']['HostIP'], f'{prefix}::1')
    check_equal((ports['lab']['HostIP'], ports['lab']['Value']), ('10.211.0.1', port))
    for at in (f'[{prefix}::1]:{ports["http"]["Value"]}', f'10.211.0.1:{port}', f'[{alloc["NetworkStatus"]["AddressIPv6"]}]:80',
               f'{alloc["NetworkStatus"]["Address"]}:80'):
        a.until(lambda u=f'http://{at}/': urllib.request.urlopen(u, timeout=2).read() == b'both\n', f'the page at {at}')
    subprocess.Popen(['busybox', 'httpd', '-f', '-p', f'[{prefix}::1]:{port}', '-h', a.data])
    ask_it = f'exec 3<>/dev/tcp/{prefix}::1/{port}; printf "GET /launcher.lock HTTP/1.0\\r\\n\\r\\n" >&3; head -n 1 <&3'
    a.until(lambda: ' 200 ' in a.cli('alloc', 'exec', '-task', 'web', alloc['ID'], 'timeout', '5', '/bin/bash', '-c', ask_it),
            'an answer of the IPv6 server on the node')
    agent_end(a)


def cni_list_rules():
    rules = subprocess.check_output(['iptables-save'], text=True).splitlines()
    return sorted(rule for rule in rules if rule.startswith('-A') and 'CNI-' in rule)


@pytest.mark.parametrize('user', ['nomad', 'root'])
@pytest.mark.full_cases('nomad')
def test_cni_network(user):
    """A group uses a CNI network of the operator's configuration."""
    path = '/usr/lib/cni'
    if not pathlib.Path(path, 'portmap').exists():
        raise Unavailable(f'{path} contains no CNI programs: install containernetworking-plugins')
    folder = pathlib.Path('/etc/cni/nomad')  # The default folder is below /opt, which the sandbox shares with the machine.
    folder.mkdir(parents=True)
    if user != 'root':
        launcher_allow(cni_configs=folder)
    bridge, net = 'cni0', '10.90.0'
    leases = folder / 'leases' / 'lab'
    (folder / 'lab.conflist').write_text(json.dumps({'cniVersion': '0.4.0', 'name': 'lab', 'plugins': [
        {'type': 'bridge', 'bridge': bridge, 'dns': {'nameservers': [f'{net}.1']}, 'isGateway': True, 'ipMasq': True, 'ipam': {
            'type': 'host-local', 'dataDir': str(folder / 'leases'), 'ranges': [[{'subnet': f'{net}.0/24'}]],
            'routes': [{'dst': '0.0.0.0/0'}]}},
        {'type': 'firewall', 'backend': 'iptables'},
        {'type': 'portmap', 'capabilities': {'portMappings': True}, 'snat': True}]}))
    is_hardened = user != 'root'
    a = agent_start(f'client {{\n  cni_config_dir = "{folder}"\n  cni_path = "{path}"\n'
                    f'  options = {{ "driver.hardened" = "{str(is_hardened).lower()}" }}\n}}\n', user=user)
    lan_create()
    job_submit(a, 'web', task_config('web', web_script('lab')), network={'Mode': 'cni/lab', 'DynamicPorts': [{'Label': 'http', 'To': 80}]})
    job_submit(a, 'nowhere', task_config('t', 'true'), network={'Mode': 'cni/none'})
    alloc = alloc_wait(a, 'web')
    check_equal(page_wait(a, alloc), 'lab\n')
    check_equal(alloc['NetworkStatus']['Address'].startswith(net), True)
    check_equal(alloc['NetworkStatus']['DNS']['Servers'], [f'{net}.1'])
    check_equal((leases / alloc['NetworkStatus']['Address']).exists(), True)
    check_equal(source_port_observe(alloc['ID'], '10.0.0.1', socket.SOCK_DGRAM, 8053, datagrams=2) != 8053, is_hardened)
    a.kill()
    a.start()
    a.until(lambda: a.get(f'/v1/client/allocation/{alloc["ID"]}/stats'), 'the node knows it')
    check_equal(page_wait(a, alloc), 'lab\n')
    if user != 'root':
        before = cni_list_rules()
        subprocess.run('nft flush table inet nomad_source_ports; flush set inet nomad_source_ports cni4'.split(), check=True)
        subprocess.run(['iptables-restore', '-w'], input='*filter\nCOMMIT\n*nat\nCOMMIT\n', text=True, check=True)
        a.until(lambda: a.tail(1000).count('were missing, and were restored') >= 2, 'both repairs after a reload of the firewall')
        fail_unless(source_port_observe(alloc['ID'], '10.0.0.1', socket.SOCK_DGRAM, 8054, datagrams=2) >= 32768, 'the source port is low')
        check_equal(cni_list_rules(), before)
        check_equal(page_wait(a, alloc), 'lab\n')
    a.until(lambda: 'missing network' in a.cli('job', 'status', 'nowhere'), 'the reason why a job with an unknown network waits')
    agent_end(a)
    check_equal([p.name for p in leases.glob('10.*')], [])
    rules = subprocess.run(['iptables-save'], check=True, capture_output=True, text=True).stdout
    check_equal([r for r in rules.splitlines() if alloc['ID'] in r], [])


@pytest.mark.full_cases('nft')
def test_launcher_killed(each_firewall):
    """The launcher is killed while it creates networks: the next one completes them."""
    a = agent_start()
    names = [f'w{i}' for i in range(16)]
    for name in names:
        job_submit(a, name, task_config('web', web_script(name)))
        for pid in process_find_children(a.proc.pid, 'nomad-launcher') if int(name[1:]) % 4 == 3 else ():
            time.sleep(random.uniform(0, 0.1))  # kill the launcher at a random moment
            os.kill(pid, signal.SIGKILL)
            a.until(lambda p=pid: not process_is_alive(p), 'the end of the launcher')
    for name in names:
        check_equal(page_wait(a, alloc_wait(a, name)), f'{name}\n')
    agent_end(a)


def alloc_traces(a, ids):
    """Returns links, namespaces, control groups, mounts, processes and folders that contain the ID of one of these allocations."""
    wires = set(map(wire_name, ids))
    links = {link['ifname'] for link in json.loads(subprocess.run(['ip', '-j', 'link'], check=True, capture_output=True).stdout)}
    groups = {pathlib.Path(top).name for top, _, _ in os.walk('/sys/fs/cgroup')}
    mounts = pathlib.Path('/proc/self/mountinfo').read_text().splitlines()
    programs = []
    for p in pathlib.Path('/proc').glob('[0-9]*'):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the process has ended meanwhile
            programs.append((p / 'cmdline').read_bytes())
    return ([f'link {x}' for x in links & wires] +
            [f'namespace {p.name}' for p in pathlib.Path('/run/netns').glob('*') if p.name in ids] +
            [f'control group {g}' for g in groups if g[:36] in ids] +
            [f'mount {m}' for m in mounts if str(a.data) in m and any(i in m for i in ids)] +
            [f'process {p}' for p in programs if any(i.encode() in p for i in ids)] +
            [f'folder {p}' for p in a.data.glob('*/*') if p.name[:36] in ids])


@pytest.mark.timeout(600)
@pytest.mark.full
def test_many_allocations():
    """After 200 allocations were started and stopped, none of their namespaces, firewall rules, mounts, control groups, addresses,
    processes or folders is left."""
    a = agent_start()
    for driver in 'exec', 'raw_exec':
        job_submit(a, driver, task_config('t', 'exec sleep 600', driver=driver), count=ALLOCS // 2)
    for driver in 'exec', 'raw_exec':
        a.until(lambda d=driver: len(a.allocs(d, 'running')) == ALLOCS // 2, f'{ALLOCS // 2} running allocations of {driver}', timeout=180)
    allocs = [a.get(f'/v1/allocation/{x["ID"]}') for d in ('exec', 'raw_exec') for x in a.allocs(d)]
    check_equal(len({x['NetworkStatus']['Address'] for x in allocs}), ALLOCS)
    ids = {x['ID'] for x in allocs}
    for kind in 'link', 'namespace', 'control group', 'mount', 'process', 'folder':  # each kind is found while the tasks run
        check_equal(any(t.startswith(kind) for t in alloc_traces(a, ids)), True)
    for driver in 'exec', 'raw_exec':
        a.call('DELETE', f'/v1/job/{driver}?purge=true')
    try:
        a.until(lambda: not network_parts(a), 'the removal of all networks', timeout=180)
    except Failure as e:
        raise Failure(f'{network_parts(a)[:8]}: {e}') from None

    def allocations_collected():
        """Requests garbage collection each time, because the servers collect an allocation only after its node has reported its end."""
        a.put('/v1/system/gc')
        return not alloc_traces(a, ids)

    try:
        a.until(allocations_collected, 'the removal of everything else')
    except Failure as e:
        raise Failure(f'{alloc_traces(a, ids)[:8]}: {e}') from None
    a.close()


@pytest.mark.full_cases('nft')
def test_operator_rules_apply(each_firewall):
    """The rules that networks.md shows block an address for tasks, and remain when the client removes its own rules
    and creates them again."""
    a = agent_start()
    (a.dir / 'index.html').write_text('metadata')
    # This namespace imitates the metadata service of a cloud. Its port is one that the client does not block by itself.
    service = subprocess.Popen(['unshare', '--net', 'sh', '-c', f'echo; exec busybox httpd -f -p 81 -h {a.dir}'], stdout=subprocess.PIPE)
    service.stdout.readline()
    there = f'nsenter -t {service.pid} -n'
    subprocess.run(['sh', '-ec', f'''
        ip link add cloud type veth peer name eth0 netns {service.pid}
        ip address add 169.254.169.1/24 dev cloud; ip link set cloud up
        {there} ip address add 169.254.169.254/24 dev eth0; {there} ip link set eth0 up'''], check=True)
    job_submit(a, 'web', task_config('t', 'exec sleep 600'))
    request = 'alloc', 'exec', '-i=false', alloc_wait(a, 'web')['ID'], 'busybox', 'wget', '-qO-', 'http://169.254.169.254:81/'
    a.until(lambda: 'metadata' in a.cli(*request), 'an answer of the metadata service')
    page = (ROOT / 'docs/guide/network/networks.md').read_text()
    if each_firewall == 'nft':
        fail_unless(f'table ip nomad_{a.bridge} {{' in network_parts(a), f'the client does not use nft: {network_parts(a)}')
        rules = re.search(r'```nft\n(.*?)```', page, re.S)[1]
        subprocess.run(['nft', '-f', '-'], input=rules, text=True, check=True)
    else:
        subprocess.run(re.search(r'iptables -I NOMAD-ADMIN .*', page)[0].split(), check=True)
    fail_unless('Connection refused' in (output := a.cli(*request, code=1)), f'the request ends with: {output}')
    for reload in ('flush', 'delete') if each_firewall == 'nft' else ():
        subprocess.run(['nft', '-f', '-'], input=f'{reload} table inet NOMAD\n{rules}', text=True, check=True)
        a.until(lambda: 'Connection refused' in a.cli(*request, code=None), f'the rule after "{reload}"')
    jobs_purge(a)
    a.until(lambda: not network_parts(a), "the removal of the client's rules")
    job_submit(a, 'again', task_config('t', 'exec sleep 600'))
    output = a.cli(*request[:3], alloc_wait(a, 'again')['ID'], *request[4:], code=1)
    fail_unless('Connection refused' in output, f'in a new network, the request ends with: {output}')
    agent_end(a)


def test_cni_files_with_a_single_plugin():
    folder = pathlib.Path('/etc/cni/nomad')
    folder.mkdir(parents=True)
    launcher_allow(cni_configs=folder)
    networks = {'conf': '10.91.0.', 'json': '10.92.0.'}
    for name, prefix in networks.items():
        (folder / f'lab.{name}').write_text(json.dumps({'cniVersion': '0.4.0', 'name': name, 'type': 'bridge', 'bridge': name, 'ipam': {
            'type': 'host-local', 'dataDir': str(folder / 'leases'), 'subnet': f'{prefix}0/24'}}))
    agent = agent_start(f'client {{\n  cni_config_dir = "{folder}"\n  cni_path = "/usr/lib/cni"\n}}\n')
    for name, prefix in networks.items():
        job_submit(agent, name, task_config('t', 'cat /proc/net/fib_trie; exec sleep 600'), network={'Mode': f'cni/{name}'})
        for address in prefix, '127.0.0.1':
            agent.wait_for_log(agent.wait_for_alloc(name)['ID'], address)
