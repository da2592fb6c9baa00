# SPDX-License-Identifier: Apache-2.0
"""Agents, jobs and a false metadata service for the tests in which a job attacks its node."""
import json
import socket
import subprocess
import urllib.request

from lib import Agent, wait_until

CLOUD_IP = '10.199.87.1'  # an ordinary address of the false metadata service
METADATA_ADDRESSES = '169.254.169.254', '168.63.129.16', '100.100.100.200', 'fd00:ec2::254'
ONCE = 'restart {\n attempts = 0\n mode = "fail"\n}\nreschedule {\n attempts = 0\n unlimited = false\n}\n'


def agent_create(as_root, config='', raw_exec=False):
    """Returns an agent that has only the restrictions that 'cluster create' writes. Like a client, it accepts all namespaces."""
    agent = Agent(config=config, raw_exec=raw_exec)
    agent.as_root = as_root
    (agent.etc / 'nomad.hcl').write_text(f'plugin_dir = "{agent.etc}/plugins"\n')
    return agent


def job_submit(agent, name, config, *, driver='exec', task='', group='', kind='batch', namespace='default', memory=128, options=()):
    once = '' if kind == 'system' else ONCE  # A system job cannot have a reschedule policy.
    agent.cli('job', 'run', '-detach', *options, agent.job_file(
        f'job "{name}" {{\n type = "{kind}"\n namespace = "{namespace}"\n group "g" {{\n{once}{group}\n'
        f'task "t" {{\n driver = "{driver}"\n{task}\n'
        f'config {{\n{config}\n}}\n resources {{\n cpu = 20\n memory = {memory}\n}}\n}}\n}}\n}}\n'))


def shell(script):
    return f'command = "/bin/sh"\n args = ["-c", {json.dumps(script)}]'


def job_events(agent, name, namespace='default'):
    """Waits for the end of a job, and returns the events of its task."""
    alloc = agent.until(lambda: [alloc for alloc in agent.get(f'/v1/job/{name}/allocations?namespace={namespace}')
                                 if alloc['ClientStatus'] in ('complete', 'failed')], f'the end of {name}')[0]
    return ' '.join(event['DisplayMessage'] for event in alloc['TaskStates']['t']['Events'])


# A socket keeps the control group and the user of its creator, so the test can use it in the place of the task.
SOCKET_SOURCE = '''
import os, socket
server = socket.create_server(chr(0) + os.environ['NOMAD_NAMESPACE'], family=socket.AF_UNIX)
print('ready', flush=True)
while True:
    with server.accept()[0] as peer, socket.socket(*peer.recv(2)) as new:
        socket.send_fds(peer, [b'.'], [new.fileno()])
'''


def task_socket(namespace, kind=socket.SOCK_STREAM, address=None):
    with socket.socket(socket.AF_UNIX) as source:
        source.connect('\0' + namespace)
        source.send(bytes([socket.AF_INET6 if address and ':' in address[0] else socket.AF_INET, kind]))
        new = socket.socket(fileno=socket.recv_fds(source, 1, 1)[1][0])
    new.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    new.settimeout(30)
    if address:
        new.bind(address)
    return new


def cluster_secrets(server):
    """Returns texts that occur only in the private files of a cluster's first server."""
    gossip_key = json.loads((server.etc / 'cluster.json').read_text())['server']['encrypt']
    return [server.management_token, gossip_key, 'PRIVATE KEY']


def metadata_service_start(folder, ports=(80,)):
    """Serves a folder at CLOUD_IP and METADATA_ADDRESSES, in another network that is connected to the node."""
    (folder / 'index.html').write_text('ready\n')
    servers = ''.join(f'busybox httpd -f -p {port} -h {folder} & ' for port in ports)
    service = subprocess.Popen(['unshare', '--net', 'sh', '-c', f'echo; {servers} wait'], stdout=subprocess.PIPE)
    service.stdout.readline()
    there = f'nsenter -t {service.pid} -n'
    subprocess.run(['sh', '-ec', f'''
        ip link add cloud type veth peer name eth0 netns {service.pid}
        ip address add 10.199.87.2/24 dev cloud; ip address add fd87::2/64 dev cloud nodad; ip link set cloud up
        {there} ip address add {CLOUD_IP}/24 dev eth0; {there} ip address add fd87::1/64 dev eth0 nodad
        {there} ip link set eth0 up; {there} ip route add default via 10.199.87.2
        for address in {' '.join(METADATA_ADDRESSES)}; do {there} ip address add $address dev eth0; ip route add $address dev cloud; done
        '''], check=True)
    for host in *(f'{CLOUD_IP}:{port}' for port in ports), f'[{METADATA_ADDRESSES[-1]}]':
        wait_until(lambda: urllib.request.urlopen(f'http://{host}/', timeout=10), f'the metadata service at {host}')
