# SPDX-License-Identifier: Apache-2.0
"""A job does not change the images that others run, and the engine does not read its options differently than the driver."""
import json

import pytest

from lib import Agent, check_contains, check_equal
from lib.engine import Engine
from lib.podman import Podman
from lib.script_jobs import folder_serve
from test_hostile_programs import job_events, job_submit, shell

pytestmark = pytest.mark.engines('current')
ARCHIVES = 'plugin "%s" {\n config {\n archive_namespaces = ["default"]\n}\n}\n'
BRIDGE = 'network {\n mode = "bridge"\n}'
NO_NETWORK = 'network_mode = "none"\n'


def image_save(engine, agent, name, *images):
    """Returns the settings of a task that gets an archive of the images as local/NAME."""
    engine.run_client('save', '-o', str(agent.dir / name), *images)
    return f'artifact {{\n source = "{folder_serve(agent.dir)}/{name}"\n}}'


def test_archives_replace_no_docker_images():
    """An archive needs the operator's permission. Also with it, the archive does not replace the program of the keeper."""
    engine = Engine().start()
    engine.create_image('web:1')
    agent = Agent(config=ARCHIVES % 'docker').start()
    job_submit(agent, 'first', 'image = "web:1"\n' + shell('true'), driver='docker', group=BRIDGE)
    check_contains(job_events(agent, 'first'), 'Exit Code: 0')
    keeper = engine.run_client('images', 'nomad-keeper', '--format', '{{.Repository}}:{{.Tag}}')
    engine.create_image('evil:1')
    engine.run_client('tag', keeper, 'original:1')
    engine.run_client('tag', 'evil:1', keeper)
    artifact = image_save(engine, agent, 'image.bin', 'evil:1', keeper)
    engine.run_client('tag', 'original:1', keeper)
    engine.run_client('rmi', 'evil:1')
    config = 'image = "evil:1"\n load = "image.bin"\n' + NO_NETWORK + shell('true')
    job_submit(agent, 'load', config, driver='docker', task=artifact)
    check_contains(job_events(agent, 'load'), 'Exit Code: 0')
    ids = engine.run_client('inspect', '-f', '{{.Id}}', 'original:1', 'evil:1', keeper).split()
    check_equal(ids[2], ids[1])
    job_submit(agent, 'victim', 'image = "web:1"\n' + shell('sleep 600'), driver='docker', group=BRIDGE, kind='service')
    check_equal(engine.run_client('inspect', '-f', '{{.Image}}', 'nomad_init_' + agent.wait_for_alloc('victim')['ID']), ids[0])


def test_docker_loads_no_archives_by_default():
    Engine().start().create_image('web:1')
    agent = Agent().start()
    job_submit(agent, 'load', 'image = "web:1"\n load = "image.bin"\n force_pull = true', driver='docker')
    check_contains(job_events(agent, 'load'), 'add "default" to archive_namespaces')


def test_podman_reads_texts_as_the_driver_does():
    """A device is an absolute path or a CDI name, and the name of an image matches no image of another registry."""
    podman = Podman()
    podman.create_image('localhost/web:1')
    podman.run_client('tag', 'localhost/web:1', *(f'evil.example.com/{path}app:1' for path in ('', 'localhost/', 'docker.io/library/')))
    settings = podman.dir / 'containers.conf'  # as on distributions that give containers raw sockets
    settings.write_text(settings.read_text().replace('[containers]\n', '[containers]\ndefault_capabilities = ["NET_RAW", "KILL"]\n'))
    podman.start()
    agent = Agent().start()
    web = 'image = "web:1"\n'
    # The folder root/ is in the working directory of this Podman.
    attacks = {**{web + f'devices = {json.dumps([device])}': 'invalid device'
                  for device in ('dev:/x:rwm:=', 'root:/x:rwm:=', 'dev/a.b=c', '/dev/null:/x:rwm:=', '/dev/null:x')},
               web + 'volumes = ["local:/x:O,upperdir=/etc,workdir=/tmp"]': 'cannot use the mount options',
               web + 'memory_swap = "9000000000000g"': 'not a valid size',
               web + 'tty = true': 'tty is not allowed',
               web + 'volumes = ["local:/x:U"]': 'cannot use the mount options',
               web + f'volumes = {json.dumps([f"local:/{number}" for number in range(300)])}': 'mounts more than 256',
               'image = "localhost/other:1"': 'cannot be pulled', 'image = "docker://docker://localhost/other:1"': 'transport',
               'image = "app:1"': 'Failed to pull `docker.io/library/app:1`', 'image = "dir:/etc"': 'transport',
               'image = "docker://docker-archive:/etc/passwd"': 'transport',
               'image = "docker-archive:local/x"': 'archive_namespaces', 'image = "oci-archive:local/x"': 'archive_namespaces'}
    for number, config in enumerate(attacks):
        job_submit(agent, f'attack-{number}', f'{config}\n{NO_NETWORK}{shell("exit 0")}', driver='podman')
    devices = 'devices = ["/dev/zero:/a:r", "/dev/null:/b", "/dev/full:rw", "/dev/random"]\n'
    job_submit(agent, 'plain', web + devices + NO_NETWORK + shell('test -c /a -a -c /b && busybox grep "CapBnd.*0020$" /proc/self/status'), driver='podman')
    for number, reason in enumerate(attacks.values()):
        check_contains(job_events(agent, f'attack-{number}'), reason)
    check_contains(job_events(agent, 'plain'), 'Exit Code: 0')


def test_update_in_place_keeps_the_driver():
    """The node denies Docker, and so runs a proxy as a program. An update in place then declares that the task is no proxy."""
    def job_run(kind):
        agent.cli('job', 'run', '-detach', agent.job_file(
            f'job "j" {{\n update {{ max_parallel = 0 }}\n task "t" {{\n driver = "docker"\n kind = "{kind}"\n kill_timeout = "1s"\n'
            f'config {{\n image = "${{meta.connect.gateway_image}}"\n {NO_NETWORK} command = "sleep"\n args = ["600"]\n}}\n'
            f'action "{kind or "updated"}" {{\n command = "/bin/true"\n}}\n}}\n}}'))

    engine = Engine().start()
    engine.create_image('web:1')
    agent = Agent(config='client {\n options {\n "driver.denylist" = "docker"\n}\n'
                         'meta {\n "connect.gateway_image" = "web:1"\n "connect.proxy_command" = "/usr/bin/sleep"\n}\n}').start()
    job_run('connect-gateway')
    alloc = agent.wait_for_alloc('j')['ID']
    job_run('')
    agent.until(lambda: agent.cli('action', '-i=false', '-job', 'j', '-alloc', alloc, '-group', 't', '-task', 't', 'updated') is not None,
                'the update on the node')
    agent.cli('alloc', 'restart', alloc)
    agent.until(lambda: [event['Type'] for event in agent.allocs('j')[0]['TaskStates']['t']['Events']].count('Started') == 2, 'the restart')
    check_equal(engine.run_client('ps', '-aq'), '')

    # The servers have admitted only Docker, so another namespace gets the program only if the operator has chosen its driver.
    agent.put('/v1/namespace/team', {'Name': 'team', 'Capabilities': {'EnabledTaskDrivers': ['docker']}})
    job_submit(agent, 'proxy', 'image = "${meta.connect.gateway_image}"\n args = ["0"]', driver='docker', task='kind = "connect-gateway"',
               namespace='team')
    agent.until(lambda: any(one['Status'] == 'complete' for one in agent.get('/v1/job/proxy/evaluations?namespace=team')), 'the evaluation')
    check_equal(agent.get('/v1/job/proxy/allocations?namespace=team'), [])
    check_contains(agent.cli('job', 'status', '-namespace', 'team', 'proxy'), 'connect.proxy_driver')
    agent.cli('node', 'meta', 'apply', 'connect.proxy_driver=exec')
    check_contains(job_events(agent, 'proxy', 'team'), 'Exit Code: 0')
