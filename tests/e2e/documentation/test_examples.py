# SPDX-License-Identifier: Apache-2.0
"""The job files of contrib/examples and the pipelines of contrib/pipelines work as written.

The agent has a Docker Engine of the test's own. The images of HAProxy, nginx and Prometheus contain the programs of
Debian's packages, and that of Traefik the one of conda-forge, so that their jobs run unchanged. The steps of the pipelines are read from their files, and run
against an agent that accepts the identities of the three platforms."""
import base64
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.error
import urllib.parse
import urllib.request

import pytest
import yaml

from lib import ROOT, Agent, Failure, conda_install, free_ports, installation_folder, traefik
from lib.engine import Engine
from lib.hostile import job_events, job_submit, shell
from lib.oidc import Provider

EXAMPLES, PIPELINES = ROOT / 'contrib/examples', ROOT / 'contrib/pipelines'
ENVIRONMENTS = 'dev', 'uat', 'prod'
CONFIG = '''
telemetry {
  prometheus_metrics = true
}
'''
DOCKER = '''
plugin "docker" {
  config {
    allow_privileged       = true
    old_runtime_namespaces = ["*"]
  }
}
'''


class World:
    """An agent, with a Docker Engine if `docker` is set."""

    def __init__(self, docker=True, config=''):
        self.engine = Engine().start() if docker else None
        self.agent = Agent(config=CONFIG + DOCKER * docker + config,
                           raw_exec=False).start()
        driver = 'docker' if docker else 'exec'
        self.agent.until(lambda: self.agent.get(f'/v1/node/{self.agent.get("/v1/nodes")[0]["ID"]}')['Drivers'][driver]['Healthy'],
                         f'a healthy driver {driver}')

    def cli(self, *args, code=0, **env):
        return self.agent.cli(*map(str, args), code=code, **env)

    def create_environment(self, name):
        self.cli('quota', 'apply', EXAMPLES / f'web/{name}.quota.hcl')
        self.cli('namespace', 'apply', '-quota', name, name)
        self.cli('var', 'put', '-namespace', name, 'nomad/jobs/web', 'db_password=opensesame')


def page_fetch(port, path='/', host='127.0.0.1', login=None):
    request = urllib.request.Request(f'http://{host}:{port}{path}')
    if login:
        request.add_header('Authorization', b'Basic ' + base64.b64encode(login.encode()))
    with urllib.request.urlopen(request, timeout=10) as res:
        return res.read().decode()


def check_refused(status, *args, **options):
    with pytest.raises(urllib.error.HTTPError, match=f'Error {status}'):
        page_fetch(*args, **options)


def job_file_option_lists(path):
    """Returns the lists of options with which a job file can run: one list, or one for each environment."""
    if path.name == 'web.nomad.hcl':
        return [[f'-var-file={EXAMPLES}/web/{name}.vars.hcl'] for name in ENVIRONMENTS]
    return [[f'-var={name}=00000000-0000-0000-0000-000000000000' for name in ('subscription', 'tenant') if f'variable "{name}"' in path.read_text()]]


def test_every_file():
    """The cluster accepts each job file, and finds a node for it."""
    w = World()
    w.cli('fmt', '-check', '-recursive', EXAMPLES, PIPELINES)
    for name in ENVIRONMENTS:
        w.create_environment(name)
    for path in sorted(EXAMPLES.glob('*.nomad.hcl')):
        for variables in job_file_option_lists(path):
            if 'Warnings' in (out := w.cli('job', 'validate', *variables, path)):
                raise Failure(f'{path.name}: {out}')
            if 'All tasks successfully allocated' not in (out := w.cli('job', 'plan', *variables, path, code=1)):
                raise Failure(f'{path.name}: {out}')
    for path in sorted(EXAMPLES.glob('*.volume.hcl')):
        if 'no CSI plugin named' not in (out := w.cli('volume', 'create', path, code=1)):
            raise Failure(f'{path.name}: {out}')


@pytest.mark.parametrize('machines, uses_name', [('vmss', 'false'), ('standard', 'true')])
def test_azure_disk_names_its_node(machines, uses_name):
    """From the metadata, the driver would derive a host name that begins with the name of the scale set."""
    path = EXAMPLES / 'azure-disk-node.nomad.hcl'
    job = Agent().start().cli('job', 'run', '-output', f'-var=vm_type={machines}', *job_file_option_lists(path)[0], path)
    assert f'--get-nodeid-from-imds={uses_name}' in job


@pytest.mark.full
def test_only_storage_drivers_are_privileged():
    """The settings in the example suffice for the drivers, and give others no rights."""
    text = (EXAMPLES / 'azure-disk-node.nomad.hcl').read_text()
    settings = re.search(r'#   plugin "docker".*?\n#\n', text, re.S)[0].replace('#', '')
    engine = Engine().start()
    engine.create_image('web:1')
    agent = Agent(config=settings).start()
    agent.cli('namespace', 'apply', 'storage')
    for name in 'azure-disk-controller', 'azure-disk-node', 'azure-files':
        path = EXAMPLES / f'{name}.nomad.hcl'
        image = re.search('image += "(.*)"', path.read_text())[1]
        engine.build_image(image, 'ENTRYPOINT ["sh", "-c", "exec sleep 600"]')
        agent.cli('job', 'run', '-detach', '-namespace=storage',
                  *job_file_option_lists(path)[0], str(path))
        # The engine cannot start a privileged container if root lacks a capability.
        allocs = f'/v1/job/{name}/allocations?namespace=storage'
        agent.until(lambda: re.search('Task started|unable to apply caps',
                                      str(agent.get(allocs))), name)

    def run(namespace, name, option):
        config = f'image = "web:1"\n network_mode = "none"\n {option}\n{shell("true")}'
        job_submit(agent, name, config, driver='docker', namespace=namespace)
        return job_events(agent, name, namespace)

    assert 'Exit Code: 0' in run('storage', 'host', 'pid_mode = "host"')
    assert 'privileged_namespaces' in run('default', 'host', 'pid_mode = "host"')
    assert 'privileged_namespaces' in run('default', 'root', 'privileged = true')


def test_environments_differ():
    """The containers of one job file get the memory, variables and secret of their environment."""
    w = World()
    w.engine.create_image('web:1')
    for name, memory_mb, flag in ('dev', 64, 'true'), ('prod', 256, 'false'):
        w.create_environment(name)
        w.cli('var', 'put', '-force', '-namespace', name, 'nomad/jobs/web', f'db_password=of-{name}')
        w.cli('job', 'run', '-detach', f'-var-file={EXAMPLES}/web/{name}.vars.hcl', '-var=image=web:1', '-var=instances=1', EXAMPLES / 'web.nomad.hcl')
        alloc = w.agent.until(lambda n=name: [a['ID'] for a in w.agent.get(f'/v1/job/web/allocations?namespace={n}') if a['ClientStatus'] == 'running'], name)[0]
        output = w.cli('alloc', 'exec', '-namespace', name, alloc, 'sh', '-c', 'echo $DB_HOST $NEW_CHECKOUT $DB_PASSWORD')
        assert output.split() == [f'db.{name}.example.com', flag, f'of-{name}']
        container = w.engine.run_client('ps', '-q', '--filter', f'name={alloc}').strip()
        assert json.loads(w.engine.run_client('inspect', container))[0]['HostConfig']['Memory'] == memory_mb << 20


@pytest.mark.full
def test_opa_runs_as_a_job():
    w, path, program = World(), EXAMPLES / 'opa.nomad.hcl', shutil.copy(conda_install('opa=1.17') / 'opa', '/usr/local/bin')
    w.engine.image_of_programs(re.search('image += "(.*)"', path.read_text())[1], program, '/bin/true', entrypoint=program)  # true adds the loader
    w.cli('job', 'run', '-detach', path)
    w.agent.until(lambda: page_fetch(8181, '/health'), 'Open Policy Agent')
    w.agent.stop()
    (w.agent.etc / 'opa.hcl').write_text('plugin "opa" {\n config {\n url = "http://127.0.0.1:8181/v1/data"\n}\n}\n')
    w.agent.start()
    w.create_environment('dev')
    job = f'-var-file={EXAMPLES}/web/dev.vars.hcl', EXAMPLES / 'web.nomad.hcl'
    assert 'use a fixed version' in ' '.join(w.cli('job', 'run', '-detach', '-var=image=web:latest', *job, code=1).split())
    w.cli('job', 'run', '-detach', '-var=image=web:1', *job)

    def submit(config, **group):
        body = {'Job': {'ID': 'other', 'TaskGroups': [{'Name': 'g', 'Count': 0, 'Tasks': [{'Name': 't', 'Driver': 'docker', 'Config': config}], **group}]}}
        return w.agent.cli('operator', 'api', '-X', 'PUT', '/v1/jobs', stdin=json.dumps(body), code=None)

    assert 'must not contain a variable' in submit({'image': 'web:${NOMAD_META_tag}'})
    assert 'EvalID' in submit({'image': 'web:1'}, Networks=[{'Mode': 'bridge'}],
                              Services=[{'Name': 'web', 'PortLabel': '80', 'Connect': {'SidecarService': {}}}])
    for method, target in ('PUT', 'policies/own'), ('DELETE', 'policies/local/policies/admission.rego'), ('PUT', 'data/nomad/admission/patch'):
        with pytest.raises(urllib.error.HTTPError, match='401'):
            urllib.request.urlopen(urllib.request.Request(f'http://127.0.0.1:8181/v1/{target}', b'{}', method=method), timeout=10)


def check_requests_and_metrics(w):
    """HAProxy, nginx and Traefik distribute requests, also to new instances; Prometheus reads the metrics of the agent and of HAProxy."""
    w.engine.image_of_programs('haproxy:3.2', '/usr/sbin/haproxy')
    w.engine.image_of_programs('nginx:1.28', '/usr/sbin/nginx', '/etc/passwd', '/etc/group', '/var/lib/nginx')
    w.engine.image_of_programs('prom/prometheus:v3.5.0', '/usr/bin/prometheus', entrypoint='/usr/bin/prometheus')
    haproxy, metrics, nginx, prometheus, proxy, proxy_metrics = free_ports(6)
    tags = 'tags = ["traefik.enable=true", "traefik.http.routers.hello.rule=Host(`127.0.0.1`)"]\n'
    w.cli('job', 'run', '-detach', w.agent.job_file((EXAMPLES / 'hello.nomad.hcl').read_text().replace('service {\n', 'service {\n' + tags)))
    balancers = {'HAProxy': haproxy, 'nginx': nginx, 'Traefik': proxy}
    traefik.create_image(w.engine)
    w.cli('job', 'run', '-detach', f'-var=port={proxy}', f'-var=metrics_port={proxy_metrics}', EXAMPLES / 'traefik.nomad.hcl')
    w.cli('job', 'run', '-detach', f'-var=port={haproxy}', f'-var=metrics_port={metrics}', EXAMPLES / 'haproxy.nomad.hcl')
    w.cli('job', 'run', '-detach', f'-var=port={nginx}', EXAMPLES / 'nginx.nomad.hcl')
    w.agent.cli('acl', 'policy', 'apply', '-namespace', 'default', '-job', 'prometheus', 'prometheus-job', '-', stdin='agent { policy = "read" }')
    w.cli('var', 'put', 'nomad/jobs/prometheus', 'password=opensesame')
    login = 'prometheus:opensesame'
    w.cli('job', 'run', '-detach', f'-var=port={prometheus}', '-var=interval=1s', f'-var=agents=["{w.agent.ip}:{w.agent.http}"]',
          f'-var=ca_file={w.agent.etc}/tls/ca.pem', EXAMPLES / 'prometheus.nomad.hcl')

    def page_variants(port):
        return {page_fetch(port).strip() for _ in range(8)}

    def wait_for_answers(count):
        expected = {f'hello from hello.web[{i}]' for i in range(count)}
        for name, port in balancers.items():
            w.agent.until(lambda p=port: page_variants(p) == expected, f'answers of {count} instances through {name}')

    wait_for_answers(2)
    # The instances answer before the deployment ends, and a job cannot be scaled during a deployment.
    w.agent.until(lambda: w.agent.get('/v1/job/hello/deployment')['Status'] == 'successful', 'the end of the deployment of hello')
    w.cli('job', 'scale', '-detach', 'hello', 'web', 3)
    wait_for_answers(3)

    def prometheus_query(text):
        return json.loads(page_fetch(prometheus, f'/api/v1/query?{urllib.parse.urlencode({"query": text})}',
                                     login=login))['data']['result']

    w.agent.until(lambda: prometheus_query('up{job="nomad"} == 1'), 'metrics of the agent in Prometheus')
    w.agent.until(lambda: prometheus_query('haproxy_frontend_http_requests_total{service="haproxy", proxy="http"} > 0'), 'metrics of HAProxy in Prometheus')
    groups = json.loads(page_fetch(prometheus, '/api/v1/rules', login=login))['data']['groups']
    if 'nomad-jobs' not in [g['name'] for g in groups]:
        raise Failure(f'Prometheus has not loaded the alerts: {groups}')
    w.agent.until(lambda: prometheus_query('up{service="traefik"} == 1'), 'metrics of Traefik')
    check_refused(404, proxy_metrics, '/api/rawdata')
    for wrong in None, 'prometheus:':
        check_refused(401, prometheus, '/api/v1/query?query=up', login=wrong)


def check_loki_login(w):
    """The real nginx protects a web server, which listens at the address of Loki's file."""
    alloc = w.agent.allocs('loki', 'running')[0]['ID']
    config = yaml.safe_load(w.cli('alloc', 'exec', '-task=loki', alloc, 'cat', '/local/loki.yml'))
    server = config['server']
    assert server['http_listen_address'] == server['grpc_listen_address'] == '127.0.0.1'
    w.cli('alloc', 'exec', '-task=loki', alloc, 'sh', '-c',
          'mkdir /local/www; cd /local/www; echo lines | tee ready > query; '
          f'httpd -p 127.0.0.1:{server["http_listen_port"]} > /dev/null 2>&1')
    host = w.agent.until(lambda: w.agent.get('/v1/service/loki'), 'the service')[0]['Address']
    w.agent.until(lambda: page_fetch(3100, '/ready', host), 'an answer through nginx')
    assert page_fetch(3100, '/query', host, 'loki:opensesame') == 'lines\n'
    for wrong in None, 'loki:':
        for path in '/query', '/ready/../query':
            check_refused(401, 3100, path, host, wrong)
    with pytest.raises(urllib.error.URLError, match='refused'):
        page_fetch(server['http_listen_port'], '/query')


def check_configurations(w):
    """The templates of the other jobs create files that can be parsed. Their images contain only a program that waits."""
    w.engine.create_image('web:1')
    w.cli('var', 'put', 'nomad/jobs/grafana', 'password=opensesame', 'loki=of # Loki')
    w.cli('var', 'put', 'nomad/jobs/loki', 'password=opensesame')
    jobs = w.agent.dir / 'jobs'
    shutil.copytree(EXAMPLES.parent, jobs)

    def task_file_read(name, path):
        text = w.cli('alloc', 'exec', '-task', 'driver' if 'azure' in name else name,
                     w.agent.allocs(name, 'running')[0]['ID'], 'cat', path)
        return json.loads(text) if path.endswith('json') else yaml.safe_load(text)

    sources = '/local/provisioning/datasources/services.yml'
    for name, paths in {'loki': ['/local/loki.yml'], 'azure-disk-controller': ['/secrets/azure.json'],
                        'grafana': [sources, '/local/provisioning/dashboards/nomad.yml', '/local/dashboards/nomad.json']}.items():
        path = jobs / f'examples/{name}.nomad.hcl'
        # The mounts of storage plugins do not work with the Engine of the test, which has a mount namespace of its own.
        text = re.sub(r'\n      csi_plugin {.*?\n      }\n', '', path.read_text(), flags=re.S).replace('${CSI_ENDPOINT}', 'unix:///csi/csi.sock')
        path.write_text(text)
        w.engine.build_image(re.search('image += "(.*)"', text)[1], 'ENTRYPOINT ["sh", "-c", "sleep 600"]')
        w.cli('job', 'run', '-detach', *job_file_option_lists(path)[0], path)
        for file in paths:
            w.agent.until(lambda n=name, f=file: task_file_read(n, f), f'the file {file} of the job {name}')
    w.agent.until(lambda: [s['name'] for s in task_file_read('grafana', sources)['datasources']] == ['Prometheus', 'Loki'],
                  'Prometheus and Loki as data sources of Grafana')
    script = 'echo "$GF_SECURITY_ADMIN_PASSWORD,$PASSWORD_loki"'
    w.agent.until(lambda: w.cli('alloc', 'exec', '-job', 'grafana', 'sh', '-c', script)
                  == 'opensesame,of # Loki\n', 'the passwords of Grafana')


@pytest.mark.timeout(600)
@pytest.mark.full
def test_job_files_run():
    """The agent protects the port of Loki, and has the guide's option that opens it."""
    page = (ROOT / 'docs/guide/jobs/examples.md').read_text()
    option = re.search(r'client {\s+options {.*?}\s+}', page, re.S)[0]
    plugin = 'plugin "loki" {\n config {\n url = "http://127.0.0.1:3100"\n}\n}\n'
    w = World(config=plugin + option)
    check_requests_and_metrics(w)
    check_configurations(w)
    check_loki_login(w)


class Platform(Provider):
    """The identity provider of a platform for pipelines. GitHub returns identity tokens over HTTP."""

    def send_answer(self, h, body):
        if not h.path.startswith('/github'):
            return super().send_answer(h, body)
        known = h.headers.get('Authorization') == 'bearer request-token' and 'audience=nomad' in h.path
        data = json.dumps({'count': 1, 'value': self.create_token()} if known else {}).encode()
        h.send_response(200 if known else 401)
        h.send_header('Content-Length', str(len(data)))
        h.end_headers()
        return h.wfile.write(data)


def pipeline_steps():
    """Returns the scripts of each pipeline by platform and step, as their files contain them, with the shell that runs them."""
    gitlab = yaml.safe_load((PIPELINES / 'gitlab-ci.yml').read_text())
    github = yaml.safe_load((PIPELINES / 'github-actions.yml').read_text())
    jenkins = re.findall(r"sh '''\n(.*?)'''", (PIPELINES / 'Jenkinsfile').read_text(), re.S)
    return {
        'gitlab': (['bash', '-eo', 'pipefail', '-c'], {name: '\n'.join(job.get('before_script', gitlab['default']['before_script']) + job['script'])
                                                      for name, job in gitlab.items() if 'stage' in job}),
        'github': (['bash', '-eo', 'pipefail', '-c'], {name: '\n'.join(s['run'] for s in job['steps'] if 'run' in s)
                                                      for name, job in github['jobs'].items()}),
        'jenkins': (['sh', '-xec'], dict(zip(('syntax', 'canary', 'promote', 'reject'), jenkins, strict=True))),
    }


class Repository:
    """The repository of a user, with the files that the pipelines need, and an agent that accepts its pipelines."""

    def __init__(self, world, platform):
        self.world, self.platform = world, platform
        self.dir = world.agent.dir / 'repository'
        shutil.copytree(EXAMPLES, self.dir)
        shutil.copy(PIPELINES / 'deploy', self.dir)
        # The same job with the driver exec, as docs/guide/jobs/examples.md describes it, fewer instances and shorter times.
        for name, changes in {'web.nomad.hcl': {'driver = "docker"': 'driver = "exec"\nkill_timeout = "100ms"', 'image        = var.image': '',
                                                'network_mode = "host"': '', '"httpd"\n': '"busybox"\n', '["-f",': '["httpd", "-f",',
                                                'min_healthy_time  = "5s"': 'min_healthy_time = "0s"', 'interval = "5s"': 'interval = "1s"',
                                                'shutdown_delay = "2s"': 'shutdown_delay = "0s"'},
                              'web/prod.vars.hcl': {'instances   = 4': 'instances = 2'}}.items():
            text = (self.dir / name).read_text()
            for old, new in changes.items():
                if old not in text:
                    raise Failure(f'{name} does not contain {old}')
                text = text.replace(old, new)
            (self.dir / name).write_text(text)
        world.cli('fmt', '-write', '-recursive', self.dir)
        world.create_environment('prod')
        world.cli('acl', 'policy', 'apply', 'deploy', PIPELINES / 'deploy.policy.hcl')
        for name in pipeline_steps():
            config = {'OIDCDiscoveryURL': platform.url, 'BoundAudiences': ['nomad'], 'ClaimMappings': {'project': 'project'}}
            world.cli('acl', 'auth-method', 'create', '-name', name, '-type', 'JWT', '-max-token-ttl', '1h', '-token-locality', 'local',
                      '-config', json.dumps(config))
            world.cli('acl', 'binding-rule', 'create', '-auth-method', name, '-selector', 'value.project == "shop/web"', '-bind-type', 'policy',
                      '-bind-name', 'deploy')

    def run_step(self, name, step, release='1', app='', code=0):
        shell, scripts = pipeline_steps()[name]
        agent = self.world.agent
        env = {'PATH': os.environ['PATH'], 'NOMAD_ADDR': agent.addr, 'NOMAD_CACERT': agent.cli_env['NOMAD_CACERT'], 'NOMAD_NAMESPACE': 'prod',
               'APP_URL': app or f'{self.platform.url}/keys', 'CI_COMMIT_SHORT_SHA': release, 'GITHUB_SHA': release, 'GIT_COMMIT': release}
        env |= {'ACTIONS_ID_TOKEN_REQUEST_URL': f'{self.platform.url}/github?version=2', 'ACTIONS_ID_TOKEN_REQUEST_TOKEN': 'request-token'} \
            if name == 'github' else {'ID_TOKEN': self.platform.create_token()}
        res = subprocess.run([*shell, scripts[step]], cwd=self.dir, env=env, capture_output=True, text=True, timeout=300)
        if res.returncode != code:
            raise Failure(f'{name}, {step}: exit {res.returncode}, expected {code}\n{res.stdout}{res.stderr}\n{agent.tail()}')
        return res.stdout + res.stderr

    def releases(self):
        """Returns the releases that answer requests."""
        services = self.world.agent.get('/v1/service/web?namespace=prod')
        return sorted(page_fetch(s['Port'], host=s['Address']).split()[1] for s in services)

    def until_releases(self, *expected):
        self.world.agent.until(lambda: self.releases() == sorted(expected), f'instances with the releases {expected}')


@pytest.mark.full
def test_pipelines_deploy_canaries():
    """Each pipeline checks, starts a canary, promotes it after the approval, and stops a canary that is rejected."""
    platform = Platform()
    platform.claims = {'sub': 'pipeline', 'project': 'shop/web'}
    w = World(docker=False)
    repository = Repository(w, platform)
    for step in 'syntax', 'canary', 'promote':
        repository.run_step('gitlab', step, 'first')
    repository.until_releases('first', 'first')

    repository.run_step('github', 'syntax', 'second')
    repository.run_step('github', 'canary', 'second')
    repository.until_releases('first', 'first', 'second')
    repository.run_step('github', 'promote', 'first', code=1)  # the approval belongs to another version
    repository.run_step('github', 'reject', 'first')
    repository.until_releases('first', 'first', 'second')
    repository.run_step('github', 'reject', 'second')
    repository.until_releases('first', 'first')
    if 'no other version' not in repository.run_step('gitlab', 'revert', code=1):
        raise Failure('a revert to an equal version was not refused')

    repository.run_step('jenkins', 'syntax', 'third')
    repository.run_step('jenkins', 'canary', 'third')
    repository.run_step('github', 'promote', 'third', app='http://127.0.0.1:1', code=1)  # the application does not answer
    repository.until_releases('first', 'first')

    repository.run_step('gitlab', 'revert')  # returns to the last other version that was good
    repository.until_releases('third', 'third')
    repository.run_step('jenkins', 'promote', 'third')
    for name in 'gitlab', 'jenkins':
        if 'No canaries' not in repository.run_step(name, 'reject', 'third'):
            raise Failure(f'{name}: a finished deployment was rejected')

    # None of these versions is another release.
    for command in 'tag apply -name=t web', 'stop -yes web', 'start web', 'scale web 1':
        w.cli('job', *command.split(), NOMAD_NAMESPACE='prod')
    repository.run_step('gitlab', 'revert')
    repository.until_releases('first', 'first')


@pytest.mark.full
def test_real_peers():
    """The schemas of GitLab and GitHub, which the Python package check-jsonschema contains, accept the pipelines."""
    with installation_folder('check-jsonschema') as folder:
        program = folder / 'bin/check-jsonschema'
        if not program.exists():
            subprocess.run([sys.executable, '-m', 'venv', folder], check=True)
            subprocess.run([folder / 'bin/pip', '-q', 'install', 'check-jsonschema'], check=True)
    for schema, name in ('vendor.gitlab-ci', 'gitlab-ci.yml'), ('vendor.github-workflows', 'github-actions.yml'):
        res = subprocess.run([program, '--builtin-schema', schema, PIPELINES / name], capture_output=True, text=True)
        if res.returncode:
            raise Failure(f'{name}: {res.stdout}{res.stderr}')
