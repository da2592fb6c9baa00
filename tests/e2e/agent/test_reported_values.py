# SPDX-License-Identifier: Apache-2.0
"""Values that an agent reports about its machine and its work: fingerprints, metrics, syslog and answers of the API."""
import base64
import concurrent.futures
import json
import pathlib
import re
import signal
import socket
import subprocess

import pytest

from lib import Agent, Failure, check_contains, check_equal, cluster_start

TASK = 'task "%s" {\n driver = "raw_exec"\n config {\n command = "/bin/sh"\n args = ["-c", "%s"]\n}\n%s\n}\n'


def job_run(agent, name, group, job=''):
    agent.cli('job', 'run', '-detach', agent.job_file(f'job "{name}" {{\n{job}\n group "g" {{\n{group}}}\n}}\n'))


def folder_replace(folder, files):
    """Hides a folder of the machine in the sandbox, and creates these files in its place."""
    subprocess.run(['mount', '-t', 'tmpfs', 'none', folder], check=True)
    for name, text in files.items():
        pathlib.Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
        pathlib.Path(folder, name).write_text(f'{text}\n')


def node_get(agent):
    return agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])


@pytest.mark.parametrize('numa', [{}, {'node/node0/cpulist': '0', 'node/node8/cpulist': '1-2'}], ids=['no_numa', 'sparse_numa'])
def test_processors_and_disk(numa):
    """The first core is like those of Intel, the second one like those of AMD, and the third one has no valid values."""
    folder_replace('/sys/devices/system', numa | {
        'cpu/online': '0-2', 'cpu/cpu0/cpufreq/base_frequency': 2000000, 'cpu/cpu1/cpufreq/cpuinfo_max_freq': 4000000,
        'cpu/cpu1/cpufreq/scaling_driver': 'acpi-cpufreq', 'cpu/cpu1/acpi_cppc/nominal_freq': 2500,
        'cpu/cpu2/topology/physical_package_id': -1, 'cpu/cpu2/cpufreq/cpuinfo_max_freq': '<unknown>'})
    node = node_get(Agent(config='client {\n reservable_cores = "0"\n}').start())
    resources = node['NodeResources']
    cores = resources['Processors']['Topology']['Cores']
    check_equal([core['BaseSpeed'] for core in cores[:2]], [2000, 2500])
    assert cores[2]['BaseSpeed'] > 0
    check_equal([core['NodeID'] for core in cores], [0, 8, 8] if numa else [0, 0, 0])
    check_equal(resources['Cpu']['ReservableCpuCores'], [0])
    check_equal(resources['Disk']['DiskMB'], int(node['Attributes']['unique.storage.bytestotal']) >> 20)


def test_metrics_of_capacity():
    agent = Agent(config='telemetry {\n publish_node_metrics = true\n in_memory_collection_interval = "1s"\n}\n'
                         'client {\n cpu_total_compute = 5000\n reserved {\n cpu = 1000\n}\n}').start()
    job_run(agent, 'large', 'count = 3\n' + TASK % ('t', 'exec sleep 600', 'resources {\n cpu = 3000\n}'))
    agent.until(lambda: agent.read_gauge('nomad.client.unallocated.cpu') == 1000, 'the unallocated CPU')
    agent.until(lambda: agent.read_gauge('nomad.nomad.blocked_evals.cpu') == 6000, 'the CPU of two blocked allocations')
    assert agent.read_gauge('nomad.client.allocs.cpu.allocated') is None
    agent.cli('node', 'eligibility', '-disable', '-self')
    agent.cli('node', 'meta', 'apply', 'k=v')  # The node registers again, and does not wait for its next heartbeat.
    agent.until(lambda: any(gauge['Labels'].get('node_scheduling_eligibility') == 'ineligible' for gauge in agent.get('/v1/metrics')['Gauges']),
                'the label of an ineligible node', 120)


def test_syslog_has_the_levels_of_the_log():
    folder_replace('/mnt', {})
    subprocess.run('cp -a /dev/null /dev/urandom /dev/zero /mnt && mount --bind /mnt /dev', shell=True, check=True)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as syslog, concurrent.futures.ThreadPoolExecutor() as pool:
        def read_until_error():
            with syslog:
                lines = [syslog.recv(65536).decode()]
                while 'a template failed' not in lines[-1]:
                    lines.append(syslog.recv(65536).decode())
                return lines
        syslog.bind('/dev/log')
        syslog.settimeout(120)
        pathlib.Path('/dev/log').chmod(0o666)
        reading = pool.submit(read_until_error)
        agent = Agent(config='enable_syslog = true\nlog_json = true\nlog_level = "WARN"').start()
        job_run(agent, 'wrong', TASK % ('t', 'true', 'template {\n data = "{{ parseInt `x` }}"\n destination = "local/x"\n}'))
        priorities = [line[:5] for line in reading.result()]
    assert priorities[-1] == '<131>' and set(priorities) <= {'<131>', '<132>'}  # LOCAL0 with "err" and "warning"


def test_server_keeps_its_id():
    agent = Agent(jobs=False, config='server {\n protocol_version = 1\n}').start(node=False)
    peer, = agent.get('/v1/operator/raft/configuration')['Servers']
    agent.stop()
    agent.start(node=False)
    agent.until(lambda: re.findall(r'Node Id: (\S+)', agent.log.read_text()) == [peer['ID']] * 2, 'the ID in both banners')


def test_answers_about_an_allocation():
    agent = Agent(config='client {\n template {\n function_denylist = []\n}\n}').start()
    template = 'template {\n data = "{{ define `a` }}allowed{{ end }}{{ executeTemplate `a` }}"\n destination = "local/x"\n}'
    job_run(agent, 'web', 'network {\n port "http" {}\n}\n restart {\n delay = "1h"\n interval = "9h"\n}\n' +
            TASK % ('t', 'cat local/x; exec sleep 600', template))
    alloc = agent.wait_for_alloc('web')['ID']
    agent.until(lambda: agent.get(f'/v1/client/fs/logs/{alloc}?task=t&type=stdout&plain=true') == 'allowed', 'the rendered template')

    def get_memory():
        return agent.get(f'/v1/client/allocation/{alloc}/stats')['ResourceUsage']['MemoryStats']['RSS']
    agent.until(get_memory, 'the usage of the running task')
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', alloc)
    agent.wait_for_alloc('web', 'pending')
    check_equal(get_memory(), 0)
    assert agent.get('/v1/client/stats')['AllocDirStats']['Size'] > 0
    with agent.open('/v1/event/stream?topic=Allocation&index=1') as stream:
        event = next(batch for batch in map(json.loads, stream) if batch)['Events'][0]
        assert stream.version == 11 and event['Payload']['Allocation']['AllocatedResources']['Shared']['Ports'][0]['Value'] > 0

    agent.cli('job', 'stop', '-detach', 'web')
    agent.wait_for_alloc('web', 'complete')
    agent.get(f'/v1/client/allocation/{alloc}/gc')
    agent.get('/v1/jobs?stale=false')
    for status, method, path, body in (
            (404, 'GET', f'/v1/client/fs/ls/{alloc}', None), (404, 'GET', f'/v1/client/fs/logs/{alloc}?task=t&type=stdout', None),
            (404, 'GET', f'/v1/client/allocation/{alloc}/stats', None), (400, 'GET', '/v1/jobs?stale=maybe', None),
            (400, 'PUT', '/v1/acl/policy/p', {'Name': 'p', 'Rules': 'nonsense'}),
            *((400, 'PUT', path, 'no object') for path in ('/v1/jobs', '/v1/namespace', '/v1/acl/token', '/v1/acl/policy/p', '/v1/search'))):
        agent.until(lambda: request_get_status(agent, method, path, body) == status, f'the status {status} for {path}')

    agent.get('/v1/job/web/scale')
    with concurrent.futures.ThreadPoolExecutor() as pool:
        blocked = pool.submit(request_get_status, agent, 'GET', f'/v1/job/web/scale?index={agent.index}&wait=10m', None)
        agent.cli('job', 'stop', '-detach', '-purge', 'web')
        assert blocked.result() in (200, 404)


def request_get_status(agent, method, path, body):
    try:
        agent.call(method, path, body)
    except Failure as failure:
        return int(str(failure).split()[2])
    return 200


def test_identity_of_a_child_names_its_parent():
    agent = Agent().start()
    agent.put('/v1/namespace', {'Name': 'default', 'RequiredExtraClaims': {'job': '${job.id}'}})
    job_run(agent, 'parent', TASK % ('t', 'echo $NOMAD_TOKEN_own end', 'identity {\n name = "own"\n aud = ["a"]\n env = true\n ttl = "1h"\n}'),
            'type = "batch"\n parameterized {}')
    alloc = agent.wait_for_alloc(agent.put('/v1/job/parent/dispatch', {})['DispatchedJobID'], 'complete')['ID']
    agent.wait_for_log(alloc, ' end')
    claims = json.loads(base64.urlsafe_b64decode(agent.cli('alloc', 'logs', alloc).split('.')[1] + '=='))
    check_contains(claims['sub'], ':parent:g:t:own')
    check_equal((claims['nomad_job_id'], claims['extra_claims']), ('parent', {'job': 'parent'}))


def test_configuration_in_json_with_one_file_for_key_and_certificate():
    agent = Agent(config='telemetry {\n in_memory_collection_interval = "1s"\n}')
    with agent.cluster_config() as config:
        key = pathlib.Path(config['tls']['key_file'])
        key.write_text(key.read_text() + pathlib.Path(config['tls']['cert_file']).read_text())
        config['tls']['cert_file'] = str(key)
        config['client']['template'] = {'wait': {'min': '2s', 'max': '9s'}}
        config['consul'] = [{'task_identity': {'aud': ['a'], 'ttl': '1h'}}]
    config = agent.start().get('/v1/agent/self')['config']
    template = config['Client']['TemplateConfig']
    check_equal(template['Wait']['Min'], 2 * 10**9)
    assert 'writeToFile' in template['FunctionDenylist']  # The other settings keep their defaults.
    check_equal(config['Consuls'][0]['TaskIdentity']['Audience'], ['a'])
    agent.until(lambda: (agent.read_gauge('nomad.agent.tls.cert.expiration_seconds') or 0) > 0, 'the remaining time of the certificate')


def test_task_does_not_inherit_the_oom_score_of_the_agent():
    pathlib.Path('/proc/self/oom_score_adj').write_text('500')
    agent = Agent().start()
    job_run(agent, 'score', TASK % ('t', 'echo $(cat /proc/self/oom_score_adj) end', ''), 'type = "batch"')
    alloc = agent.wait_for_alloc('score', 'complete')['ID']
    agent.wait_for_log(alloc, 'end')
    check_equal(agent.cli('alloc', 'logs', alloc), '0 end\n')


def test_time_of_a_processor_can_decrease():
    """The kernel's counter for the wait for input and output is not monotonic."""
    folder_replace('/mnt', {'stat': 'cpu 0\ncpu0 100 0 100 100 900 0 0 0 0 0'})
    subprocess.run(['mount', '--bind', '/mnt/stat', '/proc/stat'], check=True)
    agent = Agent().start()
    agent.get('/v1/client/stats')
    with open('/mnt/stat', 'r+') as file:
        file.write('cpu 0\ncpu0 200 0 100 100 850')
    core, = agent.get('/v1/client/stats')['CPU']
    assert all(0 <= core[part] <= 100 for part in ('User', 'System', 'Idle', 'TotalPercent')), core


def test_reload_finds_a_new_address():
    agent = Agent(config='client {\n host_network "late" {\n cidr = "10.77.0.0/24"\n}\n}').start()
    agent.stop()
    agent.start()  # Only a new node registers twice.
    subprocess.run(['ip', 'address', 'add', '10.77.0.1/24', 'dev', 'lo'], check=True)
    agent.proc.send_signal(signal.SIGHUP)
    agent.until(lambda: '10.77.0.1' in str(node_get(agent)['NodeResources']['NodeNetworks']), 'the new address')


def test_allocation_of_a_purged_node_is_not_found():
    (server,), (client,) = cluster_start(clients=1)
    job_run(server, 'short', TASK % ('t', 'true', ''), 'type = "batch"')
    alloc = server.wait_for_alloc('short', 'complete')
    client.stop()
    server.put(f'/v1/node/{alloc["NodeID"]}/purge')
    for path in 'allocation/%s/stats', 'allocation/%s/checks', 'allocation/%s/gc':
        check_equal(request_get_status(server, 'GET', '/v1/client/' + path % alloc['ID'], None), 404)
