# SPDX-License-Identifier: Apache-2.0
"""Services in DNS: dig sends queries to an agent with server and client, and to a client alone."""
import os
import re
import shutil
import signal
import socket
import struct
import subprocess

import pytest

from lib import Agent, Failure, Unavailable, check_contains, check_equal, free_ports

JOB = '''
job "api" {
  group "g" {
    count = 2
    network {
      port "http" {}
    }
    service {
      name     = "api"
      provider = "nomad"
      port     = "http"
      tags     = ["v1.2"]
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
'''


class Names:
    """Sends queries to one port with the program dig."""

    def __init__(self, port):
        if not shutil.which('dig'):
            raise Unavailable('dig is missing: install bind9-dnsutils')
        self.port = port

    def send_query(self, name, kind='A', *more):
        """Returns the status, the records of the answer, and the whole output."""
        text = subprocess.run(['dig', '@127.0.0.1', '-p', str(self.port), name, kind, '+tries=3', '+time=10', *more],
                              capture_output=True, text=True, timeout=60).stdout
        if 'status: ' not in text or 'WARNING: Message' in text or 'malformed' in text:
            raise Failure(f'{name} {kind}: {text}')
        answer = text.partition(';; ANSWER SECTION:\n')[2].partition('\n\n')[0].splitlines()
        return text.partition('status: ')[2].partition(',')[0], [a.split()[3:] for a in answer], text


def check_names(names, services):
    """Checks that DNS returns the same services as the API. Returns true, so that callers can wait for it."""
    address, ports = services[0]['Address'], sorted(str(s['Port']) for s in services)
    check_equal(names.send_query('api.service.nomad')[:2], ('NOERROR', [['A', address]]))
    check_equal(names.send_query('v1.2.API.service.default.ns.nomad', 'A', '+tcp')[:2], ('NOERROR', [['A', address]]))
    for name in 'api.service.nomad', '_api._tcp.service.nomad':
        code, answer, text = names.send_query(name, 'SRV')
        check_equal(sorted(a[3] for a in answer), ports)
        target = answer[0][4]
        if 'ADDITIONAL SECTION' not in text or f'\tA\t{address}' not in text:
            raise Failure(f'the answer contains no address: {text}')
        check_equal(names.send_query(target)[1], [['A', address]])
    check_equal(names.send_query('api.service.nomad', 'AAAA')[:2], ('NOERROR', []))
    for name in 'v2.api.service.nomad', 'other.service.nomad', 'api.service.dev.ns.nomad':
        code, _, text = names.send_query(name)
        check_equal(code, 'NXDOMAIN')
        if '\tSOA\t' not in text:
            raise Failure(f'no SOA: {text}')
    check_equal(names.send_query('example.org')[0], 'REFUSED')
    return True


def dns_enable(agent, token, settings=''):
    """Lets the agent answer queries with this token from its next start. Returns the sender of queries."""
    port, = free_ports(1)
    agent.config.write_text(f'dns {{\n  enabled = true\n  port = {port}\n  token = "{token}"\n  {settings}\n}}\n')
    return Names(port)


def test_names_of_services():
    """Servers and clients return the names of services until the job stops."""
    agent = Agent().start()
    agent.put('/v1/acl/policy/dns', {'Name': 'dns', 'Rules': 'namespace "*" {\n  capabilities = ["read-job"]\n}'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['dns']})['SecretID']
    agent.stop()
    server_names = dns_enable(agent, token)
    agent.start().cli('job', 'run', '-detach', agent.job_file(JOB))
    agent.until(lambda: len(agent.get('/v1/service/api')) == 2, 'two instances')
    services = agent.get('/v1/service/api')
    agent.until(lambda: check_names(server_names, services), 'correct answers of the server')

    client = Agent(name='client', join=agent)
    client_names = dns_enable(client, token, 'ttl = "7s"')
    client.start()
    client.until(lambda: check_names(client_names, services), 'correct answers of the client')
    client.until(lambda: client_names.send_query('api.service.nomad')[2].partition(';; ANSWER SECTION:\n')[2].split()[1] == '7',
                 'dns.ttl in the answer')
    agent.cli('job', 'stop', '-detach', 'api')
    agent.until(lambda: client_names.send_query('api.service.nomad')[0] == 'NXDOMAIN', 'an answer without the stopped service')
    client.stop()
    agent.close()


def test_names_with_access_control():
    """Queries are refused until the token `dns.token` exists."""
    secret = '8f2b1c00-6d5a-4d2f-9e64-0c5d1f0a7b11'
    agent = Agent()
    names = dns_enable(agent, secret)
    agent.start(node=False)
    agent.until(lambda: names.send_query('api.service.nomad')[0] == 'REFUSED', 'a refused query')
    refusal = agent.cli('acl', 'bootstrap', '-', stdin=secret, code=1)
    (agent.data / 'server/acl-bootstrap-reset').write_text(re.search(r'reset index: (\d+)', refusal)[1])
    agent.put('/v1/acl/bootstrap', {'BootstrapSecret': secret})
    agent.until(lambda: names.send_query('api.service.nomad')[0] == 'NXDOMAIN', 'an answer')


def test_responder_survives_bad_clients_and_crashes():
    """A connection carries many questions, and no other process can take the port, even after a crash of the plugin."""
    agent = Agent()
    names = dns_enable(agent, '')
    agent.start(node=False)
    address = '127.0.0.1', names.port
    for message in b'\0\0', b'\0\1x', b'\xff\xffx':
        with socket.create_connection(address) as connection:
            connection.sendall(message)
    with socket.create_connection(address, 60) as connection, connection.makefile('rb') as answers:
        questions = [struct.pack('>6H', number, 0, 1, 0, 0, 0) + b'\2s%d\7service\5nomad\0\0\1\0\1' % (number % 5) for number in range(20)]
        connection.sendall(b''.join(struct.pack('>H', len(question)) + question for question in questions))
        for question in questions:
            check_equal(answers.read(*struct.unpack('>H', answers.read(2)))[:2], question[:2])
    assert 'a controller has stopped' not in agent.log.read_text()
    os.kill(*agent.plugin_workers('dns'), signal.SIGKILL)
    with socket.socket(type=socket.SOCK_DGRAM) as thief, pytest.raises(OSError, match='in use'):
        thief.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        thief.bind(address)
    agent.until(lambda: names.send_query('0a000001.addr.nomad')[1] == [['A', '10.0.0.1']], 'an answer of the next worker')


def test_queries_do_not_fill_the_audit_log():
    """Anybody can send queries, so they cause no events. The lookup of a user does."""
    agent = Agent().start(node=False)
    token = agent.put('/v1/acl/token', {'Type': 'management', 'Name': 'of-the-responder'})['SecretID']
    agent.stop()
    names = dns_enable(agent, token)
    agent.config.write_text(agent.config.read_text() + 'audit {\n  enabled = true\n}\n')
    agent.start(node=False)
    agent.until(lambda: names.send_query('random.service.nomad')[0] == 'NXDOMAIN', 'an answer')
    for label in r'\.\.', r'\.', '%2e%2e', 'a/b', 'a?b', '_._tcp', r'_\.\.._tcp':
        names.send_query(f'{label}.service.nomad')
    agent.get('/v1/service/of-a-user')
    events = (agent.data / 'audit' / 'audit.log').read_text()
    assert '/v1/service/of-a-user' in events and 'of-the-responder' not in events


def test_outage_is_an_event_of_the_node():
    agent = Agent()
    dns_enable(agent, '')
    agent.start()
    node = agent.get('/v1/nodes')[0]['ID']

    def messages():
        return [event['Message'].partition(':')[0] for event in agent.get(f'/v1/node/{node}')['Events'] if event['Subsystem'] == 'Controller']

    agent.until(lambda: messages() == ['Plugin "dns" is running'], 'the event of the start')
    os.kill(*agent.plugin_workers('dns'), signal.SIGKILL)
    agent.until(lambda: messages()[1:] == ['Plugin "dns" has stopped', 'Plugin "dns" is running'], 'both events')
    check_contains(agent.cli('node', 'status', node), 'Plugin "dns" has stopped: ')


def test_outage_affects_only_the_health_of_jobs_that_ask_this_agent():
    """Another agent still returns the name. The job "caller" has a check that needs the failing responder."""
    server = Agent().start()
    server.put('/v1/acl/policy/dns', {'Name': 'dns', 'Rules': 'namespace "*" {\n  capabilities = ["read-job"]\n}'})
    own, other = (server.put('/v1/acl/token', {'Type': 'client', 'Policies': ['dns']}) for _ in range(2))
    server.stop()
    names = dns_enable(server, own['SecretID'])
    server.start()
    job = JOB.replace('count = 2', 'update {\n min_healthy_time = "0s"\n }')
    script = ('busybox httpd -h local -p $NOMAD_PORT_http -f & while sleep 0.5; do '
              f'dig @127.0.0.1 -p {names.port} +short api.service.nomad | grep -q ^127 && touch local/ok || rm -f local/ok; done')
    caller = job.replace('"api"', '"caller"').replace('/bin/sleep', '/bin/sh').replace('"600"', f'"-c", "{script}"')
    check = 'check {\n type = "http"\n path = "/ok"\n interval = "1s"\n timeout = "30s"\n }'
    for text in job, caller.replace('tags     = ["v1.2"]', check):
        server.cli('job', 'run', '-detach', '-', stdin=text)

    def get_states():
        return {health['JobID']: health['State'] for health in server.get('/v1/jobs/health')}

    server.until(lambda: get_states() == {'api': 'healthy', 'caller': 'healthy'}, 'both jobs')
    client = Agent(name='client', join=server)
    other_names = dns_enable(client, other['SecretID'])
    client.start()
    server.cli('acl', 'token', 'delete', own['AccessorID'])
    server.until(lambda: names.send_query('api.service.nomad')[0] == 'REFUSED', 'the outage')
    server.until(lambda: get_states() == {'api': 'healthy', 'caller': 'down'}, 'the fault of the caller')
    server.until(lambda: other_names.send_query('api.service.nomad')[1] == [['A', '127.0.0.1']], 'the answer of the other agent')


def test_refused_token_is_an_event_of_the_node():
    agent = Agent(config='acl {\n  token_min_expiration_ttl = "1ms"\n}\naudit {\n  enabled = true\n}\n').start()
    node = agent.get('/v1/nodes')[0]['ID']
    policy = {'Name': 'dns', 'Rules': 'namespace "dev" {\n  capabilities = ["read-job"]\n}'}
    token = {'Type': 'client', 'Policies': ['dns']}

    def wait_for_event(text, status):
        def is_last():
            events = [event for event in agent.get(f'/v1/node/{node}')['Events'] if event['Subsystem'] == 'Controller']
            names.send_query('api.service.nomad')  # No token can read this namespace.
            return names.send_query('api.service.dev.ns.nomad')[0] == status and events and text in events[-1]['Message']
        agent.until(is_last, text)

    client = Agent(name='client', join=agent)
    names = dns_enable(client, agent.put('/v1/acl/token', token)['SecretID'])
    client.start()
    node, = agent.until(lambda: [item['ID'] for item in agent.get('/v1/nodes') if item['ID'] != node], 'the second node')
    wait_for_event('cannot read services: dns.token is missing, unknown or has no access', 'REFUSED')
    agent.put('/v1/acl/policy/dns', policy)
    wait_for_event('can read services again', 'NXDOMAIN')
    client.stop()
    names = dns_enable(client, agent.put('/v1/acl/token', token | {'ExpirationTTL': '1ms'})['SecretID'])
    client.start()
    reason = 'dns.token ' if agent.is_aged else 'dns.token has expired'  # The garbage collection deletes the token.
    wait_for_event(f'cannot read services: {reason}', 'REFUSED')
    check_contains(client.log.read_text(), 'a controller cannot read services')
    # The audit log records only the three changes, not the checks that any sender of queries can cause.
    events = (agent.data / 'audit' / 'audit.log').read_text().splitlines()
    checks = [line for line in events if 'READ_JOB' in line and 'OperationReceived' in line]
    assert 1 <= len(checks) <= 3, checks
