// SPDX-License-Identifier: Apache-2.0
// The list of jobs. Jobs that need attention come first. The others follow in pages, the most
// recently changed first.
//
// A cluster with at most FIRST_JOBS jobs is filtered and sorted here. For a larger one, the servers
// do this, so that the page never loads all jobs.
import { h, redraw } from '../view.js';
import { read } from '../api.js';
import * as format from '../format.js';
import {
  allocStrip, allocTally, allowedLink, button, choice, currentCounts, emptyState, formPath, isAllowed, jobLink, link, moreButton, namespaceSelect, pagerView, paginate,
  placeholder, searchField, statusMark, table, time,
} from '../components.js';
import { nextLaunch, runStrip } from './runs.js';

const FIRST_JOBS = 200;
const PAGE_SIZE = 50;
const ATTENTION_STEP = 500; // Further jobs are read when the user scrolls to the end of these.
const TOPICS = ['Job', 'JobHealth', 'Allocation', 'Evaluation'];
const readList = (path, slot) => read(path, TOPICS, slot);

// A periodic job stands for its runs. Dispatched jobs count only after they have failed, because there can be a million.
const ATTENTION_FILTER = `Stop == false and (ParentID == "" and ${format.healthFilter('down', 'degraded', 'progressing')} or `
  + `Dispatched == true and ${format.FAILED_FILTER})`;

const STATUS_OF_CHOICE = { running: 'running', ended: 'dead' };

export const jobKey = (job) => `${job.Namespace}/${job.ID}`;
const newestFirst = (a, b) => b.ModifyIndex - a.ModifyIndex;
const childrenLast = (a, b) => !!a.ParentID - !!b.ParentID || newestFirst(a, b);

// Returns the address of a list with the namespace and the search of the route, and further filters.
function listUrl(path, route, filters, query) {
  const { q, ns = '*' } = route.query;
  const filter = [q && `ID matches ${format.searchPattern(q)}`, ...filters].filter(Boolean).map((part) => `(${part})`).join(' and ');
  return `${path}?namespace=${encodeURIComponent(ns)}&health=true&${query}${filter ? `&filter=${encodeURIComponent(filter)}` : ''}`;
}

// Only a search lists child jobs.
const parentFilter = (route) => (route.query.q ? '' : 'ParentID == ""');

const withStates = (jobs) => (jobs || []).map((job) => ({ ...job, state: format.jobState(job) }));

// Reads one page of a large cluster. /v1/jobs/statuses has the order but no summaries, which a second
// request gets. It needs the capability read-job; without it, the jobs are sorted by name.
function readServerPage(route, status) {
  const tokens = route.query.after ? route.query.after.split(' ').map(decodeURIComponent) : [];
  const query = `per_page=${PAGE_SIZE}${tokens.length ? `&next_token=${encodeURIComponent(tokens.at(-1))}` : ''}`;
  const filters = [parentFilter(route), status && `Status == ${status}`];
  const isOrdered = isAllowed('READ_JOB', route.query.ns || '*');
  const page = readList(listUrl(isOrdered ? '/v1/jobs/statuses' : '/v1/jobs', route, filters, `${query}&include_children=true`), `job page ${isOrdered}`);
  const goTo = (list) => () => route.setQuery({ after: list.map(encodeURIComponent).join(' ') });
  const pager = pagerView(`Page ${tokens.length + 1}`, tokens.length && goTo(tokens.slice(0, -1)), page.more && goTo([...tokens, page.more]));
  if (!isOrdered || !page.data?.length) return { res: page, jobs: page.data, pager };
  const res = readList(listUrl('/v1/jobs', route, [format.idFilter(page.data.map((job) => job.ID))], 'meta=false'), 'job summaries');
  const listed = new Set(page.data.map(jobKey));
  return { res, jobs: res.data?.filter((job) => res.busy || listed.has(jobKey(job))).sort(newestFirst), pager };
}

// Returns the page of a small cluster. `shownElsewhere` has the keys of the jobs to omit.
function selectLocalPage(route, res, status, shownElsewhere) {
  const found = (res.data || []).filter((job) => (!status || job.Status === status) && !shownElsewhere.has(jobKey(job)));
  const { rows, pager } = paginate(route, found.sort(newestFirst), PAGE_SIZE);
  return { res, jobs: rows, pager };
}

// Returns the number of jobs in each state of health.
const countStates = (jobs) => Object.fromEntries(['healthy', 'progressing', 'degraded', 'down', 'failed']
  .map((name) => [name, jobs.filter(({ state }) => state[1] === name).length]).filter(([, count]) => count));

function jobCells(job) {
  if (format.isPeriodic(job)) return h('span', { class: 'tally' }, runStrip(job), nextLaunch(job) ? h('span', { class: 'next' }, 'next ', nextLaunch(job)) : null);
  return format.isParentJob(job) ? null : allocTally(currentCounts(job.Type, format.allocCounts(job.JobSummary)));
}

export const JOB_COLUMNS = [
  ['Name', (job) => jobLink(job.ID, job.Namespace), 'name'],
  ['Status', (job) => [statusMark(job.state), job.state[2] ? h('small', { class: 'reason' }, job.state[2]) : null]],
  ['Allocations', jobCells, 'cells'],
];

const jobTable = (jobs) => table('Jobs', [
  ...JOB_COLUMNS,
  ['Type', (job) => job.Type, 'wide'],
  ['Priority', (job) => job.Priority, 'wide num'],
  ['Submitted', (job) => time(job.SubmitTime), 'wide num'],
], jobs, jobKey);

export function emptyList(route, hasJobs) {
  if (hasJobs || Object.keys(route.query).some((name) => name !== 'region'))
    return emptyState('No job matches', 'Change the filter, or ', button('show all jobs', () => route.setQuery({ q: '', ns: '', show: '' }), 'link'), '.');
  return emptyState('Nothing runs here yet', isAllowed('REGISTER_JOB', '*')
    ? [link('/ui/jobs/run', 'Run a job'), ' by pasting its file, or use ', h('code', {}, 'nomad job run'), '.'] : 'Your token shows only the jobs that it can list.');
}

// Reads the first jobs, and the jobs that need attention. `first` and `candidates` are their responses.
export function readJobs(route, state) {
  const first = readList(listUrl('/v1/jobs', route, [parentFilter(route)], `per_page=${FIRST_JOBS}`), 'first jobs');

  state.attentionCount ||= ATTENTION_STEP;
  const readAttention = (slot, filter) => readList(listUrl('/v1/jobs', route, [ATTENTION_FILTER, filter], `per_page=${state.attentionCount}`), slot);
  const candidates = readAttention('attention jobs');
  // Waiting jobs must not hide the faults on later pages, and the many dispatched jobs of one parent must not hide other jobs.
  const failed = candidates.more ? readAttention('failed jobs', format.FAILED_FILTER) : {};
  const failedParents = failed.more ? readAttention('failed parents', `${format.FAILED_FILTER} and ParentID == ""`) : {};
  const found = new Map([candidates, failed, failedParents].flatMap((res) => res.data || []).map((job) => [jobKey(job), job]));
  const attention = format.attentionFirst(withStates([...found.values()]).sort(childrenLast), (job) => job.state).filter((job) => format.needsAttention(job.state));
  // The lists omit an unknown health without an error, which would look like no fault.
  const health = read('/v1/jobs/health?namespace=*&per_page=1', ['JobHealth']);
  return { first, firstJobs: withStates(first.data), candidates, attention, health };
}

// Reads the first child jobs that run. Their parents count none of their allocations.
export const readRunningChildren = (route) => readList(listUrl('/v1/jobs', route, ['ParentID != "" and Status == running'], `per_page=${FIRST_JOBS}`), 'running children');

export function jobsView(route, state) {
  const { show = '' } = route.query;
  const status = STATUS_OF_CHOICE[show];
  const { first, firstJobs, candidates, attention } = readJobs(route, state);
  const urgent = attention.filter((job) => !status || job.Status === status);
  const urgentKeys = new Set(urgent.map(jobKey));
  const page = show === 'attention' ? { res: candidates } : first.more ? readServerPage(route, status) : selectLocalPage(route, first, status, urgentKeys);
  const isFirstPage = !route.query.after && !route.query.page;
  const rows = [...(isFirstPage ? urgent : []), ...withStates(page.jobs).filter((job) => !urgentKeys.has(jobKey(job)))];

  const countText = attention.length ? ` ${format.integer(attention.length)}${candidates.more ? '+' : ''}` : '';
  const choices = [['', 'All'], ['attention', `Need attention${countText}`], ['running', 'Running'], ['ended', 'Ended']];
  const readMore = () => ((state.attentionCount += ATTENTION_STEP), redraw());
  return {
    title: 'Jobs',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Jobs'), h('div', { class: 'tools' }, searchField(route, 'Filter jobs'), namespaceSelect(route),
        allowedLink('REGISTER_JOB', route.query.ns || '*', formPath('/ui/jobs/run', route), 'Run a job'))),
      firstJobs.length ? h('div', { class: 'horizon' }, allocStrip(countStates(firstJobs)), first.more ? h('small', {}, `Health of the first ${firstJobs.length} jobs`) : null) : null,
      firstJobs.length ? choice('Which jobs', show, choices, (id) => route.setQuery({ show: id })) : null,
      placeholder(first) || placeholder(candidates) || placeholder(page.res) || [
        rows.length ? jobTable(rows) : emptyList(route, firstJobs.length),
        isFirstPage ? moreButton(candidates, readMore) : null,
        page.pager,
      ],
    ],
  };
}
