// SPDX-License-Identifier: Apache-2.0
// Components that several views use.
import { h, redraw, mount } from './view.js';
import { ApiError, getOptional, read, session } from './api.js';
import * as format from './format.js';

const CLOCK_SKEW_S = 30; // A time that is less far ahead counts as now.

export const statusMark = ([tone, word]) => h('span', { class: `mark ${tone}` }, word);

// Returns a time relative to now, such as "3 min ago" or "in 8 h". Its tooltip has the exact time.
// The suffix null marks a time that is always in the future.
export function time(t, suffix = ' ago') {
  const date = format.parseTime(t);
  const secondsAhead = (date - Date.now()) / 1000;
  const text = !date ? '–' : suffix === null || secondsAhead > CLOCK_SKEW_S ? `in ${format.duration(secondsAhead)}` : format.age(t) + suffix;
  return h('time', { title: date && format.localTime(date), datetime: date?.toISOString() }, text);
}

// ---- paths, which equal those of Nomad's web UI -------------------------------------------------

const encode = encodeURIComponent;
export const paths = {
  job: (id, ns, tab) => `/ui/jobs/${encode(id)}@${encode(ns || 'default')}${tab ? `/${tab}` : ''}`,
  alloc: (id, tab) => `/ui/allocations/${id}${tab ? `/${tab}` : ''}`,
  node: (id) => `/ui/clients/${id}`,
  variable: (path, ns) => `/ui/variables/var/${path.split('/').map(encode).join('/')}@${encode(ns || 'default')}`,
  service: (name, ns) => `/ui/services/${encode(name)}@${encode(ns || 'default')}`,
};

// Shows a command for an object in the region of the page. Without `namespace`, the command needs none.
export const command = (words, id, namespace) => h('code', {}, ['nomad', words, ...[
  ...(session.region ? ['-region', session.region] : []), ...(namespace ? ['-namespace', namespace] : []),
  ...(id.startsWith('-') ? ['--'] : []), id, // A name such as -address=URL must not become an option.
].map(format.quoteForShell)].join(' '));

export const link = (href, ...kids) => h('a', { href }, ...kids);
export const jobLink = (id, ns) => link(paths.job(id, ns), format.jobLabel(id, ns));

// Returns a link for an address from a job. Only http and https addresses become links.
export const externalLink = (href, text) =>
  /^https?:\/\//i.test(href) ? h('a', { href, rel: 'noreferrer noopener', target: '_blank' }, text) : h('span', {}, text);

const HOST_AND_PORT = /^(?:[\w-]+(?:\.[\w-]+)*\.?|\[[\da-f:.]+\]):\d+$/i;

// Returns a link that opens "host:port" in a new tab. Jobs and nodes can report any text as their
// address, so only host names and IP addresses become links.
export const hostLink = (address, scheme = 'http', path = '') =>
  h('code', { key: address }, HOST_AND_PORT.test(address) ? externalLink(`${scheme}://${address}${path}`, address) : address);

export const addressLink = (host, port) => hostLink(`${/^[\da-f]*:[\da-f:.]+$/i.test(host) ? `[${host}]` : host}:${port}`);

// Saves data as a file. A plain link cannot do this, because the request needs the token.
export function saveFile(blob, name) {
  const href = URL.createObjectURL(blob);
  mount(h('a', { href, download: name })).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

// ---- allocations as a strip of cells ------------------------------------------------------------

// Omits the ended allocations of a service that also has current ones, because a summary counts all past allocations.
export function currentCounts(type, all) {
  const current = Object.entries(all).filter(([status]) => !['failed', 'lost', 'complete'].includes(status));
  return ['service', 'system'].includes(type) && current.length ? Object.fromEntries(current) : all;
}

const cellTone = (status) => (['queued', 'unplaced'].includes(status) ? 'wait hollow' : format.tone(status));

export function allocStrip(all) {
  const total = Object.values(all).reduce((n, x) => n + x, 0);
  const cells = [];
  for (const [k, n] of Object.entries(all)) {
    if (total <= 40) for (let i = 0; i < n; i++) cells.push(h('i', { class: cellTone(k) }));
    else cells.push(h('i', { class: `${cellTone(k)} long`, style: { 'flex-grow': n } }));
  }
  return h('span', { class: 'strip', role: 'img', 'aria-label': format.describeCounts(all), title: format.describeCounts(all) }, cells);
}

// Returns the strip together with its counts as text.
export const allocTally = (all) => h('span', { class: 'tally' }, allocStrip(all), h('span', { class: 'soft' }, format.describeCounts(all)));

// Returns the counts of the allocations in some groups of an active deployment, by their health.
export function deploymentProgress(groups) {
  const [desired, placed, healthy, unhealthy] = ['DesiredTotal', 'PlacedAllocs', 'HealthyAllocs', 'UnhealthyAllocs']
    .map((name) => groups.reduce((sum, group) => sum + group[name], 0));
  return Object.fromEntries(Object.entries({ healthy, starting: placed - healthy - unhealthy, unhealthy, unplaced: desired - placed }).filter(([, count]) => count > 0));
}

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
export function moreButton(res, next) {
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

// Returns the buttons for the previous and the next page. A missing function disables its button.
export function pagerView(text, previous, next) {
  if (!previous && !next) return null;
  const pageButton = (label, turn) => button(label, () => (turn(), scrollTo(0, 0)), '', { disabled: !turn });
  return h('nav', { class: 'tools pager', 'aria-label': 'Pages' }, pageButton('Previous', previous), h('span', { class: 'soft' }, text), pageButton('Next', next));
}

// Returns the rows of the page that the address names, and the buttons for other pages.
export function paginate(route, all, pageSize) {
  const pageCount = Math.max(1, Math.ceil(all.length / pageSize));
  const page = Math.min(pageCount, Math.max(1, parseInt(route.query.page, 10) || 1));
  const goTo = (number) => () => route.setQuery({ page: number > 1 ? number : '' });
  return {
    rows: all.slice((page - 1) * pageSize, page * pageSize),
    pager: pagerView(`Page ${page} of ${pageCount}`, page > 1 && goTo(page - 1), page < pageCount && goTo(page + 1)),
  };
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

export const rejectionNotice = () =>
  h('div', { class: 'notice bad', role: 'alert' }, h('strong', {}, session.rejection), ' ', link(loginPath(), 'Log in'), ' to continue.');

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

const errorText = (e) => (e instanceof ApiError && e.status === 403 ? `${e.message}: your token does not allow this.` : e.message);

// Runs fn(), and shows the message `done` or the error. Returns true on success.
export async function perform(done, fn) {
  try {
    await fn();
    showToast(done);
    return true;
  } catch (e) {
    showToast(errorText(e), 'bad');
    return false;
  }
}

export const button = (text, onclick, cls = '', more = {}) => h('button', { type: 'button', class: cls, onclick, ...more }, text);

// ---- rights -------------------------------------------------------------------------------------

// The rights that one request checks for a namespace, by their names in host/acl/needs.tbl.h.
const NEEDS = ['READ_JOB', 'PLAN_JOB', 'REGISTER_JOB', 'DEREGISTER_JOB', 'REVERT_JOB', 'SCALE_JOB', 'DISPATCH_JOB', 'FORCE_PERIODIC', 'PROMOTE_DEPLOYMENT',
  'PAUSE_DEPLOYMENT', 'FAIL_DEPLOYMENT', 'ALLOC_LIFECYCLE', 'READ_LOGS', 'READ_FS', 'NODE_WRITE', 'WRITE_INTENTION', 'WRITE_VARIABLE', 'HOST_VOLUME_CREATE',
  'HOST_VOLUME_DELETE', 'CSI_WRITE', 'MANAGEMENT'];

const DENIED_HINT = 'Your token does not have the right to do this.';

// Returns false if the token lacks a right. While the answer is missing, it returns true: the servers
// check each request anyway. `object` is { alloc_id, task } or { prefix } for rights that depend on it.
export function isAllowed(need, ns, object) {
  const agent = read('/v1/agent/self');
  if (agent.data ? agent.data.config?.ACL?.Enabled === false : !agent.error) return true;
  const query = new URLSearchParams([['namespace', ns || 'default'], ...Object.entries(object || {}), ...(object ? [need] : NEEDS).map((name) => ['need', name])]);
  const res = read(`/v1/acl/allows?${query}`);
  return res.data ? res.data[need] !== false : res.error?.status !== 403;
}

// Returns the words that limit a statement about a list, because the servers omit what the token cannot read.
export const tokenScope = () => (isAllowed('MANAGEMENT', '*') ? '' : ' that your token can read');

// Returns { value, options } for a field with the namespaces in which the token has a right. The value
// is `preferred` if possible. If no namespace is known to be usable, the servers decide about `preferred`.
export async function namespaceOptions(need, preferred) {
  const wanted = preferred && preferred !== '*' ? preferred : 'default';
  const allows = (name, ns) => getOptional(`/v1/acl/allows?namespace=${encode(ns)}&need=${name}`, {}).then((answer) => answer[name]);
  const all = (await getOptional('/v1/namespaces', [])).map((namespace) => namespace.Name);
  const needsNoCheck = all.length < 2 || read('/v1/agent/self').data?.config?.ACL?.Enabled === false || await allows('MANAGEMENT', wanted);
  const answers = await Promise.all(all.map((ns) => needsNoCheck || allows(need, ns)));
  const usable = all.filter((_, i) => answers[i]);
  if (!usable.length) usable.push(wanted);
  return { value: usable.includes(wanted) ? wanted : usable[0], options: usable.map((ns) => [ns, ns]) };
}

// Returns the field of a page that selects `state.ns` with namespaceOptions(), or null if there is no
// choice. `state.ns` is null until the namespaces are known.
export function namespaceField(state, label, need, preferred, onchange) {
  const key = JSON.stringify([session.token, session.region, preferred]);
  if (state.nsKey !== key) {
    Object.assign(state, { nsKey: key, ns: null, nsOptions: [] });
    namespaceOptions(need, preferred).then(({ value, options }) => {
      if (state.nsKey === key) Object.assign(state, { ns: value, nsOptions: options });
    }, () => {
      if (state.nsKey === key) state.nsKey = null; // The next visit asks again.
    }).then(redraw);
  }
  if (state.nsOptions.length < 2) return null;
  return h('label', { class: 'field' }, h('span', {}, label),
    h('select', { value: state.ns, onchange: (e) => ((state.ns = e.target.value), onchange?.(), redraw()) },
      state.nsOptions.map(([id, text]) => h('option', { key: id, value: id }, text))));
}

// Returns the address of a form that preselects the namespace of a list.
export const formPath = (path, route) => (route.query.ns ? `${path}?ns=${encode(route.query.ns)}` : path);

// These functions return a button or a link, which is disabled if the token lacks the right.
export const deniedButton = (text, cls = '', more = {}) => button(text, null, cls, { ...more, disabled: true, title: DENIED_HINT });
export const allowedButton = (need, ns, text, onclick, cls, more) => (isAllowed(need, ns) ? button(text, onclick, cls, more) : deniedButton(text, cls, more));
export const allowedLink = (need, ns, href, text) => (isAllowed(need, ns) ? link(href, text) : deniedButton(text));

// Returns the notice that replaces a view which the token cannot use.
export const deniedNotice = (activity, requirement) => h('div', { class: 'notice' },
  h('strong', {}, session.token ? `Your token cannot ${activity}. ` : 'You are not logged in. '), `You need ${requirement}. `, link(loginPath(), 'Log in'), '.');

// ---- dialogs ------------------------------------------------------------------------------------

const checkbox = (props, label) => h('label', { class: 'check' }, h('input', { type: 'checkbox', ...props }), h('span', {}, label));

function dialogField([name, field]) {
  const { label, value, type = 'text', hint, options, choices, rows, min, required } = field;
  if (type === 'checkbox') return checkbox({ name, checked: !!value }, label);
  if (choices) {
    return h('fieldset', {}, h('legend', {}, label),
      choices.length ? choices.map(([id, text]) => checkbox({ name, value: id, checked: value.includes(id) }, text)) : h('small', {}, hint));
  }
  const control = options ? h('select', { name, value }, options.map(([id, text]) => h('option', { value: id }, text)))
    : rows ? h('textarea', { name, rows, value: value || '', spellcheck: 'false' })
      : h('input', { name, type, value: value ?? '', min, required, autocomplete: 'off' });
  return h('label', {}, h('span', {}, label), control, hint ? h('small', {}, hint) : null);
}

function dialogValues(form, fields) {
  const data = new FormData(form);
  const valueOf = (name, { choices, type }) =>
    (choices ? data.getAll(name) : type === 'checkbox' ? data.has(name) : type === 'number' ? Number(data.get(name)) : data.get(name));
  return Object.fromEntries(Object.entries(fields).map(([name, field]) => [name, valueOf(name, field)]));
}

// Opens a dialog, and returns the values of its fields, or null if the user cancels it. A field has a
// `label`, and can have `value`, `type`, `hint`, `rows`, `options` (one of them) or `choices` (several).
// If submit(values) fails, the dialog stays open with the error; otherwise the page shows `done`.
export function openDialog({ title, text, fields = {}, verb, tone = '', wide = false, cancel = true, submit, done }) {
  return new Promise((resolve) => {
    const focused = document.activeElement;
    const closeDialog = (values) => {
      dialog.remove();
      focused?.focus();
      resolve(values);
    };
    const onsubmit = async (event) => {
      const form = event.target;
      const submitButton = form.querySelector('[type=submit]');
      const values = dialogValues(form, fields);
      event.preventDefault();
      submitButton.disabled = true;
      try {
        await submit?.(values);
        if (done) showToast(done);
        closeDialog(values);
      } catch (error) {
        if (!dialog.isConnected) showToast(errorText(error), 'bad');
        Object.assign(form.querySelector('[role=alert]'), { hidden: false, textContent: errorText(error) });
        submitButton.disabled = false;
        submitButton.focus();
      }
    };
    const dialog = mount(h('dialog', { class: wide ? 'large' : '', oncancel: () => closeDialog(null), 'aria-labelledby': 'dialog-title' },
      h('form', { onsubmit },
        h('h2', { id: 'dialog-title' }, title), text ? h('p', {}, text) : null, Object.entries(fields).map(dialogField),
        h('div', { class: 'notice bad', role: 'alert', hidden: true }),
        h('div', { class: 'actions' },
          h('button', { type: 'submit', class: `main ${tone}` }, verb), cancel ? button('Cancel', () => closeDialog(null)) : null))));
    document.body.append(dialog);
    dialog.showModal();
  });
}

// ---- tabs and choices ---------------------------------------------------------------------------

// A tab is [ID, text, address, allowed]. It is disabled if `allowed` is false.
export const tabs = (label, now, list) =>
  h('nav', { class: 'tabs', 'aria-label': label }, list.filter(Boolean).map(([id, text, href, allowed = true]) =>
    h('a', { key: id, 'aria-current': id === now ? 'page' : false, ...(allowed ? { href } : { role: 'link', 'aria-disabled': 'true', title: DENIED_HINT }) }, text)));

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
  h('input', { type: 'search', 'aria-label': label, placeholder: `${label}  /`, value: route.query.q || '', 'data-search': 'true',
    oninput: (e) => route.setQuery({ q: e.target.value }) });

// Returns the task that the address names, or the first one, and the buttons that select another.
export function selectTask(alloc, route) {
  const names = Object.keys(alloc.TaskStates || alloc.AllocatedResources?.Tasks || {}).sort();
  const now = names.includes(route.query.task) ? route.query.task : names[0];
  return [now, names.length > 1 ? choice('Task', now, names.map((n) => [n, n]), (task) => route.setQuery({ task })) : null];
}
