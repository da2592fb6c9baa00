# SPDX-License-Identifier: Apache-2.0
"""A client of HashiCorp Nomad runs jobs for the servers of this program, as during a migration."""
from lib import Agent, check_equal, process_is_alive
from lib.real_nomad import VERSION, RealNomad
from lib.script_jobs import QUICK_UPDATE, job_stop, job_submit, wait_for_deployment

TEMPLATE = '''
template {
  destination = "local/word"
  data        = "{{ with nomadVar \\"nomad/jobs/web\\" }}{{ .word }}{{ end }}"
}
service {
  provider = "nomad"
  name     = "web"
}
'''


def test_nomad_client_runs_a_job():
    """The task reads a variable with its identity, registers a service, outlasts a restart of the server, and ends with its job."""
    server = Agent(jobs=False).start(node=False)
    client = RealNomad(join=server).spawn()
    client.until(lambda: [(node['Status'], node['Version']) for node in server.get('/v1/nodes')] == [('ready', VERSION)], 'a ready node of Nomad')
    server.cli('var', 'put', 'nomad/jobs/web', 'word=secret')
    job_submit(server, 'web', 'echo $$ > local/pid; echo word=$(cat local/word); exec sleep 600', group=QUICK_UPDATE, task=TEMPLATE)
    wait_for_deployment(server, 'web', 0, 'successful')
    alloc = server.wait_for_alloc('web')['ID']
    server.wait_for_log(alloc, 'word=secret')
    server.until(lambda: [service['AllocID'] for service in server.get('/v1/service/web')] == [alloc], 'the service of the task')
    server.until(lambda: [job['State'] for job in server.get('/v1/jobs/health')] == ['healthy'], 'a healthy job')
    check_equal(server.cli('alloc', 'exec', alloc, '/bin/echo', 'hello'), 'hello\n')
    pid = int(server.cli('alloc', 'fs', alloc, 't/local/pid'))

    server.stop()
    server.start(node=False)
    server.wait_for_log(alloc, 'word=secret')
    assert process_is_alive(pid)
    job_stop(server, 'web')
    assert not process_is_alive(pid)
    server.until(lambda: not server.get('/v1/services'), 'the removal of the service')
