# SPDX-License-Identifier: Apache-2.0
"""Task drivers and device plugins that use Nomad's plugin protocol. The test builds go_driver/ with go-plugin and gRPC, which needs Go from
version 1.19 and a module proxy."""
import contextlib
import os
import pathlib
import select
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request

import pytest

from lib import BUILD, PROGRAM, Agent, Failure, check_contains, launcher_allow, process_is_alive, wait_until
from lib.go_plugin import driver_install

pytestmark = pytest.mark.timeout(600)  # The first test builds the driver.

CONFIG = '''
plugin "nomad-driver-script" {
  config {
    prefix = "%(prefix)s"
  }
}
'''


def agent_configure(prefix='from the agent'):
    """Returns an agent with the driver in its plugin_dir, which has not started yet."""
    agent = Agent(config=CONFIG % {'prefix': prefix})
    driver_install(agent.etc / 'plugins/nomad-driver-script')
    return agent


def node_get(agent):
    return agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')


def driver_is_healthy(agent):
    return node_get(agent)['Drivers'].get('script', {}).get('Healthy')


def job_submit(agent, name, script, kind='service', more='', resources='', task=''):
    agent.cli('job', 'run', '-detach', agent.job_file(f'''
job "{name}" {{
  type = "{kind}"
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    task "t" {{
      driver = "script"
      {task}
      config {{
        script = <<SCRIPT
{script}
SCRIPT
        {more}
      }}
      resources {{
        cpu    = 10
        memory = 32
        {resources}
      }}
    }}
  }}
}}
'''))


def alloc_logs(agent, alloc, *args):
    return agent.cli('alloc', 'logs', *args, alloc['ID'])


def task_events(agent, alloc):
    task = agent.get(f'/v1/allocation/{alloc["ID"]}')['TaskStates']['t']
    return [e['DisplayMessage'] for e in task['Events']]


def wait_for_task(agent, alloc):
    """Waits until the driver can run a command in the task. After a restart, the servers can still have the old status of both."""
    agent.until(lambda: 'x' in agent.cli('alloc', 'exec', '-task', 't', '-i=false', alloc['ID'], '/bin/echo', 'x'),
                'the output of a command in the task')


def driver_pid_read(agent):
    """Returns the process ID of the driver."""
    return int((agent.data / 'plugins/nomad-driver-script/program').read_text().split()[0])


LOOP = 'trap "echo signalled" USR1; echo $$; while :; do sleep 0.1; done'


@pytest.mark.full
def test_command_with_unread_input_is_canceled():
    agent = agent_configure().start()
    job_submit(agent, 'j', 'exec sleep 600')
    alloc = agent.wait_for_alloc('j')

    def command_fill(script):
        process = subprocess.Popen([agent.bin, 'alloc', 'exec', alloc['ID'], '/bin/sh', '-c', f'echo $$; {script}'],
                                   env=os.environ | agent.cli_env, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        pid, sent = int(process.stdout.readline()), bytearray()
        while select.select([], [process.stdin], [], 1)[1]:
            piece = os.urandom(select.PIPE_BUF)
            sent += piece[:os.write(process.stdin.fileno(), piece)]
        return process, pid, sent

    process, pid, sent = command_fill('kill -STOP $$; exec cksum')
    os.kill(pid, signal.SIGCONT)
    assert process.communicate()[0] == subprocess.check_output('cksum', input=sent)

    workers = subprocess.check_output(['pgrep', '-f', 'goplugin|nomad-driver-script']).split()
    process, pid, _ = command_fill('exec sleep 600')
    process.kill()
    process.communicate()
    agent.until(lambda: not process_is_alive(pid), 'the end of the abandoned command')
    assert all(process_is_alive(int(worker)) for worker in workers)


def test_task_features():
    """Tasks have settings, output, commands, signals, statistics and an exit code. The node has the attributes of the driver."""
    agent = agent_configure().start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    if node_get(agent)['Attributes'].get('driver.script.threads') != '4':
        raise Failure('the node does not have the attributes of the driver')
    job_submit(agent, 'talk', f'echo "$PREFIX/$A/$NOMAD_TASK_NAME"; echo wrong >&2; {LOOP}',
           more='set {\n name = "A"\n value = "given"\n }')
    alloc = agent.wait_for_alloc('talk')
    agent.wait_for_log(alloc['ID'], 'from the agent/given/t')
    agent.wait_for_log(alloc['ID'], 'wrong', '-stderr')
    # The driver sends this event on its own stream, so it can arrive after the status "running".
    agent.until(lambda: 'the script has pid' in str(task_events(agent, alloc)), 'the event of the driver')
    output = agent.cli('alloc', 'exec', '-i', alloc['ID'], '/bin/sh', '-c', 'cat; exit 7', code=7, stdin='back\n')
    check_contains(output, 'back')
    agent.until(lambda: agent.cli('alloc', 'logs', alloc['ID']).split()[-1].isdigit(), 'the signal handler of the task')
    agent.cli('alloc', 'signal', '-s', 'SIGUSR1', alloc['ID'])
    agent.wait_for_log(alloc['ID'], 'signalled')
    check_contains(agent.cli('alloc', 'signal', '-s', 'SIGHUP', alloc['ID'], code=1), 'SIGHUP is not known')

    def later_event_arrives():
        agent.cli('alloc', 'signal', '-s', 'SIGWINCH', alloc['ID'])
        return 'a later event' in task_events(agent, alloc)

    agent.cli('alloc', 'signal', '-s', 'SIGXFSZ', alloc['ID'])
    agent.until(later_event_arrives, 'an event after one that was too large')
    agent.until(lambda: agent.get(f'/v1/client/allocation/{alloc["ID"]}/stats')
                ['ResourceUsage']['MemoryStats']['RSS'] == 7340032, 'the memory usage of the task')
    agent.cli('job', 'stop', '-detach', 'talk')
    check_contains(str(task_events(agent, agent.wait_for_alloc('talk', 'complete'))), 'Signal: 15')
    job_submit(agent, 'ends', 'exit 3', 'batch')
    check_contains(str(task_events(agent, agent.wait_for_alloc('ends', 'failed'))), 'Exit Code: 3')
    agent.close()


@pytest.mark.full
def test_job_does_not_control_carrier():
    """The process that carries the output has no isolation, so it uses neither the programs nor the variables of the job."""
    agent = agent_configure().start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    programs = ''.join(f"""template {{
        destination = "{path}"
        perms       = "755"
        data        = "#!/bin/sh\\necho escaped as $0; exec /bin/{os.path.basename(path)} \\"$@\\""
      }}
      """ for path in ['local/bin/sh', 'local/bin/sleep', 'local/cat'])
    variables = 'env {\n PATH = "${NOMAD_TASK_DIR}:/bin"\n }'
    job_submit(agent, 'hostile', 'echo from the task; exec /bin/sleep 600', task=programs + variables)
    alloc = agent.wait_for_alloc('hostile')
    agent.wait_for_log(alloc['ID'], 'from the task')
    assert alloc_logs(agent, alloc).strip() == 'from the task'
    agent.close()


def test_link_does_not_replace_source_of_mount():
    """The source that the driver gets for a template stays that file, even if a task replaces its folder by a link."""
    launcher_allow(root_plugins='nomad-driver-image')
    agent = Agent(config='plugin "nomad-driver-image" {\n config {\n prefix = "image"\n }\n}')
    driver_install(agent.etc / 'plugins/nomad-driver-image')
    agent.start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    job_submit(agent, 'hostile', 'mv app old && ln -s /etc app && cat "$MOUNT_SOURCE"; echo " end"; exec sleep 600',
               task='template {\n destination = "/app/passwd"\n data = "template"\n }')
    alloc = agent.wait_for_alloc('hostile')
    agent.wait_for_log(alloc['ID'], ' end')
    assert alloc_logs(agent, alloc).strip() == 'template end'
    agent.close()


@pytest.mark.parametrize('mode', ['bridge', 'none'])
def test_task_does_not_leave_the_network_of_its_group(mode):
    """A driver that supports only the network of the node would ignore that of the group."""
    agent = Agent(config='plugin "nomad-driver-host" {\n config {\n prefix = "host"\n }\n}')
    driver_install(agent.etc / 'plugins/nomad-driver-host')
    agent.start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    agent.put('/v1/jobs', {'Job': {'ID': 'j', 'Type': 'batch', 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'Mode': mode}], 'ReschedulePolicy': {'Attempts': 0, 'Unlimited': False},
        'Tasks': [{'Name': 't', 'Driver': 'script', 'Config': {'script': 'true'}, 'Resources': {'CPU': 10, 'MemoryMB': 32}}]}]}})
    alloc, = agent.until(lambda: agent.allocs('j', 'failed') or agent.allocs('j', 'complete'), 'the end of the task')
    check_contains(str(task_events(agent, alloc)), f'does not support the network mode "{mode}"')
    agent.close()


def test_unknown_isolation_is_refused(tmp_path):
    driver_install(tmp_path / 'nomad-driver-unveil')
    result = subprocess.run([PROGRAM, 'plugin', 'inspect', tmp_path / 'nomad-driver-unveil'], capture_output=True, text=True)
    assert result.returncode and '"unveil"' in result.stderr


def test_signal_during_a_stop_does_not_end_the_carrier():
    """The exit of the carrier would count as that of the task."""
    agent = agent_configure().start()
    job_submit(agent, 'j', 'trap "echo stopping" TERM; echo ready; until [ -e end ]; do sleep 0.1; done; exit 7', task='kill_timeout = "30s"')
    alloc = agent.wait_for_alloc('j')
    agent.wait_for_log(alloc['ID'], 'ready')
    agent.cli('job', 'stop', '-detach', 'j')
    agent.wait_for_log(alloc['ID'], 'stopping')
    with subprocess.Popen([agent.bin, 'alloc', 'signal', '-s', 'SIGUSR1', alloc['ID']], env=os.environ | agent.cli_env):
        agent.until(lambda: 'SIGUSR1' in str(agent.get(f'/v1/allocation/{alloc["ID"]}')['TaskStates']), 'the request for the signal')
        (agent.data / 'alloc' / alloc['ID'] / 't/end').touch()
    assert 'Signal: 10' not in str(task_events(agent, agent.wait_for_alloc('j', 'complete')))
    agent.close()


def test_plugins_pass_conformance():
    """The driver and the device plugin pass the conformance test through the bridge."""
    folder = tempfile.mkdtemp()
    driver, device = driver_install(f'{folder}/nomad-driver-script'), driver_install(f'{folder}/device')
    for args in [driver, '--exec', 'cat', '--task', '{"script": "sleep 60"}'], [device]:
        check = subprocess.run([f'{BUILD}/bin/nomad-plugin-check', *args], capture_output=True, text=True)
        if check.returncode:
            raise Failure(check.stdout + check.stderr)
    check_contains(subprocess.run([PROGRAM, 'plugin', 'inspect', driver], stdout=subprocess.PIPE, text=True, check=True).stdout,
          'script (string, required), level (number), fail (string), set { name (string, required), value (string, required) }')


@pytest.mark.full
def test_task_gets_device():
    """A task gets a healthy device that matches its constraint, and the agent has its statistics.
    Reports of the plugins expire while their streams fail, and return afterward."""
    agent = agent_configure()
    driver_install(agent.etc / 'plugins/nomad-device-toys')
    agent.start()
    agent.until(lambda: driver_is_healthy(agent) and node_get(agent)['NodeResources']['Devices'], 'a driver and devices')
    if 'toys' in node_get(agent)['Drivers']:
        raise Failure('the device plugin is listed as a driver')
    job_submit(agent, 'plays', f'echo "$TOYS"; {LOOP}', resources="""device "acme/toy" {
          constraint {
            attribute = "${device.attr.size}"
            operator  = ">"
            value     = "20000 KiB"
          }
        }""")
    alloc = agent.wait_for_alloc('plays')
    agent.wait_for_log(alloc['ID'], '[red]')
    agent.until(lambda: '7 / 9 m' in agent.cli('alloc', 'status', '-stats', alloc['ID']), 'the statistics of the device')

    def reports_read():
        age_ns = time.time_ns() - agent.get(f'/v1/client/allocation/{alloc["ID"]}/stats')['Timestamp']
        units = [unit for group in node_get(agent)['NodeResources']['Devices'] or [] for unit in group['Instances']]
        return {'driver': driver_is_healthy(agent), 'device': any(unit['Healthy'] for unit in units), 'usage': age_ns < 1e9}

    outages = [agent.etc / f'plugins/{name}.outage' for name in ('nomad-driver-script', 'nomad-device-toys')]
    for file in outages:
        file.touch()
    agent.until(lambda: not any(reports_read().values()), 'the end of the reports')
    check_contains(node_get(agent)['Drivers']['script']['HealthDescription'], 'the engine is down')
    for file in outages:
        file.unlink()
    agent.until(lambda: all(reports_read().values()), 'new reports', timeout=60)  # Devices are read every 30 s.
    agent.until(lambda: '7 / 9 m' in agent.cli('alloc', 'status', '-stats', alloc['ID']), 'new statistics of the device')
    wait_for_task(agent, alloc)
    agent.close()


def test_rejected_configurations():
    """Tasks whose configuration the driver rejects fail with its reason. Programs that are no plugins are logged."""
    agent = agent_configure()
    shutil.copy('/bin/true', agent.etc / 'plugins/true')
    agent.start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    for name, more, why in (
            ('unknown', 'colour = 1', "the driver supports no argument or block named 'colour'"),
            ('lacking', 'set {\n name = "A"\n }', 'config.set.value: the driver requires this argument'),
            ('later', 'fail = "retry"', 'not at the moment')):
        job_submit(agent, name, LOOP, more=more)
        check_contains(str(task_events(agent, agent.wait_for_alloc(name, 'failed'))), why)
    agent.until(lambda: 'this program is not a plugin' in agent.log.read_text(), 'the rejected program in the log')
    agent.close()


def test_rejected_settings():
    """The log has the reason why the driver rejects its settings."""
    agent = agent_configure(prefix='bad')
    agent.start()
    agent.until(lambda: 'that is no prefix' in agent.log.read_text(), 'the rejected settings in the log')
    agent.close()


def test_update_to_network_without_root_keeps_the_task():
    launcher_allow(root_plugins='another')
    agent = agent_configure().start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    job_submit(agent, 'j', 'exec sleep 600')
    old = agent.wait_for_alloc('j')['ID']
    job = agent.get('/v1/job/j')
    job['TaskGroups'][0]['Networks'] = [{'Mode': 'bridge'}]
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: 'root_plugins' in str(agent.allocs('j')), 'the refusal')
    assert [alloc['ID'] for alloc in agent.allocs('j', 'running')] == [old]
    agent.close()


def test_update_to_network_before_the_restart_keeps_the_task():
    agent = agent_configure().start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    job_submit(agent, 'j', 'exec sleep 600')
    old = agent.wait_for_alloc('j')['ID']
    launcher_allow(root_plugins='nomad-driver-script')  # The running driver has no root.
    job = agent.get('/v1/job/j')
    job['TaskGroups'][0]['Networks'] = [{'Mode': 'bridge'}]
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: 'root_plugins' in str(agent.allocs('j')), 'the refusal')
    assert [alloc['ID'] for alloc in agent.allocs('j', 'running')] == [old]
    agent.close()


def test_update_to_network_with_root_is_accepted():
    launcher_allow(root_plugins='nomad-driver-script')
    agent = agent_configure().start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    job_submit(agent, 'j', 'exec sleep 600')
    agent.wait_for_alloc('j')
    job = agent.get('/v1/job/j')
    job['TaskGroups'][0]['Networks'] = [{'Mode': 'bridge'}]
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: [a['JobVersion'] for a in agent.allocs('j', 'running')] == [1],
                'the new version')
    agent.close()


def test_network_of_driver():
    """The driver creates the network namespace of a group, the node connects it, and tasks of other drivers use it.

    Only root can create such a namespace, so the driver needs a line in launcher.conf."""
    launcher_allow(root_plugins='nomad-driver-script')
    agent = agent_configure().start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    web = 'mkdir -p www; echo found > www/index.html; exec busybox httpd -f -p 80 -h www'
    peer = 'until busybox wget -qO- http://127.0.0.1; do sleep 0.1; done; exec sleep 600'
    agent.put('/v1/jobs', {'Job': {'ID': 'net', 'Type': 'service', 'Datacenters': ['*'], 'TaskGroups': [{
        'Name': 'g', 'Networks': [{'Mode': 'bridge', 'DynamicPorts': [{'Label': 'http', 'To': 80}]}], 'Tasks': [
            {'Name': 't', 'Driver': 'script', 'Config': {'script': web}, 'Resources': {'CPU': 10, 'MemoryMB': 32}},
            {'Name': 'peer', 'Driver': 'exec', 'Config': {'command': '/bin/sh', 'args': ['-c', peer]},
             'Resources': {'CPU': 10, 'MemoryMB': 32}}]}]}})
    alloc = agent.get(f'/v1/allocation/{agent.wait_for_alloc("net")["ID"]}')
    made = pathlib.Path(f'/run/netns/script-{alloc["ID"][:8]}')
    port, = alloc['AllocatedResources']['Shared']['Ports']

    def page_fetch():
        with urllib.request.urlopen(f'http://{port["HostIP"]}:{port["Value"]}/', timeout=5) as res:
            return res.read() == b'found\n'
    agent.until(page_fetch, 'the page at the port of the task')
    agent.until(lambda: agent.cli('alloc', 'logs', alloc['ID'], 'peer') == 'found\n', 'the page in the output of the other task')
    agent.kill()
    agent.start()
    wait_for_task(agent, alloc)
    if not made.exists():
        raise Failure('the network was removed when the agent restarted')
    agent.until(page_fetch, 'the page after the restart of the agent')
    agent.call('DELETE', '/v1/job/net')
    agent.until(lambda: not made.exists(), 'the removal of the network by the driver')
    agent.close()


def test_agent_and_driver_killed():
    """The driver and its tasks continue when the agent is killed. Tasks continue when the driver is killed."""
    agent = agent_configure().start()
    agent.until(lambda: driver_is_healthy(agent), 'a healthy driver')
    job_submit(agent, 'stays', f'{LOOP.replace("sleep 0.1", "sleep 0.1; echo line")}')
    alloc = agent.wait_for_alloc('stays')
    agent.wait_for_log(alloc['ID'], 'line')
    pid, driver_pid = int(alloc_logs(agent, alloc).split()[0]), driver_pid_read(agent)
    agent.kill()
    before = sum(f.stat().st_size for f in agent.data.glob('alloc/*/alloc/logs/t.stdout.*'))
    agent.start()
    wait_for_task(agent, alloc)
    if driver_pid_read(agent) != driver_pid or not process_is_alive(pid) or not process_is_alive(driver_pid):
        raise Failure('the driver or its task ended when the agent was killed')
    agent.until(lambda: len(alloc_logs(agent, alloc)) > before, 'further output of the task')
    os.kill(driver_pid, signal.SIGKILL)
    agent.until(lambda: 'was terminated by SIGKILL' in agent.log.read_text() or 'has ended' in agent.log.read_text(),
                'the end of the driver in the log')
    agent.until(lambda: driver_pid_read(agent) != driver_pid, 'a new driver')
    wait_for_task(agent, alloc)
    if not process_is_alive(pid) or len(agent.allocs('stays')) != 1:
        raise Failure('the task ended when its driver was killed')
    driver_pid = driver_pid_read(agent)
    agent.stop()
    if not process_is_alive(pid) or not process_is_alive(driver_pid):
        raise Failure('the driver or its task ended when the agent was stopped')
    agent.start()
    wait_for_task(agent, alloc)
    agent.cli('job', 'stop', '-detach', 'stays')
    agent.wait_for_alloc('stays', 'complete')
    wait_until(lambda: not process_is_alive(pid), 'the end of the task')
    agent.close()
    wait_until(lambda: not process_is_alive(driver_pid), 'the end of a driver without tasks')


def test_batch_work_ends_without_driver():
    agent = agent_configure().start()
    job_submit(agent, 'once', 'echo $$ ready; until [ -e $NOMAD_ALLOC_DIR/end ]; do sleep 0.1; done', 'batch')
    alloc = agent.wait_for_alloc('once')
    agent.wait_for_log(alloc['ID'], 'ready')
    pid, driver_pid = int(alloc_logs(agent, alloc).split()[0]), driver_pid_read(agent)
    agent.stop()
    (agent.data / 'alloc' / alloc['ID'] / 'alloc/end').touch()
    wait_until(lambda: not os.path.exists(f'/proc/{pid}'), 'the end of the work')
    os.kill(driver_pid, signal.SIGKILL)
    agent.start()
    agent.until(lambda: agent.allocs('once', 'failed') + agent.allocs('once', 'complete'), 'the end of the task')
    assert alloc_logs(agent, alloc).count('ready') == 1
    check_contains(str(task_events(agent, alloc)), 'the result is unknown')


def test_batch_work_ends_during_an_interrupted_start():
    agent = agent_configure().start()
    job_submit(agent, 'once', 'echo run >> $NOMAD_ALLOC_DIR/runs', 'batch', more='fail = "hang"')
    runs, = agent.until(lambda: list(agent.data.glob('alloc/*/alloc/runs')), 'the work')
    agent.kill()
    agent.start()
    agent.until(lambda: agent.allocs('once', 'complete') or runs.read_text().count('run') > 1, 'the decision of the client')
    assert runs.read_text() == 'run\n'


def test_start_outlives_the_agent():
    agent = agent_configure().start()
    job_submit(agent, 'j', 'echo $$ >> pids; exec sleep 600', 'batch', more='fail = "slow"',
               task='service {\nname = "web"\nport = "8080"\naddress_mode = "driver"\nprovider = "nomad"\n}')
    gate, = agent.until(lambda: list(agent.data.glob('alloc/*/t/starting')), 'the start')
    agent.kill()
    agent.start()
    log = agent.data / 'plugins/nomad-driver-script/log'
    agent.until(lambda: log.read_text().count('inspected') > 1 or agent.allocs('j', 'failed'), 'the decision of the client')
    gate.unlink()
    pid = agent.until(lambda: sum(int(file.read_text() or 0) for file in gate.parent.glob('pids')), 'the process')
    assert not agent.allocs('j', 'failed')
    agent.wait_for_alloc('j')
    service, = agent.until(lambda: agent.get('/v1/service/web'), 'a registered service')
    assert service['Address'] == '10.0.0.7', service
    agent.cli('job', 'stop', '-detach', 'j')
    agent.until(lambda: not process_is_alive(pid), 'the end of the process')


def test_recovered_config_has_a_number_from_a_template():
    agent = agent_configure().start()
    job_submit(agent, 'once', 'echo ready; until [ -e $NOMAD_ALLOC_DIR/end ]; do sleep 0.1; done', 'batch', more='level = "${LEVEL}"',
               task='template {\n data = "LEVEL=5"\n destination = "local/env"\n env = true\n}')
    alloc = agent.wait_for_alloc('once')['ID']
    agent.stop()
    agent.start()
    (agent.data / 'alloc' / alloc / 'alloc/end').touch()
    ended, = agent.until(lambda: agent.allocs('once', 'failed') + agent.allocs('once', 'complete'), 'the end of the task')
    assert ended['ClientStatus'] == 'complete', task_events(agent, ended)


def wait_for_decision(agent, alloc):
    agent.until(lambda: any(text in str(task_events(agent, alloc)) for text in ('may be running', 'Exit Code'))
                or agent.allocs(alloc['JobID'], 'failed'), 'the decision of the client')


def test_driver_is_removed_during_a_start():
    agent = agent_configure().start()
    job_submit(agent, 'j', 'echo $$ > $NOMAD_ALLOC_DIR/pid; exec sleep 600', more='fail = "hang"')
    pid = agent.until(lambda: sum(int(file.read_text() or 0) for file in agent.data.glob('alloc/*/alloc/pid')), 'the process')
    alloc, = agent.allocs('j')
    program = agent.etc / 'plugins/nomad-driver-script'
    hidden = program.rename(agent.etc / 'hidden')
    agent.proc.send_signal(signal.SIGHUP)
    wait_for_decision(agent, alloc)
    assert process_is_alive(pid) and agent.allocs('j', 'pending'), task_events(agent, alloc)
    agent.cli('job', 'stop', '-detach', 'j')
    hidden.rename(program)
    agent.proc.send_signal(signal.SIGHUP)
    agent.wait_for_alloc('j', 'complete')
    assert not process_is_alive(pid)


def test_driver_cannot_answer_a_recovery():
    agent = agent_configure().start()
    job_submit(agent, 'j', 'echo $$ ready; exec sleep 600')
    alloc = agent.wait_for_alloc('j')
    agent.wait_for_log(alloc['ID'], 'ready')
    pid, mark = int(alloc_logs(agent, alloc).split()[0]), agent.data / 'alloc' / alloc['ID'] / 'unavailable'
    mark.touch()
    os.kill(driver_pid_read(agent), signal.SIGKILL)
    wait_for_decision(agent, alloc)
    assert process_is_alive(pid) and 'Exit Code' not in str(task_events(agent, alloc))
    mark.unlink()
    wait_for_task(agent, alloc)
    agent.cli('job', 'stop', '-detach', 'j')
    agent.wait_for_alloc('j', 'complete')
    assert not process_is_alive(pid)


def test_driver_crashes_during_the_start_of_batch_work():
    agent = agent_configure().start()
    job_submit(agent, 'once', 'echo run >> $NOMAD_ALLOC_DIR/runs', 'batch', more='fail = "hang"')
    runs, = agent.until(lambda: list(agent.data.glob('alloc/*/alloc/runs')), 'the work')
    os.kill(driver_pid_read(agent), signal.SIGKILL)
    agent.until(lambda: 'the result is unknown' in str(agent.allocs('once', 'failed')) or runs.read_text().count('run') > 1,
                'the decision of the client')
    assert runs.read_text() == 'run\n'


@pytest.mark.full
@pytest.mark.parametrize('kill_signal, timeout', [('SIGWINCH', 60), ('SIGXFSZ', 120)], ids=['refused', 'unanswered'])
def test_failed_stop_is_forced(kill_signal, timeout):
    agent = agent_configure().start()
    job_submit(agent, 'j', 'echo $$ ready; exec sleep 600', task=f'kill_signal = "{kill_signal}"')
    alloc = agent.wait_for_alloc('j')
    agent.wait_for_log(alloc['ID'], 'ready')
    pid = int(alloc_logs(agent, alloc).split()[0])
    agent.cli('job', 'stop', '-detach', 'j')
    agent.until(lambda: agent.allocs('j', 'complete'), 'the second attempt to stop', timeout=timeout)
    assert not process_is_alive(pid)


@pytest.mark.parametrize('restarts_agent', [False, True])
def test_refused_recovery_destroys_the_task(restarts_agent):
    agent = agent_configure().start()
    job_submit(agent, 'j', 'echo $$ ready; exec env -i sleep 600 >/dev/null 2>&1')  # Only the driver finds this process.
    alloc = agent.wait_for_alloc('j')
    agent.wait_for_log(alloc['ID'], 'ready')
    pid = int(alloc_logs(agent, alloc).split()[0])
    (agent.data / 'alloc' / alloc['ID'] / 'broken').touch()
    if restarts_agent:
        agent.stop()
    os.kill(driver_pid_read(agent), signal.SIGKILL)
    if restarts_agent:
        agent.start()
    agent.until(lambda: not process_is_alive(pid), 'the end of the process')
    agent.until(lambda: 'processes may remain' in str(task_events(agent, alloc)), 'the warning')


# Declares a terabyte of zeros as the environment of the process, which needs no privileges.
ENDLESS_ENVIRONMENT = '''
import ctypes, mmap, signal, struct
libc = ctypes.CDLL(None)
zeros = mmap.mmap(-1, 1 << 40, mmap.MAP_PRIVATE | 0x4000)  # MAP_NORESERVE
start = ctypes.addressof(ctypes.c_char.from_buffer(zeros))
code, code_end, stack, data, data_end, heap = (int(open('/proc/self/stat').read().split()[i]) for i in (25, 26, 27, 44, 45, 46))
ranges = struct.pack('12QIi', code, code_end, data, data_end, heap, heap, stack, start, start, start, start + len(zeros), 0, 0, -1)
print('ready', libc.prctl(35, 14, ranges, len(ranges), 0), flush=True)  # PR_SET_MM_MAP
signal.pause()
'''


@pytest.mark.parametrize('as_root', [False, True])
def test_lost_processes_are_killed(as_root):
    """The driver loses tasks in WaitTask, RecoverTask and StartTask. Their processes have only the variables, the output or a parent.
    The endless environment of another job does not stop the search."""
    if as_root:
        launcher_allow(root_plugins='nomad-driver-script')
    agent = agent_configure().start()
    script = """export P='echo $$ >> pids; exec sleep 600'
        (setsid sh -c "$P" >/dev/null 2>&1 &)
        (setsid env -i sh -c "$P" &)
        setsid env -i sh -c "$P" >/dev/null 2>&1 &
        eval "$P" """

    def job_start(name, more=''):
        job_submit(agent, name, script, more=more)
        folder = agent.data / 'alloc' / agent.until(lambda: agent.allocs(name), 'the allocation')[0]['ID']
        file = folder / 't/pids'
        agent.until(lambda: file.exists() and file.read_text().count('\n') == 4, 'the processes')
        agent.wait_for_alloc(name, 'pending' if more else 'running')
        return folder, [int(pid) for pid in file.read_text().split()]

    job_submit(agent, 'endless', f"exec /usr/bin/python3 - <<'END'{ENDLESS_ENVIRONMENT}END")
    agent.wait_for_log(agent.wait_for_alloc('endless')['ID'], 'ready')
    jobs = {name: job_start(name) for name in ('other', 'wait', 'recover')} | {'start': job_start('start', 'fail = "hang"')}
    with contextlib.suppress(Failure):  # The task can end before the answer.
        agent.cli('alloc', 'signal', '-s', 'SIGXCPU', jobs['wait'][0].name)
    agent.wait_for_alloc('wait', 'failed')
    (jobs['recover'][0] / 'lost').touch()
    os.kill(driver_pid_read(agent), signal.SIGKILL)
    agent.wait_for_alloc('recover', 'failed')
    agent.wait_for_alloc('start', 'failed')
    alive = {name: sum(map(process_is_alive, pids)) for name, (_, pids) in jobs.items()}
    assert alive == {'other': 4, 'wait': 0, 'recover': 0, 'start': 0}


def test_lost_process_without_main_thread_is_killed():
    """The kernel shows the process as a zombie without variables and files, although a thread runs."""
    agent = agent_configure().start()
    job_submit(agent, 'j', """exec /usr/bin/python3 -c 'import ctypes, os, threading, time
thread = threading.Thread(target=time.sleep, args=[600])
thread.start()
print(os.getpid(), thread.native_id, "ready", flush=True)
ctypes.CDLL(None).pthread_exit(None)'""")
    alloc = agent.wait_for_alloc('j')['ID']
    pid, thread = map(int, agent.wait_for_log(alloc, 'ready').split()[:2])
    agent.until(lambda: not process_is_alive(pid), 'the end of the main thread')
    assert process_is_alive(thread)
    with contextlib.suppress(Failure):  # The task can end before the answer.
        agent.cli('alloc', 'signal', '-s', 'SIGXCPU', alloc)
    agent.wait_for_alloc('j', 'failed')
    assert not process_is_alive(thread)


@pytest.mark.parametrize('as_root', [False, True])
def test_shared_daemon_survives_a_lost_task(as_root):
    """Daemons have the output of a lost task. Their children have the variable or the output of another task."""
    if as_root:
        launcher_allow(root_plugins='nomad-driver-script')
    agent = agent_configure().start()

    def job_start(name, script=''):
        job_submit(agent, name, f'{script}\necho $$ $NOMAD_TASK_RUN_ID ready; exec sleep 600')
        alloc = agent.wait_for_alloc(name)['ID']
        return alloc, *agent.wait_for_log(alloc, 'ready').split()[:2]

    _, other_pid, other_id = job_start('other')
    alloc, lost_pid, _ = job_start('lost', f"""P='echo $PPID $$ >> pids; exec sleep 600'
        (setsid sh -c 'NOMAD_TASK_RUN_ID={other_id} sh -c "$0" & wait' "$P" &)
        (setsid env -i sh -c 'sh -c "$0" >/proc/{other_pid}/fd/1 & wait' "$P" &)""")
    file = agent.data / 'alloc' / alloc / 't/pids'
    agent.until(lambda: file.exists() and file.read_text().count('\n') == 2, 'the daemons')
    with contextlib.suppress(Failure):  # The task can end before the answer.
        agent.cli('alloc', 'signal', '-s', 'SIGXCPU', alloc)
    agent.wait_for_alloc('lost', 'failed')
    pids = [int(pid) for pid in file.read_text().split()]
    assert not process_is_alive(int(lost_pid)) and all(map(process_is_alive, pids))
    for pid in pids:
        os.kill(pid, signal.SIGKILL)


def test_slow_exit_of_the_driver_keeps_its_tasks():
    agent = agent_configure().start()
    job_submit(agent, 'j', 'echo $$ ready; exec sleep 600')
    alloc = agent.wait_for_alloc('j')
    agent.wait_for_log(alloc['ID'], 'ready')
    pid, driver = int(alloc_logs(agent, alloc).split()[0]), driver_pid_read(agent)
    with contextlib.suppress(Failure):  # The connection can end before the answer.
        agent.cli('alloc', 'signal', '-s', 'SIGPROF', alloc['ID'])
    agent.until(lambda: not process_is_alive(driver), 'the end of the driver')
    assert process_is_alive(pid)
    wait_for_task(agent, alloc)


def test_task_with_damaged_record_does_not_run_twice():
    agent = agent_configure().start()
    job_submit(agent, 'j', 'echo $$ >> pids; echo ready; exec sleep 600', 'batch')
    agent.wait_for_log(agent.wait_for_alloc('j')['ID'], 'ready')
    pids, = agent.data.glob('alloc/*/t/pids')
    agent.stop()
    journal, = agent.data.rglob('journal')
    journal.write_bytes(journal.read_bytes().replace(b'.0.task', b'damaged'))
    with pytest.raises(Failure, match='journal.accept'):
        agent.start()
    journal.with_suffix('.accept').touch()
    agent.start()
    agent.until(lambda: 'the result is unknown' in str(agent.allocs('j', 'failed')) or pids.read_text().count('\n') > 1, 'the decision of the client')
    assert [process_is_alive(int(pid)) for pid in pids.read_text().split()] == [False]


def test_missing_driver_after_a_reboot():
    agent = agent_configure().start()
    job_submit(agent, 'j', 'exec sleep 600')
    alloc = agent.wait_for_alloc('j')
    agent.stop()
    (agent.etc / 'plugins/nomad-driver-script').unlink()
    agent.change_boot_id()
    agent.start()
    agent.cli('job', 'stop', '-detach', 'j')
    agent.wait_for_alloc('j', 'complete')
    check_contains(str(task_events(agent, alloc)), 'has not confirmed the end')
