# SPDX-License-Identifier: Apache-2.0
"""The commands of docs/tutorials and docs/guide work and print what the pages show. Each page is run from its first to its last block.

  File `NAME`:    the next block is the content of this file
  ```sh           commands that must succeed
  ```sh wait      commands that are repeated until they succeed and print the expected text
  ```text         lines that the commands above must print, in this order; … matches any text

Other blocks are not run (docs/HACKING.md has the reasons), but the commands and options of nomad in all pages of docs/ must exist.

A reader has followed install.md: the package is installed,
'nomad cluster create -servers 1' has run, and the shell has read /etc/nomad/env. The agent has only the settings that the page adds.
The machine has no systemd, so the test itself restarts the agent if a block ends with "systemctl restart nomad".
If the first line of a page is "<!-- folder: examples -->", the commands run in the package's folder of examples."""
import functools
import os
import pathlib
import re
import subprocess
import tempfile
import textwrap
import time

import pytest
from plugins_page import PAGE, examples_read, plugins_describe

from lib import BUILD, PROGRAM, ROOT, Agent, Failure, PlainAgent, shop, traefik
from lib.engine import Engine
from lib.installed import SERVICE_PATH
from lib.network import ethernet_create
from lib.podman import Podman

BLOCK = re.compile(r'^(?: *File `([^`\n]+)`:\n\n)? *```(\S+)(?: (\S+))?\n(.*?)^ *```$', re.M | re.S)
EXAMPLES = pathlib.Path('/usr/share/doc/nomad/examples')
# These pages need other products or machines. The tests of their subjects cover them.
NOT_RUN = {'ansible', 'azure', 'consul-mesh', 'devices', 'discovery', 'logs', 'networks', 'scaling', 'secrets', 'simulate'}
NO_CONTAINERS = {'clusters', 'hardening', 'mesh', 'policies', 'web-page'}  # pages that can name an engine, but do not use it
PAGES = {path.stem: path for part in ('tutorials', 'guide') for path in sorted((ROOT / 'docs' / part).rglob('*.md')) if path.stem not in NOT_RUN}
RESTART = 'systemctl restart nomad\n'
PREFIX = '. ./.variables\nset -a\n'  # restores the variables of the previous block
SUFFIX = '\nexport -p > .variables\n'
# Images that contain programs of this machine. All other images contain busybox.
PROGRAMS = {'haproxy': ['/usr/sbin/haproxy'], **shop.PROGRAMS}


def find_missing_line(text, output):
    """Returns the first line of text that does not follow the previous ones in the output, or None."""
    at = 0
    for line in filter(str.strip, text.splitlines()):
        words = [re.escape(w).replace('…', '.*') for w in line.split()]
        found = re.search(r'\s+'.join(words), output[at:])
        if not found:
            return line
        at += found.end()
    return None


class Reader:
    """Runs the blocks of a page in a folder, as a reader would."""

    def __init__(self, page, agent):
        self.agent, self.text = agent, PAGES[page].read_text()
        self.dir = EXAMPLES if self.text.startswith('<!-- folder: examples -->') else pathlib.Path(tempfile.mkdtemp())
        self.env = {'PATH': SERVICE_PATH, 'HOME': str(self.dir), 'LC_ALL': 'C.UTF-8'}
        (self.dir / '.variables').write_text('. /etc/nomad/env\n' if isinstance(agent, Agent) else '')
        self.engines = {} if page in NO_CONTAINERS else dict(self.engines_start())

    def engines_start(self):
        """Starts the container engines that the jobs of the page need, with their images. Yields each with the name of its driver."""
        files = [self.dir / name for name in re.findall(r'^nomad job run (\S+)$', self.text, re.M)]
        jobs = self.text + ''.join(path.read_text() for path in files if path.exists())
        if '"docker"' in jobs:
            engine = Engine(bridge='nomad job import -' in self.text).start()
            for image in sorted(set(re.findall(r'\bimage += "([^"]+)"', jobs))):
                if image.startswith('traefik:'):
                    traefik.create_image(engine)
                elif programs := PROGRAMS.get(image.partition(':')[0]):
                    engine.image_of_programs(image, *programs)
                else:
                    engine.create_image(image)
            yield 'docker', engine
        if '"podman"' in jobs:
            podman = Podman()
            podman.create_image('busybox:1.36')
            podman.start()
            yield 'podman', podman

    def agent_start(self, node=True):
        agent = self.agent.start(node)
        for name in self.engines:
            agent.until(lambda: agent.get(f'/v1/node/{agent.get("/v1/nodes")[0]["ID"]}')['Drivers'][name]['Healthy'], f'a healthy driver {name}')
        return self

    def run_commands(self, script, timeout=180):
        """Runs commands, and returns their exit code and output."""
        out = self.dir / '.out'  # a file, because programs in the background keep the output open
        with open(out, 'wb') as f:
            try:
                code = subprocess.run(['bash', '-ec', PREFIX + script + SUFFIX], cwd=self.dir, env=self.env, stdout=f,
                                      stderr=f, stdin=subprocess.DEVNULL, timeout=timeout).returncode
            except subprocess.TimeoutExpired:
                raise Failure(f'after {timeout} s, these commands still run:\n{script}\n-- They printed\n{out.read_text()}') from None
        return code, out.read_text(errors='replace')

    def run_block(self, script, text, patient):
        end = time.monotonic() + (60 if patient else 0)
        while True:
            code, out = self.run_commands(script)
            lacks = find_missing_line(text, out)
            if not code and not lacks:
                return
            if time.monotonic() >= end:
                why = f'"{lacks}" is not printed' if lacks and not code else f'exit {code}'
                raise Failure(f'{why} by\n{script}\n-- but\n{out}')
            time.sleep(0.2)

    def run_page(self):
        blocks = [(*head, textwrap.dedent(body)) for *head, body in BLOCK.findall(self.text)]
        for i, (name, kind, word, body) in enumerate(blocks):
            if word and (kind, word) != ('sh', 'wait'):
                raise Failure(f'"{word}" behind ```{kind} is not shown to readers; for a file: "File `{word}`:" above the block')
            if name:
                (self.dir / name).write_text(body)
            elif kind == 'sh':
                expected = blocks[i + 1][3] if i + 1 < len(blocks) and blocks[i + 1][1] == 'text' else ''
                self.run_block(body.removesuffix(RESTART), expected, bool(word))
                if body.endswith(RESTART):
                    self.agent.stop()
                    self.agent_start()
            elif kind == 'console':
                self.run_console_block(body)

    def run_console_block(self, body):
        """Does nothing: such commands need systemd or other machines. test_migration.py imitates them."""


def installed_agent_create():
    """Returns the agent of install.md, on a machine with a network interface, without any setting of the tests."""
    ethernet_create()
    agent = Agent(raw_exec=False)
    (agent.etc / 'sandbox.hcl').unlink()
    return agent


def plain_agent_create(**options):
    """Returns an agent that the reader starts as root, with the package's program and the default ports."""
    ethernet_create()
    agent = PlainAgent(BUILD, ports=(4646, 4647, 4648), **options)
    agent.bin = PROGRAM
    agent.config.write_text(options.get('config', ''))
    return agent


@pytest.mark.timeout(480)
@pytest.mark.parametrize('page', [page for page in PAGES if page not in ('from-nomad', 'hardening')])
@pytest.mark.full_cases('web-application', 'from-compose', 'services', 'updates', 'examples')
def test_page(page):
    agent = installed_agent_create()
    reader = Reader(page, agent).agent_start()
    reader.run_page()
    agent.close()


@pytest.mark.timeout(480)
@pytest.mark.parametrize('page', ['install', 'shop', *(pytest.param(page, marks=pytest.mark.full)
                                                       for page in ('web-application', 'from-compose', 'from-kubernetes'))])
@pytest.mark.full_cases('shop')
def test_page_with_dev_agent(page):
    """These pages also show how to start an agent with -dev."""
    option = re.search(r'^nomad agent (-dev\S*)$', PAGES[page].read_text(), re.M)[1]
    agent = plain_agent_create(dev=False, args=[option])
    reader = Reader(page, agent).agent_start()
    reader.run_page()
    agent.close()


def test_page_about_securing():
    """hardening.md is about an agent with a hand-written configuration, which has no token yet."""
    Reader('hardening', plain_agent_create(config='acl {\n  enabled = true\n}\n')).agent_start(node=False).run_page()


# ---- examples of the reference ------------------------------------------------------------------
def example_is_job(text):
    return bool(re.search(r'^job "', text, re.M))


def example_validate(title, text):
    """Checks a part of an agent's configuration. The only accepted warnings are those that the example explains, and those about
    settings that other parts or the machine's network provide."""
    accepted = ['cannot start on this machine: Must specify', 'mTLS is not configured', 'no private address was found']
    if 'is in plugin_dir' in text:
        accepted.append('not installed on this machine')
    with tempfile.NamedTemporaryFile('w', suffix='.hcl') as file:
        file.write(text)
        file.flush()
        result = subprocess.run([PROGRAM, 'config', 'validate', file.name], capture_output=True, text=True, timeout=60,
                                env={'PATH': os.environ['PATH'], 'NOMAD_CLI_SHOW_HINTS': '0'})
    is_part = accepted[0] in result.stderr
    if is_part:
        accepted.append('Configuration is invalid')
    if result.returncode != int(is_part) or not all(any(part in line for part in accepted) for line in result.stderr.splitlines()):
        raise Failure(f'the example of {title} is not valid:\n{result.stderr}')


def test_config_examples():
    """Each section of AGENT.md and each plugin has an example that shows it. Examples of the configuration are valid and formatted."""
    blocks, plugins = examples_read('agent.hcl'), examples_read('plugins.hcl')
    titles = re.findall(r'^## (.*)\n\n\| name \|', (ROOT / 'docs/reference/AGENT.md').read_text(), re.M)
    installed = [so.stem for so in pathlib.Path(BUILD, 'plugins').glob('*.so')]
    if unmatched := (blocks.keys() ^ titles) | (plugins.keys() ^ installed):
        raise Failure(f'docs/reference has a section without an example, or an example without a section: {", ".join(sorted(unmatched))}')
    for title, text in blocks.items():
        if title != 'Top level' and not re.search(rf'^ *{title.split(".")[-1]} ["{{]', text, re.M):
            raise Failure(f'the example of {title} does not contain this block')
        example_validate(title, text)
    for title, text in plugins.items():
        if title != 'driver-goplugin' and title.split('-', 1)[1] not in text:  # The block of a program has the name of the program.
            raise Failure(f'the example of {title} does not name this plugin')
        if not example_is_job(text):
            example_validate(title, text)
    files = [ROOT / 'docs/reference' / name for name in ('agent.hcl', 'plugins.hcl')]
    if subprocess.run([PROGRAM, 'fmt', '-check', *files], timeout=60).returncode:
        raise Failure('the examples are not formatted: run nomad fmt')


# ---- settings of plugins ------------------------------------------------------------------------
@pytest.mark.quick
def test_settings_of_plugins():
    """docs/reference/PLUGINS.md describes the settings of all plugins."""
    if PAGE.read_text() != plugins_describe(BUILD):
        raise Failure('docs/reference/PLUGINS.md is out of date: run tests/e2e/documentation/plugins_page.py BUILD')


@pytest.mark.timeout(600)
def test_commands_in_pages():
    """All commands and options of nomad that README.md and docs/ contain exist."""
    @functools.cache
    def command_usage(*words):
        return subprocess.run([BUILD / 'bin/nomad', *words, '-h'], capture_output=True, text=True, timeout=60).stdout  # with the SDK's commands

    def is_subcommand(command, word):
        return re.search(rf'<subcommand>|[<|]{word}[|>]', command_usage(*command)) or \
            len(command) == 1 and command_usage(*command, word).startswith(f'Usage: nomad {command[0]} {word} ')

    def find_unknown_options(line):
        words, command = re.split(r'\s#|[|;&<>)]', line)[0].split()[1:], []
        while words and re.fullmatch('[a-z][a-z-]*', words[0]) and (not command or is_subcommand(command, words[0])):
            command.append(words.pop(0))
        text = command_usage(*command)
        if not re.match('Usage: nomad[ -]', text):
            return f'the command "{" ".join(command)}"'
        options = [m[1] for m in map(re.compile(r'--?([a-z][\w-]*)').match, words) if m]
        return next((f'the option -{o}' for o in options if not re.search(rf'(?<!\w)--?{o}(?![\w-])', text)), None)

    lines = 0
    for page in ROOT / 'README.md', *sorted((ROOT / 'docs').rglob('*.md')):
        for inline, block in re.findall(r'`(nomad [a-z][^`]*)`|^ *(?:\$ )?(nomad [a-z].*)$', page.read_text(), re.M):
            lines += 1
            if why := find_unknown_options(inline or block):
                raise Failure(f'{page.relative_to(ROOT)} shows "{inline or block}", but {why} does not exist')
    if lines < 200:
        raise Failure(f'only {lines} command lines are found, at least 200 are expected')


def test_job_of_readme():
    """The job at the top of README.md prints the line that the page shows."""
    text, agent = (ROOT / 'README.md').read_text(), Agent().start()
    agent.cli('job', 'run', agent.job_file(re.search(r'```hcl\n(.*?)```', text, re.S)[1]))
    agent.wait_for_log(agent.wait_for_alloc('welcome', 'complete')['ID'], re.search(r'logs -job welcome\n(.*\n)', text)[1])


@pytest.mark.quick
def test_figures_of_readme():
    """The table of README.md has the measurements of `agent -dev` from docs/performance.md."""
    measured = re.findall(r'^\| `agent -dev`: ((?:[^|]+\|){3})', (ROOT / 'docs/performance.md').read_text(), re.M)
    assert measured, 'docs/performance.md has no results: run tests/bench/day as that page describes it'
    shown = re.findall(r'^\| (.*)', (ROOT / 'README.md').read_text(), re.M)[1:]
    assert shown == measured, 'copy these rows from docs/performance.md to README.md'
    version = re.search(r'The other program is (Nomad \S+)\.', (ROOT / 'docs/performance.md').read_text())[1]
    assert f'{version} |' in (ROOT / 'README.md').read_text()


def test_job_examples():
    """The job files from which docs/reference/JOB.md and PLUGINS.md take their examples are valid and formatted."""
    agent = Agent(config='vault {\n  enabled = true\n  address = "http://127.0.0.1:1"\n}\n').start(node=False)
    paths = [*sorted((ROOT / 'docs/reference/blocks').glob('*.hcl')), ROOT / 'docs/reference/drivers.nomad.hcl']
    for title, text in examples_read('plugins.hcl').items():
        if example_is_job(text):
            paths.append(agent.dir / f'{title}.nomad.hcl')
            paths[-1].write_text(text)
    for path in paths:
        output = agent.cli('job', 'validate', str(path), NOMAD_CLI_SHOW_HINTS='')
        if 'Job validation successful' not in output or 'rejects the config' in output or 'No container publishes' in output:
            raise Failure(f'{path.name} is not valid: {output}')
    agent.cli('fmt', '-check', str(ROOT / 'docs/reference/blocks'), str(ROOT / 'docs/reference/drivers.nomad.hcl'))
    agent.stop()
