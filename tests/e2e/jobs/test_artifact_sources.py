# SPDX-License-Identifier: Apache-2.0
"""Artifacts of tasks from Git repositories, web servers, S3 and Azure Storage."""
import functools
import http.server
import pathlib
import subprocess
import tempfile
import threading
from contextlib import closing

import pytest

from lib import Agent, fail_unless
from lib.hostile import agent_create, job_events, job_submit, shell
from lib.installed import LOOPBACK_DOWNLOADS, machine_restart
from lib.stores import Azurite, Minio

JOB = '''
job "%s" {
  type = "batch"
  group "g" {
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "cd local && %s"]
      }
      artifact {
        source = "%s"
        options {
          %s
        }
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
'''


class FileHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


def server_start(handler):
    """Starts a web server on a free port, and returns it."""
    web = http.server.ThreadingHTTPServer(('127.0.0.1', 0), handler)
    threading.Thread(target=web.serve_forever, daemon=True).start()
    return web


def git_run(folder, *args):
    subprocess.run(['git', '-C', folder, '-c', 'user.name=t', '-c', 'user.email=t@example.org', *args], check=True,
                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def task_output(agent, name, script, source, options=''):
    """Runs a script in a task with an artifact, and returns its output, or the events of a failed task."""
    return job_output(agent, name, JOB % (name, script, source, options))


def job_output(agent, name, job):
    is_hostile = 'git::ext:' in job or 'git::file:' in job  # The node must refuse these sources too.
    agent.cli('job', 'run', '-detach', *(['-allow-invalid-tasks'] if is_hostile else []), agent.job_file(job))
    alloc = agent.until(lambda: agent.allocs(name, 'complete') + agent.allocs(name, 'failed'), f'the end of the task in {name}')[0]
    if alloc['ClientStatus'] == 'failed':
        return ' '.join(e['DisplayMessage'] for e in alloc['TaskStates']['t']['Events'])
    return agent.get(f'/v1/client/fs/logs/{alloc["ID"]}?task=t&type=stdout&plain=true')


def test_git_repositories():
    """Artifacts are downloaded from a Git repository: its latest commit, a tag, or a folder. URLs and references cannot run programs or read
    files of the node."""
    with tempfile.TemporaryDirectory() as top, closing(Agent().start()) as agent:
        work = pathlib.Path(top) / 'work'
        (work / 'deploy').mkdir(parents=True)
        git_run(work, 'init', '-q', '-b', 'main')
        for version in 'one', 'two':
            (work / 'deploy' / 'version').write_text(version)
            (work / 'run.sh').write_text('#!/bin/sh\necho it runs\n')
            (work / 'run.sh').chmod(0o755)
            git_run(work, 'add', '.')
            git_run(work, 'commit', '-q', '-m', version)
            git_run(work, 'tag', version)
        subprocess.run(['git', 'clone', '-q', '--bare', work, f'{top}/app.git'], check=True)
        git_run(f'{top}/app.git', 'update-server-info')

        web = server_start(functools.partial(FileHandler, directory=top))
        url = f'git::http://127.0.0.1:{web.server_port}/app.git'
        for name, script, source, options, expected in (
                ('latest', 'cat deploy/version && ./run.sh', url, '', 'twoit runs\n'),
                ('tagged', 'cat deploy/version', url, 'ref = "one"', 'one'),
                ('folder', 'cat version', f'{url}//deploy?ref=one', '', 'one')):
            text = task_output(agent, name, script, source, options)
            fail_unless(text == expected, f'{name}: expected {expected!r}, got {text!r}')
        for name, source, options, expected in (
                ('missing', url, 'ref = "none"', 'reference: none'),
                ('nofolder', f'{url}//none', '', 'no such subfolder: none'),
                ('option', url, 'ref = "--upload-pack=x"', 'not a valid git reference'),
                ('ext', 'git::ext::sh -c id', '', 'failed'),
                ('files', f'git::file://{top}/app.git', '', "'file' not allowed")):
            text = task_output(agent, name, 'true', source, options)
            fail_unless(expected in text and 'uid=' not in text, f'{name}: expected an event with {expected!r}, got {text!r}')
        web.shutdown()


@pytest.mark.parametrize('as_root', [False, pytest.param(True, marks=pytest.mark.full)])
def test_repository_is_compared_by_its_files(as_root):
    """Each clone has other times and other files in .git, which are no change of the artifact."""
    clones = []

    class Repository(FileHandler):
        def do_GET(self):  # noqa: N802
            if '/info/refs' in self.path:
                clones.append(self.path)
            super().do_GET()

    def publish(text):
        (work / 'version').write_text(text)
        git_run(work, 'add', '.')
        git_run(work, 'commit', '-q', '-m', text)
        git_run(work, 'update-server-info')

    agent = agent_create(as_root, LOOPBACK_DOWNLOADS).start()
    work = agent.dir / 'work'
    work.mkdir()
    git_run(work, 'init', '-q')
    publish('one')
    web = server_start(functools.partial(Repository, directory=work))
    job_submit(agent, 'watched', shell('trap exit INT; echo read=$(cat /local/app/version); sleep 600 & wait'), kind='service', task=f'''artifact {{
        source = "git::http://127.0.0.1:{web.server_port}/.git"\n destination = "local/app"
        refresh = "change"\n refresh_interval = "1s"\n}}''')
    alloc = agent.wait_for_alloc('watched', 'running')['ID']
    agent.until(lambda: len(clones) >= 3, 'the end of a check')
    publish('two')
    agent.wait_for_log(alloc, 'read=two')
    assert agent.log.read_text().count('Artifact with change_mode restart changed') == 1
    web.shutdown()


def test_subfolder_of_a_bucket_is_added_to_other_files():
    """The destination of a subfolder can have files of the task, or of a download that is repeated."""
    class Bucket(FileHandler):
        def do_GET(self):  # noqa: N802
            listing = ''.join(f'<Contents><Key>conf/{name}</Key></Contents>' for name in ('sub/file', 'other'))
            self.send_response(404 if self.path.split('?')[0].endswith('/conf') else 200)
            self.end_headers()
            self.wfile.write((f'<ListBucketResult>{listing}</ListBucketResult>' if 'prefix=' in self.path else 'new').encode())

    web, agent = server_start(Bucket), Agent().start()
    source = f's3::http://127.0.0.1:{web.server_port}/bucket/conf//sub/?aws_access_key_id=tester&aws_access_key_secret=0123456789'
    prepare = 'cd /alloc/data; mkdir app; echo own >app/own; echo target >target; ln -s ../target app/file'
    job_submit(agent, 'j', shell('cd /alloc/data; echo read=$(cat app/* target /local/* /secrets/app/*) end'),
               task=''.join(f'artifact {{\nsource = "{source}"\ndestination = "{folder}"\n}}\n'
                            for folder in ('../alloc/data/app', 'local/', 'secrets/app')),
               group=f'task "first" {{\ndriver = "exec"\nlifecycle {{\nhook = "prestart"\n}}\nconfig {{\n{shell(prepare)}\n}}\n}}')
    events = job_events(agent, 'j')
    fail_unless('Exit Code: 0' in events, events)
    agent.wait_for_log(agent.allocs('j')[0]['ID'], 'read=newown target newnew end', '-task', 't')
    web.shutdown()


def test_restart_uses_refreshed_files():
    """Folders of a bucket are refreshed in each kind of destination, and templates follow the artifacts, secrets and tokens that they read."""
    files = {}

    class Bucket(FileHandler):
        def do_GET(self):  # noqa: N802
            listing = ''.join(f'<Contents><Key>conf/{name}</Key></Contents>' for name in files)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(files.get(self.path.split('/')[-1], f'<ListBucketResult>{listing}</ListBucketResult>').encode())

    def publish(text):
        files.clear()
        files.update({'file': text, f'only{text}': '', 'in_place': '{{ env "KEY" }}'})
        agent.cli('var', 'put', '-force', 'nomad/jobs', f'key={text}')

    def wait_for_version(text):
        agent.wait_for_log(allocs['files'], f'read={text * 4} file in_place only{text} end')
        agent.wait_for_log(allocs['secret'], f'read={text} {text}+ 0 end')

    def template(destination, settings):
        return f'template {{\ndestination = "local/{destination}"\n{settings}\n}}\n'

    web, agent = server_start(Bucket), Agent().start()
    publish('1')
    agent.cli('var', 'put', 'nomad/jobs/secret', 'key=0')
    source = f's3::http://127.0.0.1:{web.server_port}/bucket/conf/?aws_access_key_id=tester&aws_access_key_secret=0123456789'
    wait = 'trap exit INT; sleep 600 & wait'
    job_submit(agent, 'files', shell(f'cd /local; echo read=$(cat file /secrets/own/file sourced included) $(ls /secrets/own) end; {wait}'),
               kind='service', task=''.join(f'artifact {{\nsource = "{source}"\ndestination = "{folder}"\nrefresh = "restart"\n}}\n'
                                            for folder in ('local/', 'secrets/own')) +
               template('sourced', 'source = "local/file"') + template('included', 'data = "{{ file `local/file` }}"'))
    job_submit(agent, 'secret', shell(f'echo read=$(cat /local/in_place) $OWN $(cat /local/variable) end; {wait}'), kind='service',
               task=f'artifact {{\nsource = "{source}"\n}}\n' + 'secret "s" {\nprovider = "nomad"\npath = "nomad/jobs"\n}\n'
               'env {\nKEY = "${secret.s.key}"\n}\n' + template('in_place', 'source = "local/in_place"') +
               template('env', 'data = "OWN={{ env `OWN` }}{{ env `KEY` }}+"\nenv = true') +
               template('variable', 'data = "{{ with nomadVar `nomad/jobs/secret` }}{{ .key }}{{ end }}"'))
    job_submit(agent, 'token', shell(f'cd /local; test -e started && grep -qF $NOMAD_TOKEN_x token && echo renewed; touch started; {wait}'),
               kind='service', task='identity {\nname = "x"\naud = ["x"]\nttl = "6s"\nenv = true\nchange_mode = "restart"\n}\n' +
               template('token', 'data = "{{ env `NOMAD_TOKEN_x` }}"'))
    allocs = {job: agent.wait_for_alloc(job)['ID'] for job in ('files', 'secret')}
    wait_for_version('1')
    agent.cli('var', 'purge', 'nomad/jobs/secret')  # A restart does not wait for missing data.
    for text in '2', '3':
        publish(text)
        for alloc in allocs.values():
            agent.cli('alloc', 'restart', alloc)
        wait_for_version(text)
    agent.wait_for_log(agent.allocs('token')[0]['ID'], 'renewed')
    web.shutdown()


@pytest.mark.parametrize('case', ['in_place', 'edited', 'replaced', 'rendered', 'random', 'new_data', 'overdue'])
def test_restart_keeps_the_text_of_templates(case):
    """A restart takes neither the output of a template nor a file of the task as its source, and keeps files whose inputs are equal."""
    key, number = '{{ env "KEY" }}', '{{ sprig_randInt 0 1000000000 }}'
    no_wait = 'wait {\nmin = "1ms"\nmax = "1ms"\n}\n'
    first, second, destination, action, settings, refresh = {
        'in_place': (key, key, 'source', ':', 'restart {\nrender_templates = true\n}', ''),
        'edited': (key, key, 'source', 'echo edited >>source', '', ''),
        'replaced': (key, key, 'output', 'rm source; echo replaced >source', '', ''),
        'rendered': (key, key, 'output', 'rm source; echo replaced >source', 'restart {\nrender_templates = true\n}', ''),
        'random': (number, number, 'output', ':', '', 'refresh = "restart"'),
        'new_data': ('1', '{{ with nomadVar "nomad/jobs" }}{{ .key }}{{ end }}', 'output', ':', '', 'refresh = "restart"'),
        'overdue': ('1', '{{ with nomadVar "nomad/jobs" }}{{ .key }}{{ end }}', 'output', ':', ''.join(
            f'template {{\ndata = "{{{{ with nomadVar `nomad/jobs/{path}` }}}}{{{{ .key }}}}{{{{ end }}}}"\ndestination = "local/{name}"\n'
            f'change_mode = "noop"\n{no_wait}}}\n' for name, path in (('lost', 'j'), ('late', 'j/g'))), 'refresh = "restart"'),
    }[case]
    served = [first]

    class Source(FileHandler):
        def do_GET(self):  # noqa: N802
            self.send_response(200)
            self.end_headers()
            self.wfile.write(served[-1].encode())

    web, agent = server_start(Source), Agent().start()
    for path in 'nomad/jobs', 'nomad/jobs/j', 'nomad/jobs/j/g':
        agent.cli('var', 'put', path, 'key=1')
    job_submit(agent, 'j', shell(f'cd $NOMAD_TASK_DIR; text=$(cat {destination}); {action}; echo $text end$KEY; exec sleep 600'),
               kind='service', driver='raw_exec',
               task=f'artifact {{\nsource = "http://127.0.0.1:{web.server_port}/source"\n{refresh}\n}}\n{settings}\n'
               'secret "s" {\nprovider = "nomad"\npath = "nomad/jobs"\n}\nenv {\nKEY = "${secret.s.key}"\n}\n'
               f'template {{\nsource = "local/source"\ndestination = "local/{destination}"\nchange_mode = "noop"\n{no_wait}}}\n')
    alloc = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(alloc, 'end1')
    if case == 'overdue':  # The client writes `late` when it has stopped waiting for `lost`.
        agent.cli('var', 'purge', 'nomad/jobs/j')
        agent.cli('var', 'put', '-force', 'nomad/jobs/j/g', 'key=2')
        agent.until(lambda: agent.cli('alloc', 'fs', alloc, 't/local/late') == '2', 'the file that has its data')
    served.append(second)
    agent.cli('var', 'put', '-force', 'nomad/jobs', 'key=2')
    agent.cli('alloc', 'restart', alloc)
    agent.wait_for_log(alloc, 'end2')
    before, after = (line.split()[:-1] for line in agent.cli('alloc', 'logs', alloc).splitlines())
    fail_unless(after == (before if case == 'random' else ['2']), f'the task has read {before}, and then {after}')
    is_reported = "The source 'local/source' has changed" in agent.cli('alloc', 'status', alloc)
    fail_unless(is_reported == (case in ('replaced', 'rendered')), f'event about an ignored change: {is_reported}')
    web.shutdown()


def test_agent_restart_keeps_the_text_of_templates():
    """The next agent takes neither the output of a template nor a file of the task as its source. Sources in secrets/ are on no disk."""
    class Source(FileHandler):
        def do_GET(self):  # noqa: N802
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'{{/* text of %s */}}{{ with nomadVar "nomad/jobs" }}{{ .key }}{{ end }}' % self.path.encode())

    web, agent = server_start(Source), Agent().start()
    agent.cli('var', 'put', 'nomad/jobs', 'key=1')
    files = [(f'{folder}/{source}', f'{folder}/{output}') for folder in ('local', 'secrets', '../alloc')
             for source, output in (('source', 'output'), ('in_place', 'in_place'))]
    job_submit(agent, 'j', shell('trap exit INT; for f in /local /secrets /alloc; do rm $f/source; echo replaced >$f/source; done; '
                                 'echo read=$(cat /local/[io]* /secrets/[io]* /alloc/[io]*) end; sleep 600 & wait'), kind='service',
               task=''.join(f'artifact {{\nsource = "http://127.0.0.1:{web.server_port}/{source.lstrip("./")}"\n'
                            f'destination = "{source}"\nmode = "file"\n}}\n'
                            f'template {{\nsource = "{source}"\ndestination = "{output}"\nsplay = "1ms"\n'
                            'wait {\nmin = "1ms"\nmax = "1ms"\n}\n}\n' for source, output in files))
    alloc = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(alloc, 'read=111111 end')
    agent.kill()
    agent.start()
    agent.cli('var', 'put', '-force', 'nomad/jobs', 'key=2')
    agent.wait_for_log(alloc, 'read=222222 end')
    journal = (agent.data / 'client/journal').read_bytes()
    fail_unless(b'text of /local' in journal and b'text of /secrets' not in journal, 'the journal has the wrong sources')
    web.shutdown()


@pytest.mark.parametrize('render_templates', ['true', 'false'])
def test_other_tasks_generate_sources(render_templates):
    """With render_templates and after a reboot, the client reads a source in alloc/ again."""
    agent = Agent(config='client {\n options = { "shared_templates.namespaces" = "default" }\n}').start()
    job_submit(agent, 'j', shell('trap exit INT; echo read=$(cat /local/output) of $(cat /alloc/source); sleep 600 & wait'), kind='service',
               task=f'restart {{\nrender_templates = {render_templates}\n}}\n'
               'template {\nsource = "../alloc/source"\ndestination = "local/output"\n}\n',
               group='task "first" {\ndriver = "exec"\nlifecycle {\nhook = "prestart"\n}\n'
               f'config {{\n{shell("echo >>/alloc/runs; wc -l </alloc/runs >/alloc/source")}\n}}\n}}')
    alloc = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(alloc, 'read=1 of 1', '-task', 't')
    agent.cli('alloc', 'restart', '-all-tasks', alloc)
    if render_templates == 'false':
        agent.wait_for_log(alloc, 'read=1 of 2', '-task', 't')
        machine_restart(agent)
    agent.wait_for_log(alloc, 'read=2 of 2', '-task', 't')


def test_reboot_renders_downloaded_sources():
    """A download after a reboot replaces the output of a template that is otherwise rendered only once."""
    agent = Agent().start()
    (agent.dir / 'file').write_text('{{ env "NOMAD_TASK_NAME" }}1')
    web = server_start(functools.partial(FileHandler, directory=agent.dir))
    files = {'secrets/a': 'change_mode = "noop"', 'secrets/b': 'once = true', 'secrets/c': 'change_mode = "rollout"'}
    job_submit(agent, 'j', shell('echo read=$(cat /secrets/[abc]) end; exec sleep 600'), kind='service', task=''.join(
        f'artifact {{\nsource = "http://127.0.0.1:{web.server_port}/file"\ndestination = "{path}"\nmode = "file"\n}}\n'
        f'template {{\nsource = "{path}"\ndestination = "{path}"\n{setting}\n}}\n' for path, setting in files.items()))
    alloc = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(alloc, 'read=t1t1t1 end')
    (agent.dir / 'file').write_text('{{ env "NOMAD_TASK_NAME" }}2')
    machine_restart(agent)
    agent.wait_for_log(alloc, 'read=t2t2t2 end')
    web.shutdown()


def test_refresh_of_a_repository():
    """A refresh replaces only the sources that it contains, also those of other tasks. A folder replaces a file, but a file replaces no folder."""
    def publish(text, file, folder):
        git_run(work, 'rm', '-rq', '--ignore-unmatch', '.')
        (work / folder).mkdir()
        for name in file, f'{folder}/file', 'source':
            (work / name).write_text(text)
        git_run(work, 'add', '.')
        git_run(work, 'commit', '-q', '-m', text)
        git_run(work, 'update-server-info')

    def artifact(destination):
        return f'artifact {{\nsource = "git::{url}/.git"\ndestination = "{destination}"\nrefresh = "restart"\n}}\n'

    agent = Agent(config='client {\n options = { "shared_templates.namespaces" = "default" }\n}').start()
    work = agent.dir / 'work'
    work.mkdir()
    git_run(work, 'init', '-q')
    publish('1', 'a', 'b')
    web = server_start(functools.partial(FileHandler, directory=work))
    url = f'http://127.0.0.1:{web.server_port}'
    job_submit(agent, 'j', shell('trap exit INT; rm /local/own; echo replaced >/local/own; cd /local; '
                                 'echo read=$(cat out*) $(cat a/file c /secrets/c || cat a b/file /secrets/a) end; sleep 600 & wait'), kind='service',
               task=artifact('local/') + artifact('secrets/') +
               f'artifact {{\nsource = "{url}/source"\ndestination = "local/own"\nmode = "file"\n}}\n' +
               ''.join(f'template {{\nsource = "{source}"\ndestination = "local/out{index}"\n}}\n' for index, source in
                       enumerate(('local/own', 'local/source', 'secrets/source', '../alloc/app/source'))),
               group=f'task "first" {{\ndriver = "exec"\nlifecycle {{\nhook = "prestart"\n}}\nconfig {{\n{shell("true")}\n}}\n{artifact("../alloc/app")}}}')
    alloc = agent.wait_for_alloc('j')['ID']
    agent.wait_for_log(alloc, 'read=1111 111 end', '-task', 't')
    publish('2', 'c', 'a')
    agent.cli('alloc', 'restart', '-all-tasks', alloc)
    agent.wait_for_log(alloc, 'read=1222 222 end', '-task', 't')
    publish('3', 'b', 'a')
    fail_unless('did not start again' in agent.cli('alloc', 'restart', '-task', 't', alloc, code=1), 'the restart reports no failure')
    fail_unless('has the name of a folder' in job_events(agent, 'j'), 'the event does not name the cause')
    fail_unless('a new destination' in job_events(agent, 'j'), 'the event does not name the remedy')
    fail_unless(agent.cli('alloc', 'fs', alloc, 't/local/b/file') == '1', 'the folder is lost')
    web.shutdown()


@pytest.mark.quick
def test_files_in_secrets():
    """Artifacts can be stored in secrets/, which is a separate file system, with each form of a destination."""
    with tempfile.TemporaryDirectory() as top, closing(Agent().start()) as agent:
        (pathlib.Path(top) / 'key.gz').write_text('a key')  # not an archive: the source has archive=false
        (pathlib.Path(top) / 'empty').touch()
        web = server_start(functools.partial(FileHandler, directory=top))
        url = f'http://127.0.0.1:{web.server_port}'
        for name, file, lines in (
                ('folder', 'key.gz', f'source = "{url}/key.gz?archive=false"\n destination = "secrets/"'),
                ('named', 'f', f'source = "{url}/key.gz?archive=false"\n destination = "secrets/f"\n mode = "file"'),
                ('below', 'a/b/key.gz', f'source = "{url}/key.gz?archive=false"\n destination = "secrets/a/b"'),
                ('empty', 'empty', f'source = "{url}/empty"\n destination = "secrets"')):
            job = (JOB % (name, f"cat ../secrets/{file} && stat -c ' %A' ../secrets/{file}", '', '')).replace('source = ""', lines)
            text = job_output(agent, name, job)
            fail_unless(text == ('' if name == 'empty' else 'a key') + ' -rw-r--r--\n', f'{name}: the output is {text!r}')
        web.shutdown()


def test_credentials_of_agent():
    """Downloads from S3 use the environment variables of the agent that its configuration names, and no others."""
    keys = []

    class Bucket(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            keys.append(self.headers['Authorization'].split('Credential=')[1].split('/')[0] +
                        (self.headers['X-Amz-Security-Token'] or ''))
            self.send_response(200)
            self.send_header('Content-Length', '2')
            self.end_headers()
            self.wfile.write(b'ok')

        def log_message(self, *_):
            pass

    web = server_start(Bucket)
    agent = Agent(config=f'plugin "fetch-s3" {{\n config {{\n endpoints = ["http://127.0.0.1:{web.server_port}"]\n namespaces = ["default"]\n }}\n}}\n'
                         'client {\n artifact {\n set_environment_variables = "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY"\n }\n}')
    agent.env.update(AWS_ACCESS_KEY_ID='AGENT', AWS_SECRET_ACCESS_KEY='secret', AWS_SESSION_TOKEN='unnamed')
    with closing(agent.start()):
        text = task_output(agent, 'keys', 'cat f', f's3::http://127.0.0.1:{web.server_port}/bucket/f', 'region = "eu-central-1"')
        fail_unless((text, set(keys)) == ('ok', {'AGENT'}), f'the output is {text!r}, the keys of the requests are {keys}')
        web.shutdown()


def test_simultaneous_downloads():
    """Artifacts with the same name that are downloaded at the same time reach the correct tasks (CVE-2022-24686)."""
    tasks, names = 4, ('x', 'y')
    all_asked = threading.Barrier(tasks * len(names), timeout=60)

    class Together(http.server.BaseHTTPRequestHandler):
        def do_GET(self):  # noqa: N802
            all_asked.wait()
            text = self.path.encode()
            self.send_response(200)
            self.send_header('Content-Length', str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        def log_message(self, *_):
            pass

    web = server_start(Together)
    with closing(Agent().start()) as agent:
        agent.put('/v1/jobs', {'Job': {'ID': 'side', 'Type': 'batch', 'Datacenters': ['*'], 'TaskGroups': [{
            'Name': f'g{i}', 'Tasks': [{
                'Name': 't', 'Driver': 'raw_exec', 'Resources': {'CPU': 20, 'MemoryMB': 32},
                'Config': {'command': '/bin/cat', 'args': [f'local/{n}' for n in names]},
                'Artifacts': [{'GetterSource': f'http://127.0.0.1:{web.server_port}/g{i}/{n}'} for n in names]}]}
            for i in range(tasks)]}})
        agent.until(lambda: len(agent.allocs('side', 'complete')) == tasks, 'the end of all tasks')
        for alloc in agent.allocs('side'):
            text = agent.get(f'/v1/client/fs/logs/{alloc["ID"]}?task=t&type=stdout&plain=true')
            fail_unless(text == ''.join(f'/{alloc["TaskGroup"]}/{n}' for n in names), f'the files of {alloc["TaskGroup"]} contain {text!r}')
    web.shutdown()


@pytest.mark.parametrize('count', [3, pytest.param(1001, marks=pytest.mark.full, id='two_pages')])
def test_real_peers(count):
    """Artifacts are downloaded from MinIO, which checks the signatures of S3."""
    minio = Minio().start()
    minio.create_bucket('artifacts')
    minio.send_request('PUT', '/artifacts/a%20b/app.txt', b'from the bucket')
    with closing(Agent().start()) as agent:
        url = f's3::{minio.url}/artifacts/a b/app.txt'
        keys = f'''region                = "eu-central-1"
          aws_access_key_id     = "{minio.ID}"
          aws_access_key_secret = "%s"'''
        text = task_output(agent, 'object', 'cat app.txt', url, keys % minio.KEY)
        fail_unless(text == 'from the bucket', f'the output is {text!r}')
        text = task_output(agent, 'key', 'true', url, keys % 'wrong')
        fail_unless('SignatureDoesNotMatch' in text and 'wrong' not in text.replace('wrong key', ''), f'the events with a wrong key are {text!r}')

        for name in 'conf/a.txt', 'conf/sub/b%20c.txt', 'conf-other/x', *(f'conf/many/{i}' for i in range(count)):
            minio.send_request('PUT', f'/artifacts/{name}', b'x')
        folder = f's3::{minio.url}/artifacts/conf'
        for job, source in ('folder', folder), ('slash', folder + '/'):
            assert task_output(agent, job, 'ls; ls sub; cat many/* | wc -c', source, keys % minio.KEY) == f'a.txt\nmany\nsub\nb c.txt\n{count}\n'
        assert 'no object and no folder' in task_output(agent, 'none', 'true', folder + 'x', keys % minio.KEY)
        assert 'has no checksum' in task_output(agent, 'sum', 'true', f'{folder}/sub', f'{keys % minio.KEY}\nchecksum = "md5:{"0" * 32}"')
    minio.stop()


@pytest.mark.parametrize('key', ['conf/../../outside', 'other/file'])
def test_listed_key_outside_of_folder(key):
    class Bucket(FileHandler):
        def do_GET(self):  # noqa: N802
            self.send_response(200)
            self.end_headers()
            self.wfile.write(f'<ListBucketResult><Contents><Key>{key}</Key></Contents></ListBucketResult>'.encode())

    web = server_start(Bucket)
    with closing(Agent().start()) as agent:
        assert 'is not a path in the folder' in task_output(agent, 'outside', 'true', f's3::http://127.0.0.1:{web.server_port}/bucket/conf/',
                                                            'aws_access_key_id = "tester"\naws_access_key_secret = "0123456789"')
    web.shutdown()


@pytest.mark.parametrize('as_root, folder', [(False, 'local'), (True, 'local'), (True, 'secrets')])
def test_folder_is_readable(as_root, folder):
    """The task has another user than the download. So has an agent of root."""
    class Bucket(FileHandler):
        def do_GET(self):  # noqa: N802
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b'<ListBucketResult><Contents><Key>conf/sub/file</Key></Contents></ListBucketResult>')

    web, agent = server_start(Bucket), agent_create(as_root, LOOPBACK_DOWNLOADS).start()
    job_submit(agent, 'tree', shell(f'grep Key /{folder}/sub/file'), task=f'''artifact {{
        source = "s3::http://127.0.0.1:{web.server_port}/bucket/conf/?aws_access_key_id=tester&aws_access_key_secret=0123456789"
        destination = "{folder}"\n}}''')
    assert 'Exit Code: 0' in job_events(agent, 'tree')
    web.shutdown()


@pytest.mark.full
def test_real_peers_azure():
    """Artifacts are downloaded from Azurite, Microsoft's emulator of Azure Storage."""
    azurite = Azurite().start()
    azurite.create_bucket('artifacts')
    azurite.create_blob('artifacts/v1/app.txt', b'from the container')
    with closing(Agent(config=f'''
plugin "fetch-azure_blob" {{
  config {{
    account_name = "{azurite.ACCOUNT}"
    endpoints    = ["{azurite.url}"]
  }}
}}
''').start()) as agent:
        url = f'azblob::{azurite.url}/artifacts/v1/app.txt'
        key = 'account_key = "%s"'
        text = task_output(agent, 'blob', 'cat app.txt', url, key % azurite.KEY)
        fail_unless(text == 'from the container', f'the output is {text!r}')
        text = task_output(agent, 'key', 'true', url, key % 'd3Jvbmc=')
        fail_unless('AuthorizationFailure' in text and 'd3Jvbmc=' not in text, f'the events with a wrong key are {text!r}')
        text = task_output(agent, 'none', 'true', url + 'x', key % azurite.KEY)
        fail_unless('no object and no folder' in text, f'the events with a missing blob are {text!r}')
        azurite.create_blob('artifacts/v1/sub/a%20b.txt', b' and its folder')
        text = task_output(agent, 'folder', 'cat app.txt sub/a?b.txt', url.removesuffix('/app.txt'), key % azurite.KEY)
        assert text == 'from the container and its folder'
    azurite.stop()


@pytest.mark.parametrize('case', ['left', 'downloaded', 'payload', 'allowed'])
def test_sources_on_a_kept_disk(case):
    """The task of the previous allocation has written the source. Only a listed namespace runs this text as a template."""
    agent = Agent(config='client {\n options = { "shared_templates.namespaces" = "%s" }\n}' % ('default' if case == 'allowed' else '')).start()
    agent.cli('var', 'put', 'nomad/jobs', 'key=secret')
    (agent.dir / 'source').write_text('honest')
    web = server_start(functools.partial(FileHandler, directory=agent.dir))
    artifact = f'artifact {{\nsource = "http://127.0.0.1:{web.server_port}/source"\n}}\n'
    template = 'template {\nsource = "local/source"\ndestination = "local/output"\n}\n'
    script = shell('''rm -f /local/source; echo '{{ with nomadVar "nomad/jobs" }}{{ .key }}{{ end }}' >/local/source; '''
                   'echo read=$(cat /local/output) end; exec sleep 600')

    def submit(task, job=''):
        agent.cli('job', 'run', '-detach', agent.job_file(
            f'job "j" {{\n{job}group "g" {{\nephemeral_disk {{\nsticky = true\n}}\n'
            f'task "t" {{\ndriver = "exec"\nkill_timeout = "100ms"\n{task}config {{\n{script}\n}}\n}}\n}}\n}}\n'))

    def allocs_list():
        return agent.get('/v1/allocations')

    if case == 'payload':
        submit(template + 'dispatch_payload {\nfile = "source"\n}\n', 'type = "batch"\nparameterized {\npayload = "required"\n}\n')
        agent.cli('job', 'dispatch', '-detach', 'j', str(agent.dir / 'source'))
    else:
        submit(artifact + template)
    first = agent.until(allocs_list, 'the first allocation')[0]['ID']
    agent.wait_for_log(first, 'read=honest end')
    if case in ('left', 'allowed'):
        submit(template + 'env {\nA = "b"\n}\n', 'update {\nprefetch = false\n}\n')
    else:
        agent.cli('alloc', 'stop', '-detach', first)
    second = agent.until(lambda: [alloc['ID'] for alloc in allocs_list() if alloc['ID'] != first], 'the replacement')[0]
    if case == 'left':
        status = agent.until(lambda: (text := agent.cli('alloc', 'status', second)) and ('Task started' in text or 'Template' in text) and text, 'the result')
        fail_unless('"shared_templates.namespaces"' in status and 'Task started' not in status, status)
    else:
        agent.wait_for_log(second, 'read=secret end' if case == 'allowed' else 'read=honest end')
    web.shutdown()
