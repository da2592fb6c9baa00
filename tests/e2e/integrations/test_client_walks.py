# SPDX-License-Identifier: Apache-2.0
"""Client libraries with the installed cluster: Nomad's library for Go, and python-nomad. Both are downloaded by their package managers."""
import os
import pathlib
import subprocess

import pytest

from lib import ROOT, Agent, installation_folder, pip_install

HERE = pathlib.Path(__file__).resolve().parent


def client_run(*command):
    """Runs a program that makes requests to a new cluster, with the environment variables of its operator."""
    agent = Agent().start()
    subprocess.run(command, env=os.environ | agent.cli_env, check=True)
    agent.close()


@pytest.mark.timeout(600)
@pytest.mark.full
def test_go_client():
    with installation_folder('client-go') as folder:
        subprocess.run(['go', 'build', '-o', folder / 'walk', '.'], cwd=HERE / 'client_go', check=True)
    client_run(folder / 'walk')


def test_python_client():
    client_run(pip_install('python-nomad'), HERE / 'client_python.py')


@pytest.mark.full
def test_python_example_of_guide():
    example = (ROOT / 'docs/guide/client-libraries.md').read_text().split('```python\n')[1].split('```')[0]
    client_run(pip_install('python-nomad'), '-c', example)
