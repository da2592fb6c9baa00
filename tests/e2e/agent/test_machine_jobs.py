# SPDX-License-Identifier: Apache-2.0
"""Jobs in a virtual machine like those of users: systemd, control groups v2, and the installed agent with the user nomad.
Tasks continue when the agent is killed or upgraded, and run again after a shutdown or a power failure. KVM is not needed."""
import base64
import subprocess
import time
import urllib.request

import pytest

from lib import Failure
from lib.machine import Machine

# The policies allow no restart. Only tasks whose end is no failure of their program run again.
JOB = '''
job "%(name)s" {
  type = "%(kind)s"
  group "g" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    %(reschedule)s
    %(group)s
    task "t" {
      driver = "%(driver)s"
      config {
        %(config)s
      }
      %(task)s
      resources {
        cpu    = %(cpu)d
        memory = %(memory)d
      }
    }
  }
}'''
NEVER = 'reschedule {\n attempts = 0\n unlimited = false\n }'
SCOPES = '/sys/fs/cgroup/nomad.slice/share.slice'


def shell_config(script):
    return f'command = "/bin/sh"\n args = ["-c", <<X\n{script}\nX\n]'


def job_submit(machine, name, config, kind='service', driver='exec', group='', task='', cpu=100, memory=48, namespace='default'):
    machine.cli('job', 'run', '-detach', f'-namespace={namespace}', machine.job_file(JOB % {
        'name': name, 'kind': kind, 'driver': driver, 'config': config, 'group': group, 'task': task, 'cpu': cpu, 'memory': memory,
        'reschedule': '' if kind == 'system' else NEVER}))


def get_alloc(machine, name):
    """Returns the newest allocation of a job."""
    return sorted(machine.allocs(name), key=lambda a: a['CreateIndex'])[-1]


def task_state(machine, name):
    return (get_alloc(machine, name)['TaskStates'] or {}).get('t', {'State': '', 'Events': []})


def wait_for_state(machine, name, wanted, timeout=300):
    machine.until(lambda: task_state(machine, name)['State'] == wanted, f'task of {name}: {wanted}', timeout=timeout)


def task_output(machine, name):
    return machine.cli('alloc', 'logs', get_alloc(machine, name)['ID'], 't')


def wait_for_line(machine, name, line, timeout=300):
    machine.until(lambda: line in task_output(machine, name), f'{name} prints {line!r}', timeout=timeout)


def job_stop(machine, name):
    machine.cli('job', 'stop', '-detach', name)


def check_equal(what, seen, wanted):
    if seen != wanted:
        raise Failure(f'{what}: {seen!r} instead of {wanted!r}')


def wait_for_drivers(machine, *names):
    def drivers_healthy():
        drivers = machine.get(f'/v1/node/{machine.get("/v1/nodes")[0]["ID"]}')['Drivers']
        return all(drivers.get(n, {}).get('Healthy') for n in names)
    machine.until(drivers_healthy, f'healthy drivers: {", ".join(names)}', timeout=600)


def check_oom_killed(machine, name):
    found = [e for e in task_state(machine, name)['Events'] if e['Type'] == 'Terminated']
    if len(found) != 1 or 'OOM Killed' not in found[0]['DisplayMessage'] or found[0]['Details'].get('oom_killed') != 'true':
        raise Failure(f'the events of {name} do not say that it exceeded its memory: {found}')


def limits_apply(machine):
    """The control group of a task has its limits, and the kernel enforces them."""
    job_submit(machine, 'limited', shell_config('echo up; exec sleep 99999'), cpu=400, memory=64)
    job_submit(machine, 'hungry', shell_config('exec tail /dev/zero'), kind='batch')
    job_submit(machine, 'hungry-child', shell_config('tail /dev/zero; echo "the child ended with $?"; exit 0'), kind='batch')
    wait_for_line(machine, 'limited', 'up')
    scope = f'{SCOPES}/{get_alloc(machine, "limited")["ID"]}.t.scope'
    seen = machine.sh(f'cd {scope}; cat memory.max memory.swap.max cpu.weight; wc -l <cgroup.procs').split()
    check_equal('memory.max, memory.swap.max, cpu.weight, processes', seen, [str(64 << 20), '0', '16', '1'])
    for name in 'hungry', 'hungry-child':
        wait_for_state(machine, name, 'dead')
        check_oom_killed(machine, name)
    job_stop(machine, 'limited')


def devices_are_hidden(machine):
    """A task has no device files of disks and memory, and cannot create them."""
    job_submit(machine, 'devices', shell_config('ls /dev; mknod /tmp/disk b 254 0 || echo refused'), kind='batch')
    wait_for_state(machine, 'devices', 'dead')
    seen = task_output(machine, 'devices').split()
    check_equal('devices of a task', [x for x in seen if x.startswith(('vd', 'mem', 'kmsg'))] + seen[-1:], ['refused'])


HEAP = """public class Heap {
    public static void main(String[] args) throws Exception {
        System.out.println("heap of " + (Runtime.getRuntime().maxMemory() >> 20) + " MB");
        Thread.sleep(99999999);
    }
}"""


def java_adapts_heap(machine):
    """The Java virtual machine adapts its heap to the memory of the task."""
    (machine.dir / 'Heap.java').write_text(HEAP)
    subprocess.run(['javac', '--release', '11', 'Heap.java'], cwd=machine.dir, check=True)
    text = base64.b64encode((machine.dir / 'Heap.class').read_bytes()).decode()
    machine.sh(f'mkdir -p /usr/share/heap; echo {text} | base64 -d >/usr/share/heap/Heap.class')
    wait_for_drivers(machine, 'java')
    job_submit(machine, 'java', 'class_path = "/usr/share/heap"\n class = "Heap"', driver='java', memory=256)
    wait_for_line(machine, 'java', 'heap of ')
    heap = int(task_output(machine, 'java').split()[2])
    if heap > 128:
        raise Failure(f'a task with 256 MB has a heap of {heap} MB')
    check_equal('memory.max', machine.sh(f'cat {SCOPES}/{get_alloc(machine, "java")["ID"]}.t.scope/memory.max'), str(256 << 20))
    job_stop(machine, 'java')


def containers_have_limits(machine):
    """The Engine uses systemd for the control groups of containers."""
    machine.sh('systemctl start docker; tar -C / -c usr/bin/busybox | docker import - box:1', timeout=900)
    wait_for_drivers(machine, 'docker')
    box = 'image = "box:1"\n network_mode = "none"\n command = "/usr/bin/busybox"\n'
    job_submit(machine, 'hungry-container', box + 'args = ["tail", "/dev/zero"]', kind='batch', driver='docker')
    wait_for_state(machine, 'hungry-container', 'dead', timeout=600)
    check_oom_killed(machine, 'hungry-container')
    job_submit(machine, 'container', f'''{box} cpu_hard_limit = true
        args = ["sh", "-c", "head -c 1 /dev/disk | wc -c; true >>/dev/disk || echo refused; exec sleep 99999"]
        devices = [{{ host_path = "/dev/vda", container_path = "/dev/disk", cgroup_permissions = "r" }}]''',
           driver='docker', cpu=1000, memory=64)
    wait_for_line(machine, 'container', 'refused', timeout=600)
    check_equal('bytes of the disk that a container can read', task_output(machine, 'container').split()[0], '1')
    container = machine.sh('docker ps -q --no-trunc')
    seen = machine.sh(f'cd /sys/fs/cgroup/nomad_no_metadata.slice/docker-{container}.scope; cat memory.max cpu.max').split()
    check_equal('memory.max, cpu.max of a quarter of two processors', seen, [str(64 << 20), '50000', '100000'])
    job_stop(machine, 'container')
    machine.until(lambda: not machine.sh('docker ps -q'), 'the end of the container', timeout=300)
    machine.sh('ip address add 169.254.169.254/32 dev lo; echo answer > /tmp/index.html; systemd-run busybox httpd -f -h /tmp')
    machine.until(lambda: machine.sh('busybox wget -qO- http://169.254.169.254/'), 'the false metadata service')
    machine.sh('systemctl daemon-reload')  # systemd then applies its own settings to all control groups
    script = 'for host in 127.0.0.1 169.254.169.254; do busybox timeout 20 busybox wget -qO- http://$host/ || echo denied; done'
    job_submit(machine, 'thief', box.replace('"none"', '"host"') + f'args = ["sh", "-c", "{script}"]', kind='batch', driver='docker')
    wait_for_state(machine, 'thief', 'dead', timeout=600)
    check_equal('answers of the node and of its metadata service', task_output(machine, 'thief').split(), ['answer', 'denied'])


def held_port_is_denied(machine):
    """Tasks in the node's network cannot bind the port of another namespace, also after systemd has applied its settings."""
    machine.cli('namespace', 'apply', 'team')
    machine.cli('node', 'meta', 'apply', 'nomad.namespaces=default,team')
    job_submit(machine, 'holder', shell_config('exec sleep 99999'), group='network {\n port "held" {\n static = 8098\n }\n }',
               namespace='team')
    machine.until(lambda: [a for a in machine.get('/v1/allocations?namespace=team') if a['ClientStatus'] == 'running'], 'the holder',
                  timeout=300)
    script = ("probe() { for port in 8098 $((8100 + $0)); do busybox httpd -p $port && echo bound || echo denied; done; exit; };"
              "trap probe HUP; echo ready; busybox sleep 99999 & wait")
    for index, (driver, config) in enumerate({'exec': '', 'docker': 'image = "box:1"\n network_mode = "host"\n'}.items()):
        job_submit(machine, driver, f'{config}command = "/usr/bin/busybox"\n args = ["sh", "-c", "{script}", "{index}"]', kind='batch',
                   driver=driver)
        wait_for_line(machine, driver, 'ready', timeout=600)
        machine.sh('systemctl daemon-reload')
        if driver == 'docker':
            read = 'cd /sys/fs/cgroup/nomad_no_metadata.slice/*_default.slice; cat cpu.weight docker-*/cpu.weight'
            machine.until(lambda: len(set(machine.sh(read).split())) == 1, 'the CPU weight of the namespace', timeout=300)
        machine.cli('alloc', 'signal', '-s', 'SIGHUP', get_alloc(machine, driver)['ID'])
        wait_for_state(machine, driver, 'dead')
        check_equal(f'a held and a free port with {driver}', task_output(machine, driver).split(), ['ready', 'denied', 'bound'])
    machine.cli('job', 'stop', '-namespace=team', '-detach', 'holder')
    machine.sh('systemctl stop docker.socket docker containerd')


TOKEN = 'template {\n data = "secret of %s"\n destination = "secrets/token"\n }'
VOLUME = 'volume "notes" {\n type = "host"\n source = "notes"\n access_mode = "single-node-writer"\n attachment_mode = "file-system"\n }'
# Each start adds a line to a file on the sticky disk and to one in the volume, and prints the file of the template.
SERVICE = '''
echo "started with $(cat ${NOMAD_SECRETS_DIR}/token)"
for f in /alloc/data/starts /notes/starts; do echo x >>$f; done
sync
cat /alloc/data/starts >/alloc/data/index.html
exec busybox httpd -f -p 8080 -h /alloc/data'''
# Ends with exit code 0 when the machine is shut down, although its work is not complete.
POLITE = '''trap 'exit 0' TERM
echo begun
sleep 99999 &
wait
exit 0'''
RUNNING = 'web', 'raw', 'everywhere', 'work', 'polite-work'


def get_page(machine):
    with urllib.request.urlopen(f'http://127.0.0.1:{machine.web}/', timeout=20) as res:
        return res.read().decode()


def jobs_start(machine):
    """Starts a web server with a network, and a job of each type."""
    machine.cli('volume', 'create', machine.job_file('name = "notes"\ntype = "host"\nplugin_id = "mkdir"\nparameters {\n mode = "0777"\n}\ncapability {\n'
                                         ' access_mode = "single-node-writer"\n attachment_mode = "file-system"\n}'))
    job_submit(machine, 'web', shell_config(SERVICE), task=TOKEN % 'web' + '\nvolume_mount {\n volume = "notes"\n destination = "/notes"\n }',
           group=f'ephemeral_disk {{\n sticky = true\n }}\n{VOLUME}\nnetwork {{\n mode = "bridge"\n port "web" {{\n static = 8080\n }}\n }}')
    job_submit(machine, 'raw', shell_config('echo "started with $(cat ${NOMAD_SECRETS_DIR}/token)"; exec sleep 99999'), driver='raw_exec', task=TOKEN % 'raw')
    job_submit(machine, 'everywhere', shell_config('echo begun; exec sleep 99999'), kind='system')
    job_submit(machine, 'work', shell_config('echo begun; exec sleep 99999'), kind='batch')
    job_submit(machine, 'polite-work', shell_config(POLITE), kind='batch')
    for name in RUNNING:
        wait_for_state(machine, name, 'running')
    # An emulated processor needs minutes for the first key of the cluster.
    machine.until(lambda: machine.cli('var', 'put', 'app', 'password=kept'), 'a variable', timeout=600)
    machine.until(lambda: get_page(machine) == 'x\n', 'the page of the web server', timeout=300)


def task_processes(machine):
    """Returns the process IDs of all tasks."""
    return machine.sh(f'cat {SCOPES}/*/cgroup.procs | sort')


def wait_for_agent(machine, old):
    """Waits until the agent is another process than `old`, and answers requests about its tasks."""
    machine.until(lambda: machine.sh('systemctl show -P MainPID nomad') not in (old, '0'), 'a new agent', timeout=300)
    machine.until(lambda: machine.get(f'/v1/client/allocation/{get_alloc(machine, "web")["ID"]}/stats')['Tasks']['t'], 'the agent measures its tasks', timeout=300)


def agent_kill(machine):
    """Tasks continue after the agent was killed."""
    before, agent = task_processes(machine), machine.sh('systemctl show -P MainPID nomad')
    machine.sh(f'kill -9 {agent}')
    wait_for_agent(machine, agent)
    check_equal('processes of the tasks', task_processes(machine), before)


def agent_upgrade(machine):
    """Tasks continue during an upgrade, which replaces all files of the program and restarts the agent."""
    before, agent = task_processes(machine), machine.sh('systemctl show -P MainPID nomad')
    machine.sh('install-nomad', timeout=900)
    wait_for_agent(machine, agent)
    check_equal('processes of the tasks', task_processes(machine), before)
    check_equal('restarts', [task_state(machine, name)['Restarts'] for name in RUNNING], [0] * len(RUNNING))


def task_scopes(machine):
    """Returns the control groups of tasks that have processes."""
    return machine.sh(f'cd {SCOPES}; for s in *.scope; do read -r x <$s/cgroup.procs && echo $s; done; true').split()


def check_all_run(machine, starts):
    """Boots the machine, and checks that each job runs again with its files, and that none is complete."""
    machine.start()
    for name in RUNNING:
        machine.until(lambda n=name: get_alloc(machine, n)['ClientStatus'] == 'running' and f'{get_alloc(machine, n)["ID"]}.t.scope' in task_scopes(machine),
                f'{name} runs again', timeout=300)
        check_equal(f'completed allocations of {name}', machine.allocs(name, 'complete'), [])
    machine.until(lambda: len(task_scopes(machine)) == len(RUNNING), 'one control group for each task', timeout=300)
    machine.until(lambda: get_page(machine) == 'x\n' * starts, f'the page of the web server after {starts} starts', timeout=300)
    check_equal('starts in the file of the volume', machine.cli('alloc', 'exec', '-i=false', '-t=false', get_alloc(machine, 'web')['ID'], 'cat', '/notes/starts'),
          'x\n' * starts)
    check_equal('variable of the server', machine.cli('var', 'get', '-item', 'password', 'app'), 'kept')
    for name in 'web', 'raw':
        machine.until(lambda n=name: task_output(machine, n).splitlines()[-1] == f'started with secret of {n}', f'the secret in the last line of {name}',
                timeout=300)


def machine_reboot(machine):
    """Jobs run again after a shutdown. systemd stops the agent, sends SIGTERM to all tasks, and SIGKILL to those that remain."""
    machine.sh('systemctl --no-block reboot', code=None)  # The shell can end before the command.
    machine.proc.wait(300)
    check_all_run(machine, 2)


def machine_lose_power(machine):
    """Jobs run again after a power failure. Data that was not written to the disk is lost."""
    machine.kill()
    check_all_run(machine, 3)


STEPS = (limits_apply, devices_are_hidden, java_adapts_heap, containers_have_limits, held_port_is_denied, jobs_start, agent_kill,
         agent_upgrade, machine_reboot, machine_lose_power)


@pytest.mark.full
@pytest.mark.timeout(2400)
def test_machine_life_cycle():
    """All steps run in one virtual machine, because its start takes long."""
    machine = Machine().boot_machine()
    try:
        machine.install()
        for step in STEPS:
            began = time.monotonic()
            step(machine)
            print(f'    {step.__name__}: {time.monotonic() - began:.0f} s', flush=True)
    except Exception:
        if machine.proc.poll() is None:
            print(machine.sh('journalctl --no-pager -b -u nomad | tail -60', code=None))
        raise
