// SPDX-License-Identifier: Apache-2.0
// The pages of variables. Writes use check-and-set, so that they never overwrite the change of another client.
import { h, redraw } from '../view.js';
import { ApiError, call, poll, invalidate } from '../api.js';
import * as format from '../format.js';
import { link, allowedLink, deniedButton, isAllowed, openDialog, button, emptyState, facts, formPath, moreButton, namespaceField, namespaceSelect, showToast, searchField, table, time, paths, errorNotice, placeholder, tokenScope } from '../components.js';

const PAGE_SIZE = 200;
const POLL_MS = 5000; // Events of variables need a management token.
const variableUrl = (path, ns, rest = '') => `/v1/var/${path.split('/').map(encodeURIComponent).join('/')}?namespace=${encodeURIComponent(ns)}${rest}`;

// Returns a button that is disabled if the token lacks a right to the variable at this path.
const variableButton = (need, ns, path, text, ...rest) => (isAllowed(need, ns, { prefix: path }) ? button(text, ...rest) : deniedButton(text));

export function variablesView(route, state) {
  const { q = '', ns = '*' } = route.query;
  const filter = q ? `&filter=${encodeURIComponent(`Path contains ${format.filterText(q)}`)}` : '';
  const res = poll(`/v1/vars?namespace=${encodeURIComponent(ns)}&per_page=${(state.pages || 1) * PAGE_SIZE}${filter}`, POLL_MS, ['Variable'], 'vars');
  return {
    title: 'Variables',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Variables'),
        h('div', { class: 'tools' }, searchField(route, 'Filter variables'), namespaceSelect(route), allowedLink('WRITE_VARIABLE', ns, formPath('/ui/variables/new', route), 'New variable'))),
      placeholder(res) || (res.data.length ? [table('Variables', [
        ['Path', (v) => link(paths.variable(v.Path, v.Namespace), v.Path), 'name'],
        ['Namespace', (v) => v.Namespace, 'wide'],
        ['Changed', (v) => time(v.ModifyTime), 'num'],
      ], res.data, (v) => `${v.Namespace}/${v.Path}`), moreButton(res, () => ((state.pages = (state.pages || 1) + 1), redraw()))]
        : q ? emptyState('No variable matches', 'The filter searches paths, and is case-sensitive.')
          : emptyState(`No variables${tokenScope()}`, 'A task of job ', h('code', {}, 'x'), ' can read ', h('code', {}, 'nomad/jobs/x'), '. ', isAllowed('WRITE_VARIABLE', ns) ? [link(formPath('/ui/variables/new', route), 'Make one'), '.'] : null)),
    ],
  };
}

function startEditing(state, v) {
  state.rows = Object.entries(v?.Items || { '': '' }).sort().map(([k, x], i) => ({ id: i, k, v: x }));
  state.next = state.rows.length;
  state.error = null;
}

async function saveVariable(state, route, path, ns, index) {
  const edited = state.rows;
  const rows = edited.filter((x) => x.k || x.v);
  const Items = Object.fromEntries(rows.filter((x) => x.k).map((x) => [x.k, x.v]));
  state.error = null;
  try {
    if (Object.keys(Items).length < rows.length) throw new Error('Each value needs its own key.');
    await call('PUT', variableUrl(path, ns, `&cas=${index}`), { Path: path, Namespace: ns, Items });
    if (state.rows === edited) state.rows = null;
    showToast(`${path} is saved`);
    route.navigate(paths.variable(path, ns));
  } catch (e) {
    state.error = e.status === 409 ? new ApiError(409, index
      ? 'Another client changed the variable after you opened it. Your values are still here: copy what you need, then discard them to see the new ones.'
      : 'A variable exists at this path already.') : e;
  }
  redraw();
}

function itemEditor(state) {
  return h('div', { class: 'items' },
    state.rows.map((x) => h('div', { key: x.id },
      h('input', { 'aria-label': 'Key', placeholder: 'key', value: x.k, oninput: (e) => ((x.k = e.target.value), redraw()), autocomplete: 'off', spellcheck: 'false' }),
      h('textarea', { 'aria-label': `Value of ${x.k || 'the new key'}`, placeholder: 'value', rows: Math.min(8, x.v.split('\n').length), value: x.v, oninput: (e) => ((x.v = e.target.value), redraw()), autocomplete: 'off', spellcheck: 'false' }),
      button('Remove', () => ((state.rows = state.rows.filter((y) => y !== x)), redraw()), 'quiet'))),
    button('Add a key', () => (state.rows.push({ id: state.next++, k: '', v: '' }), redraw()), 'quiet'));
}

async function deleteVariable(route, v) {
  if (!(await openDialog({ title: `Delete ${v.Path}?`, text: 'Tasks that read it wait when they start the next time.', verb: 'Delete', tone: 'bad' }))) return;
  try {
    await call('DELETE', variableUrl(v.Path, v.Namespace, `&cas=${v.ModifyIndex}`));
    showToast(`${v.Path} is deleted`);
    route.navigate('/ui/variables');
  } catch (e) {
    showToast(e.status === 409 ? 'Another client changed the variable meanwhile. Check its new values first.' : e.message, 'bad');
    invalidate('Variable');
  }
}

export function variableView(route, visit) {
  const state = route.draft;
  const { path, ns } = route.params;
  const res = poll(variableUrl(path, ns), POLL_MS, ['Variable']);
  const wait = placeholder(res, `variable ${path}`);
  if (wait && !state.rows) return { title: path, body: wait };
  const v = res.data;
  const secret = (x) => (visit.open ? x : '•'.repeat(8));
  return {
    title: path,
    body: [
      h('header', { class: 'head' }, h('h1', {}, path), state.rows ? null : h('div', { class: 'tools' },
        button(visit.open ? 'Hide values' : 'Show values', () => ((visit.open = !visit.open), redraw())),
        variableButton('WRITE_VARIABLE', ns, path, 'Edit', () => (startEditing(state, v), (state.index = v.ModifyIndex), redraw())),
        variableButton('DESTROY_VARIABLE', ns, path, 'Delete', () => deleteVariable(route, v)))),
      wait || facts([['Namespace', v.Namespace], ['Changed', time(v.ModifyTime)], ['Created', time(v.CreateTime)]]),
      state.error ? errorNotice(state.error) : null,
      state.rows ? [itemEditor(state), h('div', { class: 'actions' }, button('Save', () => saveVariable(state, route, path, ns, state.index), 'main'), button('Discard', () => ((state.rows = state.error = null), invalidate('*'), redraw())))]
        : table('Values', [['Key', ([k]) => h('code', {}, k)], ['Value', ([, x]) => h('pre', { class: 'value' }, secret(x)), 'text']], Object.entries(v.Items || {}).sort(), ([k]) => k),
    ],
  };
}

export function newVariableView(route) {
  const state = route.draft;
  const { path } = route.query; // The page of a waiting job links here with the path.
  if (!state.rows || state.linkedPath !== path) startEditing(Object.assign(state, { path, linkedPath: path }));
  const nsField = namespaceField(state, 'Namespace', 'WRITE_VARIABLE', route.query.ns);
  if (!state.ns) return { title: 'New variable', body: h('div', { class: 'loading' }) };
  return {
    title: 'New variable',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'New variable')),
      h('label', { class: 'field' }, h('span', {}, 'Path'), h('input', { value: state.path || '', placeholder: 'nomad/jobs/…', autocomplete: 'off', spellcheck: 'false', oninput: (e) => ((state.path = e.target.value), redraw()) }),
        h('small', {}, 'A job reads nomad/jobs/<job>, and below it <group>/<task>.')),
      nsField,
      itemEditor(state),
      state.error ? errorNotice(state.error) : null,
      h('div', { class: 'actions' }, variableButton('WRITE_VARIABLE', state.ns, state.path?.trim() || '', 'Save',
        () => saveVariable(state, route, state.path.trim(), state.ns, 0), 'main', { disabled: !state.path?.trim() })),
    ],
  };
}
