# SPDX-License-Identifier: Apache-2.0
"""Jobs read secrets of Azure Key Vault with the identity of an application, of a workload, or of the machine."""
import base64
import os
import pathlib
import subprocess

import pytest

from lib import Agent, fail_unless, pip_install
from lib.azure import Azure
from lib.azure_specification import specification_check

JOB = r'''
job "%(name)s" {
  type = "%(type)s"
  group "g" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "%(script)s"]
      }
      %(blocks)s
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
'''


def agent_start(azure, who):
    return Agent(config=f'''
client {{
  template {{
    wait {{
      min = "0s"
      max = "0s"
    }}
  }}
}}
plugin "azure_keyvault" {{
  config {{
    vault   = "{azure.vault}"
    ca_file = "{azure.ca}"
    refresh = "1s"
    namespaces = ["default"]
    {who}
  }}
}}
''').start()


def job_submit(agent, name, script, blocks, type_='batch'):
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {
        'name': name, 'type': type_, 'script': script, 'blocks': blocks}))


def task_output(agent, job):
    return agent.get(f'/v1/client/fs/logs/{agent.allocs(job)[0]["ID"]}?task=t&type=stdout&plain=true')


def wait_for_event(agent, job, text):
    """Waits until a task of the job has an event that contains this text."""
    agent.until(lambda: any(text in e['DisplayMessage'] for a in agent.allocs(job) for e in a['TaskStates']['t']['Events']),
                f'an event of {job} with "{text}"')


READ = r'''
      secret "db" {
        provider = "azure_keyvault"
        path     = "db-password"
      }
      env {
        PW = "${secret.db.value}"
      }
'''


@pytest.mark.parametrize('credentials', ['secret', 'workload', 'machine', 'wrong'])
def test_who_it_is(credentials):
    """The plugin logs in with each kind of credentials. An event reports wrong ones."""
    azure = Azure()
    azure.put('db-password', 'canary-kv')
    assertion = pathlib.Path('/tmp/assertion.jwt')
    assertion.write_text(azure.assertion + '\n')
    app = f'authority_host = "https://localhost:{azure.https}"\n tenant_id = "tenant"\n client_id = "client"\n'
    agent = agent_start(azure, {'secret': app + 'client_secret = "secret"',
                                'workload': app + f'federated_token_file = "{assertion}"',
                                'machine': f'metadata_host = "http://127.0.0.1:{azure.http}"',
                                'wrong': app + 'client_secret = "wrong"'}[credentials])
    job_submit(agent, 'read', 'echo $PW', READ)
    if credentials == 'wrong':
        wait_for_event(agent, 'read', 'AADSTS7000215')
    else:
        agent.until(lambda: agent.allocs('read', 'complete') + agent.allocs('read', 'failed'), 'the end of the job')
        fail_unless(task_output(agent, 'read') == 'canary-kv\n', f'the task printed {task_output(agent, "read")!r}')
    fail_unless('canary-kv' not in agent.log.read_text(), 'the log of the agent contains the secret')
    agent.close()


def test_of_their_own():
    """Tasks log in with their workload identities. Each one can only read the secrets of its application."""
    azure = Azure()
    agent = agent_start(azure, f'authority_host = "https://localhost:{azure.https}"\n tenant_id = "tenant"\n'
                                   'client_id = "client"\n client_secret = "secret"')
    keys = f'{agent.addr}/.well-known/jwks.json'
    for name in 'red', 'blue':
        azure.put(f'{name}-password', f'canary-{name}')
        azure.only[f'{name}-password'] = f'app-{name}'
        azure.federated[f'app-{name}'] = keys, f'global:default:{name}:g:t:azure_keyvault'
    own = r'''
      identity {
        name = "azure_keyvault"
        aud  = ["api://AzureADTokenExchange"]
        ttl  = "1h"
      }
      meta {
        azure_keyvault_role = "app-%s"
      }
      secret "s" {
        provider = "azure_keyvault"
        path     = "%s-password"
      }
      env {
        PW = "${secret.s.value}"
      }
      template {
        destination = "local/pw"
        data        = "{{ with secret \"azure_keyvault:%s-password\" }}{{ .Data.value }}{{ end }}"
      }'''
    for name in 'red', 'blue':
        job_submit(agent, name, 'echo $PW $(cat local/pw)', own % (name, name, name))
    for name in 'red', 'blue':
        agent.wait_for_alloc(name, 'complete')
        fail_unless(task_output(agent, name) == f'canary-{name} canary-{name}\n', f'the task of {name} printed {task_output(agent, name)!r}')
    job_submit(agent, 'green', 'true', own % ('red', 'red', 'red'))
    wait_for_event(agent, 'green', 'AADSTS')  # Another job cannot use that application.
    job_submit(agent, 'agent', 'true', READ.replace('db-password', 'red-password'))
    wait_for_event(agent, 'agent', 'not authorized')  # The identity of the agent cannot read the secret.
    agent.close()


@pytest.mark.quick
def test_what_it_reads():
    """Templates read versions, members of JSON, long lists, and certificates in both formats. They are updated after a change, and
    the plugin repeats requests that Azure throttles."""
    azure = Azure()
    azure.put('db', '{"user": "app", "password": "one"}', 'application/json')
    azure.put('plain', 'old')
    azure.put('plain', 'new')
    for i in range(60):
        azure.put(f'many-{i}', 'x')
    folder = pathlib.Path(azure._dir.name)
    key, cert = (folder / 'key.pem').read_text(), (folder / 'cert.pem').read_text()
    azure.put('web', key + cert, 'application/x-pem-file')
    p12 = subprocess.run(['openssl', 'pkcs12', '-export', '-in', folder / 'cert.pem', '-inkey', folder / 'key.pem',
                          '-passout', 'pass:'], check=True, capture_output=True).stdout
    azure.put('pfx', base64.b64encode(p12).decode(), 'application/x-pkcs12')
    azure.faults = [429, 503]
    agent = agent_start(azure, f'metadata_host = "http://127.0.0.1:{azure.http}"')
    job_submit(agent, 'reads', "trap 'tail -n 1 local/out' HUP; cat local/out; while :; do sleep 0.1; done", r'''
      template {
        destination   = "local/out"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        splay         = "0s"
        data          = <<EOT
{{ with secret "azure_keyvault:plain" }}{{ .Data.value }}{{ end }} {{ len (secrets "azure_keyvault:") }}
{{ with secret "azure_keyvault:plain/00000000000000000000000000000001" }}{{ .Data.value }}{{ end }}
{{ range $c := parseJSON "[\"web\", \"pfx\"]" }}{{ with secret (printf "azure_keyvault:certificates/%s" $c) }}{{ .Data.certificate | len }} {{ .Data.private_key | len }}
{{ end }}{{ end }}{{ with secret "azure_keyvault:db" }}{{ .Data.user }} {{ .Data.password }}{{ end }}
EOT
      }''', 'service')
    agent.wait_for_alloc('reads')
    size = f'{len(cert)} {len(key)}\n'
    first = f'new 64\nold\n{size}{size}app one\n'
    agent.until(lambda: task_output(agent, 'reads').endswith('app one\n'), 'the last line of the template')
    fail_unless(task_output(agent, 'reads') == first, f'the task printed {task_output(agent, "reads")!r}, not {first!r}')
    azure.put('db', '{"user": "app", "password": "two"}', 'application/json')
    agent.until(lambda: task_output(agent, 'reads') == first + 'app two\n', 'the new password, once')
    agent.close()


def test_unreadable_certificate_is_not_rendered():
    azure = Azure()
    folder = pathlib.Path(azure._dir.name)
    locked = subprocess.check_output(['openssl', 'pkcs12', '-export', '-in', folder / 'cert.pem', '-inkey', folder / 'key.pem', '-passout', 'pass:x'])
    azure.put('web', base64.b64encode(locked).decode(), 'application/x-pkcs12')
    agent = agent_start(azure, f'metadata_host = "http://127.0.0.1:{azure.http}"')
    job_submit(agent, 'read', 'cat local/out', '''template {
      destination = "local/out"
      data        = "{{ with secret `azure_keyvault:certificates/web` }}{{ .Data.certificate }}{{ end }}"
    }''')
    agent.until(lambda: any('/secrets/web' in path for _, path in azure.log), 'the first request')
    agent.until(lambda: 'cannot be decoded' in agent.log.read_text() or agent.allocs('read')[0]['ClientStatus'] == 'complete', 'its result')
    certificate = (folder / 'cert.pem').read_text()
    azure.put('web', certificate, 'application/x-pem-file')
    agent.wait_for_alloc('read', 'complete')
    assert agent.until(lambda: task_output(agent, 'read'), 'the output') == certificate


def test_throttled_vault_fails_no_task():
    """The job allows no restart."""
    azure = Azure()
    azure.put('db-password', 'late')
    azure.buckets['GET'].is_exhausted = True
    agent = agent_start(azure, f'metadata_host = "http://127.0.0.1:{azure.http}"')
    job_submit(agent, 'read', 'echo $PW', READ)
    agent.until(lambda: azure.buckets['GET'].refused, 'a throttled request')
    azure.buckets['GET'].is_exhausted = False
    agent.wait_for_alloc('read', 'complete')
    assert len(agent.allocs('read')) == 1 and task_output(agent, 'read') == 'late\n'


@pytest.mark.full
def test_real_peers():
    """Microsoft's client can use the Key Vault of these tests."""
    azure = Azure()
    python = pip_install('azure-keyvault-secrets', 'azure-identity')
    code = f'''
import socket
resolve = socket.getaddrinfo  # The C library does not resolve names below localhost.
socket.getaddrinfo = lambda host, *a, **k: resolve("127.0.0.1" if host.endswith(".localhost") else host, *a, **k)
from azure.identity import ManagedIdentityCredential
from azure.keyvault.secrets import SecretClient
c = SecretClient("{azure.vault}", ManagedIdentityCredential(), verify_challenge_resource=False)  # it has a port
c.set_secret("from-sdk", "x")
c.set_secret("from-sdk", "y")
assert c.get_secret("from-sdk").value == "y"
assert [s.name for s in c.list_properties_of_secrets(max_page_size=1)] == ["from-sdk"]
'''
    subprocess.run([python, '-c', code], check=True, env=dict(
        os.environ, AZURE_POD_IDENTITY_AUTHORITY_HOST=f'http://127.0.0.1:{azure.http}', REQUESTS_CA_BUNDLE=azure.ca,
        SSL_CERT_FILE=azure.ca))


def test_list_is_complete_or_fails():
    """A vault adds its default port to the links between pages. A link to another host must not end the list silently."""
    azure = Azure(port=443)
    for number in range(60):
        azure.put(f's{number}', 'x')
    agent = agent_start(azure, f'metadata_host = "http://127.0.0.1:{azure.http}"')
    template = '''template {
      destination = "local/count"
      data        = <<EOT
{{ len (secrets "azure_keyvault:") }} {{ with secret "azure_keyvault:s1" }}{{ .Data.value }}{{ end }}
EOT
    }'''
    job_submit(agent, 'complete', 'cat local/count', template)
    agent.until(lambda: task_output(agent, 'complete') == '60 x\n', 'all names')
    azure.link_host = 'other.vault.localhost'
    job_submit(agent, 'cut', 'cat local/count', template)
    wait_for_event(agent, 'cut', 'continues on another host')
    specification_check(azure)


@pytest.mark.full
def test_expensive_certificates_are_refused():
    """The author of a secret must not choose how long the plugin of all jobs computes."""
    azure = Azure()

    def openssl(arguments):
        return subprocess.check_output(['openssl', *arguments.split()], cwd=azure._dir.name)

    openssl('dsaparam -out parameters 1024')
    openssl('req -x509 -newkey dsa:parameters -nodes -subj /CN=dsa -keyout dsa -out dsa')
    azure.put('dsa-pem', (openssl('pkey -in dsa') + openssl('x509 -in dsa')).decode(), 'application/x-pem-file')
    own = '-in cert.pem -inkey key.pem'
    files = {'dsa': '-in dsa', 'mac': f'{own} -iter 2000001 -noiter', 'key': f'{own} -iter 2000001 -nomaciter -certpbe NONE',
             'safe': f'{own} -iter 2000001 -nomaciter -keypbe NONE -certpbe PBE-SHA1-3DES'}
    for name, options in files.items():
        azure.put(name, base64.b64encode(openssl(f'pkcs12 -export -passout pass: {options}')).decode(), 'application/x-pkcs12')
    agent = agent_start(azure, f'metadata_host = "http://127.0.0.1:{azure.http}"')
    for name in azure.secrets:
        job_submit(agent, name, 'true', 'template {\n destination = "local/out"\n data = "{{ secret `azure_keyvault:certificates/%s` }}"\n}' % name)
    for name in azure.secrets:
        agent.until(lambda: f'certificates/{name} cannot be decoded' in agent.log.read_text(), f'the refusal of {name}')


def test_chain_begins_with_the_leaf():
    """Key Vault keeps the order of an imported chain, and its own PKCS #12 files begin with the root. Servers need the leaf first."""
    azure = Azure()
    folder = pathlib.Path(azure._dir.name)

    def openssl(arguments):
        return subprocess.check_output(['openssl', *arguments.split()], cwd=folder)

    def files_read(names):
        return ''.join((folder / name).read_text() for name in names.split())

    for name, issuer in ('root', ''), ('middle', '-CA root -CAkey root.key'), ('leaf', '-CA middle -CAkey middle.key'):
        openssl(f'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout {name}.key -out {name} {issuer}')
    (folder / 'all').write_text(files_read('leaf.key root middle leaf'))
    azure.put('pem', files_read('all'), 'application/x-pem-file')
    azure.put('mixed', files_read('middle root leaf'), 'application/x-pem-file')
    for name, option in ('pfx', ''), ('legacy', '-keypbe PBE-SHA1-3DES -certpbe PBE-SHA1-3DES -nomaciter'), ('keyless', '-nokeys'):
        azure.put(name, base64.b64encode(openssl(f'pkcs12 -export -in all -passout pass: {option}')).decode(), 'application/x-pkcs12')
    agent = agent_start(azure, f'metadata_host = "http://127.0.0.1:{azure.http}"')
    data = ''.join('{{ with secret `azure_keyvault:certificates/%s` }}{{ .Data.certificate }}{{ end }}' % name for name in azure.secrets)
    job_submit(agent, 'read', 'cat local/out', 'template {\n destination = "local/out"\n data = "%send"\n}' % data)
    agent.until(lambda: task_output(agent, 'read').endswith('end'), 'the output')
    assert task_output(agent, 'read') == files_read('leaf middle root') * 5 + 'end'


def test_member_metadata_is_kept():
    azure = Azure()
    azure.put('saml', '{"metadata": "mine"}', 'application/json')
    agent = agent_start(azure, f'metadata_host = "http://127.0.0.1:{azure.http}"')
    job_submit(agent, 'read', 'cat local/out', '''template {
      destination = "local/out"
      data        = "{{ with secret `azure_keyvault:saml` }}{{ .Data.metadata }}{{ end }}"
    }''')
    assert agent.until(lambda: task_output(agent, 'read'), 'the output') == 'mine'
