# SPDX-License-Identifier: Apache-2.0
"""Large answers, such as those for the watches of a template, do not exhaust the memory of an agent."""
import contextlib
import http.server
import json
import pathlib
import re
import signal
import subprocess
import threading
import time

import pytest

from lib import Agent, Failure, cluster_start
from lib.azure import Azure
from lib.catalog import CONFIG, Catalog
from lib.hostile import job_events, job_submit, shell
from lib.vault import Vault

GROWTH_MAX_MB = 100
ON_REAL_NODE = 'constraint {\n attribute = "${node.datacenter}"\n value = "dc1"\n}'


def peak_megabytes(agent):
    return int(re.search(r'VmHWM:\s*(\d+)', pathlib.Path(f'/proc/{agent.proc.pid}/status').read_text())[1]) >> 10


def reader_submit(agent, text, task=''):
    job_submit(agent, 'reader', shell('sleep 3600'), memory=16, group=ON_REAL_NODE,
               task=f'{task}\ntemplate {{\n destination = "local/a"\n change_mode = "noop"\n data = {json.dumps(text)}\n'
                    'wait {\n min = "10ms"\n max = "20ms"\n}\n}')


def reader_start(agent, text):
    """Returns the rendered file."""
    reader_submit(agent, text)
    return agent.data / 'alloc' / agent.wait_for_alloc('reader')['ID'] / 't/local/a'


def large_service_start():
    (server,), (client,) = cluster_start(1, 1, server_config=CONFIG.replace('}', 'default_service_provider = "nomad"\n}'))
    catalog = Catalog(server)
    for number in range(5):
        catalog.put([number], Tags=[f'{i:01000}' for i in range(200)])
    return server, client, catalog, peak_megabytes(server)


def test_many_keys():
    server, client, _, before = large_service_start()
    reader_submit(client, '{{ range loop 250 }}{{ nomadService 9 (print .) "other.web" }}{{ end }}')
    assert 'bytes of watched data' in job_events(client, 'reader')
    assert peak_megabytes(server) - before < GROWTH_MAX_MB


@pytest.mark.full
def test_many_tags():
    server, client, catalog, before = large_service_start()
    file = reader_start(client, '{{ range loop 250 }}{{ len (service (print "t" . ".web")) }}{{ end }}')
    catalog.put([5], Tags=[f't{i}' for i in range(250)])
    client.until(lambda: file.read_text() == '1' * 250, 'the new instance')
    assert peak_megabytes(server) - before < GROWTH_MAX_MB


def test_selections_follow_a_service():
    agent = Agent(config=CONFIG).start()
    catalog = Catalog(agent)
    file = reader_start(agent, '{{ range loop 50 }}{{ range nomadService 1 (print .) "web" }}{{ .Port }}{{ end }}{{ end }}')
    for port in 1, 2:
        catalog.put(range(5), port=port)
        agent.until(lambda: file.read_text() == str(port) * 50, 'the new port')


def test_large_answers_of_consul():
    changed = threading.Event()
    padding = b' ' * (4 << 20)

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if '/v1/kv/' not in self.path:
                return self.send_error(404)
            if index := re.search(r'index=([56])', self.path):
                (changed if index[1] == '5' else threading.Event()).wait()
            is_new = changed.is_set()
            self.send_response(200)
            self.send_header('X-Consul-Index', 5 + is_new)
            self.end_headers()
            with contextlib.suppress(OSError):
                if is_new:
                    self.wfile.write(padding)
                    time.sleep(0.3)  # a slow network
                self.wfile.write(json.dumps([{'Key': 'k', 'Value': 'Yg==' if is_new else 'YQ=='}]).encode())

    consul = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Handler)
    consul.socket.listen(256)
    threading.Thread(target=consul.serve_forever, daemon=True).start()
    agent = Agent(config=f'consul {{\n address = "127.0.0.1:{consul.server_port}"\n}}').start()
    file = reader_start(agent, '{{ range loop 60 }}{{ key (print "k" .) }}{{ end }}')
    before = peak_megabytes(agent)
    changed.set()
    agent.until(lambda: file.read_text() == 'b' * 60, 'the new values')
    assert peak_megabytes(agent) - before < GROWTH_MAX_MB


def vault_agent_start(config=''):
    vault = Vault().start()
    agent = Agent(config=f'{config}\nvault {{\n enabled = true\n address = "{vault.addr}"\n default_identity {{\n aud = ["vault.io"]\n ttl = "1h"\n}}\n}}').start()
    vault.trust_agent(agent, 'path "*" { capabilities = ["read", "update"] }', '1h')
    return vault, agent


def test_large_answers_of_vault():
    """Each read in transit has a thread of the plugin."""
    vault, agent = vault_agent_start()
    vault.call('PUT', 'secret/data/a', {'data': {'a': 'x' * 900_000}})
    reader_submit(agent, '{{ range loop 1000 }}{{ with secret (print "secret/data/a?x=" .) }}{{ end }}{{ end }}', 'vault {}')
    assert 'bytes of watched data' in job_events(agent, 'reader')
    worker = int(subprocess.check_output(['pgrep', '-f', 'nomad-plugin-worker vault']))
    assert len(list(pathlib.Path(f'/proc/{worker}/task').iterdir())) < 100


def test_answers_of_vault_with_many_values():
    vault, agent = vault_agent_start()
    vault.call('PUT', 'secret/data/a', {'data': {f'k{i}': [{}] * 9000 for i in range(10)}})
    reader_submit(agent, '{{ range loop 64 }}{{ with secret (print "secret/data/a?x=" .) }}{{ end }}{{ end }}', 'vault {}')
    agent.until(lambda: 'too many values' in agent.log.read_text(), 'the refusal')
    worker = int(subprocess.check_output(['pgrep', '-f', 'nomad-plugin-worker vault']))
    assert int(pathlib.Path(f'/proc/{worker}/status').read_text().split('VmHWM:')[1].split()[0]) < 100_000


def test_saved_answers_are_limited():
    """The template watches one answer at a time, but the client saves each answer to a write."""
    _, agent = vault_agent_start()
    reader_submit(agent, '{{ with secret "sys/tools/random/131072" "format=hex" (print "x=" (timestamp "15:04:05.000")) }}{{ end }}', 'vault {}')
    agent.until(lambda: 'too many secrets' in agent.log.read_text(), 'the refusal')


def test_many_parameters_of_a_secret():
    """Comparing each parameter with all earlier ones would block the agent for minutes."""
    agent = Agent().start()
    text = '{{ secret "env:x" ' + ' '.join(f'"{i:07}="' for i in range(200_000)) + ' }}'
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}, 'Templates': [{'EmbeddedTmpl': text, 'DestPath': 'local/a'}]}
    agent.call('PUT', '/v1/jobs', {'Job': {'ID': 'reader', 'TaskGroups': [{'Name': 'g', 'Tasks': [task]}]}})
    agent.until(lambda: 'environment variables are read-only' in agent.log.read_text(), 'the answer of the store')
    assert '0000001=' not in agent.log.read_text(), 'parameters can contain secrets'


def test_silent_store_delays_no_other():
    vault, agent = vault_agent_start('plugin "file" {\n config {\n dir = "/srv"\n}\n}')
    pathlib.Path('/srv/word').write_text('mark')
    reader_submit(agent, '{{ if nomadVarExists "nomad/jobs" }}{{ range loop 1000 }}{{ with secret (print "secret/data/" .) }}{{ end }}{{ end }}{{ end }}', 'vault {}')
    agent.wait_for_alloc('reader')
    vault.proc.send_signal(signal.SIGSTOP)
    agent.cli('var', 'put', 'nomad/jobs', 'a=b')
    agent.until(lambda: 'reads of secrets' in agent.log.read_text(), 'the waiting reads')
    job_submit(agent, 'other', shell('cat local/a; sleep 3600'),
               task='template {\n destination = "local/a"\n data = "{{ with secret `file:word` }}{{ .Data.value }}{{ end }}"\n}')
    agent.wait_for_log(agent.wait_for_alloc('other')['ID'], 'mark')


def server_start_small(config=''):
    """Starts a server that finds 1 GiB of memory, and so has 128 MiB for long answers."""
    fake = pathlib.Path('/run/meminfo')
    fake.write_text(re.sub(r'MemTotal: *\d+', f'MemTotal: {1 << 20}', pathlib.Path('/proc/meminfo').read_text()))
    subprocess.run(['mount', '--bind', fake, '/proc/meminfo'], check=True)
    return cluster_start(1, 1, server_config=config)


def idle_job_put(server, name, *groups, **members):
    task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': '/bin/true'}, 'Resources': {'CPU': 20, 'MemoryMB': 32}}
    groups = [{'Name': 'g', 'Count': 0, 'Update': {'MaxParallel': 0}, 'Tasks': [task]} | group for group in groups or [{}]]
    server.put('/v1/jobs', {'Job': {'ID': name, 'Name': 'n', 'TaskGroups': groups} | members})


@pytest.mark.full
def test_long_list_is_refused_within_the_memory():
    """JSON needs six bytes for each of these characters. A short list is encoded on the loop, and a long one by a thread."""
    (server,), (client,) = server_start_small()
    for first, last in (0, 150), (150, 300):
        for number in range(first, last):
            idle_job_put(server, f'j{number}', Meta={f'k{key}': '\x01' * 50_000 for key in range(10)})
        before = peak_megabytes(server)
        for agent in server, client:
            with pytest.raises(Failure, match='400.*128 MiB.*per_page'):
                agent.get('/v1/jobs?meta=true')
        assert peak_megabytes(server) - before < 350
    assert len(client.get('/v1/jobs?meta=true&per_page=10')) == 10
    assert len(server.get('/v1/jobs')) == 300


@pytest.mark.full
def test_autoscaler_reads_pages():
    (server,), _ = server_start_small('plugin "autoscaler" {}')
    for number in range(24):
        idle_job_put(server, f'{number}' + '\x01' * 500, *({'Name': f'{group}' + '\x01' * 500, 'Scaling': {'Max': 0, 'Enabled': False}}
                                                           for group in range(1000)))
    with pytest.raises(Failure, match='per_page'):
        server.get('/v1/scaling/policies')
    check = {'source': 'nomad-apm', 'query': 'avg_cpu', 'strategy': [{'fixed-value': [{'value': 3}]}]}
    policy = {'evaluation_interval': '1s', 'cooldown': '0s', 'check': [{'many': [check]}]}
    idle_job_put(server, 'victim', {'Scaling': {'Min': 1, 'Max': 3, 'Enabled': True, 'Policy': policy}, 'Count': 1,
                                    'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}}]})
    server.until(lambda: server.get('/v1/job/victim')['TaskGroups'][0]['Count'] == 3, 'the scaling of another job', 90)


def test_policies_of_a_namespace_share_a_budget():
    """The autoscaler keeps a nested setting as JSON, which needs six bytes for each of these characters."""
    def scaling_create(interval, **settings):
        check = {'strategy': [{'fixed-value': [settings]}]}
        return {'Max': 3, 'Enabled': True, 'Policy': {'evaluation_interval': interval, 'cooldown': '0s', 'check': [{'c': [check]}]}}

    server = Agent(jobs=False, config='plugin "autoscaler" {}').start(node=False)
    server.put('/v1/namespace/team', {'Name': 'team'})
    large = scaling_create('1h', value=0, unused=['\x01' * 43_000])
    for number in range(4):
        idle_job_put(server, f'j{number}', *({'Name': f'g{group}', 'Scaling': large} for group in range(80)), Namespace='team')

    def count_refusals():
        return sum(str(server.get(f'/v1/job/j{number}/scale?namespace=team')).count('more than 64 MiB') for number in range(4))
    server.until(lambda: count_refusals() >= 320 - 260, 'the events of the policies beyond the budget')
    idle_job_put(server, 'victim', {'Scaling': scaling_create('1s', value=1)})
    server.until(lambda: server.get('/v1/job/victim')['TaskGroups'][0]['Count'] == 1, 'the scaling in another namespace')
    assert count_refusals() < 100


READ_SECRET = 'secret "db" {\n provider = "azure_keyvault"\n path = "db-password"\n}\n'
OWN_IDENTITY = 'identity {\n name = "azure_keyvault"\n aud = ["api://AzureADTokenExchange"]\n ttl = "1h"\n}\n meta {\n azure_keyvault_role = "none"\n}\n'


def logins_hold():
    """Starts an agent that has a token for Key Vault. Azure then holds each login in a list until an event is set."""
    def login_hold(handler):
        if is_holding.is_set():
            held.append(handler)
            is_over.wait()
        return login(handler)

    azure, held, is_holding, is_over = Azure(), [], threading.Event(), threading.Event()
    azure.put('db-password', 'canary')
    login, azure._login = azure._login, login_hold
    agent = Agent(config=f'''plugin "azure_keyvault" {{\n config {{\n vault = "{azure.vault}"\n ca_file = "{azure.ca}"\n namespaces = ["default"]
        authority_host = "https://localhost:{azure.https}"\n tenant_id = "tenant"\n client_id = "client"\n client_secret = "secret"\n}}\n}}''').start()
    agent.cli('namespace', 'apply', 'team')
    job_submit(agent, 'before', shell('true'), task=READ_SECRET)
    assert 'Exit Code: 0' in job_events(agent, 'before')
    is_holding.set()
    return agent, held, is_over


def template_submit(agent, text):
    job_submit(agent, 'reader', shell('sleep 600'), namespace='team', kind='service', memory=64,
               task=OWN_IDENTITY + f'template {{\n destination = "local/a"\n data = {json.dumps(text)}\n}}')


def test_canceled_reads_stay_in_their_share():
    """The template asks for 32 other secrets in each round, and the list of variables starts the next round."""
    agent, held, is_over = logins_hold()
    template_submit(agent, '{{ $r := timestamp "150405.000000" | replaceAll "." "" }}{{ range $i := loop 32 }}'
                    '{{ with secret (printf "azure_keyvault:s%s-%d" $r $i) }}{{ end }}{{ end }}{{ range nomadVarList (printf "nomad/jobs/reader/%s" $r) }}{{ end }}')
    agent.until(lambda: held and 'reads of secrets' in agent.log.read_text(), 'reads that run, and others that wait')
    job_submit(agent, 'during', shell('sleep 3'), task=READ_SECRET)
    assert 'Exit Code: 0' in job_events(agent, 'during')
    workers = subprocess.check_output(['ps', '-eo', 'nlwp=,args='], text=True).splitlines()
    assert max(int(line.split()[0]) for line in workers if 'azure_keyvault' in line) < 64
    is_over.set()


def test_reads_share_a_failed_login():
    """Each login takes until its timeout. Without a common result, only one read would end in this time."""
    agent, held, is_over = logins_hold()
    template_submit(agent, ''.join(f'{{{{ with secret "azure_keyvault:s{i}" }}}}{{{{ end }}}}' for i in range(6)))
    agent.until(lambda: 'a recent request failed' in agent.log.read_text() + str(agent.get('/v1/job/reader/allocations?namespace=team')), 'the end of a waiting read')
    assert len(held) <= 2
    is_over.set()


def test_slow_logins_delay_only_their_namespace():
    """Azure does not answer the logins of a team, while another namespace reads with the node's identity."""
    agent, held, is_over = logins_hold()
    task = {'Driver': 'exec', 'Config': {'command': '/bin/true'}, 'Resources': {'CPU': 1, 'MemoryMB': 10}, 'LogConfig': {'MaxFiles': 1, 'MaxFileSizeMB': 1},
            'Meta': {'azure_keyvault_role': 'none'}, 'Secrets': [{'Name': 'db', 'Provider': 'azure_keyvault', 'Path': 'db-password'}],
            'Identities': [{'Name': 'azure_keyvault', 'Audience': ['api://AzureADTokenExchange'], 'TTL': 3600 * 10**9}]}
    agent.put('/v1/jobs', {'Job': {'ID': 'flood', 'Namespace': 'team', 'TaskGroups': [{'Name': 'g', 'Tasks': [task | {'Name': f't{i}'} for i in range(50)]}]}})
    agent.until(lambda: len(held) > 1 and 'reads of secrets' in agent.log.read_text(), 'logins that run, and others that wait')
    job_submit(agent, 'during', shell('true'), task=READ_SECRET)
    assert 'Exit Code: 0' in job_events(agent, 'during')
    is_over.set()
