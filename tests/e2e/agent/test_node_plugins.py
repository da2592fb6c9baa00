# SPDX-License-Identifier: Apache-2.0
"""Node plugins describe the machine, and announce its removal. cluster/test_join_secrets.py tests the notices of clouds."""
import http.server
import json
import os
import signal
import threading
import time

import pytest

from lib import Agent, script_jobs
from lib.sdk_examples import example_build

# For each variable: the path in its URL, the documents of the service, and the node's attributes and links.
CLOUDS = {
    'AWS_ENV_URL': (
        '/latest/meta-data', {'/instance-id': 'i-7', '/placement/availability-zone': 'eu-1a', '/local-ipv4': '10.0.0.7'},
        {'unique.platform.aws.instance-id': 'i-7', 'platform.aws.placement.availability-zone': 'eu-1a',
         'unique.platform.aws.local-ipv4': '10.0.0.7', 'unique.network.ip-address': '10.0.0.7'}, {'aws.ec2': 'eu-1a.i-7'}),
    'AZURE_ENV_URL': (
        '/metadata/instance', {'/?api-version=2019-06-04&format=json': {
            'compute': {'vmId': 'id7', 'zone': '', 'vmSize': 'small', 'tagsList': [{'name': 'team/name', 'value': 'web'}]},
            'network': {'interface': [{'ipv4': {'ipAddress': [{'privateIpAddress': '10.0.0.7'}]}, 'ipv6': {'ipAddress': []}}]}}},
        {'unique.platform.azure.id': 'id7', 'platform.azure.vm-size': 'small', 'platform.azure.tag.team.name': 'web',
         'unique.platform.azure.local-ipv4': '10.0.0.7', 'unique.network.ip-address': '10.0.0.7'}, {'azure': 'id7'}),
    'GCE_ENV_URL': (
        '/computeMetadata/v1/instance', {'/?recursive=true': {
            'id': 8123456789012345679, 'zone': 'projects/1/zones/a', 'tags': ['web'],
            'attributes': {'team': 'shop', 'startup-script': 'secret', 'user-data': 'secret'},
            'scheduling': {'automaticRestart': 'TRUE'}, 'networkInterfaces': [{'network': 'projects/1/networks/main', 'ip': '10.0.0.7'}]}},
        {'unique.platform.gce.id': '8123456789012345679', 'platform.gce.zone': 'a', 'platform.gce.tag.web': 'true',
         'platform.gce.attr.team': 'shop', 'platform.gce.scheduling.automatic-restart': 'TRUE', 'platform.gce.network.main': 'true',
         'unique.platform.gce.network.main.ip': '10.0.0.7'}, {'gce': '8123456789012345679'}),
    'DO_ENV_URL': (
        '/metadata/v1', {'.json': {'droplet_id': 7, 'region': 'fra1', 'tags': ['web']}},
        {'unique.platform.digitalocean.id': '7', 'platform.digitalocean.region': 'fra1', 'platform.digitalocean.tag.web': 'true'},
        {'digitalocean': '7'}),
}
JOB = '''job "rack" {
  type = "batch"
  constraint {
    attribute = "${attr.platform.template.rack}"
    value     = "a7"
  }
  task "print" {
    driver = "raw_exec"
    config {
      command = "/bin/echo"
      args    = ["in ${attr.platform.template.rack}"]
    }
  }
}'''


def metadata_serve(base, documents, on_post=None):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            document = documents.get(self.path.removeprefix(base))
            self.send_response(200 if document else 404)
            self.end_headers()
            self.wfile.write((document if isinstance(document, str) else json.dumps(document)).encode())

        def do_POST(self):
            on_post(self.path, self.headers['Metadata'], json.loads(self.rfile.read(int(self.headers['Content-Length']))))
            self.send_response(200)
            self.end_headers()

    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f'http://127.0.0.1:{server.server_port}{base}/'


def node_get(agent):
    return agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')


@pytest.mark.parametrize('variable', CLOUDS)
def test_cloud_describes_the_machine(variable):
    base, documents, attributes, links = CLOUDS[variable]
    agent = Agent()
    agent.env[variable] = metadata_serve(base, documents)
    agent.start()
    agent.until(lambda: node_get(agent)['Links'] == links, 'the link to the machine')
    assert {name: value for name, value in node_get(agent)['Attributes'].items() if 'platform.' in name or name in attributes} == attributes
    assert len(agent.plugin_workers('env_aws', 'env_azure', 'env_gce', 'env_digitalocean')) <= 1


def test_first_registration_has_the_attributes():
    """Tasks also start at this moment after a reboot."""
    class SlowDocuments(dict):
        def get(self, path):
            time.sleep(1)
            return super().get(path)

    base, documents, _, links = CLOUDS['DO_ENV_URL']
    agent = Agent()
    agent.env['DO_ENV_URL'] = metadata_serve(base, SlowDocuments(documents))
    assert node_get(agent.start())['Links'] == links


def test_recovered_task_keeps_the_attributes():
    """The metadata service fails while the agent restarts."""
    base, documents, _, _ = CLOUDS['DO_ENV_URL']
    agent, documents = Agent(), dict(documents)
    agent.env['DO_ENV_URL'] = metadata_serve(base, documents)
    agent.start()
    agent.until(lambda: node_get(agent)['Links'], 'the link to the machine')
    agent.cli('var', 'put', 'nomad/jobs', 'round=1')
    script_jobs.job_submit(agent, 'j', 'exec sleep 600', task='''
      service {
        name     = "j"
        provider = "nomad"
        tags     = ["${attr.platform.digitalocean.region}"]
      }
      template {
        destination = "local/out"
        change_mode = "noop"
        data        = "{{ env `attr.platform.digitalocean.region` }} {{ with nomadVar `nomad/jobs` }}{{ .round }}{{ end }}"
      }''')
    file = agent.data / f'alloc/{agent.wait_for_alloc("j")["ID"]}/t/local/out'
    agent.until(lambda: agent.get('/v1/service/j'), 'the service')
    agent.stop()
    documents.clear()
    agent.start()
    agent.cli('var', 'put', '-force', 'nomad/jobs', 'round=2')
    agent.until(lambda: file.read_text().endswith('2'), 'the new file')
    assert (file.read_text(), agent.get('/v1/service/j')[0]['Tags']) == ('fra1 2', ['fra1'])


@pytest.mark.full
def test_metadata_service_answers_late():
    """Azure's service can refuse requests for 70 seconds. Without the name of its machine, a node ignores all Scheduled Events."""
    agent, documents = Agent(), {}
    agent.env['AZURE_ENV_URL'] = metadata_serve('/metadata', documents) + 'instance/'
    agent.start()
    agent.until(lambda: 'cannot read the attributes' in agent.log.read_text(), 'the end of the first attempts')
    agent.until(lambda: any(b'env_azure.machine' in file.read_bytes() for file in (agent.data / 'client').rglob('*') if file.is_file()),
                'the record that keeps the next start from waiting')
    documents['/instance/?api-version=2019-06-04&format=json'] = {'compute': {'vmId': 'id7', 'name': 'vm'}}
    documents['/scheduledevents?api-version=2020-07-01'] = {'Events': [{'EventType': 'Preempt', 'Resources': ['vm']}]}
    agent.until(lambda: node_get(agent)['LastDrain'], 'the drain')


SLOW_END = '''job "slow" {
  task "wait" {
    driver       = "raw_exec"
    kill_timeout = "30s"
    config {
      command = "/bin/sh"
      args    = ["-c", "trap 'sleep 10; exit' TERM; echo ready; while :; do sleep 1; done"]
    }
  }
}'''


@pytest.mark.full
def test_azure_deletion_is_approved_after_the_last_task():
    agent, events, approvals, path = Agent(), [], [], '/scheduledevents?api-version=2020-07-01'
    documents = {'/instance/?api-version=2019-06-04&format=json': {'compute': {'vmId': 'id7', 'name': 'vm'}}, path: {'Events': events}}
    agent.env['AZURE_ENV_URL'] = metadata_serve(
        '/metadata', documents, lambda *request: approvals.append((*request, agent.allocs('slow')[0]['ClientStatus']))) + 'instance/'
    agent.start()
    agent.cli('job', 'run', '-detach', agent.job_file(SLOW_END))
    agent.wait_for_log(agent.wait_for_alloc('slow')['ID'], 'ready')
    events += [{'EventId': name, 'EventType': kind, 'EventStatus': 'Scheduled', 'Resources': machines} for name, kind, machines in (
        ('other', 'Terminate', ['vm2']), ('shared', 'Terminate', ['vm', 'vm2']), ('reboot', 'Reboot', ['vm']), ('own', 'Terminate', ['vm']))]
    agent.until(lambda: node_get(agent)['LastDrain'], 'the drain')
    agent.until(lambda: agent.allocs('slow')[0]['ClientStatus'] == 'complete', 'the end of the task', timeout=120)
    agent.until(lambda: approvals, 'the approval', timeout=120)
    assert approvals[0] == (f'/metadata{path}', 'true', {'StartRequests': [{'EventId': 'own'}]}, 'complete')


def test_plugin_from_the_sdk():
    """Reloads add, remove and change a plugin of another author. Its attribute places a job, and its notice drains the node."""
    def rack_set(rack):
        agent.config.write_text(f'plugin "template" {{\nconfig {{\nrack = "{rack}"\n}}\n}}\n' if rack else '')
        agent.proc.send_signal(signal.SIGHUP)
        agent.until(lambda: node_get(agent)['Attributes'].get('platform.template.rack') == rack, f'the rack {rack}')

    agent = Agent().start()
    agent.install_plugin(example_build('template-node', agent.dir / 'plugin'))
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    rack_set('b1')
    rack_set(None)
    agent.until(lambda: not agent.plugin_workers('template'), 'the end of the unused worker')
    rack_set('b2')
    rack_set('a7')
    agent.wait_for_log(agent.wait_for_alloc('rack', 'complete')['ID'], 'in a7')
    assert node_get(agent)['SchedulingEligibility'] == 'eligible'
    open('/run/nomad-removal', 'w').close()
    drain = agent.until(lambda: node_get(agent)['LastDrain'], 'the drain')
    assert 'about to remove this machine' in drain['Meta']['message']
    os.unlink('/run/nomad-removal')
    agent.until(lambda: node_get(agent)['SchedulingEligibility'] == 'eligible', 'the end of the drain')
    agent.close()
