# SPDX-License-Identifier: Apache-2.0
"""Runs the commands of docs/guide/cluster/disasters.md for certificates and authorities, on aged clusters with a running task."""
import os
import pathlib
import re
import shlex
import subprocess
import tempfile

import pytest

from lib import PROGRAM, Agent, check_contains, check_equal, cluster_start, fail_unless
from lib.clock import clock_create
from lib.installed import Invitation, tls_context
from lib.pace import both_paces
from lib.runbook import disaster_read
from lib.servers import SHORT_STABILIZATION, server_give_clients_time

DAY = 86400
AUTHORITY = 'Replace the certificate authority'
CREATED = 'Certificates of `nomad cluster create`'
MANAGED = 'Certificates that you manage'
CONFIG = 'telemetry {\n  in_memory_collection_interval = "2s"\n}\n' + SHORT_STABILIZATION
JOB = '''job "stays" {
  group "stays" {
    task "stays" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "cat /proc/sys/kernel/random/uuid >> local/data; echo ready; exec sleep 7654"]
      }
    }
  }
}
'''


def page_read_step(heading, number):
    return disaster_read(heading).step(number).block()


def certificate_backdate(path, tls, days_left):
    """Signs a certificate again with the authority in the folder `tls`, as if that had happened about a year ago."""
    clock = clock_create(pathlib.Path(tempfile.mkdtemp()), (days_left - 365) * DAY)
    if path.name == 'ca.pem':  # A request would change the key ID, to which other certificates refer.
        source, options = path.read_bytes(), ['-key', 'ca-key.pem']
    else:
        source = subprocess.check_output(['openssl', 'x509', '-x509toreq', '-copy_extensions', 'copy', '-in', path,
                                          '-key', path.with_name(f'{path.stem}-key.pem')])
        options = ['-req', '-copy_extensions', 'copy', '-CA', 'ca.pem', '-CAkey', 'ca-key.pem']
    path.write_bytes(subprocess.check_output(['openssl', 'x509', '-days', '365', *options], input=source, cwd=tls, env=os.environ | clock))


class Runbook:
    """An aged cluster whose client runs a task. All machines share one working folder, instead of copies of files."""

    def __init__(self, servers, pace):
        self.pace, self.step = pace, None
        self.servers, (self.client,) = cluster_start(servers, 1, server_config=CONFIG + pace.config)
        self.first, self.machines = self.servers[0], [*self.servers, self.client]
        self.tls, self.folder = self.first.etc / 'tls', pathlib.Path(tempfile.mkdtemp())
        self.first.age()
        self.first.until(lambda: self.first.cli('job', 'run', '-detach', '-', stdin=JOB), 'the registration of the job')
        self.alloc_id = self.first.wait_for_alloc('stays')['ID']
        self.first.wait_for_log(self.alloc_id, 'ready')
        self.task = self.first.until(self.read_task, 'the task')

    def read_task(self):
        """Returns the process ID and the data of the task. The data passes through a server."""
        process_ids = subprocess.run(['pgrep', '-xf', 'sleep 7654'], capture_output=True, text=True).stdout
        return process_ids and (process_ids, self.first.cli('alloc', 'fs', self.alloc_id, 'stays/local/data'))

    def check_task(self):
        check_equal(self.first.until(self.read_task, 'the task'), self.task)
        allocs = self.first.until(lambda: self.first.allocs('stays'), 'the allocations')
        check_equal([(alloc['ID'], alloc['DesiredStatus']) for alloc in allocs], [(self.alloc_id, 'run')])

    def give_clients_time(self):
        self.pace.shorten_failover(self.first)
        server_give_clients_time(self.first)

    def begin_step(self, heading, number):
        """Returns the commands of a step. Before its first machine, the operator pauses and collects garbage."""
        if self.step != (heading, number):
            self.step = heading, number
            self.pace.pause()
            self.first.garbage_collect_if_aged()
        return page_read_step(heading, number)

    def restart(self, machine):
        """Restarts an agent, so that it opens new connections."""
        machine.stop()
        machine.start()
        self.check_task()

    def run(self, heading, number, machine, code=0, **variables):
        """Runs a step with the folders of a machine, waits for the reload, and collects garbage."""
        commands = self.begin_step(heading, number).replace('/etc/nomad', str(machine.etc))
        commands = commands.replace('cluster renew', f'cluster renew {shlex.join(machine.folder_options())}')
        functions = f'nomad() {{ {PROGRAM} "$@"; }}\nsystemctl() {{ test "$*" = "reload nomad"; kill -HUP {machine.proc.pid}; }}\n'
        reloads = machine.log.read_text().count('configuration reloaded')
        result = subprocess.run(['sh', '-ec', functions + commands], cwd=self.folder, env=os.environ | machine.cli_env | variables,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        fail_unless(result.returncode == code, f'{commands} on {machine.name}: exit {result.returncode}\n{result.stdout}')
        if 'systemctl' in commands and not code:
            machine.until(lambda: machine.log.read_text().count('configuration reloaded') > reloads, 'the reload')
        self.first.garbage_collect_if_aged()
        return result.stdout

    def invite(self, heading, number, *options):
        """Starts the command of a step, and returns its join token."""
        (self.first.dir / 'invitation').unlink()  # An earlier command can still write to this file.
        output = Invitation(self.first, 1, *self.begin_step(heading, number).split()[2:], *options).output
        return self.first.until(lambda: re.search(r'cluster join (\S+)\n', output.read_text())[1], 'a join token')

    def trust_new_authority(self):
        self.run(AUTHORITY, 1, self.first)
        tls_context().load_verify_locations(self.folder / 'nomad-agent-ca.pem')
        for machine in self.machines:
            self.run(AUTHORITY, 2, machine)

    def remove_old_authority(self):
        for machine in self.machines:
            machine.until(lambda: self.run(AUTHORITY, 6, self.first, AGENT=machine.addr), 'an answer with the new authority')
        for machine in self.machines:
            self.run(AUTHORITY, 7, machine)
        self.check_task()


@both_paces
def test_expired_certificates_of_only_server_and_client(pace):
    book = Runbook(servers=1, pace=pace)
    for machine in book.client, book.first:
        machine.stop()
        certificate_backdate(machine.etc / 'tls/agent.pem', book.tls, -1)
    book.give_clients_time()
    book.first.start(node=False)
    book.client.spawn()
    book.client.until(lambda: "run 'nomad cluster renew'" in book.client.log.read_text(), 'the remedy in the log')
    check_contains(book.client.cli('cluster', 'renew', *book.client.folder_options(), code=1), 'needs a join token')
    check_contains(book.run(CREATED, 2, book.client, code=1, TOKEN=book.invite(CREATED, 1, '-node-pool=other')), '-node-pool=default')
    book.run(CREATED, 2, book.client, TOKEN=book.invite(CREATED, 1))
    book.client.until(book.client.node_is_ready, 'the registration of the client')
    check_equal(book.run(CREATED, 3, book.first).count(' ready'), 1)
    book.check_task()


@both_paces
@pytest.mark.full
def test_authority_of_created_cluster_is_replaced(pace):
    book = Runbook(servers=3, pace=pace)
    second = book.servers[1]
    # This server uses a certificate that it has renewed with the old issuer.
    certificate_backdate(second.etc / 'tls/agent.pem', book.tls, 1)
    book.trust_new_authority()
    second.until((second.data / 'certificate.pem').exists, 'a renewal')
    book.run(AUTHORITY, 3, book.first)
    book.restart(book.client)
    check_contains(book.run(AUTHORITY, 6, book.first, code=1, AGENT=second.addr), 'certificate')
    token = book.invite(AUTHORITY, 4)
    for machine in book.machines[1:]:
        book.run(AUTHORITY, 5, machine, TOKEN=token)
        book.check_task()
    book.remove_old_authority()

    book.restart(second)
    certificate_backdate(book.client.etc / 'tls/agent.pem', book.tls, 1)
    book.restart(book.client)
    book.client.until((book.client.data / 'certificate.pem').exists, 'a renewal by the new issuer')
    subprocess.run(['openssl', 'verify', '-CAfile', book.folder / 'nomad-agent-ca.pem', '-untrusted', book.tls / 'issuer.pem',
                    book.client.data / 'certificate.pem', book.tls / 'cli.pem'], check=True)


@pytest.mark.parametrize('managed, days_left', [(True, 1), (False, -1)], ids=['managed-expiring', 'created-expired'])
@both_paces
def test_old_authority_is_replaced(managed, days_left, pace):
    book = Runbook(servers=1, pace=pace)
    certificate_backdate(book.tls / 'ca.pem', book.tls, days_left)
    for machine in book.client, book.first:
        machine.stop()
        (machine.etc / 'tls/ca.pem').write_text((book.tls / 'ca.pem').read_text())
        with machine.cluster_config() as config:
            if managed:
                config['tls'] |= {'renew': False, 'issuer_file': '', 'issuer_key_file': ''}
    if days_left < 0:
        book.give_clients_time()
    for machine in book.machines:
        machine.spawn()
        machine.until(lambda: 'replace the authority' in machine.log.read_text(), 'the remedy in the log')

    book.trust_new_authority()
    if managed:
        book.run(MANAGED, 1, book.first)
        book.run(MANAGED, 2, book.first, ROLE='server')
        book.restart(book.client)
        book.run(MANAGED, 2, book.client, ROLE='client')
    else:
        book.run(AUTHORITY, 3, book.first)
        book.run(AUTHORITY, 5, book.client, TOKEN=book.invite(AUTHORITY, 4, '-servers=0'))
    book.remove_old_authority()
    book.restart(book.client)


def test_refused_renewal_is_repeated():
    """The servers refuse the certificate of a client until its node has registered."""
    server = Agent(jobs=False).start(node=False)
    client = Agent(name='client', join=server)
    certificate_backdate(client.etc / 'tls/agent.pem', server.etc / 'tls', 30)
    server.stop()
    client.spawn().until(lambda: 'the certificate was not renewed' in client.log.read_text(), 'a failed attempt', 120)
    server.start(node=False)
    client.until((client.data / 'certificate.pem').exists, 'a renewal', 120)


def test_end_of_authority_is_announced():
    agent = Agent(config=CONFIG).start()
    tls = agent.etc / 'tls'

    def wait_for_days(name, days):
        agent.until(lambda: round((agent.read_gauge(f'nomad.agent.tls.{name}.expiration_seconds') or 0) / DAY) == days, f'{days} days for {name}')

    wait_for_days('cert', 365)
    fail_unless('expires soon' not in agent.log.read_text(), 'a warning for a new authority')
    for name, days_left in ('issuer.pem', 20), ('ca.pem', 10):
        certificate_backdate(tls / name, tls, days_left)
        agent.put('/v1/agent/reload')
        wait_for_days('ca', days_left)
    agent.until(lambda: 'authority of this agent expires soon' in agent.log.read_text(), 'the warning')
    create = 'tls', 'cert', 'create', f'-ca={tls}/ca.pem', f'-key={tls}/ca-key.pem'
    check_contains(agent.cli(*create, '-client'), 'The certificate authority expires at')
    fail_unless('WARNING' not in agent.cli(*create, '-cli', '-days=9'), 'a warning for a certificate that ends first')
