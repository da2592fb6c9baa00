// SPDX-License-Identifier: Apache-2.0
// Plans and registers a job from its file.
import { h, redraw } from '../view.js';
import { VisitEnded, call, get, getOptional, session, shownRegion } from '../api.js';
import * as format from '../format.js';
import { perform, allowedButton, button, choice, namespaceField, paths, errorNotice } from '../components.js';
import { editor, errorPlaces } from '../editor.js';
import { diffView } from './diff.js';

const EXAMPLE = `job "hello" {
  group "hello" {
    task "clock" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "while sleep 1; do date; done"]
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
`;

const isJson = (text) => text.trimStart().startsWith('{');

// Returns the job of a file in HCL or JSON. If the file names no namespace, the job gets `state.ns`.
async function parseJob({ text, vars, ns }) {
  if (isJson(text)) {
    const file = JSON.parse(text);
    const job = file.Job || file;
    return { ...job, Namespace: job.Namespace || ns };
  }
  // The namespace of the file is not known yet. With "*", the right to parse in any namespace is enough.
  const parse = (Canonicalize) => get('/v1/jobs/parse?namespace=*', { JobHCL: text, Canonicalize, Variables: vars || '' });
  const job = await parse(true);
  // A canonical job has the namespace "default" also if its file names none.
  if (job.Namespace === 'default' && ns !== 'default') job.Namespace = (await parse(false)).Namespace || ns;
  // It also has a provider for each service, but the servers must choose the default.
  const services = format.listServices(job);
  if (services.length) format.listServices(await parse(false)).forEach((written, i) => { services[i].Provider = written.Provider; });
  return job;
}

const isSameJob = (a, b) => a.ID === b.ID && a.Namespace === b.Namespace;

// Returns true if the plan would overwrite a version that is newer than the one in the editor.
const isOutdated = ({ plan, job, original }) => plan && original && isSameJob(job, original) && plan.JobModifyIndex !== original.JobModifyIndex;

const outdatedNotice = (state) => [
  errorNotice(new Error('Another client changed the job after you opened it. Copy your changes, then load the current version.')),
  h('div', { class: 'actions' }, button('Load the current version', () => ((state.subject = null), redraw()), 'main')),
];

const planUrl = (job) => `/v1/job/${encodeURIComponent(job.ID)}/plan?namespace=${encodeURIComponent(job.Namespace)}`;

async function requestPlan(job) {
  const region = shownRegion();
  if (region && job.Region && ![region, 'global'].includes(job.Region)) throw new Error(`The file names the region ${job.Region}, but this page shows ${region}.`);
  return get(planUrl(job), { Job: job, Diff: true });
}

// Returns the plan or the error of each region that a multiregion job changes. The list is empty if only the region
// of the page changes, as for a job that was read from it.
async function requestRegionalPlans(job) {
  const regions = new Set(job.Multiregion?.Regions?.map(({ Name }) => Name));
  const stored = regions.size && job.CreateIndex && await getOptional(`/v1/job/${encodeURIComponent(job.ID)}?namespace=${encodeURIComponent(job.Namespace)}`);
  if (stored?.Multiregion?.Regions?.length && stored.CreateIndex === job.CreateIndex) return [];
  return Promise.all([...regions].map((region) => get(`${planUrl(job)}&region=${encodeURIComponent(region)}`, { Job: job, Diff: true })
    .then((plan) => ({ region, plan }), (error) => (error instanceof VisitEnded ? Promise.reject(error) : { region, error }))));
}

async function planJob(state) {
  Object.assign(state, { busy: true, error: null, plan: null });
  redraw();
  const readInput = () => JSON.stringify([state.subject, state.text, state.vars, state.ns]);
  const input = readInput();
  try {
    state.job = await parseJob(state);
    state.plan = { ...await requestPlan(state.job), regions: await requestRegionalPlans(state.job) };
  } catch (e) {
    state.error = e;
  }
  if (input !== readInput()) state.plan = state.error = null; // The user has changed the form meanwhile.
  state.busy = false;
  redraw();
}

async function registerJob(state, route) {
  const { subject, job: { ID, Namespace: ns } } = state;
  const body = {
    // The explicit member shows that this client knows the extensions, so that the job can lose them.
    Job: { AllOrNothing: false, ...state.job }, EnforceIndex: true, JobModifyIndex: state.plan.JobModifyIndex,
    Submission: { Source: state.text, Format: isJson(state.text) ? 'json' : 'hcl2', Variables: state.vars || '' },
  };
  if (!await perform(`${ID} is submitted`, () => call('POST', `/v1/jobs?namespace=${encodeURIComponent(ns)}`, body))) return;
  if (state.subject === subject) state.subject = null; // The next visit must not show this plan.
  route.navigate(paths.job(ID, ns));
}

// Describes the later steps of a rolling or canary update, whose allocations the plan counts as ignored.
function describeLaterSteps(job, plan, group, u) {
  const g = (job.TaskGroups || []).find((x) => x.Name === group);
  const size = (g?.Update || job.Update)?.MaxParallel;
  if (!u.Ignore || !['Edited', 'Added'].includes(plan.Diff?.Type)) return '';
  if (u.Canary) return `; the other ${u.Ignore} are replaced when you promote the canaries`;
  return u.DestructiveUpdate && size ? `; then the other ${u.Ignore}, ${size} at a time` : '';
}

function planDetails(job, p) {
  const sums = Object.entries(p.Annotations?.DesiredTGUpdates || {}).map(([group, u]) => {
    const words = { Place: 'placed', Canary: 'placed as canary', InPlaceUpdate: 'changed in place', DestructiveUpdate: 'replaced', Migrate: 'moved', Stop: 'stopped', Preemptions: 'preempted', Ignore: 'left as is' };
    const rest = describeLaterSteps(job, p, group, u);
    const parts = Object.entries(words).filter(([k]) => u[k] && !(rest && k === 'Ignore')).map(([k, text]) => `${u[k]} ${text}`);
    return h('li', { key: group }, h('b', {}, group), ': ', parts.join(', ') || 'nothing to do', rest);
  });
  return [
    p.Warnings ? h('div', { class: 'notice wait' }, p.Warnings) : null,
    Object.entries(p.FailedTGAllocs || {}).map(([group, m]) =>
      h('div', { key: group, class: 'notice wait' }, h('strong', {}, `${group} will wait. `), format.placementFailures(m).join('; '), '.')),
    h('ul', { class: 'plain' }, sums),
    p.Diff?.Type === 'Added' ? h('details', {}, h('summary', {}, 'All fields of the new job'), diffView(p.Diff)) : diffView(p.Diff),
  ];
}

function planSection(state) {
  return h('section', { 'aria-label': 'Plan' },
    h('h2', {}, `Planned changes in the namespace ${state.job.Namespace}`),
    state.job.Stop ? h('div', { class: 'notice wait' }, 'The job will be stopped, because its JSON has "Stop": true.') : null,
    state.plan.regions.length ? state.plan.regions.map(({ region, plan, error }) => h('div', { key: region },
      h('h3', {}, `Region ${region}`), error ? errorNotice(error) : planDetails(state.job, plan))) : planDetails(state.job, state.plan));
}

const needsFiles = (error) => /filesystem function disabled/.test(error?.message);

// Returns a job as JSON without null members, which mean the same as missing ones.
const jobToJson = (job) => JSON.stringify(job, (_, value) => value ?? undefined, 2);

// Loads an existing job into the editor: its file if that results in this job, and otherwise its JSON.
async function loadJobFile(state, id, ns) {
  const { subject } = state;
  try {
    const q = `namespace=${encodeURIComponent(ns)}`;
    const job = await get(`/v1/job/${encodeURIComponent(id)}?${q}`);
    const sub = await getOptional(`/v1/job/${encodeURIComponent(id)}/submission?${q}&version=${job.Version}`, {});
    const flags = Object.entries(sub.VariableFlags || {}).map(([k, v]) => `${k} = ${JSON.stringify(v)}`);
    const vars = [sub.Variables, ...flags].filter(Boolean).join('\n');
    const drafts = { file: sub.Source, json: jobToJson(job) };
    // A request can override the namespace or the ID of its file. That file would change another job.
    // A file can also lack later changes, such as a scaled count.
    const checkFile = async (parsed) => {
      if (!isSameJob(parsed, job)) drafts.file = null;
      else if ((await requestPlan({ ...parsed, Stop: job.Stop })).Diff.Type !== 'None') throw new Error('The file differs from the job.');
    };
    const fileError = sub.Source && await parseJob({ text: sub.Source, vars, ns }).then(checkFile).catch((error) => error.status !== 403 && error);
    if (fileError instanceof VisitEnded) throw fileError;
    const draft = drafts.file && !fileError ? 'file' : 'json';
    if (state.subject === subject) Object.assign(state, { original: job, drafts, draft, fileError, vars, text: drafts[draft] });
  } catch (e) {
    if (state.subject === subject) Object.assign(state, e instanceof VisitEnded ? { subject: null } : { error: e });
  }
  redraw();
}

// Returns the choice between the file and the JSON of an existing job. Each keeps its own changes.
function draftChoice(state) {
  if (!state.drafts?.file) return null;
  const select = (draft) => {
    state.drafts[state.draft] = state.text;
    Object.assign(state, { draft, text: state.drafts[draft], plan: null, error: null });
    redraw();
  };
  const reason = needsFiles(state.fileError) ? 'The job file reads other files, which the servers do not have.' : 'The stored job file does not result in the current job.';
  return h('div', { class: 'row' }, choice('Format', state.draft, [['file', 'Job file'], ['json', 'JSON']], select),
    state.fileError ? h('span', { class: 'soft' }, `${reason} The JSON contains the whole job.`) : null);
}

// Returns the notice for an error. The editor shows the messages that have a place.
function planError(error) {
  const lines = [...new Set(errorPlaces(error).map(({ from }) => from.line + 1))];
  if (!lines.length) return errorNotice(error);
  const remedy = needsFiles(error) ? ' The servers cannot read your files: paste the output of “nomad job run -output FILE” instead.' : '';
  return errorNotice(new Error(`The file has ${lines.length > 1 ? 'errors in the lines' : 'an error in line'} ${lines.join(', ')}.${remedy}`));
}

export function runJobView(route) {
  const state = route.draft;
  const { job, ns = 'default' } = route.query;
  const subject = job ? `${ns}/${job}` : ''; // All jobs share the state of this path.
  if (state.visit !== session.visit) Object.assign(state, { visit: session.visit, plan: null }); // The cluster can have changed.
  if (state.subject !== subject) {
    Object.assign(state, { subject, text: '', vars: '', original: null, drafts: null, plan: null, error: null, ns, nsKey: null });
    if (job) loadJobFile(state, job, ns);
  }
  const nsField = job ? null : namespaceField(state, 'Namespace, if the file names none', 'PLAN_JOB', ns, () => (state.plan = null));
  if (!state.ns || (job && !state.drafts && !state.error && !state.text)) return { title: 'Run a job', body: h('div', { class: 'loading' }) };
  const edit = (name) => (value) => {
    state[name] = value;
    state.plan = null; // The plan belongs to the previous text.
    redraw();
  };
  return {
    title: job ? `Change ${job}` : 'Run a job',
    body: [
      h('header', { class: 'head' }, h('h1', {}, job ? ['Change ', job] : 'Run a job')),
      draftChoice(state) || h('p', { class: 'soft note' }, 'Job file, HCL or JSON'),
      editor({ label: 'Job file, HCL or JSON', text: state.text, error: state.error, onchange: edit('text') }),
      nsField,
      h('details', { open: !!state.vars, hidden: isJson(state.text) }, h('summary', {}, 'Variables of the file'),
        h('textarea', { class: 'source', rows: 4, spellcheck: 'false', 'aria-label': 'Variables, one a line: name = "value"', placeholder: 'name = "value"', value: state.vars || '', oninput: (e) => edit('vars')(e.target.value) })),
      state.error ? planError(state.error) : null,
      isOutdated(state) ? outdatedNotice(state) : h('div', { class: 'actions' },
        state.plan ? allowedButton('REGISTER_JOB', state.job.Namespace, `Run ${state.job.ID}`, () => registerJob(state, route), 'main')
          : allowedButton('PLAN_JOB', '*', state.busy ? 'Planning…' : 'Plan', () => planJob(state), 'main', { disabled: state.busy || !state.text.trim() }),
        state.text ? null : button('Start from an example', () => ((state.text = EXAMPLE), redraw()))),
      state.plan ? planSection(state) : null,
    ],
  };
}
