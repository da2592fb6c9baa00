// SPDX-License-Identifier: Apache-2.0
// The list of services, and the instances and checks of one service.
import { h } from '../view.js';
import { poll, read } from '../api.js';
import * as format from '../format.js';
import { link, addressLink, emptyState, statusMark, namespaceSelect, searchField, table, paths, placeholder, tokenScope } from '../components.js';

const CHECKED_INSTANCES_MAX = 20; // Each instance needs a request to its node.

export function servicesView(route) {
  const res = read(`/v1/services?namespace=${encodeURIComponent(route.query.ns || '*')}`, ['Service']);
  const word = (route.query.q || '').toLowerCase();
  const all = (res.data || []).flatMap((n) => n.Services.map((s) => ({ ...s, ns: n.Namespace })));
  const rows = all.filter((s) => `${s.ServiceName} ${(s.Tags || []).join(' ')}`.toLowerCase().includes(word));
  return {
    title: 'Services',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Services'), h('div', { class: 'tools' }, searchField(route, 'Filter services'), namespaceSelect(route), link('/ui/intentions', 'Intentions'))),
      placeholder(res) || (rows.length ? table('Services', [
        ['Name', (s) => link(paths.service(s.ServiceName, s.ns), s.ServiceName), 'name'],
        ['Tags', (s) => (s.Tags || []).join(', '), 'text'],
        ['Namespace', (s) => s.ns, 'wide'],
      ], rows, (s) => `${s.ns}/${s.ServiceName}`)
        : all.length ? emptyState('No service matches', 'The filter searches names and tags.')
          : emptyState(`No services${tokenScope()}`, 'A group with ', h('code', {}, 'service { provider = "nomad" }'), ' is found here by its name.')),
    ],
  };
}

function checkList(x) {
  const { data, error } = poll(`/v1/client/allocation/${x.AllocID}/checks`, 10000);
  if (data === undefined) return h('span', { class: 'soft' }, error ? `unknown: ${error.message}` : '…');
  const all = Object.values(data || {}).filter((c) => c.Service === x.ServiceName);
  if (!all.length) return h('span', { class: 'soft' }, 'none');
  return all.map((c) => h('div', { key: c.ID, title: c.Output },
    statusMark([format.tone(c.Status), (c.Check || c.Name || c.Status).replace(`service: "${c.Service}" `, '')]),
    c.Status === 'failure' ? h('span', { class: 'soft' }, ` ${format.plainText(c.Output)}`) : null));
}

export function serviceView(route) {
  const { name, ns } = route.params;
  const res = read(`/v1/service/${encodeURIComponent(name)}?namespace=${encodeURIComponent(ns)}`, ['Service']);
  return {
    title: name,
    body: [
      h('header', { class: 'head' }, h('h1', {}, name)),
      placeholder(res, `service ${name}`) || (res.data.length ? table('Instances', [
        ['Address', (x) => addressLink(x.Address, x.Port)],
        ['Checks', (x) => (res.data.length <= CHECKED_INSTANCES_MAX ? checkList(x) : link(paths.alloc(x.AllocID), 'at the allocation')), 'text'],
        ['Job', (x) => link(paths.job(x.JobID, x.Namespace), x.JobID), 'wide'],
        ['Allocation', (x) => link(paths.alloc(x.AllocID), h('code', {}, format.shortId(x.AllocID)))],
        ['Node', (x) => link(paths.node(x.NodeID), h('code', {}, format.shortId(x.NodeID))), 'wide'],
        ['Tags', (x) => (x.Tags || []).join(', '), 'wide'],
      ], res.data, (x) => x.ID) : emptyState('No allocation offers this service', link('/ui/services', 'All services'))),
    ],
  };
}
