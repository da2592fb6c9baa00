# SPDX-License-Identifier: Apache-2.0
"""A port passes from one namespace to another. The real Traefik must send no request to the wrong one.

The node of the instances has one dynamic port. The test answers in place of the tasks, with sockets that these tasks create."""
import http.client
import json
import pathlib

import pytest

from lib import Agent, check_contains, check_equal, conda_install, traefik
from lib.hostile import SOCKET_SOURCE, job_submit, task_socket
from lib.network import CLIENT_CONFIG, NODE_IP, ethernet_create
from lib.sandbox import MS_BIND, mount

PORT = 20000
CONFIG = CLIENT_CONFIG + f'server {{\n heartbeat_grace = "10m"\n}}\nclient {{\n min_dynamic_port = {PORT}\n max_dynamic_port = {PORT}\n}}\n'
PROXY_GROUP = 'network {\n port "http" {\n static = 8080\n}\n port "https" {}\n}\n' + ''.join(
    f'service {{\n name = "{label}"\n provider = "nomad"\n port = "{label}"\n}}\n' for label in ('http', 'https'))
PROXY_ARGS = ['--entrypoints.http.address=:8080', '--entrypoints.https.address=:${NOMAD_PORT_https}', '--global.checknewversion=false',
              '--providers.file.directory=${NOMAD_SECRETS_DIR}/ingress', '--providers.providersthrottleduration=100ms']


def on_node(name):
    return f'constraint {{\n attribute = "${{node.unique.name}}"\n value = "{name}"\n}}\n'


def cluster_start():
    """Returns the agent that runs the instances, and the agent of the proxy."""
    ethernet_create()
    program = pathlib.Path('/usr/bin/traefik')
    program.touch()
    mount(conda_install(f'traefik={traefik.VERSION}') / 'traefik', program, flags=MS_BIND)
    agent = Agent(name='main', config=CONFIG)
    edge = Agent(name='edge', join=agent)
    agent.start()
    edge.start()
    for name in 'shop', 'thief':
        agent.cli('namespace', 'apply', agent.job_file(f'name = "{name}"\ningress {{\n hosts = ["{name}.test"]\n proxy_namespace = "default"\n}}\n'))
    job_submit(agent, 'proxy', f'command = "{program}"\n args = {json.dumps(PROXY_ARGS)}', kind='service', memory=256,
               group=on_node('edge') + PROXY_GROUP, task='user = "nobody"\n ingress_plugin {\n type = "traefik"\n}')
    return agent, edge


def source_submit(agent, namespace, name, group=''):
    """Submits a job that creates sockets, and returns the ID of its allocation."""
    job_submit(agent, name, f'command = "/usr/bin/python3"\n args = ["-c", {json.dumps(SOCKET_SOURCE)}]', namespace=namespace, kind='service',
               group=on_node('main') + group)
    return agent.until(lambda: agent.get(f'/v1/job/{name}/allocations?namespace={namespace}'), f'an allocation of {name}')[0]['ID']


def instance_start(agent, namespace, name='web'):
    """Starts an instance, and waits for its route. Returns its listener."""
    alloc = source_submit(agent, namespace, name, f'''network {{\n port "http" {{}}\n}}
        service {{\n name = "web"\n provider = "nomad"\n port = "http"\n ingress {{\n hosts = ["{namespace}.test"]\n}}\n}}''')
    agent.wait_for_log(alloc, 'ready', f'-namespace={namespace}')
    agent.until(lambda: traefik.request(8080, f'{namespace}.test')[0] == 502, 'a route to the closed port')
    listener = task_socket(namespace, address=(NODE_IP, PORT))
    listener.listen()
    return listener


def job_stop(agent, namespace, name):
    agent.cli('job', 'stop', '-detach', '-yes', '-no-shutdown-delay', f'-namespace={namespace}', name)
    agent.until(lambda: {alloc['ClientStatus'] for alloc in agent.get(f'/v1/job/{name}/allocations?namespace={namespace}')} == {'complete'},
                f'the end of {name}')


def request_answer(caller, host, listener, header=''):
    """Sends a request, which must arrive at a new connection of the listener. Answers it, and returns this connection."""
    caller.request('GET', '/', headers={'Host': host})
    connection = listener.accept()[0]
    check_contains(connection.recv(4096).decode(), f'Host: {host}\r\n')
    connection.sendall(f'HTTP/1.1 200 OK\r\n{header}Content-Length: 0\r\n\r\n'.encode())
    check_equal(caller.getresponse().read(), b'')
    return connection


def kept_connection_gets_no_request(agent):
    """After the header WWW-Authenticate, Traefik uses one pool for all requests of the caller's connection."""
    caller = http.client.HTTPConnection('127.0.0.1', 8080, timeout=30)
    with instance_start(agent, 'thief') as listener:
        request_answer(caller, 'thief.test', listener, 'WWW-Authenticate: NTLM\r\n').close()
        kept = request_answer(caller, 'thief.test', listener)
    job_stop(agent, 'thief', 'web')
    with kept, instance_start(agent, 'shop') as listener:
        request_answer(caller, 'shop.test', listener).close()


def stale_route_keeps_its_port(agent, edge):
    def check_port_is_denied():
        with pytest.raises(PermissionError):
            task_socket('thief', address=(NODE_IP, PORT))

    def until_wait_is_explained(alloc):
        state = agent.until(lambda: next(
            state for state in agent.get(f'/v1/allocation/{alloc}?namespace=thief')['TaskStates'].values()
            if any(f'ingress proxy {proxy[:8]}' in event['DisplayMessage'] for event in state['Events'])), 'an event that names the proxy')
        check_equal(state['State'], 'pending')

    proxy = agent.wait_for_alloc('proxy')['ID']
    agent.wait_for_log(source_submit(agent, 'thief', 'unreserved'), 'ready', '-namespace=thief')
    edge.kill()
    job_stop(agent, 'shop', 'web')
    check_port_is_denied()
    agent.until(lambda: agent.cli('system', 'gc') is not None and len(list(agent.data.glob('alloc/*-*'))) == 1, 'the removal of the ended allocations')
    agent.kill()
    agent.start()
    waiting = source_submit(agent, 'thief', 'static', f'network {{\n port "p" {{\n static = {PORT}\n}}\n}}')
    until_wait_is_explained(waiting)
    check_port_is_denied()
    check_equal(traefik.request(8080, 'shop.test')[0], 502)
    job_stop(agent, 'thief', 'static')
    agent.until(lambda: any(key.startswith('unique.network.retained-ports.') and value == str(PORT) for node in agent.get('/v1/nodes')
                            for key, value in agent.get(f'/v1/node/{node["ID"]}')['Attributes'].items()), 'the attribute for the scheduler')

    agent.wait_for_log(source_submit(agent, 'shop', 'next', 'network {\n port "p" {}\n}'), 'ready', '-namespace=shop')
    job_stop(agent, 'shop', 'next')
    job_stop(agent, 'thief', 'unreserved')
    waiting = source_submit(agent, 'thief', 'last', f'network {{\n port "p" {{\n static = {PORT}\n}}\n}}')
    until_wait_is_explained(waiting)
    edge.start()
    agent.wait_for_log(waiting, 'ready', '-namespace=thief')
    check_equal(traefik.request(8080, 'shop.test')[0], 404)
    task_socket('thief', address=(NODE_IP, PORT)).close()


@pytest.mark.full
def test_next_holder_of_a_port_gets_only_its_requests():
    agent, edge = cluster_start()
    kept_connection_gets_no_request(agent)
    stale_route_keeps_its_port(agent, edge)
