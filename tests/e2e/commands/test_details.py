# SPDX-License-Identifier: Apache-2.0
"""Optional rows, orders and errors in the output of commands, which the recorded cases do not contain."""
import re
import time

from lib import Agent, check_contains, check_equal, fail_unless


def task_text(name, script='true', more=''):
    return (f'task "{name}" {{\n driver = "raw_exec"\n config {{\n command = "/bin/sh"\n args = ["-c", "{script}"]\n}}\n'
            f'resources {{\n cpu = 20\n memory = 32\n}}\n{more}\n}}\n')


def group_run(agent, name, text, *options):
    agent.cli('job', 'run', '-detach', *options, agent.job_file(f'job "{name}" {{\n group "g" {{\n{text}}}\n}}\n'))


def test_status_and_checks_of_allocation():
    agent = Agent().start()
    group_run(agent, 'web', 'network {\n mode = "host"\n port "http" {}\n}\n service {\n provider = "nomad"\n port = "http"\n'
              'check {\n type = "http"\n path = "/missing"\n interval = "1s"\n timeout = "30s"\n}\n}\n' +
              task_text('a', more='lifecycle { hook = "poststop" }') + task_text('b', 'exec busybox httpd -f -p $NOMAD_PORT_http') +
              task_text('c', more='lifecycle { hook = "prestart" }'))
    alloc = agent.wait_for_alloc('web')['ID']
    agent.until(lambda: re.search(r'StatusCode += 404\n.*\nTimestamp += \d{4}-', agent.cli('alloc', 'checks', alloc)), 'the status code')
    status = agent.cli('alloc', 'status', alloc)
    check_equal(re.findall(r'^Task "(\w)"', status, re.M), ['c', 'b', 'a'])
    check_contains(status, 'Allocation Addresses (mode = "host")')


def test_settings_that_the_node_rejects():
    agent = Agent().start()
    group_run(agent, 'hostname', 'network {\n mode = "none"\n hostname = "box"\n}\n' + task_text('t'), '-allow-invalid-tasks')
    group_run(agent, 'service', task_text('t', 'exec sleep 600', 'env { NAME = "a b" }\n service {\n provider = "nomad"\n name = "${NAME}"\n}'))
    agent.until(lambda: 'cannot set a host name' in str(agent.allocs('hostname', 'failed')), 'the refusal of the host name')
    agent.until(lambda: 'service name "a b" is not valid' in str(agent.allocs('service')), 'the refusal of the service name')
    fail_unless(not agent.get('/v1/services'), 'the service is registered')


def test_plan_of_system_job_that_fits_nowhere():
    agent = Agent().start()
    groups = ''.join(f'group "{name}" {{\n{task_text("t").replace("= 32", "= 100000000")}}}\n' for name in 'ab')
    output = agent.cli('job', 'plan', agent.job_file(f'job "huge" {{\n type = "system"\n{groups}}}\n'), code=None)
    check_contains(output, 'Failed to place allocations on all nodes.', '\n\n  Task Group "b"')


def test_variable_with_slash_at_its_end():
    agent = Agent(jobs=False).start(node=False)
    for path in 's/api', 's/api/':
        agent.put(f'/v1/var/{path}', {'Items': {'path': path}})
    check_equal(agent.cli('var', 'get', '-item=path', 's/api/').strip(), 's/api/')
    agent.cli('var', 'purge', 's/api/')
    check_equal([variable['Path'] for variable in agent.get('/v1/vars')], ['s/api'])


def test_token_without_policies():
    agent = Agent(jobs=False).start(node=False)
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['missing']})
    check_equal(agent.cli('operator', 'api', '/v1/acl/policy/self', NOMAD_TOKEN=token['SecretID']).strip(), 'null')


def test_names_that_begin_alike():
    agent = Agent().start()
    for name in 'night2', 'night':
        file = agent.job_file(f'job "{name}" {{\n type = "batch"\n periodic {{ crons = ["0 0 0 1 1 * 2090"] }}\n{task_text("t")}}}\n')
        agent.cli('job', 'run', '-detach', file)
    agent.cli('job', 'plan', file, code=0)  # the job is unchanged
    agent.cli('job', 'plan', '-diff=false', file, code=0)
    agent.cli('job', 'periodic', 'force', '-detach', 'night')
    plugin = 'csi_plugin {\n id = "a"\n type = "node"\n mount_dir = "/csi"\n stage_publish_base_dir = "%s"\n}'
    upstream = 'upstreams {\n destination_name = "%s"\n local_bind_socket_path = "%s"\n}\n'
    mesh = ('network { mode = "bridge" }\n service {\n name = "a"\n port = 80\n connect {\n sidecar_service {\n proxy {\n' +
            upstream % ('b', '/socket') + upstream + '}\n}\n}\n}\n' + task_text('t'))
    for group, code in ((task_text('t', more=plugin % '/csi2'), 0), (task_text('t', more=plugin % '/csi/2'), 1),
                        (mesh % ('c', '/socket2'), 0), (mesh % ('c', '/socket'), 1)):
        agent.cli('job', 'validate', agent.job_file(f'job "j" {{\n group "g" {{\n{group}}}\n}}\n'), code=code)


def test_same_job_name_in_two_namespaces():
    agent = Agent(jobs=False).start(node=False)
    agent.put('/v1/namespace/shop', {'Name': 'shop'})
    for namespace, name in [('default', 'web'), ('shop', 'web')] + [('default', f'web{i}') for i in range(20)]:
        task = {'Name': 't', 'Driver': 'exec', 'Config': {'command': 'true'}}
        agent.put('/v1/jobs', {'Job': {'ID': name, 'Namespace': namespace, 'TaskGroups': [{'Name': 'g', 'Count': 0, 'Tasks': [task]}]}})
    check_contains(agent.cli('job', 'stop', '-purge', '-namespace=*', 'web', code=1), 'matched multiple jobs', 'shop')
    agent.cli('job', 'stop', '-purge', '-detach', '-namespace=*', 'web1')
    check_equal(len(agent.get('/v1/jobs?namespace=*')), 21)
    check_contains(agent.cli('ui', '-show-url', '-namespace=*', 'web', code=1), 'matched multiple jobs')


def test_commands_use_the_namespace_of_their_object():
    agent = Agent().start()
    agent.cli('namespace', 'apply', 'shop')
    volume = 'namespace = "%s"\nname = "of-%s"\ntype = "host"\nplugin_id = "mkdir"\n'
    for namespace in 'default', 'shop':
        agent.cli('volume', 'create', agent.job_file(volume % (namespace, namespace)))
    delete = 'volume', 'delete', '-type=host', '-namespace=*'
    output = agent.cli(*delete, '', code=1, NOMAD_CLI_SHOW_HINTS='1')
    fail_unless('matched multiple volumes' in output and 'nomad volume delete' not in output, output)
    agent.cli(*delete, agent.get('/v1/volumes?type=host')[0]['ID'])
    check_contains(agent.cli('volume', 'status', '-namespace=*', 'of-shop'), '= shop')
    for prefix in '', agent.get('/v1/volumes?type=host&namespace=shop')[0]['ID'][:2]:
        check_contains(agent.cli(*delete, prefix, stdin='n\n'), 'Are you sure')
    agent.cli(*delete, 'of-shop')
    check_equal(agent.get('/v1/volumes?type=host&namespace=*'), [])

    group_run(agent, 'api', 'update { max_parallel = 0 }\n' + task_text('t', 'exec sleep 600'), '-namespace=shop')
    check_contains(agent.cli('ui', '-show-url', '-namespace=*', 'ap'), '/ui/jobs/api@shop')
    advice = agent.put('/v1/recommendation?namespace=shop', {'JobID': 'api', 'Group': 'g', 'Task': 't', 'Resource': 'MemoryMB', 'Value': 100000000})
    check_contains(agent.cli('recommendation', 'apply', '-namespace=*', advice['ID'], code=2, NOMAD_CLI_SHOW_HINTS='1'),
                   'No node has enough free resources')


def test_rare_combinations_of_arguments():
    agent = Agent().start()
    agent.cli('job', 'run', '-detach', agent.job_file(f'job "each" {{\n type = "sysbatch"\n{task_text("t", "exec sleep 600")}}}\n'))
    agent.wait_for_alloc('each')
    check_contains(agent.cli('job', 'restart', '-yes', '-reschedule', 'each', code=1), 'is not replaced')
    (agent.dir / 'spec.json').write_text('{"Path": "other", "Items": {"a": "1"}}')
    agent.cli('var', 'put', 'named', '@spec.json', 'b=2')
    check_equal(agent.get('/v1/var/named')['Items'], {'a': '1', 'b': '2'})
    check_contains(agent.cli('tls', 'ca', 'create', '-domain=corp'), 'corp-agent-ca.pem')


def test_options_that_keep_other_values():
    agent = Agent().start()
    token = agent.put('/v1/acl/token', {'Type': 'management'})
    agent.cli('acl', 'token', 'update', '-name=renamed', token['AccessorID'])
    check_contains(agent.cli('acl', 'token', 'self', '-token=' + token['SecretID'], NOMAD_TOKEN=''), 'renamed')
    check_equal(agent.get('/v1/acl/token/' + token['AccessorID'])['Type'], 'management')
    agent.put('/v1/acl/policy/unrelated', {'Name': 'unrelated', 'Rules': 'node { policy = "read" }'})
    assert 'unrelated' not in agent.cli('acl', 'policy', 'self')

    agent.put('/v1/acl/auth-method', {'Name': 'm', 'Type': 'JWT', 'TokenLocality': 'local', 'MaxTokenTTL': '1h', 'Config': {'JWKSURL': 'https://a.example'}})
    rule = agent.put('/v1/acl/binding-rule', {'AuthMethod': 'm', 'BindType': 'management'})['ID']
    check_equal(agent.cli('acl', 'binding-rule', 'info', '-t', '{{.AuthMethod}}', rule).strip(), 'm')

    for name in 'team2', 'team':
        agent.put('/v1/quota', {'Name': name, 'Limits': [{'Region': 'global', 'RegionLimit': {'CPU': 1}}]})
    for command in 'status', 'inspect':
        assert 'team2' not in agent.cli('quota', command, 'team')

    def find_two_times():
        agent.cli('var', 'put', '-force', 'times', f'now={time.time()}')
        return len(set(re.findall(r'Time += (.*)', agent.cli('var', 'get', '-out=table', 'times')))) == 2
    agent.until(find_two_times, 'different times of creation and modification')

    agent.cli('tls', 'ca', 'create', '-domain=corp')
    agent.cli('tls', 'cert', 'create', '-server', '-domain=corp', '-region=west')
    names = agent.cli('tls', 'cert', 'info', 'west-server-corp.pem')
    assert 'server.west.corp' in names and 'global' not in names

    key = agent.put('/v1/operator/keyring/rotate')['Key']['KeyID']
    agent.put('/v1/operator/keyring/rotate')
    agent.cli('operator', 'root', 'keyring', 'remove', '-force', key[:8])
    assert key not in str(agent.get('/v1/operator/keyring/keys'))


def test_rare_job_files():
    agent = Agent().start()
    variables = 'variable "text" {}\nvariable "list" {\n type = list(string)\n}\n'
    file = agent.job_file(variables + f'job "j" {{\n type = "batch"\n parameterized {{}}\n{task_text("t")}}}\n')
    agent.cli('job', 'run', '-var', 'list=["a"]', file, NOMAD_VAR_text='two\nlines', NOMAD_VAR_unrelated='secret')
    agent.cli('job', 'scale', 'j', '2')  # creates no evaluation
    agent.cli('operator', 'snapshot', 'save', 'state.snap')
    agent.cli('operator', 'snapshot', 'restore', 'state.snap')
    source = agent.until(lambda: agent.get('/v1/job/j/submission?version=0'), 'the source of the job')
    check_equal((source['VariableFlags'], source['Variables']), ({'text': 'two\nlines'}, 'list = ["a"]\n'))

    agent.cli('job', 'validate', agent.job_file(f'job "j" {{\n{task_text("t", more="kill_timeout = null")}}}\n'), code=1)
    unchecked = 'variable "v" {\n default = 1\n validation {\n error_message = "Wrong."\n}\n}\n'
    check_contains(agent.cli('job', 'validate', agent.job_file(unchecked + f'job "j" {{\n{task_text("t")}}}\n'), code=1), 'condition')

    periodic = f'job "p" {{\n type = "batch"\n periodic {{ crons = ["@yearly"] }}\n %s\n{task_text("t")}}}\n'
    plans = [agent.cli('job', 'plan', agent.job_file(periodic % block), code=1) for block in ('', 'parameterized {}')]
    check_equal(['next periodic launch' in plan for plan in plans], [True, False])

    def services_run(namespace, *names):
        blocks = ''.join(f'service {{\n name = "{name}"\n provider = "nomad"\n tags = ["of-{name}"]\n}}\n' for name in names)
        group_run(agent, 'web', blocks + task_text('t', 'exec sleep 600'), '-namespace', namespace)
        agent.until(lambda: all(agent.get(f'/v1/service/{name}?namespace={namespace}') for name in names), 'the services')

    services_run('default', 'db2', 'db')
    check_contains(agent.cli('service', 'info', 'db'), '[of-db]')
    agent.cli('namespace', 'apply', 'other')
    services_run('other', 'db2', 'cache')
    for prefix, tag in ('db', '[of-db]'), ('ca', '[of-cache]'):
        check_contains(agent.cli('service', 'info', '-namespace=*', prefix), tag)
    check_contains(agent.cli('service', 'info', '-namespace=*', 'db2', code=1), 'matched multiple services', 'other')


def test_run_fails_if_its_version_is_replaced_before_the_evaluation():
    agent = Agent(jobs=False).start(node=False)
    agent.cli('operator', 'scheduler', 'set-config', '-pause-eval-broker=true')

    def run_start(name, script='true'):
        before = len(agent.get('/v1/evaluations'))
        run = agent.cli_start('job', 'run', agent.job_file(f'job "{name}" {{\n group "g" {{\n count = 0\n{task_text("t", script)}}}\n}}\n'))
        agent.until(lambda: len(agent.get('/v1/evaluations')) > before, f'the evaluation of {name}')
        return run
    runs = [run_start('changed'), run_start('stopped'), run_start('purged'), run_start('repeated')]
    runs += [run_start('changed', 'false'), run_start('repeated')]
    agent.cli('job', 'stop', '-detach', 'stopped')
    agent.cli('job', 'stop', '-detach', '-purge', 'purged')
    agent.cli('operator', 'scheduler', 'set-config', '-pause-eval-broker=false')
    check_equal([run.wait(180) for run in runs], [1, 1, 1, 0, 0, 0])


def test_run_succeeds_after_a_blocked_evaluation():
    agent = Agent().start()
    agent.cli('node', 'eligibility', '-disable', '-self')
    run = agent.cli_start('job', 'run', agent.job_file(f'job "j" {{\n update {{ min_healthy_time = "0s" }}\n{task_text("t", "exec sleep 600")}}}\n'))
    agent.until(lambda: agent.get('/v1/evaluations?status=blocked'), 'a blocked evaluation')
    agent.cli('node', 'eligibility', '-enable', '-self')
    check_equal(run.wait(180), 0)
