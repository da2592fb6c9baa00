// SPDX-License-Identifier: Apache-2.0
// A shell inside of a task, over the WebSocket of alloc exec.
import { h, redraw } from '../view.js';
import { openSocket } from '../api.js';
import { deniedNotice, isAllowed, selectTask } from '../components.js';
import { Screen } from '../vt.js';

const KEYS = {
  Enter: '\r', Backspace: '\x7f', Tab: '\t', Escape: '\x1b', Delete: '\x1b[3~', Insert: '\x1b[2~', PageUp: '\x1b[5~', PageDown: '\x1b[6~',
  F1: '\x1bOP', F2: '\x1bOQ', F3: '\x1bOR', F4: '\x1bOS', F5: '\x1b[15~', F6: '\x1b[17~', F7: '\x1b[18~', F8: '\x1b[19~', F9: '\x1b[20~', F10: '\x1b[21~',
};
const ARROWS = { ArrowUp: 'A', ArrowDown: 'B', ArrowRight: 'C', ArrowLeft: 'D', Home: 'H', End: 'F' };

// Returns the bytes for a key, or '' if the browser handles it. Shift+Tab leaves the terminal.
function keySequence(e, screen) {
  if (e.metaKey || e.isComposing || (e.ctrlKey && e.shiftKey)) return '';
  if (e.key === 'Tab' && e.shiftKey) return '';
  if (ARROWS[e.key]) return `\x1b${screen.keys ? 'O' : '['}${ARROWS[e.key]}`;
  if (KEYS[e.key]) return KEYS[e.key];
  if (e.key.length !== 1) return '';
  if (e.ctrlKey) return /[a-z@[\\\]^_ ]/i.test(e.key) ? String.fromCharCode(e.key.toUpperCase().charCodeAt(0) & 31) : '';
  return (e.altKey ? '\x1b' : '') + e.key;
}

const encodeBase64 = (text) => btoa(String.fromCharCode(...new TextEncoder().encode(text)));

// Returns a function that draws the changed rows, at most once for each animation frame.
function createPainter(el, screen) {
  let asked = false;
  const rows = [];
  const draw = () => {
    asked = false;
    const low = el.scrollHeight - el.scrollTop - el.clientHeight < 30;
    const all = [...screen.old, ...screen.cells];
    while (el.childNodes.length > all.length) el.lastChild.remove(), rows.pop();
    all.forEach((l, i) => {
      const runs = screen.runs(l, !screen.hidden && i === screen.old.length + screen.y ? Math.min(screen.x, screen.cols - 1) : -1);
      const text = JSON.stringify(runs);
      if (rows[i] === text) return;
      rows[i] = text;
      const row = document.createElement('div');
      for (const [t, look] of runs) row.append(look ? Object.assign(document.createElement('span'), { className: look, textContent: t }) : t);
      if (el.childNodes[i]) el.childNodes[i].replaceWith(row);
      else el.append(row);
    });
    if (low) el.scrollTop = el.scrollHeight;
  };
  return () => {
    if (!asked) requestAnimationFrame(draw);
    asked = true;
  };
}

function measureScreen(el) {
  const row = document.createElement('div');
  const probe = Object.assign(document.createElement('span'), { textContent: 'M'.repeat(50) });
  row.append(probe);
  el.append(row);
  const { width } = probe.getBoundingClientRect();
  const { height } = row.getBoundingClientRect();
  row.remove();
  const room = getComputedStyle(el);
  return [Math.max(20, Math.floor((el.clientWidth - parseFloat(room.paddingLeft) * 2) / (width / 50))),
    Math.max(5, Math.floor((el.clientHeight - parseFloat(room.paddingTop) * 2) / height))];
}

function createShell(alloc, task, command, state) {
  return (box) => {
    const el = box.appendChild(document.createElement('div'));
    const input = box.appendChild(document.createElement('textarea')); // Phones and input methods need a text field.
    Object.assign(el, { className: 'screen' });
    Object.assign(input, { autocapitalize: 'off', spellcheck: false, ariaLabel: 'Terminal. Shift and Tab leave it.' });
    const [cols, rows] = measureScreen(el);
    const sendMessage = (o) => ws.readyState === 1 && ws.send(JSON.stringify(o));
    const type = (text) => sendMessage({ stdin: { data: encodeBase64(text) } });
    const screen = new Screen(cols, rows, type);
    const paint = createPainter(el, screen);
    const text = new TextDecoder();
    const query = { task, tty: true, command: JSON.stringify(command) };
    const ws = openSocket(`/v1/client/allocation/${alloc.ID}/exec`, query, { tty_size: { width: cols, height: rows } });
    const note = (t) => ((state.ended = t), redraw());
    ws.onmessage = (e) => {
      const m = JSON.parse(e.data);
      const data = (m.stdout || m.stderr)?.data;
      if (data) screen.write(text.decode(Uint8Array.from(atob(data), (c) => c.charCodeAt(0)), { stream: true }));
      if (m.exited) note(`The command exited with code ${m.result?.exit_code ?? 0}.`);
      paint();
    };
    ws.onclose = (e) => state.ended || note(e.reason || 'The connection ended.');
    input.onkeydown = (e) => {
      const t = keySequence(e, screen);
      if (t) e.preventDefault(), type(t);
    };
    input.oninput = () => (type(input.value), (input.value = ''));
    input.onpaste = (e) => {
      const t = e.clipboardData.getData('text').replace(/\r?\n/g, '\r');
      e.preventDefault();
      type(screen.paste ? `\x1b[200~${t}\x1b[201~` : t);
    };
    el.onmouseup = () => getSelection().isCollapsed && input.focus({ preventScroll: true });
    const fits = new ResizeObserver(() => {
      const [c, route] = measureScreen(el);
      if (c === screen.cols && route === screen.rows) return;
      screen.resize(c, route);
      sendMessage({ tty_size: { width: c, height: route } });
      paint();
    });
    fits.observe(el);
    input.focus({ preventScroll: true });
    paint();
    return () => (fits.disconnect(), ws.close());
  };
}

export function terminalTab(alloc, route, state) {
  const [task, which] = selectTask(alloc, route);
  if (!isAllowed('ALLOC_EXEC', alloc.Namespace, { alloc_id: alloc.ID, task }))
    return [which, deniedNotice('run commands in this task', 'the capability alloc-exec, and for raw_exec also alloc-node-exec')];
  state.command ||= '/bin/sh';
  state.run ||= 1;
  return [
    h('form', { class: 'tools row', onsubmit: (e) => (e.preventDefault(), state.run++, (state.ended = ''), redraw()) }, which,
      h('label', { class: 'inline' }, 'Command ', h('input', { value: state.command, oninput: (e) => (state.command = e.target.value) })),
      h('button', { type: 'submit' }, state.ended ? 'Start again' : 'Reconnect'), h('span', { class: 'soft wide' }, 'Shift+Tab leaves the terminal')),
    h('p', { class: 'soft', role: 'status' }, state.ended),
    h('div', { key: `${task} ${state.run}`, class: 'terminal', init: createShell(alloc, task, state.command.split(/\s+/), state) }),
  ];
}
