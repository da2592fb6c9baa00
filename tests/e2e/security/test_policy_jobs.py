# SPDX-License-Identifier: Apache-2.0
"""Open Policy Agent accepts, refuses and changes jobs. If it does not answer, the configuration decides."""
import functools
import http.client
import http.server
import json
import re
import signal
import subprocess
import threading
import urllib.error
import urllib.request
from contextlib import closing

import pytest

from lib import ROOT, Agent, Failure, check_contains, check_equal, conda_install, fail_unless, free_ports
from lib.installed import tls_context
from lib.servers import Cluster
from lib.wire_node import Node, TlsSocket, msgpack_encode

JOB = '''
job "%s" {
  type = "batch"
  meta {
    owner = "%s"
  }
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
      resources {
        cpu    = 20
        memory = %d
      }
    }
  }
}
'''
REGO = '''
package nomad.admission
import rego.v1

deny contains msg if {
  input.operation == "job.register"
  object.get(input.job, ["Meta", "owner"], "") == ""
  msg := "every job names its owner"
}
deny contains msg if {
  some g in input.job.TaskGroups
  some t in g.Tasks
  t.Resources.MemoryMB > 1000
  msg := sprintf("task %s wants more than 1000 MB", [t.Name])
}
warn contains "owners called nobody are asked for a name" if input.job.Meta.owner == "nobody"
patch := {"Meta": {"checked": "yes"}} if input.operation == "job.register"
'''


class Opa:
    """Answers requests of OPA's REST interface with the decisions of the policy REGO."""

    def __init__(self):
        self.port, = free_ports(1)
        self.questions, self.server = [], None
        self.rules = {'/v1/data/nomad/admission': lambda question: self.decide_request(question)}

    def start(self):
        outer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def log_message(self, *_):
                pass

            def do_POST(self):
                q = json.loads(self.rfile.read(int(self.headers['Content-Length'])))['input']
                outer.questions.append(q)
                body = json.dumps({'result': outer.rules[self.path](q)} if self.path in outer.rules else {}).encode()
                self.send_response(200)
                self.send_header('Content-Type', 'application/json')
                self.send_header('Content-Length', str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        self.server = http.server.ThreadingHTTPServer(('127.0.0.1', self.port), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return self

    @staticmethod
    def decide_request(q):
        job, out = q.get('job') or {}, {'deny': [], 'warn': []}
        if q['operation'] == 'job.register':
            out['patch'] = {'Meta': {'checked': 'yes'}}
            if not (job.get('Meta') or {}).get('owner'):
                out['deny'].append('every job names its owner')
        for t in (t for g in job.get('TaskGroups') or [] for t in g['Tasks']):
            if t['Resources']['MemoryMB'] > 1000:
                out['deny'].append(f'task {t["Name"]} wants more than 1000 MB')
        if (job.get('Meta') or {}).get('owner') == 'nobody':
            out['warn'].append('owners called nobody are asked for a name')
        return out

    def stop(self):
        self.server.shutdown()
        self.server.server_close()


class RealOpa:
    def __init__(self):
        self.port, = free_ports(1)
        self.proc = None

    def start(self, *arguments):
        self.proc = subprocess.Popen([conda_install('opa=1.17') / 'opa', 'run', '--server', '--addr', f'127.0.0.1:{self.port}',
                                      '--log-level', 'error', '--skip-version-check', *arguments],
                                     stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        return self

    def set_policy(self):
        urllib.request.urlopen(urllib.request.Request(
            f'http://127.0.0.1:{self.port}/v1/policies/nomad', method='PUT', data=REGO.encode(),
            headers={'Content-Type': 'text/plain'}), timeout=10).close()

    def stop(self):
        self.proc.kill()
        self.proc.wait()

    close = stop


def agent_start(opa, more=''):
    return Agent(config=f'''
plugin "opa" {{
  config {{
    url = "http://127.0.0.1:{opa.port}/v1/data"
    {more}
  }}
}}
''').start()


def job_submit(agent, job, owner, memory=32, code=0, *args):
    return agent.cli('job', 'run', '-detach', *args, agent.job_file(JOB % (job, owner, memory)), code=code)


def check_decisions(agent):
    """Checks that the policy refuses a job, warns about another one, and changes a third one."""
    out = job_submit(agent, 'none', '', code=1)
    fail_unless('403 (refused by policy: every job names its owner)' in out.replace('\n', ' '), f'the refusal does not have its reason: {out}')
    out = agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('none', '', 32)), code=1, NOMAD_CLI_SHOW_HINTS='')
    fail_unless('refused by policy' in out and 'token' not in out, f'a refusal by a policy gets a hint about tokens: {out}')
    out = job_submit(agent, 'large', 'anna', 2000, 1)
    fail_unless('task t wants more than 1000 MB' in out, f'the refusal does not have its reason: {out}')
    fail_unless(not agent.get('/v1/jobs'), 'a refused job was registered')
    out = job_submit(agent, 'warned', 'nobody')
    fail_unless('owners called nobody' in out, f'the warning of the policy is missing: {out}')
    job_submit(agent, 'good', 'anna')
    fail_unless(agent.get('/v1/job/good')['Meta'] == {'owner': 'anna', 'checked': 'yes'}, 'the change of the policy is missing in the job')
    plan = agent.cli('job', 'plan', agent.job_file(JOB % ('none', '', 32)), code=255)
    fail_unless('every job names its owner' in plan, f'the plan does not report the refusal: {plan}')
    # The policy would judge the whole text, and the driver would use only its start.
    job = agent.get('/v1/job/good')
    job['TaskGroups'][0]['Tasks'][0]['Config']['command'] = '/bin/sh\0/bin/true'
    with pytest.raises(Failure, match='null character after "/bin/sh"'):
        agent.put('/v1/jobs', {'Job': job})


def test_policy_decides():
    """The policy gets the job with its defaults, and decides."""
    opa = Opa().start()
    with closing(agent_start(opa)) as agent:
        check_decisions(agent)
        q = opa.questions[0]
        fail_unless(q['namespace'] == 'default' and q['job']['Priority'] == 50 and q['before'] is None,
                    f'the policy got a wrong question: {q}')
        questions = json.dumps(opa.questions)
        fail_unless('AuthToken' not in questions and agent.token not in questions, 'the policy got a token')

        # Stored policies see the job after the patch, and the plugin sees jobs that other requests store.
        stored_apply(agent, 'hard-mandatory', 'main = rule { job.meta.checked is not "yes" or job.id is "good" }')
        check_contains(job_submit(agent, 'patched', 'anna', code=1), 'owner : Result: false')
        agent.put('/v1/job/good/scale', {'Count': 0, 'Target': {'Group': 'g'}})
        check_equal((opa.questions[-1]['operation'], opa.questions[-1]['job']['TaskGroups'][0]['Count']), ('job.register', 0))
    opa.stop()


def test_job_does_not_escape_by_patches():
    """A job can neither undo the patch of a rule, nor use the patch of one rule to avoid another rule."""
    def limit(q):
        """Lowers the count and the memory of the jobs of guests, and repeats the groups of other jobs."""
        groups = q['job']['TaskGroups']
        if q['job']['Meta']['owner'].startswith('guest'):
            groups[0]['Count'] = 0
            groups[0]['Tasks'][0]['Resources']['MemoryMB'] = 16
        return {'deny': [], 'patch': {'TaskGroups': groups}}

    def add_helper(q):
        """Adds a task with the memory that the job asks for."""
        groups, memory = q['job']['TaskGroups'], q['job']['Meta']['owner'].partition('+')[2]
        if not memory:
            return True
        groups[0]['Tasks'].append({'Name': 'helper', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'},
                                   'Resources': {'CPU': 20, 'MemoryMB': int(memory)}})
        return {'deny': [], 'warn': ['the job gets a helper'], 'patch': {'TaskGroups': groups}}

    def group_get(job):
        group = agent.get(f'/v1/job/{job}')['TaskGroups'][0]
        return group['Count'], [task['Resources']['MemoryMB'] for task in group['Tasks']]

    opa = Opa().start()
    opa.rules.update({'/v1/data/limit': limit, '/v1/data/helper': add_helper, '/v1/data/last': limit})
    with closing(agent_start(opa, 'paths = ["nomad/admission", "limit", "helper", "last"]')) as agent:
        job_submit(agent, 'kept', 'anna', 64)
        job_submit(agent, 'kept', 'anna', 32, 0, '-preserve-resources')
        check_equal(group_get('kept'), (1, [64]))
        job_submit(agent, 'kept', 'guest', 32, 0, '-preserve-counts', '-preserve-resources')
        check_equal(group_get('kept'), (0, [16]))

        check_equal(job_submit(agent, 'small', 'anna+20').count('gets a helper'), 1)
        check_equal(group_get('small'), (1, [32, 20]))
        check_contains(job_submit(agent, 'large', 'anna+2000', code=1), 'task helper wants more than 1000 MB')
        check_contains(' '.join(job_submit(agent, 'both', 'guest+20', code=1).split()), 'two patches change the list TaskGroups')
    opa.stop()


def test_policy_does_not_answer():
    """If the policy does not answer, jobs are refused, unless the default action is "allow". Users can override a decision if
    the configuration permits it."""
    opa = Opa()
    with closing(agent_start(opa)) as agent:
        out = job_submit(agent, 'good', 'anna', code=1)
        fail_unless("the policy 'opa' does not respond" in out, f'the refusal does not have its reason: {out}')
        opa.start()
        job_submit(agent, 'good', 'anna')
        opa.stop()
    with closing(agent_start(opa, 'default_action = "allow"')) as agent:
        fail_unless('was not evaluated' in job_submit(agent, 'good', 'anna'), 'the warning that the policy did not decide is missing')
    opa.start()
    with closing(agent_start(opa, 'allow_override = true')) as agent:
        job_submit(agent, 'none', '', 32, 1)
        fail_unless('overridden: every job names its owner' in job_submit(agent, 'none', '', 32, 0, '-policy-override'), 'the warning about the override is missing')
    opa.stop()


def test_large_job_does_not_get_the_default_action():
    opa = Opa().start()
    agent = agent_start(opa, 'default_action = "allow"\n operations = ["job.register", "job.deregister"]')
    templates = [{'DestPath': f'local/{i}', 'EmbeddedTmpl': chr(1) * 250_000} for i in range(13)]
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': 'true'}, 'Resources': {'MemoryMB': 64}, 'Templates': templates}
    job = {'ID': 'large', 'TaskGroups': [{'Name': 'g', 'Count': 0, 'Tasks': [task]}]}
    agent.put('/v1/jobs', {'Job': job | {'Meta': {'owner': 'anna'}}})
    with pytest.raises(Failure, match='exceeds 32 MiB'):
        agent.put('/v1/jobs', {'Job': job})
    agent.cli('job', 'stop', '-purge', '-detach', 'large')
    before = opa.questions[-1]['before']
    check_equal((opa.questions[-1]['operation'], before['ID'], before['TaskGroups']), ('job.deregister', 'large', None))
    opa.stop()


def test_policy_is_added_by_reload():
    """A policy that is added to the configuration is used after a reload of the agent."""
    opa = Opa().start()
    with closing(Agent().start()) as agent:
        job_submit(agent, 'before', '')
        with open(agent.config, 'a', encoding='utf-8') as f:
            f.write(f'plugin "opa" {{\n config {{\n url = "http://127.0.0.1:{opa.port}/v1/data"\n }}\n}}\n')
        agent.proc.send_signal(signal.SIGHUP)
        agent.until(lambda: 'every job names its owner' in job_submit(agent, 'none', '', code=None), 'the refusal by the new policy')
    opa.stop()


STORED = '''# Each job has an owner.
package team.owner

deny contains "the job has no owner" if object.get(input.job, ["Meta", "owner"], "") == ""
warn contains "the job exists already" if input.job_exists
'''


def stored_apply(agent, level, text=STORED, code=0, name='owner'):
    return agent.cli('sentinel', 'apply', '-scope', 'submit-job', '-level', level, name, '-', stdin=text, code=code)


def test_stored_rego_needs_its_server():
    """A policy in Rego is not stored if nothing can check it. A variable named "package" belongs to the Sentinel language."""
    with closing(Agent().start()) as agent:
        check_contains(stored_apply(agent, 'advisory', code=1), 'policies in Rego need a plugin: add plugin "opa" with its url')
        stored_apply(agent, 'advisory', 'package = true\nmain = rule { package }\n')
    with closing(agent_start(Opa(), 'paths = []')) as agent:
        check_contains(stored_apply(agent, 'advisory', code=1), 'the policy cannot be evaluated')
        check_equal(agent.get('/v1/sentinel/policies'), [])


def test_real_peers_stored():
    """Policies of the cluster in Rego have the three enforcement levels, beside those in the Sentinel language. They survive a restart of
    Open Policy Agent, and reject jobs while it is down."""
    opa = RealOpa().start()
    with closing(opa), closing(agent_start(opa, 'paths = []')) as agent:
        agent.until(lambda: stored_apply(agent, 'advisory'), 'Open Policy Agent is up')
        check_contains(job_submit(agent, 'one', ''), 'owner : Result: false (allowed failure based on level)', 'the job has no owner')
        check_contains(job_submit(agent, 'one', 'anna'), 'the job exists already')
        stored_apply(agent, 'soft-mandatory')
        check_contains(job_submit(agent, 'two', '', code=1), 'owner : Result: false\nthe job has no owner')
        check_contains(agent.cli('job', 'plan', agent.job_file(JOB % ('two', '', 32)), code=255), 'the job has no owner')
        check_contains(job_submit(agent, 'two', '', 32, 0, '-policy-override'), 'allowed failure')
        stored_apply(agent, 'hard-mandatory')
        job_submit(agent, 'three', '', 32, 1, '-policy-override')

        check_contains(stored_apply(agent, 'advisory', STORED + 'allow if unknown(1)\n', 1), 'owner:6:10: undefined function unknown')
        check_contains(stored_apply(agent, 'advisory', 'package p\nalow := false\n', 1), 'decides nothing')
        # The same package as in "owner", and a rule that is undefined for large jobs.
        stored_apply(agent, 'hard-mandatory', 'package team.owner\nallow if input.job.TaskGroups[0].Tasks[0].Resources.MemoryMB < 100\n', name='size')
        stored_apply(agent, 'hard-mandatory', 'package p\ndeny if input.job.ID == "four"\n', name='name')
        stored_apply(agent, 'hard-mandatory', 'main = rule { job.id is not "four" }\n', name='other')
        check_contains(job_submit(agent, 'four', 'anna', 200, 1), '3 error(s)', 'size : Result: false', 'name : Result', 'other : Result')
        job_submit(agent, 'five', 'anna')

        opa.stop()
        check_contains(job_submit(agent, 'six', 'anna', code=1), 'the policy cannot be evaluated')
        opa.start()
        agent.until(lambda: job_submit(agent, 'six', 'anna'), 'a job after the restart of Open Policy Agent')
        job_submit(agent, 'seven', '', code=1)
        stored_apply(agent, 'hard-mandatory', 'package p\ndeny if to_number(input.job.ID) > 1\n', name='name')
        check_contains(job_submit(agent, 'seven', 'anna', code=1), 'name:2:9: to_number')


def test_real_peers():
    """The real Open Policy Agent makes the same decisions."""
    opa = RealOpa().start()
    with closing(opa), closing(agent_start(opa)) as agent:
        agent.until(lambda: opa.set_policy() or True, 'Open Policy Agent is up')
        check_decisions(agent)


def test_real_peers_accept_rules_only_from_servers(tmp_path):
    """With the settings of the guide, a task that reaches Open Policy Agent cannot add a rule to a policy."""
    page = (ROOT / 'docs/guide/security/policies.md').read_text()
    rules = tmp_path / 'authz.rego'
    rules.write_text(re.search(r'package system\.authz[^`]*', page)[0])
    opa = RealOpa().start(*re.findall(r'--auth\w+=\w+', page), rules)
    with closing(opa), closing(agent_start(opa, 'paths = []\n' + re.search(r'token += ".*"', page)[0])) as agent:
        agent.until(lambda: stored_apply(agent, 'hard-mandatory'), 'Open Policy Agent is up')
        with pytest.raises(urllib.error.HTTPError, match='401'):
            opa.set_policy()
        check_contains(job_submit(agent, 'one', '', code=1), 'the job has no owner')
        job_submit(agent, 'one', 'anna')


def test_callers_without_a_token_count_as_clients():
    """A rule that restricts client tokens must also restrict callers that have no token."""
    opa = Opa().start()
    agent = agent_start(opa)
    agent.put('/v1/acl/policy/anonymous', {'Name': 'anonymous', 'Rules': 'namespace "default" { policy = "write" }'})
    for token, kind in ('', 'client'), (agent.token, 'management'):
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % (kind, 'anna', 32)), NOMAD_TOKEN=token)
        check_equal(opa.questions[-1]['token']['type'], kind)


def test_policies_see_the_names_of_roles():
    opa = Opa().start()
    agent = agent_start(opa, 'operations = ["job.register", "job.deregister"]')
    agent.put('/v1/acl/policy/write', {'Name': 'write', 'Rules': 'namespace "default" { policy = "write" }'})
    agent.put('/v1/acl/role', {'Name': 'interns', 'Policies': [{'Name': 'write'}]})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Roles': [{'Name': 'interns'}]})['SecretID']
    job = agent.job_file(JOB % ('web', 'anna', 32))
    agent.cli('job', 'run', '-detach', job, NOMAD_TOKEN=token)
    agent.cli('job', 'stop', '-detach', 'web', NOMAD_TOKEN=token)
    check_equal({question['operation']: question['token']['roles'] for question in opa.questions},
                {'job.register': ['interns'], 'job.deregister': ['interns']})
    agent.put('/v1/sentinel/policy/rules', {'Name': 'rules', 'Scope': 'submit-job', 'EnforcementLevel': 'hard-mandatory',
                                            'Policy': 'main = rule { all nomad_acl_token.roles as role { role.name is not "interns" } }'})
    check_contains(agent.cli('job', 'run', '-detach', job, NOMAD_TOKEN=token, code=1), 'rules : Result: false')


def test_batch_does_not_avoid_the_policy_for_nodes():
    opa = Opa().start()
    agent = agent_start(opa, 'operations = ["node.deregister"]')
    node = Node(agent)
    opa.decide_request = lambda question: {'deny': ['protected'] if question['object'].get('NodeID') == node.id else []}
    for method in 'Node.Deregister', 'Node.BatchDeregister':
        with pytest.raises(RuntimeError, match='policy'):
            node.call(method, NodeID=node.id, NodeIDs=[node.id], AuthToken=agent.token)
    agent.get(f'/v1/node/{node.id}')


def test_policy_sees_the_address_of_the_caller():
    opa = Opa().start()
    cluster = Cluster(config=f'plugin "opa" {{\nconfig {{\nurl = "http://127.0.0.1:{opa.port}/v1/data"\noperations = ["job.deregister"]\n}}\n}}\n').start()

    def job_stop(server):
        connection = http.client.HTTPSConnection(server.ip, server.http, source_address=('127.0.0.77', 0), context=tls_context())
        connection.request('DELETE', '/v1/job/web', headers={'X-Nomad-Token': server.token})
        return connection.getresponse().status == 200

    for server in cluster.servers:
        cluster.until(lambda: job_stop(server), 'an answer of the leader')
    check_equal({question['remote'].split(':')[0] for question in opa.questions}, {'127.0.0.77'})

    connection = TlsSocket(cluster.wait_for_leader())
    connection.sendall(b'\x01' + msgpack_encode({'Seq': 1, 'ServiceMethod': 'Job.Deregister', 'Origin': '10.1.1.1:1'}) +
                       msgpack_encode({'Region': 'global', 'AuthToken': server.token, 'JobID': 'forged'}))
    cluster.until(lambda: opa.questions[-1]['object']['JobID'] == 'forged', 'the question about a forged address')
    check_equal(opa.questions[-1]['remote'], '%s:%d' % connection.socket.getsockname())


def test_policy_sees_each_effect_of_a_request():
    operations = re.findall(r'^P\(\w+, "(.*)"', (ROOT / 'host/endpoints/access/policy.tbl.h').read_text(), re.M)
    opa = Opa().start()
    agent = agent_start(opa, f'operations = {json.dumps(operations + ["job.register"])}')
    node, twin = Node(agent), Node(agent)
    file = agent.job_file((JOB % ('web', 'anna', 32)).replace('  meta {', '  parameterized {}\n  meta {'))
    for command in ('run', '-detach', file), ('stop', '-detach', 'web'), ('tag', 'apply', '-name=off', 'web'), ('run', '-detach', file):
        agent.cli('job', *command)
    job = agent.get('/v1/job/web')
    stop = {key: job[key] for key in ('ID', 'Name', 'Type', 'Meta', 'ParameterizedJob')} | {
        'Stop': True, 'TaskGroups': [{'Name': 'g', 'Tasks': [{'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}]}]}
    cases = [  # the request, the refused operation, and the members of the question that the rule requires
        ('Job.Dispatch', {}, 'job.dispatch', {'before.Meta.owner': 'anna', 'object.Namespace': 'default'}),
        ('Job.Scale', {'Target': {'Group': 'g'}}, 'job.scale', {'object.Target.Job': 'web'}),
        ('Job.Stable', {'Stable': True}, 'job.register', {'dry_run': False}),
        ('Job.Revert', {'TaggedVersion': 'off', 'VaultToken': 'hidden'}, 'job.revert', {'object.JobVersion': 1, 'object.VaultToken': ''}),
        ('Job.Revert', {'JobVersion': 1}, 'job.deregister', {'object.JobID': 'web'}),
        ('Job.Register', {'Job': stop}, 'job.deregister', {'object.JobID': 'web'}),
        ('Job.Deregister', {}, 'job.deregister', {'before.ID': 'web'}),
        ('Node.UpdateEligibility', {'Eligibility': 'ineligible'}, 'node.eligibility', {'before.Name': 'wire'}),
        ('Node.UpdateDrain', {'Namespace': 'sandbox'}, 'node.drain', {'namespace': ''}),
        ('Node.UpdateDrain', {'MarkEligible': True}, 'node.eligibility', {'object.Eligibility': 'eligible'}),
        ('Node.UpdateDrain', {'DrainStrategy': {}}, 'node.eligibility', {'object.Eligibility': 'ineligible'}),
        ('Node.Deregister', {'Ban': True, 'Force': True}, 'node.deregister', {'object.NodeID': twin.id}),
    ]
    assert set(operations) <= {case[2] for case in cases}

    def is_refused(method, request, operation, members):
        opa.decide_request = lambda question: question['operation'] != operation or any(
            functools.reduce(lambda value, key: (value or {}).get(key), path.split('.'), question) != members[path] for path in members)
        try:
            node.call(method, JobID='web', NodeID=node.id, AuthToken=agent.token, **request)
        except ConnectionError:  # The node is banned.
            return False
        except RuntimeError as error:
            return 'refused by policy' in str(error) and 'does not respond' not in str(error)
        return False

    check_equal([(case[0], case[3]) for case in cases if not is_refused(*case)], [])
    assert node.node['SecretID'] not in json.dumps(opa.questions) and agent.token not in json.dumps(opa.questions)


def test_changed_rules_of_the_plugin_end_the_stability():
    """The change of a namespace starts the examination, which otherwise runs each minute."""
    opa = Opa().start()
    agent = agent_start(opa)
    try:
        for version, owner in enumerate(('allowed', 'refused', 'latest')):
            job_submit(agent, 'app', owner)
            agent.put('/v1/job/app/stable', {'JobID': 'app', 'JobVersion': version, 'Stable': owner != 'latest'})
        opa.rules['/v1/data/nomad/admission'] = lambda question: {
            'deny': ['frozen', *{'refused'} & {question['job']['Meta']['owner']}] if 'job' in question else []}
        agent.put('/v1/namespace/other', {'Name': 'other'})
        agent.until(lambda: [job['Stable'] for job in agent.get('/v1/job/app/versions')['Versions']] == [False, False, True],
                    'the end of the stability')
    finally:
        agent.close()
        opa.stop()
