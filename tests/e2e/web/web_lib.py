# SPDX-License-Identifier: Apache-2.0
"""Common code of the tests of the web page: the browser, a job, and checks that apply to every page."""
import atexit
import os
import pathlib
import subprocess
import sys

from lib import ROOT, Failure, installation_folder
from lib.browser import Browser

AXE = 'axe-core@4.10.3'
RAW_EXEC = 'plugin "raw_exec" {\n  config {\n    enabled = true\n  }\n}\n'
BUILD = pathlib.Path(sys.argv[1] if len(sys.argv) > 1 else ROOT / 'build' / 'dev')
PICTURES = pathlib.Path(os.environ.get('PICTURES') or BUILD / 'web_page.pictures')
PICTURES.mkdir(parents=True, exist_ok=True)

JOB = '''job "clock" {
  group "g" {
    task "tick" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "n=0; while sleep 0.3; do n=$((n+1)); echo tick $n; done"]
      }
      resources {
        cpu    = 20
        memory = 20
      }
    }
  }
}
'''


windows = []


def get_browser(width, height, dark=False):
    """Returns the browser with a window of this size. It starts once, because that takes longer than most tests."""
    if not windows:
        windows.append(Browser())
        atexit.register(windows[0].close)
    windows[0].size(width, height, dark)
    windows[0].complaints()  # discards those of the previous test
    return windows[0]


def expect_equal(got, want, what):
    if got != want:
        raise Failure(f'{what}: {got!r} instead of {want!r}')


def check_page(browser, but=()):
    """Fails if an element that can get the focus has no name, or if the console has an error that contains none of the texts
    in `but`."""
    for n in browser.cdp('Accessibility.getFullAXTree')['nodes']:
        role = n.get('role', {}).get('value')
        if role in ('button', 'link', 'textbox', 'searchbox', 'combobox', 'checkbox') and not n.get('name', {}).get('value'):
            raise Failure(f'a {role} without a name: {n}')
    left = [c for c in browser.complaints() if not any(b in c for b in but)]
    expect_equal(left, [], 'errors in the console')


def check_width(browser, what):
    """Fails if the page is wider than the window."""
    over = browser.js('return document.documentElement.scrollWidth - innerWidth')
    if over > 0:
        raise Failure(f'{what}: the page is {over} pixels wider than the window')


def axe_install():
    """Installs the accessibility checker axe if it is missing, and returns the path of its script."""
    with installation_folder(AXE) as folder:
        script = folder / 'node_modules/axe-core/axe.min.js'
        if not script.exists():
            folder.mkdir(exist_ok=True)
            subprocess.run(['npm', 'install', '--silent', '--ignore-scripts', '--prefix', folder, AXE], check=True)
    return script


def check_accessibility(browser, what):
    """Fails if axe finds a violation of its default rules, which include WCAG 2.1 AA."""
    if not browser.js('return !!window.axe'):
        browser.js(axe_install().read_text())
    found = browser.js("""return axe.run({ resultTypes: ['violations'] }).then((result) => result.violations.map(
        (v) => `${v.id}: ${v.nodes[0].html.slice(0, 200)} ${v.nodes[0].failureSummary}`))""")
    expect_equal(found, [], f'accessibility violations of {what}')
