# SPDX-License-Identifier: Apache-2.0
"""Many small allocations do not multiply the memory that the agent keeps for one."""
import pytest

from lib import Agent, Failure, check_equal
from lib.vault import Vault

SMALL_NODE = 'client {\n memory_total_mb = 1024\n gc_interval = "1s"\n}'  # A namespace has 64 MiB, and 128 MiB after the start.
REFUSAL = 'used up its share'
LARGE = '${X}' * 150  # 15 MB on the node


def template(text):
    return {'Templates': [{'DestPath': 'local/a', 'EmbeddedTmpl': text, 'ChangeMode': 'noop'}]}


OUTPUT = template('{{ range 15 }}{{ printf "%1000000d" 1 }}{{ end }}{{ nomadVarExists "nomad/jobs" }}')
RESIZABLE = template('{{ with nomadVar "nomad/jobs" }}{{ range parseInt .size.Value }}{{ printf "%1000000d" 1 }}{{ end }}{{ .suffix }}{{ end }}')


def group(count, members, memory=10, name='g'):
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/sleep', 'args': ['3600']}, 'Env': {'X': 'x' * 100000},
            'Resources': {'CPU': 20, 'MemoryMB': memory}, 'LogConfig': {'MaxFiles': 1, 'MaxFileSizeMB': 1}, **members}
    return {'Name': name, 'Count': count, 'Tasks': [task], 'EphemeralDisk': {'SizeMB': 20},
            'RestartPolicy': {'Attempts': 0, 'Mode': 'fail'}, 'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False}}


def submit(agent, name, *groups, namespace='default'):
    agent.put('/v1/jobs', {'Job': {'ID': name, 'Namespace': namespace, 'Type': 'batch', 'TaskGroups': groups}})


def wait_for_refusals(agent, count):
    agent.until(lambda: sum(REFUSAL in str(alloc) for alloc in agent.allocs('many')) >= count, 'the refusals')


@pytest.mark.parametrize('members', [
    template('{{ nomadVar "nomad/jobs" }}') | {'Env': {'X': 'x' * 100000, 'Y': '${X}' * 20}},
    template('{{ range 50 }}{{ nomadVar (printf "%100000d" .) }}{{ end }}'),
    {'Artifacts': [{'GetterSource': 'http://127.0.0.1:1/a', 'GetterHeaders': {'A': LARGE + '${X}' * 16}}], 'Meta': {'a': 'x' * 800000}},
], ids=['references', 'watches', 'artifacts'])
def test_sum_is_limited(members):
    agent = Agent(config=SMALL_NODE).start()
    submit(agent, 'many', group(26 if 'Env' in members else 8, members))
    wait_for_refusals(agent, 1)


@pytest.mark.full
def test_full_share_spares_other_work():
    agent = Agent(config=SMALL_NODE).start()
    agent.cli('namespace', 'apply', 'other')
    submit(agent, 'many', group(6, OUTPUT))
    wait_for_refusals(agent, 2)
    agent.until(lambda: len(agent.allocs('many', 'running')) == 4, 'the tasks within the share')
    submit(agent, 'reserved', group(1, OUTPUT, memory=300))
    submit(agent, 'neighbor', group(1, OUTPUT), namespace='other')

    def running():
        return {alloc['ID'] for alloc in agent.get('/v1/allocations?namespace=*') if alloc['ClientStatus'] == 'running'}

    agent.until(lambda: len(running()) == 6, 'the other jobs')
    before = running()
    agent.stop()  # With its neighbor, the first namespace is above its share now.
    agent.start()
    for namespace in 'default', 'other':
        agent.cli('var', 'put', f'-namespace={namespace}', 'nomad/jobs', 'a=1')
    for alloc in before:
        agent.until(lambda: (agent.data / 'alloc' / alloc / 't/local/a').read_bytes().endswith(b'true'), 'the new file')
    check_equal(running(), before)


def test_services_are_limited_and_survive_an_update():
    agent = Agent(config=SMALL_NODE).start()
    check = {'Name': 'c', 'Type': 'command', 'Command': LARGE, 'Interval': 10**12, 'Timeout': 10**9}

    def submit_tag(tag):
        submit(agent, 'many', group(10, {'Services': [{'Name': 's', 'Provider': 'nomad', 'Tags': [tag], 'Checks': [check]}]}))

    def registered(tag):
        return {service['AllocID'] for service in agent.get('/v1/service/s') if service['Tags'] == [tag]}

    submit_tag('a')
    wait_for_refusals(agent, 1)
    agent.until(lambda: len(registered('a')) + sum(REFUSAL in str(alloc) for alloc in agent.allocs('many')) == 10, 'the services')
    before = registered('a')
    assert before
    submit_tag('b')
    agent.until(lambda: registered('b') >= before, 'the new tags')


def resize_output(agent, megabytes, suffix=''):
    """Sets the size of the files of RESIZABLE, and waits for them."""
    agent.cli('var', 'put', '-force', 'nomad/jobs', f'size={megabytes}', f'suffix=.{suffix}')
    for alloc in agent.allocs('many'):
        file = agent.data / 'alloc' / alloc['ID'] / 't/local/a'
        agent.until(lambda: file.stat().st_size == megabytes * 10**6 + 1 + len(suffix), 'the new file')


def start_resizable(count, megabytes, config='', variables='X'):
    agent = Agent(config=SMALL_NODE + config).start()
    agent.cli('namespace', 'apply', 'other')
    resize_output(agent, megabytes)
    submit(agent, 'many', group(count, RESIZABLE | {'Env': dict.fromkeys(variables, 'x' * 100000)}))
    agent.until(lambda: len(agent.allocs('many', 'running')) == count, 'the tasks')
    return agent


def run_neighbor(agent, task_group, status):
    submit(agent, 'neighbor', task_group, namespace='other')
    return agent.until(lambda: [alloc['ID'] for alloc in agent.get('/v1/allocations?namespace=other')
                                if alloc['ClientStatus'] == status], 'the neighbor')[0]


def test_running_tasks_can_grow_beside_a_neighbor():
    agent = start_resizable(4, 16, variables='XYZ')
    run_neighbor(agent, group(1, OUTPUT), 'running')
    resize_output(agent, 16, 'x' * 10000)


@pytest.mark.full
def test_growth_of_another_job_ends_no_task():
    agent = start_resizable(8, 1)
    agent.cli('var', 'put', 'nomad/jobs/victim', 'size=6', 'suffix=')
    own = template(RESIZABLE['Templates'][0]['EmbeddedTmpl'].replace('nomad/jobs', 'nomad/jobs/victim'))
    submit(agent, 'victim', group(1, own))
    victim = agent.wait_for_alloc('victim')['ID']
    resize_output(agent, 16)
    run_neighbor(agent, group(1, OUTPUT), 'running')  # The first namespace is above its share now.
    agent.cli('alloc', 'restart', victim)
    agent.until(lambda: str(agent.allocs('victim')).count("'Started'") == 2, 'the restart')
    agent.cli('var', 'put', '-force', 'nomad/jobs/victim', 'size=12', 'suffix=')
    agent.until(lambda: REFUSAL in str(agent.allocs('victim')), 'the event')
    file = agent.data / 'alloc' / victim / 't/local/a'
    check_equal(file.stat().st_size, 6 * 10**6)
    agent.cli('var', 'put', '-force', 'nomad/jobs/victim', 'size=12', 'suffix=' + 'x' * 50000)
    resize_output(agent, 1)
    agent.until(lambda: file.stat().st_size == 12 * 10**6 + 50000, 'the postponed change')
    check_equal(len(agent.allocs('victim', 'running')), 1)


VAULT_CONFIG = '''
client {
  template { vault_default_lease_duration = "1s" }
}
vault {
  enabled = true
  address = "%s"
  default_identity { aud = ["vault.io"] }
}'''


@pytest.mark.full
def test_postponed_change_keeps_leases():
    vault = Vault().start()
    agent = start_resizable(8, 1, VAULT_CONFIG % vault.addr, variables='XYZ')
    vault.trust_agent(agent, 'path "*" { capabilities = ["read", "update"] }', '1h')
    vault.call('PUT', 'sys/mounts/ssh', {'type': 'ssh'})
    vault.call('PUT', 'ssh/roles/otp',
               {'key_type': 'otp', 'default_user': 'app', 'cidr_list': '127.0.0.0/8'})
    for name in 'large', 'small':
        vault.call('PUT', f'secret/data/{name}', {'data': {'v': 'old'}})
    own = template('{{ with secret "secret/data/large" }}{{ .Data.data.v }} '
                   '{{ (secret "secret/data/small").Data.data.v }} '
                   '{{ (secret "ssh/creds/otp" "ip=127.0.0.1").LeaseID }}{{ end }}')
    submit(agent, 'victim', group(1, own | {'Vault': {'Role': 'nomad-workloads'}}))
    file = agent.data / 'alloc' / agent.wait_for_alloc('victim')['ID'] / 't/local/a'
    lease = file.read_text().split()[2]

    def lease_exists():
        try:
            return vault.call('PUT', 'sys/leases/lookup', {'lease_id': lease})
        except Failure:
            return False

    def wait_for_text(text):
        agent.until(lambda: file.read_text() == f'{text} {lease}' or not lease_exists(),
                    'the new file')
        assert lease_exists()

    resize_output(agent, 16)
    run_neighbor(agent, group(1, OUTPUT), 'running')
    vault.call('PUT', 'secret/data/large', {'data': {'v': 'new', 'a': 'x' * 950000}})
    agent.until(lambda: REFUSAL in str(agent.allocs('victim')), 'the event')
    vault.call('PUT', 'secret/data/small', {'data': {'v': 'new'}})
    wait_for_text('old new')
    resize_output(agent, 1)
    wait_for_text('new new')
    events = agent.allocs('victim')[0]['TaskStates']['t']['Events']
    check_equal(sum(REFUSAL in str(event) for event in events), 1)


@pytest.mark.full
def test_restored_tasks_leave_a_share():
    agent = start_resizable(14, 1)
    agent.stop()
    agent.start()
    resize_output(agent, 16)
    run_neighbor(agent, group(1, OUTPUT), 'running')


def test_definition_needs_a_reservation():
    agent = Agent().start(node=False)
    with pytest.raises(Failure, match='more than 32 MB in total'):
        submit(agent, 'large', group(0, template('x' * 2_000_000)))
    submit(agent, 'large', group(0, template('x' * 2_000_000), memory=33))


def test_client_keeps_only_its_group():
    agent = Agent().start()
    submit(agent, 'two', group(1, {}), group(0, template('x' * 7_000_000), memory=300, name='unused'))
    agent.wait_for_alloc('two')
    assert 0 < sum(file.stat().st_size for file in (agent.data / 'client').rglob('*journal')) < 7_000_000


@pytest.mark.full
def test_large_ended_allocations_are_removed():
    agent = Agent(config=SMALL_NODE).start()
    submit(agent, 'ended', group(8, {'Config': {'command': '/bin/true'}, 'Actions': [{'Name': 'a', 'Command': 'a', 'Args': ['x' * 10**7]}]}, memory=160))
    agent.until(lambda: len(agent.allocs('ended', 'complete')) == 8, 'the end of the tasks', 120)
    agent.until(lambda: len(list((agent.data / 'alloc').glob('*-*'))) == 7, 'the removal of one folder')
    agent.cli('namespace', 'apply', 'other')
    failing = {'Config': {'command': '/bin/false'}, 'Actions': [{'Name': 'a', 'Command': 'a', 'Args': ['x' * 10**7]}]}
    neighbor = run_neighbor(agent, group(1, failing, memory=160), 'failed')
    agent.until(lambda: len(list((agent.data / 'alloc').glob('*-*'))) == 7, 'the removal of another folder')
    assert (agent.data / 'alloc' / neighbor / 'alloc/logs').is_dir()
