# SPDX-License-Identifier: Apache-2.0
"""FIPS mode: OpenSSL uses only its FIPS provider."""
import contextlib
import hashlib
import hmac
import os
import pathlib
import shutil
import subprocess

import pytest

from lib import Agent, check_contains, check_equal, fail_unless, installation_folder
from lib.consul import package_unpack

OPENSSL_CONF = '''
openssl_conf = init
.include %s
[init]
providers = providers
[providers]
fips    = fips_sect
default = default_sect
[default_sect]
activate = 1
'''

JOB = '''
job "%s" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "cat local/text; echo ${md5("a")}; exec sleep 600"]
      }
      template {
        destination = "local/text"
        data        = "{{ with nomadVar \\"nomad/jobs\\" }}{{ hmacSHA256Hex \\"text\\" \\"key\\" }} {{ .word }}{{ end }} "
      }
      %s
    }
  }
}
'''
ARTIFACT = 'artifact {\n source = "http://127.0.0.1:1/a?checksum=md5:0cc175b9c0f1b6a831c399e269772661"\n}'


def test_missing_provider_is_refused():
    """No command runs if the mode is requested and the provider is missing, or if the request cannot be understood."""
    agent = Agent()
    missing = {'OPENSSL_MODULES': str(agent.dir), 'OPENSSL_CONF': os.devnull}
    for command in ['agent', '-config', agent.etc], ['version']:
        check_contains(agent.cli(*command, code=1, NOMAD_FIPS='1', **missing), 'cannot load its FIPS provider')
    check_contains(agent.cli('version', code=1, NOMAD_FIPS='yes'), 'NOMAD_FIPS must be 1 or 0')


def provider_install():
    """Installs the provider of Debian 13 with the steps of docs/guide/security/hardening.md, and returns the variables that select FIPS mode."""
    with installation_folder('fips') as home:
        if not (home / 'root').exists():
            package_unpack(home, 'openssl-provider-fips', 'trixie')
    unpacked = next((home / 'root').rglob('fips.so'))
    module = shutil.copy(unpacked, '/' / unpacked.relative_to(home / 'root'))
    subprocess.run(['openssl', 'fipsinstall', '-quiet', '-module', module, '-out', '/etc/nomad-fipsmodule.cnf'], check=True)
    with open('/etc/nomad-fipsmodule.cnf', 'a', encoding='utf-8') as config:
        config.write('hmac-key-check = 1\n')  # rejects short keys
    pathlib.Path('/etc/nomad-openssl.cnf').write_text(OPENSSL_CONF % '/etc/nomad-fipsmodule.cnf')
    return {'NOMAD_FIPS': '1', 'OPENSSL_CONF': '/etc/nomad-openssl.cnf'}


@pytest.mark.full
def test_real_peers(monkeypatch):
    """With the real provider, a cluster is created, encrypts variables, signs identities and runs a task. It refuses a cipher and a checksum
    that are not approved. The provider is loaded in the processes of plugins, too."""
    env = provider_install()
    with monkeypatch.context() as patch:
        for name, value in env.items():
            patch.setenv(name, value)
        agent = Agent()
    for command in ['ca', 'create'], ['cert', 'create', '-server']:
        agent.cli('tls', *command, **env)
    agent.env |= env
    agent.start()
    agent.until(lambda: agent.cli('var', 'put', '-force', 'nomad/jobs', 'word=secret', **env), 'a stored variable')
    check_contains(' '.join(agent.log.read_text().split()), 'FIPS Mode: true')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('good', '')), **env)
    expected = hmac.new(b'key', b'text', 'sha256').hexdigest() + ' secret ' + hashlib.md5(b'a').hexdigest()
    agent.until(lambda: expected in agent.cli('alloc', 'logs', '-job', 'good', **env), 'the output of the task')
    agent.wait_for_alloc('good')
    check_contains(agent.cli('alloc', 'exec', '-i=false', '-job', 'good', 'echo', 'inside', **env), 'inside')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('weak', ARTIFACT)), **env)
    agent.until(lambda: 'not allowed in FIPS mode' in agent.cli('operator', 'api', '/v1/job/weak/allocations', stdin='', **env),
                'the refusal of the checksum')

    def handshake(suite):
        return subprocess.run(['openssl', 's_client', '-connect', f'127.0.0.1:{agent.http}', '-tls1_3', '-ciphersuites', suite],
                              stdin=subprocess.DEVNULL, capture_output=True, timeout=60).returncode == 0
    check_equal((handshake('TLS_AES_128_GCM_SHA256'), handshake('TLS_CHACHA20_POLY1305_SHA256')), (True, False))

    workers = agent.plugin_workers('raw_exec')
    fail_unless(workers and all('fips.so' in pathlib.Path(f'/proc/{p}/maps').read_text() for p in workers),
                'a plugin runs without the FIPS provider')

    def all_workers_have_provider():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # Workers of idle plugins start and exit at any time.
            return all('fips.so' in pathlib.Path(f'/proc/{pid}/maps').read_text() for pid in agent.plugin_workers())
    agent.until(all_workers_have_provider, 'the FIPS provider in each worker')
    agent.stop()
