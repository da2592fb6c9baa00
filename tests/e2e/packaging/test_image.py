# SPDX-License-Identifier: Apache-2.0
"""The agent in a container (the image of contrib/bundle).  It runs tasks in other containers and in its own one, and restarts while they
run. The image runs the agent as root, with the configuration of docs/guide/cluster/container.md, which has neither TLS nor access control."""
import shutil
import subprocess

import pytest

from lib import BUILD, ROOT, Failure, PlainAgent
from lib.container import package_find, run_command
from lib.engine import Engine
from lib.network import ethernet_create

JOB = '''
job "both" {
  group "g" {
    task "box" {
      driver = "docker"
      config {
        image        = "busybox:1"
        network_mode = "host"
        command      = "/bin/sh"
        args         = ["-c", "cat /secrets/word; until cat /alloc/x; do sleep 0.1; done; sleep 600"]
      }
      template {
        data        = "a secret\\n"
        destination = "secrets/word"
      }
    }
    task "raw" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo from beside > $NOMAD_ALLOC_DIR/x; sleep 600"]
      }
    }
    restart { delay = "0s" }
    update  { min_healthy_time = "100ms" }
  }
}
'''


def build_images(engine):
    """Creates the images of the agent and of the task."""
    engine.create_image('busybox:1')
    run_command(ROOT / 'contrib/bundle', package_find(), engine.dir, 'image')
    engine.run_client('load', '-i', *engine.dir.glob('nomad-*-image-*.tar.gz'))


class Contained(PlainAgent):
    """An agent in a container. Its process is "docker run"."""

    def __init__(self, engine):
        super().__init__(BUILD, dev=False, config='''
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
server {
  enabled          = true
  bootstrap_expect = 1
}
client { enabled = true }
plugin "raw_exec" {
  config { enabled = true }
}
''')
        data = self.dir / 'data'
        data.mkdir()
        self.engine, self.bin = engine, shutil.which('true')
        self.args = ['run', '--name', 'agent', '--network', 'host', '-v', f'{engine.sock}:/var/run/docker.sock',
                     '-v', f'{data}:{data}', '-v', f'{self.config}:/etc/nomad/site.hcl', 'nomad',
                     'agent', '-config', '/etc/nomad', '-data-dir', str(data)]

    def spawn(self):
        with open(self.log, 'ab') as log:
            self.proc = subprocess.Popen(self.engine.client_command(*self.args), stdout=log, stderr=log, stdin=subprocess.DEVNULL,
                                         env=self.engine.env)
        return self

    def run_nomad(self, *args):
        """Runs a command of nomad in the container, and returns its output."""
        try:
            return self.engine.run_client('exec', '-e', f'NOMAD_ADDR={self.addr}', 'agent', 'nomad', *args)
        except subprocess.CalledProcessError as e:
            raise Failure(f'nomad {" ".join(args)}: {e.stdout}{e.stderr}') from None


@pytest.mark.timeout(900)
@pytest.mark.full
def test_agent_container_restarts():
    """Tasks in containers continue when the container of the agent restarts. Tasks in this container restart."""
    engine = Engine().start()
    build_images(engine)
    ethernet_create()
    agent = Contained(engine).start()
    shutil.copy(agent.job_file(JOB), agent.dir / 'data/both.hcl')
    agent.until(lambda: all(agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Drivers'][d]['Healthy']
                            for d in ('docker', 'raw_exec')), 'healthy drivers')
    agent.run_nomad('job', 'run', f'{agent.dir}/data/both.hcl')
    agent.until(lambda: agent.run_nomad('alloc', 'logs', '-job', '-task', 'box', 'both').split() ==
                'a secret from beside'.split(), 'the secret and the file of the other task in the output')
    box = engine.run_client('ps', '-q', '--filter', 'name=box-')

    engine.run_client('restart', 'agent')
    agent.proc = subprocess.Popen(engine.client_command('wait', 'agent'), env=engine.env, stdout=subprocess.DEVNULL)
    agent.until(lambda: [a['TaskStates']['raw'] for a in agent.allocs('both', 'running')][0]['Restarts'] == 1 and
                agent.allocs('both')[0]['TaskStates']['raw']['State'] == 'running', 'the restart of the task in the container of the agent')
    if engine.run_client('ps', '-q', '--filter', 'name=box-') != box:
        raise Failure('the container of a task did not continue when the agent restarted')
    agent.run_nomad('job', 'stop', '-purge', 'both')
    agent.until(lambda: not engine.run_client('ps', '-q', '--filter', 'name=box-'), 'the removal of the container')
    engine.run_client('rm', '-f', 'agent')
