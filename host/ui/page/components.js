// SPDX-License-Identifier: Apache-2.0
// Components that several views use.
import { h, redraw, mount } from './view.js';
import { ApiError, read, session } from './api.js';
import * as format from './format.js';

export const statusMark = ([tone, word]) => h('span', { class: `mark ${tone}` }, word);
export const code = (text) => h('code', {}, text);
export const time = (t, after = ' ago') =>
  h('time', { title: format.exactTime(t), datetime: format.parseTime(t)?.toISOString() }, format.parseTime(t) ? format.age(t) + after : '–');

// ---- paths, which equal those of Nomad's web UI -------------------------------------------------

const encode = encodeURIComponent;
export const paths = {
  job: (id, ns, tab) => `/ui/jobs/${encode(id)}@${encode(ns || 'default')}${tab ? `/${tab}` : ''}`,
  alloc: (id, tab) => `/ui/allocations/${id}${tab ? `/${tab}` : ''}`,
  node: (id) => `/ui/clients/${id}`,
  variable: (path, ns) => `/ui/variables/var/${path.split('/').map(encode).join('/')}@${encode(ns || 'default')}`,
  service: (name, ns) => `/ui/services/${encode(name)}@${encode(ns || 'default')}`,
};

export const link = (href, ...kids) => h('a', { href }, ...kids);

// Returns a link for an address from a job. Only http and https addresses become links.
export const externalLink = (href, text) =>
  /^https?:\/\//i.test(href) ? h('a', { href, rel: 'noreferrer noopener', target: '_blank' }, text) : h('span', {}, text);

// Returns a link that opens the address of a port in a new tab.
export function addressLink(ip, port) {
  const text = `${ip.includes(':') ? `[${ip}]` : ip}:${port}`;
  return h('code', { key: text }, externalLink(`http://${text}`, text));
}

// ---- allocations as a strip of cells ------------------------------------------------------------

// Omits the failed and complete allocations of a service while all desired ones are running.
export function currentCounts(type, all) {
  const { running, starting, queued, unknown } = all;
  return ['service', 'system'].includes(type) && running && !starting && !queued ? { running, ...(unknown ? { unknown } : {}) } : all;
}

const CELL_TONES = { running: 'good', starting: 'wait', queued: 'wait hollow', failed: 'bad', lost: 'bad', unknown: 'wait', complete: 'off', healthy: 'good', unhealthy: 'bad', unplaced: 'wait hollow' };

export function allocStrip(all) {
  const total = Object.values(all).reduce((n, x) => n + x, 0);
  const cells = [];
  for (const [k, n] of Object.entries(all)) {
    if (total <= 40) for (let i = 0; i < n; i++) cells.push(h('i', { class: CELL_TONES[k] }));
    else cells.push(h('i', { class: `${CELL_TONES[k]} long`, style: { 'flex-grow': n } }));
  }
  return h('span', { class: 'strip', role: 'img', 'aria-label': format.describeCounts(all), title: format.describeCounts(all) }, cells);
}

// Returns the strip together with its counts as text.
export const allocTally = (all) => h('span', { class: 'tally' }, allocStrip(all), h('span', { class: 'soft' }, format.describeCounts(all)));

// Returns a bar that shows `used` as a part of `all`.
export function gauge(used, all, text) {
  const p = all > 0 ? Math.min(100, (100 * used) / all) : 0;
  return h('span', { class: 'gauge' },
    h('span', { class: 'bar', role: 'img', 'aria-label': `${Math.round(p)} %` }, h('i', { style: { width: `${p}%` }, class: p > 90 ? 'bad' : '' })),
    h('span', { class: 'num' }, text));
}

// ---- tables -------------------------------------------------------------------------------------

// Returns a table. A column is [heading, cell(row), class]. The class "wide" hides a column on
// narrow screens, and "num" aligns numbers.
export function table(label, columns, rows, key, cls) {
  return h('div', { class: 'scroll' }, h('table', { 'aria-label': label, class: cls },
    h('thead', {}, h('tr', {}, columns.map(([head, , cls], i) => h('th', { key: i, scope: 'col', class: cls }, head)))),
    h('tbody', {}, rows.map((row) => h('tr', { key: key(row) },
      columns.map(([, cell, cls], i) => h('td', { key: i, class: cls }, cell(row))))))));
}

export const facts = (rows) =>
  h('dl', { class: 'facts' }, rows.filter((route) => route && route[1] !== undefined && route[1] !== '').map(([k, v]) =>
    h('div', { key: k }, h('dt', {}, k), h('dd', {}, v))));

export const emptyState = (title, ...what) => h('div', { class: 'empty' }, h('h2', {}, title), h('p', {}, ...what));

// Returns a button that calls next() when it is clicked or scrolled into view.
export function moreButton(res, n, next) {
  if (!res.more) return null;
  return h('button', {
    key: 'more', class: 'quiet more', onclick: next,
    init: (el) => {
      el.textContent = 'Show more';
      const seen = new IntersectionObserver((l) => l.some((x) => x.isIntersecting) && next(), { rootMargin: '400px' });
      seen.observe(el);
      return () => seen.disconnect();
    },
  });
}

// ---- errors and their remedies ------------------------------------------------------------------

const loginPath = () => `/ui/settings/tokens?back=${encode(location.pathname + location.search)}`;

// Returns true if an error is caused by a missing token. Without one, an allocation is "unknown".
const isLoggedOut = (e) => !session.token && (e.status === 403 || (/^Unknown allocation/.test(e.message) && read('/v1/agent/self').error?.status === 403));

export function errorRemedy(e) {
  if (isLoggedOut(e)) return [link(loginPath(), 'Log in'), ' to see this.'];
  if (e.status === 403) return ['Your token does not allow this. ', link(loginPath(), 'Log in with another one'), '.'];
  if (e.status === 0) return ['The page retries every few seconds.'];
  if (e.status === 404) return ['Garbage collection removes objects after they end. ', link('/ui/jobs', 'All jobs'), '.'];
  if (e.status === 500 && /No cluster leader/.test(e.message)) return ['The servers are electing a leader, which takes some seconds.'];
  return [];
}

export const errorNotice = (e) =>
  h('div', { class: 'notice bad', role: 'alert' }, h('strong', {}, isLoggedOut(e) ? 'You are not logged in.' : e.message.replace(/([^.!?])$/, '$1.')), ' ', errorRemedy(e));

// Returns a loading indicator or an error for a response without data, and otherwise null.
export function placeholder(res, what = '') {
  if (res.data !== undefined && res.data !== null) return null;
  if (!res.error) return h('div', { class: 'loading', role: 'status', 'aria-label': 'Loading' });
  return res.error.status === 404 && what ? emptyState(`There is no ${what}`, errorRemedy(res.error)) : errorNotice(res.error);
}

// ---- commands -----------------------------------------------------------------------------------

const toast = { text: null, tone: '', timer: 0 };

export function showToast(text, tone = 'good') {
  clearTimeout(toast.timer);
  Object.assign(toast, { text, tone, timer: tone === 'bad' ? 0 : setTimeout(() => showToast(null), 6000) });
  redraw();
}

export const toastView = () =>
  h('div', { class: `said ${toast.tone}`, role: 'status', 'aria-live': 'polite', hidden: !toast.text },
    h('span', {}, toast.text), h('button', { class: 'quiet', onclick: () => showToast(null), 'aria-label': 'Dismiss' }, '×'));

// Runs fn(), and shows the message `done` or the error. Returns true on success.
export async function perform(done, fn) {
  try {
    await fn();
    showToast(done);
    return true;
  } catch (e) {
    showToast(e instanceof ApiError && e.status === 403 ? `${e.message}: your token does not allow this.` : e.message, 'bad');
    return false;
  }
}

export const button = (text, onclick, cls = '', more = {}) => h('button', { type: 'button', class: cls, onclick, ...more }, text);

// ---- rights -------------------------------------------------------------------------------------

// What the page offers, by the names of host/acl/needs.tbl.h.
const NEEDS = ['REGISTER_JOB', 'DEREGISTER_JOB', 'REVERT_JOB', 'SCALE_JOB', 'DISPATCH_JOB', 'FORCE_PERIODIC', 'PROMOTE_DEPLOYMENT', 'PAUSE_DEPLOYMENT',
  'FAIL_DEPLOYMENT', 'ALLOC_LIFECYCLE', 'NODE_WRITE', 'WRITE_INTENTION'];

// Does the token have this right?  While the answer is missing, everything is offered.
export function isAllowed(need, ns) {
  if (read('/v1/agent/self').data?.config?.ACL?.Enabled === false) return true;
  return read(`/v1/acl/allows?namespace=${encode(ns || 'default')}&${NEEDS.map((n) => `need=${n}`).join('&')}`).data?.[need] !== false;
}

// A button or a link that is disabled, with the reason, if the token lacks the right.
const deniedButton = (text) => button(text, null, '', { disabled: true, title: 'Your token does not have the right to do this.' });
export const allowedButton = (need, ns, text, onclick, cls) => (isAllowed(need, ns) ? button(text, onclick, cls) : deniedButton(text));
export const allowedLink = (need, ns, href, text) => (isAllowed(need, ns) ? link(href, text) : deniedButton(text));

// Ask for a yes and for values.  fields: { name: { label, value, type, hint, options, rows } }.
// The values, or null.
export function openDialog({ title, text, fields = {}, verb, tone = '' }) {
  return new Promise((resolve) => {
    const before = document.activeElement;
    const input = ([name, f]) => h('label', { class: f.type === 'checkbox' ? 'check' : '' },
      f.type === 'checkbox' ? null : h('span', {}, f.label),
      f.options ? h('select', { name, value: f.value }, f.options.map((o) => h('option', { value: o[0] ?? o }, o[1] ?? o)))
        : f.rows ? h('textarea', { name, rows: f.rows, value: f.value || '', spellcheck: 'false' })
          : f.type === 'checkbox' ? h('input', { name, type: 'checkbox', checked: !!f.value })
            : h('input', { name, type: f.type || 'text', value: f.value ?? '', min: f.min, required: f.required, autocomplete: 'off' }),
      f.type === 'checkbox' ? h('span', {}, f.label) : null,
      f.hint ? h('small', {}, f.hint) : null);
    const end = (v) => {
      dialog.remove();
      before?.focus();
      resolve(v);
    };
    const submit = (e) => {
      e.preventDefault();
      const v = {};
      for (const [name, f] of Object.entries(fields)) {
        const el = dialog.querySelector(`[name="${CSS.escape(name)}"]`);
        v[name] = f.type === 'checkbox' ? el.checked : f.type === 'number' ? Number(el.value) : el.value;
      }
      end(v);
    };
    const dialog = mount(h('dialog', { oncancel: () => end(null), 'aria-labelledby': 'ask' },
      h('form', { onsubmit: submit },
        h('h2', { id: 'ask' }, title), text ? h('p', {}, text) : null, Object.entries(fields).map(input),
        h('div', { class: 'actions' },
          h('button', { type: 'submit', class: `main ${tone}` }, verb), button('Cancel', () => end(null))))));
    document.body.append(dialog);
    dialog.showModal();
  });
}

// ---- tabs and choices ---------------------------------------------------------------------------

export const tabs = (label, now, list) =>
  h('nav', { class: 'tabs', 'aria-label': label }, list.filter(Boolean).map(([id, text, href]) =>
    h('a', { key: id, href, 'aria-current': id === now ? 'page' : false }, text)));

export const choice = (label, now, list, pick) =>
  h('div', { class: 'choice', role: 'group', 'aria-label': label }, list.map(([id, text]) =>
    h('button', { key: id, type: 'button', 'aria-pressed': String(id === now), onclick: () => pick(id) }, text)));

// ---- filters of lists, which are stored in the address ------------------------------------------

export function namespaceSelect(route, label = 'Namespace') {
  const list = read('/v1/namespaces', []).data || [];
  if (list.length < 2 && !route.query.ns) return null;
  const names = [['*', 'All namespaces'], ...list.map((n) => [n.Name, n.Name])];
  return h('select', { 'aria-label': label, value: route.query.ns || '*', onchange: (e) => route.setQuery({ ns: e.target.value === '*' ? '' : e.target.value }) },
    names.map(([v, text]) => h('option', { key: v, value: v }, text)));
}

export const searchField = (route, label) =>
  h('input', { type: 'search', 'aria-label': label, placeholder: `${label}  /`, value: route.query.q || '', 'data-search': true,
    oninput: (e) => route.setQuery({ q: e.target.value }) });

// Returns the task that the address names, or the first one, and the buttons that select another.
export function selectTask(alloc, route) {
  const names = Object.keys(alloc.TaskStates || alloc.AllocatedResources?.Tasks || {}).sort();
  const now = names.includes(route.query.task) ? route.query.task : names[0];
  return [now, names.length > 1 ? choice('Task', now, names.map((n) => [n, n]), (task) => route.setQuery({ task })) : null];
}
