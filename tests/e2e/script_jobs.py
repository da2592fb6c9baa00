# SPDX-License-Identifier: Apache-2.0
"""Jobs whose task is a shell script, and a visitor for those that serve a page. `agent` is any object with the methods of
lib.Agent that send requests."""
import contextlib
import http.client
import http.server
import json
import threading
import urllib.request

from lib import Failure

COMMON = '''
data_dir = "%s/data"
advertise {
  http = "127.0.0.1"
  rpc  = "127.0.0.1"
  serf = "127.0.0.1"
}
plugin "raw_exec" {
  config {
    enabled = true
  }
}
'''
NO_RESTART = 'restart {\nattempts = 0\nmode = "fail"\n}\n'
NO_RESCHEDULE = 'reschedule {\nattempts = 0\nunlimited = false\n}\n'
QUICK_UPDATE = 'update {\nmin_healthy_time = "100ms"\n}\n'
WEB_GROUP = '''
    count = 2
    constraint {
      distinct_hosts = true
    }
    network {
      port "http" {}
    }
    update {
      min_healthy_time  = "200ms"
      progress_deadline = "0"
    }
    service {
      provider = "nomad"
      name     = "web"
      port     = "http"
      check {
        type     = "http"
        path     = "/page"
        interval = "1s"
        timeout  = "5s"
      }
    }
''' + NO_RESTART


def job_file(agent, name, script, *, kind='service', group='', task=''):
    return agent.job_file(f'''
job "{name}" {{
  type = "{kind}"
  group "g" {{
    {group}
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", {json.dumps(script)}]
      }}
      logs {{
        max_files     = 1
        max_file_size = 1
      }}
      resources {{
        cpu    = 10
        memory = 32
      }}
      {task}
    }}
  }}
}}
''')


def job_submit(agent, *args, **kw):
    agent.cli('job', 'run', '-detach', job_file(agent, *args, **kw))


def job_plan(agent, path):
    return agent.cli('job', 'plan', path, code=None)


def running_ids(agent, job):
    return {a['ID'] for a in agent.allocs(job, 'running') if a['DesiredStatus'] == 'run'}


def wait_for_new_alloc(agent, job, *known):
    return agent.until(lambda: running_ids(agent, job) - set(known), f'a new allocation of {job}').pop()


def wait_for_event(agent, alloc_id, kind):
    def find():
        return next(e for e in agent.get(f'/v1/allocation/{alloc_id}')['TaskStates']['t']['Events'] if e['Type'] == kind)
    return agent.until(find, f'the event "{kind}" of {alloc_id}', timeout=300)['DisplayMessage']


def wait_for_deployment(agent, job, version, status):
    agent.until(lambda: (d := agent.get(f'/v1/job/{job}/deployment'))['JobVersion'] == version and d['Status'] == status,
                f'the deployment of version {version} is {status}', timeout=120)


def job_stop(agent, job):
    agent.cli('job', 'stop', '-detach', job)
    agent.until(lambda: all(a['ClientStatus'] in ('complete', 'failed') for a in agent.allocs(job)), f'the end of {job}')


@contextlib.contextmanager
def web_server(handler):
    """Yields the address of a web server."""
    quiet = type('Quiet', (handler,), {'log_message': lambda *_: None})
    with http.server.ThreadingHTTPServer(('127.0.0.1', 0), quiet) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f'127.0.0.1:{server.server_port}'
        finally:
            server.shutdown()


class Visitor(threading.Thread):
    """Requests the page all the time. Like a load balancer, it tries each instance of the service."""

    def __init__(self, agent):
        super().__init__(daemon=True)
        self.agent, self.instances, self.pages, self.failures, self.done = agent, [], set(), 0, threading.Event()

    def read_pages(self):
        with contextlib.suppress(Failure, OSError, http.client.HTTPException):  # While the server is down, the list is still valid.
            self.instances = self.agent.get('/v1/service/web') or self.instances
        pages = []
        for i in self.instances:
            with contextlib.suppress(OSError, http.client.HTTPException), urllib.request.urlopen(f'http://{i["Address"]}:{i["Port"]}/page', timeout=30) as res:
                pages.append(res.read().decode())
        return pages

    def run(self):
        while not self.done.wait(0.05):
            pages = self.read_pages() or self.read_pages()  # The first list may be outdated.
            self.pages.update(pages)
            self.failures += not pages
