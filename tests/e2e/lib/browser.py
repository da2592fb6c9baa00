# SPDX-License-Identifier: Apache-2.0
"""Controls the browser chromium with the WebDriver protocol."""
import base64
import json
import pathlib
import re
import subprocess
import tempfile
import time
import urllib.error
import urllib.request

from lib import Failure, free_ports

ELEMENT = 'element-6066-11e4-a52e-4f735466cecf'
ENTER, ESCAPE, TAB = '\ue007', '\ue00c', '\ue004'
WAIT_S = 60  # the longest wait for a state of the page


class Browser:
    """One window of the browser. complaints() returns the errors of its page."""

    def __init__(self, width=1600, height=1000, dark=False):
        port, = free_ports(1)
        self.dir = tempfile.TemporaryDirectory(prefix='nomad-browser-')
        self.proc = subprocess.Popen(['chromedriver', f'--port={port}'], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                                     env={'PATH': '/usr/bin:/bin', 'HOME': self.dir.name, 'TMPDIR': self.dir.name})
        self.base = f'http://127.0.0.1:{port}'
        options = {'args': ['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--hide-scrollbars', '--no-proxy-server',
                            f'--user-data-dir={self.dir.name}/profile'], 'binary': '/usr/bin/chromium-headless-shell'}
        wish = {'capabilities': {'alwaysMatch': {'browserName': 'chrome-headless-shell', 'acceptInsecureCerts': True, 'goog:chromeOptions': options,
                                                 'goog:loggingPrefs': {'browser': 'ALL'}}}}
        end = time.monotonic() + WAIT_S
        while True:
            try:
                self.base += '/session/' + self.do('POST', '/session', wish)['sessionId']
                break
            except OSError:
                if time.monotonic() > end or self.proc.poll() is not None:
                    raise Failure('chromedriver does not start: apt-get install chromium-headless-shell chromium-driver') from None
                time.sleep(0.1)
        self.size(width, height, dark)

    def do(self, method, path, body=None):
        data = json.dumps(body or {}).encode() if method == 'POST' else None
        req = urllib.request.Request(self.base + path, data=data, method=method)
        try:
            with urllib.request.urlopen(req, timeout=60) as res:
                return json.load(res)['value']
        except urllib.error.HTTPError as e:
            raise Failure(json.load(e)['value']['message'].split('\n')[0]) from None

    def cdp(self, cmd, **params):
        return self.do('POST', '/goog/cdp/execute', {'cmd': cmd, 'params': params})

    def size(self, width, height, dark=False):
        self.cdp('Emulation.setDeviceMetricsOverride', width=width, height=height, deviceScaleFactor=1, mobile=False)
        self.cdp('Emulation.setEmulatedMedia', features=[{'name': 'prefers-color-scheme', 'value': 'dark' if dark else 'light'}])

    def open(self, url):
        self.do('POST', '/url', {'url': url})

    def js(self, text, *args):
        return self.do('POST', '/execute/sync', {'script': text, 'args': list(args)})

    def until(self, text, what, *args, timeout=WAIT_S):
        """Waits until a JavaScript expression is true, and returns its value."""
        end, value = time.monotonic() + timeout, None
        while time.monotonic() < end:
            try:
                value = self.js(f'return ({text})', *args)
            except Failure as e:  # the page is changing
                value = None
                what += '' if 'stale' in str(e) else f' ({e})' if str(e) not in what else ''
            if value:
                return value
            time.sleep(0.05)
        seen = self.js('return document.body.innerText').strip()
        raise Failure(f'not seen on the page in {timeout} s: {what}\n{seen[:2000]}')

    def find(self, text, kind='a, button, summary', inside='document'):
        """Waits for a visible element of this kind that has exactly this text or label, and returns it."""
        script = f'''(() => {{ for (const e of {inside}.querySelectorAll(arguments[0]))
            if (e.getClientRects().length && [e.innerText.trim(), e.ariaLabel, e.labels?.[0]?.querySelector('span')?.innerText].includes(arguments[1])) return e; }})()'''
        return self.until(script, f'{kind} "{text}"', kind, text)

    def click(self, text, kind='a, button, summary', inside='document'):
        end = time.monotonic() + WAIT_S
        while True:  # the page can replace or hide the element between the two calls
            try:
                self.do('POST', f'/element/{self.find(text, kind, inside)[ELEMENT]}/click')
                return
            except Failure as e:
                if time.monotonic() > end or not re.search('stale|not interactable', str(e)):
                    raise
            time.sleep(0.05)

    def type(self, label, text, kind='input, textarea, select', clear=True):
        el = self.find(label, kind)
        if clear:
            self.js('arguments[0].value = ""; arguments[0].dispatchEvent(new Event("input", { bubbles: true }))', el)
        self.do('POST', f'/element/{el[ELEMENT]}/value', {'text': text})

    def keys(self, text):
        """Sends keys to the element that has the focus."""
        self.do('POST', f'/element/{self.do("GET", "/element/active")[ELEMENT]}/value', {'text': text})

    def see(self, text, timeout=WAIT_S):
        """Waits until the page contains the text."""
        self.until('document.body.innerText.includes(arguments[0])', f'"{text}"', text, timeout=timeout)

    def picture(self, path):
        pathlib.Path(path).write_bytes(base64.b64decode(self.do('GET', '/screenshot')))

    def complaints(self):
        """Returns the errors that the page has reported since the last call."""
        return [e['message'] for e in self.do('POST', '/se/log', {'type': 'browser'}) if e['level'] == 'SEVERE']

    def close(self):
        try:
            self.do('DELETE', '')
        finally:
            self.proc.terminate()
            self.proc.wait()
            self.dir.cleanup()
