# SPDX-License-Identifier: Apache-2.0
"""Jobs with a vault block and a real Vault."""
import http.server
import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import tempfile
import textwrap
import time

import pytest

from lib import ROOT, Agent, Failure, Unavailable, conda_install, fail_unless, files_read, free_ports, wait_until
from lib.script_jobs import web_server
from lib.vault import Door, Vault

POLICY = '''
path "secret/*" { capabilities = ["read", "list"] }
path "kv1/*"    { capabilities = ["read", "list"] }
path "pki/*"    { capabilities = ["read", "update"] }
'''

JOB = '''
job "%(name)s" {
  type = "service"
  group "g" {
    restart {
      attempts = 3
      interval = "10m"
      delay    = "0s"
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


# Prints the password, and prints it again after each SIGHUP.
PRINT_PASSWORD = "trap 'cat local/pw' HUP; cat local/pw; while :; do sleep 0.1; done"


def start_vault_and_agent(period='30s', refresh='5m'):
    """Starts a Vault and an agent that are configured for each other. `period` is the lifetime of tokens without renewal,
    `refresh` the interval in which values without a lease are read again."""
    vault = Vault().start()
    vault.door = Door(vault.port)
    agent = Agent(config=f'''
client {{
  template {{
    vault_default_lease_duration = "{refresh}"
    wait {{
      min = "0s"
      max = "0s"
    }}
  }}
}}
vault {{
  enabled          = true
  address          = "{vault.door.addr}"
  create_from_role = "nomad-workloads"
  default_identity {{
    aud = ["vault.io"]
    ttl = "1h"
  }}
}}
''').start()
    vault.trust_agent(agent, POLICY, period)
    vault.call('PUT', 'secret/data/db', {'data': {'user': 'app', 'password': 'canary-one'}})
    return vault, agent


def job_submit(agent, name, script, blocks):
    """Submits a job, waits until its task runs, and returns the ID of the allocation."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': name, 'script': script, 'blocks': blocks}))
    return agent.wait_for_alloc(name)['ID']


def task_output(agent, alloc):
    return agent.get(f'/v1/client/fs/logs/{alloc}?task=t&type=stdout&plain=true')


def task_events(agent, alloc):
    """Returns the messages of the task's events that the servers have. The node reports an event up to a second late."""
    return [e['DisplayMessage'] for e in agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Events']]


def wait_for_event(agent, job, *texts):
    """Waits until the task of a job has an event that contains all these texts."""
    agent.until(lambda: any(all(t in e for t in texts) for e in task_events(agent, agent.allocs(job)[0]['ID'])),
                f'an event of {job} with {" and ".join(texts)}')


def task_token(agent, alloc):
    return (agent.data / 'alloc' / alloc / 't' / 'secrets' / 'vault_token').read_text()


def test_tasks_read_secrets():
    """Tasks get their token as file and variable, and read secrets and certificates with secret blocks and templates."""
    vault, agent = start_vault_and_agent()
    vault.call('PUT', 'sys/mounts/kv1', {'type': 'kv', 'options': {'version': '1'}})
    vault.call('PUT', 'kv1/db', {'password': 'canary-old'})
    vault.call('PUT', 'sys/mounts/pki', {'type': 'pki'})
    vault.call('PUT', 'pki/root/generate/internal', {'common_name': 'test', 'ttl': '24h'})
    vault.call('PUT', 'pki/roles/web', {'allow_any_name': True, 'max_ttl': '1h'})
    alloc = job_submit(agent, 'reads', 'cat local/out; echo $A $B; test \\"$VAULT_TOKEN\\" = '
                   '\\"$(cat $NOMAD_SECRETS_DIR/vault_token)\\" && echo same; exec sleep 600', '''
      vault {}
      secret "new" {
        provider = "vault"
        path     = "secret/db"
        config {
          engine = "kv_v2"
        }
      }
      secret "old" {
        provider = "vault"
        path     = "kv1/db"
      }
      env {
        A = "${secret.new.password}"
        B = "${secret.old.password}"
      }
      template {
        destination = "local/out"
        data        = <<EOT
{{ with secret "secret/data/db" }}{{ .Data.data.password }} {{ .Data.metadata.version }}{{ end }}
{{ with secret "secret/db" }}{{ .Data.data.user }}{{ end }} {{ with secret "kv1/db" }}{{ .Data.password }}{{ end }}
{{ range secrets "secret/" }}[{{ . }}]{{ end }}
{{ with pkiCert "pki/issue/web" "common_name=a.example" "ttl=10m" }}{{ .Cert | len | lt 500 }} {{ .Key | len | lt 500 }}{{ end }}
EOT
      }''')
    agent.until(lambda: 'same' in task_output(agent, alloc), 'the task has its token')
    output = task_output(agent, alloc)
    fail_unless(output == 'canary-one 1\napp canary-old\n[db]\ntrue true\ncanary-one canary-old\nsame\n', f'the task printed {output!r}')
    token = task_token(agent, alloc)
    fail_unless(vault.token_is_valid(token), 'the token of the task is invalid')
    task = agent.data / 'alloc' / alloc / 't'
    for file, content in files_read(agent.dir, agent.data):
        for text in 'canary-one', 'canary-old', token:
            fail_unless(text.encode() not in content or file.name == 't.stdout.0' or
                        file.parent in (task / 'secrets', task / 'private', task / 'local'), f'{text} is in {file}')
    for what in 'allocations?resources=true', f'allocation/{alloc}', 'job/reads', 'nodes', 'agent/self':
        fail_unless('canary' not in str(agent.get(f'/v1/{what}')), f'a secret is in {what}')
    agent.call('DELETE', '/v1/job/reads')
    agent.until(lambda: not vault.token_is_valid(token), 'the token of a stopped task is revoked')
    log = agent.log.read_text()
    fail_unless('canary' not in log and token not in log, 'a secret is in the log of the agent')
    agent.close()


def test_setup_grants_secrets():
    """After 'nomad setup vault', a task can read the secret that is named after its job, and the secrets below it."""
    vault, agent = start_vault_and_agent()
    agent.cli('setup', 'vault', '-y', f'-jwks-url={agent.addr}/.well-known/jwks.json', f'-jwks-ca-file={agent.etc}/tls/ca.pem',
              VAULT_ADDR=vault.addr, VAULT_TOKEN='root')
    for path in 'own', 'own/more':
        vault.call('PUT', f'secret/data/default/{path}', {'data': {'x': path}})
    alloc = job_submit(agent, 'own', 'cat local/out; exec sleep 600', '''
      vault {}
      template {
        destination = "local/out"
        data        = <<EOT
{{ with secret "secret/data/default/own" }}{{ .Data.data.x }}{{ end }} {{ with secret "secret/data/default/own/more" }}{{ .Data.data.x }}{{ end }}
EOT
      }''')
    agent.until(lambda: task_output(agent, alloc) == 'own own/more\n', 'the task reads both secrets')

    # A second run keeps the changes of the operator.
    paths = 'sys/policies/acl/nomad-workloads', 'auth/jwt-nomad/role/nomad-workloads', 'auth/jwt-nomad/config'
    vault.call('PUT', paths[0], {'policy': 'path "secret/data/shared" { capabilities = ["read"] }'})
    vault.call('POST', paths[1], {'role_type': 'jwt', 'token_period': '5m'})
    before = [vault.call('GET', path)['data'] for path in paths]
    for options in [f'-jwks-url={agent.addr}/.well-known/jwks.json', f'-jwks-ca-file={agent.etc}/tls/ca.pem'], []:
        agent.cli('setup', 'vault', '-y', *options, VAULT_ADDR=vault.addr, VAULT_TOKEN='root')
        assert [vault.call('GET', path)['data'] for path in paths] == before
    for claim in '/sub', '/nomad_job_id':
        vault.call('POST', paths[1], {'role_type': 'jwt', 'user_claim': claim})
        output = agent.cli('setup', 'vault', '-y', VAULT_ADDR=vault.addr,
                           VAULT_TOKEN='root')
        assert ('Warning' in output) == (claim != '/sub')
    agent.close()


@pytest.mark.parametrize('source', ['command', 'guide'])
def test_namespaces_share_no_secrets(source):
    """Two namespaces have a job with the same ID. Neither login changes the rights of the other."""
    vault, agent = start_vault_and_agent()
    vault.call('DELETE', 'sys/auth/jwt-nomad')
    env = {'VAULT_ADDR': vault.addr, 'VAULT_TOKEN': 'root'}
    authority = f'{agent.etc}/tls/ca.pem'
    if source == 'command':
        agent.cli('setup', 'vault', '-y', f'-jwks-url={agent.addr}/.well-known/jwks.json',
                  f'-jwks-ca-file={authority}', **env)
    else:
        page = (ROOT / 'docs/guide/jobs/secrets.md').read_text()
        script = textwrap.dedent(re.search(r' +vault auth enable.*?\n\n', page, re.S)[0])
        script = script.replace('https://nomad.example:4646', agent.addr)
        script = script.replace('/etc/nomad/tls/ca.pem', authority)
        env['PATH'] = f'{conda_install("vault=2.0")}:{os.environ["PATH"]}'
        subprocess.run(['sh', '-ec', script], env=env | {'HOME': agent.dir}, check=True)
    agent.cli('namespace', 'apply', 'other')
    job = agent.job_file(JOB % {'name': 'web', 'blocks': 'vault {}',
                                'script': 'echo $VAULT_TOKEN; exec sleep 600'})
    tokens = {}
    for name in 'other', 'default':
        vault.call('PUT', f'secret/data/{name}/web/db', {'data': {'password': name}})
        agent.cli('job', 'run', '-detach', '-namespace', name, job)
        tokens[name] = agent.until(
            lambda n=name: agent.cli('alloc', 'logs', '-namespace', n, '-job', 'web').strip(),
            f'the token in the namespace {name}')
    for own, foreign in ('other', 'default'), ('default', 'other'):
        for method, kind, path in ('GET', 'data', 'web/db'), ('LIST', 'metadata', 'web/'):
            with pytest.raises(Failure, match='403'):
                vault.call(method, f'secret/{kind}/{foreign}/{path}', token=tokens[own])
            if method == 'GET' or source == 'command':
                vault.call(method, f'secret/{kind}/{own}/{path}', token=tokens[own])
    agent.close()


def test_token_is_renewed():
    """The agent renews the token of a task, also after a restart. The task is not affected."""
    vault, agent = start_vault_and_agent()
    alloc = job_submit(agent, 'long', 'echo start; exec sleep 600', 'vault {}')
    token = task_token(agent, alloc)
    expiry = vault.token_expiry(token)
    agent.until(lambda: vault.token_expiry(token) != expiry, 'the token is renewed')
    agent.stop()
    agent.start()
    expiry = vault.token_expiry(token)
    agent.until(lambda: vault.token_expiry(token) != expiry, 'the token is renewed after a restart of the agent')
    fail_unless(task_token(agent, alloc) == token and task_output(agent, alloc) == 'start\n', 'the task got another token')
    agent.close()


@pytest.mark.full
def test_another_token():
    """A revoked token is replaced once. The task restarts, gets a signal, or neither, as its job says."""
    vault, agent = start_vault_and_agent()
    script = "trap 'echo hup' HUP; echo start; while :; do sleep 0.1; done"
    alloc = {m: job_submit(agent, m, script, 'vault {\n change_mode = "%s"\n %s\n }' % (
        m, 'change_signal = "SIGHUP"' if m == 'signal' else '')) for m in ('restart', 'signal', 'noop')}
    for a in alloc.values():
        agent.wait_for_log(a, 'start')  # The task handles the signal from now on.
        vault.call('PUT', 'auth/token/revoke', {'token': task_token(agent, a)})
    agent.until(lambda: all(vault.token_is_valid(task_token(agent, a)) for a in alloc.values()), 'new tokens')
    agent.until(lambda: task_output(agent, alloc['restart']) == 'start\nstart\n', 'a restart')
    agent.until(lambda: task_output(agent, alloc['signal']) == 'start\nhup\n', 'a signal')
    wait_for_event(agent, 'restart', 'new Vault token acquired')
    for a in alloc.values():
        expiry = vault.token_expiry(task_token(agent, a))
        agent.until(lambda a=a, e=expiry: vault.token_expiry(task_token(agent, a)) != e, 'the new token is renewed')
    output = [task_output(agent, alloc[m]) for m in ('restart', 'signal', 'noop')]
    fail_unless(output == ['start\nstart\n', 'start\nhup\n', 'start\n'], f'a renewal had an effect on a task: {output}')
    agent.close()


def test_changed_password_arrives_once():
    """A changed password reaches the task once. A lease that expires is replaced, and revoked after the end of the task."""
    vault, agent = start_vault_and_agent(refresh='1s')
    vault.call('PUT', 'sys/mounts/ssh', {'type': 'ssh', 'config': {'default_lease_ttl': '6s'}})
    vault.call('PUT', 'ssh/roles/otp', {'key_type': 'otp', 'default_user': 'app', 'cidr_list': '127.0.0.0/8'})
    vault.call('PUT', 'sys/policies/acl/workloads', {'policy': POLICY + 'path "ssh/*" { capabilities = ["update"] }'})
    alloc = job_submit(agent, 'turn', PRINT_PASSWORD, r'''
      vault {}
      template {
        destination   = "local/pw"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        splay         = "0s"
        data          = "{{ with secret \"secret/db\" }}{{ .Data.data.password }}{{ end }}\n"
      }
      template {
        destination = "local/otp"
        change_mode = "noop"
        data        = "{{ with secret \"ssh/creds/otp\" \"ip=127.0.0.1\" }}{{ .LeaseID }}{{ end }}"
      }''')

    def lease_exists(lease):
        try:
            return bool(vault.call('PUT', 'sys/leases/lookup', {'lease_id': lease}))
        except Failure:
            return False
    file = agent.data / 'alloc' / alloc / 't' / 'local' / 'otp'
    first = file.read_text()
    fail_unless(first.startswith('ssh/creds/otp/'), f'the file does not contain a lease: {first!r}')
    agent.wait_for_log(alloc, 'canary-one')
    vault.call('PUT', 'secret/data/db', {'data': {'password': 'canary-two'}})
    agent.until(lambda: task_output(agent, alloc) == 'canary-one\ncanary-two\n', 'the new password')
    agent.until(lambda: file.read_text() != first, 'another one-time password')
    second = file.read_text()
    agent.call('DELETE', '/v1/job/turn')
    agent.until(lambda: not lease_exists(first) and not lease_exists(second), 'the leases of a stopped task are revoked')
    fail_unless(task_output(agent, alloc) == 'canary-one\ncanary-two\n', 'the task got more than one signal')
    agent.close()


def test_lease_survives_restart():
    """After a restart of the agent, a task keeps a password with a lease, and is not affected."""
    vault, agent = start_vault_and_agent()
    vault.call('PUT', 'sys/mounts/ssh', {'type': 'ssh', 'config': {'default_lease_ttl': '1h'}})
    vault.call('PUT', 'ssh/roles/otp', {'key_type': 'otp', 'default_user': 'app', 'cidr_list': '127.0.0.0/8'})
    vault.call('PUT', 'sys/policies/acl/workloads', {'policy': POLICY + 'path "ssh/*" { capabilities = ["update"] }'})
    alloc = job_submit(agent, 'otp', 'echo start; exec sleep 600', r'''
      vault {}
      template {
        destination = "local/otp"
        data        = "{{ with secret \"ssh/creds/otp\" \"ip=127.0.0.1\" }}{{ .Data.key }} {{ .LeaseID }}{{ end }}"
      }''')
    file = agent.data / 'alloc' / alloc / 't' / 'local' / 'otp'
    first = file.read_text()
    agent.wait_for_log(alloc, 'start')
    agent.kill()
    agent.start()
    agent.until(lambda: 'a running task was recovered' in agent.log.read_text(), 'the task is found again')
    time.sleep(3)  # time for a request that must not be sent
    fail_unless(file.read_text() == first and task_output(agent, alloc) == 'start\n', 'the task got another password after a restart')
    leases = vault.call('GET', 'sys/leases/lookup/ssh/creds/otp?list=true')['data']['keys']
    fail_unless(len(leases) == 1, f'{len(leases)} leases for one task')
    agent.close()


def test_tokens_expire_while_the_agent_is_stopped():
    """Leases end with their token. A task whose token is meant to expire is not affected."""
    vault, agent = start_vault_and_agent(period='8s')
    vault.call('PUT', 'sys/mounts/ssh', {'type': 'ssh', 'config': {'default_lease_ttl': '1h'}})
    vault.call('PUT', 'ssh/roles/otp', {'key_type': 'otp', 'default_user': 'app', 'cidr_list': '127.0.0.0/8'})
    vault.call('PUT', 'sys/policies/acl/workloads', {'policy': POLICY + 'path "ssh/*" { capabilities = ["update"] }'})
    script = 'cat local/otp; exec sleep 600'
    template = '''
      template {
        destination = "local/otp"
        splay       = "0s"
        data        = "{{ with secret `ssh/creds/otp` `ip=127.0.0.1` }}{{ .LeaseID }}{{ end }}\\n"
      }'''
    running = job_submit(agent, 'running', script, 'vault {}' + template)
    once = job_submit(agent, 'once', script, 'vault { allow_token_expiration = true }' + template)
    waits = job_submit(agent, 'waits', script, 'vault {}\nrestart { delay = "6s" }' + template)
    for alloc in running, once, waits:
        agent.wait_for_log(alloc, 'ssh/creds')
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', waits)
    agent.until(lambda: 'type=Restarting' in agent.log.read_text(), 'the delay before the restart')
    agent.stop()
    tokens = {alloc: task_token(agent, alloc) for alloc in (running, once, waits)}
    wait_until(lambda: not any(map(vault.token_is_valid, tokens.values())), 'the tokens expire')
    agent.start()
    for name, alloc in ('running', running), ('waits', waits):
        agent.until(lambda a=alloc: len(set(task_output(agent, a).split())) > 1, f'a start of "{name}" with a new lease')
    assert (task_token(agent, once), len(task_output(agent, once).split())) == (tokens[once], 1)
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', once)
    agent.until(lambda: len(set(task_output(agent, once).split())) > 1, 'a start of "once" with a new token and lease')
    agent.close()


def test_token_of_waiting_task_is_revoked():
    """The agent restarts while the task waits for its own restart."""
    vault, agent = start_vault_and_agent(period='1h')
    alloc = job_submit(agent, 'waits', 'exec sleep 600', 'vault {}\nrestart { delay = "3m" }')
    token = task_token(agent, alloc)
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', alloc)
    wait_for_event(agent, 'waits', 'restarting in')
    agent.stop()
    agent.start().cli('job', 'stop', '-detach', 'waits')
    agent.until(lambda: not vault.token_is_valid(token), 'the token is revoked')
    agent.close()


@pytest.mark.full
def test_token_is_revoked_if_the_task_ends_at_the_start_of_the_agent():
    """The shutdown_delay ends while no agent runs. The next one ends the waiting task before it has read the saved token."""
    vault, agent = start_vault_and_agent(period='1h')
    job = JOB % {'name': 'waits', 'script': 'exec sleep 600', 'blocks': 'vault {}\nrestart { delay = "3m" }'}
    job = job.replace('task "t"', 'shutdown_delay = "4s"\nservice {\n name = "s"\n provider = "nomad"\n}\ntask "t"')
    agent.cli('job', 'run', '-detach', agent.job_file(job))
    alloc = agent.wait_for_alloc('waits')['ID']
    token = task_token(agent, alloc)
    agent.cli('alloc', 'signal', '-s', 'SIGKILL', alloc)
    wait_for_event(agent, 'waits', 'restarting in')
    agent.until(lambda: agent.get('/v1/service/s'), 'the service')
    agent.cli('job', 'stop', '-detach', 'waits')
    agent.until(lambda: not agent.get('/v1/service/s'), 'the beginning of the delay')
    agent.stop()
    time.sleep(4)  # the delay
    agent.start().until(lambda: not vault.token_is_valid(token), 'the token is revoked')
    agent.close()


def test_vault_is_unreachable():
    """While Vault is unreachable, a task keeps its values, even if its token expires. It gets another token and the newest
    values when Vault answers again."""
    vault, agent = start_vault_and_agent(period='8s', refresh='1s')
    alloc = job_submit(agent, 'on', PRINT_PASSWORD, r'''
      vault {
        change_mode = "noop"
      }
      template {
        destination   = "local/pw"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        splay         = "0s"
        data          = "{{ with secret \"secret/db\" }}{{ .Data.data.password }}{{ end }}\n"
      }''')
    agent.wait_for_log(alloc, 'canary-one')
    old = task_token(agent, alloc)
    vault.door.close()
    vault.call('PUT', 'secret/data/db', {'data': {'password': 'canary-two'}})
    agent.until(lambda: not vault.token_is_valid(old), 'the token expires, because nobody renews it')
    wait_for_event(agent, 'on', 'does not respond')
    fail_unless(task_output(agent, alloc) == 'canary-one\n' and agent.allocs('on', 'running'), 'the task was affected')
    events = [e for e in task_events(agent, alloc) if 'does not respond' in e]
    fail_unless(len(events) == 1, f'one failure is reported with several events: {events}')
    vault.door.open()
    agent.until(lambda: vault.token_is_valid(task_token(agent, alloc)), 'another token')
    agent.until(lambda: task_output(agent, alloc) == 'canary-one\ncanary-two\n', 'the new password, once')
    agent.close()


def plugin_find_worker(agent, name):
    """Returns the ID of the process that runs a plugin."""
    for pid in agent.plugin_workers(name):
        return pid
    raise Failure(f'no process runs the plugin {name}')


@pytest.mark.full
def test_passwords_during_failures():
    """Passwords change while the agent, the plugin or Vault fails and returns. Each one reaches the task once, in order."""
    vault, agent = start_vault_and_agent(refresh='1s')
    expected = {'signal': 'canary-one\n', 'restart': 'canary-one\n'}
    alloc = {mode: job_submit(agent, mode, PRINT_PASSWORD, r'''
      vault {
        change_mode = "noop"
      }
      template {
        destination   = "local/pw"
        change_mode   = "%s"
        change_signal = "SIGHUP"
        splay         = "0s"
        data          = "{{ with secret \"secret/db\" }}{{ .Data.data.password }}{{ end }}\n"
      }''' % mode) for mode in expected}
    for alloc_id in alloc.values():
        agent.wait_for_log(alloc_id, 'canary-one')

    def kill_agent():
        agent.kill()
        agent.start()

    def kill_plugin():
        os.kill(agent.until(lambda: plugin_find_worker(agent, 'vault'), 'a process of the plugin'), signal.SIGKILL)

    def interrupt_vault():
        vault.door.close()
        time.sleep(2)
        vault.door.open()

    for n in range(9):
        vault.call('PUT', 'secret/data/db', {'data': {'password': f'canary-{n}'}})
        time.sleep(n * 0.17)  # The agent reads it within a second. The failure comes before, during or after that.
        (kill_agent, kill_plugin, interrupt_vault)[n % 3]()
        for mode in expected:
            expected[mode] += f'canary-{n}\n'
            agent.until(lambda m=mode: task_output(agent, alloc[m]).endswith(f'canary-{n}\n'), f'{mode}: password {n}')
    time.sleep(2)  # time for signals and restarts that must not happen
    for mode, a in alloc.items():
        output = task_output(agent, a)
        if mode == 'signal':  # An agent that is killed after a signal, and before it has saved this, sends the signal again.
            for n in range(0, 9, 3):
                output = output.replace(f'canary-{n}\n' * 2, f'canary-{n}\n', 1)
        fail_unless(output == expected[mode], f'{mode}: the task got {task_output(agent, a).split()}')
    agent.close()


def test_vault_rejects_login():
    """A task fails with Vault's message if its role does not exist, and waits while Vault does not answer."""
    vault, agent = start_vault_and_agent()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {
        'name': 'nobody', 'script': 'true', 'blocks': 'vault {\n role = "nosuch"\n }'}))
    agent.wait_for_alloc('nobody', 'failed')
    wait_for_event(agent, 'nobody', 'vault: failed to derive Vault token for identity vault_default: failed to login with JWT: ',
                   'role "nosuch" could not be found')
    agent.call('DELETE', '/v1/job/nobody')
    for name, block, path, why in ('denied', 'vault {}', 'sys/auth', 'permission denied'), \
            ('none', '', 'secret/db', 'the task has no vault block'):
        agent.cli('job', 'run', '-detach', agent.job_file(JOB % {
            'name': name, 'script': 'true', 'blocks': f'''{block}
      template {{
        destination = "local/x"
        data        = "{{{{ with secret (print \\"{path}\\") }}}}x{{{{ end }}}}"
      }}'''}))
        wait_for_event(agent, name, f'Missing: vault.read({path}) ({why})')
        agent.call('DELETE', f'/v1/job/{name}')
    vault.door.close()
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % {
        'name': 'waits', 'script': 'sleep 600', 'blocks': 'vault {}'}))
    wait_for_event(agent, 'waits', 'The secret store does not respond')
    agent.stop()  # The task also waits after a restart of the agent.
    agent.start()
    vault.door.open()
    alloc = agent.wait_for_alloc('waits')['ID']
    fail_unless(len(agent.allocs('waits')) == 1, 'a waiting task was replaced after a restart of the agent: '
                f'{[task_events(agent, a["ID"]) for a in agent.allocs("waits")]}')
    token = task_token(agent, alloc)
    agent.cli('alloc', 'stop', '-detach', alloc)
    agent.until(lambda: not vault.token_is_valid(token), 'the token of a stopped allocation is revoked')
    agent.close()


class Postgres:
    """A PostgreSQL server with its own data, from the Debian package postgresql."""

    def __init__(self):
        self.bin = next(pathlib.Path('/usr/lib/postgresql').glob('*/bin'), None)
        if not self.bin:
            raise Unavailable('PostgreSQL is missing: install the package postgresql')
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix='nomad-e2e-pg-'))
        self.port, = free_ports(1)
        shutil.chown(self.dir, 'postgres')
        self._run_program('initdb', '-D', f'{self.dir}/data', '-A', 'trust', '-U', 'root')
        self._run_program('pg_ctl', '-D', f'{self.dir}/data', '-w', '-l', f'{self.dir}/log', '-o',
                          f'-p {self.port} -k {self.dir} -h 127.0.0.1 -F', 'start')

    def _run_program(self, program_, *args):
        return subprocess.run(['setpriv', '--reuid=postgres', '--regid=postgres', '--clear-groups',
                               str(self.bin / program_), *args], check=True, stdout=subprocess.PIPE,
                              stderr=subprocess.DEVNULL, stdin=subprocess.DEVNULL, text=True, cwd='/').stdout

    def list_users(self):
        """Returns the names of the users that Vault has created."""
        return self._run_program('psql', '-h', str(self.dir), '-p', str(self.port), '-U', 'root', '-d', 'postgres', '-Atc',
                                 "select usename from pg_user where usename like 'v-%' order by 1").split()


def with_database(ttl, longest):
    """Starts a Vault that creates users of a database. They expire after `ttl`, and after `longest` if they are renewed."""
    vault, agent = start_vault_and_agent(period='1m')
    db = Postgres()
    vault.call('PUT', 'sys/policies/acl/workloads', {'policy': POLICY + '''
path "database/*"        { capabilities = ["read"] }
path "sys/leases/revoke" { capabilities = ["update"] }'''})
    vault.call('PUT', 'sys/mounts/database', {'type': 'database'})
    vault.call('PUT', 'database/config/pg', {
        'plugin_name': 'postgresql-database-plugin', 'allowed_roles': 'api', 'username': 'root', 'password': 'x',
        'connection_url': f'postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{db.port}/postgres?sslmode=disable'})
    vault.call('PUT', 'database/roles/api', {
        'db_name': 'pg', 'default_ttl': ttl, 'max_ttl': longest,
        'creation_statements': "CREATE ROLE \"{{name}}\" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"})
    return vault, agent, db


@pytest.mark.full
@pytest.mark.timeout(700)
def test_replaced_password_is_revoked():
    """A replaced password is revoked long before it expires, even if the agent was killed meanwhile and Vault was
    unreachable. The task gets one signal."""
    vault, agent, db = with_database('120s', '185s')  # renewed after 80 s for 105 s, replaced 52 s later
    alloc = job_submit(agent, 'api', PRINT_PASSWORD.replace('/pw', '/user'), r'''
      vault {}
      template {
        destination   = "local/user"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        splay         = "0s"
        data          = "{{ with secret \"database/creds/api\" }}{{ .Data.username }}{{ end }}\n"
      }''')
    first = agent.until(lambda: task_output(agent, alloc), 'the user of the task').strip()
    began = time.monotonic()
    agent.until(lambda: len(task_output(agent, alloc).split()) == 2, 'another user', 170)
    fail_unless(first in db.list_users(), 'the first user was dropped while the task used it')
    agent.kill()
    agent.start()
    vault.door.close()
    agent.until(lambda: 'does not respond' in str(task_events(agent, alloc)) or time.monotonic() - began > 165, 'a while', 60)
    vault.door.open()
    agent.until(lambda: first not in db.list_users(), 'the first user is dropped', 30)
    fail_unless(time.monotonic() - began < 183, 'the first user was not revoked, but expired')
    fail_unless(task_output(agent, alloc).split() == [first, *db.list_users()],
                f'the task printed {task_output(agent, alloc)}, the database has {db.list_users()}')
    agent.close()


@pytest.mark.full
def test_database_users_of_tasks():
    """Each task gets its own database user. The user is renewed while Vault allows it, then replaced with one restart of the
    task, and dropped at the end of the task."""
    vault, agent, db = with_database('6s', '20s')
    alloc = job_submit(agent, 'api', 'echo $DB_USERNAME; exec sleep 600', r'''
      vault {
        policies = ["api-policy"]
      }
      template {
        destination = "secrets/db.env"
        env         = true
        splay       = "0s"
        data        = <<EOH
{{ with secret "database/creds/api" }}
DB_USERNAME={{ .Data.username }}
DB_PASSWORD={{ .Data.password }}
{{ end }}
EOH
      }''')
    agent.until(lambda: task_output(agent, alloc), 'the user of the task')
    first = task_output(agent, alloc).strip()
    fail_unless(db.list_users() == [first], f'the database has {db.list_users()}, the task has {first}')
    time.sleep(9)  # longer than the lease
    fail_unless(db.list_users() == [first] and task_output(agent, alloc).strip() == first, 'the lease was not renewed')
    agent.until(lambda: len(task_output(agent, alloc).split()) == 2, 'another user, before Vault drops the first')
    fail_unless(first in db.list_users(), 'the first user was dropped while the task used it')
    agent.until(lambda: first not in db.list_users(), 'the first user is dropped')
    agent.call('DELETE', '/v1/job/api')
    agent.until(lambda: not db.list_users(), 'no user is left')
    agent.close()


def test_poststop_task_reads_a_secret_after_a_failure():
    _, agent = start_vault_and_agent()
    job = JOB % {'name': 'last', 'script': 'cat local/pw', 'blocks': '''
      vault {}
      lifecycle { hook = "poststop" }
      template {
        destination = "local/pw"
        data        = "{{ with secret `secret/data/db` }}{{ .Data.data.password }}{{ end }}"
      }'''}
    failing = 'task "main" {\n driver = "raw_exec"\n config { command = "/bin/false" }\n}\n'
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace('task "t"', failing + 'task "t"')))
    alloc = agent.wait_for_alloc('last', 'failed')['ID']
    agent.until(lambda: task_output(agent, alloc) == 'canary-one', 'the secret in the output')


def test_another_plugin_serves_the_block():
    """The server has the block `vault`. The client has only the other plugin."""
    server = Agent(jobs=False, config='vault {\n  enabled = true\n}\n').start(node=False)
    client = Agent(name='client', join=server, config='plugin "locker" {\n  config {\n    version = "1.0.0"\n  }\n}\n')
    subprocess.run(['cc', '-shared', '-fPIC', '-I', ROOT / 'include', '-o', client.etc / 'plugins/secrets-locker.so',
                    ROOT / 'tests/plugins/src/login_store.c'], check=True)
    client.start()
    server.put('/v1/jobs', {'Job': {'ID': 'reader', 'Type': 'batch', 'TaskGroups': [{'Name': 'g', 'Tasks': [{
        'Name': 't', 'Driver': 'raw_exec', 'Vault': {'Role': 'clerk', 'Namespace': 'cellar'},
        'Templates': [{'DestPath': 'local/out', 'EmbeddedTmpl': '{{ with secret "any/path" }}{{ .Data.reader }}{{ end }}'}],
        'Config': {'command': '/bin/sh', 'args': ['-c', 'echo "$LOCKER_TOKEN,$LOCKER_ROOM,$VAULT_TOKEN,$(cat local/out)"']}}]}]}})
    client.wait_for_log(server.wait_for_alloc('reader', 'complete')['ID'], 'clerk,cellar,,clerk')


def test_downloads_with_credentials_come_before_the_stop():
    """The old process runs until a download with a variable, a secret of Vault or an identity has succeeded."""
    vault, agent = start_vault_and_agent(period='1h')
    variable = 'secret "s" {\nprovider = "nomad"\npath = "nomad/jobs"\n}\n'
    stored = 'secret "s" {\nprovider = "vault"\npath = "secret/db"\nconfig {\nengine = "kv_v2"\n}\n}\n'
    # Each row has the blocks of the new task, its credential, and the beginning of a valid value.
    updates = {'variable': (variable, 'secret.s.key', 'right'),
               'stored': ('vault {}\n' + stored, 'secret.s.password', 'canary-one'),
               'key': ('vault {}\n' + stored, 'secret.s.added', 'right'),
               'token': ('vault {}\n', 'VAULT_TOKEN', 'hvs.'),
               'identity': ('identity {\nname = "site"\naud = ["site"]\nttl = "1h"\nenv = true\n}\n', 'NOMAD_TOKEN_site', 'eyJ'),
               'login': ('vault {\nrole = "missing"\n}\n', 'VAULT_TOKEN', 'hvs.')}
    first_values, published = {}, set()

    class Site(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            name, value = self.path[1:], self.headers['X-Key']
            first_values.setdefault(name, value)
            self.send_response(200 if name in published and value.startswith(updates[name][2]) else 404)
            self.end_headers()
            self.wfile.write(b'downloaded')

    def find_update(name):
        return [alloc for alloc in agent.allocs(name) if alloc['JobVersion'] == 1]

    old = {name: job_submit(agent, name, 'exec sleep 600', '') for name in updates}
    with web_server(Site) as address:
        for name, (blocks, credential, _) in updates.items():
            blocks += 'artifact {\nsource = "http://%s/%s"\nheaders {\nX-Key = "${%s}"\n}\n}\n' % (address, name, credential)
            agent.cli('job', 'run', '-detach', agent.job_file(JOB % {'name': name, 'script': f'cat local/{name}; exec sleep 600', 'blocks': blocks}))
        for name in updates:
            agent.until(lambda: 'keeps running' in str(find_update(name)), f'the failed download of {name}')
            agent.cli('alloc', 'exec', '-i=false', old[name], '/bin/true')
        assert first_values['token'].startswith('hvs.')
        agent.until(lambda: not vault.token_is_valid(first_values['token']), 'the revocation of the temporary token')
        agent.kill()
        agent.start()
        agent.cli('var', 'put', 'nomad/jobs', 'key=right')
        vault.call('PUT', 'secret/data/db', {'data': {'password': 'canary-one', 'added': 'right'}})
        published.update(updates.keys() - {'login'})
        for name in published:
            agent.until(lambda: find_update(name)[0]['ClientStatus'] == 'running', f'the update of {name}', timeout=120)
            agent.wait_for_log(find_update(name)[0]['ID'], 'downloaded')
            assert 'canary-one' not in str(find_update(name))
        agent.cli('alloc', 'exec', '-i=false', old['login'], '/bin/true')
    agent.close()


def test_tokens_of_lost_node_are_revoked():
    """A server without a client follows the guide. Its token has only the rights that the page lists."""
    page = (ROOT / 'docs/guide/jobs/secrets.md').read_text().partition('## Revoke the Vault tokens')[2]
    mappings, policy, config = re.search(r"```json(.*?)```.*?'END'(.*?)END.*?```hcl(.*?)```", page, re.S).groups()
    vault = Vault().start()
    vault.call('PUT', 'sys/policies/acl/nomad-cleanup', {'policy': policy})
    own = vault.call('PUT', 'auth/token/create-orphan', {'policies': ['nomad-cleanup'], 'period': '72h'})['auth']['client_token']
    expiry = vault.token_expiry(own)
    server = Agent(jobs=False, config=config.replace('https://vault.example:8200', vault.addr).replace('TOKEN', own)).start(node=False)
    server.until(lambda: vault.token_expiry(own) != expiry, 'the renewal of the token of the server')
    vault.trust_agent(server, POLICY, '1h')
    role = 'auth/jwt-nomad/role/nomad-workloads'
    vault.call('PUT', role, vault.call('GET', role)['data'] | {'claim_mappings': json.loads(mappings)})
    nodes = []
    for name in 'first', 'second':
        client = Agent(name=name, join=server, config=f'vault {{\n enabled = true\n address = "{vault.addr}"\n}}')
        client.spawn()
        alloc = job_submit(server, name, 'echo $VAULT_TOKEN; exec sleep 3600',
                           'vault {}\nconstraint {\n attribute = "${node.unique.name}"\n value = "%s"\n}' % name)
        token = server.until(lambda: task_output(server, alloc), 'the token of the task').strip()
        nodes.append((client, server.get(f'/v1/allocation/{alloc}')['NodeID'], token))
    for client, node, token in nodes:  # The second cleanup uses the owners that the first one has read.
        assert vault.token_is_valid(token)
        client.abandon()
        server.put(f'/v1/node/{node}/purge', {})
        server.until(lambda: not vault.token_is_valid(token), 'the revocation of the token', 120)
    assert vault.token_is_valid(own) and vault.token_is_valid('root')
