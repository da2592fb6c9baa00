# SPDX-License-Identifier: Apache-2.0
"""Jobs with Consul: registration and checks of services, templates that read keys, and ACL tokens of workloads."""
import contextlib
import http.server
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
import types
import urllib.parse

import pytest

from lib import BUILD, ROOT, Agent, Failure, check_contains, fail_unless, free_ports, script_jobs
from lib.azure import Azure
from lib.consul import Consul, namespaces_start, program_of_mesh
from lib.faulty import Faulty
from lib.installed import USER
from lib.real_nomad import VERSION, RealNomad

JOB = '''
job "%(name)s" {
  update {
    min_healthy_time = "0s"
    healthy_deadline = "50s"
    progress_deadline = "55s"
  }
  group "g" {
    network {
      port "http" {}
    }
    restart {
      attempts = 3
      interval = "10m"
      delay    = "0s"
      mode     = "fail"
    }
    %(group)s
    task "t" {
      driver       = "raw_exec"
      kill_timeout = "2s"
      %(task)s
      config {
        command = "/usr/bin/python3"
        args    = ["-m", "http.server", "-b", "127.0.0.1", "-d", "${NOMAD_TASK_DIR}", "${NOMAD_PORT_http}"]
      }
      resources {
        cpu    = 20
        memory = 64
      }
    }
  }
}
'''

WEB = '''
    service {
      name = "web"
      port = "http"
      tags = ["a", "alloc-${NOMAD_ALLOC_INDEX}"]
      meta {
        team = "blue"
      }
      check {
        name     = "page"
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "30s"
      }
    }
'''


RULES = '''
agent_prefix ""   { policy = "read" }
node_prefix ""    { policy = "read" }
service_prefix "" { policy = "write" }
'''


CONSUL_AWAY = 'the service catalog does not respond'
SHARED_TOKEN = 'client {\n options = { "consul.token.namespaces" = "default" }\n}\n'


def agent_start(consul, more='', blocks=''):
    return Agent(config=blocks + f'''
consul {{
  address = "{consul.addr}"
  {more}
}}
''').start()


def job_submit(agent, name, group='', task=''):
    """Submits a job, waits until it runs, and returns the ID of its allocation."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': name, 'group': group, 'task': task}))
    return agent.wait_for_alloc(name)['ID']


def alloc_port(agent, alloc):
    return agent.get(f'/v1/allocation/{alloc}')['AllocatedResources']['Shared']['Ports'][0]['Value']


def service_passes(consul, name):
    """Returns whether the service has one instance, and all checks of it pass."""
    instances = consul.service_health(name)
    return len(instances) == 1 and all(set(checks.values()) <= {'passing'} for _, checks in instances)


def test_service_lifetime():
    """A service is registered with the address, tags and metadata of the job. Its check decides about the deployment.
    When the job stops, it is removed."""
    consul = Consul().start()
    consul.call('PUT', 'agent/service/register', {'ID': '_nomad-task-of-somebody-else', 'Name': 'other'})
    agent = agent_start(consul)
    version = consul.call('GET', 'agent/self')['Config']['Version']
    agent.until(lambda: agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])['Attributes'].get('consul.version') == version,
                'the version of Consul in the attributes of the node')
    alloc = job_submit(agent, 'j', WEB)
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check')
    service = consul.service_health('web')[0][0]
    fail_unless(service['ID'] == f'_nomad-task-{alloc}-group-g-web-http', f'id: {service["ID"]}')
    fail_unless((service['Address'], service['Port']) == ('127.0.0.1', alloc_port(agent, alloc)), f'address: {service}')
    fail_unless(service['Tags'] == ['a', 'alloc-0'], f'tags: {service}')
    fail_unless((service['Meta']['team'], service['Meta']['external-source']) == ('blue', 'nomad'), f'meta: {service}')
    agent.until(lambda: agent.get('/v1/job/j/deployment')['Status'] == 'successful', 'a successful deployment')
    shown = agent.cli('alloc', 'checks', alloc)
    fail_unless('= page' in shown and '= success' in shown, f'alloc checks: {shown}')
    agent.cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not consul.service_health('web'), 'the removal of the service')
    fail_unless(consul.service_health('other'), 'a service that does not belong to the agent was removed')
    agent.close()


def test_large_service_blocks_no_other():
    """Consul repeats the tags in each check, so a small job could make the list of the node too large."""
    consul = Consul().start()
    agent = agent_start(consul)
    checks = ''.join(f'check {{\nname = "c{i}"\ntype = "tcp"\ninterval = "1h"\ntimeout = "1s"\n}}\n' for i in range(50))
    large = job_submit(agent, 'large', f'service {{\nname = "large"\nport = "http"\ntags = ["{"x" * 200_000}"]\n{checks}}}')
    job_submit(agent, 'j', WEB)
    agent.until(lambda: agent.get('/v1/job/j/deployment')['Status'] == 'successful', 'the deployment of the other job')
    agent.until(lambda: 'exceed 8 MiB' in str(agent.get(f'/v1/allocation/{large}')['TaskStates']), 'the reason in an event')
    agent.close()


def test_deployment_reports_failed_check():
    """A deployment fails because of a check in Consul: 'job run' prints the name of the check and its output."""
    consul = Consul().start()
    agent = agent_start(consul)
    text = JOB % {'name': 'j', 'group': WEB.replace('path     = "/"', 'path     = "/nothing"'), 'task': ''}
    # The server of the task must answer before the deployment fails. Python can need longer for its start.
    text = text.replace('/usr/bin/python3', '/bin/busybox').replace('"-m", "http.server", "-b", "127.0.0.1", "-d", "${NOMAD_TASK_DIR}"', '"httpd", "-f", "-p"')
    output = agent.cli('job', 'run', agent.job_file(text.replace('"50s"', '"15s"').replace('"55s"', '"16s"')), code=None)
    fail_unless('Check "page" of service "web" fails: HTTP GET http://' in output and '404' in output, output)
    agent.until(lambda: any(health['State'] == 'down' and 'Check "page"' in health['Reason'] and '404' in health['Reason']
                            for health in agent.get('/v1/jobs/health?job=j')), 'the answer of the check in the health of the job')
    agent.close()


def test_health_does_not_outlive_consul():
    consul = Consul().start()
    agent = agent_start(consul)

    def wait_for_health(text):
        agent.until(lambda: fail_unless(text in (health := str(agent.get('/v1/jobs/health?job=j'))), health) or True, text, timeout=60)

    job_submit(agent, 'j', WEB)
    wait_for_health("'healthy'")
    consul.stop()
    wait_for_health('The catalog "consul" of service "web" is unavailable')
    consul.start()
    wait_for_health("'healthy'")
    agent.close()


def health_wait(agent, job, text):
    agent.until(lambda: fail_unless(text in (health := str(agent.get(f'/v1/jobs/health?job={job}'))), health) or True, text)


def test_health_follows_the_end_of_a_named_task():
    """The task "s" serves the port until its file disappears. In the job "served", the main task serves the port of the service."""
    consul = Consul().start()
    agent = agent_start(consul)
    side = '''task "s" {
      driver = "raw_exec"
      lifecycle {
        hook = "poststart"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "touch local/runs; busybox httpd -f -p $NOMAD_PORT_side & while test -e local/runs; do sleep 0.2; done; kill $!"]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }'''
    check = 'check {\n%s\ninterval = "1s"\ntimeout = "30s"\n}'
    tcp, script = check % 'type = "tcp"', check % 'type = "script"\ntask = "s"\ncommand = "/bin/true"'
    services = {'served': f'task = "s"\nport = "http"\n{tcp}', 'plain': 'task = "s"\nport = "side"',
                'checked': f'task = "s"\nport = "side"\n{tcp}', 'script': f'port = "http"\n{script}'}
    for name, service in services.items():
        text = JOB % {'name': name, 'group': f'service {{\nname = "{name}"\n{service}\n}}\n{side}', 'task': ''}
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace('port "http" {}', 'port "http" {}\nport "side" {}'))
    for name in services:
        health_wait(agent, name, "'healthy'")
        alloc = agent.wait_for_alloc(name)['ID']
        agent.until((agent.data / f'alloc/{alloc}/s/local/runs').exists, 'the file')
        (agent.data / f'alloc/{alloc}/s/local/runs').unlink()
        agent.until(lambda: agent.get(f'/v1/allocation/{alloc}')['TaskStates']['s']['State'] == 'dead', 'the end of the task')
    for name in 'checked', 'script':
        consul.until(lambda: not service_passes(consul, name), 'the failing check')
    for name in 'plain', 'checked', 'script':
        health_wait(agent, name, f"""'down', 'Reason': 'Service "{name}" needs the task "s", which has ended""")
    fail_unless(service_passes(consul, 'served'), 'the main task does not answer')
    health_wait(agent, 'served', "'healthy'")


@pytest.mark.full
def test_health_follows_maintenance():
    """The service has no check whose result could show the outage."""
    consul = Consul().start()
    agent = agent_start(consul)
    alloc = job_submit(agent, 'j', 'service {\nname = "web"\nport = "http"\n}')
    for path in f'agent/service/maintenance/_nomad-task-{alloc}-group-g-web-http', 'agent/maintenance':
        health_wait(agent, 'j', "'healthy'")
        consul.call('PUT', path + '?enable=true')
        health_wait(agent, 'j', """'down', 'Reason': 'The catalog "consul" of service "web" reports maintenance""")
        consul.until(lambda: not consul.call('GET', 'health/service/web?passing'), 'the outage')
        consul.call('PUT', path + '?enable=false')
    consul.stop()
    health_wait(agent, 'j', 'is unavailable')
    # A saved fault ends with a result of Consul, even if the task cannot be recovered.
    agent.stop()
    consul.start()
    plugin, = pathlib.Path('/usr').glob('lib*/nomad/**/driver-raw_exec.so')
    plugin.unlink()
    agent.start()
    health_wait(agent, 'j', """'degraded', 'Reason': 'Driver "raw_exec" is not healthy""")
    consul.until(lambda: consul.call('GET', 'health/service/web?passing'), 'the service')
    agent.kill()


def test_health_follows_the_servers_of_consul():
    """When its token can only read, the Consul client cannot undo the changes on its servers."""
    acl = 'acl { enabled = true, default_policy = "deny", policy_ttl = "1s", tokens { master = "root" } }'
    servers = Consul(acl)
    servers.token = 'root'
    servers.start().until(lambda: servers.call('GET', 'acl/token/self'), 'the access control of Consul')
    policy = servers.call('PUT', 'acl/policy', {'Name': 'nomad', 'Rules': RULES})
    token = servers.call('PUT', 'acl/token', {'Policies': [{'Name': 'nomad'}]})['SecretID']
    consul = Consul(acl, servers).start()
    node = {'Node': f'client-{consul.port}'}
    agent = agent_start(consul, f'token = "{token}"', SHARED_TOKEN)
    job_submit(agent, 'j', 'service {\nname = "web"\nport = "http"\n}')
    (service, _), = servers.until(lambda: servers.service_health('web'), 'the service')
    job_submit(agent, 'standby', WEB.replace('"/"', '"/primary"\non_update = "ignore"'))
    servers.until(lambda: len(servers.service_health('web')) == 2, 'the standby')
    for name in 'j', 'standby':
        health_wait(agent, name, "'healthy'")

    def set_rules(rules):
        servers.call('PUT', f'acl/policy/{policy["ID"]}', {'Name': 'nomad', 'Rules': rules})

    read_only = RULES.replace('write', 'read')
    set_rules(read_only)
    servers.call('PUT', 'catalog/deregister', node | {'ServiceID': service['ID']})
    health_wait(agent, 'j', 'out of sync')
    servers.call('PUT', 'catalog/register', node | {'SkipNodeUpdate': True, 'Service': service})
    health_wait(agent, 'j', "'healthy'")
    servers.call('PUT', 'catalog/register', node | {'SkipNodeUpdate': True, 'Check': {'Name': 'old', 'ServiceID': service['ID'], 'Status': 'critical'}})
    health_wait(agent, 'j', 'out of sync')
    set_rules(read_only.replace('node_prefix', 'key_prefix'))  # A missing right is no fault.
    servers.call('PUT', 'catalog/deregister', node | {'CheckID': 'old'})
    health_wait(agent, 'j', "'healthy'")
    set_rules(read_only)
    servers.until(lambda: servers.call('PUT', 'catalog/deregister', node) and 'out of sync' in str(agent.get('/v1/jobs/health?job=j')), 'the missing node')
    servers.call('PUT', 'catalog/register', node | {'Address': '127.0.0.1', 'Service': service})
    health_wait(agent, 'j', "'healthy'")
    health_wait(agent, 'standby', 'out of sync')  # Its ignored check does not explain this.
    servers.stop()
    health_wait(agent, 'j', 'out of sync')
    agent.close()


def test_job_run_names_an_ignored_check_of_consul():
    agent = agent_start(Consul().start())
    text = JOB % {'name': 'j', 'group': WEB.replace('"/"', '"/missing"\non_update = "ignore"'), 'task': ''}
    check_contains(agent.cli('job', 'run', '-', stdin=text, NOMAD_CLI_SHOW_HINTS=''), 'Check "page" of service "web" fails', '/missing: 404')


def test_one_instance_must_pass_an_ignored_check_of_consul():
    consul = Consul().start()
    agent = agent_start(consul)
    service = WEB.replace('"/"', '"/${NOMAD_JOB_ID}${NOMAD_ALLOC_INDEX}"\non_update = "ignore"')
    site = pathlib.Path('/srv/site')
    site.mkdir()
    (site / 'db1').touch()

    def run(name, group):
        text = JOB % {'name': name, 'group': group, 'task': ''}
        agent.cli('job', 'run', '-detach', '-', stdin=text.replace('${NOMAD_TASK_DIR}', str(site)))

    def expect(text, passing):
        for name in 'db', 'standby':
            health_wait(agent, name, text)
        consul.until(lambda: len(consul.call('GET', 'health/service/web?passing')) == passing, 'the same result in Consul')

    run('db', 'count = 2' + service)
    run('standby', service + 'service {\nname = "metrics"\nport = "http"\n}')
    expect("'healthy'", 1)
    (site / 'db1').unlink()
    expect('No instance of service "web" passes its checks', 0)
    health_wait(agent, 'db', "'down'")
    health_wait(agent, 'standby', "'degraded'")
    run('plain', WEB)
    expect("'healthy'", 1)
    agent.close()


def test_standby_sees_the_same_primary_as_consul():
    consul = Consul().start()
    agent = agent_start(consul)
    plain = 'service {\nname = "web"\n}\n'
    job_submit(agent, 'idle', 'task "late" {\ndriver = "raw_exec"\nlifecycle { hook = "poststop" }\nconfig { command = "/bin/true" }\n' + plain + '}')
    health_wait(agent, 'idle', "'healthy'")
    job_submit(agent, 'standby', WEB.replace('"/"', '"/primary"\non_update = "ignore"'))
    health_wait(agent, 'standby', 'No instance of service "web"')
    assert not consul.call('GET', 'health/service/web?passing')

    # Only the node knows the name of this primary, and that the fault is in another service.
    job_submit(agent, 'web', plain.replace('web', '${NOMAD_JOB_ID}') + WEB.replace('"web"', '"metrics"').replace('"/"', '"/missing"'))
    health_wait(agent, 'web', 'metrics')
    consul.until(lambda: consul.call('GET', 'health/service/web?passing'), 'the primary')
    health_wait(agent, 'standby', "'healthy'")
    agent.close()


def test_refused_service_is_no_primary():
    consul = Consul().start()
    agent = agent_start(consul)
    primary = 'service {\nname = "web"\nmeta { %s = "1" }\n}\n'
    job_submit(agent, 'primary', primary % 'consul-reserved')
    health_wait(agent, 'primary', 'is not registered')
    job_submit(agent, 'standby', WEB.replace('"/"', '"/primary"\non_update = "ignore"'))
    health_wait(agent, 'standby', 'No instance of service "web"')
    assert not consul.call('GET', 'health/service/web?passing')
    job_submit(agent, 'primary', primary % 'allowed')
    health_wait(agent, 'standby', "'healthy'")
    agent.close()


@pytest.mark.full
def test_primary_on_a_client_of_nomad_has_a_variable_name():
    consul = Consul().start()
    agent = agent_start(consul)
    client = RealNomad(f'consul {{ address = "{consul.addr}" }}\n', join=agent).spawn()
    client.until(lambda: [node['Status'] for node in agent.get('/v1/nodes')] == ['ready'] * 2, 'both nodes')
    node = 'constraint {\nattribute = "${attr.nomad.version}"\noperator = "%s"\nvalue = "' + VERSION + '"\n}\n'
    job_submit(agent, 'standby', node % '!=' + WEB.replace('"web"', '"a-dc1-web"').replace('"/"', '"/primary"\non_update = "ignore"'))
    meta = 'meta {\nrole = "web"\nall = "a-dc1-web"\ndc = "${node.datacenter}"\n}\n'
    for name, passes in (('a-${NOMAD_DC}-web', True), ('${NOMAD_JOB_NAME}', False),
                         ('a-${NOMAD_DC}-${NOMAD_META_role}', True), ('${NOMAD_DC}-db', False),
                         ('a-${NOMAD_META_dc}-web', True), ('a-${NOMAD_META_role}', False),
                         ('${NOMAD_META_all}', True), ('${NOMAD_META_dc}', False)):
        job_submit(agent, 'web', node % '=' + meta + 'service { name = "%s" }' % name)
        consul.until(lambda p=passes: bool(consul.call('GET', 'health/service/a-dc1-web?passing')) == p, name)
        health_wait(agent, 'standby', "'healthy'" if passes else 'No instance')
    agent.cli('job', 'stop', '-detach', 'web')
    agent.until(lambda: not agent.allocs('web', 'running'), 'the end of the primary')
    agent.close()


@pytest.mark.full
def test_other_jobs_hide_no_outage_behind_an_ignored_check():
    consul = Consul().start()
    agent = agent_start(consul)

    def run(name, service, count, group=''):
        group += ''.join(service.replace('"web"', f'"web{i}"') for i in range(count))
        agent.cli('job', 'run', '-detach', '-', stdin=JOB % {'name': name, 'group': group, 'task': ''})

    plain = 'service {\nname = "web"\n}\n'
    run('primary', plain, 70)
    run('standby', WEB.replace('"/"', '"/primary"\non_update = "ignore"'), 70)
    health_wait(agent, 'standby', "'healthy'")
    run('other', plain, 10, 'constraint {\nattribute = "${node.class}"\nvalue = "none"\n}\n')
    other = agent.get('/v1/job/other')
    for i in range(80):
        agent.put('/v1/jobs', {'Job': other | {'ID': f'other{i}'}})
    agent.cli('job', 'stop', '-detach', 'primary')
    health_wait(agent, 'standby', "'down'")
    run('primary', plain, 69)
    health_wait(agent, 'standby', """'degraded', 'Reason': 'No instance of service "web69\"""")
    run('primary', plain, 70)
    health_wait(agent, 'standby', "'healthy'")
    agent.close()


def test_old_result_of_consul_restarts_no_task():
    consul = Consul().start()
    agent = agent_start(consul)
    site = pathlib.Path('/srv/site')
    (site / 'ok').mkdir(parents=True)
    text = JOB % {'name': 'j', 'group': WEB.replace('"/"', '"/ok/"\ncheck_restart {\nlimit = 6\n}'), 'task': ''}
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('${NOMAD_TASK_DIR}', str(site)))
    health_wait(agent, 'j', "'healthy'")
    alloc = agent.wait_for_alloc('j')['ID']

    def read_check():
        return next(iter(agent.get(f'/v1/client/allocation/{alloc}/checks').values()))

    def count_restarts():
        return agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Restarts']

    (site / 'ok').rmdir()
    health_wait(agent, 'j', '404')
    consul.stop()
    (site / 'ok').mkdir()
    before, limit_at = count_restarts(), time.time() + 7
    agent.until(lambda: read_check()['Timestamp'] > limit_at, 'more intervals than the limit')
    fail_unless(count_restarts() == before, 'the working task was restarted')
    (site / 'ok').rmdir()
    consul.start()
    agent.until(lambda: count_restarts() > before, 'a restart after a new failure')
    agent.close()


def test_health_awaits_the_first_check_of_consul():
    consul = Consul().start()
    agent = agent_start(consul)
    job = JOB % {'name': 'j', 'group': WEB.replace('"1s"', '"1000h"'), 'task': ''}
    agent.cli('job', 'run', '-detach', '-', stdin='job "j" {\ntype = "batch"\n' + job[job.index('group "g"'):])
    agent.cli('job', 'run', '-detach', '-', stdin=job.replace('"j"', '"states"').replace('update {', 'update {\nhealth_check = "task_states"'))
    agent.wait_for_alloc('j')
    agent.until(lambda: agent.get('/v1/job/states/deployment')['Status'] == 'successful', 'the deployment')
    job_submit(agent, 'later')
    health_wait(agent, 'later', "'healthy'")
    fail_unless(not consul.call('GET', 'health/service/web?passing'), 'a check has run')
    for name in 'j', 'states':
        health_wait(agent, name, "'progressing'")
    agent.close()


def test_success_in_consul_ends_with_a_restart():
    """Consul does not repeat its check during the test, and the page is missing after the restart."""
    consul = Consul().start()
    agent = agent_start(consul)
    service = WEB.replace('"1s"', '"1000h"\ninitial_status = "passing"').replace('"/"', '"/page"')
    alloc = job_submit(agent, 'j', service)
    agent.cli('alloc', 'exec', '-i=false', alloc, '/bin/sh', '-c', 'touch $NOMAD_TASK_DIR/page')
    health_wait(agent, 'j', "'healthy'")
    agent.cli('alloc', 'exec', '-i=false', alloc, '/bin/sh', '-c', 'rm $NOMAD_TASK_DIR/page')
    failure_count = agent.cli('alloc', 'logs', '-stderr', alloc).count('404')
    agent.cli('alloc', 'restart', alloc)
    agent.until(lambda: agent.cli('alloc', 'logs', '-stderr', alloc).count('404') > failure_count, 'a request to the new process')
    health_wait(agent, 'j', "'progressing'")
    agent.cli('alloc', 'exec', '-i=false', alloc, '/bin/sh', '-c', 'touch $NOMAD_TASK_DIR/page')
    health_wait(agent, 'j', "'healthy'")
    agent.close()


def test_success_ends_with_a_restart_of_consul():
    """Consul restores the service, but not the result of its check, which it does not repeat during the test."""
    with tempfile.TemporaryDirectory() as folder:
        consul = Consul(f'data_dir = "{folder}"').start()
        agent = agent_start(consul)
        job_submit(agent, 'j', WEB.replace('"1s"', '"1000h"\ninitial_status = "passing"'))
        health_wait(agent, 'j', "'healthy'")
        consul.restart()
        consul.until(lambda: consul.service_health('web')[0][1] == {'page': 'critical'}, 'the outage')
        health_wait(agent, 'j', """'down', 'Reason': 'The catalog "consul" of service "web" waits for a new result""")
        consul.stop()
    consul.config = ''  # The agent registers the service again, with its initial status.
    consul.start()
    health_wait(agent, 'j', "'healthy'")
    agent.close()


def test_saved_success_ends_with_a_restart_of_consul():
    """The agent knows the success only from its own last run."""
    with tempfile.TemporaryDirectory() as folder:
        consul = Consul(f'data_dir = "{folder}"').start()
        agent = agent_start(consul)
        job_submit(agent, 'j', WEB.replace('"1s"', '"1000h"\ninitial_status = "passing"'))
        health_wait(agent, 'j', "'healthy'")
        agent.stop()
        consul.restart()
        agent.start()
        health_wait(agent, 'j', 'waits for a new result')
        agent.close()
        consul.stop()


@pytest.mark.parametrize('kind', ['http', 'tcp'])
@pytest.mark.full_cases('http')
def test_restart_of_consul_restarts_no_task(kind):
    """A restarted Consul lists a critical check with the output that it had at its last registration."""
    with tempfile.TemporaryDirectory() as folder:
        consul = Consul(f'data_dir = "{folder}"').start()
        agent = agent_start(consul)
        service = WEB.replace('type     = "http"', f'type = "{kind}"').replace('path     = "/"', 'path = "/"' * (kind == 'http'))
        alloc = job_submit(agent, 'j', service)
        health_wait(agent, 'j', "'healthy'")
        job_submit(agent, 'j', service.replace('"blue"', '"red"').replace('"1s"', '"1000h"\ncheck_restart {\nlimit = 1\ngrace = "1ms"\n}'))
        consul.until(lambda: consul.service_health('web')[0][0]['Meta']['team'] == 'red', 'the second registration')
        agent.until(lambda: [c['Status'] for c in agent.get(f'/v1/client/allocation/{alloc}/checks').values()] == ['success'], 'a result')
        consul.restart()
        health_wait(agent, 'j', 'waits for a new result')
        fail_unless(agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Restarts'] == 0, 'the working task was restarted')
        agent.close()
        consul.stop()


@pytest.mark.full
def test_no_result_is_overdue_while_consul_is_stopped():
    """The page becomes a pipe, so that the check has no result until its timeout. Each start of Consul loses its state."""
    consul = Consul().start()
    agent = agent_start(consul)
    alloc = job_submit(agent, 'j', WEB.replace('"/"', '"/page"').replace('"30s"', '"12s"'))
    agent.cli('alloc', 'exec', '-i=false', alloc, '/bin/sh', '-c', 'touch $NOMAD_TASK_DIR/page')
    health_wait(agent, 'j', "'healthy'")
    consul.stop()
    agent.cli('alloc', 'exec', '-i=false', alloc, '/bin/sh', '-c', 'cd $NOMAD_TASK_DIR && rm page && mkfifo page')
    consul.start()
    health_wait(agent, 'j', 'waits for a new result')
    consul.stop()
    overdue_at = time.time() + 13
    health_wait(agent, 'j', 'is unavailable')
    agent.until(lambda: time.time() > overdue_at, 'the end of one interval and the timeout')
    consul.start()
    health_wait(agent, 'j', 'waits for a new result')
    agent.close()


def test_deployment_awaits_a_current_result_of_consul():
    """The check passes, but a second task starts only when Consul has stopped."""
    consul = Consul().start()
    agent = agent_start(consul)
    late = '''task "late" {
      driver = "raw_exec"
      template {
        destination = "local/go"
        data        = "{{ with nomadVar \\"nomad/jobs/j\\" }}{{ .go }}{{ end }}"
      }
      config {
        command = "/bin/sleep"
        args    = ["600"]
      }
    }'''
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % {'name': 'j', 'group': late, 'task': WEB})
    alloc = agent.until(lambda: agent.get('/v1/job/j/allocations'), 'the allocation')[0]['ID']
    consul.until(lambda: service_passes(consul, 'web'), 'the first result')
    agent.until(lambda: [c['Status'] for c in agent.get(f'/v1/client/allocation/{alloc}/checks').values()] == ['success'], 'a result')
    consul.stop()
    agent.until(lambda: CONSUL_AWAY in agent.log.read_text(), 'the failure of a list')
    agent.cli('var', 'put', 'nomad/jobs/j', 'go=1')
    agent.until(lambda: agent.get(f'/v1/allocation/{alloc}')['TaskStates']['late']['State'] == 'running', 'the second task')
    verdict = agent.get(f'/v1/allocation/{alloc}').get('DeploymentStatus') or {}
    fail_unless(verdict.get('Healthy') is None, f'an old result has decided: {verdict}')
    consul.start()
    agent.until(lambda: agent.get('/v1/job/j/deployment')['Status'] == 'successful', 'the deployment')
    agent.close()


def test_deadline_names_a_missing_result_of_consul():
    """Consul first runs a check at a random time of its interval. The deadline becomes short when the service is registered."""
    consul = Consul().start()
    agent = agent_start(consul)
    service = WEB.replace('"1s"', '"100000h"')
    alloc = job_submit(agent, 'j', service)
    consul.until(lambda: consul.service_health('web'), 'the service')
    agent.cli('job', 'run', '-detach', '-', stdin=(JOB % {'name': 'j', 'group': service, 'task': ''}).replace('"50s"', '"3s"'))
    events = agent.until(lambda: [event['DisplayMessage'] for event in agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Events']
                                  if event['Type'] == 'Alloc Unhealthy'], 'the deadline')
    fail_unless('Check "page" of service "web" has no current result' in events[0], f'events: {events}')
    agent.close()


def test_agent_and_consul_restart():
    """After a restart of the agent, its services are still registered, and outdated ones are removed. After a restart of
    Consul, which has lost its state, the agent registers its services again."""
    consul = Consul().start()
    agent = agent_start(consul)
    alloc = job_submit(agent, 'j', WEB)
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check')
    was = consul.service_health('web')[0][0]
    agent.kill()
    old = dict(was, ID=was['ID'].replace('web', 'old'), Name='old')
    consul.call('PUT', 'agent/service/register', {k: old[k] for k in ('ID', 'Name', 'Port', 'Address', 'Meta')})
    fail_unless(service_passes(consul, 'web'), 'the service was removed when the agent was killed')
    agent.start()
    consul.until(lambda: not consul.service_health('old'), 'the removal of a service without an allocation')
    fail_unless(len(consul.service_health('web')) == 1, f'the service is registered twice: {consul.service_health("web")}')
    fail_unless(consul.service_health('web')[0][0]['CreateIndex'] == was['CreateIndex'], 'the service was registered again')
    consul.stop()
    agent.until(lambda: CONSUL_AWAY in agent.log.read_text(), 'the missing Consul in the log')
    agent.kill()
    agent.log.write_text('')
    agent.start()
    agent.wait_for_alloc('j')
    agent.until(lambda: CONSUL_AWAY in agent.log.read_text(), 'the missing Consul in the log of the restarted agent')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': 'j', 'group': WEB.replace('"a"', '"b"'), 'task': ''}))
    agent.until(lambda: agent.allocs('j', 'running')[0]['JobVersion'] == 1,
                'a change of the job by an agent that has not reached Consul since its start')
    fail_unless([a['ID'] for a in agent.allocs('j')] == [alloc], 'the task was replaced')
    # Count before Consul starts: it answers at first, but has no leader yet, which the agent logs as another failure.
    fail_unless(agent.log.read_text().count(CONSUL_AWAY) == 1, 'the log reports the missing Consul more than once')
    consul.start()
    consul.until(lambda: service_passes(consul, 'web') and 'b' in consul.service_health('web')[0][0]['Tags'], 'the service with its new tag')
    agent.close()


def test_service_leaves_before_task_stops():
    """With `shutdown_delay`, a service is removed from Consul while its task still runs."""
    consul = Consul().start()
    agent = agent_start(consul)
    alloc = job_submit(agent, 'j', task='shutdown_delay = "2m"' + WEB)
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check')
    agent.cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not consul.service_health('web'), 'the removal of the service')
    fail_unless(agent.get(f'/v1/allocation/{alloc}')['ClientStatus'] == 'running', 'the task ended before the service was removed')
    agent.close()


SAVED_VALUES = '''
secret "a" {
  provider = "nomad"
  path     = "nomad/jobs/j"
}
template {
  destination = "local/env"
  env         = true
  data        = "KIND=blue{{ env `KIND` }}"
}
'''


@pytest.mark.parametrize('blocks, tags', [('', '"blue", "green"'), (SAVED_VALUES, '"${KIND}", "${secret.a.tag}"')], ids=['plain', 'variables'])
@pytest.mark.full_cases('variables')
def test_checks_of_an_unrecovered_task_do_not_expire(blocks, tags):
    """The test sets the status that Consul gives to a check after its time to live."""
    consul = Consul().start()
    agent = agent_start(consul)
    script = 'check {\nname = "own"\ntype = "script"\ncommand = "/bin/true"\ninterval = "1s"\ntimeout = "30s"\n}'
    agent.cli('var', 'put', 'nomad/jobs/j', 'tag=green')
    alloc = job_submit(agent, 'j', task=f'{blocks}service {{\nname = "web"\nport = "http"\ntags = [{tags}]\n{script}\n}}')
    health_wait(agent, 'j', "'healthy'")
    agent.stop()
    plugin, = pathlib.Path('/usr').glob('lib*/nomad/**/driver-raw_exec.so')
    hidden = plugin.rename(plugin.with_suffix('.hidden'))
    agent.start()
    check, = (key for key, check in consul.call('GET', 'agent/checks').items() if check['Name'] == 'own')
    for _ in range(2):
        consul.call('PUT', f'agent/check/fail/{check}')
        consul.until(lambda: service_passes(consul, 'web'), 'the renewal of the result', timeout=20)
    assert consul.service_health('web')[0][0]['Tags'] == ['blue', 'green']
    health_wait(agent, 'j', """'degraded', 'Reason': 'Driver "raw_exec" is not healthy""")
    agent.stop()
    hidden.rename(plugin)
    agent.start()
    health_wait(agent, 'j', "'healthy'")
    assert agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Restarts'] == 0


def test_script_checks():
    """The exit code of a command in the task is the status of its check in Consul. `check_restart` restarts the task."""
    consul = Consul().start()
    agent = agent_start(consul)
    exit_code = agent.dir / 'exit-code'
    exit_code.write_text('0')
    alloc = job_submit(agent, 'j', task='''
      service {
        name = "web"
        port = "http"
        check {
          name     = "own"
          type     = "script"
          command  = "/bin/sh"
          args     = ["-c", "echo port $NOMAD_PORT_http; exit $(cat %s)"]
          interval = "1s"
          timeout  = "30s"
          check_restart {
            limit           = 2
            ignore_warnings = true
          }
        }
      }''' % exit_code)
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check')
    output = next(c['Output'] for c in consul.call('GET', 'agent/checks').values() if c['Name'] == 'own')
    fail_unless(output.strip() == f'port {alloc_port(agent, alloc)}', f'output: {output}')
    for code, word in ('1', 'warning'), ('2', 'critical'):
        exit_code.write_text(code)
        consul.until(lambda w=word: consul.service_health('web')[0][1] == {'own': w}, f'the status {word} after exit code {code}')
    agent.until(lambda: agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Restarts'] >= 1, 'a restart of the task')
    exit_code.write_text('0')
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check again')
    agent.close()


def test_scripts_keep_secrets_after_restart():
    """Under the next agent, a check of the group, a change_script and a restart get the values of the first start."""
    agent = agent_start(Consul().start())
    agent.cli('var', 'put', 'nomad/jobs', 'round=1')
    agent.cli('var', 'put', 'nomad/jobs/j', 'pw=canary-one')

    def record(name, values):
        return 'command = "/bin/sh"\nargs = ["-c", "echo $0 >> ${NOMAD_TASK_DIR}/%s", "%s"]' % (name, values)

    def lines(name):
        return (local / name).read_text().splitlines() if (local / name).exists() else []

    script_jobs.job_submit(agent, 'j', 'echo $PW >> local/start; exec sleep 600', group='''
      service {
        name = "j"
        check {
          type     = "script"
          task     = "t"
          interval = "1s"
          timeout  = "30s"
          %s
        }
      }''' % record('check', '${PW} ${KIND}'), task='''
      secret "a" {
        provider    = "nomad"
        path        = "nomad/jobs/j"
        change_mode = "rollout"
      }
      env { PW = "${secret.a.pw}" }
      template {
        destination = "local/env"
        env         = true
        data        = "KIND=web"
      }
      template {
        destination = "local/round"
        data        = "{{ with nomadVar `nomad/jobs` }}{{ .round }}{{ end }}"
        change_mode = "script"
        splay       = "0s"
        change_script {
          timeout = "30s"
          %s
        }
      }''' % record('change', '${secret.a.pw}'))
    alloc = agent.wait_for_alloc('j')['ID']
    local = agent.data / f'alloc/{alloc}/t/local'
    agent.until(lambda: lines('check') and lines('start'), 'the first check')
    agent.cli('var', 'purge', 'nomad/jobs/j')
    agent.stop()
    count = len(lines('check'))
    agent.start()
    agent.cli('var', 'put', '-force', 'nomad/jobs', 'round=2')
    agent.until(lambda: lines('change') and len(lines('check')) > count + 1, 'the scripts')
    assert (set(lines('check')), lines('change')) == ({'canary-one web'}, ['canary-one'])
    assert 'canary' not in (local.parent / 'private/stores').read_text()
    agent.cli('alloc', 'restart', alloc)
    agent.until(lambda: lines('start') == ['canary-one'] * 2, 'the second start')
    agent.close()


def test_unchanged_service_is_not_registered_again(tmp_path):
    """A registration would reset the counts of failures. The maintenance mode survives restarts and updates."""
    consul = Consul(f'log_file = "{tmp_path}/consul.log"').start()
    agent = agent_start(consul)
    script = 'check {\nname = "own"\ntype = "script"\ncommand = "/bin/date"\ninterval = "1s"\ntimeout = "30s"\n}\n'
    job_submit(agent, 'script', task=WEB.replace('meta {', script + 'meta {'))
    job_submit(agent, 'plain', task=WEB.replace('"web"', '"plain"'))
    for name in 'web', 'plain':
        consul.until(lambda n=name: service_passes(consul, n), 'a service that passes its checks')
        consul.call('PUT', f'agent/service/maintenance/{consul.service_health(name)[0][0]["ID"]}?enable=true')

    def checks(service):
        return {c['Name']: c for c in consul.call('GET', 'agent/checks').values() if c['ServiceName'] == service}

    def registrations_count():
        return sum(log.read_text().count('/v1/agent/service/register') for log in tmp_path.glob('consul*.log'))

    outputs, first_count = set(), registrations_count()
    consul.until(lambda: outputs.add(checks('web')['own']['Output']) or len(outputs) > 5, 'more results')
    fail_unless(registrations_count() == first_count >= 2, f'{first_count} registrations, then {registrations_count()}')
    for name in 'web', 'plain':
        fail_unless('Service Maintenance Mode' in checks(name), f'checks: {checks(name)}')
    consul.call('PUT', 'agent/check/deregister/' + checks('web')['page']['CheckID'])
    consul.until(lambda: 'page' in checks('web'), 'the repair of the service')
    agent.kill()
    agent.start()
    consul.until(lambda: outputs.add(checks('web')['own']['Output']) or len(outputs) > 9, 'results of the next agent')
    os.kill(*agent.plugin_workers('consul'), signal.SIGKILL)
    consul.until(lambda: outputs.add(checks('web')['own']['Output']) or len(outputs) > 12, 'results of the next plugin')
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % {'name': 'plain', 'group': '', 'task': WEB.replace('"web"', '"plain"').replace('"page"', '"new"')})
    consul.until(lambda: 'new' in checks('plain') and 'page' not in checks('plain'), 'the replacement of the check')
    for name in 'web', 'plain':
        fail_unless('Service Maintenance Mode' in checks(name), f'checks: {checks(name)}')
    agent.close()


@pytest.mark.parametrize('identity', ['', 'identity {\naud = ["consul.io"]\nttl = "1h"\n}\n'], ids=['agent', 'login'])
@pytest.mark.full_cases('agent')
def test_service_in_another_namespace(identity):
    team = Consul().start()
    agent = agent_start(namespaces_start(default=Consul().start(), team=team))
    job_submit(agent, 'j', 'consul {\nnamespace = "team"\n}' + WEB.replace('meta {', identity + 'meta {'))
    health_wait(agent, 'j', "'healthy'")
    (service, _), = team.service_health('web')
    agent.kill()
    team.call('PUT', 'agent/service/register', {'ID': service['ID'] + '-old', 'Name': 'old', 'Meta': service['Meta']})
    team.call('PUT', f'agent/service/maintenance/{service["ID"]}?enable=true')
    agent.start()
    health_wait(agent, 'j', 'reports maintenance')
    team.until(lambda: not team.service_health('old'), 'the removal of a service without an allocation')
    agent.close()


@pytest.mark.parametrize('namespace', ['default', 'team'])
@pytest.mark.full_cases('default')
def test_equal_ids_in_another_namespace_have_no_effect(namespace):
    """IDs are unique only in a namespace. A task can register any of them in its own one."""
    consuls = {name: Consul().start() for name in ('other', *{'default', namespace})}
    own, other = consuls[namespace], consuls['other']
    agent = agent_start(namespaces_start(**consuls))
    job_submit(agent, 'j', f'consul {{\nnamespace = "{namespace}"\n}}' + WEB)
    health_wait(agent, 'j', "'healthy'")
    (service, _), = own.service_health('web')
    page, = (name for name, check in own.call('GET', 'agent/checks').items() if check['ServiceID'] == service['ID'])
    own.call('PUT', 'agent/service/register', {'Name': 'foreign', 'Check': {'CheckID': 'foreign', 'TTL': '1h'}})
    other.call('PUT', 'agent/service/register', {'ID': service['ID'], 'Name': 'copy', 'Meta': service['Meta'],
                                                 'Checks': [{'CheckID': name, 'TTL': '1h'} for name in (page, 'foreign')]})
    other.call('PUT', f'agent/service/maintenance/{service["ID"]}?enable=true')
    job_submit(agent, 'k', 'consul {\nnamespace = "other"\n}' + WEB)
    health_wait(agent, 'k', "'healthy'")
    own.call('PUT', f'agent/check/deregister/{page}')
    own.until(lambda: page in own.call('GET', 'agent/checks'), 'the repair of the service')
    own.until(lambda: service_passes(own, 'web'), 'a service that passes its checks')
    fail_unless('foreign' in own.call('GET', 'agent/checks'), 'the client has removed the check of another service')
    health_wait(agent, 'j', "'healthy'")
    agent.close()


@pytest.mark.parametrize('restarts_agent', [False, True])
@pytest.mark.full_cases('True')
def test_copy_in_another_namespace_hides_no_lost_service(restarts_agent):
    """The token chooses the namespace, so only Consul knows it."""
    default, team = Consul().start(), Consul().start()
    agent = agent_start(namespaces_start('team', default=default, team=team))
    job_submit(agent, 'j', 'service {\nname = "web"\nport = "http"\nidentity {\naud = ["consul.io"]\nttl = "1h"\n}\n}')
    (service, _), = team.until(lambda: team.service_health('web'), 'the registration')
    health_wait(agent, 'j', "'healthy'")
    default.call('PUT', 'agent/service/register', {key: service[key] for key in ('ID', 'Address', 'Port', 'Meta')} | {'Name': 'web'})
    if restarts_agent:
        agent.kill()
    team.call('PUT', f'agent/service/deregister/{service["ID"]}')
    if restarts_agent:
        agent.start()
    team.until(lambda: team.service_health('web'), 'the repair of the service', timeout=20)
    team.call('PUT', f'agent/service/maintenance/{service["ID"]}?enable=true')
    health_wait(agent, 'j', 'reports maintenance')
    agent.close()


def test_services_of_other_plugin():
    """A job selects another discovery plugin, the template of the SDK, which writes healthy services into a hosts file."""
    job = JOB % {'name': 'j', 'group': WEB.replace('port =', 'provider = "template"\n      port =', 1), 'task': ''}
    agent = Agent()
    hosts = agent.dir / 'hosts'
    hosts.write_text('10.0.0.1 other-host # of the operator\n')
    shutil.chown(hosts, USER)
    agent.start()
    output = agent.cli('job', 'run', '-detach', agent.job_file(job), code=1)
    fail_unless('Service provider must be "consul", or "nomad"; not "template"' in output, output)
    agent.stop()
    agent.install_plugin('discovery-template')
    agent.config.write_text(f'plugin "template" {{\n  config {{\n    file = "{hosts}"\n  }}\n}}\n')
    agent.start()
    agent.until(lambda: 'plugins.discovery.template.version' in
                agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])['Attributes'], 'the plugin in the attributes of the node')
    agent.cli('job', 'run', '-detach', agent.job_file(job))
    agent.until(lambda: '127.0.0.1 web.service.nomad # nomad ' in hosts.read_text(), 'the service in the hosts file')
    agent.cli('job', 'stop', '-detach', 'j')
    agent.until(lambda: hosts.read_text() == '10.0.0.1 other-host # of the operator\n', 'the hosts file without the service')
    agent.close()


class Lookups:
    """A thread that looks a service up again and again: first at the old provider, then at the new one."""

    def __init__(self, old, new):
        self.providers, self.over, self.count, self.missed = (old, new), False, 0, []
        self.began = time.monotonic()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self):
        while not self.over or self.count < 20:
            self.count += 1
            if not any(self._finds_service(provider) for provider in self.providers):
                self.missed.append(f'{time.monotonic() - self.began:.2f}')
            time.sleep(0.005)

    @staticmethod
    def _finds_service(provider):
        with contextlib.suppress(Failure, OSError):
            return provider()
        return False

    def stop(self):
        """Ends the thread after at least 20 lookups, and fails if one of them found nothing."""
        self.over = True
        self.thread.join()
        fail_unless(not self.missed, f'{len(self.missed)} of {self.count} lookups found nothing, from {self.missed[:1]} to '
                              f'{self.missed[-1:]} s after the change')


def test_services_change_provider():
    """The `provider` of a service changes while the job runs: each lookup finds the service at one of both providers."""
    consul, azure = Consul().start(), Azure()
    zone = azure.manager
    agent = agent_start(consul, f'''
}}
plugin "azure_dns" {{
  config {{
    subscription   = "sub"
    resource_group = "group"
    zone           = "{zone.zone}"
    namespaces     = ["default"]
    endpoint       = "{zone.endpoint}"
    metadata_host  = "http://127.0.0.1:{azure.http}"
    ca_file        = "{azure.ca}"
  }}''')
    providers = {
        'nomad': lambda: agent.get('/v1/service/web'),
        'consul': lambda: consul.call('GET', 'health/service/web?passing'),
        'azure_dns': lambda: ('SRV', '_web._tcp') in zone.names(),
    }

    def job_text(provider):
        return WEB.replace('port = "http"', f'port = "http"\n provider = "{provider}"', 1)

    alloc, was = job_submit(agent, 'j', job_text('nomad')), 'nomad'
    agent.until(providers['nomad'], 'the service at the provider nomad')
    for now in 'consul', 'azure_dns', 'consul', 'nomad':
        lookups = Lookups(providers[was], providers[now])
        job_submit(agent, 'j', job_text(now))
        agent.until(lambda n=now, w=was: providers[n]() and not providers[w](), f'the move of the service from {was} to {now}')
        lookups.stop()
        was = now
    fail_unless([a['ID'] for a in agent.allocs('j')] == [alloc], 'the task was replaced')
    job_submit(agent, 'j', job_text('consul'))
    agent.cli('job', 'stop', '-detach', 'j')
    agent.until(lambda: not any(p() for p in providers.values()), 'the removal of a service that was changing its provider')
    agent.close()


def test_failing_instance_leaves_its_old_provider():
    """Consul refuses both services, because they have no identity. Nothing updates the health of their old registrations."""
    _, agent, _ = start_with_workload_logins()
    page = 'template {\n data = "ok"\n destination = "local/page"\n}'

    def service(name, provider):
        failing = WEB.replace('"web"', f'"unrelated"\n provider = "{provider}"').replace('"/"', '"/missing"\n on_update = "ignore"')
        return failing + WEB.replace('"web"', f'"{name}"\n provider = "{provider}"').replace('"/"', '"/page"')

    def is_offered(name):
        return agent.get(f'/v1/service/{name}?passing=true')

    for name, new_name in ('moved', 'moved'), ('renamed', 'other'):
        alloc = job_submit(agent, name, service(name, 'nomad'), page)
        agent.until(lambda: is_offered(name) and agent.get('/v1/service/unrelated'), 'the services')
        job_submit(agent, name, service(new_name, 'consul'), page)
        agent.until(lambda: 'is not registered' in str(agent.allocs(name)), 'the refusal')
        agent.until(lambda: not agent.get('/v1/service/unrelated'), 'the removal of the failing service')
        assert is_offered(name)
        (agent.data / 'alloc' / alloc / 't/local/page').unlink()
        agent.until(lambda: not is_offered(name), 'the removal')


def test_consul_starts_after_the_agent():
    """The plugin has no process without Consul. The agent still finds Consul later, and registers itself."""
    consul = Consul()
    agent = agent_start(consul)
    agent.until(lambda: not agent.plugin_workers('consul'), 'the end of the worker')
    consul.start()
    job_submit(agent, 'j', WEB)
    consul.until(lambda: service_passes(consul, 'web') and consul.service_health('nomad-client'), 'the services of the job and of the agent')
    agent.close()


@pytest.mark.timeout(400)
@pytest.mark.full
def test_consul_servers_are_late():
    """The Consul client of the node knows a healthy service before the Consul servers do: the service stays registered at
    its old provider until the servers return it."""
    servers = Consul().start()
    consul = Consul(servers=servers).start()
    agent = agent_start(consul)
    job_submit(agent, 'j', WEB.replace('port =', 'provider = "nomad"\n port =', 1))
    agent.until(lambda: agent.get('/v1/service/web'), 'the service at the provider nomad')
    lookups = Lookups(lambda: agent.get('/v1/service/web'), lambda: servers.call('GET', 'health/service/web?passing'))
    with servers.freeze_process():
        job_submit(agent, 'j', WEB)
        consul.until(lambda: [c for c in consul.call('GET', 'agent/checks').values()
                              if (c['Name'], c['Status']) == ('page', 'passing')], 'a passing check in the Consul client')
        agent.until(lambda: '= success' in agent.cli('alloc', 'checks', agent.allocs('j')[0]['ID']), 'a passing check in the agent')
        count = lookups.count
        agent.until(lambda: lookups.count > count + 300, '300 more lookups')
        fail_unless(not lookups.missed, 'the service was not found while the Consul servers were frozen')
    agent.until(lambda: not agent.get('/v1/service/web') and service_passes(servers, 'web'), 'the service in the Consul servers only',
                timeout=120)  # Consul calls the frozen server failed, and reconnects to it at intervals of 30 s
    lookups.stop()
    agent.close()


@pytest.mark.full
def test_two_clusters_with_tls():
    """Services and templates use the one of two Consul clusters that their job selects, over TLS. `ssl` overrides http://."""
    consuls = Consul().start(), Consul().start()
    proxies = [Faulty(f'http://{c.addr}', port) for c, port in zip(consuls, free_ports(2))]
    for consul, color in zip(consuls, ('red', 'blue')):
        consul.call('PUT', 'kv/color', color)
    agent = agent_start(types.SimpleNamespace(addr=f'http://localhost:{proxies[0].port}'), f'''
  ssl     = true
  ca_file = "{proxies[0].ca}"
}}
consul {{
  name    = "other"
  address = "https://localhost:{proxies[1].port}"
  ca_file = "{proxies[1].ca}"''')

    def job_text(name, cluster):
        return name, WEB.replace('name = "web"', f'name = "web"\n cluster = "{cluster}"', 1), f'''
      consul {{
        cluster = "{cluster}"
      }}
      template {{
        destination = "local/color"
        change_mode = "noop"
        data        = "{{{{ key \\"color\\" }}}} {{{{ range service \\"web\\" }}}}{{{{ .Port }}}}{{{{ end }}}}"
      }}'''
    for consul, cluster, color in zip(consuls, ('default', 'other'), ('red', 'blue')):
        alloc = job_submit(agent, *job_text(cluster, cluster))
        consul.until(lambda c=consul: service_passes(c, 'web'), f'the service in the cluster {cluster}')
        agent.until(lambda a=alloc, c=color: agent.get(f'/v1/client/fs/cat/{a}?path=t/local/color') ==
                    f'"{c}" {alloc_port(agent, a)}', f'the key of the cluster {cluster} in the template')
    proxies[0].set_fault('expired')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % dict(zip(('name', 'group', 'task'), job_text('late', 'default')))))
    agent.until(lambda: 'certificate' in json.dumps(agent.get(f'/v1/allocation/{agent.allocs("late")[0]["ID"]}')['TaskStates']),
                'an event that reports the expired certificate')
    proxies[0].set_fault('')
    agent.wait_for_alloc('late')
    agent.close()


def test_keys_with_special_characters():
    """Templates read keys with any characters, and a key cannot inject another HTTP request."""
    consul = Consul().start()
    keys = {'app/a b+c': 'blank', '100%/x': 'percent', 'ä/ö': 'letters', 'q&a=1;x': 'marks'}
    for key, value in keys.items():
        consul.call('PUT', 'kv/' + urllib.parse.quote(key), value)
    consul.call('PUT', 'kv/victim', 'lives')
    attack = 'z HTTP/1.1\\r\\nHost: x\\r\\n\\r\\nDELETE /v1/kv/victim HTTP/1.1\\r\\nX-Y: z'
    template = '''
      template {
        destination = "local/keys"
        data        = <<EOT
%sEOT
      }'''
    text = ''.join(f'{{{{ key "{k}" }}}}\n' for k in keys) + '{{ range ls "app" }}{{ .Key }}{{ end }}\n'
    agent = agent_start(consul)
    alloc = job_submit(agent, 'j', '', template % text)
    found = agent.get(f'/v1/client/fs/cat/{alloc}?path=t/local/keys')
    fail_unless(found.split() == [*(f'"{v}"' for v in keys.values()), 'a', 'b+c'], found)
    text = f'{{{{ key "{attack}" }}}}\n'
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': 'bad', 'group': '', 'task': template % text}))
    agent.until(lambda: 'unexpected status 400' in json.dumps(agent.get(f'/v1/allocation/{agent.allocs("bad")[0]["ID"]}')['TaskStates']),
                'an event that Consul rejects the key')
    fail_unless(consul.call('GET', 'kv/victim'), 'a template has deleted a key')
    agent.close()


def test_consul_with_acl():
    """Consul denies access by default: the agent registers the services of listed namespaces with its token, and the plugin passes
    the conformance test."""
    consul = Consul('acl { enabled = true, default_policy = "deny", tokens { master = "root" } }')
    consul.token = 'root'
    consul.start()
    consul.until(lambda: consul.call('GET', 'acl/token/self'), 'the access control of Consul')
    consul.call('PUT', 'acl/policy', {'Name': 'nomad', 'Rules': RULES})
    token = consul.call('PUT', 'acl/token', {'Policies': [{'Name': 'nomad'}]})['SecretID']
    agent = agent_start(consul, f'token = "{token}"', SHARED_TOKEN)
    agent.cli('namespace', 'apply', 'other')
    agent.cli('job', 'run', '-detach', '-namespace=other', agent.job_file(JOB % {'name': 'forger', 'group': WEB, 'task': ''}))
    agent.until(lambda: consul.service_health('web') or "cannot use the agent's token" in agent.log.read_text(), 'a registration')
    fail_unless(not consul.service_health('web'), 'a namespace that is not listed uses the token of the agent')
    job_submit(agent, 'j', WEB)
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check')
    fail_unless(token not in agent.log.read_text(), 'the token is in the log')
    other = agent_start(consul, 'token = "11111111-2222-3333-4444-555555555555"')
    other.until(lambda: any('consul { token }' in e['Message'] for n in other.get('/v1/nodes')
                            for e in other.get('/v1/node/' + n['ID'])['Events']), 'a node event that names the setting for a token')
    other.close()
    agent.call('DELETE', '/v1/job/j')
    consul.until(lambda: not consul.service_health('web'), 'the removal of the service')
    agent.close()
    settings = {'cluster': {'default': {'address': consul.addr, 'token': token}}}
    done = subprocess.run([BUILD / 'bin/nomad-plugin-check', BUILD / 'plugins/discovery-consul.so', '--config',
                           json.dumps(settings)], capture_output=True, text=True, timeout=120)
    fail_unless(done.returncode == 0, done.stdout + done.stderr)


AGENT = '''
agent_prefix ""         { policy = "read" }
node_prefix ""          { policy = "read" }
service_prefix ""       { policy = "read" }
service_prefix "nomad"  { policy = "write" }
'''

READS = '''
      template {
        data        = "GREETING={{ key \\"greeting\\" }}"
        destination = "local/greeting.env"
      }
'''


def start_with_workload_logins(more='', program=None):
    """Starts a Consul in which workloads must log in, because the agent can only read and register itself. Returns Consul, the
    agent, and a function that returns the tokens of logged-in workloads."""
    consul = Consul('acl { enabled = true, default_policy = "deny", tokens { master = "root", agent = "root" } }', program=program)
    consul.token = 'root'
    consul.start()
    consul.until(lambda: consul.call('GET', 'acl/token/self'), 'the access control of Consul')
    consul.call('PUT', 'acl/policy', {'Name': 'nomad', 'Rules': AGENT})
    token = consul.call('PUT', 'acl/token', {'Policies': [{'Name': 'nomad'}]})['SecretID']
    consul.call('PUT', 'kv/greeting', 'hello')
    agent = agent_start(consul, f'token = "{token}"\n{more}')
    agent.cli('setup', 'consul', '-y', f'-jwks-url={agent.addr}/.well-known/jwks.json', f'-jwks-ca-file={agent.etc}/tls/ca.pem',
              CONSUL_HTTP_ADDR=f'http://{consul.addr}', CONSUL_HTTP_TOKEN='root')
    return consul, agent, lambda: [t for t in consul.call('GET', 'acl/tokens') if t.get('AuthMethod') == 'nomad-workloads']


def test_identities_of_job():
    """A job with its own workload identities registers services and reads keys. Without identities it does neither."""
    consul, agent, logins = start_with_workload_logins()
    own = '''
      identity {
        name = "%s"
        aud  = ["consul.io"]
        ttl  = "1h"
      }
'''
    job_submit(agent, 'without', WEB)
    agent.until(lambda: 'a service cannot be registered' in agent.tail(), 'a rejected registration in the log')
    fail_unless(not consul.service_health('web') and not logins(), 'a service without an identity is registered')
    agent.cli('job', 'stop', '-detach', 'without')
    alloc = job_submit(agent, 'j', WEB.replace('check {', own.replace('name = "%s"', '') + 'check {', 1),
                   READS + own % 'consul_default')
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check')
    fail_unless('hello' in agent.cli('alloc', 'fs', alloc, 't/local/greeting.env'), 'the template does not contain the key')
    fail_unless(len(logins()) == 2, f'the service and the task need one login each: {logins()}')
    agent.cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not logins(), 'the end of all logins')
    agent.close()


def test_namespaces_get_only_their_service_names():
    """The rules of "setup consul" and of the guide decide which services can log in."""
    consul, agent, _ = start_with_workload_logins()
    page = (ROOT / 'docs/guide/network/discovery.md').read_text()
    rule = {'AuthMethod': 'nomad-workloads', 'BindType': 'service',
            'BindName': '${value.nomad_service}'}
    consul.call('PUT', 'acl/binding-rule',
                rule | {'Selector': re.search(r"-selector \\\s+'(.*)'", page)[1]})
    agent.cli('namespace', 'apply', 'shop')
    service = 'service {\n name = "%s"\n identity {\n aud = ["consul.io"]\n}\n}'
    for namespace, name, is_allowed in (
            ('default', 'web', True), ('shop', 'shop-web', True),
            ('shop', 'bank', False), ('default', 'Nomad', False)):
        job = agent.job_file(JOB % {'name': name, 'group': service % name, 'task': ''})
        agent.cli('job', 'run', '-detach', '-namespace', namespace, job)
        path = f'/v1/job/{name}/allocations?namespace={namespace}'

        def outcome(name=name, path=path):
            services = consul.call('GET', 'agent/services').values()
            if any(service['Service'] == name for service in services):
                return 'registered'
            return 'binding rules' in str(agent.get(path)) and 'refused'

        result = agent.until(outcome, f'the login of {name}')
        assert result == ('registered' if is_allowed else 'refused'), name
        assert is_allowed or 'consul acl binding-rule create' in str(agent.get(path))

    def setup_warns():
        return 'Warning' in agent.cli('setup', 'consul', '-y', CONSUL_HTTP_TOKEN='root',
                                      CONSUL_HTTP_ADDR=f'http://{consul.addr}')

    assert not setup_warns()
    consul.call('PUT', 'acl/binding-rule',
                rule | {'Selector': '"nomad_service" in value'})
    assert setup_warns()


@pytest.mark.parametrize('right', ['read', 'write'])
def test_service_with_revoked_token_is_removed(right):
    """A task in the mesh has the token of its service, and can log out. `right` is that of the agent's token."""
    consul, agent, logins = start_with_workload_logins('service_identity {\n aud = ["consul.io"]\n ttl = "1h"\n}')
    policy = next(policy for policy in consul.call('GET', 'acl/policies') if policy['Name'] == 'nomad')
    consul.call('PUT', f'acl/policy/{policy["ID"]}', {'Name': 'nomad', 'Rules': AGENT + f'service "web" {{ policy = "{right}" }}'})
    job_submit(agent, 'j', 'service {\n name = "web"\n}')
    consul.until(lambda: consul.service_health('web'), 'the service')
    for token in logins():
        consul.call('DELETE', f'acl/token/{token["AccessorID"]}')
    agent.cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not consul.service_health('web') and not logins(), 'the removal')


def test_each_registered_service_is_removed():
    """The ID of a service contains the name of its group. Only the removal has the ID in its URL."""
    consul = Consul().start()
    agent = agent_start(consul)
    accepted, refused = ['a/b ?#%2F', 'gr\u00fcn', 'x' * 500], ['a//b', 'a/../b', 'a/./b', 'a\tb', 'a\u200bb']
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/sleep', 'args': ['600']}, 'Resources': {'CPU': 1, 'MemoryMB': 16}}
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Meta': {'name': 's' + '+' * 600}, 'TaskGroups': [
        {'Name': name, 'Tasks': [task], 'Services': [{'Name': '${NOMAD_META_name}' if len(name) > 100 else 'web'}]}
        for name in accepted + refused]}})

    def registered():
        return [key for key in consul.call('GET', 'agent/services') if key.startswith('_nomad-task')]

    def reported():
        return {alloc['TaskGroup'] for alloc in agent.allocs('j') if 'could not remove' in str(alloc)}

    agent.until(lambda: len(registered()) + len(reported()) == len(accepted + refused), 'the registrations')
    assert reported() == set(refused)
    agent.cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not registered(), 'the removal')


def test_lost_node():
    """The leader removes the registrations and the tokens of a lost machine, but not those of another node."""
    identities = 'service_identity {\n aud = ["consul.io"]\n ttl = "1h"\n}'
    consul, agent, logins = start_with_workload_logins(identities)
    job_submit(agent, 'stays', WEB)
    consul.until(lambda: service_passes(consul, 'web'), 'the service of the first node')
    tokens, instances = logins(), consul.service_health('web')
    policy = next(policy for policy in consul.call('GET', 'acl/policies') if policy['Name'] == 'nomad')
    consul.call('PUT', f'acl/policy/{policy["ID"]}', {'Name': 'nomad', 'Rules': AGENT + 'acl = "write"\nservice_prefix "" { policy = "write" }'})
    local = Consul('acl { enabled = true, default_policy = "deny", tokens { agent = "root" } }', servers=consul).start()
    client = Agent(name='lost', join=agent, config=f'consul {{\n address = "{local.addr}"\n token = "root"\n}}')
    client.spawn()
    alloc = job_submit(agent, 'lost', WEB + '\nconstraint {\n attribute = "${node.unique.name}"\n value = "lost"\n}')
    consul.until(lambda: len(consul.service_health('web')) == 2 and len(logins()) > len(tokens), 'the service of the second node')
    client.abandon()
    local.stop()
    agent.put(f'/v1/node/{agent.get(f"/v1/allocation/{alloc}")["NodeID"]}/purge', {})
    consul.until(lambda: consul.service_health('web') == instances, 'the service of the first node only')
    consul.until(lambda: logins() == tokens, 'the token of the first node only')
    consul.until(lambda: len(consul.service_health('nomad-client')) == 1, 'the removal of the agent itself')


def test_identities_of_agent_configuration():
    """The agent's configuration gives all services and tasks identities. Their logins continue after a restart of the agent, are
    renewed if Consul deletes them, and end with the job."""
    both = 'aud = ["consul.io"]\n    ttl = "1h"'
    consul, agent, logins = start_with_workload_logins(f'service_identity {{\n    {both}\n  }}\n  task_identity {{\n    {both}\n  }}')
    alloc = job_submit(agent, 'j', WEB, 'consul {}\n' + READS)
    consul.until(lambda: service_passes(consul, 'web'), 'a service that passes its check')
    fail_unless(len(logins()) == 2, f'the service and the task need one login each: {logins()}')
    fail_unless('hello' in agent.cli('alloc', 'fs', alloc, 't/local/greeting.env'), 'the template does not contain the key')
    own = agent.cli('alloc', 'exec', '-task', 't', alloc, '/bin/sh', '-c',
                    'echo $CONSUL_HTTP_TOKEN $CONSUL_TOKEN $(cat $NOMAD_SECRETS_DIR/consul_token)').split()
    fail_unless(len(own) == 3 and len(set(own)) == 1 and len(own[0]) == 36, f'the task does not have its token in all three places: {own}')
    before = {t['AccessorID'] for t in logins()}
    agent.kill()
    agent.start()
    agent.wait_for_alloc('j')
    consul.call('PUT', 'kv/greeting', 'goodbye')
    agent.until(lambda: 'goodbye' in agent.cli('alloc', 'fs', alloc, 't/local/greeting.env'), 'the changed key in the template')
    fail_unless({t['AccessorID'] for t in logins()} == before, 'the restarted agent uses other logins')
    for t in logins():
        if t.get('Roles'):  # the login of the task
            consul.call('DELETE', f'acl/token/{t["AccessorID"]}')
    consul.call('PUT', 'kv/greeting', 'again')
    agent.until(lambda: 'again' in agent.cli('alloc', 'fs', alloc, 't/local/greeting.env'), 'the changed key in the template, after a new login')
    agent.cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not consul.service_health('web'), 'the removal of the service')
    consul.until(lambda: not logins(), 'the end of all logins')
    fail_unless(own[0] not in agent.log.read_text(), 'the token is in the log')
    agent.close()


def test_templates_never_borrow_the_token_of_the_agent():
    """Consul deletes the token of a task and refuses a new login. The agent's token could read the key."""
    consul, agent, logins = start_with_workload_logins('task_identity {\n aud = ["consul.io"]\n ttl = "1h"\n}')
    policy = next(p['ID'] for p in consul.call('GET', 'acl/policies') if p['Name'] == 'nomad')
    consul.call('PUT', f'acl/policy/{policy}', {'Name': 'nomad', 'Rules': AGENT + 'key_prefix "" { policy = "read" }'})
    alloc = job_submit(agent, 'j', '', 'consul {}\n' + READS.replace('destination', 'change_mode = "noop"\ndestination'))
    consul.call('DELETE', 'acl/auth-method/nomad-workloads')
    consul.until(lambda: not logins(), 'the end of the login')
    for number in range(3):  # A request that Consul has already authorized can return one more value.
        consul.call('PUT', 'kv/greeting', f'value-{number}')
        agent.until(lambda: template_reports(agent, alloc, 'waits for a new token') or
                    f'value-{number}' in agent.cli('alloc', 'fs', alloc, 't/local/greeting.env'), 'a result of the template')
        if template_reports(agent, alloc, 'waits for a new token'):
            break
        fail_unless(number < 2, 'the template reads with the token of the agent')
    agent.close()


def start_with_template(data, program=None):
    """Like start_with_workload_logins(), and also returns an allocation that renders local/out with its own login."""
    consul, agent, logins = start_with_workload_logins('task_identity {\n aud = ["consul.io"]\n ttl = "1h"\n}', program)
    template = f'template {{\n data = {json.dumps(data)}\n destination = "local/out"\n change_mode = "noop"\n}}'
    return consul, agent, logins, job_submit(agent, 'j', '', 'consul {}\n' + template)


def test_waiting_task_leaves_no_token():
    """The agent restarts while the task waits for its own restart."""
    consul, agent, logins = start_with_workload_logins('task_identity {\n aud = ["consul.io"]\n ttl = "1h"\n}')
    script_jobs.job_submit(agent, 'j', 'exit 1', task='consul {}\nrestart { delay = "3m" }')
    agent.until(lambda: 'type=Restarting' in agent.log.read_text(), 'the delay before the restart')
    assert logins()
    agent.stop()
    agent.start().cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not logins(), 'the end of all logins')


def test_short_runs_leave_no_token():
    """Most runs of the task end before Consul has answered the login of its service."""
    consul, agent, logins = start_with_workload_logins('service_identity {\n aud = ["consul.io"]\n ttl = "1h"\n}')
    script_jobs.job_submit(agent, 'j', 'exit 1', kind='batch', group=script_jobs.NO_RESCHEDULE,
                           task='service { name = "web" }\nrestart {\n attempts = 8\n delay = "0s"\n}')
    agent.until(lambda: agent.allocs('j', 'failed'), 'the last run')
    consul.until(lambda: not logins(), 'the end of all logins')


def test_late_refusal_leaves_no_token():
    """A request with the previous token of a task is refused after the new login."""
    consul, agent, logins, alloc = start_with_template('{{ key "greeting" }} {{ range nodes }}{{ .Node }}{{ end }}')
    consul.call('DELETE', f'acl/token/{logins()[0]["AccessorID"]}')
    consul.until(lambda: consul.call('PUT', 'kv/greeting', time.time()) and logins(), 'the new login')
    for name in 'first', 'last':  # A request that Consul has already authorized can return one more value.
        consul.call('PUT', 'catalog/register', {'Node': name, 'Address': '127.0.0.2'})
        agent.until(lambda: name in agent.cli('alloc', 'fs', alloc, 't/local/out'), 'the new node')
    assert len(logins()) == 1
    agent.cli('job', 'stop', '-detach', 'j')
    consul.until(lambda: not logins(), 'the end of all logins')


@pytest.mark.full
@pytest.mark.timeout(1800)  # includes the build of Consul
def test_name_of_key_causes_no_login():
    """Newer versions of Consul quote the key in a refusal."""
    consul, agent, logins, alloc = start_with_template('{{ keyOrDefault "ACL not found" "" }}', program_of_mesh())
    path, role = 'kv/ACL%20not%20found', consul.call('GET', 'acl/role/name/nomad-tasks-default')
    consul.call('PUT', f'acl/role/{role["ID"]}', {**role, 'Policies': []})
    agent.until(lambda: consul.call('PUT', path, time.time()) and template_reports(agent, alloc, 'lacks permission'), 'the refusal')
    consul.call('PUT', f'acl/role/{role["ID"]}', role)
    consul.call('PUT', path, 'last')
    agent.until(lambda: 'last' in agent.cli('alloc', 'fs', alloc, 't/local/out'), 'the new value')
    assert len(logins()) == 1


def template_reports(agent, alloc, text):
    return text in agent.log.read_text() + json.dumps(agent.get(f'/v1/allocation/{alloc}')['TaskStates'])


def test_templates_use_the_cluster_of_the_namespace():
    """The tasks have no consul block, and try to choose the cluster with the variable of the servers."""
    consul = Consul()
    consul.start()
    consul.call('PUT', 'kv/greeting', 'hello')
    agent = agent_start(consul, 'name = "team"')
    forged = 'env {\n NOMAD_TEMPLATE_CONSUL_CLUSTER = "team"\n}\n'
    agent.put('/v1/namespace/default', {'Name': 'default', 'ConsulConfiguration': {'Denied': ['*']}})
    agent.cli('job', 'run', '-detach', '-', stdin=JOB % {'name': 'denied', 'group': '', 'task': forged + READS})
    denied = agent.until(lambda: agent.allocs('denied'), 'the allocation')[0]['ID']
    job_submit(agent, 'plain', '', 'template {\n data = "text"\n destination = "local/text"\n}')
    agent.put('/v1/namespace/default', {'Name': 'default', 'ConsulConfiguration': {'Default': 'team'}})
    alloc = job_submit(agent, 'allowed', '', READS)
    fail_unless('hello' in agent.cli('alloc', 'fs', alloc, 't/local/greeting.env'), 'the template does not contain the key')
    agent.until(lambda: template_reports(agent, denied, 'the namespace denies'), 'the refusal')
    agent.close()


@pytest.mark.parametrize('block_token, templates, expected', [('', '', None), ('of-the-block', '', 'of-the-block'),
                                                              ('of-the-block', 'templates {\n address = "ADDRESS"\n token = "own"\n}', 'own')])
def test_templates_get_no_credentials_of_the_plugin_block(block_token, templates, expected):
    """The credentials in a plugin block register services. Templates use those of the agent's consul block, or their own."""
    credentials = {}

    class Recorder(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            credentials[self.path] = self.headers['X-Consul-Token'], bool(self.headers['Authorization'])
            self.send_error(403)

    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), Recorder) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f'127.0.0.1:{server.server_port}'
        agent = Agent(config=f'''
consul {{
  address = "{address}"
  token   = "{block_token}"
}}
client {{
  options = {{ "consul.token.namespaces" = "*" }}
}}
plugin "consul" {{
  config {{
    cluster "default" {{
      token = "of-the-node"
      auth  = "node:password"
      {templates.replace("ADDRESS", address)}
    }}
  }}
}}
''').start()
        template = 'template {\n data = "{{ key `color` }}"\n destination = "local/color"\n}'
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': 'reader', 'group': '', 'task': template}))
        agent.until(lambda: '/v1/kv/color' in credentials and '/v1/agent/self' in credentials, 'requests of the template and the node')
        agent.close()
        server.shutdown()
    assert credentials['/v1/agent/self'] == ('of-the-node', True)
    assert credentials['/v1/kv/color'] == (expected, False)
