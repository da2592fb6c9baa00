# SPDX-License-Identifier: Apache-2.0
"""Starts Consul for tests: Debian's package, in development mode, on loopback addresses."""
import contextlib
import http.server
import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import urllib.error
import urllib.parse
import urllib.request
import uuid

from lib import Failure, Unavailable, free_ports, installation_folder, wait_until

KEYRING = '/usr/share/keyrings/debian-archive-keyring.gpg'


def consul_find_program():
    """Returns the path of the program consul. If it is not installed, it is unpacked once into build/, from the package of
    Debian 11, the last release that has one. apt uses separate lists for this: the sources of the machine do not change."""
    found = shutil.which('consul')
    if found:
        return found
    with installation_folder('consul') as home:
        installed = home / 'root' / 'usr' / 'bin' / 'consul'
        if not installed.exists():
            package_unpack(home, 'consul', 'bullseye')
        return str(installed)


def package_unpack(home, package, release):
    """Unpacks a package of another release of Debian into home/root."""
    print(f'# fetching the package {package} of Debian {release} into {home}', flush=True)
    shutil.rmtree(home, ignore_errors=True)
    for d in 'lists/partial', 'cache/archives/partial':
        (home / d).mkdir(parents=True)
    (home / 'status').touch()
    targets = subprocess.run(['apt-get', 'indextargets', '--format', '$(REPO_URI) $(COMPONENT)'], check=True,
                             capture_output=True, text=True).stdout.splitlines()
    mirror = next((t.split()[0] for t in targets if t.rstrip().endswith('/ main') and 'security' not in t), None)
    if not mirror:
        raise Unavailable(f'apt knows no source of Debian packages: install {package} by hand')
    (home / 'sources.list').write_text(f'deb [signed-by={KEYRING}] {mirror} {release} main\n')
    (home / 'apt.conf').write_text(f'''
Dir::Etc::sourcelist "{home}/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::State::Lists "{home}/lists";
Dir::State::status "{home}/status";
Dir::Cache "{home}/cache";
APT::Sandbox::User "root";
''')
    env = dict(os.environ, APT_CONFIG=str(home / 'apt.conf'))
    for what in ['update'], ['download', package]:
        subprocess.run(['apt-get', '-qq', *what], env=env, cwd=home, check=True)
    deb = next(home.glob(f'{package}_*.deb'))
    subprocess.run(['dpkg', '-x', str(deb), str(home / 'part')], check=True)
    (home / 'part').rename(home / 'root')  # an interrupted installation leaves no incomplete program
    for rest in home / 'lists', home / 'cache':
        shutil.rmtree(rest)
    deb.unlink()


def program_of_mesh():
    """Returns the path of a Consul that speaks version 3 of the xDS protocol with Envoy. CONSUL names an existing one. Otherwise it is
    built once from its Go module: 1.14 is the last version whose modules are all under an open source license."""
    if os.environ.get('CONSUL'):
        return os.environ['CONSUL']
    with installation_folder('consul-mesh') as home:
        built = home / 'consul'
        if not built.exists():
            print(f'# building Consul {MESH_VERSION} in {home}, which takes some minutes', flush=True)
            for name, text in MESH_FILES.items():
                (home / name).parent.mkdir(parents=True, exist_ok=True)
                (home / name).write_text(text)
            subprocess.run(['sh', '-ec', 'go mod tidy && go build -o part github.com/hashicorp/consul && mv part consul'], cwd=home, check=True)
        return str(built)


MESH_VERSION = 'v1.14.4'
# Newer versions of golang.org/x are necessary for current versions of Go.
MESH_FILES = {
    'go.mod': f'''module example.com/consul

go 1.27

require (
	github.com/hashicorp/consul {MESH_VERSION}
	golang.org/x/net v0.30.0
	golang.org/x/sys v0.30.0
)

replace (
	github.com/hashicorp/consul/proto-public => github.com/hashicorp/consul/proto-public v0.2.0
	github.com/hashicorp/go-discover => ./discover
)
''',
    'tools.go': '''//go:build tools

package tools

import _ "github.com/hashicorp/consul"
''',
    # Replaces a module that contains the clients of all clouds, which are half of the work.
    'discover/go.mod': 'module github.com/hashicorp/go-discover\n\ngo 1.27\n',
    'discover/discover.go': '''package discover

import (
	"errors"
	"log"
)

type Provider interface {
	Addrs(args map[string]string, l *log.Logger) ([]string, error)
	Help() string
}
type Discover struct{}
type Option func(*Discover) error

var Providers = map[string]Provider{}

func New(...Option) (*Discover, error)         { return &Discover{}, nil }
func WithUserAgent(string) Option              { return nil }
func WithProviders(map[string]Provider) Option { return nil }
func (*Discover) Names() []string              { return nil }
func (*Discover) Help() string                 { return "" }
func (*Discover) Addrs(string, *log.Logger) ([]string, error) {
	return nil, errors.New("clouds are not supported")
}
''',
    'discover/provider/k8s/k8s.go': '''package k8s

import (
	"errors"
	"log"
)

type Provider struct{}

func (*Provider) Help() string { return "" }
func (*Provider) Addrs(map[string]string, *log.Logger) ([]string, error) {
	return nil, errors.New("clouds are not supported")
}
''',
}


class Consul:
    """A Consul agent. It runs from start() to stop(), and keeps its state in memory only."""

    def __init__(self, config='', servers=None, program=None, mesh=False):
        """`servers` is another Consul: this one is then a client of it, as on most machines. With `mesh`, proxies can connect."""
        self.servers, self.home, self.program = servers, None, program
        self.port, self.dns, self.server, self.lan, self.wan, self.grpc = free_ports(6)
        self.grpc = self.grpc if mesh else -1
        self.addr, self.proc, self.token, self.config = f'127.0.0.1:{self.port}', None, '', config

    def start(self):
        argv = [self.program or consul_find_program(), 'agent', '-dev', '-bind=127.0.0.1', '-client=127.0.0.1', f'-http-port={self.port}',
                f'-dns-port={self.dns}', f'-server-port={self.server}', f'-serf-lan-port={self.lan}',
                f'-serf-wan-port={self.wan}', f'-grpc-port={self.grpc}']
        if self.config:
            argv += ['-hcl', self.config]
        if self.servers:
            self.home = self.home or tempfile.TemporaryDirectory(prefix='nomad-e2e-consul-')
            argv += ['-server=false', '-bootstrap=false', f'-node=client-{self.port}', f'-node-id={uuid.UUID(int=self.port)}',
                     f'-data-dir={self.home.name}',
                     f'-retry-join=127.0.0.1:{self.servers.lan}']
        self.proc = subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                                     stdin=subprocess.DEVNULL, start_new_session=True)
        self.until(lambda: self.call('GET', 'status/leader'), 'a leader of Consul')
        return self

    def stop(self):
        if self.proc:
            self.proc.kill()
            self.proc.wait()
            self.proc = None
        if self.home:
            self.home.cleanup()
            self.home = None

    def restart(self):
        """Kills the agent, and starts it again as the same node."""
        self.proc.kill()
        self.proc.wait()
        self.start()

    @contextlib.contextmanager
    def freeze_process(self):
        """Stops the process for a while, so that requests get no answer."""
        self.proc.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.proc.send_signal(signal.SIGCONT)

    def call(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        req = urllib.request.Request(f'http://{self.addr}/v1/{path}', data=data, method=method,
                                     headers={'X-Consul-Token': self.token})
        try:
            with urllib.request.urlopen(req, timeout=30) as res:
                return json.loads(res.read() or b'null')
        except urllib.error.HTTPError as e:
            raise Failure(f'Consul: {method} {path}: {e.code} {e.read().decode()}') from None

    def service_health(self, name):
        """Returns the instances of a service as pairs: the service, and the status of each of its checks."""
        return [(s['Service'], {c['Name']: c['Status'] for c in s['Checks'] if c['ServiceID']})
                for s in self.call('GET', f'health/service/{name}')]

    until = staticmethod(wait_until)


class NamespaceHandler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer_get(self, path, query, body):
        """Returns the answer according to Consul's API documentation."""
        consuls = self.server.consuls
        namespace = query.pop('ns', self.server.token_namespace if self.headers.get('X-Consul-Token') == 'token' else 'default')
        if path == 'namespaces':
            return [{'Name': name} for name in consuls]
        if path == 'acl/login' and namespace == 'default':  # Only this namespace has an auth method.
            return {'SecretID': 'token'}
        names = consuls if namespace == '*' and path.startswith(('health/node/', 'catalog/node-services/')) else [namespace]
        if not set(names) <= set(consuls):
            raise Failure(f': 400 invalid namespace {namespace}')
        answers = [consuls[name].call(self.command, f'{path}?{urllib.parse.urlencode(query)}', body) for name in names]
        if path in ('agent/services', 'agent/checks'):
            return {key: entry | {'Namespace': namespace} for key, entry in answers[0].items()}
        if path.startswith('agent/service/') and self.command == 'GET':
            return answers[0] | {'Namespace': namespace}
        if path.startswith('catalog/node-services/'):
            return {'Services': [service | {'Namespace': name} for name, answer in zip(names, answers) for service in answer['Services'] or []]}
        if path.startswith('health/node/'):
            return [check | {'Namespace': name} for name, answer in zip(names, answers) for check in answer]
        return answers[0]

    def do_GET(self):
        url = urllib.parse.urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers.get('Content-Length') or 0)) or 'null')
        try:
            status, text = 200, json.dumps(self.answer_get(url.path.removeprefix('/v1/'), dict(urllib.parse.parse_qsl(url.query, True)), body))
        except Failure as error:
            code, text = str(error).split(': ', 2)[-1].split(' ', 1)
            status = int(code)
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(text.encode())

    do_PUT = do_POST = do_GET


def namespaces_start(token_namespace='default', **consuls):
    """Imitates a Consul with namespaces, with one Consul for each of them. Returns a server with the member `addr`.
    Logins return a token of `token_namespace`."""
    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), NamespaceHandler)
    server.consuls, server.addr = consuls, f'127.0.0.1:{server.server_port}'
    server.token_namespace = token_namespace
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server
