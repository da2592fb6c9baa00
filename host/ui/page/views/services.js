// SPDX-License-Identifier: Apache-2.0
// The list of services, and the instances and checks of one service.
import { h } from '../view.js';
import { poll, read } from '../api.js';
import * as format from '../format.js';
import { link, addressLink, emptyState, jobLink, statusMark, namespaceSelect, searchField, table, paths, placeholder, tokenScope } from '../components.js';

const CHECKED_INSTANCES_MAX = 20; // Each instance needs a request to its node.
const JOBS_PER_STATE = 20;

// Returns the jobs with services that are not healthy, like the hints of `nomad service list`. The list of
// services cannot show this: it has names whose checks fail, and lacks those without an instance.
function unhealthyJobs(namespace) {
  const pages = ['down', 'degraded', 'progressing'].map((state) => {
    const filter = `State == ${state} and HasServices == true and (ParentID == "" or Ended == false)`;
    return read(`/v1/jobs/health?${new URLSearchParams({ namespace, filter, per_page: JOBS_PER_STATE })}`, ['JobHealth']);
  });
  const jobs = pages.flatMap((page) => page.data || []);
  // A token that cannot read the health has no services either.
  const error = pages.find((page) => page.error && page.error.status !== 403 && !page.data)?.error;
  if (!jobs.length && !error) return null;
  return h('section', { key: 'health' }, h('h2', {}, 'Jobs with services that need attention'),
    error ? h('p', { class: 'soft' }, `The health cannot be read: ${error.message}`) : null,
    jobs.length ? table('Jobs that need attention', [
      ['Job', (job) => jobLink(job.JobID, job.Namespace), 'name'],
      ['Health', (job) => [statusMark([format.tone(job.State), job.State]), h('small', { class: 'reason' }, job.Reason)]],
    ], [...new Map(jobs.map((job) => [jobKey(job), job])).values()], jobKey) : null,
    pages.some((page) => page.more) ? h('p', {}, link('/ui/jobs?show=attention', 'More jobs need attention')) : null,
    h('h2', {}, 'Registered services'));
}

const jobKey = (health) => `${health.Namespace}/${health.JobID}`;

export function servicesView(route) {
  const res = read(`/v1/services?namespace=${encodeURIComponent(route.query.ns || '*')}`, ['Service']);
  const word = (route.query.q || '').toLowerCase();
  const all = (res.data || []).flatMap((n) => n.Services.map((s) => ({ ...s, ns: n.Namespace })));
  const rows = all.filter((s) => `${s.ServiceName} ${(s.Tags || []).join(' ')}`.toLowerCase().includes(word));
  return {
    title: 'Services',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Services'), h('div', { class: 'tools' }, searchField(route, 'Filter services'), namespaceSelect(route), link('/ui/intentions', 'Intentions'))),
      res.data === undefined ? null : unhealthyJobs(route.query.ns || '*'),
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
