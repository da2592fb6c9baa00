// SPDX-License-Identifier: Apache-2.0
// Logs of a task, followed.
import { h, mount, redraw } from '../view.js';
import { read, send } from '../api.js';
import { perform, button, choice, selectTask } from '../components.js';
import { Screen } from '../vt.js';

const KEEP = 2000; // pieces; older ones leave the page
const TAIL = 60000; // bytes that are there at once
// Sequences of a terminal: colours are shown, cursor movements are left out.
const ESCAPES = /\x1b(?:\[([0-9;:?]*)[ -/]*([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)?|[@-Z\\-_])/g;

// The text as one element, in the colours that its escape sequences choose.  ink keeps the
// colour for the text that follows.
function painted(text, ink) {
  const piece = document.createElement('span');
  let from = 0;
  const add = (to) => {
    const run = text.slice(from, to);
    if (run) piece.append(ink.look ? Object.assign(document.createElement('span'), { className: ink.look, textContent: run }) : run);
  };
  for (const m of text.matchAll(ESCAPES)) {
    add(m.index);
    from = m.index + m[0].length;
    if (m[2] === 'm' && m[1][0] !== '?') ink.paint(m[1].split(/[;:]/).map(Number));
  }
  add(text.length);
  return piece;
}

// Saves the whole log as a file.  The request needs the token, which a plain link does not send.
async function save(path, name) {
  const href = URL.createObjectURL(await (await send('GET', path)).blob());
  mount(h('a', { href, download: name })).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

async function follow(path, out, signal) {
  const res = await send('GET', path, undefined, { signal });
  const reader = res.body.pipeThrough(new TextDecoderStream()).getReader();
  const ink = new Screen(1, 1);
  for (let first = true, rest = ''; ; first = false) {
    const { done, value } = await reader.read();
    if (done) return;
    let text = rest + value;
    const cut = text.lastIndexOf('\x1b'); // one that has not come whole waits for its end
    rest = cut >= 0 && cut > text.length - 20 && !text.slice(cut).match(ESCAPES) ? text.slice(cut) : '';
    text = text.slice(0, text.length - rest.length).replace(/\r\n?/g, '\n');
    if (first) out.textContent = '';
    if (first && value.length >= TAIL / 2) text = text.slice(text.indexOf('\n') + 1);
    const low = out.scrollHeight - out.scrollTop - out.clientHeight < 40;
    out.append(painted(text, ink));
    while (out.childNodes.length > KEEP) out.firstChild.remove();
    if (low || first) out.scrollTop = out.scrollHeight;
  }
}

// Follows until the view is left; begins anew when the connection breaks, and when somebody
// looks at the page again: a page that nobody sees holds none.
function viewer(path, s) {
  return (el) => {
    let now = null;
    const note = (text) => {
      if (s.note !== text) (s.note = text), redraw();
    };
    const begin = async () => {
      now?.abort();
      if (document.hidden) return;
      const { signal } = (now = new AbortController());
      const quiet = setTimeout(() => el.textContent || s.note || note('The task has written nothing to this stream yet.'), 1500);
      for (note(''); !signal.aborted; await new Promise((done) => setTimeout(done, 3000))) {
        try {
          await follow(path, el, signal);
          if (!s.live) return note(el.textContent ? 'The task has ended; this is the end of its log.' : 'The task has written nothing to this stream.');
        } catch (e) {
          if (signal.aborted) return clearTimeout(quiet);
          note(e.status === 404 ? 'There is no log yet.' : e.message);
        }
      }
    };
    document.addEventListener('visibilitychange', begin);
    const seen = new MutationObserver(() => note(''));
    seen.observe(el, { childList: true });
    begin();
    return () => {
      document.removeEventListener('visibilitychange', begin);
      seen.disconnect();
      now?.abort();
    };
  };
}

// The stream that somebody wants who has not said which: the one with text, if it is one
// alone. null while that is not known.
function usual(x, task, s) {
  s.usual ||= {};
  if (s.usual[task]) return s.usual[task];
  const res = read(`/v1/client/fs/ls/${x.ID}?path=alloc/logs`);
  if (res.data === undefined && !res.error) return null;
  const written = (type) => (res.data || []).some((f) => f.Name.startsWith(`${task}.${type}.`) && f.Size);
  const st = x.TaskStates?.[task]; // what went wrong stands there
  return (s.usual[task] = written('stderr') && (!written('stdout') || st?.Failed || st?.Restarts) ? 'stderr' : 'stdout');
}

export function logsTab(x, r, s) {
  const [task, which] = selectTask(x, r);
  const type = r.query.type || usual(x, task, s);
  if (!type) return h('div', { class: 'loading' });
  s.live = ['running', 'pending'].includes(x.TaskStates?.[task]?.State);
  const whole = `/v1/client/fs/logs/${x.ID}?task=${encodeURIComponent(task)}&type=${type}&plain=true`;
  const path = `${whole}&follow=true&origin=end&offset=${TAIL}`;
  const name = `${x.JobID}-${x.ID.slice(0, 8)}-${task}.${type}.log`.replace(/[^\w.-]/g, '_');
  return [
    h('div', { class: 'tools row' }, which, choice('Stream', type, [['stdout', 'stdout'], ['stderr', 'stderr']], (t) => r.setQuery({ type: t })),
      button(s.long ? 'Wrap lines' : 'Do not wrap lines', () => ((s.long = !s.long), redraw()), 'quiet'),
      button('Save', () => perform(`${name} is saved`, () => save(whole, name)), 'quiet')),
    h('p', { class: 'soft', role: 'status' }, s.note),
    h('div', { class: `logs ${s.long ? 'long' : ''}` },
      h('pre', { key: path, role: 'log', tabindex: '0', 'aria-label': `${type} of ${task}`, 'aria-live': 'off', init: viewer(path, s) })),
  ];
}
