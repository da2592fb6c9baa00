# SPDX-License-Identifier: Apache-2.0
"""Commands with a running agent: their output, exit codes, hints and error messages."""
import concurrent.futures
import http.server
import json
import os
import pty
import re
import select
import signal
import socket
import subprocess
import threading
import time
import urllib.request

import pytest

from lib import BUILD, ROOT, Agent, Failure, PlainAgent, check_contains, check_equal, free_ports
from lib.installed import cluster_wait_until_ready

JOB = '''
job "%s" {
  type = "%s"
  %s
  group "g" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    %s
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "%s"]
      }
      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}'''
NEVER_AGAIN = 'reschedule {\n attempts = 0\n unlimited = false\n }'
QUICK = 'update {\n min_healthy_time = "0s"\n }'
LIVE = 'echo out; echo err >&2; while :; do sleep 1; done'
UNPLACED_GROUP = '''group "h" {
    constraint {
      attribute = "${attr.kernel.name}"
      value     = "none"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/true"
      }
    }
  }'''


def check_lacks(text, part):
    if part in text:
        raise Failure(f'{part!r} is not expected in {text!r}')


@pytest.fixture
def agent():
    started = Agent().start()
    yield started
    started.close()


def live_job_start(agent, name='live'):
    """Runs a service that writes two lines, and returns the ID of its allocation."""
    agent.cli('job', 'run', agent.job_file(JOB % (name, 'service', '', QUICK, LIVE)))
    return agent.wait_for_alloc(name)['ID']


def cli_with_hints(agent, *args, code=None, **env):
    """Returns the output of a command with hints."""
    return agent.cli(*args, code=code, NOMAD_CLI_SHOW_HINTS='', **env)


def cli_start(agent, *args):
    """Starts a command without waiting for its end."""
    return subprocess.Popen([agent.bin, *args], env=dict(os.environ, **agent.cli_env), text=True,
                            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)


def test_followed_logs_end_with_interrupt(agent):
    """'alloc logs -f' prints both streams. After an interrupt, no process holds them open."""
    p = cli_start(agent, 'alloc', 'logs', '-f', live_job_start(agent))
    check_equal((p.stdout.readline(), p.stderr.readline()), ('out\n', 'err\n'))
    p.send_signal(signal.SIGINT)
    check_equal(p.communicate(timeout=60), ('', ''))
    check_equal(p.returncode, 0)


def test_last_lines_of_logs(agent):
    """'alloc logs -tail' prints the last lines or bytes. Without it, the whole output is printed."""
    script = 'i=0; while [ $i -lt 3000 ]; do echo $i; i=$((i+1)); done'
    agent.cli('job', 'run', agent.job_file(JOB % ('count', 'batch', '', '', script)))
    agent.wait_for_alloc('count', 'complete')
    check_equal(agent.cli('alloc', 'logs', '-tail', '-n', '2', '-job', 'count'), '2998\n2999\n')
    check_equal(agent.cli('alloc', 'logs', '-tail', '-c', '5', '-job', 'count'), '2999\n')
    check_equal(len(agent.cli('alloc', 'logs', '-job', 'count').splitlines()), 3000)
    agent.cli('job', 'run', agent.job_file(JOB % ('much', 'batch', '', '', 'yes | head -c 12000000')))
    agent.wait_for_alloc('much', 'complete')
    check_equal(len(agent.cli('alloc', 'logs', '-job', 'much')), 12000000)


def test_debug_uses_region_of_environment(agent):
    """'operator debug' asks the region in NOMAD_REGION, and reports the error of the API."""
    output = agent.cli('operator', 'debug', '-duration=1s', '-interval=1s', code=1, NOMAD_REGION='nowhere')
    check_contains(output, 'No path to region')


def test_reason_of_failed_exec(agent):
    """'alloc exec' prints the reason of a failure, also if the agent closes the connection before the command has sent everything."""
    agent.cli('job', 'run', agent.job_file(JOB % ('dead', 'batch', '', NEVER_AGAIN, 'exit 3')))
    alloc = agent.wait_for_alloc('dead', 'failed')['ID']
    for _ in range(20):
        check_equal(agent.cli('alloc', 'exec', alloc, 'true', code=1),
              'failed to exec into task: task "t" is not running.\n')


def test_dispatch_waits_for_job(agent):
    """'job dispatch -wait' returns an exit code that depends on the result of the job."""
    for name, script, code in (('good', 'exit 0', 0), ('bad', 'exit 1', 2)):
        agent.cli('job', 'run', agent.job_file(JOB % (name, 'batch', 'parameterized {}', NEVER_AGAIN, script)))
        agent.cli('job', 'dispatch', '-wait', name, code=code)
    never = 'parameterized {}\n depends_on {\n job = "missing"\n timeout = "1s"\n }'
    agent.cli('job', 'run', agent.job_file(JOB % ('never', 'batch', never, NEVER_AGAIN, 'exit 0')))
    check_contains(agent.cli('job', 'dispatch', '-wait', 'never', code=2), 'has ended without an allocation')
    agent.cli('job', 'run', agent.job_file(JOB % ('cut', 'sysbatch', 'parameterized {}', '', 'exec sleep 900')))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(agent.cli, 'job', 'dispatch', '-wait', 'cut', code=2)
        child = agent.until(lambda: agent.get('/v1/jobs?prefix=cut/'), 'the dispatched job')[0]['ID']
        agent.cli('alloc', 'stop', '-detach', agent.wait_for_alloc(child)['ID'])
        check_contains(waiting.result(), 'was stopped before it had finished')
    agent.cli('job', 'run', agent.job_file(JOB % ('often', 'batch', 'parameterized {}\n periodic { crons = ["@yearly"] }', '', 'exit 0')))
    check_contains(agent.cli('job', 'dispatch', '-wait', 'often', code=1), 'without -wait')
    check_equal(agent.get('/v1/jobs?prefix=often/'), [])


def test_dispatch_waits_for_a_node_and_for_the_shutdown(agent):
    """'job dispatch -wait' outlasts a failed placement, and reports a stopped allocation only after its end."""
    agent.cli('job', 'run', agent.job_file(JOB % ('late', 'batch', 'parameterized {}', '', 'exit 0')))
    agent.cli('job', 'run', agent.job_file(JOB % ('slow', 'batch', 'parameterized {}', '', "trap 'sleep 1; exit' INT TERM; " + LIVE)))
    agent.cli('node', 'eligibility', '-self', '-disable')
    with concurrent.futures.ThreadPoolExecutor() as pool:
        late, slow = (pool.submit(agent.cli, 'job', 'dispatch', '-wait', name, code=code) for name, code in (('late', 0), ('slow', 2)))
        agent.until(lambda: sum(e['Status'] == 'blocked' for e in agent.get('/v1/evaluations')) == 2, 'the failed placements')
        agent.cli('node', 'eligibility', '-self', '-enable')
        child = agent.get('/v1/jobs?prefix=slow/')[0]['ID']
        agent.wait_for_log(agent.wait_for_alloc(child)['ID'], 'out')
        agent.cli('job', 'stop', '-detach', child)
        check_contains(late.result(), 'failed to place')
        check_contains(slow.result(), 'was stopped before it finished')
        check_lacks(slow.result(), 'finished with status "running"')


def test_restart_replaces_the_allocations_of_a_system_job(agent):
    """The command stops nothing if its token cannot create the evaluation that places the replacements."""
    text = JOB % ('each', 'system', QUICK, '', 'exec sleep 900')
    group = text[text.index('group "g"'):-1]
    agent.cli('job', 'run', agent.job_file(text.replace(group, ''.join(group.replace('"g"', f'"{name}"') for name in 'abc'))))
    old = {alloc['ID'] for alloc in agent.allocs('each')}
    agent.put('/v1/acl/policy/restart', {'Name': 'restart', 'Rules': 'namespace "default" {\n policy = "read"\n capabilities = ["alloc-lifecycle"]\n}'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['restart']})['SecretID']
    command = 'job', 'restart', '-yes', '-reschedule', '-batch-size=2', 'each'
    check_contains(agent.cli(*command, code=1, NOMAD_TOKEN=token), 'No allocation was stopped')
    check_equal([alloc['DesiredStatus'] for alloc in agent.allocs('each')], ['run'] * 3)
    agent.cli(*command)
    check_equal(len({alloc['ID'] for alloc in agent.allocs('each', 'running')} - old), 3)


def test_canary_of_a_system_job_is_not_beside_the_old_version(agent):
    update = 'update {\n min_healthy_time = "0s"\n canary = 100\n }'
    agent.cli('job', 'run', agent.job_file(JOB % ('each', 'system', update, '', 'exec sleep 900')))
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('each', 'system', update, '', 'exec sleep 901')))
    agent.until(lambda: agent.get('/v1/job/each/deployment')['JobVersion'] == 1, 'the update')
    status = cli_with_hints(agent, 'job', 'status', 'each')
    check_contains(status, 'replace the old version on their nodes', 'nomad job promote each')
    check_lacks(status, 'keep the old one')
    agent.cli('deployment', 'fail', '-detach', agent.get('/v1/job/each/deployment')['ID'])
    agent.cli('job', 'revert', 'each', '0')  # A stable version needs no promotion.
    check_equal(agent.get('/v1/job/each/deployment')['TaskGroups']['g']['DesiredCanaries'], 0)


def test_promotion_hint_names_groups_that_do_not_wait(agent):
    def run(seconds, *options):
        job = json.loads(agent.cli('job', 'run', '-output', agent.job_file(JOB % ('two', 'service', '', QUICK, f'exec sleep {seconds}'))))
        first = job['Job']['TaskGroups'][0]
        job['Job']['TaskGroups'].append({**first, 'Name': 'careful', 'Update': {**first['Update'], 'Canary': 1}})
        agent.cli('job', 'run', '-json', *options, agent.job_file(json.dumps(job)))
    run(900)
    run(901, '-detach')
    agent.until(lambda: agent.get('/v1/job/two/deployment')['JobVersion'] == 1, 'the update')
    check_contains(cli_with_hints(agent, 'job', 'status', 'two'), 'nomad job promote two', 'they keep the new version')


def test_restart_skips_paused_allocations(agent):
    agent.cli('job', 'run', agent.job_file(JOB % ('two', 'service', '', 'count = 2\n' + QUICK, 'exec sleep 900')))
    for alloc, code, text in zip(agent.allocs('two'), (0, 1), ('Restarting 1 allocation', 'Nothing was restarted')):
        agent.cli('alloc', 'pause', '-state=pause', alloc['ID'], 't')
        agent.until(lambda: agent.get(f'/v1/allocation/{alloc["ID"]}')['TaskStates']['t']['State'] == 'pending', 'the pause')
        check_contains(agent.cli('job', 'restart', '-on-error=fail', 'two', code=code), f'Skipping allocation "{alloc["ID"][:8]}"', text)
        check_contains(agent.cli('alloc', 'restart', alloc['ID'], code=1), 'it is paused')


def test_restart_of_pending_tasks(agent):
    """A task that waits for its next attempt starts at once. A task that waits for its first start is reported as skipped."""
    unwatched = 'update {\n max_parallel = 0\n }'
    job = JOB % ('waits', 'service', '', unwatched, 'exec sleep 900')
    agent.cli('job', 'run', '-detach', agent.job_file(with_template(job, '{{ with nomadVar "nomad/jobs/waits" }}{{ .k }}{{ end }}')))
    agent.until(lambda: 'Create the variable' in cli_with_hints(agent, 'job', 'status', 'waits'), 'the waiting task')
    check_contains(agent.cli('job', 'restart', '-yes', 'waits', code=1), 'Skipping allocation', 'Nothing was restarted')
    check_contains(agent.cli('alloc', 'restart', agent.allocs('waits')[0]['ID'], code=1), 'wait for their start')
    check_contains(agent.cli('job', 'restart', '-yes', '-reschedule', 'waits', code=1), 'it is pending', 'Nothing was rescheduled')

    job = JOB % ('again', 'service', '', unwatched, '[ -e local/ran ] && exec sleep 900; touch local/ran')
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace('attempts = 0', 'attempts = 1\n delay = "1h"\n interval = "24h"')))

    def task():
        return next(((alloc['TaskStates'] or {}).get('t', {}) for alloc in agent.allocs('again')), {})
    agent.until(lambda: task().get('Restarts') and task()['State'] == 'pending', 'the delay')
    check_contains(agent.cli('job', 'restart', '-yes', 'again'), 'successfully')
    agent.until(lambda: task()['State'] == 'running', 'the restart')


def test_restart_of_a_task_that_cannot_start(agent):
    program = agent.dir / 'shell'
    program.symlink_to('/bin/sh')
    job = JOB % ('two', 'service', '', f'count = 2\n{QUICK}\n{NEVER_AGAIN}', 'exec sleep 900')
    agent.cli('job', 'run', agent.job_file(job.replace('/bin/sh', str(program))))
    program.unlink()
    check_contains(agent.cli('job', 'restart', '-yes', 'two', code=1), 'did not start again', '1 of 2 allocations were not restarted')
    agent.wait_for_alloc('two', 'failed')
    spared = agent.wait_for_alloc('two')['ID']
    check_contains(agent.cli('alloc', 'exec', '-i=false', spared, 'echo', 'alive'), 'alive')
    check_contains(agent.cli('alloc', 'restart', spared, code=1), 'did not start again')


def test_restart_with_a_sidecar_and_a_pending_main_task(agent):
    side = 'task "side" {\n driver = "raw_exec"\n lifecycle {\n hook = "prestart"\n sidecar = true\n }\n config {\n command = "/bin/sleep"\n args = ["900"]\n }\n }'
    job = JOB % ('waits', 'service', '', 'update {\n max_parallel = 0\n }\n' + side, 'exec sleep 900')
    agent.cli('job', 'run', '-detach', agent.job_file(with_template(job, '{{ with nomadVar "nomad/jobs/waits" }}{{ .k }}{{ end }}')))
    agent.until(lambda: 'Missing: ' in json.dumps(agent.allocs('waits')), 'the waiting task')
    check_contains(agent.cli('job', 'restart', '-yes', 'waits', code=1), 'No main task was restarted')


def test_names_in_a_job_do_not_change_suggested_commands(agent):
    """As an option, the name of this job would send the operator's token to another address."""
    name = '-address=elsewhere:1'
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % (name, 'batch', 'parameterized {\n meta_required = ["a;reboot"]\n }', '', 'true')))
    check_contains(cli_with_hints(agent, 'job', 'dispatch', '--', name, code=1), "-meta 'a;reboot'=...")
    check_contains(cli_with_hints(agent, 'alloc', 'status', '--', name, code=1), f'nomad job allocs -- {name}')


def test_error_of_a_task_is_not_read_as_a_missing_variable(agent):
    job = JOB % ('sly', 'batch', '', NEVER_AGAIN, 'true')
    agent.cli('job', 'run', '-detach', agent.job_file(job.replace('/bin/sh', '/nomad.var.block(db) (Permission denied')))
    agent.wait_for_alloc('sly', 'failed')
    check_lacks(cli_with_hints(agent, 'job', 'status', 'sly'), 'acl policy apply')


def test_hint_for_failed_allocations_spares_the_running_ones(agent):
    script = '[ $NOMAD_ALLOC_INDEX = 0 ] && exec sleep 900'
    file = agent.job_file(JOB % ('work', 'batch', '', 'count = 2\n' + NEVER_AGAIN, script))
    agent.cli('job', 'run', file)
    agent.until(lambda: agent.allocs('work', 'running') and agent.allocs('work', 'failed'), 'one failure')
    check_contains(cli_with_hints(agent, 'job', 'plan', file), 'nomad job eval -force-reschedule work\n')
    running = agent.allocs('work', 'running')[0]['ID']
    agent.cli('job', 'eval', '-force-reschedule', 'work')
    check_equal(len(agent.allocs('work')), 3)
    check_equal(agent.get(f'/v1/allocation/{running}')['DesiredStatus'], 'run')


def test_policy_hints_of_several_jobs_work_together(agent):
    """Each job gets its own policy. That of a dispatched job is attached to its parent."""
    agent.cli('var', 'put', 'app/secret', 'k=v')
    commands = []
    for name in 'one', 'two':
        job = JOB % (name, 'batch', 'parameterized {}', '', 'true')
        agent.cli('job', 'run', agent.job_file(with_template(job, '{{ with nomadVar "app/secret" }}{{ .k }}{{ end }}')))
        child = re.search(r'Job ID = (\S+)', agent.cli('job', 'dispatch', '-detach', name))[1]
        commands.append(agent.until(lambda: re.search(r'To allow it, run: (.*)', cli_with_hints(agent, 'job', 'status', child)), 'the hint')[1])
    for command in commands:
        subprocess.run(command.replace('| nomad ', f'| {agent.bin} '), shell=True, check=True, capture_output=True, env=dict(os.environ, **agent.cli_env))
    for name in 'one', 'two':
        child = re.search(r'Job ID = (\S+)', agent.cli('job', 'dispatch', '-detach', name))[1]
        agent.until(lambda: agent.allocs(child, 'complete'), 'a job that has read the variable')


@pytest.mark.parametrize('path', ['*', 'app/secret@*'])
def test_no_policy_hint_for_a_pattern(agent, path):
    """The author of a job cannot make the hint grant more than one variable."""
    job = with_template(JOB % ('all', 'batch', '', NEVER_AGAIN, 'true'), '{{ with nomadVar "%s" }}{{ .k }}{{ end }}' % path)
    agent.cli('job', 'run', '-detach', '-allow-invalid-tasks', agent.job_file(job))
    agent.until(lambda: re.search('Missing: |Template failed', json.dumps(agent.allocs('all'))), 'the event')
    output = cli_with_hints(agent, 'job', 'status', 'all')
    check_lacks(output, 'acl policy apply')
    check_lacks(output, 'var put')


def test_path_of_a_secret_is_not_part_of_a_command(agent):
    """The job can read all paths of the namespace, so the servers answer that the variable is missing."""
    agent.put('/v1/acl/policy/all', {'Name': 'all', 'JobACL': {'Namespace': 'default', 'JobID': 'sly'},
                                     'Rules': 'namespace "default" { variables { path "*" { capabilities = ["read"] } } }'})
    secret = 'secret "s" {\n provider = "nomad"\n path = "a;reboot"\n }\n resources {'
    agent.cli('job', 'run', '-detach', agent.job_file((JOB % ('sly', 'batch', '', NEVER_AGAIN, 'true')).replace('resources {', secret)))
    agent.until(lambda: 'does not exist' in json.dumps(agent.allocs('sly')), 'the event')
    check_lacks(json.dumps(agent.allocs('sly')), 'var put')


def test_restart_with_new_allocation(agent):
    """'job restart -reschedule' replaces the allocation."""
    old = live_job_start(agent)
    text = agent.cli('job', 'restart', '-yes', '-reschedule', 'live')
    new = re.search(r'replaced by "(\w+)"', text).group(1)
    check_equal(text.rstrip().splitlines()[-1], 'Job restarted successfully!')
    agent.until(lambda: [x['ID'][:8] for x in agent.allocs('live', 'running')] == [new], 'the new allocation as the only running one')
    check_equal(old[:8] == new, False)


def test_drain_reports_fast_allocations(agent):
    """'node drain' also prints an allocation that has stopped before the command gets the answer to its drain request."""
    alloc = live_job_start(agent)

    class DelayingProxy(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            body = self.rfile.read(int(self.headers.get('Content-Length', 0)))
            with urllib.request.urlopen(urllib.request.Request(agent.addr + self.path, body or None, agent.headers, method=self.command)) as answer:
                text, index = answer.read(), answer.headers.get('X-Nomad-Index', '0')
            if self.command != 'GET':
                agent.wait_for_alloc('live', 'complete')
            self.send_response_only(200)
            self.send_header('X-Nomad-Index', index)
            self.end_headers()
            self.wfile.write(text)
        do_PUT = do_POST = do_GET  # noqa: N815

    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), DelayingProxy) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        text = agent.cli('node', 'drain', '-enable', '-self', '-yes', '-force', NOMAD_ADDR=f'http://127.0.0.1:{proxy.server_port}')
        proxy.shutdown()
    check_contains(text, f'Alloc "{alloc}" status running -> complete')


def test_unanswered_write_is_sent_once(agent):
    """A write follows a read, and its connection closes without a response."""
    job, writes = {'ID': 'j', 'Namespace': 'default'}, []

    class Server(http.server.BaseHTTPRequestHandler):
        protocol_version = 'HTTP/1.1'

        def do_GET(self):  # noqa: N802
            text = json.dumps([job] if '/jobs' in self.path else job).encode()
            self.send_response_only(200)
            self.send_header('Content-Length', len(text))
            self.end_headers()
            self.wfile.write(text)

        def do_PUT(self):  # noqa: N802
            writes.append(self.rfile.read(int(self.headers['Content-Length'])))
            self.close_connection = True

    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), Server) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f'http://127.0.0.1:{server.server_port}'
        agent.cli('job', 'dispatch', 'j', code=1, NOMAD_ADDR=address)
        server.shutdown()
    check_equal(len(writes), 1)


def test_failed_health_query_is_reported(agent):
    """Nomad's agents answer 404, which is no failure."""
    class Server(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            self.send_response_only(status if '/jobs/health' in self.path else 200)
            self.end_headers()
            self.wfile.write(b'[]')

    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), Server) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for status in 500, 403, 404:
            for command in ('job', 'status'), ('service', 'list'):
                output = agent.cli(*command, NOMAD_ADDR=f'http://127.0.0.1:{server.server_port}', NOMAD_CLI_SHOW_HINTS='')
                check_equal(output.count('The health of jobs is unknown'), int(status != 404))
        server.shutdown()


def test_verdict_from_before_the_success_is_not_printed(agent):
    verdicts = [{'State': 'progressing', 'Reason': 'Check "alive" fails'}, {'State': 'healthy'}]

    class Server(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            self.rfile.read(int(self.headers.get('Content-Length', 0)))
            answer = [verdicts.pop(0)] if '/jobs/health' in self.path else {'ID': 'j', 'EvalID': 'e', 'Status': 'complete'}
            self.send_response_only(200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        do_PUT = do_GET  # noqa: N815

    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), Server) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        file = agent.job_file(JOB % ('j', 'service', '', '', LIVE))
        output = cli_with_hints(agent, 'job', 'run', file, code=0, NOMAD_ADDR=f'http://127.0.0.1:{server.server_port}')
        server.shutdown()
    check_equal(('progressing' in output, verdicts), (False, []))


def test_canceled_drain_is_an_error(agent):
    """If a drain is canceled, its monitor ends with an error, and does not report a complete drain."""
    live_job_start(agent)
    job = agent.get('/v1/job/live')
    job['TaskGroups'][0]['Count'] = 3  # the drain cannot stop all three, because no other node can run a replacement
    agent.put('/v1/jobs', {'Job': job})
    agent.until(lambda: len(agent.allocs('live', 'running')) == 3, 'three allocations')
    with concurrent.futures.ThreadPoolExecutor() as pool:
        monitor = pool.submit(agent.cli, 'node', 'drain', '-enable', '-no-deadline', '-ignore-system', '-self', '-yes', code=1)
        agent.until(lambda: agent.get('/v1/nodes')[0]['Drain'], 'the drain')
        agent.cli('node', 'drain', '-disable', '-self', '-yes')
    check_contains(monitor.result(), 'was canceled', 'nomad node drain -enable -no-deadline -ignore-system ')
    check_lacks(monitor.result(), 'Drain complete')


def test_drain_reports_allocations(agent):
    """'node drain' prints the status of each allocation that it stops."""
    alloc = live_job_start(agent)
    text = agent.cli('node', 'drain', '-enable', '-self', '-yes', '-deadline', '1s')
    check_contains(text, f'Alloc "{alloc}" status running -> complete')
    check_contains(text.splitlines()[-1], 'All allocations on node')
    text = agent.cli('node', 'drain', '-disable', '-self', code=1)
    check_equal(text.endswith('Failed to parse answer: EOF\n'), True)


def test_drain_reports_what_still_runs(agent):
    """A drain does not wait for allocations that it leaves, or call them stopped. A token without read-job learns that it sees none."""
    agent.cli('job', 'run', agent.job_file(JOB % ('live', 'system', '', QUICK, LIVE)))
    node = agent.wait_for_alloc('live')['NodeID']
    for options in ['-enable', '-yes', '-ignore-system'], ['-monitor']:
        text = cli_with_hints(agent, 'node', 'drain', *options, node, code=0)
        check_contains(text, '1 allocation can still run')
        check_lacks(text, 'have stopped')
        check_lacks(text, 'read-job')
    agent.put('/v1/acl/policy/nodes', {'Name': 'nodes', 'Rules': 'node { policy = "write" }'})
    token = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['nodes']})['SecretID']
    for args in ['drain', '-monitor', node], ['status', '-allocs'], ['status', '-short', node]:
        check_contains(cli_with_hints(agent, 'node', *args, code=0, NOMAD_TOKEN=token), 'capability read-job')
    check_contains(agent.cli('node', 'drain', '-monitor', node, NOMAD_TOKEN=token), 'that this token can read have stopped')


def test_drain_without_access_control():
    text = cli_with_hints(PlainAgent(BUILD).start(), 'node', 'drain', '-enable', '-self', '-yes', code=0)
    check_contains(text, 'All allocations on node')
    check_lacks(text, 'read-job')


def test_volume_on_ineligible_node(agent):
    """The hint names the node that has a volume, and does not advise to create an empty one."""
    Agent(name='other', join=agent).start()
    node = next(node['ID'] for node in agent.get('/v1/nodes') if node['Name'] == 'e2e')
    agent.cli('volume', 'create', '-', stdin=f'type = "host"\nname = "data"\nplugin_id = "mkdir"\nnode_id = "{node}"\n')
    agent.cli('node', 'eligibility', '-disable', node)
    file = agent.job_file(JOB % ('db', 'batch', '', 'volume "v" {\n type = "host"\n source = "data"\n }', LIVE))
    output = cli_with_hints(agent, 'job', 'plan', file)
    check_contains(output, 'which is on "e2e" (dc1, pool default, ready, ineligible)')
    check_lacks(output, 'volume create')


def test_detach_with_prefix_of_node(agent):
    """'volume detach' completes a prefix of a node ID, and sends an unknown ID unchanged."""
    node, paths = agent.get('/v1/nodes')[0]['ID'], []

    class Recorder(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(agent.get(self.path)).encode())

        def do_DELETE(self):
            paths.append(self.path)
            self.send_response(200)
            self.end_headers()

    server = http.server.HTTPServer(('127.0.0.1', 0), Recorder)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    removed = '00000000-0000-4000-8000-000000000000'
    for given, sent in (node[:8], node), (removed, removed):
        agent.cli('volume', 'detach', 'db', given, NOMAD_ADDR=f'http://127.0.0.1:{server.server_port}')
        check_contains(paths.pop(), f'node={sent}')


def test_remedy_for_program_that_cannot_start(agent):
    """The hints of a task whose program cannot start say what to change."""
    for name, command, remedy in ('mode', '/etc/passwd', 'mode of the file'), ('path', 'missing', 'artifact block'):
        text = JOB % (name, 'batch', '', 'reschedule {\n attempts = 0\n }', '')
        agent.cli('job', 'run', '-detach', agent.job_file(text.replace('/bin/sh', command)))
        check_contains(cli_with_hints(agent, 'alloc', 'status', agent.wait_for_alloc(name, 'failed')['ID']), remedy)


def test_start_of_stopped_batch_job(agent):
    """'job start' runs a stopped batch job again."""
    agent.cli('job', 'run', agent.job_file(JOB % ('once', 'batch', '', '', 'exit 0')))
    agent.cli('job', 'stop', 'once')
    agent.cli('job', 'start', 'once')


def test_job_init_templates(agent):
    """'job init' uses templates that are stored in variables."""
    check_equal(agent.cli('job', 'init', '-list-templates', code=1), 'No variables in nomad/job-templates\n')
    agent.until(lambda: agent.get('/v1/operator/keyring/keys'), 'a root key')
    agent.cli('var', 'put', 'nomad/job-templates/web', 'template=job "x" {}')
    agent.cli('job', 'init', '-template', 'web', 'new.hcl')
    check_equal((agent.dir / 'new.hcl').read_text(), 'job "x" {}')

    agent.cli('var', 'put', 'nomad/job-templates/db', 'description=kept')
    check_contains(cli_with_hints(agent, 'var', 'put', 'nomad/job-templates/db', 'template=x', code=1), 'delete the items')
    command = re.search('template: (.*)', agent.cli('job', 'init', '-template', 'db', 'db.hcl', code=1))[1]
    subprocess.run(re.sub('@file', '@new.hcl', command.replace('nomad var', f'{agent.bin} var'), flags=re.I),
                   shell=True, check=True, cwd=agent.dir, env=dict(os.environ, **agent.cli_env))
    check_equal(agent.get('/v1/var/nomad/job-templates/db')['Items'], {'description': 'kept', 'template': 'job "x" {}'})


def test_values_of_variables(agent):
    """'var put' rejects values that a variable cannot store. 'var get' returns others unchanged."""
    agent.until(lambda: agent.get('/v1/operator/keyring/keys'), 'a root key')
    (agent.dir / 'blob').write_bytes(b'abc\0def')
    (agent.dir / 'latin').write_bytes(b'caf\xe9')
    for name in 'blob', 'latin':
        output = agent.cli('var', 'put', '-force', 'a/b', f'k=@{name}', code=1)
        check_contains(output, 'the value of "k" is not text')
    (agent.dir / 'rules.hcl').write_bytes(b'namespace "x" {}\0')
    check_contains(agent.cli('acl', 'policy', 'apply', 'p', 'rules.hcl', code=1), 'contains null bytes')
    output = agent.cli('var', 'put', '-force', '/x//y/', 'k=v', 'a b=c', 'k.l=d')
    check_contains(output, '"a b" contains [" "]. Templates can read it only with {{ index . "a b" }}', '"k.l"')
    for path in 'x/y', '/x/y', 'x//y':
        check_equal(agent.cli('var', 'get', '-item', 'k', path), 'v')  # without a line end: not a terminal


def test_followed_logs_end_with_allocation(agent):
    """'alloc logs -f' ends when the allocation has ended."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('short', 'batch', '', NEVER_AGAIN, 'echo hello; sleep 2')))
    agent.until(lambda: agent.allocs('short', 'running') or agent.allocs('short', 'complete'), 'the start of the task')
    out, _ = cli_start(agent, 'alloc', 'logs', '-f', '-job', 'short').communicate(timeout=60)
    check_equal(out, 'hello\n')


@pytest.mark.parametrize('checks_before_data', [0, 1])
def test_followed_logs_end_between_heartbeats(agent, checks_before_data):
    """'alloc logs -f' ends although no second passes without a heartbeat, and waits for a stream that begins late."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('short', 'batch', '', NEVER_AGAIN, 'true')))
    alloc, requests = agent.wait_for_alloc('short', 'complete')['ID'], threading.Semaphore(0)

    class Node(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            self.send_response_only(200)
            self.end_headers()
            if '/fs/logs/' not in self.path:
                self.wfile.write(json.dumps(agent.get(self.path)).encode())
                if self.path.startswith('/v1/allocation/'):
                    requests.release()
                return
            if 'type=stdout' in self.path:
                for _ in range(1 + checks_before_data):  # The first request selects the task.
                    requests.acquire()
                self.wfile.write(b'{"Data":"aGVsbG8K"}')
            while not select.select([self.connection], [], [], 0.2)[0]:  # until the command closes the connection
                self.wfile.write(b'{}')

    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), Node) as node:
        threading.Thread(target=node.serve_forever, daemon=True).start()
        check_equal(agent.cli('alloc', 'logs', '-f', alloc, NOMAD_ADDR=f'http://127.0.0.1:{node.server_port}'), 'hello\n')
        node.shutdown()


def test_reason_of_failed_deployment(agent):
    """'job run' prints once why a deployment has failed, and the command that prints more."""
    quick = 'update {\n min_healthy_time = "2m"\n progress_deadline = "0"\n }\n'
    for name, script, where in (('bad', 'echo no >&2; exit 3', r'nomad alloc logs -stderr \w{8} t\n'),
                                ('plain', 'echo no; exit 3', r'nomad alloc logs \w{8} t\n'),
                                ('mute', 'exit 3', 'The task wrote nothing\n')):
        output = agent.cli('job', 'run', agent.job_file(JOB % (name, 'service', '', quick + NEVER_AGAIN, script)), code=1)
        check_equal(len(re.findall(r'task "t": Terminated: Exit Code: 3', output)), 1)
        check_equal(bool(re.search(where, output)), True)


@pytest.mark.parametrize('other_group', ['', UNPLACED_GROUP], ids=['alone', 'beside_a_worse_fault'])
@pytest.mark.full_cases('beside_a_worse_fault')
def test_reason_of_unhealthy_deployment(agent, other_group):
    """The tasks run, but a check of their service fails: 'job run' and 'job status' print the result of the check."""
    service = '''network {
      port "http" {}
    }
    service {
      name     = "page"
      port     = "http"
      provider = "nomad"
      check {
        name     = "alive"
        type     = "http"
        path     = "/none"
        interval = "1s"
        timeout  = "30s"
      }
    }
    update {
      min_healthy_time  = "1s"
      healthy_deadline  = "15s"
      progress_deadline = "16s"
    }
'''
    file = agent.job_file(JOB % ('page', 'service', other_group, service + NEVER_AGAIN,
                                 'exec busybox httpd -f -p 127.0.0.1:$NOMAD_PORT_http'))
    if other_group:  # Only a hint names the check before the deployment has failed.
        output = cli_with_hints(agent, 'job', 'run', file, code=1)
        check_contains(output.partition('Failed due to')[0], 'Check "alive" of service "page" fails: status 404, ')
        return
    output = agent.cli('job', 'run', file, code=1)
    check_contains(output, 'Check "alive" of service "page" fails: status 404, ')
    check_contains(agent.cli('job', 'status', 'page', NOMAD_CLI_SHOW_HINTS=''), 'Check "alive" of service "page" fails')


def test_hints_do_not_wait_for_a_silent_node():
    server = Agent(name='server', jobs=False).start(node=False)
    client = Agent(name='client', join=server)
    cluster_wait_until_ready([server], [client.spawn()])
    file = server.job_file(JOB % ('live', 'service', UNPLACED_GROUP, 'update {\n min_healthy_time = "2m"\n }', LIVE))
    server.cli_env['NOMAD_CLI_SHOW_HINTS'] = ''
    server.cli('job', 'run', '-detach', file)
    server.wait_for_alloc('live')
    deployment = server.get('/v1/job/live/deployment')['ID']
    client.proc.send_signal(signal.SIGSTOP)
    try:
        monitor = cli_start(server, 'deployment', 'status', '-monitor', deployment)
        assert any('No node can run' in line for line in monitor.stderr)
        server.cli('deployment', 'fail', '-detach', deployment)
        monitor.communicate(timeout=30)
    finally:
        client.proc.send_signal(signal.SIGCONT)


def test_plan_of_rolling_update(agent):
    """'job plan' counts allocations that are replaced later as ignored. A hint explains this."""
    slow = 'count = 3\n update {\n min_healthy_time = "0s"\n max_parallel = 1\n }'
    agent.cli('job', 'run', agent.job_file(JOB % ('roll', 'service', '', slow, LIVE)))
    file = agent.job_file(JOB % ('roll', 'service', '', slow, LIVE.replace('out', 'more')))
    check_contains(agent.cli('job', 'plan', file, code=1, NOMAD_CLI_SHOW_HINTS=''), 'The other allocations (2) are replaced later, 1 at a time')


def test_suggestions_for_unknown_names(agent):
    """Unknown commands, keys of files and options of plugins are reported, with a similar name that exists."""
    hints = {'NOMAD_CLI_SHOW_HINTS': ''}
    check_contains(agent.cli('job', 'rum', 'x.hcl', code=1, **hints), 'There is no command "job rum"; did you mean "job run"?')
    check_contains(agent.cli('job', 'run', 'x.hcl', '-detach', code=1, **hints), 'Move -detach before the first argument')
    check_lacks(agent.cli('job', 'run', 'x.hcl', 'detach', code=1, **hints), 'Options must come')
    check_contains(agent.cli('jbo', code=127, **hints), 'did you mean "job"?')
    check_contains(agent.cli('jb', 'status', code=127, **hints), 'There is no command "jb"; did you mean "job"?')
    check_contains(agent.cli('ps', code=127, **hints), 'There is no command "ps"; did you mean "status"?')
    check_contains(agent.cli('up', '-d', code=127, **hints), 'There is no command "up"; did you mean "run"?')
    (agent.dir / 'docker-compose.yml').write_text('version: "3"\nservices:\n  web:\n    image: nginx\n')
    check_contains(agent.cli('job', 'run', str(agent.dir / 'docker-compose.yml'), code=1, **hints), 'is a Compose file')
    check_contains(agent.cli('server', 'force-leave', 'nobody', **hints), 'No server has the name "nobody". Existing servers: e2e.global')
    check_equal(agent.cli('server', 'force-leave', 'nobody'), '')
    check_contains(agent.cli('nosuch', code=127, **hints), 'There is no command "nosuch".')
    check_lacks(agent.cli('job', code=1, **hints), 'There is no command')
    (agent.dir / 'see.hcl').write_text('namespace "x" {\n  policy = "read"\n  capabilitys = ["submit-job"]\n}\n')
    output = agent.cli('acl', 'policy', 'apply', 'see', 'see.hcl')
    check_contains(output, "'capabilitys' has no effect in namespace")
    known = 'name = "v"\ntype = "host"\nplugin_id = "mkdir"\n'
    for text, code, wanted in ((known + 'capcity_min = "1MB"\n', 0, 'did you mean "capacity_min"?'),
                               (known + 'capability {\n acess_mode = "x"\n}\n', 1, 'invalid capability: invalid key: acess_mode')):
        (agent.dir / 'v.hcl').write_text(text)
        check_contains(agent.cli('volume', 'create', 'v.hcl', code=code, **hints), wanted)
    (agent.dir / 'p.hcl').write_text('node_pool "p" {\n  descripton = "x"\n}\n')
    check_contains(agent.cli('node', 'pool', 'apply', 'p.hcl', code=1), 'Did you mean "description"?')
    (agent.dir / 'n.hcl').write_text('name = "n"\ndescripton = "x"\n')
    check_contains(agent.cli('namespace', 'apply', 'n.hcl', **hints), 'did you mean "description"?')
    output = agent.cli('acl', 'auth-method', 'create', '-name', 'm', '-type', 'OIDC', '-max-token-ttl', '1h', '-token-locality',
                 'local', '-config', '{"OIDCClientId": "x", "OIDCDiscoveryURI": "x"}', code=1, **hints)
    check_contains(output, '"OIDCDiscoveryURI" is not known in the configuration of an auth method; did you mean "OIDCDiscoveryURL"?')
    check_lacks(output, 'OIDCClientId')
    (agent.dir / 'j.json').write_text(json.dumps({'Job': {'ID': 'j', 'taskgroups': [{'Name': 'g', 'Cuont': 2}]}}))
    output = agent.cli('job', 'run', '-output', '-json', 'j.json', **hints)
    check_equal('"Cuont" is not known in TaskGroups; did you mean "Count"?' in output and 'taskgroups"' not in output.split('{')[0], True)


def test_hints_with_correct_command(agent):
    """An error is followed by a hint with the correct command, unless hints are disabled."""
    hints = {'NOMAD_CLI_SHOW_HINTS': ''}
    live_job_start(agent)
    for args, way in ((('alloc', 'exec', 'live', 'ls'), 'nomad alloc exec -job live ...'),
                      (('alloc', 'restart', 'live'), 'nomad job restart live'),
                      (('alloc', 'signal', 'live'), 'nomad job allocs live')):
        check_contains(agent.cli(*args, code=1, **hints), way)
        check_lacks(agent.cli(*args, code=1), way)
    needs = 'parameterized {\n meta_required = ["format", "size"]\n}'
    agent.cli('job', 'run', agent.job_file(JOB % ('draw', 'batch', needs, '', 'true')))
    check_contains(agent.cli('job', 'dispatch', 'draw', code=1, **hints), '-meta format=... -meta size=...')
    file = agent.job_file(JOB % ('v', 'batch', '', '', 'true'))
    output = agent.cli('job', 'run', '-var', 'whoo=moon', file, code=1, **hints)
    check_equal('\nvariable "whoo" {\n' in output and '<nil>' not in output, True)
    (agent.dir / 'v.hcl').write_text('name = "notes"\ntype = "host"\nplugin_id = "mkdir"\n')
    agent.cli('volume', 'create', 'v.hcl')
    check_contains(agent.cli('volume', 'create', 'v.hcl', code=1, **hints), 'A volume "notes" already exists')
    check_contains(agent.cli('volume', 'delete', 'notes', code=1, **hints), 'nomad volume delete -type host notes')
    agent.cli('volume', 'delete', '-type', 'host', 'notes')
    file = agent.job_file(JOB % ('found', 'service', '', 'service {\n name = "x"\n}', LIVE))
    check_contains(agent.cli('job', 'plan', file, code=None, **hints), 'Without Consul: service { provider = "nomad" }')


def test_success_does_not_vouch_for_new_tasks(agent):
    """Commands that start tasks without a new deployment say that their success does not show the health."""
    file, note = agent.job_file(JOB % ('live', 'service', '', QUICK, LIVE)), 'deployment had ended before'
    for _ in range(2):
        check_lacks(cli_with_hints(agent, 'job', 'run', file, code=0), note)
    alloc = agent.wait_for_alloc('live')['ID']
    check_contains(cli_with_hints(agent, 'job', 'restart', '-yes', 'live', code=0), 'nomad job status -namespace default live\n')
    check_contains(cli_with_hints(agent, 'alloc', 'stop', alloc, code=0), note)


def test_hints_for_canary(agent):
    """A deployment waits for its promotion: commands print how to promote it, and whether this is possible yet."""
    hints = {'NOMAD_CLI_SHOW_HINTS': ''}
    job = JOB % ('live', 'service', '', 'update {\n canary = 1\n min_healthy_time = "%s"\n }', LIVE)
    live_job_start(agent)
    agent.cli('job', 'run', '-detach', agent.job_file((job % '240s').replace('echo out', 'echo old')))
    agent.until(lambda: 'requires manual promotion' in agent.cli('job', 'status', 'live'), 'a canary that waits for its promotion')
    check_contains(agent.cli('job', 'status', 'live', **hints), '0 of 1 canaries are healthy. When all are healthy, replace the old one: nomad job promote live\n')
    deployment = agent.get('/v1/job/live/deployment')['ID']
    check_contains(agent.cli('deployment', 'unblock', deployment), 'was not blocked')
    agent.cli('deployment', 'pause', deployment)
    check_lacks(agent.cli('deployment', 'status', deployment, **hints), 'nomad job promote')
    agent.cli('deployment', 'resume', '-detach', deployment)
    check_contains(agent.cli('deployment', 'status', deployment, **hints), 'nomad job promote live\n')
    check_contains(agent.cli('job', 'promote', 'live', code=1, **hints), 'must be healthy before they can be promoted')
    agent.cli('job', 'run', '-detach', agent.job_file((job % '0s').replace('echo out', 'echo new')))
    p = cli_start(agent, 'job', 'eval', 'live')
    try:
        for line in p.stderr:
            if 'To replace the old one: nomad job promote live' in line:
                break
        else:
            raise Failure("'job eval' does not print how to promote the canary")
        agent.cli('job', 'promote', '-detach', 'live')
        p.communicate(timeout=60)
        check_equal(p.returncode, 0)
    finally:
        p.kill()


def test_job_of_other_region(agent):
    """A job file for an unknown region is validated. 'job run' names the existing regions."""
    output = agent.cli('job', 'validate', agent.job_file(JOB % ('w', 'batch', 'region = "west"', NEVER_AGAIN, 'true')))
    check_contains(output, 'Job validation successful', 'No path to region')
    both = agent.job_file(JOB % ('w', 'batch', 'multiregion {\n region "global" {}\n region "west" {}\n}', NEVER_AGAIN, 'true'))
    output = cli_with_hints(agent, 'job', 'run', '-detach', both, code=1)
    check_contains(output, 'The job contains a region that no server knows. Existing regions: global')


def test_multiregion_job_ignores_an_unlisted_region(agent):
    """No server knows the region of the file, as with "global" in a cluster of named regions."""
    file = agent.job_file(JOB % ('unlisted', 'batch', 'region = "west"\nmultiregion {\n region "global" {}\n}', NEVER_AGAIN, 'true'))
    check_contains(agent.cli('job', 'plan', file, code=1), 'job run -check-index 0')
    check_contains(agent.cli('job', 'run', '-detach', file), 'The region "west" has no effect', 'Job registration successful')
    agent.cli('job', 'stop', '-detach', '-purge', 'unlisted')


def test_launch_times_in_zone_of_job(agent):
    """Commands print the next launch of a periodic job in the time zone of the job."""
    when = 'periodic {\n crons = ["0 3 * * *"]\n time_zone = "Asia/Tokyo"\n }'
    file = agent.job_file(JOB % ('tokyo', 'batch', when, NEVER_AGAIN, 'true'))
    for output in agent.cli('job', 'plan', file, code=None), agent.cli('job', 'run', file), agent.cli('job', 'status', 'tokyo'):
        check_contains(output, 'T03:00:00+09:00')


def test_no_launch_time_without_a_launch(agent):
    """As in Nomad, an expression without a further time cancels the expressions before it."""
    for settings in 'crons = ["@daily"]\n enabled = false', 'crons = ["@daily", "0 0 1 1 * 2020"]':
        file = agent.job_file(JOB % ('never', 'batch', f'periodic {{\n {settings}\n }}', NEVER_AGAIN, 'true'))
        for output in agent.cli('job', 'plan', file, code=None), agent.cli('job', 'run', file):
            assert 'from now' not in output
        check_contains(agent.cli('job', 'status', 'never'), 'Next Periodic Launch = none')


def test_job_named_with_dots(agent):
    """The job ID '..' does not change the path of requests."""
    file = agent.dir / 'dots.json'
    task = {'Name': 't', 'Driver': 'raw_exec', 'Config': {'command': '/bin/true'}}
    file.write_text(json.dumps({'Job': {'ID': '..', 'Name': '..', 'Type': 'batch', 'Datacenters': ['none'],
                                        'TaskGroups': [{'Name': 'g', 'Count': 1, 'Tasks': [task]}]}}))
    agent.cli('job', 'run', '-detach', '-json', str(file))
    agent.cli('job', 'stop', '-detach', '-purge', '..')
    check_equal([j['ID'] for j in agent.get('/v1/jobs')], [])


def test_links_to_web_page(agent):
    """Hints contain the address of the job in the web UI. 'nomad ui' opens it if there is a browser."""
    browser = agent.dir / 'xdg-open'
    browser.write_text(f'#!/bin/sh\necho "$1" > {agent.dir}/part && mv {agent.dir}/part {agent.dir}/opened\n')
    browser.chmod(0o755)
    opened = lambda: (agent.dir / 'opened').exists() and (agent.dir / 'opened').read_text().strip()  # noqa: E731
    page = f'{agent.addr}/ui/jobs/web@default'
    output = agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('web', 'batch', '', NEVER_AGAIN, 'true')), NOMAD_CLI_SHOW_HINTS='')
    check_contains(output, f'==> View this job in the Web UI: {page}\n')
    check_lacks(agent.cli('job', 'status', '-json', 'web', NOMAD_CLI_SHOW_HINTS=''), 'Web UI')
    check_equal(agent.cli('ui', '-show-url', 'web'), f'URL for web UI: {agent.addr}/ui/jobs/web\n')
    agent.cli('job', 'status', '-ui', 'web', PATH=f'{agent.dir}:/usr/bin:/bin')
    agent.until(lambda: opened() == page, 'the address in the browser')
    check_contains(agent.cli('ui', PATH='/nonexistent', code=1), 'Open the URL in a browser')


def test_reason_of_waiting_job(agent):
    """Hints name the last error of a task, the constraint or resource that prevents a placement, and the nearest node."""
    agent.cli('job', 'run', '-detach', agent.job_file((JOB % ('ill', 'service', '', '', 'exit 3')).replace('attempts = 0', 'attempts = 9')))
    agent.until(lambda: 'Terminated: Exit Code: 3' in agent.cli('job', 'status', 'ill', NOMAD_CLI_SHOW_HINTS=''), 'the exit code of the task in a hint')
    check_lacks(agent.cli('job', 'status', 'ill'), 'Exit Code')
    output = agent.cli('job', 'run', agent.job_file((JOB % ('big', 'batch', '', '', 'true')).replace('memory = 32', 'memory = 99000000')),
                 code=2, NOMAD_CLI_SHOW_HINTS='')
    agent.until(lambda: 'Job "big" is progressing: No node can run' in agent.cli('job', 'status', NOMAD_CLI_SHOW_HINTS=''), 'the reason below the list')
    check_contains(agent.cli('job', 'status', '-namespace', '*', NOMAD_CLI_SHOW_HINTS=''), 'Job "big" is progressing')
    check_lacks(agent.cli('job', 'status'), 'No node can run')
    batch = JOB % ('%s', 'batch', '%s', '%s', 'exec sleep 600')
    for n, (job, group, why) in enumerate((('datacenters = ["west"]', '', 'and no node there is ready. The cluster has: "e2e" (dc1, pool default, ready)'),
                            ('', 'constraint {\n attribute = "${meta.rack}"\n value = "r9"\n }', 'The value is not set on "e2e"'),
                            ('', 'constraint {\n attribute = "${attr.kernal.name}"\n value = "linux"\n }', 'Did you mean ${attr.kernel.name}?'),
                            ('', 'count = 2\n constraint {\n distinct_hosts = true\n }', '2 nodes are required, and the job can run on 1.'),
                            ('', 'volume "v" {\n type = "csi"\n source = "photos"\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n }',
                             'The volume photos does not exist'),
                            ('', 'volume "v" {\n type = "host"\n source = "nix"\n }', 'host volume "nix". Nodes have: none'),
                            ('', 'SECRET', 'No node has the secrets plugin "dice" that a secret block requires. Nodes have: '))):
        text = batch % (f'far{n}', job, group.replace('SECRET', ''))
        secret = 'secret "x" {\n provider = "dice"\n path = "six"\n }\n' * (group == 'SECRET')
        file = agent.job_file(text.replace('driver =', secret + 'driver ='))
        check_equal((why, why in agent.cli('job', 'plan', file, code=None, NOMAD_CLI_SHOW_HINTS='')), (why, True))
        check_equal((why, why in agent.cli('job', 'run', file, code=2, NOMAD_CLI_SHOW_HINTS='')), (why, True))
        waits = next(e['ID'] for e in agent.get(f'/v1/job/far{n}/evaluations') if e['FailedTGAllocs'])
        check_equal((why, why in agent.cli('eval', 'status', waits, NOMAD_CLI_SHOW_HINTS='')), (why, True))
    check_equal(bool(re.search(r'No node has enough free resources for group "g". The nearest is "\w+"; memory: \d+ TiB required, \d+ GiB free', output)), True)


def test_resources_of_task_phases(agent):
    """The missing memory in a hint is that of tasks that run at the same time, not the sum of all."""
    other = 'task "%s" {\n driver = "raw_exec"\n config {\n  command = "/bin/true"\n }\n lifecycle {\n  hook = "%s"\n }\n' \
            ' resources {\n  cpu = 50\n  memory = 94371840\n }\n}\n'
    text = JOB % ('phases', 'batch', '', '', 'true')
    file = agent.job_file(text.replace('task "t"', other % ('before', 'prestart') + other % ('after', 'poststop') + 'task "t"'))
    check_contains(agent.cli('job', 'run', file, code=2, NOMAD_CLI_SHOW_HINTS=''), 'memory: 90 TiB required')


def test_job_list_as_in_api(agent):
    """'job list -json' prints the objects of the API."""
    live_job_start(agent)
    listed = json.loads(agent.cli('job', 'list', '-json'))
    check_equal([(j['ID'], sorted(j)) for j in listed], [(j['ID'], sorted(j)) for j in agent.get('/v1/jobs')])
    check_equal(agent.cli('job', 'list', '-t', '{{ range . }}{{ .ID }}{{ end }}').strip(), 'live')


def test_ipv6_addresses_with_brackets(agent):
    """'service info' prints IPv6 addresses in brackets."""
    network = 'network {\n port "p" {}\n}\nservice {\n name = "six"\n provider = "nomad"\n port = "p"\n address = "2001:db8::7"\n}\n'
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('six', 'service', '', network, LIVE)))
    agent.until(lambda: agent.get('/v1/service/six'), 'the registration of the service')
    for args in [], ['-verbose']:
        check_equal(bool(re.search(r' \[2001:db8::7\]:\d+', agent.cli('service', 'info', *args, 'six'))), True)


def test_hint_for_disabled_access_control():
    """'acl bootstrap' names the setting that an agent without access control lacks."""
    agent = PlainAgent(BUILD).start(node=False)
    check_contains(agent.cli('acl', 'bootstrap', code=1, NOMAD_CLI_SHOW_HINTS=''), 'Set acl { enabled = true }')


def test_hints_for_first_steps():
    """Without an agent, or without a token, the error is followed by a hint with the next step. The cluster has no first token yet."""
    agent = PlainAgent(BUILD, config='acl {\n  enabled = true\n}\n')
    hints = {'NOMAD_CLI_SHOW_HINTS': ''}
    check_contains(agent.cli('job', 'status', code=1, **hints), 'to start an agent for tests on this machine: nomad agent -dev')
    check_equal(agent.cli('job', 'status', code=1).endswith('connect: connection refused\n'), True)
    check_contains(agent.cli('agent', code=1, **hints), 'To start an agent for tests on this machine, run: nomad agent -dev')
    agent.start(node=False)
    check_contains(agent.cli('node', 'status', code=1, **hints), 'comes from: nomad acl bootstrap')


def test_stop_during_deployment(agent):
    """The exit code of 'job stop' is that of the deployment, as in Nomad. A hint confirms that the job is stopped."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('early', 'service', '', 'update {\n min_healthy_time = "200s"\n }', LIVE)))
    agent.wait_for_alloc('early')
    deployment = agent.get('/v1/job/early/deployment')['ID']
    agent.cli('deployment', 'pause', deployment)
    monitor = cli_start(agent, 'deployment', 'status', '-monitor', deployment)
    assert any(f'nomad deployment resume {deployment}' in line for line in monitor.stderr)
    check_contains(agent.cli('job', 'stop', 'early', code=1, NOMAD_CLI_SHOW_HINTS=''), 'Job "early" is stopped.')
    monitor.communicate()
    check_equal(monitor.returncode, 1)  # The pause was not a success.


def test_static_port_on_two_addresses(agent):
    """A node with two addresses assigns a static port twice, as Nomad does. A hint explains this to programs that listen on all addresses."""
    port, = free_ports(1)
    ports = 'count = 2\n network {\n port "p" {\n static = %d\n }\n }\n' % port
    job = (JOB % ('twice', 'service', '', ports + NEVER_AGAIN, "[ $NOMAD_IP_p != '::1' ] || exit 1; exec sleep 100"))
    agent.cli('job', 'run', '-detach', agent.job_file(job))
    agent.until(lambda: agent.allocs('twice', 'failed') and agent.allocs('twice', 'running'), 'one failed and one running allocation')
    output = agent.cli('job', 'status', 'twice', NOMAD_CLI_SHOW_HINTS='')
    check_contains(output, f'also uses port {port} on this node, at 127.0.0.1. Listen only on ::1 ($NOMAD_IP_p)')


def test_port_hint_names_a_job_on_a_usable_node(agent):
    Agent(name='other', join=agent).start()
    agent.until(lambda: [node['Status'] for node in agent.get('/v1/nodes')] == ['ready'] * 2, 'both nodes')
    port, = free_ports(1)
    group = 'count = 2\n network {\n port "p" {\n static = %d\n }\n }\n' % port
    holders = {node['ID']: f'holder-{node["Name"]}' for node in agent.get('/v1/nodes')}
    for node, name in holders.items():
        place = 'constraint {\n attribute = "${node.unique.id}"\n value = "%s"\n }' % node
        agent.cli('job', 'run', agent.job_file(JOB % (name, 'service', place, group + QUICK, 'exec sleep 900')))
    for usable, name in holders.items():
        for node in holders:
            agent.cli('node', 'eligibility', '-enable' if node == usable else '-disable', node)
        output = cli_with_hints(agent, 'job', 'plan', agent.job_file(JOB % ('late', 'service', '', group, LIVE)))
        check_contains(output, f'Port {port} is taken by job "{name}"')


TEMPLATE = """
      template {
        destination = "local/page"
        data        = <<X
%s
X
      }
      resources {"""


def with_template(job, text):
    return job.replace('      resources {', TEMPLATE % text, 1)


def test_invalid_templates(agent):
    """The servers accept jobs with invalid templates, as in Nomad. Commands print a warning, and the status of the job names the error."""
    file = agent.job_file(with_template(JOB % ('t', 'batch', '', NEVER_AGAIN, 'true'), '{{ with env "A" }}'))
    why = 'template: local/page:2: unexpected EOF'
    for command in ('validate',), ('plan',), ('run', '-detach'):
        check_contains(agent.cli('job', *command, '-allow-invalid-tasks', file, code=None, NOMAD_CLI_SHOW_HINTS=''), f'the task will fail: {why}')
    agent.wait_for_alloc('t', 'failed')
    check_contains(agent.cli('job', 'status', 't', NOMAD_CLI_SHOW_HINTS=''), 'Killing: Template failed: ')


def test_invalid_driver_config(agent):
    """With -allow-invalid-tasks, the job is accepted with a warning. The warning and the event of the task contain each mistake."""
    text = (JOB % ('typo', 'batch', '', NEVER_AGAIN, 'true')).replace('command =', 'comand =')
    file = agent.job_file(re.sub(r'args .*', 'args = "1000"', text))
    mistakes = "(1) 'comand' is not known here; did you mean 'command'? (2) args: expected a list of text, got text"
    why = f'The driver "raw_exec" rejects the config, so the task will fail: {mistakes}\n'
    for command in ('validate',), ('plan',), ('run', '-detach'):
        check_contains(agent.cli('job', *command, '-allow-invalid-tasks', file, code=None, NOMAD_CLI_SHOW_HINTS=''), why)
    check_lacks(agent.cli('job', 'validate', '-allow-invalid-tasks', file), 'rejects the config')
    agent.wait_for_alloc('typo', 'failed')
    check_contains(agent.cli('job', 'status', 'typo', NOMAD_CLI_SHOW_HINTS=''), mistakes)
    check_lacks(agent.cli('job', 'validate', agent.job_file(JOB % ('t', 'batch', '', '', '${NOMAD_TASK_NAME}')), NOMAD_CLI_SHOW_HINTS=''), 'Warning')


def test_hint_for_connect_block(agent):
    """For a job in the service mesh, the hint names the missing Consul agent, not the missing driver of its proxy."""
    mesh = 'network {\n mode = "bridge"\n }\n service {\n name = "api"\n port = "9001"\n connect {\n sidecar_service {}\n }\n }'
    file = agent.job_file(JOB % ('mesh', 'batch', '', mesh, 'true'))
    for output in agent.cli('job', 'plan', file, code=None, NOMAD_CLI_SHOW_HINTS=''), agent.cli('job', 'run', file, code=2, NOMAD_CLI_SHOW_HINTS=''):
        check_contains(output, "No node has a Consul agent with a port for proxies, which a service with 'connect' needs")
        check_lacks(output, 'No node has the driver')


def test_hints_for_missing_variables():
    """A template waits for variables: hints contain commands that create a missing one and allow the job to read another one."""
    agent = Agent().start()
    on = {'NOMAD_CLI_SHOW_HINTS': ''}
    agent.cli('var', 'put', 'app/secret', 'k=v', **on)
    text = '{{ with nomadVar "app/secret" }}{{ .k }}{{ end }}{{ with nomadVar "nomad/jobs/v" }}{{ .k }}{{ end }}'
    agent.cli('job', 'run', '-detach', agent.job_file(with_template(JOB % ('v', 'service', '', '', 'sleep 100'), text)), **on)

    def job_status():
        return agent.cli('job', 'status', 'v', **on)

    def find_hints():
        text = job_status()
        return 'The job is not allowed to read the variable. To allow it, run: ' in text and 'Create the variable with: nomad var put nomad/jobs/v KEY=VALUE' in text and text
    text = agent.until(find_hints, 'hints for both variables')
    check_contains(agent.cli('alloc', 'status', agent.allocs('v')[0]['ID'], **on), 'Create the variable with: ')
    for lead in 'To allow it, run: ', 'Create the variable with: ':
        line = text.split(lead)[1].splitlines()[0].replace('KEY=VALUE', 'k=v')
        subprocess.run(line.replace('nomad ', f'{agent.bin} ', 1) if line.startswith('nomad') else
                       line.replace('| nomad ', f'| {agent.bin} '), shell=True, check=True, capture_output=True,
                       env=dict(os.environ, **agent.cli_env))
    agent.until(lambda: 'running' in job_status().split('\nAllocations\n')[1], 'a running task')
    agent.until(lambda: 'nomad.var.block' not in job_status(), 'a health without the missing variables')
    agent.close()


def test_unknown_node_ids(agent):
    """Errors for a wrong node ID or number of servers name the correct values."""
    hints = {'NOMAD_CLI_SHOW_HINTS': ''}
    node = agent.get('/v1/nodes')[0]
    output = agent.cli('node', 'drain', '-enable', '-yes', 'zzz', code=1, **hints)
    check_contains(output, '"zzz" is not an ID: an ID contains only the characters 0-9 and a-f; \'nomad node status\' lists the IDs')
    output = agent.cli('node', 'status', node['Name'], code=1, **hints)
    check_contains(output, f'"{node["Name"]}" is the name of a node; its ID is {node["ID"][:8]}')
    output = agent.cli('cluster', 'create', '-servers', '2', '-address', '127.0.0.1', '-config', str(agent.dir / 'c'), code=1)
    check_equal('-servers must be odd' in output and 'Use 1 or 3' in output and not (agent.dir / 'c').exists(), True)


def test_suggestions_for_unknown_objects(agent):
    """Errors for an unknown job, group, version, type, namespace or port name those that exist."""
    hints = {'NOMAD_CLI_SHOW_HINTS': ''}
    text = JOB % ('webb', 'service', 'constraint {\n attribute = "x"\n value = "y"\n }', 'network {\n port "http" {}\n }', LIVE)
    file = agent.job_file(text)
    agent.cli('job', 'run', '-detach', file)
    for args, wanted in (
            (['job', 'status', 'wbb'], '==> Did you mean "webb"?'),
            (['status', 'wbb'], '==> Did you mean "webb"?'),
            (['job', 'status', 'zzzzzz'], '==> To list all jobs: nomad job status'),
            (['job', 'dispatch', 'webb'], '==> Job "webb" exists, but is not parameterized\n'),
            (['job', 'scale', 'webb', 'h', '3'], '==> The groups of job "webb": g\n'),
            (['job', 'revert', 'webb', '9'], '==> To list the existing versions: nomad job history webb\n'),
            (['job', 'revert', 'webb', 'best'], '==> To list the existing versions: nomad job history webb\n'),
            (['job', 'run', agent.job_file(text.replace('"service"', '"srevice"'))], 'did you mean "service"?'),
            (['namespace', 'apply', 'other'], ''),
            (['job', 'status', '-namespace', 'other', 'webb'], '==> The job is in the namespace "default": add -namespace default\n')):
        output = agent.cli(*args, code=None, **hints)
        if wanted not in output:
            raise Failure(f'{args}: no {wanted!r} in {output!r}')
    agent.until(lambda: 'that wait for a suitable node: webb\n' in agent.cli('top', '-once', **hints), 'the waiting job in the output of nomad top')
    output = agent.cli('job', 'validate', agent.job_file(text.replace('echo out', 'echo ${NOMAD_PORT_htp} ${NOMAD_PORT_http}')), code=1, **hints)
    if output.count('Error:') != 1 or 'there is no port "htp"; did you mean "http"?' not in output:
        raise Failure(output)


def test_confirmation_for_prefix_of_job(agent):
    """With the first letters of a job ID, 'job stop' asks for confirmation, and other commands name the job that they use."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('look', 'service', '', '', LIVE)))
    for args in ['job', 'stop', '-detach', 'loo'], ['job', 'stop', '-purge', 'loo']:
        output = agent.cli(*args, code=1, stdin='', NOMAD_CLI_SHOW_HINTS='')
        check_contains(output.replace('\n', ''), '[y/N] Failed to parse answer: EOF')
        check_contains(output, '-yes')
        check_lacks(agent.cli(*args, code=None, stdin='n\n'), 'Error')
    job = agent.get('/v1/job/look')
    check_equal((job['Stop'], job['Version'], job['TaskGroups'][0]['Count']), (False, 0, 1))
    check_contains(cli_with_hints(agent, 'job', 'tag', 'apply', '-name', 'x', 'loo', code=0), 'the command uses "look"')
    agent.cli('job', 'stop', '-detach', '-yes', 'loo')
    check_equal(agent.get('/v1/job/look')['Stop'], True)
    for args in ['volume', 'claim', 'delete', 'x'], ['setup', 'consul']:
        output = cli_with_hints(agent, *args, code=1, stdin='', CONSUL_HTTP_ADDR='http://127.0.0.1:1')
        check_contains(output, 'answer: EOF\n', 'In scripts, add -y')
    agent.cli('job', 'run', agent.job_file(JOB % ('look-daily', 'batch', 'periodic { crons = ["@daily"] }', '', 'exit 0')))
    check_contains(cli_with_hints(agent, 'job', 'periodic', 'force', '-detach', 'look', code=0), 'The periodic job "look" does not exist')


def test_mistakes_in_job_files(agent):
    """'job run' reports wrong values, blocks in the wrong place, and variables without a value."""
    good = JOB % ('j', 'service', '', '', LIVE)
    declared = 'variable "who" {\n default = "world"\n}\n' + good
    for text, args, wanted in (
            (good.replace('"fail"', '"fial"'), [], 'mode = "fial": did you mean "fail"?'),
            (good.replace('group "g" {', 'group "g" {\nconstraint {\nattribute = "${attr.arch}"\noperator = "=>"\nvalue = "1"\n}'), [],
             'operator = "=>": '),
            (good.replace('driver =', 'lifecycle {\nhook = "prestrat"\n}\ndriver ='), [], 'did you mean "prestart"?'),
            (good.replace('driver =', 'reschedule {\nattempts = 0\n}\ndriver ='), [], '"reschedule" belongs in the job or a group\n'),
            (good.replace('driver =', 'count = 3\ndriver ='), [], '"count" belongs in a group\n'),
            (good.replace('driver =', 'ephemeral_disk {\nsize = 3\n}\ndriver ='), [], '"ephemeral_disk" belongs in a group\n'),
            (good.replace('restart {', 'resources {\ncpu = 3\n}\nrestart {'), [], '"resources" belongs in a task\n'),
            (good.replace('driver =', 'env {\nA = ${B}\nC = ${D}\n}\ndriver ='), [], 'C = ${D}'),
            (declared, ['-var', 'who'], '"who" has no value')):
        output = cli_with_hints(agent, 'job', 'run', '-detach', *args, agent.job_file(text), code=1)
        if wanted not in output:
            raise Failure(f'no {wanted!r} in {output!r}')
    own_values = ('service {\nprovider = "nomad"\ncheck {\ntype = "command"\n}\n}\n'
                  'template {\nchange_mode = "rollout"\n}\ndriver =')
    file = agent.job_file(good.replace('driver =', own_values).replace('"fail"', '"fial"'))
    output = cli_with_hints(agent, 'job', 'run', '-detach', file, code=1)
    check_equal(re.findall(r'==> (\w+) = "', output), ['mode'])
    for text in 'services:\n  a: {}\n', 'kind: Pod\napiVersion: v1\n':
        file = agent.job_file(text)
        check_contains(cli_with_hints(agent, 'job', 'run', file, code=1), f'nomad job import {file}')
    agent.cli('namespace', 'apply', 'shop')
    output = cli_with_hints(agent, 'job', 'run', '-detach', '-namespace', 'shop', agent.job_file(good), code=0)
    check_contains(output, '/ui/jobs/j@shop\n')
    agent.cli('job', 'stop', '-detach', '-purge', '-namespace', 'shop', 'j')


def test_warnings_of_job_validate(agent):
    """The servers accept names that only nodes know: 'job validate' warns of unknown drivers, users and regions."""
    good = JOB % ('j', 'service', '', '', LIVE)
    for text, wanted in (
            (good.replace('"raw_exec"', '"raw_exce"'), 'no node has the driver "raw_exce" of task "t"; did you mean "raw_exec"?'),
            (good.replace('driver =', 'user = nobody\ndriver ='), 'in quotes: "nobody"'),
            (good.replace('group "g"', 'region = "nowhere"\ngroup "g"'), 'the region "nowhere". Existing regions: global\n')):
        output = cli_with_hints(agent, 'job', 'validate', agent.job_file(text), code=0)
        if wanted not in output:
            raise Failure(f'no {wanted!r} in {output!r}')
    fine = good.replace('driver =', 'kill_signal = "SIGUSR1"\nuser = "root"\ndriver =')
    check_lacks(cli_with_hints(agent, 'job', 'validate', agent.job_file(fine), code=0), 'Warning')
    check_equal(cli_with_hints(agent, 'job', 'run', '-chekc-index', '3', 'x').endswith('Did you mean -check-index?\n'), True)
    check_contains(cli_with_hints(agent, 'job', 'status', '-region', 'nowhere', code=1), 'Existing regions: global\n')


def test_stop_of_stopped_job(agent):
    """A hint reports that 'job stop' had no effect, or has removed the job."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('web', 'batch', '', '', LIVE)))
    check_lacks(cli_with_hints(agent, 'job', 'stop', '-detach', 'web', code=0), 'already stopped')
    check_contains(cli_with_hints(agent, 'job', 'stop', '-detach', 'web', code=0), 'Job "web" was already stopped\n')
    way = 'is stopped, so it runs no tasks. To start it: nomad job start -namespace default web\n'
    check_contains(cli_with_hints(agent, 'job', 'scale', 'web', '2', code=0), way)
    check_lacks(cli_with_hints(agent, 'job', 'revert', '-detach', 'web', '0', code=0), way)
    check_contains(cli_with_hints(agent, 'job', 'revert', '-detach', 'web', '1', code=0), way)
    agent.cli('job', 'run', agent.job_file(JOB % ('convert', 'batch', 'parameterized {}', '', LIVE)))
    check_equal(cli_with_hints(agent, 'job', 'stop', '-purge', 'convert', code=0), '==> Job "convert" is stopped, and is removed\n')


def test_agent_killed_during_monitoring(agent):
    """The agent is killed while 'job run' monitors a deployment: the command reports that only the monitoring has ended."""
    slow = 'update {\n min_healthy_time = "50s"\n }'
    p = subprocess.Popen([agent.bin, 'job', 'run', agent.job_file(JOB % ('w', 'service', '', slow, LIVE))], text=True,
                         env=dict(os.environ, **agent.cli_env, NOMAD_CLI_SHOW_HINTS=''), stdin=subprocess.DEVNULL,
                         stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    agent.wait_for_alloc('w')
    while 'Monitoring deployment' not in (line := p.stdout.readline()):
        check_equal(line != '', True)
    agent.kill()
    _, err = p.communicate(timeout=60)
    check_contains(err, 'Only the monitoring has ended', 'nomad deployment status')
    agent.start()


def test_mistakes_in_volume_files(agent):
    """'volume create' reports wrong parameters and values."""
    volume = '''name = "notes"
type = "host"
plugin_id = "mkdir"
capability {
  access_mode = "single-node-writer"
  attachment_mode = "file-system"
}
parameters {
  mode = "0777"
}'''
    for old, new, wanted in (('mode = "0', 'mdoe = "0', '"mdoe" is not known in the parameters of "mkdir"; did you mean "mode"?'),
                             ('"single-node-writer"', '"single-writer"', 'access_mode = "single-writer": '),
                             ('"single-node-writer"', '"multi-node-multi-writer"', 'single-node-single-writer, single-node-multi-writer\n'),
                             ('"host"', '"hots"', 'type = "hots": did you mean "host"?')):
        output = cli_with_hints(agent, 'volume', 'create', '-detach', agent.job_file(volume.replace(old, new)))
        if wanted not in output:
            raise Failure(f'no {wanted!r} in {output!r}')


def test_volume_of_other_namespace(agent):
    """'volume create' uses the namespace of the file for all its requests. The name of a deleted volume can be used at once."""
    agent.cli('namespace', 'apply', 'team-h')
    file = agent.job_file('namespace = "team-h"\nname = "notes"\ntype = "host"\nplugin_id = "mkdir"\n'
                      'capability {\n  access_mode = "single-node-writer"\n  attachment_mode = "file-system"\n}\n')
    for _ in range(3):
        check_contains(agent.cli('volume', 'create', file), 'Volume "notes" ready')
        check_contains(cli_with_hints(agent, 'volume', 'delete', '-type', 'host', 'notes', code=1), 'The namespace "team-h" has',
                       'volume delete -type host -namespace team-h notes\n')
        agent.cli('volume', 'delete', '-type', 'host', '-namespace', 'team-h', 'notes')


def test_purge_of_unknown_variable(agent):
    """'var purge' reports a variable that does not exist."""
    agent.until(lambda: agent.get('/v1/operator/keyring/keys'), 'a root key')
    agent.cli('var', 'put', 'is/there', 'a=b')
    check_contains(cli_with_hints(agent, 'var', 'put', '-namespace=shop', 'a', 'a=b', code=0), 'namespace "shop" does not exist')
    agent.cli('namespace', 'apply', 'shop')
    check_lacks(cli_with_hints(agent, 'var', 'put', '-namespace=shop', 'b', 'a=b', code=0), 'does not exist')
    check_lacks(cli_with_hints(agent, 'var', 'purge', 'is/there', code=0), 'did not exist')
    check_contains(cli_with_hints(agent, 'var', 'purge', 'is/there', code=0), 'The variable "is/there" did not exist')


def test_failed_job_runs_again(agent):
    """A service without further attempts is dead. 'job run' with the same file starts it again."""
    go = agent.dir / 'go'
    file = agent.job_file(JOB % ('again', 'service', '', NEVER_AGAIN, f'test -f {go} && exec sleep 600; exit 3'))
    agent.cli('job', 'run', '-detach', file)
    agent.until(lambda: agent.get('/v1/job/again')['Status'] == 'dead', 'the status "dead" of the job')
    go.touch()
    agent.cli('job', 'run', '-detach', file)
    agent.wait_for_alloc('again')


def test_system_job_without_nodes(agent):
    """The deployment of a system job succeeds if no node matches its constraint yet."""
    nowhere = 'constraint {\n attribute = "${meta.role}"\n value = "edge"\n }'
    agent.cli('job', 'run', agent.job_file(JOB % ('edge', 'system', nowhere, '', LIVE)))
    check_equal([d['Status'] for d in agent.get('/v1/job/edge/deployments')], ['successful'])
    output = agent.cli('job', 'plan', agent.job_file(JOB % ('other', 'system', nowhere, '', LIVE)), code=None)
    if '${meta.role}' not in output:
        raise Failure(f'the output does not name the constraint: {output}')
    mistyped = agent.job_file(JOB % ('edge', 'system', 'datacenters = ["typo"]', '', LIVE))
    output = cli_with_hints(agent, 'job', 'plan', mistyped)
    if 'No task is allocated' not in output:
        raise Failure(f'the plan does not show that no task runs: {output}')
    new = agent.job_file(JOB % ('new', 'system', 'datacenters = ["typo"]', '', LIVE))
    check_contains(cli_with_hints(agent, 'job', 'run', new, code=0), 'Job "new" is down: No node can run')
    agent.cli('job', 'stop', '-detach', 'new')
    check_contains(cli_with_hints(agent, 'job', 'start', 'new', code=0), 'Job "new" is down: No node can run')
    output = agent.cli('job', 'run', mistyped)
    if 'completed successfully' in output:
        raise Failure(f'the output shows the deployment of the earlier version: {output}')


@pytest.mark.full
def test_job_with_failed_deployment(agent):
    """After a failed deployment, allocations are not rescheduled: hints contain the command that starts the job again."""
    go, way = agent.dir / 'go', 'nomad job eval -force-reschedule back\n'
    policy = 'update {\n min_healthy_time = "18s"\n healthy_deadline = "19s"\n progress_deadline = "20s"\n }\n' \
             'reschedule {\n delay = "5s"\n delay_function = "constant"\n unlimited = true\n }'
    file = agent.job_file(JOB % ('back', 'service', '', policy, f'test -f {go} && exec sleep 600; exit 3'))
    agent.cli('job', 'run', '-detach', file)
    agent.until(lambda: 'Future Rescheduling' in agent.cli('job', 'status', 'back'), 'the planned attempt in the status of the job')
    agent.until(lambda: agent.get('/v1/job/back')['Status'] == 'dead', 'the status "dead" of the job')
    go.touch()
    for args in ['job', 'status', 'back'], ['job', 'run', file], ['job', 'run', '-detach', file], ['job', 'eval', 'back']:
        output = cli_with_hints(agent, *args)
        check_equal((args, way in output, 'Future Rescheduling' in output), (args, True, False))
    check_lacks(cli_with_hints(agent, 'job', 'eval', '-force-reschedule', 'back'), way)
    agent.wait_for_alloc('back')
    check_lacks(cli_with_hints(agent, 'job', 'status', 'back'), way)


@pytest.mark.full
def test_planned_attempt_after_failed_deployment(agent):
    """An attempt is planned in an hour, but rejects the config place because the deployment has failed: hints contain the command that starts
    the job again, and the output of the task."""
    policy = 'update {\n min_healthy_time = "18s"\n healthy_deadline = "19s"\n progress_deadline = "20s"\n }\n' \
             'reschedule {\n delay = "1h"\n delay_function = "constant"\n unlimited = true\n }'
    file = agent.job_file(JOB % ('later', 'service', '', policy, "printf 'starting\\\\n\\\\033[31mno database\\\\n' >&2; exit 3"))
    agent.cli('job', 'run', '-detach', file)
    agent.until(lambda: agent.get('/v1/job/later/deployment')['Status'] == 'failed', 'a failed deployment')
    check_equal(agent.get('/v1/job/later')['Status'], 'pending')
    for args in ['job', 'status', 'later'], ['job', 'run', file]:
        output = cli_with_hints(agent, *args)
        check_equal((args, 'nomad job eval -force-reschedule later\n' in output), (args, True))
        check_contains(output, 'stopped or drained need another version')
        check_equal((args, '\n        starting\n        ?[31mno database\n' in output), (args, True))  # the output of the task


def test_stop_of_periodic_job(agent):
    """When a periodic job is stopped, its launched jobs continue. A hint names them."""
    agent.cli('job', 'run', agent.job_file(JOB % ('night', 'batch', 'periodic {\n crons = ["0 0 0 1 1 * 2090"]\n }', '', LIVE)))
    check_lacks(cli_with_hints(agent, 'job', 'stop', 'night'), 'of its runs')
    agent.cli('job', 'run', agent.job_file(JOB % ('night', 'batch', 'periodic {\n crons = ["0 0 0 1 1 * 2090"]\n }', '', LIVE)))
    agent.cli('job', 'periodic', 'force', '-detach', 'night')
    run = next(j['ID'] for j in agent.get('/v1/jobs?prefix=night/'))
    check_contains(cli_with_hints(agent, 'job', 'stop', 'night'), f'1 of its runs is still active. To stop it: nomad job stop {run}\n')
    cli_with_hints(agent, 'job', 'stop', run)
    check_lacks(cli_with_hints(agent, 'job', 'stop', '-purge', 'night'), 'of its runs')


def test_unknown_namespaces_and_pools(agent):
    """Errors for an unknown node pool or namespace, or for Vault without configuration, name what exists or how to create it."""
    for top, task, way in (('node_pool = "gpu"', '', 'There are: all, default. To create it: nomad node pool apply'),
                           ('node_pool = "defualt"', '', 'Did you mean "default"?'),
                           ('namespace = "shop"', '', 'To create it: nomad namespace apply shop\n'),
                           ('', 'vault {\n role = "x"\n }', 'vault { enabled = true, address')):
        output = cli_with_hints(agent, 'job', 'run', agent.job_file((JOB % ('j', 'service', '', '', LIVE)).replace('group "g" {', f'{top}\n group "g" {{', 1)
                                                .replace('task "t" {', f'task "t" {{\n {task}', 1)), code=1)
        check_equal((way, way in output), (way, True))
    output = cli_with_hints(agent, 'job', 'run', '-namespace', 'shop', agent.job_file(JOB % ('j', 'service', '', '', LIVE)), code=1)
    check_contains(output, 'To create it: nomad namespace apply shop\n')


def test_hints_for_missing_rights():
    """A caller who cannot run a job gets a hint with the required policy."""
    agent = Agent().start()
    agent.put('/v1/acl/policy/see', {'Name': 'see', 'Rules': 'namespace "default" {\n  policy = "read"\n}'})
    guest = agent.put('/v1/acl/token', {'Name': 'guest', 'Type': 'client', 'Policies': ['see']})['SecretID']
    file = agent.job_file(JOB % ('j', 'service', '', '', LIVE))
    check_contains(cli_with_hints(agent, 'job', 'run', file, code=1, NOMAD_TOKEN=guest), 'namespace "default" { policy = "write" }')
    volume = 'volume "v" {\n type = "host"\n source = "data"\n read_only = true\n }'
    sly = agent.job_file(JOB % ('sly', 'service', '', volume.replace('"data"', '"*"'), LIVE))
    check_contains(cli_with_hints(agent, 'job', 'run', sly, code=1, NOMAD_TOKEN=guest), 'host_volume "NAME"')
    more = ('job', 'run', '-detach', '-policy-override', agent.job_file(JOB % ('more', 'service', '', volume, LIVE)))
    rules = re.search(r'a policy with:\n((?:    .*\n)+)', cli_with_hints(agent, *more, code=1, NOMAD_TOKEN=guest))[1]
    agent.put('/v1/acl/policy/hint', {'Name': 'hint', 'Rules': rules})
    writer = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['hint']})['SecretID']
    agent.cli(*more, NOMAD_TOKEN=writer)
    agent.cli('operator', 'scheduler', 'set-config', '-reject-job-registration=true')
    check_lacks(cli_with_hints(agent, *more, code=1, NOMAD_TOKEN=writer), 'needs a policy')
    file = agent.job_file(JOB % ('j', 'service', '', '', LIVE))
    agent.cli('operator', 'scheduler', 'set-config', '-reject-job-registration=false')
    cli_with_hints(agent, 'job', 'run', '-detach', file)
    cli_with_hints(agent, 'job', 'stop', '-detach', 'j')
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('work', 'batch', '', '', LIVE)))
    agent.put('/v1/acl/policy/scale', {'Name': 'scale', 'Rules': 'namespace "default" {\n  capabilities = ["scale-job", "read-job-scaling"]\n}'})
    scaler = agent.put('/v1/acl/token', {'Type': 'client', 'Policies': ['scale']})['SecretID']
    agent.cli('job', 'scale', '-detach', 'work', '2', NOMAD_TOKEN=scaler)
    check_contains(cli_with_hints(agent, 'job', 'scale', 'work', '3', code=1, NOMAD_TOKEN=scaler), 'the servers continue')
    check_equal(agent.get('/v1/job/work')['TaskGroups'][0]['Count'], 3)
    check_contains(cli_with_hints(agent, 'job', 'status', 'j', NOMAD_TOKEN=guest), 'To run it again: nomad job start j\n')


def test_requested_restarts(agent):
    """A restart by 'alloc restart' is not reported as a problem, but a restart because of a failed check is."""
    polite = "trap 'exit 0' INT TERM; echo ready; while :; do sleep 0.1; done"
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('polite', 'service', '', '', polite)))
    alloc = agent.wait_for_alloc('polite')['ID']
    agent.wait_for_log(alloc, 'ready')  # the script handles the signal from now on
    agent.cli('alloc', 'restart', alloc)
    agent.until(lambda: agent.get(f'/v1/allocation/{alloc}')['TaskStates']['t']['Restarts'] == 1, 'the restart')
    for args in ['alloc', 'status', alloc], ['job', 'status', 'polite']:
        check_lacks(cli_with_hints(agent, *args), '==> Task')
    ill = 'network {\n port "http" {}\n }\n service {\n provider = "nomad"\n port = "http"\n check {\n name = "alive"\n type = "tcp"\n' \
          'interval = "1s"\n timeout = "1s"\n check_restart {\n limit = 1\n }\n }\n }'
    agent.cli('job', 'run', '-detach', agent.job_file((JOB % ('ill', 'service', '', ill, polite)).replace('attempts = 0', 'attempts = 9')))
    agent.until(lambda: 'Restart Signaled: healthcheck: check "alive" unhealthy' in cli_with_hints(agent, 'job', 'status', 'ill'), 'the check that caused the restart')


def test_unhealthy_job_with_poststop_task(agent):
    """A poststop task that has not started yet is not reported as the reason of an unhealthy allocation."""
    ill = 'network {\n port "http" {}\n }\n service {\n provider = "nomad"\n port = "http"\n check {\n name = "alive"\n type = "tcp"\n' \
          'interval = "1s"\n timeout = "1s"\n }\n }\n update {\n min_healthy_time = "1s"\n healthy_deadline = "15s"\n }'
    after = 'task "post" {\n driver = "raw_exec"\n lifecycle {\n hook = "poststop"\n }\n config {\n command = "true"\n }\n }\n task "t" {'
    agent.cli('job', 'run', '-detach', agent.job_file((JOB % ('web', 'service', '', ill, LIVE)).replace('task "t" {', after)))
    agent.until(lambda: agent.allocs('web') and (agent.allocs('web')[0]['DeploymentStatus'] or {}).get('Healthy') is False, 'an unhealthy allocation')
    output = cli_with_hints(agent, 'job', 'status', 'web')
    check_equal((output.count('Check "alive"'), 'Task "post"' in output), (1, False))


def test_completed_names(agent):
    """The shell completes the names and IDs of objects, and does not wait for an agent that does not respond."""
    agent.cli('job', 'run', '-detach', agent.job_file(JOB % ('shop', 'batch', '', '', 'true')))
    alloc = agent.until(lambda: agent.allocs('shop'), 'an allocation')[0]['ID']
    for line, word in ('job status ', 'shop'), ('stop -purge s', 'shop'), (f'alloc status {alloc[:4]}', alloc), ('alloc logs -job sh', 'shop'):
        # The command gives up after one second, which a busy machine can need for its start.
        agent.until(lambda: word in agent.cli(COMP_LINE=f'nomad {line}').split(), f'the completion of "{line}"')
    with socket.create_server(('127.0.0.1', 0)) as silent:
        start = time.monotonic()
        agent.cli(code=-signal.SIGALRM, COMP_LINE='nomad job status ', NOMAD_ADDR=f'http://127.0.0.1:{silent.getsockname()[1]}')
        check_equal(time.monotonic() - start < 30, True)


def test_explained_placement(agent):
    """'job explain' names the reason for each node, and what the nearest one lacks."""
    agent.cli('job', 'run', '-detach', agent.job_file((JOB % ('huge', 'batch', '', '', 'true')).replace('memory = 32', 'memory = 99000000')))
    agent.until(lambda: agent.get('/v1/job/huge/explain')['NotPlaced'] == 1, 'an allocation that waits')
    output = cli_with_hints(agent, 'job', 'explain', 'huge')
    check_contains(output, '1 allocation waits for a node. One more can run on 0 of 1 node.', 'memory', 'GiB')
    check_contains(output, 'The nearest is "e2e"')
    node = json.loads(agent.cli('explain', '-json', 'huge', 'g'))[0]['Nodes'][0]
    check_equal((node['Fits'], node['Reason'], node['Required']), (False, 'memory', 99000000))
    check_contains(agent.cli('job', 'explain', 'huge', 'x', code=1), 'the job has no task group "x"')


def test_tables_as_in_nomad():
    """Rows are sorted, and columns and placeholders are those of Nomad, because scripts read these tables."""
    agent = Agent().start()
    agent.put('/v1/namespace/other', {'Name': 'other'})
    for name, namespace in ('a', 'other'), ('b', 'default'), ('c', 'other'):
        cli_with_hints(agent, 'job', 'run', '-detach', '-namespace', namespace, agent.job_file(JOB % (name, 'service', '', '', LIVE)))
    lines = cli_with_hints(agent, 'job', 'status', '-namespace', '*').splitlines()
    check_equal([line.split()[:2] for line in lines[1:4]], [['a', 'other'], ['b', 'default'], ['c', 'other']])
    lines = cli_with_hints(agent, 'node', 'pool', 'jobs', 'default').splitlines()
    check_equal([line.split()[0] for line in lines], ['ID', 'b'])

    agent.put('/v1/acl/policy/see', {'Name': 'see', 'Rules': 'namespace "default" {\n  policy = "read"\n}'})
    guest = agent.put('/v1/acl/token', {'Name': 'guest', 'Type': 'client', 'Policies': ['see']})['SecretID']
    output = cli_with_hints(agent, 'acl', 'policy', 'self', NOMAD_TOKEN=guest)
    check_equal(output.splitlines()[1].split(), ['see', *['<unavailable>'] * 3])

    agent.put('/v1/acl/auth-method', {'Name': 'm', 'Type': 'JWT', 'TokenLocality': 'local', 'MaxTokenTTL': '1h',
                                  'Config': {'JWTValidationPubKeys': ['first\nlast\n'], 'BoundAudiences': ['x']}})
    output = cli_with_hints(agent, 'acl', 'auth-method', 'info', 'm')
    check_equal(('last\n' in output, 'last\n\n' in output), (True, False))


class Leaderless(http.server.BaseHTTPRequestHandler):
    """An agent that answers reads, and loses the connection to its leader during each write."""
    def do_GET(self):
        self.answer(200, '{}')

    def do_PUT(self):
        self.rfile.read(int(self.headers.get('Content-Length') or 0))
        self.answer(500, 'rpc error: EOF')

    do_POST = do_DELETE = do_PUT

    def answer(self, status, text):
        self.send_response(status)
        self.send_header('Content-Length', str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *args):
        pass


def test_lost_answers(agent):
    """If the answer to a write is lost, the command reports that the change may have been made, and how to check this."""
    file, snap = agent.job_file(JOB % ('j', 'service', '', '', LIVE)), str(agent.dir / 'snap')
    agent.cli('operator', 'snapshot', 'save', snap)
    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Leaderless)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    for args, look in ((['job', 'run', file], 'nomad job status j\n'),
                       (['operator', 'snapshot', 'restore', snap], 'nomad job status (after a restore, changes newer than the snapshot'),
                       (['namespace', 'apply', 'x'], 'nomad namespace status\n'),
                       (['job', 'plan', file], None)):
        output = cli_with_hints(agent, *args, NOMAD_ADDR=f'http://127.0.0.1:{server.server_port}')
        check_equal((args, 'rpc error: EOF' in output, 'may have been made' in output), (args, True, look is not None))
        check_equal(look is None or look in output, True)
    server.shutdown()


def test_damaged_snapshots(agent):
    """'operator snapshot' rejects a file with a wrong checksum, and an incomplete one."""
    snap, bad = agent.dir / 'snap', agent.dir / 'bad'
    agent.cli('operator', 'snapshot', 'save', str(snap))
    whole = snap.read_bytes()
    for data, why in (whole[:-8] + bytes([whole[-8] ^ 1]) + whole[-7:], 'the file is damaged: its checksum does not match'), (whole[:-20], 'unexpected EOF'):
        bad.write_bytes(data)
        for what in 'inspect', 'restore':
            output = agent.cli('operator', 'snapshot', what, str(bad), code=1)
            if why not in output:
                raise Failure(f'no {why!r} in {output!r}')


def test_body_of_api_requests(agent):
    """operator api reads a request body from a pipe, and says so if the pipe stays silent."""
    spec = json.dumps({'Name': 'written', 'Description': 'from a pipe'})
    agent.cli('operator', 'api', '/v1/namespace/written', stdin=spec)
    check_equal(agent.get('/v1/namespace/written')['Description'], 'from a pipe')
    check_contains(agent.cli('operator', 'api', '/v1/namespaces', stdin=''), '"written"')  # a closed pipe: GET
    check_equal(agent.cli('operator', 'api', '/v1/job/nope', stdin=''), 'job not found')
    check_equal(agent.cli('operator', 'api', '/v1/nope', stdin=''), '')
    silent, writer = os.pipe()
    env = dict(os.environ, **agent.cli_env)
    try:
        res = subprocess.run([agent.bin, 'operator', 'api', '-X', 'GET', '/v1/namespaces'], stdin=silent, env=env, capture_output=True,
                             text=True, timeout=60, check=True)
        check_contains(res.stdout, '"written"')
        with subprocess.Popen([agent.bin, 'operator', 'api', '/v1/namespaces'], stdin=silent, env=env, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE) as waiting:
            check_contains(waiting.stderr.readline(), "add '-X GET' or '</dev/null'")
            os.close(writer)
            writer = -1
            check_contains(waiting.stdout.read(), '"written"')
    finally:
        os.close(silent)
        if writer >= 0:
            os.close(writer)


def test_api_prints_streams(agent):
    """operator api prints the headers and each event while the stream is open, and ends when its reader has ended."""
    with subprocess.Popen(['timeout', '60', agent.bin, 'operator', 'api', '-verbose', '/v1/event/stream?index=1&topic=Node'], text=True,
                          env=dict(os.environ, **agent.cli_env), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT) as stream:
        assert any(line.startswith('< HTTP') for line in stream.stdout)
        assert any('"Topic":"Node"' in line for line in stream.stdout)
        stream.stdout.close()
        agent.cli('node', 'eligibility', '-self', '-disable')
        try:
            assert stream.wait() == 0
        finally:
            agent.cli('node', 'eligibility', '-self', '-enable')


def test_dispatch_prints_id_before_it_waits(agent):
    agent.cli('job', 'run', agent.job_file(JOB % ('endless', 'batch', 'parameterized {}', '', 'exec sleep 600')))
    with subprocess.Popen(['timeout', '60', agent.bin, 'job', 'dispatch', '-detach', '-wait', 'endless'], text=True,
                          env=dict(os.environ, **agent.cli_env), stdout=subprocess.PIPE) as waiting:
        line = waiting.stdout.readline()
        waiting.terminate()
    check_contains(line, 'Dispatched Job ID')
    agent.cli('job', 'stop', '-purge', '-detach', line.split()[-1])


def test_job_with_many_groups(agent):
    """Groups with the same problem share one hint. Long errors are shortened, and a hint names the command that prints all. A deployment that
    cannot be placed can be ended."""
    head, group = (JOB % ('wide', 'service', '', '', LIVE)).replace('memory = 32', 'memory = 99000000').split('group "g"')
    body = group.rstrip()[:-1]
    wide = head + ''.join(f'group "g{i}"{body}' for i in range(40)) + '}'
    file = agent.job_file(wide)
    agent.cli('job', 'run', '-detach', file)
    agent.until(lambda: 'No node has enough free resources' in cli_with_hints(agent, 'job', 'status', 'wide'), 'the missing resources in a hint')
    for args in ['job', 'plan', file], ['job', 'status', 'wide']:
        output = cli_with_hints(agent, *args)
        check_equal((output.count('No node has enough free resources for'), 'No node has enough free resources for 40 groups (g0, g1, g2, ...). The nearest is "' in output), (1, True))
    output = cli_with_hints(agent, 'job', 'scale', 'wide', 'g1', '0', code=1)
    deployment = re.search(r'nomad deployment fail (\w+), or to stop the job: nomad job stop wide\n', output)
    agent.cli('deployment', 'fail', '-detach', deployment[1])
    agent.cli('job', 'scale', '-detach', 'wide', 'g1', '0')
    file = agent.job_file(wide.replace('restart {', 'ephemeral_disk {\n size = 10\n }\n restart {'))
    for what in 'run', 'plan':
        check_contains(cli_with_hints(agent, 'job', what, file), f'message was truncated. To see all of it: nomad job validate {file}\n')
    check_lacks(cli_with_hints(agent, 'job', 'validate', file), 'message was truncated')
    check_lacks(cli_with_hints(agent, 'job', 'run', agent.job_file(wide.replace('"service"', '"srevice"', 1).split('group "g1"')[0] + '}')), 'message was truncated')


def test_warnings_of_var_and_policy(agent):
    """'var put' warns of names that templates cannot use directly. 'acl policy apply -job' requires a namespace."""
    check_contains(agent.cli('var', 'put', 'a/names', 'a b=c'), '{{ index . "a b" }}')
    output = agent.cli('acl', 'policy', 'apply', '-job', 'web', 'p', agent.job_file('node { policy = "read" }'), code=1)
    check_contains(output, '-namespace is required')


def test_key_published_too_late(agent):
    """A time of publication that does not fit into 64 bits is rejected, and creates no key."""
    check_contains(agent.cli('operator', 'root', 'keyring', 'rotate', '-prepublish', '2500000h', code=1), 'after the year 2262')
    check_equal([key for key in agent.get('/v1/operator/keyring/keys') if key['PublishTime']], [])


def test_scheduler_settings_without_object(agent):
    """The error for a body that is valid JSON, but no object, has a reason."""
    try:
        agent.put('/v1/agent/schedulers/config', [])
    except Failure as e:
        check_contains(str(e), '400 Invalid request: the body must be a JSON object')
    else:
        raise Failure('a list was accepted as the settings of the schedulers')


def test_versions_of_program(agent):
    """Commands and the API report the compatible version of Nomad and the release of this program. Only output on a terminal has a further
    column for it, so that scripts get Nomad's columns."""
    release = re.search(r'project\(nomad VERSION (\S+)', (ROOT / 'CMakeLists.txt').read_text())[1]
    check_equal(agent.cli('version').splitlines()[:2], ['Nomad v2.0.5', f'Revision {release}'])
    me = agent.get('/v1/agent/self')
    check_equal((me['config']['Version']['Version'], me['config']['Version']['Revision']), ('2.0.5', release))
    check_equal((me['member']['Tags']['build'], me['member']['Tags']['revision']), ('2.0.5', release))
    columns = 'Name Address Port Status Leader Raft Version Build Datacenter Region'
    check_equal(' '.join(agent.cli('server', 'members').splitlines()[0].split()), columns)
    terminal, end = pty.openpty()
    subprocess.run([agent.bin, 'server', 'members'], env=dict(os.environ, **agent.cli_env), stdout=end, stderr=subprocess.DEVNULL, check=True, timeout=60)
    text = b''
    while text.count(b'\n') < 2:  # a terminal can deliver the output in parts
        if not select.select([terminal], [], [], 60)[0]:
            raise Failure(f'the output on a terminal is incomplete: {text}')
        text += os.read(terminal, 4096)
    rows = text.decode().splitlines()
    check_equal((' '.join(rows[0].split()), rows[1].split()[-1]), (f'{columns} Revision', release))
