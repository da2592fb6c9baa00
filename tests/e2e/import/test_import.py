# SPDX-License-Identifier: Apache-2.0
"""The applications of applications.yaml give the same answers with Docker Compose and after `nomad job import`, also after an update.
The test enters the commands that the import prints, and no others."""
import json
import os
import pathlib
import re
import struct
import subprocess
import tempfile

import pytest
import yaml
from compare_config import file_compare

from lib import PROGRAM, Agent, Failure, check_contains, check_equal, fail_unless, wait_until
from lib.common import conda_install
from lib.engine import Engine
from lib.installed import NO_DISK_COLLECTION
from lib.network import ethernet_create

APPLICATIONS = yaml.safe_load(pathlib.Path(__file__).with_name('applications.yaml').read_text())
HEAD = '''x-idle: &idle {image: "busybox:1", command: sleep 9999, environment: {PAGE: $RELEASE}, restart: always, stop_grace_period: 1s}
x-web: &web {<<: *idle, command: sh -c 'echo $$PAGE > /tmp/index.html; exec httpd -f -h /tmp'}
'''
# Settings in which the node departs from Compose, with the words that report them.
NODE_SETTINGS = dict(
    Binds='/alloc', Mounts='/alloc', CgroupParent='metadata service',
    CpuShares='CPU weight', CpusetCpus='reserved cores', LogConfig='logs',
    Memory='memory limit', MemoryReservation='memory limit', MemorySwap='swap',
    NetworkMode='.nomad', OomScoreAdj='oom_score_adj', PidsLimit='processes',
    PortBindings='published', RestartPolicy='restart with other delays')


class Checkout:
    """A new folder with the files of an application."""

    def __init__(self, name, env):
        self.application, self.env = APPLICATIONS[name], env
        self.dir = pathlib.Path(tempfile.mkdtemp()) / name
        self.dir.parent.chmod(0o755)
        self.dir.mkdir()
        self.file = self.dir / 'compose.yaml'
        for path, text in self.application.get('files', {}).items():
            (self.dir / path).parent.mkdir(parents=True, exist_ok=True)
            (self.dir / path).write_text(text)

    def set_release(self, release):
        application = self.application
        (self.dir / '.env').write_text(f'RELEASE={release}\n' + application.get('files', {}).get('.env', ''))
        self.file.write_text(HEAD + application['compose'] if 'compose' in application else application['manifests'].replace('@', release))

    def run(self, command):
        done = subprocess.run(command, shell=True, cwd=self.dir, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        fail_unless(not done.returncode, f'{command} has failed:\n{done.stdout}')
        return done.stdout

    def deploy(self, is_first):
        risks = self.application.get('risky', '' if is_first else self.application.get('risky_update', ''))
        output = self.run(f'nomad job import -force -accept-risks={risks} compose.yaml')
        for text in output, *(path.read_text() for path in self.dir.glob('*.nomad.hcl')):
            fail_unless('hunter' not in text, f'a secret is visible:\n{text}')
        self.run_printed_commands(output, is_first)

    def run_printed_commands(self, output, is_first, detach=False):
        for command in re.findall(r'^  (\w.*)', output if is_first else output.partition('after this import')[2], re.M):
            self.run(command.replace('job run', 'job run -detach') if detach else command)

    def ask(self, container_filter, service, command):
        prefix = [] if service == 'node' else ['docker', 'exec', self.run(f'docker ps -q -f {container_filter.format(service)}').strip()]
        return ' '.join(subprocess.run([*prefix, 'sh', '-c', command], cwd=self.dir, env=self.env, capture_output=True, text=True).stdout.split())

    def read_settings(self, container_filter):
        service = min(yaml.safe_load(self.file.read_text())['services'])
        command = f'docker inspect $(docker ps -qf {container_filter.format(service)})'
        return json.loads(self.run(command))[0]['HostConfig']

    def check_settings_are_reported(self, original):
        job = (self.dir / f'{self.dir.name}.nomad.hcl').read_text()
        report = job.partition('\njob ')[0]
        settings = self.read_settings('name=^{}-')
        for capability in settings.pop('CapDrop'):
            check_contains(report, capability.upper().removeprefix('CAP_'))
        for name, value in settings.items():
            if (value or None) != (original.get(name) or None):
                check_contains(report, NODE_SETTINGS.get(name, name))

    def check_answers(self, container_filter, release):
        for service, command, *outputs in self.application['answers']:
            expected = outputs[0 if release == '1' else -1].replace('@', release)
            try:
                wait_until(lambda: self.ask(container_filter, service, command) == expected, command, poll=0.5)
            except Failure:
                check_equal(self.ask(container_filter, service, command), expected)


def engine_start(firewall=False):
    """Starts an engine with the image busybox:1, owner:1 with a user and its folder, and entry:1 with an entrypoint that fails."""
    engine = Engine(bridge=True, firewall=firewall).start()
    engine.create_image('busybox:1')
    engine.run_client('run', '--name=owner', '--network=none', 'busybox:1', 'sh', '-ec',
                      'mkdir -m 750 /data; echo seed > /data/seed; mkdir /data/sub; ln -s ../seed /data/sub/link; chown -R 999:998 /data')
    engine.run_client('commit', '--change=USER 999', '--change=VOLUME /data', 'owner', 'owner:1')
    engine.run_client('commit', '--change=ENTRYPOINT ["false"]', '--change=CMD ["sleep", "9999"]', 'owner', 'entry:1')
    return engine


def compose_run(name, engine):
    compose = conda_install('docker-compose=5') / 'docker-compose'
    checkout = Checkout(name, engine.env)
    checkout.set_release('1')
    check_equal(file_compare(PROGRAM, compose, checkout.file)[0], 'equal' + ' with -accept-risks' * ('risky' in APPLICATIONS[name]))
    for release in '12':
        checkout.set_release(release)
        checkout.run(f'{compose} up -d')
        checkout.check_answers('label=com.docker.compose.service={}', release)
    settings = None
    if name == 'same-port':
        settings = checkout.read_settings('label=com.docker.compose.service={}')
    checkout.run(f'{compose} down --volumes --timeout 0')
    return settings


def agent_start(name):
    agent = Agent(config=APPLICATIONS[name].get('agent', '').replace('{ ', '{\n').replace(' }', '\n}'))
    (agent.etc / 'sandbox.hcl').write_text(NO_DISK_COLLECTION)
    agent.start()
    agent.until(lambda: agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Drivers']['docker']['Healthy'], 'a healthy driver')
    return agent


@pytest.mark.timeout(480)
@pytest.mark.parametrize('name', [name if application.get('quick') else pytest.param(name, marks=pytest.mark.full)
                                  for name, application in APPLICATIONS.items()])
@pytest.mark.full_cases('migration', 'hidden-files')
def test_application(name):
    ethernet_create()
    engine = engine_start(APPLICATIONS[name].get('firewall', False))
    settings = compose_run(name, engine) if 'compose' in APPLICATIONS[name] else None
    agent = agent_start(name)
    checkout = Checkout(name, engine.env | agent.cli_env)
    for release in '12':
        checkout.set_release(release)
        checkout.deploy(is_first=release == '1')
        checkout.check_answers('name=^{}-', release)
    if settings:
        checkout.check_settings_are_reported(settings)
    agent.close()


@pytest.mark.timeout(480)
@pytest.mark.full
def test_values_belong_to_a_job_version():
    ethernet_create()
    engine = engine_start()
    agent = agent_start('same-port')
    checkout = Checkout('same-port', engine.env | agent.cli_env)
    checkout.file.write_text(HEAD + """services:
      db: *idle
      app: {<<: *idle, environment: [WORD]}
      checked: {<<: *idle, healthcheck: {test: echo $WORD > /tmp/seen, interval: 1s}}
      work: {<<: *idle, restart: "no", command: sh -c 'echo $WORD >> /data/log', volumes: [log:/data]}
      reader: {<<: *idle, volumes: [log:/data]}\nvolumes: {log: }""")
    databases = set()

    def expect(word, log):
        for service, command, output in ('app', 'echo $WORD', word), ('checked', 'cat /tmp/seen', word), ('reader', 'cat /data/log', log):
            wait_until(lambda: checkout.ask('name=^{}-', service, command) == output, f'{output} in {service}', poll=0.5)
        databases.add(checkout.run('docker ps -qf name=^db-'))

    for word, log in ('hunter1', 'hunter1'), ('hunter2', 'hunter1 hunter2'):
        (checkout.dir / '.env').write_text(f'RELEASE=stable\nWORD={word}')
        checkout.deploy(is_first=not databases)
        expect(word, log)
    checkout.run('nomad job revert same-port 0')
    expect('hunter1', 'hunter1 hunter2')
    check_equal(len(databases), 1)
    agent.close()


@pytest.mark.full
@pytest.mark.timeout(480)
def test_route_follows_the_check_after_a_restart():
    ethernet_create()
    engine = engine_start()
    agent = agent_start('same-port')
    checkout = Checkout('same-port', engine.env | agent.cli_env)
    checkout.set_release('1')
    checkout.file.write_text(HEAD + """services:
      web: {<<: *web, labels: [traefik.enable=true, traefik.http.services.s.loadbalancer.server.port=80,
                               "traefik.http.routers.r.rule=Host(`a.test`)"],
            healthcheck: {test: test ! -e /tmp/sick, interval: 1s}}""")
    checkout.application = {'risky': 'public-route'}
    checkout.deploy(is_first=True)
    check_contains(checkout.run('nomad ingress list'), 'a.test')
    service, = agent.get('/v1/service/same-port-web-p80')
    wait_until(lambda: checkout.ask('', 'node', f'busybox wget -qO- {service["Address"]}:{service["Port"]}') == '1', 'the page')
    agent.kill()
    agent.start()
    for command, status in ('touch', 'failure'), ('rm', 'success'):
        checkout.ask('name=^{}-', 'web', f'{command} /tmp/sick')
        agent.until(lambda: [check['Status'] for check in agent.get(f'/v1/client/allocation/{service["AllocID"]}/checks').values()]
                    == [status] * 2, status)
    agent.close()


@pytest.mark.full
@pytest.mark.timeout(480)
def test_service_that_has_ended_counts_as_started():
    ethernet_create()
    engine = engine_start()
    agent = agent_start('same-port')
    checkout = Checkout('same-port', engine.env | agent.cli_env)
    checkout.file.write_text(HEAD + """services:
      init: {image: "busybox:1", command: "true"}
      db: {<<: *idle, environment: {}, healthcheck: {test: test -e /tmp/ready, interval: 1s}}
      app: {<<: *idle, depends_on: {init: {condition: service_started}, db: {condition: service_healthy}}}""")
    checkout.run('docker network create same-port_default.nomad')
    for release in '12':
        checkout.run(f'RELEASE={release} nomad job import -force compose.yaml && nomad var put -force @same-port.nv.hcl')
        checkout.run('nomad job run -detach same-port.nomad.hcl')
        agent.until(lambda: any(alloc['ClientStatus'] == 'failed' for alloc in agent.get('/v1/allocations')), 'the end of init')
        wait_until(lambda: checkout.ask('name=^{}-', 'db', 'touch /tmp/ready && echo done') == 'done', 'the database', poll=0.5)
        wait_until(lambda: checkout.ask('name=^{}-', 'app', 'echo $PAGE') == release, f'release {release}', poll=0.5)
    agent.close()


@pytest.mark.timeout(480)
@pytest.mark.full
def test_update_waits_behind_an_unchanged_step():
    ethernet_create()
    engine = engine_start()
    agent = agent_start('same-port')
    checkout = Checkout('same-port', engine.env | agent.cli_env)
    checkout.file.write_text(HEAD + """services:
      migrate: {<<: *idle, restart: "no", command: sh -c 'sleep 3; echo $$PAGE > /data/schema', volumes: [data:/data]}
      seed: {image: "busybox:1", command: "true", depends_on: {migrate: {condition: service_completed_successfully}}}
      api: {<<: *idle, environment: {}, depends_on: {seed: {condition: service_completed_successfully}}}
      web: {<<: *idle, command: sh -c 'echo $$PAGE $$(cat /data/schema) > /tmp/seen; exec sleep 9999', volumes: ["data:/data:ro"],
            depends_on: [api]}\nvolumes: {data: }""")
    for release in '12':
        (checkout.dir / '.env').write_text(f'RELEASE={release}')
        output = checkout.run('nomad job import -force -accept-risks=work-beside-service,shared-data compose.yaml')
        checkout.run_printed_commands(output, is_first=release == '1', detach=True)
        seen = wait_until(lambda: re.match(f'{release}.*', checkout.ask('name=^{}-', 'web', 'cat /tmp/seen')), 'the start', poll=0.5)
        check_equal(seen[0], f'{release} {release}')
    agent.close()


@pytest.mark.timeout(480)
@pytest.mark.full
def test_indirect_dependencies_do_not_block_a_start():
    """`setup` has ended when `db` becomes healthy. `warm` fails, but `web` requires only its start."""
    ethernet_create()
    engine = engine_start()
    agent = agent_start('same-port')
    checkout = Checkout('same-port', engine.env | agent.cli_env)
    checkout.file.write_text(HEAD + """services:
      setup: {image: "busybox:1", command: sh -c 'until test -e /tmp/end; do sleep 0.2; done', healthcheck: {test: "true", interval: 1s}}
      db: {<<: *idle, environment: {}, healthcheck: {test: test -e /tmp/ready, interval: 1s}, depends_on: {setup: {condition: service_healthy}}}
      warm: {image: "busybox:1", command: "false"}
      ui: {<<: *idle, depends_on: {db: {condition: service_healthy}}}
      api: {<<: *idle, environment: {}, depends_on: {warm: {condition: service_completed_successfully, required: false}}}
      web: {<<: *idle, depends_on: {db: {condition: service_healthy}, api: {condition: service_started},
                                    warm: {condition: service_started}}}""")

    def touch(service, name):
        wait_until(lambda: checkout.ask('name=^{}-', service, f'echo done; touch /tmp/{name}') == 'done', service, poll=0.5)

    for release in '12':
        (checkout.dir / '.env').write_text(f'RELEASE={release}')
        output = checkout.run('nomad job import -force compose.yaml')
        checkout.run_printed_commands(output, is_first=release == '1', detach=True)
        if release == '1':
            touch('db', 'started')
            touch('setup', 'end')
            agent.until(lambda: sum(alloc['ClientStatus'] == 'failed' for alloc in agent.get('/v1/allocations')) == 2, 'both ends')
            touch('db', 'ready')
        for service in 'ui', 'web':
            wait_until(lambda: checkout.ask('name=^{}-', service, 'echo $PAGE') == release, f'{service} {release}', poll=0.5)
    agent.close()


@pytest.mark.timeout(480)
@pytest.mark.full
def test_conditions_mean_the_same_as_in_compose():
    """A service that has failed has started. Batch work is healthy only when its check passes."""
    ethernet_create()
    engine = engine_start()
    agent = agent_start('same-port')
    checkout = Checkout('same-port', engine.env | agent.cli_env)
    checkout.file.write_text(HEAD + """services:
      once: {image: "busybox:1", command: sh -c 'until test -e /tmp/end; do sleep 0.2; done; exit 1'}
      app: {<<: *idle, depends_on: [once]}
      load: {image: "busybox:1", command: sh -c 'sleep 8; touch /data/ready; sleep 900', volumes: [data:/data],
             healthcheck: {test: test -e /data/ready, interval: 1s, retries: 90}}
      early: {<<: *idle, environment: {}, command: sh -c 'ls /data > /tmp/seen; echo end >> /tmp/seen; exec sleep 900',
              volumes: ["data:/data:ro"], depends_on: {load: {condition: service_healthy}}}
      late: {<<: *idle, environment: {}, depends_on: {load: {condition: service_completed_successfully}}}\nvolumes: {data: }""")
    for release in '12':
        (checkout.dir / '.env').write_text(f'RELEASE={release}')
        output = checkout.run('nomad job import -force -accept-risks=work-beside-service,shared-data compose.yaml')
        check_contains(' '.join(output.split()), 'succeeds before its check has passed')
        checkout.run_printed_commands(output, is_first=release == '1', detach=True)
        wait_until(lambda: checkout.ask('name=^{}-', 'app', 'echo $PAGE') == release, f'release {release}', poll=0.5)
        if release == '1':
            agent.until(lambda: agent.get('/v1/job/same-port/deployment')['Status'] == 'successful', 'the deployment')
            checkout.ask('name=^{}-', 'once', 'touch /tmp/end')
            agent.until(lambda: agent.allocs('same-port', 'failed'), 'the failure')
    check_equal(wait_until(lambda: re.match('.*end$', checkout.ask('name=^{}-', 'early', 'cat /tmp/seen')), 'the start', poll=0.5)[0], 'ready end')
    agent.close()


@pytest.mark.parametrize('line', ['A="ab"hunter2=="', 'A="ab" hunter2=="'])
def test_rest_of_a_quoted_value_becomes_no_name(line):
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a:1, env_file: a.env}}')
    (checkout.dir / 'a.env').write_text(line)
    output = checkout.run('! nomad job import -stdout compose.yaml')
    assert 'closing quote' in output and 'hunter' not in output


def test_setting_of_compose_in_the_env_file_is_reported():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a:1}}')
    (checkout.dir / '.env').write_text('COMPOSE_DISABLE_ENV_FILE=1')
    check_contains(checkout.run('! nomad job import -stdout compose.yaml'), 'ignores a setting', 'COMPOSE_DISABLE_ENV_FILE')


def test_second_import_keeps_a_supplied_secret():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('{services: {a: {image: a, secrets: [s], command: ["$${a} $$$${b} %{c}\\n"]}}, secrets: {s: {external: true}}}')
    checkout.run("""nomad job import compose.yaml && sed -i 's/# external_s.*/external_s = "hunter"/' *.nv.hcl && sha256sum *.nomad.hcl > sums""")
    check_contains(checkout.run('nomad job import -force compose.yaml && sha256sum -c sums && cat *.nv.hcl'), '"hunter"')


def test_pwd_has_a_value_without_a_shell():
    """sudo removes PWD from the environment. Compose then sets the variable itself."""
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a:1, volumes: ["$PWD/d:/d:ro"]}}')
    output = checkout.run('env -u PWD nomad job import -stdout compose.yaml')
    check_contains(output, f'"{checkout.dir}/d:/d:ro"')


def test_steps_of_an_update_fit_an_existing_network():
    checkout = Checkout('separate-networks', None)
    checkout.set_release('1')
    for is_sent in False, False, True:
        command = 'rm *.unsent; ' * is_sent + 'nomad job import -force compose.yaml'
        check_equal('Skip the networks' in checkout.run(command), is_sent)
    checkout.run('sed -i "s/front: ,/front: {internal: true},/" compose.yaml')
    check_contains(checkout.run('! nomad job import -force compose.yaml'),
                   'wait until their containers have ended, remove the network')


def test_secrets_of_a_network_are_only_in_its_command():
    checkout = Checkout('same-port', None)
    text = 'services: {a: {image: a:1}}\nnetworks: {default: {%s driver: weave, driver_opts: {password: hunter}}}'
    for restriction in '', 'internal: true,':
        checkout.file.write_text(text % restriction)
        check_contains(checkout.run('nomad job import -force -accept-risks=earlier-network compose.yaml'), '--opt=password=hunter')
        assert 'hunter' not in checkout.run('cat *.nomad.hcl')
    check_contains(checkout.run('nomad job import -stdout -accept-risks=earlier-network compose.yaml 2>&1 >/dev/null'), '--opt=password=hunter')


def test_full_variable_drops_the_oldest_values():
    checkout = Checkout('same-port', None)
    for letter in 'abcd':
        checkout.file.write_text(f'services: {{a: {{image: a, command: {letter * 30000}}}}}')
        check_equal('variable is full' in checkout.run('nomad job import -force compose.yaml'), letter in 'cd')
    check_equal(re.findall(r'args_\w+ = "(.)', checkout.run('cat *.nv.hcl')), ['d', 'c'])


def test_full_variable_keeps_the_values_of_the_previous_job():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('{services: {a: {image: a, configs: [c]}}, configs: {c: {content: $RELEASE %s}}}' % ('x' * 40000))
    check_contains(checkout.run('RELEASE=1 nomad job import compose.yaml && ! RELEASE=2 nomad job import -force compose.yaml'), 'has no space')


def test_failed_write_keeps_the_values():
    checkout = Checkout('same-port', None)
    checkout.set_release('1')
    checkout.run('nomad job import compose.yaml && rm *.unsent')
    files = checkout.run('sha256sum *')
    check_contains(checkout.run("trap '' XFSZ; ulimit -f 0; ! nomad job import -force compose.yaml"), 'Failed to write')
    check_equal(checkout.run('sha256sum *'), files)


@pytest.mark.parametrize('rules', ['.dockerignore', 'Dockerfile.dockerignore'])
def test_values_stay_out_of_a_build(rules):
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {build: ., environment: {KEY: hunter}}}')
    check_contains(checkout.run(f'echo .env > {rules} && ! nomad job import compose.yaml'), 'Add the line **/*.nv.hcl')
    checkout.run(f'echo "**/*.nv.hcl" >> {rules} && nomad job import compose.yaml')
    check_contains(checkout.run(f'echo "!*.hcl" >> {rules} && ! nomad job import -force compose.yaml'), 'at the end')


def test_printed_merge_command_keeps_the_values_of_an_included_project():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('include: [db/compose.yaml]')
    checkout.run('mkdir db && printf "WORD=hunter\\nMODE=ro" > db/.env')
    (checkout.dir / 'db/labels').write_text('owner=shopkeeper')
    (checkout.dir / 'db/compose.yaml').write_text(
        'services: {a: {build: ., environment: {A: "${WORD:-default} $$B", C: "\\n  indented\\n"},'
        ' label_file: labels, profiles: ["", dev],'
        ' ulimits: {core: 0}, volumes: ["/srv:/d:${MODE}"]}}\nnetworks: {default: {external: true, name: outer}}')
    arguments, = re.findall(r"'docker compose (.*?)'", checkout.run('! nomad job import compose.yaml'))
    output = checkout.run(f'{conda_install("docker-compose=5")}/docker-compose {arguments} && cat *.hcl')
    for text in '"hunter $B"', r'"\n  indented\n"', '"0:0"', '"/srv:/d:ro"', 'docker compose -p same-port build a':
        check_contains(output, text)
    check_contains(output, '"shopkeeper"')


@pytest.mark.parametrize('fields, command, reason', [
    ('', 'config | nomad job import -name test -', 'data of another project'),
    ('', 'config > all.yaml && nomad job import -name test all.yaml', 'data of another project'),
    ('network_mode: none', '-p test config | nomad job import -', 'data of another project'),
    ('secrets: [s]', '--env-file live.env config | nomad job import -', '[other-env-file]'),
    ('environment: [DEBUG]', '--env-file live.env config | nomad job import -', '[other-env-file]')])
def test_output_of_compose_is_not_mixed_with_another_project(fields, command, reason):
    checkout, compose = Checkout('same-port', None), conda_install('docker-compose=5') / 'docker-compose'
    checkout.file.write_text('{services: {a: {image: a, %s}}, secrets: {s: {environment: WORD}}}' % fields)
    (checkout.dir / '.env').write_text('COMPOSE_PROJECT_NAME=shop\nWORD=test\nDEBUG=1')
    (checkout.dir / 'live.env').write_text('COMPOSE_PROJECT_NAME=shop\nWORD=hunter')
    check_contains(checkout.run(f'! ({compose} {command})'), reason)
    checkout.run(f'{compose} -p test config | WORD=hunter nomad job import -name test - && ! grep shop *.hcl')


def test_braces_in_a_default_end_as_in_compose():
    checkout = Checkout('same-port', None)
    forms = ':-{{.N}}}', ':-{{.A}}/{{.B}}}', ':-{}}', ':-{}} {b}', ':-{}}\n}', ':-{"a":{"b":1}}}', ':+{{{a}}}}b', ':-{a}', ':-${UNSET:-{}}}'
    values = {f'{name}{index}': '${' + name + form for name in ('SET', 'UNSET') for index, form in enumerate(forms)}
    checkout.file.write_text(yaml.dump({'services': {'a': {'image': 'a', 'environment': values}}}))
    (checkout.dir / '.env').write_text('SET=value')
    check_equal(file_compare(PROGRAM, conda_install('docker-compose=5') / 'docker-compose', checkout.file), ('equal', []))


def test_empty_names_get_their_defaults():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: "a:1", volumes: ["data:/a", "own:/b"], networks: [lan]}}\n'
                             'volumes: {data: {external: true, name: ""}, own: {name: ""}}\nnetworks: {lan: {name: ""}}')
    check_equal(file_compare(PROGRAM, conda_install('docker-compose=5') / 'docker-compose', checkout.file)[0], 'equal with -accept-risks')


def test_env_file_has_the_values_of_compose():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a, env_file: a.env, environment: [DB=live, WORD=own, BOTH=own, UNSET]}}')
    (checkout.dir / '.env').write_text('BOTH=project')
    (checkout.dir / 'a.env').write_text('DB=test\nUNSET=file\nURL=$DB/${WORD:-default}/$BOTH/$UNSET')
    check_equal(file_compare(PROGRAM, conda_install('docker-compose=5') / 'docker-compose', checkout.file), ('equal', []))
    for line, remedy in (rb'A="\0101"', 'single quotes'), (b'A=a\xc2\xa0', 'no-break space'), ('A=a\u3000'.encode(), 'unusual blank'):
        (checkout.dir / 'a.env').write_bytes(line)
        check_contains(checkout.run('! nomad job import -force compose.yaml'), remedy)


def test_optional_env_file_is_skipped_only_if_it_is_missing():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a, env_file: [{path: a.env, required: false}]}}')
    checkout.run('nomad job import compose.yaml')
    (checkout.dir / 'a.env').write_bytes(b'# caf\xe9\nLOGIN=required\n')
    check_contains(checkout.run('! nomad job import -force compose.yaml'), 'Make a.env a readable text file')


@pytest.mark.parametrize('command', ['cd current && nomad job import compose.yaml', 'nomad job import current/compose.yaml'])
def test_project_has_the_name_of_its_link(command):
    checkout = Checkout('anonymous-volume', None)
    checkout.set_release('1')
    check_contains(checkout.run(f'cd .. && ln -s anonymous-volume current && {command}'), 'current_db-data')


@pytest.mark.parametrize('name, options, change, place', [
    ('image-owner', '-host other', 'true', 'node other'),
    ('anonymous-volume', '', 'sed -i s/db:/store:/ compose.yaml', 'volume anonymous-volume_db-data'),
    ('anonymous-volume', '', r"sed -i 's|\[/data|[db-data:/data|; $a volumes: {db-data: }' compose.yaml", 'volume anonymous-volume_db-data'),
    ('existing-folder', '-accept-risks=shared-data', 'rm -r state', 'path /')])
def test_second_import_leaves_no_data_behind(name, options, change, place):
    checkout = Checkout(name, None)
    checkout.set_release('1')
    checkout.run(f'nomad job import {options} compose.yaml && nomad job import -force {options} compose.yaml && {change}')
    check_contains(checkout.run('! nomad job import -force compose.yaml'), f'no longer use the {place}')


def test_risks_are_accepted_by_name():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a:1, volumes: [/srv:/srv], pull_policy: never}}')
    check_contains(checkout.run('! nomad job import -accept-risks=shared-data compose.yaml'), '-accept-risks: foreign-image\n')
    check_contains(checkout.run('! nomad job import -accept-risks=all compose.yaml'), '"all" is not a risk')
    check_equal(checkout.run('ls'), 'compose.yaml\n')
    checkout.run('nomad job import -accept-risks=shared-data,foreign-image compose.yaml && ls same-port.nomad.hcl')


def test_second_import_does_not_repeat_a_kubernetes_job():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: {template: {spec: {containers: [{name: c, image: c}]}}}}')
    checkout.run('nomad job import compose.yaml')
    check_contains(checkout.run('! nomad job import -force compose.yaml'),
                   '[job-again]', 'If the work has already run')


def test_lost_values_are_restored_from_the_cluster():
    agent = Agent()
    agent.start()
    checkout = Checkout('same-port', os.environ | agent.cli_env)
    values = ['a"b\\n', 'a\r\n\t\x1b\x7f', '${a:-b} $${c} $$${d} ${', '%{ if } %%{a} {{ x }}', '\u00e9\U0001f600']
    checkout.file.write_text(yaml.dump({'services': {'a': {'image': 'a', 'command': [value.replace('$', '$$') for value in values]}}}))
    checkout.run('nomad job import compose.yaml && nomad var put @same-port.nv.hcl && sha256sum *.hcl > sums && rm *.nv.hcl')
    check_equal(sorted(agent.get('/v1/var/nomad/jobs/same-port')['Items'].values()), sorted(values))
    command, = re.findall(r"output of '(.*)'", checkout.run('! nomad job import -force compose.yaml'))
    checkout.run(f'{command} > same-port.nv.hcl && nomad job import -force compose.yaml && sha256sum -c sums')
    agent.close()


def test_import_in_a_new_folder_replaces_nothing():
    agent = Agent()
    agent.start()
    first, second = (Checkout('same-port', os.environ | agent.cli_env) for _ in '12')
    text = 'services: {%s: {image: a:1, command: x, volumes: [./d:/d]}}'
    command, states = 'nomad job import -force -host absent compose.yaml', []
    for checkout, service, prefix in (first, 'db', ''), (second, 'store', '! '):
        checkout.file.write_text(text % service)
        checkout.run(command)
        output = checkout.run(command)  # The folder has files that were never sent.
        for line in re.findall(r'^  (nomad (?:var|job) .*)', output, re.M):
            checkout.run(f'{prefix}({line.replace("job run", "job run -detach")})')
        states.append((agent.get('/v1/var/nomad/jobs/same-port')['Items'],
                       agent.get('/v1/job/same-port')['Version']))
    check_equal(*states)
    check_contains(first.run(command), 'nomad job run same-port.nomad.hcl',
                   'changed only in the cluster are lost')
    second.run(' && '.join(re.findall(r'^  # (nomad .*)', output, re.M)))
    check_contains(second.run(f'! {command}'), '-accept-risks: earlier-writer\n')
    second.file.write_text(text % 'db')
    check_contains(second.run(command), 'nomad job run same-port.nomad.hcl')
    check_equal(second.run('cat *.hcl'), first.run('cat *.hcl'))
    agent.close()


def test_printed_steps_end_at_the_first_failure():
    agent = Agent().start()
    checkout = Checkout('same-port', os.environ | agent.cli_env)
    text = 'services: {mig: {image: "a:%s", command: x}, web: {image: "a:1", depends_on: {mig: {condition: service_completed_successfully}}}}'
    checkout.file.write_text(text % '')
    check_contains(checkout.run('! nomad job import -host absent compose.yaml'), 'empty tag')
    checkout.file.write_text(text % '1')
    for is_first in True, False:
        block = re.search(r'after this import.*\n((?:  .*\n)+)', checkout.run('nomad job import -force -host absent compose.yaml'))[1]
        assert block.count('nomad ') > 1 and ('.unsent' in block) == is_first
        check_equal(checkout.run(f'nomad() {{ echo called; return 1; }}\n{block}\ntest $? = 1'), 'called\n')
        checkout.run(block.replace('job run', 'job run -detach'))
    agent.close()


def test_import_reports_what_it_has_not_compared():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {db: {image: a:1}}')
    printing = 'nomad job import -stdout compose.yaml'
    assert 'Warning' not in checkout.run('nomad job import compose.yaml && rm *.unsent')
    for command in 'nomad job import -force compose.yaml', f'{printing} > /dev/null':
        check_contains(checkout.run(command), 'only with same-port.nomad.hcl',
                       'nomad job inspect -hcl same-port')
    # The shell empties the earlier file before the import can read it.
    check_contains(checkout.run(f'{printing} > same-port.nomad.hcl'),
                   'can lose data', '-check-index=0')
    assert 'Warning' not in checkout.run('cat same-port.nomad.hcl')


def test_volume_of_image_needs_a_mount():
    ethernet_create()
    engine = engine_start()
    agent = agent_start('image-owner')
    checkout = Checkout('image-owner', engine.env | agent.cli_env)
    checkout.file.write_text('services: {db: {image: "owner:1", command: sleep 9999, network_mode: none, healthcheck: {test: "true"}}}')
    checkout.run('nomad job import compose.yaml && nomad var put @image-owner.nv.hcl && nomad job run -detach image-owner.nomad.hcl')
    agent.until(lambda: 'VOLUME /data' in str(agent.get('/v1/allocations')), 'an error with the path')
    check_equal(checkout.run('docker ps -qf name=^db-'), '')
    check_contains(str(agent.get('/v1/job/image-owner')['TaskGroups'][0]['Constraints']), '${attr.checks.version}')
    agent.close()


@pytest.mark.full
def test_volume_of_image_does_not_hide_a_claim():
    ethernet_create()
    engine = engine_start()
    for image, volume in ('inner:1', 'srv/db/rows'), ('beside:1', '/srv/db-cache'), ('exact:1', 'srv/db'):
        engine.run_client('commit', f'--change=VOLUME {volume}', 'owner', image)
    agent = agent_start('image-owner')
    checkout = Checkout('image-owner', engine.env | agent.cli_env)
    checkout.file.write_text('---\n'.join(f"""
{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{accessModes: [ReadWriteOnce]}}}}
---
{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{volumes: [{{name: d, persistentVolumeClaim: {{claimName: {name}}}}}],
  containers: [{{name: {name}, image: "{name}:1", command: [sleep, "9999"], volumeMounts: [{{name: d, mountPath: /srv/db/}}]}}]}}}}
""" for name in ('inner', 'beside', 'exact')))
    checkout.run_printed_commands(checkout.run('nomad job import compose.yaml'), is_first=True, detach=True)
    agent.until(lambda: 'VOLUME /srv/db/rows' in str(agent.get('/v1/allocations')), 'an error with the path')
    agent.until(lambda: checkout.run('docker ps -qf name=^beside-'), 'the other container')
    exact = agent.until(lambda: checkout.run('docker ps -qf name=^exact-').strip(), 'the container with a mount at its VOLUME')
    checkout.run(f'docker exec -u0 {exact} sh -c "echo > /srv/db/row"')
    assert any(pathlib.Path(agent.get(f'/v1/volume/host/{volume["ID"]}')['HostPath'], 'row').exists() for volume in agent.get('/v1/volumes?type=host'))
    check_equal(checkout.run('docker ps -qf name=^inner-'), '')
    agent.close()


@pytest.mark.full
def test_mistyped_image_stops_no_container_of_a_pod():
    """The init container provides the program of the others."""
    def deploy(image, release):
        container = f'command: [/work/run], volumeMounts: [{{name: w, mountPath: /work}}], env: [{{name: R, value: "{release}"}}]'
        checkout.file.write_text(f"""
{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{volumes: [{{name: w, emptyDir: {{}}}}], terminationGracePeriodSeconds: 1,
  initContainers: [{{name: init, image: "busybox:1", volumeMounts: [{{name: w, mountPath: /work}}],
    command: [sh, -c, "(echo '#!/bin/sh'; echo exec sleep 9999) > /work/run; chmod +x /work/run"]}}],
  containers: [{{name: main, image: "busybox:1", {container}}}, {{name: side, image: "{image}", {container}}}]}}}}
""")
        checkout.run_printed_commands(checkout.run('nomad job import -force compose.yaml'), is_first=release == 1, detach=True)

    def containers_list():
        return set(checkout.run('docker ps -qf name=^main- -f name=^side-').split())

    ethernet_create()
    engine = engine_start()
    agent = agent_start('image-owner')
    checkout = Checkout('image-owner', engine.env | agent.cli_env)
    containers = set()
    for release in 1, 2:
        deploy('busybox:1', release)
        containers = agent.until(lambda: len(new := containers_list() - containers) == 2 and new, 'two new containers')
    deploy('127.0.0.1:1/mistyped:1', 3)
    agent.until(lambda: 'Prefetch Failed' in str(agent.get('/v1/allocations')), 'the failed download')
    check_equal(containers_list(), containers)
    agent.close()


@pytest.mark.parametrize('source, target', [('master.key', '/a'), ('db_password.txt', '/a'), ('.env.live', '/a'), ('a', '/run/secrets/a'), ('a', '/a')])
def test_mounted_secret_is_not_in_the_job(source, target):
    checkout = Checkout('same-port', None)
    (checkout.dir / source).write_text('hunter2')
    (checkout.dir / source).chmod(0o644)
    checkout.file.write_text(f'services: {{a: {{image: a, volumes: ["./{source}:{target}:ro"]}}}}')
    job = checkout.run('nomad job import compose.yaml && nomad job run -output same-port.nomad.hcl')
    fail_unless('hunter' not in job, f'a secret is visible:\n{job}')
    check_equal(re.findall(r'"DestPath": "(\w+)/', job), ['secrets'])  # `alloc fs` shows all other folders


@pytest.mark.full
@pytest.mark.timeout(480)
def test_container_does_not_start_without_its_storage():
    """The file of a secret is missing, and a container replaces its emptyDir with a link to the root of the node."""
    ethernet_create()
    engine = engine_start()
    agent = agent_start('existing-folder')
    checkout = Checkout('same-port', engine.env | agent.cli_env)
    secret = """{services: {a: {image: "busybox:1", command: [busybox, touch, /alloc/ran], network_mode: none, restart: "no", secrets: [s]}},
      secrets: {s: {file: missing}}}"""
    link = """{apiVersion: batch/v1, kind: Job, metadata: {name: a}, spec: {backoffLimit: 1, template: {spec: {volumes: [name: v],
      containers: [{name: c, image: "busybox:1", volumeMounts: [{name: v, mountPath: /v}], command: [sh, -c,
        "test -e /v/etc/passwd && exec touch /alloc/ran; busybox mv /alloc/data /alloc/old; busybox ln -s / /alloc/data; exit 1"]}]}}}}"""
    checkout.file.write_text(secret)
    check_contains(checkout.run(f'! {conda_install("docker-compose=5")}/docker-compose up -d'), 'does not exist')
    for name, text in ('secret', secret), ('link', link):
        checkout.file.write_text(text)
        checkout.run(f'nomad job import -accept-risks=other-project -name {name} compose.yaml && nomad var put @{name}-a.nv.hcl && nomad job run -detach {name}-a.nomad.hcl')
    agent.until(lambda: sum(alloc['ClientStatus'] in ('complete', 'failed') for alloc in agent.get('/v1/allocations')) == 2, 'the end of both jobs')
    check_equal(list(agent.data.glob('alloc/*/alloc/ran')), [])
    check_contains(str(agent.allocs('secret-a')), 'does not exist')
    check_contains(str(agent.allocs('link-a')), 'leads out of the folder')
    agent.close()


@pytest.mark.full
def test_copies_give_no_user_more_access():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a, volumes: ["./unlisted:/a:ro", "./key:/b:ro"]}}')
    checkout.run('mkdir -m 711 unlisted && echo hunter | tee key unlisted/key')
    entries = (1, 6, -1), (2, 4, 0), (4, 0, -1), (16, 4, -1), (32, 0, -1)  # u::rw, u:0:r, g::-, m::r, o::-
    os.setxattr(checkout.dir / 'key', 'system.posix_acl_access', struct.pack('<I', 2) + b''.join(struct.pack('<HHi', *entry) for entry in entries))
    checkout.run('nomad job import compose.yaml && ! grep hunter *.hcl')


@pytest.mark.parametrize('target, other', [('disk', ', ./disk/db:/b:ro'), ('/unmounted', '')])
def test_folder_behind_a_link_is_not_replaced(target, other):
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a:1, volumes: [./link/db:/a%s]}}' % other)
    check_contains(checkout.run(f'mkdir disk && ln -s {target} link && ! nomad job import compose.yaml'), '[shared-data]')


def test_file_whose_name_looks_like_a_variable_is_refused():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a, volumes: ["./d:/opt:ro"]}}')
    check_contains(checkout.run("mkdir -m 755 d && echo a > 'd/${NOMAD_DC}' && ! nomad job import compose.yaml"), 'Rename the file')


def test_folder_with_a_program_is_not_copied():
    checkout = Checkout('same-port', None)
    checkout.file.write_text('services: {a: {image: a, volumes: ["./bin:/opt:ro"]}}')
    checkout.run('mkdir -m 755 bin && echo hunter > bin/start && chmod 700 bin/start && nomad job import compose.yaml')
    check_contains(checkout.run('! grep hunter *.hcl && cat *.hcl'), f'{checkout.dir}/bin:/opt:ro')


@pytest.mark.parametrize('name, change, reason', [
    ('migration', 'sed -i /completed/d compose.yaml', 'delete its file migration-2.nomad.hcl'),
    ('migration', 'true', '[work-beside-service]'),
    ('separate-networks', 'sed -i "s/front: ,/front: {internal: true},/" compose.yaml', '[earlier-network]'),
    ('missing-folder', 'mkdir pgdata', 'has made this folder a volume'),
    ('same-port', 'rm *.nv.hcl && sed -i /nv.hcl/d sums', 'Restore the file same-port.nv.hcl'),
    ('same-port', 'sed -i /PAGE/d *.nv.hcl && sha256sum *.hcl > sums', 'Restore the file same-port.nv.hcl'),
    ('same-port', 'echo { >> same-port.nv.hcl && sha256sum *.hcl > sums', 'are unreadable'),
    ('same-port', 'export COMPOSE_ENV_FILES=live.env', 'unset COMPOSE_ENV_FILES'),
    ('same-port', 'echo COMPOSE_FILE=compose.yaml,live.yaml >> .env', 'files of COMPOSE_FILE'),
    ('same-port', 'touch compose.override.yaml', 'merges a further file')])
def test_dangerous_second_import_writes_nothing(name, change, reason):
    checkout = Checkout(name, None)
    checkout.set_release('1')
    checkout.run('nomad job import compose.yaml && sha256sum *.hcl > sums')
    checkout.set_release('2')
    check_contains(checkout.run(f'{change} && ! nomad job import -force compose.yaml && sha256sum -c sums'), reason)
