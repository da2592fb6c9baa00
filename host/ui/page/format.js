// SPDX-License-Identifier: Apache-2.0
// Converts numbers and states of the API into text for users.

// Returns an integer as "1,234". The first call of toLocaleString() would delay the first paint.
export const integer = (n) => String(n).replace(/\B(?=(\d{3})+$)/g, ',');

export const plural = (n, one, many = one + 's') => `${integer(n)} ${n === 1 ? one : many}`;

const UNITS = [[86400, 'd'], [3600, 'h'], [60, 'min'], [1, 's']];

export function duration(seconds) {
  const s = Math.max(0, Math.round(seconds));
  const [size, unit] = UNITS.find(([n]) => s >= n) || [1, 's'];
  return `${Math.floor(s / size)} ${unit}`;
}

// Returns the Date for nanoseconds or RFC 3339 text, or null for the zero time.
export function parseTime(t) {
  const ms = typeof t === 'number' ? t / 1e6 : Date.parse(t);
  return ms > 0 ? new Date(ms) : null;
}

export function age(t) {
  const d = parseTime(t);
  return d ? duration((Date.now() - d) / 1000) : '–';
}

// Returns the local time as "2025-01-31 23:59:59". toLocaleString() is too slow for long lists.
export const localTime = (date) => new Date(date - date.getTimezoneOffset() * 60000).toISOString().slice(0, 19).replace('T', ' ');
export const clockTime = (date) => localTime(date).slice(11);

export function bytes(n) {
  for (const unit of ['B', 'KiB', 'MiB', 'GiB', 'TiB']) {
    if (Math.abs(n) < 1000 || unit === 'TiB') return `${n < 10 && n % 1 ? n.toFixed(1) : Math.round(n)} ${unit}`;
    n /= 1024;
  }
}

export const mhz = (n) => (n >= 10000 || (n && n % 1000 === 0) ? `${Number((n / 1000).toFixed(1))} GHz` : `${integer(Math.round(n))} MHz`);

// Returns the output of a check as one line, without HTML tags.
export const plainText = (text = '') => (text.trim()[0] === '<' ? text.replace(/<[^>]*>/g, ' ') : text).replace(/\s+/g, ' ').trim();

export const escapeRegExp = (text) => text.replace(/[.*+?^${}()|[\]\\]/g, '\\$&');

// Returns a text as an operand of a filter. There, even a quotation mark after a backslash ends the text.
export const filterText = (text) => `"${JSON.stringify(text).slice(1, -1).replaceAll('\\"', '\\x22')}"`;

// Returns the operand of `matches` in a filter that searches for a text and ignores case.
export const searchPattern = (text) => filterText(`(?i)${escapeRegExp(text)}`);

// Returns a filter that selects the objects with these IDs.
export const idFilter = (ids) => `ID matches ${filterText(`^(${[...new Set(ids)].map(escapeRegExp).sort().join('|')})$`)}`;

// Names a job among those of all namespaces. An ID is unique in its namespace and has no spaces, unlike a name.
export const jobLabel = (id, ns) => (ns === 'default' ? id : `${id} (${ns})`);

export const shortId = (id) => (id || '').slice(0, 8);

// ---- statuses: each is a pair of a tone (a color) and a word ------------------------------------

export const TONES = {
  running: 'good', ready: 'good', successful: 'good', alive: 'good', passing: 'good', healthy: 'good', eligible: 'good',
  success: 'good', progressing: 'wait', degraded: 'bad',
  pending: 'wait', starting: 'wait', queued: 'wait', blocked: 'wait', initializing: 'wait', paused: 'wait',
  draining: 'wait', waiting: 'wait', disconnected: 'wait',
  failed: 'bad', down: 'bad', lost: 'bad', critical: 'bad', unhealthy: 'bad', failure: 'bad', unknown: 'wait',
};

export const tone = (word) => TONES[word] || 'off';

const URGENCY = { bad: 2, wait: 1 };

export const needsAttention = ([statusTone]) => statusTone in URGENCY;

// Returns a sorted copy: failed items, then waiting ones, then the others, each in their old order.
export const attentionFirst = (items, statusOf) => [...items].sort((a, b) => (URGENCY[statusOf(b)[0]] || 0) - (URGENCY[statusOf(a)[0]] || 0));

export const COUNTS = ['Running', 'Starting', 'Queued', 'Failed', 'Lost', 'Unknown', 'Complete'];

// Returns the non-zero counts of a job summary, such as { running: 3 }, for one group or for all.
export function allocCounts(summary, group) {
  const all = {};
  for (const [name, g] of Object.entries(summary?.Summary || {}))
    if (!group || group === name)
      for (const k of COUNTS) if (g[k]) all[k.toLowerCase()] = (all[k.toLowerCase()] || 0) + g[k];
  return all;
}

export const describeCounts = (all) =>
  Object.entries(all).map(([k, n]) => `${integer(n)} ${k}`).join(', ') || 'no allocations';

// These predicates are false for child jobs, which keep the blocks of their parent.
// A parameterized job has no launches. Its schedule applies to the jobs that are dispatched from it.
export const isPeriodic = (job) => !job.ParentID && !!job.Periodic && !job.ParameterizedJob;
export const isParameterized = (job) => !job.ParentID && !!job.ParameterizedJob;
export const isParentJob = (job) => isPeriodic(job) || isParameterized(job);

export const isBatch = (job) => ['batch', 'sysbatch'].includes(job.Type);

export const listServices = (job) => (job.TaskGroups || []).flatMap((group) => [group, ...(group.Tasks || [])]).flatMap((owner) => owner.Services || []);

// Returns true if a group has checks that its node runs.
export const hasNomadChecks = (group) => [group, ...(group?.Tasks || [])].some((p) => p?.Services?.some((service) => service.Provider === 'nomad' && service.Checks?.length));

const STABLE_AFTER_MS = 60000; // A task that has run for this time after a restart no longer counts as failing.

// Returns true if a task waits for its restart after a failure, or has been running only briefly since then.
export function isTaskFailing({ State, Restarts, Events }) {
  if (!Restarts || State === 'dead') return false;
  const types = (Events || []).map((event) => event.Type);
  const restart = types.lastIndexOf('Restarting');
  if (restart < 0) return false;
  const signal = types.lastIndexOf('Restart Signaled', restart);
  if (signal > types.lastIndexOf('Started', restart) && !Events[signal].DisplayMessage?.startsWith('healthcheck: ')) return false;
  const start = types.lastIndexOf('Started');
  return start < restart || Date.now() - Events[start].Time / 1e6 < STABLE_AFTER_MS;
}

// Returns the number of restarts of the failing tasks of an allocation.
const failingRestarts = (alloc) => Object.values(alloc.TaskStates || {}).filter(isTaskFailing).reduce((sum, task) => sum + task.Restarts, 0);

// Returns true if the summary of a group has failed allocations, and no others that replace them.
export const hasGroupFailed = (g) => !!g?.Failed && !g.Complete && !g.Running && !g.Starting && !g.Queued;

// Returns a filter for /v1/jobs?health=true that selects jobs in these states.
export const healthFilter = (...states) => `(Health is not nil and (${states.map((state) => `Health.State == ${state}`).join(' or ')}))`;
export const FAILED_FILTER = healthFilter('down', 'degraded');

// Returns the status of a job, with its reason as the third element. The servers compute job.Health.
// A job lacks it in its first second, and while it waits in a queue.
export function jobState(job) {
  if (job.Stop) return ['off', 'stopped'];
  if (!job.Health || job.Health.State === 'stopped') return ['off', job.Status === 'dead' ? 'ended' : job.Status];
  const { State, Reason, Ended } = job.Health;
  if (State !== 'healthy') return [tone(State), Ended && isBatch(job) && State === 'down' ? 'failed' : State, Reason];
  if (Ended) return ['off', isBatch(job) ? 'complete' : 'ended', Reason];
  if (Reason && (isPeriodic(job) || isParameterized(job))) return ['off', 'inactive', Reason];
  if (isPeriodic(job)) return ['off', 'scheduled'];
  if (isParameterized(job)) return ['off', 'ready to dispatch'];
  return ['good', State, Reason];
}

// `Unready` is the present state, from /v1/allocations?health=true. `Healthy` is a
// deployment's decision of the past.
export function allocState(a) {
  const word = a.ClientStatus;
  if (word === 'running' && a.DesiredStatus !== 'run')
      return [ 'wait', !a.Unready && a.NextAllocation ? 'being replaced' : 'stopping' ];
  if (['running', 'pending'].includes(word) && a.DesiredStatus === 'run' && failingRestarts(a)) return ['bad', 'failing'];
  if (word === 'running' && a.DeploymentStatus?.Healthy === false)
      return a.Unready ? [ 'bad', 'unhealthy' ] : [ 'wait', 'was unhealthy' ];
  if (word === 'running' && a.Unready)
      return [ a.DeploymentStatus?.Healthy ? 'bad' : 'wait', 'not ready' ];
  return [tone(word), word];
}

export function nodeState(n) {
  if (n.Status !== 'ready') return [tone(n.Status), n.Status];
  if (n.Drain) return ['wait', 'draining'];
  return n.SchedulingEligibility === 'ineligible' ? ['off', 'ineligible'] : ['good', 'ready'];
}

// ---- placement failures -------------------------------------------------------------------------

const RESOURCE_NAMES = { memory: 'memory', cpu: 'CPU', disk: 'disk', cores: 'whole cores', devices: 'devices' };

// Returns the predicate of a sentence about nodes that a constraint has excluded.
function describeConstraint(text, drivers, nodeCount) {
  const doNot = nodeCount === 1 ? 'does not' : 'do not';
  if (text === 'missing drivers')
    return `${doNot} have the ${drivers.length === 1 ? `driver ${drivers[0]}` : 'drivers of its tasks'} (the page of a node shows the reason)`;
  if (text.startsWith('missing compatible host volumes')) return `${doNot} have its volume`;
  if (text.startsWith('missing devices')) return `${doNot} have the requested device`;
  if (text.startsWith('missing network')) return `${doNot} have the requested network${text.slice('missing network'.length)}`;
  if (text === 'distinct_hosts') return `already ${nodeCount === 1 ? 'runs' : 'run'} it, and it requires distinct hosts`;
  return `${doNot} meet “${text}”`;
}

// Returns the reasons why a group could not be placed, with exhausted resources first.
export function placementFailures(metric, group) {
  const drivers = [...new Set((group?.Tasks || []).map((task) => task.Driver))];
  const reasons = [];
  for (const [resource, count] of Object.entries(metric.DimensionExhausted || {})) {
    const isPort = /port collision|reserved port/.test(resource);
    reasons.push(`${plural(count, 'node')}: ${isPort ? 'the requested port is in use' : `not enough ${RESOURCE_NAMES[resource] || resource} free`}`);
  }
  for (const [constraint, count] of Object.entries(metric.ConstraintFiltered || {}))
    reasons.push(`${plural(count, 'node')} ${describeConstraint(constraint, drivers, count)}`);
  if (!metric.ConstraintFiltered)
    for (const [name, count] of Object.entries(metric.ClassFiltered || {}))
      reasons.push(`${plural(count, 'node')} of class ${name} ${count === 1 ? 'does' : 'do'} not fit`);
  for (const limit of metric.QuotaExhausted || []) reasons.push(`the quota is exhausted: ${limit}`);
  if (!reasons.length && !metric.NodesEvaluated) {
    const datacenters = Object.keys(metric.NodesAvailable || {}).join(', ');
    reasons.push(`no node is ready${datacenters ? ` in ${datacenters}` : ''}: start an agent with client { enabled = true }, or check the job’s datacenters and node_pool`);
  }
  return reasons.length ? reasons : ['no node fits'];
}

const TRIGGERS = {
  'job-register': 'the job was registered', 'job-deregister': 'the job was stopped', 'periodic-job': 'a periodic launch was due',
  'node-update': 'a node changed', 'node-drain': 'a node is draining', 'alloc-stop': 'an allocation was stopped',
  'deployment-watcher': 'a deployment progressed', 'alloc-failure': 'an allocation failed', 'alloc-reschedule': 'an allocation failed',
  'scheduled': 'a scheduled time was reached', 'queued-allocs': 'allocations waited for a node', 'preemption': 'an allocation was preempted',
  'job-scaling': 'the job was scaled', 'max-disconnect-timeout': 'a node was disconnected too long', 'reconnect': 'a node reconnected',
  'job-order': 'the start order changed', 'rebalance': 'allocations could be spread better', 'rebalance-request': 'a user rebalanced the job',
  'failed-follow-up': 'an evaluation failed', 'rolling-update': 'a rolling update progressed', 'max-plan-attempts': 'too many plans were rejected',
};

export const describeTrigger = (evaluation) => TRIGGERS[evaluation.TriggeredBy] || evaluation.TriggeredBy;

// Quotes a name for a command that the reader can paste into a shell.
export const quoteForShell = (word) =>
  (/^[\w./:-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
