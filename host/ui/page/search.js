// SPDX-License-Identifier: Apache-2.0
// Searches all objects by a part of their name. Ctrl+K opens the dialog, and so does '/' on pages without a filter.
import { h, mount, patch } from './view.js';
import { send } from './api.js';
import * as format from './format.js';
import { paths } from './components.js';

const KINDS = {
  jobs: ['Job', (m) => paths.job(m.Scope[1] || m.ID, m.Scope[0])],
  groups: ['Group', (m) => paths.job(m.Scope[1], m.Scope[0])],
  tasks: ['Task', (m) => paths.job(m.Scope[1], m.Scope[0])],
  services: ['Service', (m) => paths.service(m.ID, m.Scope[0])],
  vars: ['Variable', (m) => paths.variable(m.ID, m.Scope[0])],
  nodes: ['Node', (m) => paths.node(m.Scope[0])],
  allocs: ['Allocation', (m) => paths.alloc(m.Scope[1])],
  evals: ['Evaluation', (m) => `/ui/evaluations?currentEval=${m.ID}`],
};
const MATCHES_PER_KIND = 6;

async function searchCluster(text) {
  const matches = (await (await send('POST', '/v1/search/fuzzy?namespace=*', { Text: text, Context: 'all' })).json()).Matches || {};
  return Object.entries(KINDS).flatMap(([kind, [name, href]]) => (matches[kind] || []).slice(0, MATCHES_PER_KIND).map((m) => ({
    name: m.ID, kind: name, href: href(m), note: kind === 'allocs' ? format.shortId(m.Scope[1]) : m.Scope.length > 1 && m.Scope[0] !== 'default' ? m.Scope[0] : '',
  })));
}

export function openSearchDialog(places, go) {
  if (document.querySelector('dialog[open]')) return;
  const before = document.activeElement;
  let shown = [];
  let asked = 0;
  const draw = (rows, note = '') => {
    const now = rows.map((r) => h('li', { key: r.href + r.kind },
      h('a', { href: r.href, onclick: (e) => (e.preventDefault(), leave(r.href)) },
        h('b', {}, r.name), ' ', h('span', { class: 'soft' }, [r.kind, r.note].filter(Boolean).join(' ')))));
    if (note) now.push(h('li', { key: 'note', class: 'soft' }, note));
    patch(list, shown, now);
    shown = now;
  };
  const leave = (href) => {
    dialog.remove();
    if (href) go(href);
    else before?.focus();
  };
  const input = async (e) => {
    const text = e.target.value.trim().toLowerCase();
    const mine = ++asked;
    const here = places.filter(([, name]) => name.toLowerCase().includes(text)).map(([href, name]) => ({ name, kind: 'Page', href: `/ui/${href}` }));
    if (text.length < 2) return draw(here);
    try {
      const found = await searchCluster(text);
      if (mine === asked) draw([...here, ...found], here.length + found.length ? '' : 'No name contains this text.');
    } catch (error) {
      if (mine === asked) draw(here, error.message);
    }
  };
  // The arrow keys move through the results, and Enter opens the first one.
  const key = (e) => {
    const links = [...dialog.querySelectorAll('input, a')];
    const step = { ArrowDown: 1, ArrowUp: -1 }[e.key];
    if (step) e.preventDefault(), links[links.indexOf(document.activeElement) + step]?.focus();
    else if (e.key === 'Enter' && document.activeElement === links[0] && links[1]) e.preventDefault(), links[1].click();
  };
  const dialog = mount(h('dialog', { class: 'find', 'aria-label': 'Go to', oncancel: () => leave(), onkeydown: key, onclick: (e) => e.target === dialog && leave() },
    h('input', { type: 'search', placeholder: 'Job, node, allocation, variable …', 'aria-label': 'Go to', oninput: input }), h('ul', { 'aria-label': 'Found' })));
  const list = dialog.querySelector('ul');
  document.body.append(dialog);
  dialog.showModal();
  draw(places.map(([href, name]) => ({ name, kind: 'Page', href: `/ui/${href}` })));
}
