# SPDX-License-Identifier: Apache-2.0
"""The examples of the Rust crate and of the Go module, built from the package nomad-sdk alone."""
import json
import os
import pathlib
import re
import shutil
import subprocess

import pytest

from lib import PACKAGE, Agent, Unavailable, check_contains, installation_folder

SECRET = 'quote " backslash \\ é\nsecond line'
JOB = '''
job "reader" {
  type = "batch"
  task "t" {
    driver = "raw_exec"
    secret "db" {
      provider = "folder"
      path     = "password"
    }
    env {
      PASSWORD = "${secret.db.value}"
    }
    config {
      command = "/usr/bin/printenv"
      args    = ["PASSWORD"]
    }
  }
}
'''


def program_require(name):
    os.environ['PATH'] += ':/usr/local/go/bin'
    if not shutil.which(name):
        raise Unavailable(f'{name} is not installed: run contrib/packages --system')


def rust_build(folder):
    program_require('cargo')
    subprocess.run(['cargo', 'build', '--release', '--offline'], cwd=folder, check=True)
    return next(folder.glob('target/release/*.so'))


def go_build(folder):
    """Runs the command that the first comment of the example shows."""
    program_require('go')
    command = re.search(r'/usr/\S+/build-plugin .*', (folder / 'main.go').read_text())[0]
    with installation_folder('go-plugin-cache') as cache:
        subprocess.run(command.split(), cwd=folder, check=True, env=os.environ | {'GOCACHE': str(cache), 'GOPROXY': 'off'})
    return next(folder.glob('*.so'))


def example_build(language, kind, name):
    folder = shutil.copytree(f'/usr/share/nomad/sdk/{language}/template-{kind}', pathlib.Path('/tmp', name))
    return shutil.copy({'rust': rust_build, 'go': go_build}[language](folder), f'/etc/nomad/plugins/{kind}-{name}.so')


def plugin_check(*args, code=0):
    result = subprocess.run(['nomad-plugin-check', *args], stdout=subprocess.PIPE, text=True)
    assert result.returncode == code, result.stdout
    return result.stdout


@pytest.mark.timeout(600)
@pytest.mark.parametrize('language', ['rust', 'go'])
@pytest.mark.full
def test_examples_run_in_an_agent(language):
    subprocess.run(['dpkg', '--install', '--no-triggers', '--force-unsafe-io', *PACKAGE.glob('nomad-sdk_*.deb')], check=True)
    policy, store = example_build(language, 'policy', 'freeze'), example_build(language, 'secrets', 'folder')
    freeze, secrets = pathlib.Path('/etc/freeze'), pathlib.Path('/srv/secrets')
    (secrets / 'default').mkdir(parents=True)
    (secrets / 'default/password').write_text(SECRET)
    os.environ['SECRET_FOLDER'] = str(secrets)
    plugin_check(policy, '--config', json.dumps({'file': str(freeze)}))
    check_contains(plugin_check(policy, '--config', '{"file": "/x", "misspelled": 1}', code=1), 'misspelled')
    plugin_check(store, '--path', 'password')

    agent = Agent(config=f'plugin "freeze" {{\n config {{\n file = "{freeze}"\n exempt = ["other", "urgent"]\n}}\n}}\n')
    agent.env['SECRET_FOLDER'] = str(secrets)
    job = agent.start().job_file(JOB)
    agent.cli('job', 'run', '-detach', job)
    agent.wait_for_log(agent.wait_for_alloc('reader', 'complete')['ID'], SECRET)

    freeze.write_text('100%s busy\n')
    agent.cli('namespace', 'apply', 'urgent')
    check_contains(agent.cli('job', 'run', '-detach', job, code=1), 'jobs are frozen: 100%s busy')
    check_contains(agent.cli('job', 'plan', job, code=None), 'Warnings', 'jobs are frozen')
    agent.cli('job', 'run', '-detach', '-namespace=urgent', job)
