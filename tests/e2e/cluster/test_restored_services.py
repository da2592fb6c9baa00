# SPDX-License-Identifier: Apache-2.0
"""A snapshot contains the health of service instances, which can have changed when it is restored."""
import os

from lib import Agent

JOB = '''job "web" {
  group "g" {
    network {
      port "http" {}
    }
    dynamic "service" {
      for_each = ["broken", "repaired"]
      content {
        name     = service.value
        provider = "nomad"
        port     = "http"
        check {
          type     = "http"
          path     = "/${service.value}"
          interval = "1s"
          timeout  = "30s"
        }
      }
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "exec /usr/bin/python3 -m http.server -d /srv/site $NOMAD_PORT_http"]
      }
    }
  }
}
'''


def test_restore_keeps_the_current_health():
    agent = Agent().start()

    def wait_for_only(wanted, when):
        agent.until(lambda: [name for name in ('broken', 'repaired') if agent.get(f'/v1/service/{name}?passing=true')] == [wanted],
                    f'only the service "{wanted}" passes {when}')

    os.mkdir('/srv/site')
    os.mknod('/srv/site/broken', 0o644)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB))
    wait_for_only('broken', 'at first')
    agent.cli('operator', 'snapshot', 'save', 'old.snap')
    os.rename('/srv/site/broken', '/srv/site/repaired')
    wait_for_only('repaired', 'before the restore')
    agent.cli('operator', 'snapshot', 'restore', 'old.snap')
    wait_for_only('repaired', 'after the restore')
    agent.until(lambda: 'service "broken" fails' in agent.get('/v1/jobs/health')[0]['Reason'], 'the current health of the job')


def test_restore_replaces_the_health_in_the_metrics():
    agent = Agent(config='telemetry {\n in_memory_collection_interval = "1h"\n}').start()

    def wait_for_metric(wanted):
        agent.until(lambda: {gauge['Labels']['job']: gauge['Value'] for gauge in agent.get('/v1/metrics')['Gauges']
                             if gauge['Name'] == 'nomad.nomad.job_health'} == wanted, f'the metric {wanted}', timeout=20)

    text = JOB.replace('group "g"', 'datacenters = ["nowhere"]\n group "g"')
    agent.cli('job', 'run', '-detach', '-', stdin=text)
    wait_for_metric({'web': 3})
    agent.cli('operator', 'snapshot', 'save', 'old.snap')
    agent.cli('job', 'stop', '-detach', '-yes', 'web')
    agent.cli('job', 'run', '-detach', '-', stdin=text.replace('"web"', '"later"'))
    wait_for_metric({'web': 0, 'later': 3})
    agent.cli('operator', 'snapshot', 'restore', 'old.snap')
    wait_for_metric({'web': 3})


def test_restore_keeps_the_current_state_of_an_empty_node():
    agent = Agent().start()

    def wait_for_color(color):
        agent.until(lambda: agent.get('/v1/node/' + agent.get('/v1/nodes')[0]['ID'])['Meta'].get('color') == color, f'the color {color}')

    agent.stop()  # A new node registers a second time by itself.
    agent.start()
    agent.cli('node', 'meta', 'apply', 'color=red')
    wait_for_color('red')
    agent.cli('operator', 'snapshot', 'save', 'old.snap')
    agent.cli('node', 'meta', 'apply', 'color=green')
    wait_for_color('green')
    agent.cli('operator', 'snapshot', 'restore', 'old.snap')
    wait_for_color('green')


def test_purged_node_registers_its_services_again():
    """The node returns before the scheduler has noticed its absence, so the allocation continues."""
    agent = Agent().start()
    os.mkdir('/srv/site')
    os.mknod('/srv/site/broken', 0o644)
    os.mknod('/srv/site/repaired', 0o644)
    agent.cli('job', 'run', '-detach', agent.job_file(JOB.replace('network {', 'update { min_healthy_time = "0s" }\nnetwork {')))
    agent.until(lambda: agent.get('/v1/job/web/deployment')['Status'] == 'successful', 'the deployment')
    old, = agent.until(lambda: agent.get('/v1/service/repaired?passing=true'), 'the service')
    agent.cli('operator', 'scheduler', 'set-config', '-pause-eval-broker=true')
    agent.put(f'/v1/node/{old["NodeID"]}/purge', {})
    agent.until(lambda: agent.get('/v1/nodes')[0]['Status'] == 'ready', 'the return of the node')
    agent.cli('operator', 'scheduler', 'set-config', '-pause-eval-broker=false')
    agent.until(lambda: agent.get('/v1/service/repaired?passing=true'), 'the service after the purge')
