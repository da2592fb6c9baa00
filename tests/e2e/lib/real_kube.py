# SPDX-License-Identifier: Apache-2.0
"""A real Kubernetes cluster for tests: API server, controllers, scheduler and kubelet, with their own Docker Engine.

It has the same functions as the cluster of kube.py.  KUBE_BIN can name a folder with the programs.  Otherwise kube_build
builds them once, below build/.  Pods use the network of the machine, with an additional address of the interface lo."""
import base64
import contextlib
import json
import os
import pathlib
import re
import shutil
import ssl
import subprocess
import time
import urllib.error
import urllib.request

import yaml

from lib import ROOT, Failure, free_ports
from lib.azure import certificate_create
from lib.engine import Engine

NODE_IP = '192.0.2.77'  # reserved for documentation, so no other host has it
TUNABLES = ('vm/overcommit_memory', 'vm/panic_on_oom', 'kernel/panic', 'kernel/panic_on_oops', 'kernel/keys/root_maxkeys',
            'kernel/keys/root_maxbytes')  # The kubelet changes these settings of the machine. close() restores them.

RUNC = '''#!/usr/bin/env python3
"""runc for machines on which root cannot raise limits or lower oom_score_adj."""
import json, os, sys
if "--bundle" in sys.argv:
    path = sys.argv[sys.argv.index("--bundle") + 1] + "/config.json"
    spec = json.load(open(path))
    spec["process"].pop("oomScoreAdj", None)
    spec["process"].pop("rlimits", None)
    json.dump(spec, open(path, "w"))
os.execvp("runc", ["runc", *sys.argv[1:]])
'''

KUBELET = '''apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: %(ip)s
port: %(port)d
healthzPort: 0
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
makeIPTablesUtilChains: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 1Mi, nodefs.available: "0%%", imagefs.available: "0%%", nodefs.inodesFree: "0%%"}
syncFrequency: 5s
'''


def find_programs():
    """Returns the folder of the programs. They are built if they do not exist."""
    at = pathlib.Path(os.environ.get('KUBE_BIN') or ROOT / 'build' / 'kubernetes' / 'bin').resolve()
    if not (at / 'kubelet').exists():
        if os.environ.get('KUBE_BIN'):
            raise Failure(f'KUBE_BIN: there is no kubelet in {at}')
        subprocess.run([ROOT / 'tests/e2e/drivers/kube_build', at.parent], check=True)
    return at


class RealKube:
    images = ('busybox:1', 'tensorflow/tensorflow:latest-gpu')

    def __init__(self):
        self.bin, self.engine, self.procs = find_programs(), Engine(), {}
        self.dir = self.engine.dir / 'kube'
        self.dir.mkdir()
        self.old = {t: pathlib.Path('/proc/sys', t).read_text() for t in TUNABLES}
        try:
            self.set_up()
        except BaseException:
            self.close()
            raise

    # ---- starting -------------------------------------------------------------------------------------
    def set_up(self):
        subprocess.run(['ip', 'addr', 'replace', f'{NODE_IP}/32', 'dev', 'lo'], check=True)
        runc = self.dir / 'runc'
        runc.write_text(RUNC)
        runc.chmod(0o755)
        (self.engine.dir / 'daemon.json').write_text(json.dumps(
            {'runtimes': {'plain': {'path': str(runc)}}, 'default-runtime': 'plain'}))
        self.engine.start()
        for image in self.images:
            self.engine.create_image(image)
        self.create_pause_image()
        self.ca, self.cert, self.key = certificate_create(self.dir, ['kube.test'])
        self.etcd, self.peer, self.port, self.kubelet = free_ports(4)
        self.admin = base64.b64encode(os.urandom(12)).decode()
        (self.dir / 'tokens').write_text(f'{self.admin},admin,1,system:masters\n')
        self.write_config('admin', {'token': self.admin})
        self.start_program('etcd', f'--data-dir={self.dir}/etcd', f'--listen-client-urls=http://127.0.0.1:{self.etcd}',
                 f'--advertise-client-urls=http://127.0.0.1:{self.etcd}', f'--listen-peer-urls=http://127.0.0.1:{self.peer}')
        self.start()
        admin = f'--kubeconfig={self.dir}/admin'
        self.start_program('kube-controller-manager', admin, '--leader-elect=false', '--port=0', '--secure-port=0',
                 f'--service-account-private-key-file={self.key}', f'--root-ca-file={self.ca}')
        self.start_program('kube-scheduler', admin, '--leader-elect=false', '--port=0', '--secure-port=0')
        (self.dir / 'kubelet.yaml').write_text(KUBELET % {'ip': NODE_IP, 'port': self.kubelet})
        self.start_program('kubelet', admin, f'--config={self.dir}/kubelet.yaml', f'--root-dir={self.dir}/kubelet', f'--cert-dir={self.dir}/pki',
                 f'--docker-endpoint=unix://{self.engine.sock}', '--hostname-override=node1', f'--node-ip={NODE_IP}',
                 '--runtime-cgroups=/', inside=True)
        self.create_namespace()
        self.wait_until(lambda: any(c['type'] == 'Ready' and c['status'] == 'True'
                               for n in self.send_request('GET', '/api/v1/nodes')['items'] for c in n['status']['conditions']), 'a ready node')

    def create_pause_image(self):
        """Creates the image of the container that holds the namespaces of a pod."""
        subprocess.run(self.engine.client_command('build', '-t', 'k8s.gcr.io/pause:3.2', '-'), check=True, capture_output=True,
                       input=f'FROM {self.images[0]}\nENTRYPOINT ["/bin/sh", "-c", "trap exit TERM INT; while true; do sleep 1; done"]'.encode(),
                       env={**self.engine.env, 'DOCKER_BUILDKIT': '0'})

    def start_program(self, program, *args, inside=False):
        argv = [str(self.bin / program), *args]
        with open(self.dir / f'{program}.log', 'ab') as log:
            self.procs[program] = subprocess.Popen(self.engine.namespace_command(*argv) if inside else argv, stdout=log, stderr=log,
                                                   stdin=subprocess.DEVNULL, start_new_session=True)

    def start(self):
        self.start_program('kube-apiserver', f'--etcd-servers=http://127.0.0.1:{self.etcd}', '--insecure-port=0', '--bind-address=127.0.0.1',
                 f'--secure-port={self.port}', f'--advertise-address={NODE_IP}', f'--tls-cert-file={self.cert}',
                 f'--tls-private-key-file={self.key}', f'--token-auth-file={self.dir}/tokens', '--authorization-mode=RBAC',
                 '--service-account-issuer=https://kube.test', f'--service-account-signing-key-file={self.key}',
                 f'--service-account-key-file={self.cert}', '--service-cluster-ip-range=198.51.100.0/24',
                 '--kubelet-preferred-address-types=InternalIP', '--allow-privileged=true')
        self.wait_until(lambda: self.send_request('GET', '/readyz') or True, 'an API server')

    def stop(self):
        """Stops the API server. Pods continue."""
        self.procs['kube-apiserver'].terminate()
        self.procs['kube-apiserver'].wait(90)

    def close(self):
        for p in reversed(self.procs.values()):
            with contextlib.suppress(OSError):
                p.kill()
                p.wait()
        with contextlib.suppress(subprocess.CalledProcessError, Failure):
            for box in self.engine.run_client('ps', '-q').split():
                self.engine.run_client('rm', '-f', box)
        self.engine.close()
        for at in self.old:
            with contextlib.suppress(OSError):
                pathlib.Path('/proc/sys', at).write_text(self.old[at])
        subprocess.run(['ip', 'addr', 'del', f'{NODE_IP}/32', 'dev', 'lo'], check=False, capture_output=True)
        shutil.rmtree(self.dir, ignore_errors=True)

    def wait_until(self, done, what):
        end, error = time.monotonic() + 120, None
        while time.monotonic() < end:
            for name, p in self.procs.items():
                if p.poll() is not None:
                    raise Failure(f'{name} ended: {(self.dir / f"{name}.log").read_text()[-3000:]}')
            try:
                if done():
                    return
            except (OSError, KeyError) as e:
                error = e
            time.sleep(0.2)
        raise Failure(f'not seen in the cluster in 120 s: {what} (last error: {error})')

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

    def create_namespace(self):
        """Creates the namespace, and the account as docs/KUBERNETES.md describes it, with additional rights for these tests."""
        self.send_request('POST', '/api/v1/namespaces', {'metadata': {'name': 'jobs'}})
        manual = '---\n'.join(re.findall(r'```yaml\n(.*?)```', (ROOT / 'docs' / 'KUBERNETES.md').read_text(), re.S))
        for o in yaml.safe_load_all(manual):
            at = '/api/v1' if o['apiVersion'] == 'v1' else f'/apis/{o["apiVersion"]}'
            if o['kind'] == 'Role':
                o['rules'] += [{'apiGroups': [''], 'resources': ['configmaps'], 'verbs': ['get', 'create', 'patch', 'delete']},
                               {'apiGroups': [''], 'resources': ['services', 'endpoints'], 'verbs': ['get', 'list', 'watch']}]
            self.send_request('POST', f'{at}{"/namespaces/jobs" if "namespace" in o["metadata"] else ""}/{o["kind"].lower()}s', o)

    def rotate_token(self):
        answer = self.send_request('POST', '/api/v1/namespaces/jobs/serviceaccounts/nomad/token',
                          {'apiVersion': 'authentication.k8s.io/v1', 'kind': 'TokenRequest', 'spec': {'expirationSeconds': 3600}})
        (self.dir / 'token').write_text(answer['status']['token'])

    def write_config(self, name, user):
        (self.dir / name).write_text(json.dumps({
            'apiVersion': 'v1', 'kind': 'Config', 'current-context': 'test',
            'contexts': [{'name': 'test', 'context': {'cluster': 'here', 'user': 'u', 'namespace': 'jobs'}}],
            'clusters': [{'name': 'here', 'cluster': {'server': f'https://127.0.0.1:{self.port}', 'tls-server-name': 'kube.test',
                                                      'certificate-authority': self.ca}}],
            'users': [{'name': 'u', 'user': user}]}))
        return self.dir / name

    def write_kubeconfig(self, **user):
        self.rotate_token()
        return self.write_config('config', user or {'tokenFile': 'token'})

    def set_service(self, name, *addresses):
        """Creates or replaces a service with these addresses."""
        ports = [{'name': 'http', 'port': 80}]
        known = name in self.list_names('services')
        if not known:
            self.send_request('POST', '/api/v1/namespaces/jobs/services', {'metadata': {'name': name}, 'spec': {'ports': ports}})
        self.send_request('PUT' if known else 'POST', '/api/v1/namespaces/jobs/endpoints' + (f'/{name}' if known else ''),
                 {'metadata': {'name': name}, 'subsets': [{'addresses': [{'ip': a} for a in addresses], 'ports': ports}]})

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
        return NODE_IP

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
