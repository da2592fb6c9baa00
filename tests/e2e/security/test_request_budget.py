# SPDX-License-Identifier: Apache-2.0
"""A request causes little work and uses little memory, whatever its path, query and headers are.

The tests read the routes and the names of their parameters from the sources, so they also cover new ones. They measure the processor time of
the agent, which does not depend on the load of the machine."""
import base64
import concurrent.futures
import contextlib
import hashlib
import os
import pathlib
import re
import signal
import socket
import ssl
import time
import urllib.parse

import pytest

from lib import ROOT, Agent, Failure, check_contains, check_equal, cluster_start, fail_unless
from lib.wire_node import Node, Session, TlsSocket, msgpack_encode

BUDGET_NS = 10_000_000
MEASUREMENTS = 5  # The agent also works for itself, so the smallest of several measurements is the cost of a request.
PEAK_GROWTH_KB = 16 << 10  # One request can use 1 MiB and 32 times its length, which is 4 MiB at most. The rest is for the heap's reserves.
LONG = 31_000  # bytes; a URL can have 32 KiB
PARAMETERS_MAX, HEADERS_MAX = 512, 256
UUID = '12345678-1234-4234-8234-123456789012'
SOURCES = ROOT / 'host'


def fill(piece, length=LONG):
    return piece * (length // len(piece))


def chain(term, count):
    return ' or '.join([term] * count)


FILTERS = {
    'many comparisons': chain('a is nil', 1100),
    'too many comparisons': chain('a==1', 3800),
    'many errors': chain('a=="\\q"', 1900),
    'errors in parentheses': '(' * 90 + fill(' ', 30_000) + 'a==1',
    'a long selector': fill('a.') + 'a==1',
    'large expressions': chain('Name matches "(abcdefgh){999}"', 700),
    'ranges without case': chain('Name matches `(?i)' + '[\\x{100}-\\x{10ffff}]' * 100 + '`', 6),
    'classes of Unicode': chain('Name matches `' + '\\pL' * 1300 + '`', 4),
    'many states': 'Description matches "(.?){300}(.?){300}[!#]"',
    'many steps': 'Description matches "(.?){80}[!#]"',
    'a large class': 'Description matches `[' + '\\pZ' * 1360 + 'a]{200}[!#]`',
    'nested collections': 'all Meta as k {' * 40 + 'Name != x' + '}' * 40,
}


class Caller:
    def __init__(self, agent, token=''):
        self.agent, self.token, self.connection, self.expensive = agent, token, None, []

    def time_used_ns(self):
        return sum(int((thread / 'schedstat').read_text().split()[0]) for thread in pathlib.Path(f'/proc/{self.agent.proc.pid}/task').iterdir())

    def peak_kb(self):
        return int(re.search(r'VmHWM:\s+(\d+)', pathlib.Path(f'/proc/{self.agent.proc.pid}/status').read_text())[1])

    def send(self, method, target, headers=None):
        """Returns the status and the text of the response, and the processor time that the agent has used."""
        if not self.connection or not self.connection.sock:
            self.connection = self.agent.connection()
            self.connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # Otherwise each long request waits 40 ms.
        before = self.time_used_ns()
        self.connection.request(method, target, headers={'X-Nomad-Token': self.token} | (headers or {}))
        response = self.connection.getresponse()
        text = response.read().decode(errors='replace')
        return response.status, text, self.time_used_ns() - before

    def measure(self, what, method, target, headers=None):
        costs = []
        while len(costs) < MEASUREMENTS and min(costs, default=BUDGET_NS) >= BUDGET_NS:
            status, text, cost = self.send(method, target, headers)
            costs.append(cost)
        fail_unless(status not in (414, 431), f'{method} {target[:60]} with {what} does not reach its route: {text}')
        if min(costs) >= BUDGET_NS:
            self.expensive.append(f'{method} {target[:60]} with {what}: {min(costs) // 1_000_000} ms')
        return status, text

    @contextlib.contextmanager
    def budget(self):
        pathlib.Path(f'/proc/{self.agent.proc.pid}/clear_refs').write_text('5')  # resets the peak
        before = self.peak_kb()
        yield
        fail_unless(not self.expensive, 'these requests exceed the budget:\n' + '\n'.join(self.expensive[:30]))
        fail_unless(self.peak_kb() - before < PEAK_GROWTH_KB, f'the memory of the agent has grown by {self.peak_kb() - before} KiB')


def routes_list():
    """Yields the method and the pattern of each row of the table, and the parameters that its row or the file of its functions name."""
    files = [path.read_text() for module in ('agent', 'api') for path in (SOURCES / module).rglob('*.c')]
    for row in re.findall(r'^[RH]\(.*', (SOURCES / 'api/routes.tbl.h').read_text(), re.M):
        method, pattern, rest = re.match(r'.\((\w+), "([^"]+)", (.*)', row).groups()
        names = set(re.findall(r'(\w+):[bius]=', rest))
        for function in re.findall(r'\b[a-z]+_\w+', re.sub(r'"[^"]*"', '', rest)):
            for text in (text for text in files if re.search(rf'^(void|bool) {function}\(', text, re.M)):
                names |= set(re.findall(r'\((?:\w+->)?(?:r|request|http_request),\s+"([a-z]\w*)"', text))
        yield {'ALL': 'GET', 'PUT_ONLY': 'PUT'}.get(method, method), pattern, sorted(names)


def attacks_list(pattern, names):
    """Yields the name, the target and the headers of each attack on a route."""
    path = re.sub(r':\w+', UUID, pattern)
    literals = '/' + '/'.join(part for part in pattern.split('/')[3:-1] if part[0] != ':') + '/a'
    usual = 'task=t&type=stdout&path=a&offset=0'  # lets handlers get past their first checks
    signed = base64.urlsafe_b64encode(b'{"alg":"RS256","a":[' + b'1,' * 2900 + b'1]}').decode().rstrip('=')
    items = ','.join(f'{number}=' for number in range(9000))
    yield 'a long path', re.sub(r':\w+', fill(literals)[1:], pattern, count=1), {}
    yield 'long headers', f'{path}?need=SUBMIT_JOB' + '&need=SUBMIT_JOB' * 31, {
        'X-Nomad-Token': f'{signed}.{signed}.a', 'Accept-Encoding': fill('a,', 20_000), 'Origin': fill('a', 20_000)}
    yield 'items in a header', path, {'X-Nomad-CSI-Secrets': items}
    yield 'many headers and parameters', f'{path}?' + '&'.join(f'{"p" * 50}{number}=1' for number in range(PARAMETERS_MAX)), {
        f'{"h" * 100}{number}': 'a' for number in range(HEADERS_MAX - 8)}
    yield 'long options', f'{path}?' + '&'.join(f'{name}={fill("%22", 7500)}' for name in ('namespace', 'prefix', 'next_token', 'idempotency_token')), {}
    yield 'a filter', f'{path}?filter={urllib.parse.quote_plus(FILTERS["ranges without case"])}', {}
    for name in names:
        yield f'a long {name}', f'{path}?{name}=[{fill("1,")}1]&{usual}', {}
        if name in REPEATED:
            yield f'a repeated {name}', f'{path}?' + '&'.join(f'{name}={"t" * 45}{number}' for number in range(PARAMETERS_MAX)), {}


REPEATED = {name for module in ('agent', 'api') for path in (SOURCES / module).rglob('*.c') for name in re.findall(r'http_query_at\([^,]+,\s+"(\w+)"', path.read_text())}


def test_every_route():
    """No route spends more than the budget on a caller without a token."""
    stranger, routes = Caller(Agent().start()), list(routes_list())
    fail_unless(len(routes) > 200 and any('topic' in names for *_, names in routes), 'the test cannot read the table of routes')
    with stranger.budget():
        for method, pattern, names in routes:
            for what, target, headers in attacks_list(pattern, names):
                stranger.measure(what, method, target, headers)
        stranger.measure('a redirect', 'GET', '/v1//' + fill('"'))
    status, text, _ = stranger.send('GET', '/v1/event/stream?' + '&'.join(f'topic={number}' for number in range(2900)))
    check_equal((status, text), (414, '414 URI Too Long: a query can have at most 512 parameters'))
    status, text, _ = stranger.send('GET', '/v1/jobs', {f'h{number}': '' for number in range(HEADERS_MAX)})
    check_equal((status, text), (431, '431 Request Header Fields Too Large: a request can have at most 256 headers'))


def test_filters():
    """A filter is compiled only for callers with a right, and then has a budget for parsing and for each object."""
    agent = Agent().start()
    agent.put('/v1/node/pool/a', {'Name': 'a', 'Description': 'a' * 250, 'Meta': {'a': '1', 'b': '2'}})
    user = Caller(agent, agent.token)
    with user.budget():
        answers = {what: user.measure(what, 'GET', '/v1/node/pools?prefix=a&filter=' + urllib.parse.quote_plus(text, safe='="`(){}\\[]'))
                   for what, text in FILTERS.items()}
    for what in 'too many comparisons', 'a long selector', 'large expressions', 'ranges without case':
        check_contains(answers[what][1], 'the filter is too complex')
    for what in 'many states', 'many steps', 'a large class', 'nested collections':
        check_contains(answers[what][1], 'the filter needs too many steps for one object')
    usual = urllib.parse.quote_plus(chain('Name == other', 900) + ' or Description matches "(?i).*A{10}$"')
    check_equal([pool['Name'] for pool in agent.get(f'/v1/node/pools?filter={usual}')], ['a'])
    check_equal(Caller(agent).send('GET', f'/v1/node/pools?filter={usual}')[:2], (403, 'Permission denied'))


def services_register():
    """Starts an agent with 2,000 instances of a service. Returns the agent, and a request that chooses among them with a long key."""
    agent = Agent().start(node=False)
    node = Node(agent)
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'Constraints': [{'LTarget': '${node.unique.id}', 'Operand': '=', 'RTarget': node.id}], 'TaskGroups': [
        {'Name': 'g', 'Count': 16, 'Services': [{'Name': 'web', 'Provider': 'nomad'}], 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}]}})
    agent.until(lambda: len(agent.get('/v1/job/web/allocations')) == 16, 'the allocations')
    allocs = agent.get('/v1/job/web/allocations')
    for first in range(0, 2000, 500):  # A simulated node cannot send more than 256 KiB at once.
        node.call('ServiceRegistration.Upsert', Services=[
            {'ID': f's{number}', 'ServiceName': 'web', 'Namespace': 'default', 'NodeID': node.id, 'JobID': 'web', 'AllocID': allocs[number % 16]['ID']}
            for number in range(first, first + 500)])
    return agent, f'/v1/service/web?choose=1900|{fill("k", 15_000)}'


def test_key_of_choice_is_not_copied():
    agent, target = services_register()
    user = Caller(agent, agent.token)
    peak_kb = user.peak_kb()
    chosen = agent.get(target)
    fail_unless(user.peak_kb() - peak_kb < PEAK_GROWTH_KB, f'the memory of the agent has grown by {user.peak_kb() - peak_kb} KiB')
    fail_unless(len(chosen) == 1900 and chosen != agent.get(target + 'x'), 'the end of the key has no effect')


@pytest.mark.full
@pytest.mark.alone
def test_choice_of_services_pauses():
    """The server answers other requests while it filters the services. The test must not wait for a processor meanwhile."""
    agent, target = services_register()
    user, chosen = Caller(agent, agent.token), agent.get(target)
    text = urllib.parse.quote_plus(chain('ID == x', 900) + ' or ID != x', safe='=')
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        used_ns = [user.time_used_ns()]
        slow = pool.submit(agent.get, f'{target}&filter={text}')
        while not slow.done():
            user.send('GET', '/v1/status/leader')
            used_ns.append(user.time_used_ns())
    check_equal(slow.result(), chosen)
    longest_ns, total_ns = max(after - before for before, after in zip(used_ns, used_ns[1:])), used_ns[-1] - used_ns[0]
    fail_unless(longest_ns < total_ns * 0.8, f'the server has worked for {longest_ns} of {total_ns} ns without answering another request')


def websocket_open(agent, target=f'{UUID}/exec?command=[]'):
    """Returns a connection on which the agent waits for the handshake with the token."""
    connection = agent.connect()
    connection.sendall(f'GET /v1/client/allocation/{target}&ws_handshake=true HTTP/1.1\r\nHost: h\r\nUpgrade: websocket\r\n'
                       f'Connection: Upgrade\r\nSec-WebSocket-Key: {os.urandom(8).hex()}\r\n\r\n'.encode())
    check_contains(connection.recv(4096).decode(), '101 Switching Protocols')
    return connection


def test_websocket_pings():
    """The agent closes the connection of a client that does not read the answers to pings, announces a huge message, or sends no token."""
    stranger = Caller(Agent().start(node=False))
    with websocket_open(stranger.agent) as silent, silent.makefile('rb') as frames, concurrent.futures.ThreadPoolExecutor() as pool:
        silent.settimeout(120)
        refusal = pool.submit(frames.read)  # In this thread, ssl would report the reset of another connection again.
        for first in b'', b'\x81\xff' + (1 << 30).to_bytes(8, 'big') + bytes(4):
            with stranger.budget(), websocket_open(stranger.agent) as connection, contextlib.suppress(OSError):
                connection.sendall(first)
                for _ in range(500):  # 64 MB
                    connection.sendall((b'\x89\xfd' + bytes(4 + 125)) * 1000)
        check_contains(refusal.result().decode(errors='replace'), 'timed out waiting for the handshake')


def test_websocket_control_frames():
    """A flood of pings or pongs ends the connection, even if the client reads the answers."""
    agent = Agent(jobs=False).start(node=False)
    ping, pong, message = b'\x89\x80' + bytes(4), b'\x8a\x80' + bytes(4), b'\x81\x82' + bytes(4) + b'{}'
    with websocket_open(agent) as connection:
        connection.sendall((ping + pong) * 500 + message)
        assert b'unexpected handshake value' in connection.makefile('rb').read()
    for frame in ping, pong:
        with websocket_open(agent) as connection, contextlib.suppress(ConnectionError, ssl.SSLError):
            connection.sendall(frame * 20_000 + message)
            assert b'unexpected handshake value' not in connection.makefile('rb').read()


LARGE_FILE_JOB = '''
job "large" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "truncate -s 64M local/file; echo ready; exec sleep 1000"]
      }
    }
  }
}
'''


def test_slow_reader_of_a_file():
    """A server does not store the file of a node for a caller that reads it later."""
    (server,), _ = cluster_start(clients=1)
    server.cli('job', 'run', '-detach', server.job_file(LARGE_FILE_JOB))
    alloc = server.wait_for_alloc('large')['ID']
    server.until(lambda: 'ready' in server.get(f'/v1/client/fs/logs/{alloc}?task=main&type=stdout&plain=true'), 'the file of the task')

    def download_start():
        connection = server.connection()
        connection.request('GET', f'/v1/client/fs/cat/{alloc}?path=main/local/file', headers={'X-Nomad-Token': server.token})
        return connection.getresponse()

    with Caller(server).budget():
        for response in download_start(), download_start():  # the second one waits while the first one is read
            check_equal(len(response.read()), 64 << 20)


def methods_list(columns):
    """Returns the RPC methods whose mode, capability and audience match the expression."""
    names = re.findall(rf'^M\(\w+, "([\w.]+)", \w+, \w+, {columns}', (SOURCES / 'rpc/methods.tbl.h').read_text(), re.M)
    assert 'ACL.Bootstrap' in names
    return names


def test_strangers_write_no_log_entry():
    agent = Agent().start(node=False)
    session = Session(agent, None)

    def writes_nothing(method):
        before = agent.get('/v1/agent/self')['stats']['raft']['last_log_index']
        with pytest.raises(RuntimeError):
            session.call(method, {'Region': 'global'})
        return agent.get('/v1/agent/self')['stats']['raft']['last_log_index'] == before

    for method in methods_list('WRITE'):  # The agent also writes entries of its own.
        agent.until(lambda: writes_nothing(method), f'a refusal of {method} without a log entry', 30)


def test_methods_without_rights_refuse_large_requests():
    agent = Agent().start(node=False)
    session = Session(agent, None)
    for method in methods_list(r'\w+, NONE, (?:USER|ANY)'):
        for token in '', agent.token:
            with pytest.raises(RuntimeError, match='the request is too large'):
                session.call(method, {'Region': 'global', 'AuthToken': token, 'Cert': '\n' * 70_000})


def test_small_writes_carry_no_large_texts():
    agent = Agent().start(node=False)
    long = '0' * (1100 << 10)
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [{'Name': 'g', 'Count': 0, 'Tasks': [{'Name': 't', 'Driver': 'raw_exec'}]}]}})

    def is_refused(path, body):
        try:
            agent.put(path, body)
        except Failure as failure:
            check_contains(str(failure), 'too large')
            return True
        return False

    requests = {'/v1/job/web/versions/first/tag': {'Version': 0, 'Description': long},
                '/v1/node/pools': {'Name': 'pool', 'Meta': {'a': long}},
                '/v1/recommendation': {'JobID': 'web', 'Group': 'g', 'Task': 't', 'Resource': 'CPU', 'Value': 5, 'Meta': {'a': long}}}
    check_equal([path for path, body in requests.items() if not is_refused(path, body)], [])


def test_one_time_tokens_are_limited():
    agent = Agent().start(node=False)

    def create(_):
        with contextlib.suppress(Failure):
            return agent.put('/v1/acl/token/onetime')['OneTimeToken']

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        tokens = list(filter(None, pool.map(create, range(24))))
    check_equal(len(tokens), 16)
    agent.put('/v1/acl/token/onetime/exchange', {'OneTimeSecretID': tokens[0]['OneTimeSecretID']})
    assert create(None)


def test_repeated_ids_set_the_health_once():
    agent = Agent(jobs=False).start(node=False)
    Node(agent)
    agent.put('/v1/jobs', {'Job': {'ID': 'web', 'TaskGroups': [{
        'Name': 'g', 'EphemeralDisk': {'SizeMB': 20000}, 'Tasks': [
            {'Name': f't{i}', 'Driver': 'raw_exec', 'Resources': {'CPU': 10, 'MemoryMB': 10}} for i in range(128)]}]}})
    alloc = agent.get('/v1/allocation/' + agent.until(lambda: agent.allocs('web'), 'an allocation')[0]['ID'])

    def peak_mib():
        return int(re.search(r'VmHWM:\s+(\d+)', pathlib.Path(f'/proc/{agent.proc.pid}/status').read_text())[1]) >> 10

    before = peak_mib()
    agent.put(f'/v1/deployment/allocation-health/{alloc["DeploymentID"]}', {
        'DeploymentID': alloc['DeploymentID'], 'HealthyAllocationIDs': [alloc['ID']] * 2000, 'UnhealthyAllocationIDs': [alloc['ID']] * 2000})
    assert peak_mib() - before < 40
    check_equal(agent.get(f'/v1/allocation/{alloc["ID"]}')['DeploymentStatus']['Healthy'], False)


def test_huge_registration_is_not_decoded():
    connection = TlsSocket(Agent().start(node=False), 60)
    connection.sendall(b'\x01' + msgpack_encode({'ServiceMethod': 'Node.Register', 'Seq': 1}) +
                       msgpack_encode({'Region': 'global', 'Node': 'x' * (11 << 20)}))  # The decoder would report the type.
    assert b'Node.Register accepts 8388608 bytes' in connection.recv(4096)


def long_job_put(agent, config):
    agent.put('/v1/jobs', {'Job': {'ID': 'long', 'TaskGroups': [{'Name': 'g', 'Count': 0, 'Tasks': [
        {'Name': 't', 'Driver': 'exec', 'Config': config}]}]}})


def test_search_is_not_quadratic():
    agent = Agent().start(node=False)
    long_job_put(agent, {'command': 'a' * 600_000 + 'B'})
    began = time.monotonic()
    assert agent.put('/v1/search/fuzzy', {'Context': 'jobs', 'Text': 'a' * 300_000 + 'b'})['Matches']['commands']
    assert time.monotonic() - began < 15


def test_filter_pays_for_long_keys():
    agent = Agent().start(node=False)
    long_job_put(agent, {'command': 'a'})
    agent.put('/v1/recommendation', {'JobID': 'long', 'Group': 'g', 'Task': 't', 'Resource': 'CPU', 'Value': 9,
                                     'Meta': {letter * 300_000: '' for letter in 'ab'}})
    with pytest.raises(RuntimeError, match='too many steps'):
        Session(agent, None).call('Recommendation.ListRecommendations', {
            'Region': 'global', 'AuthToken': agent.token, 'Filter': 'any Meta as k, v { ' * 9 + 'v == x' + ' }' * 9})


def test_node_fetches_a_large_job_in_parts():
    (server,), (client,) = cluster_start(clients=1)
    node = client.get('/v1/agent/self')['stats']['client']['node_id']
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}, 'Resources': {'CPU': 1, 'MemoryMB': 32},
            'LogConfig': {'MaxFiles': 1, 'MaxFileSizeMB': 1}}
    server.put('/v1/jobs', {'Job': {'ID': 'large', 'Type': 'batch', 'TaskGroups': [
        {'Name': 'g', 'Count': 5, 'EphemeralDisk': {'SizeMB': 10}, 'Tasks': [task],
         'Constraints': [{'LTarget': '${node.unique.id}', 'Operand': '=', 'RTarget': node}]},
        {'Name': 'unused', 'Count': 0, 'Tasks': [task | {'Config': {'command': 'a' * (10 << 20)}, 'Resources': {'MemoryMB': 300}}]}]}})
    server.until(lambda: sum(alloc['ClientStatus'] == 'complete' for alloc in server.allocs('large')) == 5, 'the end of all tasks', 90)


def test_allocations_of_a_node_do_not_multiply_a_job():
    agent = Agent(jobs=False).start(node=False)
    node = Node(agent)
    for name, count, length in ('large', 24, 4 << 20), ('small', 1, 1):
        agent.put('/v1/jobs', {'Job': {'ID': name, 'TaskGroups': [{'Name': 'g', 'Count': count, 'Tasks': [
            {'Name': 't', 'Driver': 'exec', 'Config': {'command': 'a' * length}}]}]}})
        agent.until(lambda: len(agent.allocs(name)) == count, 'the allocations')
    jobs = [alloc['Job'] for alloc in agent.get(f'/v1/node/{node.id}/allocations')]
    check_equal({(job['ID'], job['Type'], bool(job['TaskGroups'])) for job in jobs}, {('large', 'service', False), ('small', 'service', True)})
    check_contains(agent.cli('node', 'status', node.id), agent.allocs('large')[0]['ID'][:8])


def test_differences_do_not_multiply_a_version():
    agent = Agent().start(node=False)
    for version in range(36):
        long_job_put(agent, {'command': f'c{version}'})
        agent.put(f'/v1/job/long/versions/v{version}/tag', {'Version': version})
    long_job_put(agent, {'command': 'a' * (8 << 20)})
    with pytest.raises(Failure, match='remove version tags'):
        agent.get('/v1/job/long/versions?diffs=true&diff_version=36')
    check_equal(len(agent.get('/v1/job/long/versions?diffs=true')['Diffs']), 36)


def test_indentation_does_not_multiply_a_job():
    agent = Agent().start(node=False)
    value = [1] * 4000
    for _ in range(20):
        value = [value]
    long_job_put(agent, {'command': 'c', 'args': value})
    # The evaluation of the job can change its status between two reads.
    agent.until(lambda: len({agent.open(f'/v1/job/long{query}').read().strip() for query in ('', '?pretty')}) == 1, 'equal answers')
    check_contains(agent.open('/v1/jobs?pretty').read().decode(), '\n        "ID": "long"')


def test_long_namespace_is_not_matched_for_each_id():
    agent = Agent().start(node=False)
    agent.put('/v1/acl/policy/team', {'Name': 'team', 'Rules': 'namespace "team-*" { policy = "write" }'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['team']})['SecretID']
    with pytest.raises(RuntimeError, match='Permission denied'):
        Session(agent, None).call('Recommendation.ApplyRecommendations', {
            'Region': 'global', 'AuthToken': token, 'Namespace': 'team-' + 'a' * 200_000, 'Apply': ['a'] * 16_000})


def test_allocations_copy_no_long_texts():
    agent = Agent(jobs=False).start(node=False)
    long = 'a' * 100_000

    def job_put(name='web', task='t', **group):
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Name': 'web', 'TaskGroups': [{'Name': 'g', 'Tasks': [{'Name': task, 'Driver': 'exec'}]} | group]}})

    Node(agent)
    job_put(Constraints=[{'LTarget': '${node.class}', 'Operand': '=', 'RTarget': long}])
    failed = agent.until(lambda: [each['FailedTGAllocs'] for each in agent.get('/v1/job/web/evaluations') if each.get('FailedTGAllocs')], 'a reason')
    check_equal([len(reason) for reason in failed[0]['g']['ConstraintFiltered']], [2048])
    for members in {'name': long}, {'task': long}, {'Name': long}, {'Networks': [{'DNS': {'Options': [long]}}]}:
        with pytest.raises(Failure, match='the limit is'):
            job_put(**members)


def test_websocket_fragments():
    """Each fragment of a message needs memory, even if it has only one byte."""
    stranger = Caller(Agent(jobs=False).start(node=False))
    first, middle, last = (bytes([kind, 0x81, 0, 0, 0, 0]) for kind in (1, 0, 0x80))
    with stranger.budget(), websocket_open(stranger.agent) as connection:
        with contextlib.suppress(OSError):
            connection.sendall(first + b'{' + (middle + b' ') * 500_000 + last + b'}')
            connection.recv(4096)
    with websocket_open(stranger.agent) as connection:
        connection.sendall(first + b'{' + (middle + b' ') * 4094 + last + b'}')
        assert b'unexpected handshake value' in connection.makefile('rb').read()


def test_large_messages_need_a_right():
    """An agent decodes little input until it knows the token. The input of a user arrives completely, even if the command is silent."""
    server = Agent(jobs=False).start(node=False)
    client = Agent(name='client', join=server).start()
    server.cli('job', 'run', '-detach', '-', stdin=LARGE_FILE_JOB)
    alloc = server.wait_for_alloc('large')['ID']
    server.wait_for_log(alloc, 'ready')
    junk = b'{"a":[' + b'0,' * 500_000 + b'0]}'
    with Caller(client).budget(), websocket_open(client, f'{alloc}/exec?command=[]') as connection:
        server.proc.send_signal(signal.SIGSTOP)
        try:
            connection.sendall(b'\x81\x8d' + bytes(4) + b'{"version":1}' + b'\x81\xff' + len(junk).to_bytes(8, 'big') + bytes(4) + junk)
            check_equal(connection.recv(2), b'\x8a\x00')  # The agent sends pongs while the input pauses.
        finally:
            server.proc.send_signal(signal.SIGCONT)
        assert b'Permission denied' in connection.makefile('rb').read()
    text = ''.join(f'{number}\n' for number in range(500_000))
    for agent in server, client:
        check_contains(agent.cli('alloc', 'exec', '-t=false', alloc, 'sha256sum', stdin=text), hashlib.sha256(text.encode()).hexdigest())


def test_job_of_an_action_needs_a_right():
    """A caller without a token does not learn whether an allocation belongs to a job."""
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', '-', stdin=LARGE_FILE_JOB)
    alloc = agent.wait_for_alloc('large')['ID']
    for job, token, refusal in ('large', '', 'Permission denied'), ('other', '', 'Permission denied'), ('other', agent.token, 'job other does not have'):
        with agent.connect() as connection:
            connection.sendall(f'GET /v1/job/{job}/action?task=main&action=a&allocID={alloc} HTTP/1.1\r\nHost: h\r\nX-Nomad-Token: {token}\r\n'
                               'Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Key: k\r\n\r\n'.encode())
            check_contains(connection.makefile('rb').read().decode(errors='replace'), refusal)


def test_empty_messages_before_a_command():
    """Messages wait in memory while the audit log asks the servers for the user."""
    server = Agent(jobs=False).start(node=False)
    client = Agent(name='client', join=server, config='audit { enabled = true }').start()
    handshake = b'{"version":1,"auth_token":"%s"}' % UUID.encode()
    with Caller(client).budget(), websocket_open(client) as connection:
        server.proc.send_signal(signal.SIGSTOP)
        try:
            connection.sendall(bytes([0x81, 0x80 | len(handshake), 0, 0, 0, 0]))
            with contextlib.suppress(OSError):
                connection.sendall(handshake + (b'\x81\x80' + bytes(4)) * 3_000_000)
        finally:
            server.proc.send_signal(signal.SIGCONT)


def test_streams_keep_no_processed_input():
    """One byte of a further call does not keep the buffer of the earlier calls."""
    stranger = Caller(Agent(jobs=False).start(node=False))
    session = Session(stranger.agent, None)
    header = msgpack_encode({'ServiceMethod': 'Status.Ping'})
    data = b'\x01' + (header + msgpack_encode({'Unknown': 'a' * 60_000})) * 4 + b'\x81'
    with stranger.budget():
        for stream in range(1001, 1301, 2):
            session.send_frame(0, 1, stream, len(data), data)
            session.call('Status.Ping', {})
