// SPDX-License-Identifier: Apache-2.0
// The start page: the state of the cluster at a glance. Each part needs its own right, and the
// number of requests does not grow with the cluster.
import { h } from '../view.js';
import { poll, read } from '../api.js';
import * as format from '../format.js';
import { allocStrip, allowedLink, deploymentProgress, jobLink, link, paths, placeholder, statusMark, table, time, tokenScope } from '../components.js';
import { STEP_S, usageChart } from '../chart.js';
import { JOB_COLUMNS, emptyList, jobKey, readJobs, readRunningChildren } from './jobs.js';
import { cpuCapacity, memoryCapacity } from './nodes.js';
import { readRoutes, routeItem } from './routes.js';
import { readEvents } from './timeline.js';

const JOBS_SHOWN = 10;
const ITEMS_SHOWN = 6;
const MEASURED_NODES_MAX = 25; // Each node needs a request.
const POLL_MS = 15000;
const ACTIVE_FILTER = encodeURIComponent('Status != successful and Status != failed and Status != cancelled');

const sum = (list, select) => list.reduce((total, item) => total + (select(item) || 0), 0);
const countWords = (words) => words.reduce((counts, word) => ({ ...counts, [word]: (counts[word] || 0) + 1 }), {});
const note = (...text) => h('p', { class: 'soft' }, text);
const card = (title, extra, ...body) => h('section', { class: 'card' }, h('header', {}, h('h2', {}, title), extra), body);

// Returns the text that replaces the data of a response, or null.
function missingNote(res) {
  if (res.error) return note(res.error.status === 403 ? 'Your token cannot read this.' : res.error.message);
  return res.data === undefined ? note('Loading …') : null;
}

// Returns a list whose items after the first ones are folded.
const foldedList = (items) => [h('ul', { class: 'lines' }, items.slice(0, ITEMS_SHOWN)),
  items.length > ITEMS_SHOWN && h('details', {}, h('summary', {}, `${items.length - ITEMS_SHOWN} more`), h('ul', { class: 'lines' }, items.slice(ITEMS_SHOWN)))];

// Returns how many objects have the status `good`. `counts` has the number for each status.
function tile(title, path, res, good, counts) {
  const total = sum(Object.values(counts), (count) => count);
  const cells = Object.fromEntries(Object.entries({ [good]: 0, ...counts }).filter(([, count]) => count));
  return h('a', { class: 'card tile', href: `/ui/${path}` }, h('span', { class: 'soft' }, title, res.more ? ` (first ${res.data.length} jobs)` : ''),
    missingNote(res) || [h('p', {}, h('b', {}, format.integer(counts[good] || 0)), ` of ${format.integer(total)} ${good}`), total ? allocStrip(cells) : null]);
}

// Returns one response for the first jobs, the running child jobs, and the jobs that need attention.
function joinJobs({ first, attention }, children) {
  const jobs = [first.data, children.data, attention].flatMap((list) => list || []);
  const data = first.data && [...new Map(jobs.map((job) => [jobKey(job), job])).values()];
  return { data, error: first.error || children.error, more: first.more || children.more };
}

function tiles(first, nodes, members, servers) {
  const active = (first.data || []).filter((job) => !job.Stop && (job.Status !== 'dead' || format.needsAttention(format.jobState(job))));
  const allocCount = (status) => [status, sum(active, (job) => format.allocCounts(job.JobSummary)[status])];
  return h('div', { class: 'tiles' },
    tile('Jobs', 'jobs', first, 'healthy', countWords(active.map((job) => job.Health?.State || 'pending'))),
    tile('Allocations', 'allocations', first, 'running', Object.fromEntries(['running', 'starting', 'queued', 'unknown'].map(allocCount))),
    tile('Nodes', 'clients', nodes, 'ready', countWords((nodes.data || []).map((node) => format.nodeState(node)[1]))),
    tile('Servers', 'servers', members, 'alive', countWords(servers.map((server) => server.Status))));
}

// Returns the sums of histories. Nodes measure at different moments, so the points are matched by their age.
function sumHistories(histories) {
  const length = Math.max(0, ...histories.map((history) => history.length));
  const end = Math.max(...histories.map((history) => history.at(-1).Time));
  return Array.from({ length }, (_, i) => {
    const total = (name) => sum(histories, (history) => history.at(i - length)?.[name]);
    return { Time: end - (length - 1 - i) * STEP_S, CPU: total('CPU'), Memory: total('Memory') };
  });
}

// Returns a note if early sums lack a node, whose history begins when its agent starts.
export function describeGaps(histories) {
  const starts = histories.map((history) => history[0].Time);
  const last = Math.max(...starts);
  return last - Math.min(...starts) >= STEP_S ? `, incomplete before ${format.clockTime(new Date(last * 1000))}` : '';
}

function capacityCharts(nodes) {
  const ready = nodes.filter((node) => node.Status === 'ready');
  if (!ready.length) return null;
  const asked = ready.slice(0, MEASURED_NODES_MAX).map((node) => ({ node, ...poll(`/v1/client/stats?node_id=${node.ID}&history=true`, POLL_MS) }));
  const measured = asked.filter(({ data, error }) => data?.History && !error);
  const histories = measured.map(({ data }) => data.History);
  const history = sumHistories(histories);
  const usage = { history, current: history.at(-1), error: !measured.length && asked[0].error };
  const scope = measured.length < ready.length ? `, on ${measured.length} of ${ready.length} nodes` : '';
  const chart = (name, capacityOf, reservedOf) => {
    const capacity = sum(measured.length ? measured : asked, ({ node }) => capacityOf(node));
    return usageChart(name, usage, capacity, measured.length && `${Math.round((100 * sum(measured, reservedOf)) / capacity)} % reserved${scope}${describeGaps(histories)}`);
  };
  return h('div', { class: 'charts' },
    chart('CPU', cpuCapacity, ({ data }) => data.AllocatedCPU), chart('Memory', memoryCapacity, ({ data }) => data.AllocatedMemoryMB * 1048576));
}

function jobsCard(route, { first, firstJobs, attention }) {
  const others = firstJobs.filter((job) => !format.needsAttention(job.state)).sort((a, b) => (a.Status === 'dead') - (b.Status === 'dead'));
  const rows = [...new Map([...attention, ...others].map((job) => [jobKey(job), job])).values()].slice(0, JOBS_SHOWN);
  return card('Jobs', link('/ui/jobs', 'All jobs'), missingNote(first) || (rows.length ? table('Jobs', JOB_COLUMNS, rows, jobKey) : emptyList(route, false)));
}

function deploymentsCard() {
  const res = read(`/v1/deployments?namespace=*&reverse=true&per_page=100&filter=${ACTIVE_FILTER}`, ['Deployment']);
  return !!res.data?.length && card('Running deployments', res.more && h('small', {}, `The newest ${res.data.length}`), foldedList(res.data.map((deployment) => h('li', {},
    h('span', {}, jobLink(deployment.JobID, deployment.Namespace), ` version ${deployment.JobVersion}`,
      h('small', { class: 'reason' }, deployment.StatusDescription)),
    allocStrip(deploymentProgress(Object.values(deployment.TaskGroups || {})))))));
}

function addressesCard() {
  const res = readRoutes('*');
  const routes = format.attentionFirst(res.data || [], (route) => [route.Status === 'ready' ? 'good' : 'bad']);
  return card('Public addresses', null, missingNote(res) || (routes.length ? foldedList(routes.map((route) => routeItem(route, true)))
    : note('A service gets a public address with the block ', h('code', {}, 'ingress'), '.')));
}

// Shows only the newest event of each job or node, so that one failing job does not hide the others.
function eventsCard() {
  const { events, wait } = readEvents();
  const newest = events.filter((event) => events.find((other) => other.subject === event.subject) === event).slice(0, ITEMS_SHOWN);
  return card('Recent events', link('/ui/timeline', 'All events'), wait || (newest.length ? foldedList(newest.map((event) =>
    h('li', {}, statusMark([event.tone, [link(event.href, event.subject), ' ', event.text]]), h('small', {}, time(event.at))))) : note('There are no events yet.')));
}

// Returns one status for all that the token can read, or null while a part is unknown.
export function verdict(responses, problems) {
  const kinds = Object.entries(problems).filter(([, list]) => list.length);
  const all = kinds.flatMap(([, list]) => list);
  const subject = (responses.some((res) => res.more) ? 'At least ' : '') + kinds.map(([kind, list]) => format.plural(list.length, kind)).join(' and ');
  if (all.length) return statusMark([all.some(({ state }) => state[0] === 'bad') ? 'bad' : 'wait', `${subject} ${all.length === 1 ? 'needs' : 'need'} attention`]);
  return responses.every((res) => (res.error ? res.error.status === 403 : res.data)) ? statusMark(['good', `Nothing${tokenScope()} needs attention`]) : null;
}

export function overviewView(route, state) {
  const jobs = readJobs(route, state);
  const nodes = read('/v1/nodes?resources=true', ['Node']);
  const wait = placeholder(nodes.error && !nodes.data ? jobs.first : nodes); // Late charts would shift the layout.
  if (wait) return { title: 'Overview', body: wait };
  const members = poll('/v1/agent/members', POLL_MS);
  const servers = (members.data?.Members || []).filter((member) => member.Status !== 'left');
  const troubled = (list) => list.filter((item) => format.needsAttention(item.state));
  const problems = {
    job: jobs.attention,
    node: troubled((nodes.data || []).map((node) => ({ name: node.Name, href: paths.node(node.ID), state: format.nodeState(node) }))),
    server: troubled(servers.map(({ Name, Status }) => ({ name: Name, href: '/ui/servers', state: [format.tone(Status), Status] }))),
  };
  const machines = format.attentionFirst([...problems.server, ...problems.node], (item) => item.state);
  return {
    title: 'Overview',
    body: [
      h('header', { class: 'head' }, h('h1', {}, 'Overview'), verdict([jobs.candidates, jobs.health, nodes, members], problems),
        h('div', { class: 'tools' }, allowedLink('REGISTER_JOB', '*', '/ui/jobs/run', 'Run a job'))),
      tiles(joinJobs(jobs, readRunningChildren(route)), nodes, members, servers),
      h('div', { class: 'board' },
        capacityCharts(nodes.data || []),
        h('div', {},
          machines.length > 0 && card('Machines that need attention', null,
            foldedList(machines.map((item) => h('li', {}, link(item.href, item.name), statusMark(item.state))))),
          jobsCard(route, jobs)),
        h('div', {}, deploymentsCard(), addressesCard(), eventsCard())),
    ],
  };
}
