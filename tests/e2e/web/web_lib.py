# SPDX-License-Identifier: Apache-2.0
"""Common code of the tests of the web page: the browser, a job, and checks that apply to every page."""
import shutil

from lib import BUILD, Failure, Unavailable
from lib.browser import Browser
from lib.common import npm_install

AXE = 'axe-core@4.14.2'
PICTURES = BUILD / 'web_page.pictures'  # screenshots for visual checks
LOG_LINES = '[...document.querySelectorAll(".logs pre > span")].map((e) => e.textContent.trimEnd())'
# True if the list has the job arguments[0], and its status has the tone arguments[1] and matches arguments[2].
ROW_IS = '''[...document.querySelectorAll("tbody tr")].some(({ cells: [name, status] }) =>
    name.innerText == arguments[0] && status.querySelector(`.mark.${arguments[1]}`) && new RegExp(arguments[2]).test(status.innerText))'''
EDITOR = 'document.querySelector(".CodeMirror")?.CodeMirror'
TICKS = 'n=0; while sleep 0.3; do n=$((n+1)); echo tick $n; done'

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


def browser_start(width, height, dark=False, operator_of=None):
    """Returns a browser whose user accepts the cluster's authority. With `operator_of`, its tab has the token of this agent."""
    if not (shutil.which('chromedriver') and shutil.which('chromium-headless-shell')):
        raise Unavailable('chromium-headless-shell or chromedriver is missing: contrib/packages --system installs them')
    PICTURES.mkdir(exist_ok=True)
    browser = Browser(width, height, dark)
    if operator_of:
        browser.open(f'{operator_of.addr}/v1/status/leader')
        browser.js('sessionStorage.setItem("nomad-token", arguments[0])', operator_of.token)
        browser.open('about:blank')
        browser.complaints()  # The answer of the API has no icon.
    return browser


def page_navigate(browser, path):
    """Opens a path below /ui/ as a link does, without loading the page again."""
    browser.js('history.pushState(null, "", arguments[0]); dispatchEvent(new PopStateEvent("popstate"))', f'/ui/{path}')


def editor_set(browser, text):
    """Replaces the text of the editor, and waits until it can be planned."""
    browser.until(f'!!{EDITOR}', 'the editor')
    browser.js(f'{EDITOR}.setValue(arguments[0])', text)
    browser.find('Plan', 'button:enabled')


def requests_hold(browser, part):
    """Delays the requests whose address matches `part`. In the page, release() sends the last one and waits until its answer is drawn."""
    browser.js('''const [part, send] = [arguments[0], fetch];
        window.fetch = (url, options) => (!url.match(part) ? send(url, options) : new Promise((resolve) => {
            window.release = async () => {
                Object.assign(window, { fetch: send, release: null });
                const res = await send(url, options);
                await res.clone().blob();
                resolve(res);
                for (let i = 0; i < 5; i++) await new Promise(requestAnimationFrame);
            };
        }))''', part)


def requests_release(browser):
    browser.until('!!window.release', 'the request')
    browser.js('return release()')


def requests_count(browser, part):
    """Counts in `window.sent` the requests with a change whose address contains `part`."""
    browser.js('''const [part, send] = [arguments[0], fetch];
        window.sent = 0;
        window.fetch = (url, options) => ((window.sent += url.includes(part) && options.method != "GET"), send(url, options))''', part)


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


def check_accessibility(browser, what):
    """Fails if axe finds a violation of its default rules, which include WCAG 2.1 AA."""
    if not browser.js('return !!window.axe'):
        browser.js((npm_install(AXE) / 'node_modules/axe-core/axe.min.js').read_text())
    found = browser.js("""return axe.run({ resultTypes: ['violations'] }).then((result) => result.violations.map(
        (v) => `${v.id}: ${v.nodes[0].html.slice(0, 200)} ${v.nodes[0].failureSummary}`))""")
    expect_equal(found, [], f'accessibility violations of {what}')
