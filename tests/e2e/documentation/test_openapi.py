# SPDX-License-Identifier: Apache-2.0
"""The OpenAPI description that the agent serves, and the examples of docs/reference/API.md, agree with the agent's answers."""
import base64
import contextlib
import gzip
import json
import os
import pathlib
import re
import string
import subprocess

import pytest

from lib import ROOT, Agent, Failure, check_equal, pip_install

SCRIPTS = pathlib.Path(__file__).with_name('openapi')
TOOLS = 'schemathesis==4.32.5', 'hypothesis==6.179.0', 'openapi-spec-validator==0.9.0', 'openapi-python-client==0.29.1'
CONFIG = 'enable_debug = true\nserver { oidc_issuer = "https://nomad.example.com" }'
JOB = '''
job "%s" {
  %s
  group "web" {
    %s
    task "server" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo %s; exec sleep 3600"]
      }
      action "date" { command = "/bin/date" }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}'''
SERVICE = 'scaling { max = 3 }\nservice {\nname = "shop"\nprovider = "nomad"\n}\nupdate { max_parallel = 0 }'
CANARY = 'count = 2\nupdate {\ncanary = 1\nhealth_check = "manual"\n}'

# Variables of the examples that an earlier answer sets: the name, and the path in the answer.
RESULTS = {'createToken': ('ACCESSOR_ID', 'AccessorID'), 'createRole': ('ROLE_ID', 'ID'), 'createBindingRule': ('RULE_ID', 'ID'),
           'createOneTimeToken': ('ONE_TIME_SECRET', 'OneTimeToken', 'OneTimeSecretID'), 'createHostVolume': ('VOLUME_ID', 'Volume', 'ID'),
           'setRecommendation': ('RECOMMENDATION_ID', 'ID'), 'listScalingPolicies': ('POLICY_ID', 0, 'ID')}
# These examples remove objects that the others need.
LAST = ['restartAllocation', 'applyRecommendations', 'stopAllocation', 'drainNode', 'collectAllocation', 'collectNodeGarbage', 'collectGarbage',
        'purgeNode', 'reloadAgent', 'restoreSnapshot']
ENDLESS = 'streamEvents', 'streamAgentLog'
# The cluster of the test lacks something that these examples need. Each of them must fail with this text.
REFUSED = {
    **dict.fromkeys(('registerVolumes', 'registerCsiVolume', 'createCsiVolume'), 'no CSI plugin named: disks'),
    **dict.fromkeys(('listExternalVolumes', 'listVolumeSnapshots', 'deleteVolumeSnapshot'), 'no such plugin'),
    **dict.fromkeys(('getCsiVolume', 'deleteCsiVolume', 'deregisterCsiVolume'), 'volume not found'),
    **dict.fromkeys(('createVolumeSnapshots', 'detachCsiVolume'), 'no such volume'),
    **dict.fromkeys(('admitClient', 'admitServer'), 'the machine 10.0.0.27 arrived from'),
    **dict.fromkeys(('startOidcLogin', 'completeOidcLogin'), '"staff" not found'),
    'getCsiPlugin': 'plugin not found', 'deleteVolumeClaim': 'claim does not exist', 'bootstrapAcl': 'already done', 'login': 'malformed jwt',
    'getAllocationDisk': 'Permission denied', 'exportAgentLog': 'No nomad log file', 'deleteRootKey': 'root key in use',
    'removeRaftPeer': 'the last voter', 'deleteEvaluations': 'must be paused',
}


@pytest.fixture
def agent():
    with contextlib.closing(Agent(config=CONFIG)) as agent:
        agent.start()
        (agent.dir / 'openapi.json').write_text(agent.cli('operator', 'api', '/v1/agent/openapi'))
        yield agent


def tool_run(agent, *args):
    python = pip_install(*TOOLS)
    subprocess.run([python, *args], cwd=agent.dir, check=True,
                   env=os.environ | agent.cli_env | {'PYTHONPATH': '.', 'PATH': f'{python.parent}:{os.environ["PATH"]}'})


def cluster_fill(agent):
    """Creates the objects that the examples expect, and returns the values of their variables."""
    def run(name, job='', group='', output='ready'):
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % (name, job, group, output)))

    run('shop', group=SERVICE)
    run('backup', 'type = "batch"\nperiodic { crons = ["@yearly"] }')
    run('invoice', 'type = "batch"\nparameterized { meta_optional = ["customer"] }')
    run('stock', group=CANARY)
    agent.until(lambda: len(agent.allocs('stock', 'running')) == 2, 'the first version')
    run('stock', group=CANARY, output='new')
    canary = agent.until(lambda: next(alloc for alloc in agent.allocs('stock', 'running') if alloc['JobVersion'] == 1), 'a canary')
    alloc = agent.wait_for_alloc('shop')
    agent.wait_for_log(alloc['ID'], 'ready')
    instance, = agent.until(lambda: agent.get('/v1/service/shop'), 'the service')
    return {'ALLOC_ID': alloc['ID'], 'NODE_ID': alloc['NodeID'], 'EVAL_ID': alloc['EvalID'], 'CANARY_ID': canary['ID'],
            'DEPLOYMENT_ID': agent.get('/v1/job/stock/deployment')['ID'], 'KEY_ID': agent.get('/v1/operator/keyring/keys')[0]['KeyID'],
            'SERVER_ID': agent.get('/v1/operator/raft/configuration')['Servers'][0]['ID'], 'FOLDER': str(agent.dir),
            'GOSSIP_KEY': base64.b64encode(os.urandom(32)).decode(), 'CLAIM_ID': alloc['ID'], 'INSTANCE_ID': instance['ID'],
            **dict.fromkeys(('JWT', 'NONCE', 'STATE', 'CODE', 'PUBLIC_KEY'), 'invalid')}


def stream_open(agent, command, variables):
    """Requests the URL of an example whose answer does not end. Returns the status, the content type and no body."""
    headers = agent.headers
    if 'WebSocket' in command:
        headers |= {'Connection': 'Upgrade', 'Upgrade': 'websocket', 'Sec-WebSocket-Version': '13', 'Sec-WebSocket-Key': 'A' * 22 + '=='}
    with contextlib.closing(agent.connection()) as connection:
        connection.request('GET', string.Template(command.split('"')[1]).substitute(variables), headers=headers)
        agent.get('/v1/jobs')  # The stream of the log begins with its first line.
        response = connection.getresponse()
        return response.status, response.getheader('Content-Type', ''), b''


def command_run(agent, script, variables):
    """Runs an example in bash. Returns the status, the content type and the body."""
    wrapper = 'curl() { command curl -w "%{stderr}%{http_code} %{content_type}" "$@"; }\n'
    result = subprocess.run(['bash', '-uc', wrapper + script], cwd=agent.dir, env=os.environ | agent.cli_env | variables, capture_output=True)
    assert result.returncode == 0, (script, result.stderr)
    status, _, media = result.stderr.decode().partition(' ')
    return int(status), media, result.stdout


def examples_sort(examples):
    """Orders the examples so that each object is created, then read, then deleted."""
    def select(*methods):
        return [name for name, (method, *_) in examples.items() if method in methods and name not in LAST]
    return select('put', 'post') + select('get') + select('delete')[::-1] + LAST


def bodies_narrow(document):
    """Fixes the objects inside each request body to those of its example. Generating one random job takes minutes."""
    for operation in (operation for item in document['paths'].values() for operation in item.values()):
        body = operation.get('requestBody', {}).get('content', {}).get('application/json')
        if body and '$ref' in body['schema']:
            members = document['components']['schemas'][body['schema']['$ref'].split('/')[-1]]['properties']
            fixed = {name: {'enum': [body['example'].get(name)]} for name, schema in members.items() if '$ref' in json.dumps(schema)}
            body['schema'] = {'type': 'object', 'properties': members | fixed, 'required': list(body['example']), 'additionalProperties': False}
    return document


def test_description_is_served(agent):
    document = json.loads((agent.dir / 'openapi.json').read_text())
    check_equal(document['paths']['/v1/jobs']['get']['description'], 'Required rights: `list-jobs` in the namespace.')
    with contextlib.closing(agent.connection()) as connection:
        connection.request('GET', '/v1/agent/openapi?pretty', headers=agent.headers | {'Accept-Encoding': 'gzip'})
        assert json.loads(gzip.decompress(connection.getresponse().read())) == document
    agent.put('/v1/acl/policy/reader', {'Name': 'reader', 'Rules': 'namespace "default" { policy = "read" }'})
    agent.token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['reader']})['SecretID']
    assert agent.get('/v1/agent/openapi') == document
    agent.token = ''
    with pytest.raises(Failure, match='403'):
        agent.get('/v1/agent/openapi')
    agent.token = agent.management_token


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_examples_match_description(agent):
    paths = agent.get('/v1/agent/openapi')['paths']
    page = (ROOT / 'docs/reference/API.md').read_text()
    function = re.search(r'```bash\n(.*?)```', page, re.S)[1]
    examples = {paths[path][method.lower()]['operationId']: (method.lower(), path, command)
                for method, path, command in re.findall(r'### `(\w+) (\S+)`.*?```bash\n(.*?)```', page, re.S)}
    check_equal(len(examples), sum(map(len, paths.values())))
    variables, answers, faults = cluster_fill(agent), [], []
    for name in examples_sort(examples):
        method, path, command = examples[name]
        if name == 'collectAllocation':
            agent.until(lambda: agent.get(f'/v1/allocation/{variables["ALLOC_ID"]}')['ClientStatus'] == 'complete', 'the end of the allocation')
        if name in ENDLESS or 'WebSocket' in command:
            status, media, body = stream_open(agent, command, variables)
        else:
            status, media, body = command_run(agent, function + command, variables)
        text = body.decode(errors='replace')
        is_success = str(status) == next(iter(paths[path][method]['responses']))
        if is_success == (name in REFUSED) or REFUSED.get(name, '') not in text:
            faults.append(f'{name}: {status} {text[:200]!r}')
        elif name in RESULTS:
            value = json.loads(text)
            for key in RESULTS[name][1:]:
                value = value[key]
            variables[RESULTS[name][0]] = value
        elif name == 'saveSnapshot':
            (agent.dir / 'cluster.snap').write_bytes(body)
        answers.append((method, path, str(status), media.split(';')[0], text))
    print(*faults, sep='\n')
    (agent.dir / 'answers.json').write_text(json.dumps(answers))
    tool_run(agent, SCRIPTS / 'check_answers.py')
    assert not faults


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_validator_accepts_description(agent):
    tool_run(agent, '-m', 'openapi_spec_validator', 'openapi.json')


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_schemathesis_finds_no_contradiction(agent):
    """The status 500 is no contradiction: Nomad answers many invalid requests with it."""
    cluster_fill(agent)
    (agent.dir / 'openapi.json').write_text(json.dumps(bodies_narrow(agent.get('/v1/agent/openapi'))))
    (agent.dir / 'schemathesis.toml').write_text('[parameters]\n"query.region" = "global"\n"query.wait" = "1ms"\n"query.namespace" = "default"\n')
    tool_run(agent, '-c', 'from schemathesis.cli import schemathesis; schemathesis()', 'run', 'openapi.json', '--url', agent.addr,
             '--header', f'X-Nomad-Token: {agent.token}', '--tls-verify', agent.cli_env['NOMAD_CACERT'], '--request-timeout', '120',
             '--header', 'Connection: close',  # The tool leaves connections open, and would reach the limit for one client.
             '--seed', '1', '--max-examples', '5', '--phases', 'fuzzing', '--mode', 'positive', '--no-shrink', '--max-redirects', '5',
             '--generation-database', 'none', '--generation-with-security-parameters', 'false', '--suppress-health-check', 'all',
             '--checks', 'status_code_conformance,content_type_conformance,response_headers_conformance,response_schema_conformance',
             # The tool follows redirects, and would compare the web page with the description of the redirect.
             *(f'--exclude-operation-id={name}' for name in (*ENDLESS, 'redirectToPage')))


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_generated_client_runs_job(agent):
    (agent.dir / 'generator.yaml').write_text('content_type_overrides: {application/x-gzip: application/octet-stream}\n'
                                              'post_hooks: []')  # The hooks only format the code.
    tool_run(agent, '-m', 'openapi_python_client', 'generate', '--path', 'openapi.json', '--meta', 'none', '--config', 'generator.yaml',
             '--fail-on-warning')
    tool_run(agent, SCRIPTS / 'run_job.py', JOB % ('greeter', '', '', 'hello from the client'))
    agent.wait_for_log(agent.wait_for_alloc('greeter', 'complete')['ID'], 'hello from the client')
