// SPDX-License-Identifier: Apache-2.0
// A shell inside of a task, over the WebSocket of alloc exec. xterm.js is the terminal.
import { h, redraw } from '../view.js';
import { openSocket } from '../api.js';
import { deniedNotice, isAllowed, selectTask } from '../components.js';
import { libraryPlaceholder } from '../libraries.js';
import { decodeBase64 } from '../log_reader.js';

const INPUT_BYTES_MAX = 16384; // in one message
const SHELL = '/bin/sh';

// Plain words need no shell, which an image can lack. Other text has quotes or operators that only a shell reads.
// Tasks usually have no variable TERM, which full-screen programs need. A shell can set it for itself.
function commandWords(text) {
  if (/[^\w\s./=:,@%+-]/.test(text)) return [SHELL, '-c', text];
  const words = text.trim().split(/\s+/);
  return words.length === 1 && /(^|\/)(a|ba|da|z)?sh$/.test(words[0]) ? [words[0], '-c', 'export TERM=xterm-256color; exec "$0"', words[0]] : words;
}

function openTerminal(element) {
  const { fontFamily, color, backgroundColor } = getComputedStyle(element.parentElement);
  const terminal = new Terminal({ fontFamily, fontSize: 13, screenReaderMode: true, minimumContrastRatio: 4.5, theme: { foreground: color, background: backgroundColor } });
  const fitter = new FitAddon.FitAddon();
  const observer = new ResizeObserver(() => fitter.fit());
  terminal.loadAddon(fitter);
  terminal.loadAddon({ activate: () => observer.observe(element), dispose: () => observer.disconnect() });
  terminal.attachCustomKeyEventHandler((event) => !(event.key === 'Tab' && event.shiftKey));
  const known = new Set(document.body.children);
  terminal.open(element);
  // xterm.js 5.3 measures characters in an element of the body, which a screen reader must not read.
  for (const child of document.body.children) if (!known.has(child)) child.setAttribute('aria-hidden', 'true');
  fitter.fit();
  terminal.focus();
  return terminal;
}

function createShell(alloc, task, state) {
  return (element) => {
    // A submitted command runs once. Another task or a later visit gets the shell.
    Object.assign(state, { command: state.submitted || SHELL, submitted: null });
    const command = commandWords(state.command);
    const terminal = openTerminal(element);
    const size = () => ({ tty_size: { width: terminal.cols, height: terminal.rows } });
    const socket = openSocket(`/v1/client/allocation/${alloc.ID}/exec`, { task, tty: true, command: JSON.stringify(command) }, size());
    const sendMessage = (message) => socket.readyState === WebSocket.OPEN && socket.send(JSON.stringify(message));
    const showEnd = (text) => ((state.ended = text), redraw());
    showEnd('');
    socket.onmessage = (event) => {
      const message = JSON.parse(event.data);
      const data = (message.stdout || message.stderr)?.data;
      if (data) terminal.write(decodeBase64(data));
      if (message.exited) showEnd(`The command exited with code ${message.result?.exit_code ?? 0}.`);
    };
    socket.onclose = (event) => state.ended || showEnd(event.reason || 'The connection ended.');
    terminal.onResize(() => sendMessage(size()));
    terminal.onData((text) => {
      const bytes = new TextEncoder().encode(text);
      for (let at = 0; at < bytes.length; at += INPUT_BYTES_MAX)
        sendMessage({ stdin: { data: btoa(String.fromCharCode(...bytes.subarray(at, at + INPUT_BYTES_MAX))) } });
    });
    return () => {
      socket.onmessage = socket.onclose = null;
      socket.close();
      // xterm.js 5.3 does not cancel its pending timers and animation frames, which fail after dispose().
      setTimeout(() => requestAnimationFrame(() => terminal.dispose()), 1000);
    };
  };
}

export function terminalTab(alloc, route, state) {
  const [task, which] = selectTask(alloc, route);
  if (!isAllowed('ALLOC_EXEC', alloc.Namespace, { alloc_id: alloc.ID, task }))
    return [which, deniedNotice('run commands in this task', 'the capability alloc-exec, and for raw_exec also alloc-node-exec')];
  state.command ??= SHELL;
  state.run ||= 1;
  const pending = libraryPlaceholder('terminal');
  return [
    h('form', { class: 'tools row', onsubmit: (e) => (e.preventDefault(), state.run++, (state.submitted = state.command), redraw()) }, which,
      h('label', { class: 'inline' }, 'Command ', h('input', { value: state.command, oninput: (e) => (state.command = e.target.value) })),
      h('button', { type: 'submit', disabled: !!pending }, 'Run command'), h('span', { class: 'soft wide' }, 'Shift+Tab leaves the terminal')),
    h('p', { class: 'soft', role: 'status' }, state.ended),
    pending || h('div', { class: 'shell' }, h('div', { key: `${task} ${state.run}`, init: createShell(alloc, task, state) })),
  ];
}
