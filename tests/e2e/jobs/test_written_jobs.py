# SPDX-License-Identifier: Apache-2.0
"""Complete jobs as people write them in their notes (tests/e2e/jobs/written): each runs with its real driver, and its
service answers. Missing ports are created, and a warning names the line to write.

Other tests run jobs with several regions
(regions), virtual machines (qemu_jobs), devices (device_jobs), pods (kubernetes_jobs) and networks of groups
(group_networks)."""
import functools
import http.server
import json
import pathlib
import subprocess
import threading
import urllib.request

import pytest

from lib import Agent, Failure, fail_unless, free_ports
from lib.consul import Consul
from lib.engine import Engine
from lib.vault import Vault

HERE = pathlib.Path(__file__).resolve().parent
POLICY = 'path "*" { capabilities = ["read", "list"] }'
CONFIG = '''
client {
  node_class = "compute"
}
plugin "docker" {
  config {
    endpoint = "unix://%s"
    volumes { enabled = true }
    gc { image = false }
  }
}
vault {
  enabled = true
  address = "%s"
}
consul {
  address = "%s"
}
'''
PROGRAM = '''#!/bin/sh
exec /usr/bin/python3 -m http.server -b 127.0.0.1 -d "$NOMAD_TASK_DIR" "$1"
'''
JAVA = '''
import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;

public class Main {
    public static void main(String[] args) throws Exception {
        int port = Integer.parseInt(args[0].split("=")[1]);
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", exchange -> {
            exchange.sendResponseHeaders(200, 4);
            exchange.getResponseBody().write("java".getBytes());
            exchange.close();
        });
        server.start();
    }
}
'''


def serve_page(text, port, folder='/var/www', page='index.html'):
    """The CMD line of an image whose program serves one page."""
    return 'CMD ' + json.dumps(['sh', '-c', f'echo {text} >{folder}/{page}; exec httpd -f -p {port} -h {folder}'])


class Artifacts(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        """Prints nothing: the output of a test names its failures."""


class World:
    """An agent with Docker, Consul and Vault of its own."""

    def __init__(self):
        self.agent = Agent()
        self.vault, self.consul, self.engine = Vault(), Consul(), Engine(bridge=True)
        try:
            self.engine.start()
            self.create_images()
            self.vault.start()
            self.consul.start()
            self.agent.config.write_text(self.agent.config.read_text() +
                                         CONFIG % (self.engine.sock, self.vault.addr, self.consul.addr))
            self.agent.start()
            self.vault.trust_agent(self.agent, POLICY)
            self.agent.until(lambda: all(k in self.get_node()['Attributes'] for k in ('consul.version', 'vault.version')) and
                             self.get_node()['Drivers']['docker']['Healthy'], 'a node with Docker, Consul and Vault')
        except BaseException:
            self.close()
            raise

    def create_images(self):
        self.engine.create_image('web:1')
        self.engine.build_image('nginx:1.25', 'EXPOSE 80', serve_page('nginx', '${NOMAD_PORT_http:-80}'))
        self.engine.build_image('prometheus:1', 'EXPOSE 9090/tcp', 'CMD ["httpd", "-f", "-p", "9090", "-h", "/etc/prometheus"]')
        self.engine.build_image('go-server:1', serve_page('healthy', 8080, page='health'))

    def get_node(self):
        return self.agent.get('/v1/node/' + self.agent.get('/v1/nodes')[0]['ID'])

    def run(self, name, *variables):
        """Runs a job of the folder and returns what the commands say about it."""
        args = [f'-var={v}' for v in variables] + [str(HERE / 'written' / f'{name}.nomad.hcl')]
        said = self.agent.cli('job', 'validate', *args)
        planned = self.agent.cli('job', 'plan', *args, code=1)
        started = self.agent.cli('job', 'run', '-detach', *args)
        for line in said.splitlines():
            if 'A dynamic port was created' in line:
                fail_unless(line in planned and line in started, f'plan or run does not say {line}:\n{planned}\n{started}')
        return said

    def task_port(self, job, group):
        """The port of a running allocation of the group."""
        alloc = [a for a in self.agent.allocs(job, 'running') if a['TaskGroup'] == group][0]
        return self.agent.get(f'/v1/allocation/{alloc["ID"]}')['AllocatedResources']['Shared']['Ports'][0]['Value']

    def page_fetch(self, job, group, path='', port=None):
        """The page that a running allocation of the group serves."""
        with urllib.request.urlopen(f'http://127.0.0.1:{port or self.task_port(job, group)}/{path}', timeout=10) as res:
            return res.read().decode().strip()

    def wait_for_page(self, job, group, path, text, port=None):
        self.agent.until(lambda: text in self.page_fetch(job, group, path, port), f'{group} of {job} serves {text!r}', timeout=120)

    def wait_for_checks(self, service):
        self.consul.until(lambda: [set(c.values()) for _, c in self.consul.service_health(service)] == [{'passing'}], f'{service} passes')

    def close(self):
        try:
            self.agent.close()
        finally:
            self.engine.close()
            self.consul.stop()
            self.vault.stop()

    def __enter__(self):
        return self

    def __exit__(self, *exc):
        if exc[0]:
            print(self.agent.tail(60), flush=True)
        self.close()


@pytest.mark.full
def test_jobs_with_containers():
    """Ports without a network block, port_map, a network block in a task, volumes, secrets."""
    with World() as w:
        w.vault.call('PUT', 'secret/data/myapp/config', {'data': {'api_key': 'k1'}})
        port = free_ports(1)[0]
        said = w.run('containers', f'port={port}')
        for group, task, label, leads in (
                ('frontend', 'nginx', 'http', 'leads to the port that the image exposes'),
                ('options', 'webapp', 'http', 'is the port in $NOMAD_PORT_http, on which the program must listen'),  # it is in a template
                ('monitoring', 'prometheus', 'prometheus', 'leads to the port that the image exposes'),
                ('mapped', 'go-server', 'http', 'leads to the port of the container in port_map')):
            text = (f'Group "{group}": task "{task}" publishes the port "{label}", which no network block defines. '
                    f'A dynamic port was created; it {leads}.')
            fail_unless(text in said, f'missing: {text}\n{said}')
        fail_unless('The role decides which policies' in said.replace('\n', ' '), f'no warning about policies: {said}')
        fail_unless('is not replaced: there is no port' not in said, f'a created port counts as missing: {said}')
        w.wait_for_page('containers', 'frontend', '', 'nginx')
        w.agent.until(lambda: w.page_fetch('containers', 'options', 'config/port.txt') == f'port {w.task_port("containers", "options")}',
                      'the template has the created port')
        w.wait_for_page('containers', 'options', 'ssl/cert.pem', 'the certificate')
        options = next(a['ID'] for a in w.agent.allocs('containers', 'running') if a['TaskGroup'] == 'options')
        w.agent.cli('alloc', 'exec', options, 'sh', '-c', 'test -c /dev/video0 && test -d /var/cache/web')
        container, = json.loads(w.engine.run_client('inspect', f'webapp-{options}'))
        assert container['Config']['Labels']['environment'] == 'production' and container['HostConfig']['Memory'] == 512 << 20
        assert container['HostConfig']['LogConfig']['Config']['tag'] == 'docker.webapp'
        w.wait_for_page('containers', 'monitoring', 'prometheus.yml', "server: '127.0.0.1:8500'")
        w.wait_for_page('containers', 'mapped', 'health', 'healthy')
        w.wait_for_page('containers', 'secrets', 'app.conf', 'log_level = "info"')
        w.wait_for_page('containers', 'secrets', 'secrets.json', '{"api_key":"k1"}')
        w.wait_for_checks('go-server')
        w.agent.cli('job', 'plan', f'-var=port={port}', str(HERE / 'written' / 'containers.nomad.hcl'))  # exit code 0: no change


@pytest.mark.full
def test_jobs_with_programs():
    """Services of a group whose port no network block defines, with exec and java."""
    with World() as w:
        folder = w.agent.dir / 'artifacts'
        folder.mkdir()
        (folder / 'myapp').write_text(PROGRAM)
        (folder / 'Main.java').write_text(JAVA)
        subprocess.run(['javac', 'Main.java'], cwd=folder, check=True)
        subprocess.run(['jar', 'cf', 'app.jar', *(p.name for p in folder.glob('*.class'))], cwd=folder, check=True)
        handler = functools.partial(Artifacts, directory=folder)
        server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        said = w.run('programs', f'artifacts=http://127.0.0.1:{server.server_port}')
        for group, service in ('app', 'frontend-app'), ('java', 'java-app'):
            text = (f'Group "{group}": service "{service}" has the port "http", which no network block defines. A dynamic port '
                    'was created; it is the port in $NOMAD_PORT_http, on which the program must listen.')
            fail_unless(text in said, f'missing: {text}\n{said}')
        w.wait_for_page('programs', 'app', 'service.env', 'UPSTREAM_SERVICE=')
        w.wait_for_page('programs', 'java', '', 'java')
        w.wait_for_checks('frontend-app')
        server.shutdown()


@pytest.mark.full
def test_node_and_batch():
    """A container in the network of the node, and a job that is dispatched and periodic."""
    with World() as w:
        port = free_ports(1)[0]
        said = w.run('node', f'port={port}')
        fail_unless('network block' not in said, f'a port was created that the driver ignores: {said}')
        w.wait_for_page('node', 'monitoring', 'fluent-bit.conf', 'Log_Level    info', port)
        w.wait_for_page('node', 'monitoring', 'hostname', pathlib.Path('/etc/hostname').read_text().strip(), port)
        w.run('pipeline')
        payload = w.agent.dir / 'payload.json'
        payload.write_text('{"rows": 3}')
        w.agent.cli('job', 'dispatch', '-detach', '-meta', 'source=a', '-meta', 'destination=b', 'pipeline', str(payload))
        child = next(j['ID'] for j in w.agent.get('/v1/jobs') if j['ParentID'] == 'pipeline')
        w.agent.cli('job', 'periodic', 'force', '-detach', child)
        w.agent.until(lambda: [j for j in w.agent.get('/v1/jobs') if j['ParentID'] == child], 'the periodic job starts another one')
        grandchild = next(j['ID'] for j in w.agent.get('/v1/jobs') if j['ParentID'] == child)
        path = grandchild.replace('/', '%2F')
        w.agent.until(lambda: w.agent.allocs(path, 'complete'), 'the batch job completes', timeout=120)
        alloc = w.agent.allocs(path, 'complete')[0]['ID']
        try:
            w.agent.until(lambda: w.agent.cli('alloc', 'logs', alloc, 'extract') == 'a to b\n{"rows": 3}', 'its output')
        except Failure as e:
            raise Failure(f'{e}; the log is {w.agent.cli("alloc", "logs", alloc, "extract")!r}') from None
