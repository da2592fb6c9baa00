# SPDX-License-Identifier: Apache-2.0
"""Lets pytest run each end-to-end test in a sandbox in which the Debian package is installed (README.md)."""
import contextlib
import fcntl
import os
import pathlib
import random
import shutil
import signal
import subprocess
import tempfile
import time

import pytest
from _pytest.runner import runtestprotocol

ROOT = pathlib.Path(__file__).resolve().parents[2]
GRACE_S = 120  # time for the cleanup of a test that has reached its time limit
CRASH_SIGNALS = signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV


def pytest_addoption(parser):
    parser.addoption('--build', type=pathlib.Path,
                     help='build folder; without --package, only the quick tests run, with its programs (default: build/package-build)')
    parser.addoption('--package', type=pathlib.Path, help='folder with the Debian packages (default without --build: build/package)')
    parser.addoption('--aged', action='store_true', help='give each cluster a Raft index of millions, and collect garbage after each step')
    parser.addoption('--delays', action='store_true', help='delay agents, tasks and requests at random, to find races (needs the package)')
    parser.addoption('--current-engines', action='store_true', help='give each test a current runc, Docker and Podman (needs the package)')
    parser.addoption('--seed', type=int, help='repeat the random choices of an earlier run')
    parser.addoption('--old-package', type=pathlib.Path, help='Debian package of an earlier version, for the tests of upgrades (default: that of the previous commit)')


def package_install(folder, delays):
    """Installs the package in a sandbox, and returns the folder with all that the installation has changed."""
    from lib.installed import FAST_KEYS
    from lib.sandbox import sandbox_call
    found = list(folder.glob('nomad_*.deb'))
    if len(found) != 1:
        raise pytest.UsageError(f'{folder} must contain one package nomad_*.deb: run contrib/package, or use --build=build/dev -m quick')

    def install():
        for own in '/etc/nomad', '/etc/nomad.d', '/var/lib/nomad':  # This machine can have an agent.
            shutil.rmtree(own, ignore_errors=True)
        subprocess.run(['cc', '-shared', '-fPIC', '-o', FAST_KEYS, ROOT / 'tests/fast_keys.c', '-lcrypto'], check=True)
        if delays:
            subprocess.run(['cc', '-shared', '-fPIC', '-O2', '-o', '/usr/lib/delays.so', ROOT / 'tests/e2e/lib/delays.c'], check=True)
            pathlib.Path('/etc/ld.so.preload').write_text('/usr/lib/delays.so\n')
        return subprocess.run(['dpkg', '--install', '--no-triggers', '--force-confmiss', '--force-unsafe-io', found[0]],
                              stdin=subprocess.DEVNULL, capture_output=True, text=True)

    layer = pathlib.Path(tempfile.mkdtemp(prefix='nomad-package-'))
    result = sandbox_call(install, 300, changes=layer, visible=[folder, ROOT])
    if result.returncode:
        shutil.rmtree(layer)
        raise pytest.UsageError(f'{found[0]} cannot be installed:\n{result.stdout}{result.stderr}')
    return layer


def control_groups_remove(before):
    """Removes the empty control groups that tests have left. A new one can belong to a task that another agent is starting."""
    from lib.sandbox import control_groups_find
    for folder in sorted(control_groups_find() - before, reverse=True):
        with contextlib.suppress(OSError):
            if folder.stat().st_ctime < time.time() - 60:
                folder.rmdir()


def pytest_configure(config):
    """Passes the options to the module lib and to the workers of xdist, in environment variables."""
    if hasattr(config, 'workerinput'):
        return
    for name in [name for name in os.environ if name.startswith(('NOMAD_', 'CONSUL_', 'VAULT_'))]:
        del os.environ[name]
    build, package = config.getoption('build'), config.getoption('package')
    if not build:
        build, package = ROOT / 'build/package-build', package or ROOT / 'build/package'
    os.environ['NOMAD_E2E_BUILD'] = str(build.resolve())
    if config.getoption('aged'):
        os.environ['NOMAD_E2E_AGED'] = '1'
    if config.getoption('delays'):
        os.environ['NOMAD_E2E_DELAYS'] = '1'
    if package and os.geteuid() == 0:
        os.environ['NOMAD_E2E_PACKAGE'] = str(package.resolve())
        if not config.getoption('collectonly'):
            layer = os.environ['NOMAD_E2E_LAYER'] = str(package_install(package.resolve(), config.getoption('delays')))
            config.add_cleanup(lambda: shutil.rmtree(layer))
    from lib.sandbox import control_groups_find  # The module lib reads the variables above when it is imported.
    before = control_groups_find()
    config.add_cleanup(lambda: control_groups_remove(before))


def test_get_time_limit(item):
    return item.get_closest_marker('timeout').args[0]


@pytest.hookimpl(tryfirst=True)  # before the option -m reads the markers
def pytest_collection_modifyitems(config, items):
    """Starts the tests with the longest time limits first, so that none of them runs alone at the end."""
    from lib import PACKAGE
    for item in items:
        marker = item.get_closest_marker('timeout')
        # With func_only, the alarm is raised in the sandbox, and shows where the test waits.
        item.add_marker(pytest.mark.timeout(marker.args[0] if marker else float(config.getini('timeout')), func_only=True), append=False)
        if (cases := item.get_closest_marker('full_cases')) and item.callspec.id in cases.args:
            item.add_marker(pytest.mark.full)
        if not PACKAGE and not item.get_closest_marker('quick'):
            item.add_marker(pytest.mark.skip(reason='needs root and the Debian package: run contrib/check --system'))
    items.sort(key=lambda item: (bool(item.get_closest_marker('alone')), -test_get_time_limit(item)))


@contextlib.contextmanager
def resources_reserve(item):
    """Waits until no other test of this user holds a resource that the test needs."""
    folder = pathlib.Path(tempfile.gettempdir(), f'nomad-test-locks-{os.geteuid()}')
    folder.mkdir(mode=0o700, exist_ok=True)

    def lock(name, kind):
        file = open(folder / name, 'w')
        fcntl.flock(file, kind)
        return file

    with contextlib.ExitStack() as held:
        for resource in sorted(marker.args[0] for marker in item.iter_markers('exclusive')):
            held.enter_context(lock(resource, fcntl.LOCK_EX))
        with lock('queue', fcntl.LOCK_EX):  # No test starts while another one waits to be alone.
            held.enter_context(lock('machine', fcntl.LOCK_EX if item.get_closest_marker('alone') else fcntl.LOCK_SH))
        yield


def report_create(item, outcome, text):
    reason = (str(item.path), item.location[1], text) if outcome == 'skipped' else text
    return pytest.TestReport(item.nodeid, item.location, {}, outcome, reason, 'call')


def test_run_in_sandbox(item):
    """Runs a test with its fixtures, and returns its reports."""
    from lib import BUILD, PACKAGE, sandbox
    config, layer = item.config, os.environ.get('NOMAD_E2E_LAYER')

    def run():
        return [config.hook.pytest_report_to_serializable(config=config, report=report) for report in runtestprotocol(item, log=False)]

    try:
        reports = sandbox.sandbox_call(run, test_get_time_limit(item) + GRACE_S, layer=layer and pathlib.Path(layer),
                                       visible=filter(None, (ROOT, BUILD, PACKAGE)))
    except sandbox.Unsupported as error:
        return [report_create(item, 'skipped', str(error))]
    except RuntimeError as error:
        return [report_create(item, 'failed', str(error))]
    return [config.hook.pytest_report_from_serializable(config=config, data=data) for data in reports]


def pytest_runtest_protocol(item):
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    before = os.times()
    with resources_reserve(item):
        reports = test_run_in_sandbox(item)
    after = os.times()
    processor_s = after.children_user + after.children_system - before.children_user - before.children_system
    for report in reports:
        report.user_properties.append(('processor_seconds', f'{processor_s:.1f}'))
        if report.skipped and os.environ.get('CI') == 'true':
            report.outcome, report.longrepr = 'failed', f'continuous integration must not skip a test: {report.longrepr[-1]}'
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


@pytest.fixture
def tmp_path():
    """Returns a new folder. That of pytest's own fixture is outside of the sandbox."""
    return pathlib.Path(tempfile.mkdtemp())


@pytest.fixture
def chance(request):
    """Returns a generator of random numbers. The output of a failed test shows its seed."""
    seed = request.config.getoption('seed')
    if seed is None:
        seed = random.randrange(10 ** 6)
    print(f'repeat the random choices with --seed {seed}')
    return random.Random(f'{seed} {request.node.name}')


@pytest.fixture(autouse=True)
def engines_select(request):
    """Gives a test the current container engines if its closest marker `engines` or the command line requests them."""
    from lib import PACKAGE
    from lib.current_engines import engines_upgrade
    marker = request.node.get_closest_marker('engines')
    if PACKAGE and (marker.args[0] == 'current' if marker else request.config.getoption('current_engines')):
        engines_upgrade()


@pytest.fixture(autouse=True)
def agents_check():
    """Fails if an agent has crashed, or if a sanitizer has found an error in one of its programs."""
    from lib.plain import SANITIZER_REPORT, PlainAgent
    PlainAgent.logs = []
    yield
    for name, process in PlainAgent.processes:
        if -(process.poll() or 0) in CRASH_SIGNALS:
            pytest.fail(f'the agent {name} has crashed with {signal.Signals(-process.returncode).name}', pytrace=False)
    for name, log in PlainAgent.logs:
        log.seek(0)
        text = log.read()
        if found := SANITIZER_REPORT.search(text):
            pytest.fail(f'the log of agent {name} has a report of a sanitizer:\n{text[max(0, found.start() - 200):][:8000]}', pytrace=False)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport():
    """Adds the end of the agents' logs to the report of a failed test."""
    from lib import PlainAgent
    report = (yield).get_result()
    if report.failed:
        for name, log in PlainAgent.logs or ():
            log.seek(0)
            report.sections.append((f'log of agent {name}', ''.join(log.readlines()[-25:])))
