// SPDX-License-Identifier: Apache-2.0
// All jobs, and how they are.
import { h, redraw } from '../view.js';
import { read } from '../api.js';
import * as format from '../format.js';
import { link, choice, allowedLink, emptyState, statusMark, moreButton, namespaceSelect, currentCounts, searchField, allocStrip, table, allocTally, time, paths, placeholder } from '../components.js';

const STEP = 200;
const quoted = (text) => JSON.stringify(text);
const pattern = (text) => quoted('(?i)' + text.replace(/[.*+?^${}()|[\]\\]/g, '\\$&'));

// Does a group of the job have allocations in one of these states?
const any = (...states) => `(any JobSummary.Summary as _, g { ${states.map((k) => `g.${k} != 0`).join(' or ')} })`;

// The jobs that SHOW keeps, as filters of the servers.  They may match more.
const FILTERS = {
  all: '',
  attention: `Stop == false and (Periodic is nil or Periodic.Enabled == false) and ParameterizedJob is nil and (Status == dead and ${any('Failed')} and not ${any('Complete')} or Status != dead and (${
    any('Queued', 'Starting')} or not ${any('Running')}) or LatestDeployment is not nil and (LatestDeployment.Status == running or LatestDeployment.Status == failed))`,
  running: 'Status == running',
  ended: 'Status == dead',
};

// Large clusters are searched by the servers, others here, which takes no time.
function path(r, s, show) {
  const { q = '', ns = '*' } = r.query;
  const parts = [q ? '' : 'ParentID == ""', q && s.large ? `ID matches ${pattern(q)}` : '', FILTERS[show]].filter(Boolean);
  const filter = parts.length ? `&filter=${encodeURIComponent(parts.join(' and '))}` : '';
  return `/v1/jobs?namespace=${encodeURIComponent(ns)}&per_page=${(s.pages || 1) * STEP}${filter}`;
}

const SHOW = {
  all: () => true,
  attention: (j) => ['bad', 'wait'].includes(j.state[0]),
  running: (j) => j.Status === 'running',
  ended: (j) => j.Status === 'dead',
};

// Deployments that go on or have failed, the last one of each job.
function deploying(ns) {
  const filter = encodeURIComponent('Status == "running" or Status == "failed"');
  const all = read(`/v1/deployments?namespace=${encodeURIComponent(ns)}&per_page=1000&reverse=true&filter=${filter}`, ['Deployment'], 'deployments').data || [];
  const last = new Map();
  for (const d of all) {
    const key = `${d.Namespace}/${d.JobID}`;
    if (!(last.get(key)?.CreateIndex > d.CreateIndex)) last.set(key, d);
  }
  return last;
}

// The allocations of all jobs that run, wait or have failed, as one line over the list.
function total(list) {
  const sum = {};
  for (const j of list.filter((x) => x.state[0] !== 'off'))
    for (const [k, n] of Object.entries(currentCounts(j.Type, format.allocCounts(j.JobSummary)))) if (k !== 'complete') sum[k] = (sum[k] || 0) + n;
  return Object.fromEntries(format.COUNTS.map((k) => k.toLowerCase()).filter((k) => sum[k]).map((k) => [k, sum[k]]));
}

export function jobsView(r, s) {
  const { q = '', show = 'all' } = r.query;
  const last = deploying(r.query.ns || '*');
  const list = (which) => {
    const res = read(path(r, s, which), ['Job', 'Allocation', 'Evaluation'], `jobs ${which}`);
    return { res, jobs: (res.data || []).map((j) => ({ ...j, state: format.jobState(j, last.get(`${j.Namespace}/${j.ID}`)) })) };
  };
  const first = list('all');
  const all = first.jobs;
  s.large ||= !!first.res.more;
  const part = (which) => (s.large && which !== 'all' ? list(which) : first); // those of a large cluster are not all here
  const { res, jobs: some } = part(show);
  const word = q.toLowerCase();
  const rows = some.filter((j) => (!word || j.ID.toLowerCase().includes(word)) && SHOW[show](j));
  const many = !r.query.ns && all.some((j) => j.Namespace !== 'default');
  const sick = part('attention');
  const count = sick.jobs.filter(SHOW.attention).length;
  const n = count && `${count.toLocaleString('en')}${s.large && sick.res.more ? '+' : ''}`;
  return {
    title: 'Jobs',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Jobs'),
        h('div', { class: 'tools' }, searchField(r, 'Filter jobs'), namespaceSelect(r), allowedLink('REGISTER_JOB', r.query.ns || '*', '/ui/jobs/run', 'Run a job'))),
      all.length ? h('div', { class: 'horizon' }, allocStrip(total(all)), first.res.more ? h('small', {}, `Allocations of the first ${all.length} jobs`) : null) : null,
      all.length ? choice('Which jobs', show, [['all', 'All'], ['attention', n ? `Need attention ${n}` : 'Need attention'],
        ['running', 'Running'], ['ended', 'Ended']], (id) => r.setQuery({ show: id === 'all' ? '' : id })) : null,
      placeholder(res) || (rows.length
        ? [table('Jobs', [
          ['Name', (j) => link(paths.job(j.ID, j.Namespace), j.Name || j.ID), 'name'],
          ['Status', (j) => statusMark(j.state)],
          ['Allocations', (j) => (format.isParentJob(j) ? null : allocTally(currentCounts(j.Type, format.allocCounts(j.JobSummary)))), 'cells'],
          ...(many ? [['Namespace', (j) => j.Namespace, 'wide']] : []),
          ['Type', (j) => j.Type, 'wide'],
          ['Priority', (j) => j.Priority, 'wide num'],
          ['Submitted', (j) => time(j.SubmitTime), 'wide num'],
        ], rows, (j) => `${j.Namespace}/${j.ID}`),
        moreButton(res, rows.length, () => ((s.pages = (s.pages || 1) + 1), redraw()))]
        : all.length || q || r.query.ns
          ? emptyState('No job matches', 'Change the filter, or ', h('button', { class: 'link', onclick: () => r.setQuery({ q: '', ns: '', show: '' }) }, 'show all jobs'), '.')
          : emptyState('Nothing runs here yet', link('/ui/jobs/run', 'Run a job'), ' by pasting its file, or use ', h('code', {}, 'nomad job run'), '.')),
    ],
  };
}
