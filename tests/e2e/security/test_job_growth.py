# SPDX-License-Identifier: Apache-2.0
"""The memory and the processor time that a server needs for a job grow only in proportion to the length of the job."""
import base64
import concurrent.futures
import contextlib
import json
import pathlib
import re
import threading

import pytest

from lib import Agent, Failure, check_contains, check_equal, cluster_start, fail_unless
from lib.installed import regions_start
from lib.wire_node import Node, Session

TASK = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}
LONG = 'x' * 30_000
MANY = [{}] * 3000
REFUSAL = 'inherit too much text'


def job_create(group=None, **members):
    return {'ID': 'web', 'Name': 'web', 'TaskGroups': [{'Name': 'g', 'Tasks': [TASK], **(group or {})}], **members}


def job_send(agent, job, token, path='/v1/jobs'):
    with contextlib.closing(agent.connection()) as connection:
        connection.request('PUT', path, json.dumps({'Job': job}, separators=(',', ':')), {'X-Nomad-Token': token})
        return connection.getresponse().read().decode()


@contextlib.contextmanager
def budget(agent, memory_mb=64):
    """Limits the growth of the peak memory, and the processor time of the event loop, which does not depend on the load of the machine."""
    process = pathlib.Path(f'/proc/{agent.proc.pid}')

    def measure():
        return int(re.search(r'VmHWM:\s+(\d+)', (process / 'status').read_text())[1]) >> 10, int((process / 'schedstat').read_text().split()[0])

    (process / 'clear_refs').write_text('5')  # resets the peak
    before = measure()
    yield
    grown_mb, used_ns = (new - old for old, new in zip(before, measure()))
    fail_unless(grown_mb < memory_mb and used_ns < 2e9, f'the agent has used {grown_mb} MiB and {used_ns // 1_000_000} ms')


def test_inherited_text():
    """The agent sets defaults for callers without a token. The servers set further defaults, also for calls at the RPC port."""
    agent = Agent(jobs=False).start(node=False)
    session = Session(agent, None)
    for job in (job_create({'Services': MANY}, Name=LONG),
                job_create({'Name': LONG, 'Services': MANY}),
                job_create({'Tasks': [{'Name': LONG, 'Services': MANY}]}),
                job_create({'Tasks': [{'Name': LONG, 'ScalingPolicies': MANY}]}),
                job_create({'Services': [{'Name': '${JOB}' * 3000}]}, Name=LONG),
                job_create({'Services': [{'Name': LONG, 'Checks': MANY}]}),
                job_create({'Services': [{'OnUpdate': LONG, 'Checks': MANY}]}),
                job_create({'RestartPolicy': {'Mode': LONG}, 'Tasks': MANY[:1000]}),
                job_create(Update={'HealthCheck': LONG}, TaskGroups=MANY)):
        for path in '/v1/jobs', '/v1/job/web/plan', '/v1/validate/job':
            with budget(agent, 16):
                answer = job_send(agent, job, '', path)
            check_contains(answer, REFUSAL)
        with budget(agent, 16), pytest.raises(RuntimeError, match=REFUSAL):
            session.call('Job.Validate', {'Region': 'global', 'Namespace': 'default', 'AuthToken': agent.token, 'Job': job})
    with budget(agent):  # A worker thread decodes a large body.
        check_contains(job_send(agent, job_create({'Services': MANY}, Name=LONG * 40), agent.token), REFUSAL)


def test_names_in_warnings():
    agent = Agent(jobs=False).start(node=False)
    ports = {'Driver': 'docker', 'Config': {'image': 'web', 'ports': [f'p{number}' for number in range(2000)]}}
    for tasks, text in (([{**TASK, 'Resources': {'MemoryMaxMB': 900}}] * 2000, 'oversubscription'),
                        ([{**TASK, 'Name': LONG, 'Identities': [{'Name': 'a', 'ExtraClaims': ['a'] * 3000}]}], 'asks for the claim'),
                        ([{'Name': LONG, **ports}], 'no network block defines')):
        with budget(agent):
            answer = job_send(agent, job_create({'Name': LONG, 'Tasks': tasks}), agent.token, '/v1/validate/job')
        check_contains(answer, 'the limit is' if 'ports' in tasks[0]['Config'] else REFUSAL)  # Values of a config inherit no names.
        tasks = [{**task, 'Name': 't'} for task in tasks]
        with budget(agent):
            answer = job_send(agent, job_create({'Name': LONG[:400], 'Tasks': tasks}), agent.token, '/v1/validate/job')
        check_contains(answer, text)


def test_checks_of_scaling_policy():
    """Each leader reads the policy, also without an autoscaler."""
    agent = Agent(jobs=False).start(node=False)
    checks = {f'c{number}': {'strategy': {'fixed-value': {}}} for number in range(3000)}
    with budget(agent):
        agent.put('/v1/jobs', {'Job': job_create({'Scaling': {'Max': 2, 'Policy': {'check': checks}}})})


def test_references_in_services():
    """The servers would copy these texts for each route, and for the health of each allocation."""
    agent = Agent(jobs=False).start(node=False)
    text = '${%s}' % LONG[:2000]
    routes = [{'Hosts': ['a.test'], 'TLS': 'none', 'Paths': [f'/{number}' for number in range(64)]}]
    for service in {'Name': text, 'PortLabel': 'p', 'Ingress': routes}, {'Name': 's', 'PortLabel': text}:
        job = job_create({'Networks': [{'DynamicPorts': [{'Label': 'p'}]}], 'Services': [{'Provider': 'nomad', **service}]})
        check_contains(job_send(agent, job, agent.token), 'is longer than 1024 bytes')


def test_routes_of_restarted_jobs():
    """The routes of an ended job do not count toward the limit of its namespace, and a scaling starts it again."""
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/namespace/other', {'Name': 'other', 'IngressConfiguration': {'Hosts': ['other.test']}})

    def submit(name, namespace, count):
        routes = [{'Hosts': [f'{namespace}.test'], 'TLS': 'none', 'Paths': [f'/{number}' for number in range(50)]}]
        services = [{'Name': f's{number}', 'Provider': 'nomad', 'PortLabel': 'p', 'Ingress': routes} for number in range(20)]
        group = {'Count': count, 'Networks': [{'DynamicPorts': [{'Label': 'p'}]}], 'Services': services}
        agent.put('/v1/jobs', {'Job': job_create(group, ID=name, Type='batch', Namespace=namespace)})

    for name in 'fedcba':
        submit(name, 'default', 0)
        agent.until(lambda: agent.get(f'/v1/job/{name}')['Status'] == 'dead', 'the end of the job')
    for name in 'abcdef':
        agent.put(f'/v1/job/{name}/scale', {'Count': 1, 'Target': {'Group': 'g'}})
        agent.until(lambda: agent.get(f'/v1/job/{name}')['Status'] != 'dead', 'the start of the job')
    submit('z', 'other', 1)
    check_equal({route['JobID'] for route in agent.get('/v1/ingress/routes?namespace=*')}, set('fedcz'))


def test_tags_of_services():
    agent = Agent(jobs=False, config='server {\n heartbeat_grace = "10m"\n}').start(node=False)
    node = Node(agent)
    agent.put('/v1/jobs', {'Job': job_create({'Services': [{'Name': name, 'Provider': 'nomad'} for name in ('web', 'db')]})})
    alloc = agent.until(lambda: agent.allocs('web'), 'the allocation')[0]
    for number in range(21):
        node.call('ServiceRegistration.Upsert', Services=[{
            'ID': f's{number}', 'ServiceName': 'web' if number else 'db', 'Namespace': 'default', 'NodeID': node.id, 'JobID': 'web',
            'AllocID': alloc['ID'], 'Tags': ['shared', *(f'{number}-{tag}' for tag in range(3000))]}])
    with budget(agent):
        services = agent.get('/v1/services')[0]['Services']
    check_equal({service['ServiceName']: len(service['Tags']) for service in services}, {'db': 3001, 'web': 60_001})


def test_metadata_of_region():
    agent = Agent(jobs=False).start(node=False)
    regions = [{'Name': 'global', 'Meta': {f'key{number}': '' for number in range(60_000)}}]
    with budget(agent):
        check_contains(job_send(agent, job_create(Multiregion={'Regions': regions}), agent.token), 'entries in one list or map')


def test_repeated_region():
    west, _ = (server for (server,), _ in regions_start(['west', 'east'], clients=0))
    job = job_create(Meta={'text': LONG * 10}, Multiregion={'Regions': [{'Name': 'west'}, *[{'Name': 'east'}] * 500]})
    with budget(west):
        west.until(lambda: 'listed twice' in job_send(west, job, west.token), 'the refusal by the other region')


def test_unknown_regions():
    agent = Agent(jobs=False).start(node=False)
    job = job_create(Multiregion={'Regions': [{'Name': 'global'}, *({'Name': f'region-{number}'} for number in range(30_000))]})
    with budget(agent):
        check_contains(job_send(agent, job, agent.token), 'regions: the limit is')
    del job['Multiregion']['Regions'][2000:]  # Session has no flow control for large requests.
    with budget(agent), pytest.raises(RuntimeError, match='regions: the limit is'):
        Session(agent, None).call('Job.Register', {'Region': 'global', 'Namespace': 'default', 'AuthToken': agent.token, 'Job': job})


def test_variables_in_dns_block():
    """The client saves and reports this block."""
    agent = Agent().start()
    network = {'Mode': 'bridge', 'DNS': {'Servers': ['192.0.2.1'], 'Options': ['${NOMAD_META_x}'] * 400}}
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}}
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Type': 'system', 'TaskGroups': [
        {'Name': 'g', 'Meta': {'x': '\x01' * 30000}, 'Networks': [network], 'Tasks': [task]}]}})
    check_contains(json.dumps(agent.wait_for_alloc('j', 'failed')), 'the dns block has more than')


SERVICES_OF_ONE_IDENTITY = [{'Name': 's', 'Provider': 'nomad', 'PortLabel': str(1000 + i), 'AddressMode': 'driver',
                             'Identity': {'Name': 'i', 'Audience': ['a' if i else '\x01' * 40_000]}} for i in range(100)]


@pytest.mark.parametrize('group', [
    {'Name': '&' * 2000, 'Tasks': [TASK | {'Name': f't{i}'} for i in range(12)]},
    {'Tasks': [TASK, TASK | {'Name': 'late', 'Lifecycle': {'Hook': 'poststop'}, 'Services': SERVICES_OF_ONE_IDENTITY}]}], ids=['default', 'services'])
def test_tokens_of_identities(group):
    agent = Agent().start()
    with budget(agent):
        agent.put('/v1/jobs', {'Job': job_create(group | {'Count': 4, 'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False}})})
        agent.until(lambda: len(agent.allocs('web', 'failed')) == 4, 'the failures')
    check_contains(json.dumps(agent.allocs('web')), 'use shorter names, audiences and claims')


def test_variables_need_their_namespace():
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/namespace/dev-a', {'Name': 'dev-a'})
    agent.put('/v1/acl/policy/dev', {'Name': 'dev', 'Rules': 'namespace "dev-*" { variables { path "*" { capabilities = ["write"] } } }'})
    agent.token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['dev']})['SecretID']
    agent.put('/v1/var/v?namespace=dev-a', {'Items': {'a': 'b'}})
    for operation in '', '&cas=0', '&lock-acquire':
        with pytest.raises(Failure, match='nonexistent namespace'):
            agent.put(f'/v1/var/v?namespace=dev-b{operation}', {'Items': {'a': 'b'}})


def test_token_has_all_audiences():
    agent = Agent().start()
    audiences = [f'a{i}' for i in range(20)]
    task = TASK | {'Config': {'command': '/bin/sh', 'args': ['-c', 'echo $NOMAD_TOKEN_i end; exec sleep 600']},
                   'Identities': [{'Name': 'i', 'Env': True, 'Audience': audiences}]}
    agent.put('/v1/jobs', {'Job': job_create({'Tasks': [task]})})
    alloc = agent.wait_for_alloc('web')['ID']
    agent.wait_for_log(alloc, 'end')
    payload = agent.cli('alloc', 'logs', alloc).split('.')[1]
    check_equal(json.loads(base64.urlsafe_b64decode(payload + '=='))['aud'], audiences)


def test_successors_do_not_read_the_job_of_their_predecessors():
    (server,), clients = cluster_start(servers=1, clients=2)
    task = TASK | {'Config': {'command': '/bin/sleep', 'args': ['600']}, 'ShutdownDelay': 600 * 10**9, 'Resources': {'CPU': 1, 'MemoryMB': 16}}
    ballast = TASK | {'Resources': {'MemoryMB': 1000}, 'Templates': [{'DestPath': f'local/{i}', 'EmbeddedTmpl': 'x' * 500_000} for i in range(8)]}

    def submit(node, *groups):
        job = job_create({'Count': 30, 'Tasks': [task], 'Update': {'MaxParallel': 0}}, Constraints=[{'LTarget': '${node.unique.name}', 'Operand': '=', 'RTarget': node.name}])
        job['TaskGroups'] += groups
        server.put('/v1/jobs', {'Job': job})

    old, new = clients
    submit(old, {'Name': 'ballast', 'Count': 0, 'Tasks': [ballast]})
    server.until(lambda: len(server.allocs('web', 'running')) == 30, 'the first version')
    submit(new)
    server.until(lambda: sum('is still stopping' in json.dumps(alloc) for alloc in server.allocs('web')) == 30, 'the waits')
    assert int(re.search(r'rchar: (\d+)', pathlib.Path(f'/proc/{new.proc.pid}/io').read_text())[1]) < 60 << 20


def test_namespace_cannot_use_all_signatures():
    agent = Agent().start()
    agent.put('/v1/namespace/team', {'Name': 'team'})
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}, 'Resources': {'CPU': 1, 'MemoryMB': 16}}
    identities = [{'Name': f'i{i}', 'Audience': ['a']} for i in range(1000)]
    agent.put('/v1/jobs?namespace=team', {'Job': job_create({'Count': 60, 'Tasks': [task | {'Identities': identities}]}, Namespace='team')})
    agent.until(lambda: 'requests for identities' in agent.log.read_text(), 'the warning about the share')
    agent.put('/v1/jobs', {'Job': job_create({'Tasks': [task | {'Identities': identities[:1]}]})})
    agent.wait_for_alloc('web')
    assert 'too many unanswered calls' not in agent.log.read_text()
    agent.cli('job', 'stop', '-namespace', 'team', '-detach', 'web')
    agent.until(lambda: {alloc['ClientStatus'] for alloc in agent.get('/v1/allocations?namespace=team')} == {'complete'}, 'the end of the waits')


def wide_cluster_start(node_count=2, addresses=('127.0.0.1',)):
    """Returns a server, and nodes with room for any count."""
    agent = Agent(jobs=False).start(node=False)
    agent.cli('namespace', 'apply', 'team')
    address = {'Mode': 'host', 'Device': 'lo', 'Addresses': [{'Family': 'ipv4', 'Alias': 'default', 'Address': ip} for ip in addresses]}
    resources = {'Cpu': {'CpuShares': 10**6}, 'Memory': {'MemoryMB': 10**7}, 'Disk': {'DiskMB': 10**8}, 'NodeNetworks': [address],
                 'Networks': [{'Mode': 'host', 'Device': 'lo', 'IP': '127.0.0.1'}], 'MinDynamicPort': 20000, 'MaxDynamicPort': 32000}
    return agent, [Node(agent, f'w{i}', NodeResources=resources) for i in range(node_count)]


def test_expensive_jobs_delay_no_other_namespace():
    """Each placement reads the ports of all allocations on its node, and is larger than the free size of an allocation."""
    agent, nodes = wide_cluster_start()
    ports = [{'Label': f'p{i}', 'Value': 2000 + i, 'IgnoreCollision': True} for i in range(100)]
    jobs = [job_create({'Count': 20000, 'Tasks': [TASK | {'Driver': 'exec'}], 'Networks': [{'ReservedPorts': ports}]}, ID=f'x{i}', Namespace='team', Priority=100) for i in range(4)]
    for job in jobs:
        agent.put('/v1/jobs', {'Job': job})
    agent.put('/v1/jobs', {'Job': job_create()})
    agent.until(lambda: agent.allocs('web'), 'the allocation of the other namespace')
    summaries = [job['JobSummary']['Summary']['g'] for job in agent.get('/v1/jobs?namespace=team')]
    fail_unless(0 < sum(summary['Starting'] for summary in summaries) < 20000, f'the expensive jobs have {summaries} on {len(nodes)} nodes')


@pytest.mark.full
def test_failed_evaluation_is_a_fault():
    """The plan cannot be divided, and its allocations are too large."""
    agent, nodes = wide_cluster_start()
    ports = [{'Label': f'p{i}_{"x" * 40}', 'Value': 2000 + i, 'IgnoreCollision': True} for i in range(400)]
    group = {'Update': {'MaxParallel': 0}, 'Networks': [{'ReservedPorts': ports}]}

    def read_health():
        return '{State}: {Reason}'.format(**agent.get('/v1/jobs/health?job=web')[0])

    agent.put('/v1/jobs', {'Job': job_create(group | {'Count': 5000}, AllAtOnce=True)})
    agent.until(lambda: 'The evaluation failed: the' in read_health(), 'the reason', 120)
    check_contains(read_health(), 'down: ')
    agent.cli('system', 'gc')
    agent.until(lambda: not agent.get('/v1/job/web/evaluations'), 'the collection of the evaluation')
    agent.stop()
    agent.start(node=False)
    check_contains(agent.until(read_health, 'the new leader'), 'The evaluation failed: the')
    agent.put('/v1/jobs', {'Job': job_create(group | {'Count': 0})})
    agent.until(lambda: 'The evaluation failed' not in read_health(), f'the end of the fault on {len(nodes)} nodes')


@pytest.mark.full
def test_waiting_jobs_delay_no_start_order_of_others():
    """Each check of a waiting job of the namespace `team` comes after the plans of that namespace."""
    agent, nodes = wide_cluster_start()
    ports = [{'Label': f'p{i}', 'Value': 2000 + i, 'IgnoreCollision': True} for i in range(100)]
    expensive = job_create({'Count': 1000, 'Networks': [{'ReservedPorts': ports}]}, Namespace='team')
    has_ended = threading.Event()

    def plan_repeatedly():
        while not has_ended.is_set():
            agent.put('/v1/job/web/plan?namespace=team', {'Job': expensive})

    for i in range(200):
        agent.put('/v1/jobs', {'Job': job_create(ID=f'w{i}', Namespace='team', DependsOn=[{'Job': 'gate'}])})
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        plans = [pool.submit(plan_repeatedly) for _ in range(4)]
        try:
            agent.put('/v1/jobs', {'Job': job_create(ID='gate', Namespace='team')})
            agent.put('/v1/jobs', {'Job': job_create(DependsOn=[{'Job': 'missing', 'Timeout': 10**9, 'OnFailure': 'start'}])})
            agent.until(lambda: agent.allocs('web'), f'the start of the other namespace on {len(nodes)} nodes')
        finally:
            has_ended.set()
    for plan in plans:
        plan.result()


def test_update_in_place_keeps_shared_and_dynamic_ports():
    agent, nodes = wide_cluster_start()
    dynamic = [{'Label': f'p{i}'} for i in range(10)]
    agent.put('/v1/jobs', {'Job': job_create({'Count': 200, 'Networks': [{'DynamicPorts': dynamic}]}, Namespace='team')})
    agent.until(lambda: len(agent.get('/v1/allocations?namespace=team')) == 200, f'the other ports on {len(nodes)} nodes')
    job = job_create({'Count': 40, 'Networks': [{'DynamicPorts': dynamic, 'ReservedPorts': [{'Label': 's', 'Value': 80, 'IgnoreCollision': True}]}]})
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: len(agent.allocs('web')) == 40, 'the allocations')
    plan = agent.put('/v1/job/web/plan', {'Job': job | {'Priority': 51}})
    check_equal(plan['Annotations']['DesiredTGUpdates']['g']['InPlaceUpdate'], 40)
    job['TaskGroups'][0]['Networks'][0]['ReservedPorts'][0]['IgnoreCollision'] = False
    check_equal(agent.put('/v1/job/web/plan', {'Job': job})['Annotations']['DesiredTGUpdates']['g']['InPlaceUpdate'], 0)


def test_second_address_gives_no_exclusive_port():
    """A job that shares a port of another namespace can become its exclusive holder neither by an update nor by a second port."""
    agent, nodes = wide_cluster_start(1, ('127.0.0.1', '127.0.0.2'))
    shared, exclusive = {'Label': 'a', 'Value': 80, 'IgnoreCollision': True}, {'Label': 'b', 'Value': 80}

    def job_with(namespace, *ports):
        return {'Job': job_create({'Networks': [{'ReservedPorts': ports}]}, Namespace=namespace)}

    agent.put('/v1/jobs', job_with('default', shared))
    agent.until(lambda: agent.allocs('web'), f'the first holder on {len(nodes)} node')
    assert agent.put('/v1/job/web/plan?namespace=team', job_with('team', exclusive, shared))['FailedTGAllocs']
    agent.put('/v1/jobs', job_with('team', shared))
    agent.until(lambda: agent.get('/v1/allocations?namespace=team'), 'the second holder')
    plan = agent.put('/v1/job/web/plan?namespace=team', job_with('team', shared | {'IgnoreCollision': False}))
    check_equal(plan['Annotations']['DesiredTGUpdates']['g']['InPlaceUpdate'], 0)
