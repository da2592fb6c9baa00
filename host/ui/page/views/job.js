// SPDX-License-Identifier: Apache-2.0
// The page of a job: its groups, allocations and deployments, and the reasons for failures.
import { h, redraw } from '../view.js';
import { call, get, getIfExists, poll, read } from '../api.js';
import * as format from '../format.js';
import {
  addressLink, allocStrip, allocTally, allowedButton, allowedLink, choice, command, currentCounts, deploymentProgress, emptyState, externalLink, facts, isAllowed, link, moreButton,
  openDialog, paths, perform, placeholder, statusMark, table, tabs, time,
} from '../components.js';
import { editor } from '../editor.js';
import { actionsTab, jobActions } from './actions.js';
import { allocTable } from './allocs.js';
import { diffView } from './diff.js';
import { findNearestNode } from './capacity.js';
import { dependencyGraph, orderMark } from './graph.js';
import { jobLogsTab } from './logs.js';
import { readRoutes, routeItem } from './routes.js';
import { nextLaunch, runStrip } from './runs.js';
import { timelineTab } from './timeline.js';

const jobUrl = (id, ns, rest = '') => `/v1/job/${encodeURIComponent(id)}${rest}${rest.includes('?') ? '&' : '?'}namespace=${encodeURIComponent(ns)}`;

// ---- commands -----------------------------------------------------------------------------------

// Returns a sentence for the dialog of a command that changes one of several regions of a job, or ''.
const describeRegion = (job) => (job.Multiregion?.Regions?.length > 1 ? `This changes only the region ${job.Region}.` : '');

async function stopJob(job) {
  const others = describeRegion(job) && [` ${describeRegion(job)} To stop all regions, run `, command('job stop -global', job.ID, job.Namespace)];
  const v = await openDialog({ title: `Stop ${job.ID}?`, text: ['Its tasks receive their stop signal.', ...others], verb: 'Stop', tone: 'bad',
    fields: { purge: { type: 'checkbox', label: 'Purge the job with all its versions' } } });
  if (v) perform(`${job.ID} is stopped`, () => call('DELETE', jobUrl(job.ID, job.Namespace, v.purge ? '?purge=true' : '')));
}

async function startJob(job) {
  perform(`${job.ID} is started`, async () => {
    const current = await get(jobUrl(job.ID, job.Namespace));
    const source = await getIfExists(jobUrl(job.ID, job.Namespace, `/submission?version=${current.Version}`));
    await call('POST', `/v1/jobs?namespace=${encodeURIComponent(job.Namespace)}`,
      { Job: { ...current, Stop: false }, Submission: source, EnforceIndex: true, JobModifyIndex: current.JobModifyIndex });
  });
}

async function scaleGroup(job, g) {
  const v = await openDialog({ title: `Scale ${g.Name}`, text: describeRegion(job), verb: 'Scale', fields: { count: { label: 'Allocations', type: 'number', value: g.Count, min: 0, required: true } } });
  if (v) perform(`${g.Name} is scaled to ${v.count}`, () => call('POST', jobUrl(job.ID, job.Namespace, '/scale'),
    { Count: v.count, Target: { Group: g.Name }, Message: 'scaled on the web page' }));
}

async function dispatchJob(job) {
  const p = job.ParameterizedJob;
  const fields = {};
  for (const k of p.MetaRequired || []) fields[`meta ${k}`] = { label: k, required: true };
  for (const k of p.MetaOptional || []) fields[`meta ${k}`] = { label: k, hint: 'optional' };
  if (p.Payload !== 'forbidden') fields.payload = { label: 'Payload', rows: 5, hint: p.Payload };
  const v = await openDialog({ title: `Dispatch ${job.ID}`, verb: 'Dispatch', fields });
  if (!v) return;
  const meta = Object.fromEntries(Object.entries(v).filter(([k, x]) => k.startsWith('meta ') && x).map(([k, x]) => [k.slice(5), x]));
  const payload = v.payload ? btoa(String.fromCharCode(...new TextEncoder().encode(v.payload))) : undefined;
  perform(`${job.ID} is dispatched`, () => call('POST', jobUrl(job.ID, job.Namespace, '/dispatch'), { Meta: meta, Payload: payload }));
}

const jobButtons = (job) => h('div', { class: 'tools' },
  format.isPeriodic(job) && job.Periodic.Enabled && !job.Stop ? allowedButton('FORCE_PERIODIC', job.Namespace, 'Run now', () => perform(`${job.ID} runs`, () => call('POST', jobUrl(job.ID, job.Namespace, '/periodic/force')))) : null,
  format.isParameterized(job) && !job.Stop ? allowedButton('DISPATCH_JOB', job.Namespace, 'Dispatch', () => dispatchJob(job)) : null,
  allowedLink('REGISTER_JOB', job.Namespace, `/ui/jobs/run?job=${encodeURIComponent(job.ID)}&ns=${encodeURIComponent(job.Namespace)}`, 'Edit'),
  job.Stop ? allowedButton('REGISTER_JOB', job.Namespace, 'Start', () => startJob(job), 'main')
    : allowedButton('DEREGISTER_JOB', job.Namespace, 'Stop', () => stopJob(job)));

// ---- reasons for waiting and failing ------------------------------------------------------------

function placementNotice(job, evals) {
  const e = (evals || []).find((x) => x.Status === 'blocked') || (evals || [])[0];
  const failed = Object.entries(e?.FailedTGAllocs || {});
  if (!failed.length || job.Stop) return null;
  return h('div', { class: 'notice wait' }, failed.map(([group, m]) => {
    const n = (m.CoalescedFailures || 0) + 1;
    const near = findNearestNode(job, group, m);
    return h('p', { key: group }, h('strong', {}, `${format.plural(n, 'allocation')} of ${group} ${n === 1 ? 'waits' : 'wait'} for a node. `), format.placementFailures(m, (job.TaskGroups || []).find((g) => g.Name === group)).join('; '), '.',
      near ? [' The nearest is ', link(paths.node(near.node.ID), near.node.Name), ': ', near.lacks.map((l) => `${l.want} of ${l.what} wanted, ${l.free} free`).join('; '), '.'] : null, ' The scheduler retries when the cluster changes.');
  }));
}

const FAILURE_EVENTS = ['Driver Failure', 'Setup Failure', 'Failed Artifact Download', 'Failed Validation', 'Task hook failed', 'Template', 'Terminated'];

// Returns true if an event explains a failure. `over` is true if the task has started since then.
function explainsFailure(e, over) {
  if (e.Type === 'Killing') return e.FailsTask && !over;
  return FAILURE_EVENTS.includes(e.Type) && (e.Type === 'Terminated' ? e.Details?.exit_code !== '0' : !over);
}

// Returns the latest failure of a task that has not recovered from it, or null.
export function findTaskFailure(alloc) {
  for (const [task, st] of Object.entries(alloc.TaskStates || {})) {
    const events = [...(st.Events || [])].reverse();
    const started = events.findIndex((x) => x.Type === 'Started');
    const isFailing = format.isTaskFailing(st); // A service is restarted after the exit code 0, too.
    const e = events.find((x, i) => explainsFailure(x, started >= 0 && started < i) || (isFailing && x.Type === 'Terminated'));
    if (e && (st.Failed || isFailing || st.State === 'pending'))
      return { task, text: e.DisplayMessage || e.Type, time: e.Time, restarts: st.Restarts, waits: st.State === 'pending' && !isFailing };
  }
  return null;
}

// Returns the remedy for a template that waits for a variable ("Missing: nomad.var.block(a/b@default.global)").
function variableRemedy(text, alloc) {
  const [, path, ns, denied] = /nomad\.var\.block\(([^@)]*)@?([^.)]*)[^)]*\)( \(Permission denied)?/.exec(text) || [];
  if (!path) return null;
  if (denied) return ['The job has no right to read it: ', command('job status', alloc.JobID, alloc.Namespace), ' prints the command that gives it. '];
  if (!isAllowed('WRITE_VARIABLE', ns, { prefix: path })) return null;
  return [link(`/ui/variables/new?path=${encodeURIComponent(path)}&ns=${encodeURIComponent(ns || 'default')}`, 'Make this variable'), ' · '];
}

// Returns one notice for each distinct failure of a task. Of the replaced allocations, it considers
// only the newest, and only while no current one explains a failure. Failed allocations stay in the
// list after a job has recovered, so they count only while its status is a fault.
function failureNotices(allocs, status) {
  const statuses = ['pending', 'running', status[0] === 'bad' && 'failed'];
  const failures = allocs.filter((alloc) => alloc.DesiredStatus === 'run' && statuses.includes(alloc.ClientStatus))
    .map((alloc) => ({ alloc, ...findTaskFailure(alloc) })).filter(({ task }) => task);
  const current = failures.filter(({ alloc }) => !alloc.NextAllocation);
  const byCause = new Map();
  for (const failure of current.length ? current : failures.slice(0, 1)) {
    const cause = JSON.stringify([failure.alloc.TaskGroup, failure.task, failure.text]);
    byCause.set(cause, [...(byCause.get(cause) || []), failure]);
  }
  return h('div', {}, [...byCause.values()].map(([{ alloc, task, text, waits, restarts, time: at }, ...others]) =>
    h('div', { class: `notice ${waits ? 'wait' : 'bad'}` }, h('strong', {}, `Task ${task} ${waits ? 'waits' : 'fails'}. `), text, ' (', time(at), '). ',
      restarts ? `${format.plural(restarts, 'restart')}. ` : null, variableRemedy(text, alloc),
      waits || !isAllowed('READ_LOGS', alloc.Namespace) ? null : [link(paths.alloc(alloc.ID, `logs?task=${encodeURIComponent(task)}`), 'Logs'), ' · '],
      link(paths.alloc(alloc.ID), 'Allocation'), others.length ? ` and ${format.plural(others.length, 'other')}` : null)));
}

// ---- deployments --------------------------------------------------------------------------------

const updateDeployment = (d, what, body, done) => perform(done, () => call('POST', `/v1/deployment/${what}/${d.ID}`, { DeploymentID: d.ID, ...body }));

async function failDeployment(d) {
  if (await openDialog({ title: 'Fail this deployment?', text: 'If the job has auto_revert, it is reverted to its last stable version.', verb: 'Fail deployment', tone: 'bad' }))
    updateDeployment(d, 'fail', {}, 'The deployment is marked as failed');
}

// The counts of an ended deployment no longer follow its allocations, so they get no colors.
export function deploymentSection(d) {
  const groups = Object.entries(d.TaskGroups || {});
  const open = ['running', 'paused', 'pending', 'blocked'].includes(d.Status);
  const hasEnded = ['successful', 'failed', 'cancelled'].includes(d.Status);
  const canaries = groups.some(([, g]) => g.DesiredCanaries > 0 && !g.Promoted);
  return h('section', { key: d.ID, class: 'deployment' },
    h('header', {}, statusMark([d.Status === 'running' ? 'wait' : format.tone(d.Status), d.Status]), h('span', {}, ` version ${d.JobVersion} · ${d.StatusDescription}`),
      open ? h('div', { class: 'tools' },
        canaries ? allowedButton('PROMOTE_DEPLOYMENT', d.Namespace, 'Promote', () => updateDeployment(d, 'promote', { All: true }, 'The canaries are promoted'), 'main') : null,
        d.Status === 'paused' ? allowedButton('PAUSE_DEPLOYMENT', d.Namespace, 'Resume', () => updateDeployment(d, 'pause', { Pause: false }, 'The deployment is resumed'))
          : allowedButton('PAUSE_DEPLOYMENT', d.Namespace, 'Pause', () => updateDeployment(d, 'pause', { Pause: true }, 'The deployment is paused')),
        allowedButton('FAIL_DEPLOYMENT', d.Namespace, 'Fail', () => failDeployment(d))) : null),
    groups.map(([name, g]) => h('div', { key: name, class: 'row' }, h('span', { class: 'label' }, name), hasEnded ? null : allocStrip(deploymentProgress([g])),
      h('span', { class: 'soft' }, [
        g.DesiredCanaries ? `${(g.PlacedCanaries || []).length} of ${format.plural(g.DesiredCanaries, 'canary', 'canaries')}${g.Promoted ? ', promoted' : ''}` : '',
        `${g.HealthyAllocs} of ${g.DesiredTotal} healthy`, g.UnhealthyAllocs ? `${g.UnhealthyAllocs} unhealthy` : ''].filter(Boolean).join(' · '),
      hasEnded ? ' during this deployment' : null))));
}

// ---- tabs ---------------------------------------------------------------------------------------

function groupTable(job, summary) {
  const fixed = job.Type === 'system' || job.Type === 'sysbatch' || format.isParentJob(job);
  const reserved = (group, resource) => group.Tasks.reduce((sum, task) => sum + (task.Resources?.[resource] || 0), 0);
  return table('Groups', [
    ['Group', (g) => g.Name],
    ['Allocations', (g) => (format.isParentJob(job) || !summary ? '–' : allocTally(currentCounts(job.Type, format.allocCounts(summary, g.Name)))), 'cells'],
    ['Tasks', (g) => g.Tasks.map((t) => `${t.Name} (${t.Driver})`).join(', '), 'wide'],
    ['Reserved', (g) => `${format.mhz(reserved(g, 'CPU'))}, ${format.bytes(reserved(g, 'MemoryMB') * 1048576)}`, 'wide num'],
    ['Count', (g) => (fixed ? '–' : [g.Count, ' ', job.Stop ? null : allowedButton('SCALE_JOB', job.Namespace, 'Scale', () => scaleGroup(job, g), 'quiet')]), 'num'],
  ], job.TaskGroups || [], (g) => g.Name);
}

const jobFilter = (job) => `JobID == ${format.filterText(job.ID)}`;

const ADDRESSES_SHOWN = 6; // The others are folded.

// Returns links to the ports of running allocations.
function addressList(allocs) {
  const running = (allocs || []).filter((x) => x.ClientStatus === 'running' && x.DesiredStatus === 'run');
  const ports = running.flatMap((x) => x.AllocatedResources?.Shared?.Ports || []);
  if (!ports.length) return null;
  const links = (list) => h('p', { class: 'links' }, list.map((p) => h('span', {}, h('span', { class: 'soft' }, `${p.Label} `), addressLink(p.HostIP, p.Value))));
  const folded = ports.slice(ADDRESSES_SHOWN);
  return h('div', {}, links(ports.slice(0, ADDRESSES_SHOWN)),
    folded.length ? h('details', {}, h('summary', {}, format.plural(folded.length, 'more address', 'more addresses')), links(folded)) : null);
}

// ---- start order --------------------------------------------------------------------------------

const hasStartOrder = (b) => b && (b.DependsOn?.length || b.Schedule || b.Rebalance || b.MaxRunning);

// Describes one dependency of a group.
const dependencyLine = (job, d) => h('div', {}, '→ ', d.Job ? link(paths.job(d.Job, job.Namespace), d.Job) : null, d.Job && d.Group ? ' / ' : null, d.Group || null,
  ` (${d.Condition}) `, orderMark(d.State), ' ', h('span', { class: 'soft' }, d.Reason));

function orderSection(job, summary) {
  if (job.Stop || !([job, job.Periodic, job.ParameterizedJob, ...(job.TaskGroups || [])].some(hasStartOrder) || (job.ParentID && job.Status === 'pending'))) return null;
  const o = read(jobUrl(job.ID, job.Namespace, '/order'), ['Job', 'Allocation', 'Evaluation']).data;
  if (o?.Queue) return h('p', { key: 'oq' }, `${o.Queue.Running} of at most ${o.Queue.MaxRunning} jobs run, and ${o.Queue.Queued} are queued.`);
  if (!o?.Groups?.length) return null;
  // A group stays "released" in the start order, whatever happens to its allocations.
  const groups = o.Groups.map((g) => (g.State === 'released' && format.hasGroupFailed(summary?.Summary?.[g.Name]) ? { ...g, State: 'failed' } : g));
  return [h('h2', { key: 'oh' }, 'Start order'), dependencyGraph(job, groups), table('Start order', [
    ['Group', (g) => g.Name],
    ['State', (g) => orderMark(g.State)],
    ['Depends on', (g) => (g.Dependencies?.length ? g.Dependencies.map((d) => dependencyLine(job, d)) : '–'), 'text'],
    ['Details', (g) => (g.Unstarted ? `${g.Unstarted} wait because of max_running` : g.Reason), 'text'],
  ], groups, (g) => g.Name)];
}

// ---- recommendations ----------------------------------------------------------------------------

const RECOMMENDATIONS_MS = 60000; // The event stream has no topic for them.
const formatResource = (r, value) => (value === undefined ? '–' : `${Math.round(value)} ${r.Resource === 'CPU' ? 'MHz' : 'MB'}`);

// Shows the observed use and the recommended resources of tasks that have a scaling policy.
function recommendationSection(job) {
  if (!(job.TaskGroups || []).some((g) => g.Tasks?.some((t) => t.ScalingPolicies?.length))) return null;
  const list = poll(`/v1/recommendations?job=${encodeURIComponent(job.ID)}&namespace=${encodeURIComponent(job.Namespace)}`, RECOMMENDATIONS_MS, ['Job']).data;
  if (!list?.length) return null;
  return [h('h2', { key: 'rh' }, 'Recommendations'), table('Recommendations', [
    ['Task', (r) => `${r.Group} / ${r.Task}`],
    ['Reserved', (r) => formatResource(r, r.Current)],
    ['Mean use', (r) => formatResource(r, r.Stats?.mean)],
    ['Maximum use', (r) => formatResource(r, r.Stats?.max)],
    ['Recommended', (r) => formatResource(r, r.Value)],
    ['To apply it', (r) => command('recommendation apply', r.ID, job.Namespace), 'text'],
  ], list, (r) => r.ID)];
}

function overviewTab(job, route, state, summary, status) {
  const asked = [read(jobUrl(job.ID, job.Namespace, '/evaluations'), ['Evaluation']), read(jobUrl(job.ID, job.Namespace, '/deployment'), ['Deployment'])];
  const [evals, last] = asked.map((x) => x.data);
  const allocs = allocTable(state, job.Namespace, jobFilter(job), { job: true });
  if (asked.some((x) => x.data === undefined && !x.error)) return h('div', { class: 'loading' }); // Waiting for both prevents a shift of the layout.
  return [
    placementNotice(job, evals), failureNotices(allocs.data, status), addressList(allocs.data),
    h('h2', {}, 'Groups'), groupTable(job, summary), orderSection(job, summary), recommendationSection(job),
    last ? [h('h2', { key: 'dh' }, 'Latest deployment'), deploymentSection(last)] : null,
    format.isParentJob(job) ? childJobs(job, state) : [h('h2', { key: 'ah' }, 'Allocations'), allocs.view],
  ];
}

const RUNS_PER_STEP = 100;

// Lists the child jobs of a periodic or parameterized job, the failed ones first.
function childJobs(job, state) {
  state.runCount ||= RUNS_PER_STEP;
  const readRuns = (filter) => read(`/v1/jobs?namespace=${encodeURIComponent(job.Namespace)}&health=true&per_page=${state.runCount}&reverse=true&filter=${encodeURIComponent(filter)}`,
    ['Job', 'JobHealth', 'Allocation'], `runs ${job.Namespace} ${filter}`);
  const res = readRuns(`ParentID == ${format.filterText(job.ID)}`);
  const failed = res.more ? readRuns(`ParentID == ${format.filterText(job.ID)} and ${format.FAILED_FILTER}`).data : null;
  const runs = [...new Map([...(failed || []), ...(res.data || [])].map((run) => [run.ID, run])).values()].sort((a, b) => b.SubmitTime - a.SubmitTime);
  return [h('h2', { key: 'ch' }, 'Runs'), placeholder(res) || (runs.length ? table('Runs', [
    ['Name', (c) => link(paths.job(c.ID, c.Namespace), c.ID), 'name'],
    ['Status', (c) => statusMark(format.jobState(c))],
    ['Allocations', (c) => allocTally(format.allocCounts(c.JobSummary)), 'cells'],
    ['Submitted', (c) => time(c.SubmitTime), 'num wide'],
  ], format.attentionFirst(runs, (run) => format.jobState(run)), (c) => c.ID)
    : emptyState('The job has not run yet', format.isPeriodic(job) ? 'Each launch appears here.' : '“Dispatch” starts a run.')),
  moreButton(res, () => ((state.runCount += RUNS_PER_STEP), redraw()))];
}

function versionsTab(job) {
  const res = read(jobUrl(job.ID, job.Namespace, '/versions?diffs=true'), ['Job']);
  const wait = placeholder(res);
  if (wait) return wait;
  const revert = async (v) => {
    if (await openDialog({ title: `Revert to version ${v.Version}?`, text: `This version is registered again, with a new version number.${v.Multiregion?.Regions?.length ? ' This can change the job in all its regions.' : ''}`, verb: 'Revert' }))
      perform(`${job.ID} is as in version ${v.Version}`, () => call('POST', jobUrl(job.ID, job.Namespace, '/revert'), { JobID: job.ID, JobVersion: v.Version }));
  };
  return res.data.Versions.map((v, i) => h('details', { key: v.Version, open: i === 0, class: 'version' },
    h('summary', {}, h('b', {}, `Version ${v.Version}`), v.Stable ? statusMark(['good', 'stable']) : null, v.VersionTag ? h('code', {}, v.VersionTag.Name) : null, time(v.SubmitTime)),
    i > 0 ? allowedButton('REVERT_JOB', job.Namespace, 'Revert to this version', () => revert(v)) : null,
    res.data.Diffs?.[i] ? diffView(res.data.Diffs[i]) : h('p', { class: 'soft' }, 'This is the oldest version that the servers keep.')));
}

function deploymentsTab(job) {
  const res = read(jobUrl(job.ID, job.Namespace, '/deployments'), ['Deployment']);
  return placeholder(res) || (res.data.length ? res.data.map(deploymentSection)
    : emptyState('No deployments', 'Jobs of type service have one for each version.'));
}

function evaluationsTab(job) {
  const res = read(jobUrl(job.ID, job.Namespace, '/evaluations'), ['Evaluation']);
  return placeholder(res) || evalTable(res.data);
}

export const evalTable = (list, withJob) => table('Evaluations', [
  ['Evaluation', (e) => link(`/ui/evaluations?currentEval=${e.ID}`, h('code', {}, format.shortId(e.ID))), withJob ? 'wide' : ''],
  ['Status', (e) => link(`/ui/evaluations?currentEval=${e.ID}`, statusMark([format.tone(e.Status), e.Status])), 'still'],
  ...(withJob ? [['Job', (e) => (e.JobID ? link(paths.job(e.JobID, e.Namespace), e.JobID) : '–'), 'name']] : []),
  ['Trigger', (e) => format.describeTrigger(e), 'wide'],
  ['Result', (e) => {
    const failed = Object.entries(e.FailedTGAllocs || {});
    if (failed.length) return failed.map(([g, m]) => `${g}: ${format.placementFailures(m).join('; ')}`).join('. ');
    return e.StatusDescription || (e.Status === 'complete' ? 'no placement failed' : '');
  }, 'text'],
  ['Changed', (e) => time(e.ModifyTime), 'num wide'],
], list, (e) => e.ID);

function definitionTab(job, route) {
  const res = read(jobUrl(job.ID, job.Namespace, `/submission?version=${job.Version}`), ['Job']);
  if (!res.error && res.data === undefined) return placeholder(res);
  const source = res.data?.Source;
  const { show = '' } = route.query;
  const forms = h('div', { class: 'row' }, choice('Form', show, [['', 'Submitted file'], ['json', 'Current job']], (id) => route.setQuery({ show: id })),
    h('span', { class: 'soft' }, 'The job can differ from its file.'));
  return [source ? forms : h('p', { class: 'soft' }, 'The job was not submitted as a file, so it is shown as JSON.'),
    editor({ label: 'Definition of the job', text: (!show && source) || JSON.stringify(job, null, 2) })];
}

function scheduleFacts(job) {
  if (!format.isPeriodic(job)) return [];
  const query = new URLSearchParams({ namespace: job.Namespace, prefix: job.ID, health: true, per_page: 1 });
  const row = read(`/v1/jobs?${query}`, ['Job']).data?.find(({ ID }) => ID === job.ID);
  return [['Schedule', (job.Periodic.Specs || [job.Periodic.Spec]).join('; ')], ['Next launch', nextLaunch(row)], ['Last runs', runStrip(job) || '']];
}

function imageFact(job) {
  const images = new Set((job.TaskGroups || []).flatMap((group) => group.Tasks).map((task) => task.Config?.image).filter((image) => typeof image === 'string'));
  return images.size && [images.size > 1 ? 'Images' : 'Image', h('code', {}, [...images].join(', '))];
}

function publicAddresses(job) {
  const routes = format.listServices(job).length ? readRoutes(job.Namespace, job.ID).data : null;
  return routes?.length ? h('ul', { class: 'addresses', 'aria-label': 'Public addresses' }, routes.map((route) => routeItem(route, false))) : null;
}

const TABS = {
  '': overviewTab, timeline: timelineTab, logs: jobLogsTab, actions: actionsTab, versions: versionsTab, deployments: deploymentsTab, evaluations: evaluationsTab,
  definition: definitionTab,
};

export function jobView(route, state) {
  const { id, ns, tab = '' } = route.params;
  const res = read(jobUrl(id, ns), ['Job']);
  const sum = read(jobUrl(id, ns, '/summary'), ['Job', 'Allocation', 'Evaluation']);
  const health = read(`/v1/jobs/health?job=${encodeURIComponent(id)}&namespace=${encodeURIComponent(ns)}`, ['JobHealth']);
  const summary = sum.data;
  const wait = placeholder(res, `job ${id}`) || (sum.error ? null : placeholder(sum));
  if (wait) return { title: id, body: wait };
  const job = res.data;
  const status = health.error && !health.data && !job.Stop ? ['wait', 'unknown', `The health cannot be read: ${health.error.message}`]
    : format.jobState({ ...job, Health: health.data?.[0] });
  return {
    title: job.ID,
    body: [
      h('header', { class: 'head' }, h('h1', {}, job.ID), statusMark(status), status[2] ? h('small', { class: 'reason' }, status[2]) : null, jobButtons(job)),
      publicAddresses(job),
      facts([job.Name !== job.ID && ['Name', job.Name], imageFact(job), ['Type', job.Type], ['Namespace', job.Namespace], ['Priority', job.Priority], ['Node pool', job.NodePool],
        ['Version', job.Version], ['Submitted', time(job.SubmitTime)], ...scheduleFacts(job),
        job.ParentID ? ['Parent', link(paths.job(job.ParentID, job.Namespace), job.ParentID)] : null]),
      job.UI?.Description ? h('p', {}, job.UI.Description) : null,
      job.UI?.Links?.length ? h('p', { class: 'links' }, job.UI.Links.map((l) => externalLink(l.Url, l.Label))) : null,
      tabs('Parts of the job', tab, [
        ['', 'Overview'], !format.isParentJob(job) && ['logs', 'Logs', isAllowed('READ_LOGS', job.Namespace)],
        !format.isParentJob(job) && jobActions(job).length && ['actions', 'Actions'],
        ['timeline', 'Timeline'], ['versions', 'Versions'], ['deployments', 'Deployments'], ['evaluations', 'Evaluations'], ['definition', 'Definition'],
      ].filter(Boolean).map(([name, text, allowed]) => [name, text, paths.job(job.ID, job.Namespace, name), allowed])),
      (TABS[tab] || overviewTab)(job, route, state, summary, status),
    ],
  };
}
