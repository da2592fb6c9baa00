# SPDX-License-Identifier: Apache-2.0
"""Settings of the agent's configuration: 'nomad config validate' reports mistakes, and limits, garbage collection, drains and
introduction tokens work as configured."""
import http.server
import itertools
import re
import shutil
import signal
import subprocess
import threading
import time

import pytest

from lib import Agent, Failure, fail_unless, process_is_alive


RESCHEDULE = '''
    reschedule {
      attempts  = 0
      unlimited = false
    }'''


def job_text(name, command, more='', kind='batch'):
    return f'''job "{name}" {{
  type = "{kind}"
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}{'' if kind == 'system' else RESCHEDULE}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{command}"]
      }}
      {more}
    }}
  }}
}}
'''


def test_server_settings():
    """The block `server`: the scheduler configuration of a new cluster, limits of jobs, and garbage collection."""
    agent = Agent(config='''
server {
  job_max_source_size  = "1kB"
  job_tracked_versions = 2
  job_gc_interval      = "1s"
  job_gc_threshold     = "1s"
  batch_eval_gc_threshold = "1s"
  event_buffer_size    = 5
  root_key_gc_interval        = "1s"
  root_key_rotation_threshold = "3s"
  search {
    fuzzy_enabled = false
  }
  default_scheduler_config {
    scheduler_algorithm             = "spread"
    memory_oversubscription_enabled = true
    preemption_config {
      service_scheduler_enabled = true
    }
  }
}
''').start()
    cfg = agent.get('/v1/operator/scheduler/configuration')['SchedulerConfig']
    fail_unless(cfg['SchedulerAlgorithm'] == 'spread' and cfg['MemoryOversubscriptionEnabled'] and
         cfg['PreemptionConfig']['ServiceSchedulerEnabled'], f'the configuration of the scheduler is {cfg}')
    for i in range(4):
        agent.cli('job', 'run', '-detach', agent.job_file(job_text('kept', f'sleep {1000 + i}', kind='service')))
    versions = agent.get('/v1/job/kept/versions')['Versions']
    fail_unless([v['Version'] for v in versions] == [3, 2], f'the versions of the job are {[v["Version"] for v in versions]}')
    output = agent.cli('job', 'run', '-detach', agent.job_file('#' * 2000 + '\n' + job_text('long', 'true')))
    fail_unless('exceeds maximum of 1.0 kB' in output, f'no warning for a job file that is too long: {output}')
    long_flag = agent.put('/v1/jobs', {'Job': agent.get('/v1/job/kept') | {'ID': 'flag'},
                                       'Submission': {'Source': 'a', 'Format': 'hcl2', 'VariableFlags': {'a': 'a' * 2000}}})
    assert 'exceeds maximum of 1.0 kB' in long_flag['Warnings']
    agent.until(lambda: 'long' not in [j['ID'] for j in agent.get('/v1/jobs')], 'the garbage collection of the dead job')
    agent.until(lambda: len(agent.get('/v1/operator/keyring/keys')) > 1, 'a second root key')
    try:
        agent.call('POST', '/v1/search/fuzzy', {'Text': 'kept', 'Context': 'jobs'})
        raise Failure('fuzzy search is enabled')
    except Failure as e:
        fail_unless('fuzzy search is not enabled' in str(e), str(e))
    agent.close()


def test_client_settings():
    """The block `client`: commands in tasks are disabled, a new node is not eligible, and host networks have their addresses."""
    agent = Agent(config='''
client {
  disable_remote_exec = true
  default_ineligible  = true
  node_max_allocs     = 7
  host_network "six" {
    cidr = "::1/128"
  }
  host_network "elsewhere" {
    cidr = "10.99.0.0/16"
  }
}
''').start()
    node = agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])
    fail_unless(node['SchedulingEligibility'] == 'ineligible', 'a new node is eligible')
    fail_unless(node['NodeMaxAllocs'] == 7, f'NodeMaxAllocs is {node["NodeMaxAllocs"]}')
    addresses = [(a['Alias'], a['Address']) for n in node['NodeResources']['NodeNetworks'] for a in n['Addresses'] or []]
    mine = [a for a in addresses if a[1] == '::1']  # in the order of the file, as Nomad lists them
    fail_unless([a for a in addresses if a[0] != 'default'] == [('six', '::1')] == mine[:1], f'host networks: {addresses}')
    fail_unless('client.network_interface' not in agent.log.read_text() and 'client.reserved' not in agent.log.read_text(), agent.tail())
    output = agent.cli('job', 'plan', agent.job_file(job_text('s', 'true')), code=None, NOMAD_CLI_SHOW_HINTS='')
    fail_unless('no node there is eligible' in output and f'nomad node eligibility -enable {node["ID"][:8]}' in output, output)
    agent.cli('node', 'eligibility', '-enable', '-self')
    agent.cli('job', 'run', '-detach', agent.job_file(job_text('s', 'sleep 1000', kind='service')))
    output = agent.cli('alloc', 'exec', '-t=false', '-i=false', agent.wait_for_alloc('s')['ID'], 'true', code=1)
    fail_unless('Permission denied' in output, f'alloc exec prints: {output}')
    agent.close()


def test_changes_of_a_node_survive_a_restart():
    """The metadata and the eligibility that an operator has set replace the settings of the block `client`, also after a restart."""
    agent = Agent(config='client {\n  default_ineligible = true\n  meta {\n    rack = "r1"\n    row = "1"\n  }\n}').start()
    agent.cli('node', 'eligibility', '-enable', '-self')
    agent.cli('node', 'meta', 'apply', '-unset=rack', 'row=2', 'zone=z1')
    agent.stop()
    meta = agent.start().get('/v1/client/metadata')
    assert meta['Dynamic'] == {'rack': None, 'row': '2', 'zone': 'z1'}
    assert [meta['Meta'].get(key) for key in ('rack', 'row', 'zone')] == [None, '2', 'z1']
    assert agent.get('/v1/nodes')[0]['SchedulingEligibility'] == 'eligible'


def test_settings_that_do_not_fit():
    """A client warns of a network interface that does not exist, and of reserved resources that the machine does not have."""
    agent = Agent(config='''
client {
  network_interface = "nmnone"
  reserved {
    cpu    = 999999999
    memory = 999999999
    disk   = 999999999
  }
}
''').start()
    for text in ('client.network_interface does not exist', 'client.reserved.cpu unit=MHz', 'client.reserved.memory unit=MiB',
                 'client.reserved.disk unit=MiB'):
        agent.until(lambda text=text: text in agent.log.read_text(), f'the warning "{text}"')
    job = job_text('n', 'true').replace('task "t"', 'network {\n      port "p" {}\n    }\n    task "t"')
    output = agent.cli('job', 'plan', agent.job_file(job), code=None, NOMAD_CLI_SHOW_HINTS='')
    fail_unless('requires a network of mode "host"' in output, output)
    agent.close()


def test_artifact_limits():
    """A download that is larger than `http_max_size` fails."""
    class Large(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            self.send_response(200)
            self.send_header('Content-Length', '50000')
            self.end_headers()
            self.wfile.write(b'x' * 50000)

        def log_message(self, *args):
            pass

    web = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Large)
    threading.Thread(target=web.serve_forever, daemon=True).start()
    agent = Agent(config='client {\n  artifact {\n    http_max_size = "10kB"\n  }\n}\n').start()
    source = f'artifact {{\n  source = "http://127.0.0.1:{web.server_port}/large"\n}}\n'
    agent.cli('job', 'run', '-detach', agent.job_file(job_text('a', 'true', more=source)))
    events = [e['Type'] for e in agent.wait_for_alloc('a', 'failed')['TaskStates']['t']['Events']]
    fail_unless('Failed Artifact Download' in events, f'the events are {events}')
    agent.close()
    web.shutdown()


def test_meaning_of_zero():
    """As in Nomad, 0 stores no job file, selects the default number of events, and removes the time limit of downloads.
    An empty driver.allowlist allows all drivers."""
    class Slow(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            time.sleep(0.1)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'x')

    web = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Slow)
    threading.Thread(target=web.serve_forever, daemon=True).start()
    agent = Agent(config='server {\n job_max_source_size = "0"\n event_buffer_size = 0\n job_tracked_versions = 4294967297\n}\n'
                         'client {\n artifact { http_read_timeout = "0s" }\n options = { "driver.allowlist" = "" }\n}\n').start()
    source = f'artifact {{\n  source = "http://127.0.0.1:{web.server_port}/slow"\n}}\n'
    output = agent.cli('job', 'run', '-detach', agent.job_file(job_text('a', 'true', more=source)))
    agent.wait_for_alloc('a', 'complete')
    assert 'maximum of 0 B and will be discarded' in output
    agent.put('/v1/jobs', {'Job': agent.get('/v1/job/a') | {'Meta': {'a': 'b'}}})
    assert len(agent.get('/v1/job/a/versions')['Versions']) == 2
    with agent.open('/v1/event/stream?index=1&topic=Job') as stream:
        assert b'JobRegistered' in next(line for line in itertools.islice(stream, 3) if line.strip() != b'{}')
    agent.close()
    web.shutdown()


def test_drain_on_shutdown():
    """With `drain_on_shutdown`, an agent that leaves the cluster stops its tasks first."""
    agent = Agent(config='leave_on_interrupt = true\nclient {\n  drain_on_shutdown {\n    deadline = "20s"\n  }\n}').start()
    pid = agent.dir / 'pid'
    agent.cli('job', 'run', '-detach', agent.job_file(job_text("d", f"echo $$ > {pid}; exec sleep 1000", kind="system")))
    agent.until(lambda: pid.exists() and pid.read_text().strip(), 'the process ID of the task')
    fail_unless(agent.stop(signal.SIGINT, timeout=60) == 0, f'the exit code of the agent is not 0:\n{agent.tail()}')
    fail_unless(not process_is_alive(int(pid.read_text())), f'the task still runs after the drain:\n{agent.tail()}')


def test_introduction_tokens():
    """With enforcement = "strict", a new node can register only with an introduction token. The agent reads it from its command
    line, or from a file in the data directory, which images and cloud-init can write."""
    servers = Agent(name='s', jobs=False, config='server {\n  client_introduction {\n    enforcement = "strict"\n  }\n}').start(node=False)

    def token_of(name):
        return servers.put('/v1/acl/identity/client-introduction-token', {'NodeName': name})['JWT']

    servers.until(lambda: token_of('x'), 'an introduction token')
    for name in 'flag', 'file':
        client = Agent(name=name, join=servers)
        client.spawn()
        client.until(lambda c=client: 'which has no introduction token' in c.tail(1000), 'the rejected registration in the log')
        for agent in servers, client:
            agent.until(lambda a=agent: any('ERROR' in line and 'introduction token' in line for line in a.log.read_text().splitlines()), 'an error in the log')
        fail_unless(name not in [n['Name'] for n in servers.get('/v1/nodes')], 'a node without a token is registered')
        client.stop()
        if name == 'flag':
            client.args = ['-client-intro-token', token_of(name)]
        else:
            path = client.data / 'client/intro_token.jwt'
            path.write_text(token_of(name) + '\n')
            path.chmod(0o600)
            shutil.chown(path, path.parent.owner())
        client.spawn()
        client.until(lambda n=name: n in [x['Name'] for x in servers.get('/v1/nodes')], f'the registration of the node "{name}"')
        client.abandon()


def test_long_names_do_not_stop_metrics():
    """Many metrics with such labels would exceed the size of a message to the exporter."""
    agent = Agent(jobs=False, config='telemetry {\n prometheus_metrics = true\n}').start(node=False)
    for number, group in enumerate(['x' * 2000, 'short']):
        task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': 'true'}}
        agent.put('/v1/jobs', {'Job': {'ID': f'j{number}', 'Type': 'batch', 'TaskGroups': [{'Name': group, 'Tasks': [task]}]}})
    agent.until(lambda: 'task_group="short"' in agent.cli('operator', 'metrics', '-format', 'prometheus'), 'metrics of the last job')
    assert 'x' * 100 not in agent.cli('operator', 'metrics', '-format', 'prometheus')


def test_purge_ends_the_fault_in_the_metric():
    """The gauge itself lasts for two further intervals."""
    agent = Agent(jobs=False, config='telemetry {\n prometheus_metrics = true\n in_memory_collection_interval = "10m"\n}').start(node=False)

    def read_health():
        return re.findall(r'^nomad_nomad_job_health{.*} (\d)', agent.cli('operator', 'metrics', '-format', 'prometheus'), re.M)

    agent.cli('job', 'run', '-detach', agent.job_file(job_text('m', 'true', kind='service')))
    agent.until(lambda: read_health() == ['3'], 'the outage')
    agent.cli('job', 'stop', '-purge', '-detach', 'm')
    agent.until(lambda: read_health() == ['0'], 'the end of the outage')


def test_labels_of_metrics():
    """Metrics of allocations have labels for the selected metadata of the job, and for no other."""
    agent = Agent(config='''
telemetry {
  publish_allocation_metrics          = true
  include_alloc_metadata_in_metrics   = true
  allowed_metadata_keys_in_metrics    = ["team"]
}
''').start()
    text = job_text('m', 'sleep 1000', kind='service').replace('group "g"', 'meta {\n    team = "a"\n    cost = "b"\n  }\n  group "g"')
    agent.cli('job', 'run', '-detach', agent.job_file(text))

    def gauge_labels():
        gauges = [g for g in agent.get('/v1/metrics')['Gauges'] if g['Name'] == 'nomad.client.allocs.memory.allocated']
        return gauges and gauges[0]['Labels']

    found = agent.until(gauge_labels, 'metrics of the allocation', timeout=90)
    fail_unless(found.get('team') == 'a' and 'cost' not in found, f'the labels are {found}')
    agent.close()


def test_metadata_repeats_no_label():
    """A repeated label could name another namespace, and makes the whole page invalid for Prometheus."""
    agent = Agent(config='telemetry {\n prometheus_metrics = true\n publish_allocation_metrics = true\n include_alloc_metadata_in_metrics = true\n}').start()
    forged = ''.join(f'{key} = "forged"\n' for key in ('namespace', 'task-group', 'host', 'parent_id', '__name__', 'a_b', 'exported-job'))
    text = job_text('m', 'sleep 1000', kind='service').replace('group "g"', f'meta {{\n a-b = "own"\n{forged}}}\n group "g"')
    agent.cli('job', 'run', '-detach', agent.job_file(text))

    def read_page():
        page = agent.cli('operator', 'metrics', '-format', 'prometheus')
        return 'a_b="own"' in page and page

    assert 'forged' not in agent.until(read_page, 'metrics of the allocation')
    agent.close()


@pytest.mark.quick
def test_validate_reports_mistakes():
    """'config validate' reports unknown and ignored keys and wrong values, with their line and a suggestion."""
    agent = Agent()
    path = agent.dir / 'mistakes.hcl'
    path.write_text('data_dir = "/tmp/x"\nserver {\n  enabled = true\n  raft_logstore {\n    backend = "wal"\n  }\n'
                    '  job_gc_threshold = "1h"\n}\n')
    output = agent.cli('config', 'validate', str(path))
    fail_unless('server.raft_logstore.backend has no effect' in output and 'job_gc_threshold' not in output, output)
    path.write_text('data_dir = "/tmp/x"\nclient {\n  enabled = true\n}\n'
                    'plugin "raw_exec" {\n  config {\n    enabledd = true\n  }\n}\n')
    output = agent.cli('config', 'validate', str(path), code=1)
    fail_unless("plugin.raw_exec.config: 'enabledd' is not known here" in output, output)
    shown = {'NOMAD_CLI_SHOW_HINTS': ''}
    fail_unless(f'{path}:7:5: plugin.raw_exec.config' in agent.cli('config', 'validate', str(path), code=1, **shown), 'the line of the mistake is missing')
    path.write_text('data_dir = "/tmp/x"\nclient {\n  enabled = true\n  noed_pool = "x"\n}\nplugin "exce" {}\n')
    output = agent.cli('config', 'validate', str(path), code=1, **shown)
    fail_unless(f'{path}:4:3: "noed_pool" is not known in "client". Did you mean "node_pool"?' in output, output)
    fail_unless('error occurred' not in output and 'unexpected keys noed_pool' in output, output)
    path.write_text('data_dir = "/tmp/x"\nclient {\n  enabled = true\n}\nplugin "exce" {}\n')
    output = agent.cli('config', 'validate', str(path))
    fail_unless('plugin "exce": this plugin is not installed on this machine; did you mean "exec"?' in output, output)
    path.write_text('data_dir = "/tmp/x"\nclient {\n  enabled = true\n}\n'
                    'vault {\n  enabled = true\n  address = "vault.example:8200"\n}\n')
    output = agent.cli('config', 'validate', str(path), code=1)  # the plugin itself checks this value
    fail_unless("plugin.vault.config: cluster \"default\": address 'vault.example:8200' must begin with http" in output, output)
    server = 'data_dir = "/tmp/x"\nserver {\n  enabled = true\n}\n'
    path.write_text(server + 'plugin "exec" {\n  hardened = true\n}\n')
    output = agent.cli('config', 'validate', str(path))
    fail_unless('Put the settings of the plugin into its block config { }' in output, output)
    path.write_text(server + 'telemetry {\n  statsd_address = "127.0.0.1"\n}\nplugin "exec" {}\n')
    output = agent.cli('config', 'validate', str(path), code=1, **shown)
    fail_unless(f"{path}:6:3: telemetry.statsd_address: '127.0.0.1' must be host:port" in output, output)
    path.write_text(server.replace('true', 'true\n  job_gc_threshold = "1d"'))
    for command in ('config', 'validate'), ('agent', '-config'):
        output = agent.cli(*command, str(path), code=1, **shown)
        fail_unless('For one day, write "24h"' in output, output)
    path.write_text(server.replace('server', 'client') + 'keyring "foo" {}\n')
    output = agent.cli('config', 'validate', str(path), code=1)
    fail_unless('no such provider' in output, output)
    path.write_text(server + 'ports {\n  http = 70000\n}\n')
    output = agent.cli('config', 'validate', str(path), code=1)
    fail_unless('ports.http: 70000 is not a valid port' in output, output)
    path.write_text(server + 'bind_addr = "127.0.0.1"\n')
    output = agent.cli('config', 'validate', str(path), code=1)  # no machine can use this address for other agents
    fail_unless('advertise { http' in output, output)
    path.write_text(server + 'tls {\n  http = true\n  cert_file = "/none.pem"\n  key_file = "/none.pem"\n}\n')
    output = agent.cli('config', 'validate', str(path))  # the file may exist on another machine
    fail_unless("certificate '/none.pem': No such file" in output, output)
    for text in ('keyring "aead" {\n  active = true\n}', 'keyring "awskms" {\n  active     = false\n  kms_key_id = "x"\n  region     = "eu-west-1"\n}',
                 'audit {\n  enabled = false\n  sink "log" {\n    delivery_guarantee = "enforced"\n  }\n}',
                 'audit {\n  sink "log" {\n    delivery_guarantee = "best-effort"\n  }\n}'):
        weak = agent.dir / 'weak.hcl'
        weak.write_text(server + text + '\n')
        agent.cli('config', 'validate', str(weak))
    output = agent.cli('config', 'validate', '-strict', str(path), code=1)  # -strict checks the files of this machine
    fail_unless('is valid' not in output, output)


def test_validate_warns_of_client_certificates():
    """If `verify_https_client` requires a certificate of all callers, 'config validate' names configured programs without one."""
    agent = Agent()
    path = agent.dir / 'tls.hcl'
    text = f'data_dir = "{agent.dir}/x"\nserver {{\n  enabled = true\n}}\ntls {{\n  http = true\n  verify_https_client = %s\n}}\n' \
           'vault {\n  enabled = true\n}\ntelemetry {\n  prometheus_metrics = true\n}\n'
    for value, warned in ('true', True), ('false', False):
        path.write_text(text % value)
        output = agent.cli('config', 'validate', str(path))
        fail_unless(('catalog cannot present a client certificate' in output, 'a scraper needs a client certificate' in output) == (warned, warned), output)


def test_validate_finds_start_errors():
    """'config validate' reports each error that would prevent the agent from starting. Errors that depend on the machine are
    warnings, and errors with -strict."""
    subprocess.run('ip link add eth0 up type bridge && ip address add 10.0.0.1/24 dev eth0', shell=True, check=True)
    agent = Agent()
    path = agent.dir / 'refused.hcl'
    server = f'data_dir = "{agent.dir}/x"\nserver {{\n  enabled = true\n}}\n'
    shown, strict = {'NOMAD_CLI_SHOW_HINTS': ''}, ['-strict']
    for text, everywhere, why in (
            ('log_level = "LOUD"', True, 'Invalid log level: LOUD'),
            ('bind_addr = "300.1.1.1"', True, 'bind_addr: "300.1.1.1" is not an IP address'),
            ('addresses {\n  rpc = "no.invalid"\n}', False, 'addresses.rpc: "no.invalid" is neither an IP address nor a name'),
            ('bind_addr = "127.0.0.1"', True, 'advertise'),
            ('enable_syslog = true\nsyslog_facility = "LOCAL9"', True, 'syslog_facility: "LOCAL9" is not a facility'),
            ('bind_addr = "192.0.2.7"', False, 'cannot listen on "192.0.2.7"'),
            ('ports {\n  http = 4647\n}', False, '0.0.0.0:4647'),
            ('audit {\n  enabled = true\n  sink "log" {\n    type = "lokii"\n  }\n}', False, 'type "lokii" is not'),
            ('tls {\n  http = true\n  cert_file = "/x"\n}', False, 'tls.key_file is missing'),
            ('keyring "azurekeyvault" {\n  active = true\n}', True, 'keyring "azurekeyvault": vault_name is missing'),
            ('audit {\n  enabled = true\n  sink "log" {\n    delivery_guarantee = "always"\n  }\n}', True, 'delivery_guarantee "always"'),
            ('client {\n  enabled = true\n  network_interface = "{{ GetInterfaceIP \\"nmnone\\" }}"\n}', False,
             'client.network_interface')):
        path.write_text(server + text + '\n')
        for args in [], strict:
            output = agent.cli('config', 'validate', *args, str(path), code=int(everywhere or args == strict), **shown)
            fail_unless(why in output and ': :' not in output, output)
            fail_unless(('valid! But an agent cannot start with it on this machine:' in output) == (not everywhere and not args), output)
        output = agent.cli('agent', '-config', str(path), code=1)
        fail_unless(why in output, output)
    (agent.dir / 'link').symlink_to('missing')
    for folder, why in (path, 'Not a directory'), (path / 'a', 'Not a directory'), ('/proc/a/b', 'kernel'), (agent.dir / 'link/a', 'broken link'):
        path.write_text(f'data_dir = "{folder}"\nserver {{\n  enabled = true\n}}\n')
        output = agent.cli('config', 'validate', *strict, str(path), code=1)
        fail_unless('data_dir: cannot create' in output and why in output, output)
        agent.cli('agent', '-config', str(path), code=1)
    path.write_text(server)
    agent.cli('config', 'validate', *strict, str(path), code=0)
    for part, lacks in ('telemetry {\n  prometheus_metrics = true\n}\n', 'Must specify either server, client or dev mode'), \
                       ('server {\n  enabled = true\n}\n', 'Must specify "data_dir"'), \
                       ('bind_addr = "127.0.0.1"\n', 'Must specify either server, client or dev mode'):
        path.write_text(part)
        fail_unless(lacks in agent.cli('config', 'validate', str(path), code=1), part)
        fail_unless(lacks in agent.cli('config', 'validate', *strict, str(path), code=1), part)
    path.write_text(f'data_dir = "{agent.dir}/x"\nclient {{\n  enabled = true\n}}\n')
    fail_unless('needs the addresses of the servers' in agent.cli('config', 'validate', *strict, str(path), code=1), 'a client without servers is accepted')
