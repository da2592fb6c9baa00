# SPDX-License-Identifier: Apache-2.0
"""A real Kubernetes cluster: etcd, API server, controllers, scheduler and kubelet of conda-forge, and Debian's containerd.

The cluster is set up with the files and commands of docs/KUBERNETES.md.
It has the same functions as the cluster of kube.py. Pods have addresses of their own, on a bridge in the sandbox of the test."""
import contextlib
import hashlib
import io
import json
import os
import pathlib
import platform
import re
import secrets
import shutil
import ssl
import subprocess
import tarfile
import tempfile
import threading
import time
import urllib.request

from lib import ROOT, Unavailable, conda_install, free_ports, wait_until
from lib.azure import certificate_create
from lib.kube import APPLETS
from lib.sandbox import MS_BIND, mount

NODE_IP = '192.0.2.77'  # reserved for documentation, so no other host has it
# The kubelet would change these settings of the whole machine. It sees files with the values that it wants.
TUNABLES = {'vm/overcommit_memory': 1, 'vm/panic_on_oom': 0, 'kernel/panic': 10, 'kernel/panic_on_oops': 1,
            'kernel/keys/root_maxkeys': 1000000, 'kernel/keys/root_maxbytes': 25000000}
IMAGES = {'docker.io/library/busybox:1': ['/bin/sh'], 'docker.io/tensorflow/tensorflow:latest-gpu': ['/bin/sh'],
          'docker.io/local/pause:1': ['/bin/sh', '-c', 'trap "exit 0" TERM; sleep 99999 & wait']}  # names and commands

CONTAINERD = '''version = 2
root = "%(dir)s/containerd"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "docker.io/local/pause:1"
  restrict_oom_score_adj = true
  disable_apparmor = true
  disable_hugetlb_controller = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "%(dir)s/cni"
'''
NETWORK = {'cniVersion': '0.4.0', 'name': 'pods', 'type': 'bridge', 'bridge': 'pods', 'isGateway': True,
           'ipam': {'type': 'host-local', 'subnet': '10.244.0.0/24', 'routes': [{'dst': '0.0.0.0/0'}]}}
# Without cgroupsPerQOS, the kubelet creates no control groups, and removes none of other tests.
KUBELET = f'''apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: {NODE_IP}
healthzPort: 0
authentication: {{anonymous: {{enabled: true}}, webhook: {{enabled: false}}}}
authorization: {{mode: AlwaysAllow}}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {{memory.available: 1Mi}}
syncFrequency: 5s
clusterDNS: [{NODE_IP}]
'''


def page_blocks(language):
    """Returns the blocks of docs/KUBERNETES.md that have this language."""
    return re.findall(f'```{language}\n(.*?)```', (ROOT / 'docs/KUBERNETES.md').read_text(), re.S)


def archive_create(files, links=()):
    """Returns a tar archive. `files` maps paths to contents, and `links` are paths of symbolic links to busybox."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode='w') as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(path)
            entry.size, entry.mode = len(content), 0o755
            archive.addfile(entry, io.BytesIO(content))
        for path in links:
            entry = tarfile.TarInfo(path)
            entry.type, entry.linkname = tarfile.SYMTYPE, 'busybox'
            archive.addfile(entry)
    return output.getvalue()


def images_create():
    """Returns IMAGES in the format of 'docker save'. Each contains busybox."""
    layer = archive_create({'bin/busybox': pathlib.Path(shutil.which('busybox')).read_bytes()}, [f'bin/{name}' for name in APPLETS])
    files, manifest = {'layer.tar': layer}, []
    for number, (name, command) in enumerate(IMAGES.items()):
        files[f'{number}.json'] = json.dumps({
            'os': 'linux', 'architecture': {'x86_64': 'amd64', 'aarch64': 'arm64'}[platform.machine()], 'config': {'Cmd': command},
            'rootfs': {'type': 'layers', 'diff_ids': [f'sha256:{hashlib.sha256(layer).hexdigest()}']}}).encode()
        manifest.append({'Config': f'{number}.json', 'RepoTags': [name], 'Layers': ['layer.tar']})
    return archive_create({**files, 'manifest.json': json.dumps(manifest).encode()})


class RealKube:
    is_real = True

    # ---- starting -------------------------------------------------------------------------------------
    def __init__(self):
        for program in 'containerd', 'ctr', 'runc', 'busybox', '/usr/lib/cni/bridge':
            if not shutil.which(program):
                raise Unavailable(f'{program} is missing: contrib/check --system installs it')
        self.bin, self.processes = conda_install('kubernetes-server=1.34', 'etcd'), {}
        os.environ['PATH'] = f'{conda_install("kubernetes-client=1.34")}:{os.environ["PATH"]}'
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix='nomad-kube-'))
        self.dir.chmod(0o755)  # The agent reads the kubeconfig and the token.
        self.ca, self.cert, self.key = certificate_create(self.dir, ['kube.test', 'localhost'])
        self.port, = free_ports(1)
        self.admin = secrets.token_hex()
        (self.dir / 'tokens').write_text(f'{self.admin},admin,1,system:masters\n')
        self.machine_prepare()
        self.start_program(self.bin / 'etcd', '--data-dir=/run/etcd')
        self.start_program('containerd', f'--config={self.dir}/containerd.toml')
        self.start()
        self.wait_until(pathlib.Path('/run/containerd/containerd.sock').exists, 'the socket of containerd')
        subprocess.run(['ctr', '-n', 'k8s.io', 'images', 'import', '-'], input=images_create(), stdout=subprocess.DEVNULL, check=True)
        os.environ.update(KUBECONFIG=str(self.write_config('admin', {'token': self.admin})), KUBECACHEDIR=str(self.dir / 'cache'))
        admin = f'--kubeconfig={self.dir}/admin'
        self.start_program(self.bin / 'kube-controller-manager', admin, '--leader-elect=false', '--secure-port=0',
                           f'--service-account-private-key-file={self.key}', f'--root-ca-file={self.ca}')
        self.start_program(self.bin / 'kube-scheduler', admin, '--leader-elect=false', '--secure-port=0')
        # The kubelet exits if its node is missing for half a minute, and a busy machine can need longer for the registration.
        self.send_request('POST', '/api/v1/nodes', {'metadata': {'name': 'node1'}})
        self.start_program(self.bin / 'kubelet', admin, f'--config={self.dir}/kubelet.yaml', f'--root-dir={self.dir}/kubelet',
                           f'--cert-dir={self.dir}/pki', '--hostname-override=node1', f'--node-ip={NODE_IP}')
        self.create_namespace()
        self.wait_until(self.is_ready, 'a node that accepts pods')

    def machine_prepare(self):
        subprocess.run(['ip', 'address', 'add', f'{NODE_IP}/32', 'dev', 'lo'], check=True)
        for name, value in TUNABLES.items():
            file = self.dir / os.path.basename(name)
            file.write_text(f'{value}\n')
            mount(file, f'/proc/sys/{name}', flags=MS_BIND)
        (self.dir / 'cni').mkdir()
        (self.dir / 'cni/pods.conf').write_text(json.dumps(NETWORK))
        (self.dir / 'containerd.toml').write_text(CONTAINERD % {'dir': self.dir})
        (self.dir / 'kubelet.yaml').write_text(KUBELET)

    def is_ready(self):
        """Returns whether the controllers have removed the taint of a new node, and have created the accounts that pods need."""
        node = self.send_request('GET', '/api/v1/nodes/node1')
        return not node['spec'].get('taints') and 'default' in self.list_names('serviceaccounts') and \
            any(c['type'] == 'Ready' and c['status'] == 'True' for c in node['status']['conditions'])

    def start_program(self, program, *args):
        name = os.path.basename(program)
        with open(self.dir / f'{name}.log', 'ab') as log:
            self.processes[name] = subprocess.Popen([program, *args], stdout=log, stderr=log, stdin=subprocess.DEVNULL)

    def start(self):
        self.start_program(self.bin / 'kube-apiserver', '--etcd-servers=http://127.0.0.1:2379', '--bind-address=127.0.0.1',
                           f'--secure-port={self.port}', f'--advertise-address={NODE_IP}', f'--tls-cert-file={self.cert}',
                           f'--tls-private-key-file={self.key}', f'--token-auth-file={self.dir}/tokens', '--authorization-mode=RBAC',
                           '--service-account-issuer=https://kube.test', f'--service-account-signing-key-file={self.key}',
                           f'--service-account-key-file={self.cert}', '--service-cluster-ip-range=198.51.100.0/24',
                           '--kubelet-preferred-address-types=InternalIP', '--allow-privileged=true')
        self.wait_until(lambda: self.send_request('GET', '/readyz'), 'an API server')

    def stop(self):
        """Kills the API server. Pods continue."""
        self.processes['kube-apiserver'].kill()
        self.processes['kube-apiserver'].wait()

    def wait_until(self, done, what):
        def find_ended():
            return next((f'{name} has ended:\n{(self.dir / f"{name}.log").read_text()[-3000:]}\n'
                         for name, process in self.processes.items() if process.poll() is not None), None)
        wait_until(done, what, timeout=240, poll=0.2, stop=find_ended)

    # ---- its API ---------------------------------------------------------------------------------------------
    def send_request(self, method, path, body=None):
        tls = ssl.create_default_context(cafile=self.ca)
        tls.check_hostname = False
        req = urllib.request.Request(f'https://127.0.0.1:{self.port}{path}', method=method, data=body and json.dumps(body).encode(),
                                     headers={'Authorization': f'Bearer {self.admin}', 'Content-Type':
                                              'application/merge-patch+json' if method == 'PATCH' else 'application/json'})
        with urllib.request.urlopen(req, timeout=20, context=tls) as res:
            text = res.read()
        return json.loads(text) if text[:1] == b'{' else text.decode()

    def kubectl(self, *args, stdin=None):
        return subprocess.run(['kubectl', *args], input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout

    def create_namespace(self):
        """Follows the sections "Run the first pod", "Separate teams" and "GPUs"."""
        first, gpus = page_blocks('yaml')[:2]
        (self.dir / 'nomad.yaml').write_text(first)
        subprocess.run(['sh', '-e', '-c', page_blocks('sh')[0]], cwd=self.dir, check=True)
        self.kubectl('apply', '-f', '-', stdin=f'{first.replace(": jobs", ": shop")}---\n{gpus}')
        self.send_request('POST', '/api/v1/namespaces/jobs/serviceaccounts', {'metadata': {'name': 'web'}})

    def plugin_settings(self):
        settings = re.search(r'config {(.*?)}', page_blocks('hcl')[0], re.S)[1]
        return settings.replace('kube.example:6443', f'localhost:{self.port}')

    def define_resource(self, group, version, kind, plural, scope='Namespaced'):
        self.send_request('POST', '/apis/apiextensions.k8s.io/v1/customresourcedefinitions', {
            'metadata': {'name': f'{plural}.{group}', 'annotations': {'api-approved.kubernetes.io': 'unapproved'}},
            'spec': {'group': group, 'scope': scope, 'names': {'kind': kind, 'plural': plural}, 'versions': [{
                'name': version, 'served': True, 'storage': True,
                'schema': {'openAPIV3Schema': {'type': 'object', 'x-kubernetes-preserve-unknown-fields': True}}}]}})
        self.wait_until(lambda: kind in str(self.send_request('GET', f'/apis/{group}/{version}')), f'the kind {kind}')

    def publish_usage(self):
        """Imitates the Metrics Server, which has no package: copies the first measurement of each pod from the kubelet to metrics.k8s.io."""
        def copy():
            for pod in self.send_request('GET', '/api/v1/nodes/node1/proxy/stats/summary?only_cpu_and_memory=true')['pods']:
                with contextlib.suppress(OSError, LookupError, TypeError):
                    box = pod['containers'][0]
                    if memory := box['memory']['workingSetBytes']:
                        self.send_request('POST', '/apis/metrics.k8s.io/v1beta1/namespaces/jobs/pods', {
                            'apiVersion': 'metrics.k8s.io/v1beta1', 'kind': 'PodMetrics', 'metadata': {'name': pod['podRef']['name']},
                            'containers': [{'name': box['name'], 'usage': {
                                'cpu': f'{box["cpu"].get("usageNanoCores", 0)}n', 'memory': f'{memory // 1024}Ki'}}]})

        def run():
            while True:
                with contextlib.suppress(OSError):
                    copy()
                time.sleep(5)
        self.define_resource('metrics.k8s.io', 'v1beta1', 'PodMetrics', 'pods')
        threading.Thread(target=run, daemon=True).start()

    def evict(self, name):
        self.send_request('POST', f'/api/v1/namespaces/jobs/pods/{name}/eviction',
                          {'apiVersion': 'policy/v1', 'kind': 'Eviction', 'metadata': {'name': name}})

    def get_object(self, resource, name):
        return self.send_request('GET', f'/api/v1/namespaces/jobs/{resource}/{name}')

    def rotate_token(self):
        answer = self.send_request('POST', '/api/v1/namespaces/nomad-driver/serviceaccounts/nomad/token',
                          {'apiVersion': 'authentication.k8s.io/v1', 'kind': 'TokenRequest', 'spec': {'expirationSeconds': 3600}})
        new = pathlib.Path('/etc/nomad/kube-token.new')
        subprocess.run(['install', '-m', '640', '-g', 'nomad', '/dev/null', new], check=True)
        new.write_text(answer['status']['token'])
        new.replace('/etc/nomad/kube-token')
        self.kubectl('-n', 'nomad-driver', 'delete', 'secret/nomad-token')

    def write_config(self, name, user):
        (self.dir / name).write_text(json.dumps({
            'apiVersion': 'v1', 'kind': 'Config', 'current-context': 'test',
            'contexts': [{'name': 'test', 'context': {'cluster': 'here', 'user': 'u', 'namespace': 'jobs'}}],
            'clusters': [{'name': 'here', 'cluster': {'server': f'https://127.0.0.1:{self.port}', 'tls-server-name': 'kube.test',
                                                      'certificate-authority': self.ca}}],
            'users': [{'name': 'u', 'user': user}]}))
        return self.dir / name

    def write_kubeconfig(self, **user):
        return self.write_config('config', user or {'tokenFile': '/etc/nomad/kube-token'})

    def set_service(self, name, *addresses, **labels):
        """Creates or replaces a service with these addresses."""
        ports = [{'name': 'http', 'port': 80}]
        known = name in self.list_names('services')
        if not known:
            self.send_request('POST', '/api/v1/namespaces/jobs/services', {'metadata': {'name': name, 'labels': labels}, 'spec': {'ports': ports}})
        self.send_request('PUT' if known else 'POST', '/api/v1/namespaces/jobs/endpoints' + (f'/{name}' if known else ''),
                 {'metadata': {'name': name, 'labels': labels}, 'subsets': [{'addresses': [{'ip': a} for a in addresses], 'ports': ports}]})

    def create_secret(self, name, **data):
        self.send_request('POST', '/api/v1/namespaces/jobs/secrets', {'metadata': {'name': name}, 'stringData': data})

    def add_gpu(self):
        """Adds a GPU to the node, as NVIDIA's device plugin does."""
        self.send_request('PATCH', '/api/v1/nodes/node1', {'metadata': {'labels': {
            'nvidia.com/gpu.product': 'Tesla-T4', 'nvidia.com/gpu.memory': '15360'}}})
        self.send_request('PATCH', '/api/v1/nodes/node1/status', {'status': {'capacity': {'nvidia.com/gpu': '1'}}})
        self.wait_until(lambda: 'nvidia.com/gpu' in self.send_request('GET', '/api/v1/nodes/node1')['status']['allocatable'], 'a GPU')

    # ---- functions for tests -------------------------------------------------------------------------------------
    def get_address(self):
        """Returns the address of the only pod."""
        name, = self.list_pods()
        return self.get_object('pods', name)['status']['podIP']

    def count_output_lines(self, alloc):
        log, = pathlib.Path('/var/log/pods').glob(f'*{alloc[:8]}*/*/0.log')
        return log.read_text().count('\n')

    def count_oom_events(self):
        return (self.dir / 'containerd.log').read_text().count('TaskOOM event')

    def create_file(self, alloc, path):
        for process in pathlib.Path('/proc').glob('[0-9]*'):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
                if f'NOMAD_ALLOC_ID={alloc}'.encode() in (process / 'environ').read_bytes().split(b'\0'):
                    (process / 'root' / path).touch()

    def list_names(self, what):
        return sorted(o['metadata']['name'] for o in self.send_request('GET', f'/api/v1/namespaces/jobs/{what}')['items']
                      if not o['metadata'].get('deletionTimestamp')  # The kubelet can need a minute to delete it.
                      and o.get('type') != 'kubernetes.io/service-account-token' and o['metadata']['name'] != 'kube-root-ca.crt')

    def list_pods(self):
        return self.list_names('pods')

    def list_objects(self):
        return [f'{kind} {name}' for kind, what in (('ConfigMap', 'configmaps'), ('Pod', 'pods'), ('Secret', 'secrets'))
                for name in self.list_names(what)]

    def find_pods_of_alloc(self, alloc):
        """Returns the names of all pods that were created for an allocation."""
        return {e['involvedObject']['name'] for e in self.send_request('GET', '/api/v1/namespaces/jobs/events')['items']
                if alloc[:8] in e['involvedObject']['name']}
