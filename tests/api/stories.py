# SPDX-License-Identifier: Apache-2.0
"""Runs stories: files with requests that are sent in order to an agent.

A line describes a request and its response:
  do        "GET /v1/jobs?index=abc"         to      the agent, if it is not the first one
  with      headers of the request           body, raw   the body as JSON or as text
  fill, saved   the body has this number of bytes; the body is the last binary response
  status    the expected status; without it, the request only prepares the next lines
  meta      the X-Nomad headers of the response: "all", "index", or none without this member
  head      other headers; null: the header is missing. Content-Type is only given if it is unusual
  json, text   the body of the response (match.py); without both, it is empty
  indent    the number of spaces by which the JSON is indented
  bytes     the first bytes of a binary response in hexadecimal
  bind      values for placeholders of later lines, with their path in the response: {"uuid:4": [0, "ID"]}
  meanwhile requests that are sent while this one waits for its response
  waits     a blocking query; true: the response arrives when the time is over, false: before
  logs, events   required parts of a stream
  send, socket   messages to a WebSocket, and its expected output
  differs   the reason why the response of this program is different
  ours      true: there is no recorded response, because the community edition rejects the request
  as_root   true: only an agent that runs as root gives this response
A line can have "run" with a command instead of "do" (commands.py).
A response can depend on work that the agent has not finished, so requests are repeated until the response is equal."""
import base64
import json
import re
import threading
import time
import urllib.parse

import commands
import talk
from match import Match, Names

META = {'all': 3, 'index': 1, None: 0}
BUSY = [f'/v1/{what}?namespace=*&filter={urllib.parse.quote(which)}' for what, which in (
    ('evaluations', 'Status == "pending"'),
    ('allocations', 'ClientStatus == "pending" or ClientStatus == "running" and DesiredStatus == "stop"'))]


class Player:
    """Sends the requests of lines to agents: {name: address}. The first agent is the default."""

    def __init__(self, agents, shell, patience=60.0):
        self.agents, self.first, self.shell = agents, next(iter(agents)), shell
        self.names, self.changed, self.patience, self.saved = Names(), False, patience, b''

    def play_case(self, case):
        """Runs a line. Returns a list of the differences."""
        self._wait_until_idle()
        wrong = self._run_once(case)
        if 'run' in case:
            again = commands.is_repeatable(case)
        else:
            again = case['do'].startswith('GET ') and not {'socket', 'logs', 'events', 'waits'} & set(case)
        if wrong and again and not case.get('differs'):
            end = time.monotonic() + min(60, self.patience)
            began = time.monotonic()
            while wrong and time.monotonic() < end:
                time.sleep(0.1)
                wrong = self._run_once(case)
            self.patience -= time.monotonic() - began
        return wrong

    def _wait_until_idle(self):
        """Waits after a change until no evaluation is pending and no allocation starts or stops."""
        end = time.monotonic() + 30
        while self.changed and time.monotonic() < end:
            left = [talk.send_request(self.agents[self.first], 'GET', path).data for path in BUSY]
            self.changed = any(data != b'[]' for data in left) and all(d[:1] == b'[' for d in left)
            if self.changed:
                time.sleep(0.05)

    def _run_once(self, case):
        match = Match(self.names)
        try:
            if 'run' in case:
                self.changed = self.changed or not commands.is_repeatable(case)
                self.shell.run_case(case, self.names, match, self.agents[self.first])
            else:
                self._compare_answer(case, match)
        except (OSError, EOFError, ValueError, LookupError, TypeError) as e:
            match.wrong.append(f'no response: {type(e).__name__} {e}')
        for key, value in match.new.items():
            if key[0] == 'index' or len(str(self.names.get(key, ''))) == 8:
                self.names[key] = value
            else:
                self.names.setdefault(key, value)
        return match.wrong

    def _send_request(self, case):
        method, path = self.names.fill_placeholders(case['do']).split(' ', 1)
        data = None
        if 'fill' in case:
            data = b'z' * case['fill']
        elif 'saved' in case:
            data = self.saved
        elif 'raw' in case:
            data = self.names.fill_placeholders(case['raw']).encode()
        elif 'body' in case:
            data = json.dumps(self.names.fill_placeholders(case['body'])).encode()
        self.changed = self.changed or method != 'GET'
        return self.agents[case.get('to', self.first)], method, path, case.get('with', {}), data

    def _compare_answer(self, case, match):
        address, method, path, head, data = self._send_request(case)
        if 'socket' in case:
            return self._compare_socket(case, match, address, path)
        if 'logs' in case or 'events' in case:
            return self._compare_stream(case, match, address, path, head)
        if 'waits' in case:
            res = self._compare_blocking(case, match, address, path)
        else:
            res = talk.send_request(address, method, path, head, data)
        if 'bind' in case:
            self._bind_names(case, res)
        if 'bytes' in case:
            self.saved = res.data
        if 'status' in case:
            _compare_response(case, res, match)
        return None

    def _bind_names(self, case, res):
        for name, way in case['bind'].items():
            value = json.loads(res.text)
            for step in way:
                value = value[step]
            self.names[tuple(name.split(':'))] = value

    def _run_meanwhile(self, case):
        for one in case.get('meanwhile', ()):
            talk.send_request(*self._send_request(one))

    def _send_meanwhile(self, case, done):
        """Sends the requests of "meanwhile" while a stream is read. An agent does not keep its log, so for
        logs the requests are repeated until the reader has received them."""
        self._run_meanwhile(case)
        while 'logs' in case and 'meanwhile' in case and not done.wait(0.1):
            self._run_meanwhile(case)

    @staticmethod
    def _with_index(address, path, quiet):
        """Returns the path with the current index. quiet: waits until nothing changes without a request, for example the
        job that an earlier line has started."""
        for _ in range(50):
            now = talk.send_request(address, 'GET', path.replace('index=now', 'index=0'))
            at = path.replace('index=now', 'index=' + (now.get_header('X-Nomad-Index') or '1'))
            began = time.monotonic()
            if not quiet or (talk.send_request(address, 'GET', f'{at}&wait=0.3s', timeout=90) and
                             time.monotonic() - began >= 0.3):
                break
        return at

    def _compare_blocking(self, case, match, address, path):
        """Sends a blocking query. A query that must wait gets a short time and must not end earlier. A query that must
        not wait gets a minute and must end earlier."""
        wait = 0.5 if case['waits'] else 60.0
        for _ in range(5 if case['waits'] else 1):  # other changes can end the query, but not each time
            at = self._with_index(address, path, case['waits']) if 'index=now' in path else path
            other = threading.Thread(target=self._run_meanwhile, args=(case,))
            other.start()
            began = time.monotonic()
            res = talk.send_request(address, 'GET', f'{at}&wait={wait}s', timeout=90)
            took = time.monotonic() - began
            other.join()
            if (took >= wait) == case['waits']:
                return res
            asked = at.partition('index=')[2].partition('&')[0]
            if asked == res.get_header('X-Nomad-Index'):
                break  # nothing has changed
        match.wrong.append(f'the response arrived after {took:.1f} s of {wait} s')
        return res

    def _compare_stream(self, case, match, address, path, head):
        plain = 'plain=true' in path
        want = case.get('events')

        def find_missing(data):
            if want is not None:
                return _missing_events(want, talk.decode_objects(data))
            text = data.decode(errors='replace') if plain else _join_logs(data)
            one = Match(self.names)
            one.compare_text(case['logs'] + '<any>', text, 'log')
            return one.wrong or ([] if data else ['the stream is empty'])

        done = threading.Event()
        other = threading.Thread(target=self._send_meanwhile, args=(case, done))

        def is_complete(data):
            if not other.ident:  # A stream without an index does not get all events from before its start.
                other.start()
            return not find_missing(data)
        if want is None:
            other.start()
        try:
            res = talk.read_stream(address, path, head, is_complete, timeout=2 if 'differs' in case else 20)
        finally:
            done.set()
            if other.ident:
                other.join()
        _compare_head(case, res, match)
        match.wrong += find_missing(res.data) if res.status == 200 else []

    def _compare_socket(self, case, match, address, path):
        want = case['socket']
        sock = talk.Socket(address, path)
        if sock.status != 101:
            match.wrong.append(f'status {sock.status}, expected 101')
            return
        for message in case.get('send', ()):
            sock.send_message(message)
        sock.read_messages(lambda: all(
            getattr(sock, k) == v.encode() if k.startswith('std') else getattr(sock, k) is not None
            for k, v in want.items()))
        have = {k: getattr(sock, k) for k in want}
        have = {k: v.decode(errors='replace') if isinstance(v, bytes) else v for k, v in have.items()}
        match.compare_tree(want, have)
        sock.conn.close()


def _join_logs(data):
    return b''.join(base64.b64decode(o.get('Data') or '') for o in talk.decode_objects(data)
                    if isinstance(o, dict)).decode(errors='replace')


def _missing_events(want, frames):
    """Returns the missing events. want: {"Job JobRegistered": members of the payload}."""
    seen = {}
    for event in (e for f in frames for e in f.get('Events') or ()):
        members = seen.setdefault(f'{event["Topic"]} {event["Type"]}', set())
        for name, value in (event['Payload'] or {}).items():
            members.update([name], value if isinstance(value, dict) else ())
    wrong = [f'no event {kind}' for kind in want if kind not in seen]
    for kind in want.keys() & seen.keys():
        lost = set(want[kind]) - seen[kind]
        wrong += [f'event {kind} does not have {sorted(lost)}'] if lost else []
    return wrong


def _compare_head(case, res, match):
    if res.status != case['status']:
        match.wrong.append(f'status {res.status}, expected {case["status"]}: {res.text[:120]}')
        return
    usual = ('application/json' if 'json' in case or 'events' in case else
             'text/plain; charset=utf-8' if 'text' in case or 'logs' in case else None)
    head = {'Content-Type': usual, 'X-Extra-Header': 'recorded', **case.get('head', {})}
    for name, value in head.items():
        have = res.get_header(name)
        if value is None or have is None:
            if value is not have:
                match.add_difference(name, value, have)
        else:
            match.compare_text(value, have, name)
    has = [m for m in ('Index', 'Knownleader', 'Lastcontact') if res.get_header('X-Nomad-' + m)]
    if len(has) != META[case.get('meta')]:
        match.wrong.append(f'X-Nomad headers {has}, expected {case.get("meta")}')


def _compare_response(case, res, match):
    _compare_head(case, res, match)
    if match.wrong and match.wrong[0].startswith('status'):
        return
    if 'json' in case:
        match.compare_tree(case['json'], json.loads(res.text))
        if 'indent' in case and not re.match(r'[\[{]\n {%d}\S.*\n$' % case['indent'], res.text, re.S):
            match.add_difference('indentation', case['indent'], res.text[:20])
    elif 'bytes' in case:
        if not res.data.startswith(bytes.fromhex(case['bytes'])):
            match.add_difference('bytes', case['bytes'], res.data[:8].hex())
    else:
        match.compare_text(case.get('text', ''), res.text)
