// SPDX-License-Identifier: Apache-2.0
// The HTTP API: single calls, and read(), which keeps the data of a view current.
//
// A browser opens at most six connections to one agent for all tabs together. Therefore a tab holds
// one long request besides logs: the event stream, or a blocking query if the token cannot read
// events. Hidden tabs hold none.
import { redraw } from './view.js';

export class ApiError extends Error {
  constructor(status, text) {
    super(text.trim() || `the agent answered ${status}`);
    this.status = status;
  }
}

function storeSessionValue(name, v) {
  if (v) sessionStorage.setItem(name, v);
  else sessionStorage.removeItem(name);
}

// A token is valid until the next logout in any tab. That is stored, because a tab that shows another site receives no message.
const LAST_LOGOUT = 'nomad-logout';

// Replaces the token. Each end of a login sends the event "logout".
function storeToken(token) {
  const old = session.token;
  storeSessionValue('nomad-token', token);
  storeSessionValue(LAST_LOGOUT, localStorage.getItem(LAST_LOGOUT));
  clearCache();
  if (old && old !== token) dispatchEvent(new Event('logout'));
}

function checkLogout() {
  if (session.token && sessionStorage.getItem(LAST_LOGOUT) !== localStorage.getItem(LAST_LOGOUT)) storeToken('');
}

// The tabs of a browser share one log-in: a tab without a token asks the others when it opens.
// The browser keeps the token until the last of them is closed, and sends it only in a header.
const tabChannel = new BroadcastChannel('nomad-token');

tabChannel.onmessage = ({ data }) => {
  checkLogout();
  const { token } = session;
  if (data.wanted && token) tabChannel.postMessage({ token });
  else if (data.token && data.token !== token && (!token || session.rejection)) storeToken(data.token);
};

export const session = {
  get token() {
    return sessionStorage.getItem('nomad-token') || '';
  },
  set token(v) {
    if (v) tabChannel.postMessage({ token: v });
    else localStorage.setItem(LAST_LOGOUT, Date.now());
    storeToken(v);
  },
  get region() {
    return sessionStorage.getItem('nomad-region') || '';
  },
  set region(v) {
    if (v === session.region) return;
    storeSessionValue('nomad-region', v);
    clearCache();
  },
  visit: 0, // increases when the user leaves a view, a region or a login
  down: false, // true while the agent does not answer
  rejection: '', // the message for a token that has expired or does not exist, or ''
};

const tokenHeaders = () => (session.token ? { 'X-Nomad-Token': session.token } : {});

function buildUrl(path, query) {
  const q = new URLSearchParams();
  const all = { region: /[?&]region=/.test(path) ? '' : session.region, ...query };
  for (const [k, v] of Object.entries(all)) if (v !== undefined && v !== '' && v !== null) q.append(k, v);
  const text = q.toString();
  return path + (text ? (path.includes('?') ? '&' : '?') + text : '');
}

function setReachable(yes) {
  if (session.down === !yes) return;
  session.down = !yes;
  redraw();
}

const EXPIRED = /ACL token expired/;
let tokenCheck = null;

// Asks whether the token is still valid, because the status 403 does not distinguish that from a
// missing right. If it is not, this function sets session.rejection and stops watching for changes.
async function checkToken() {
  const { token, region } = session;
  const res = await fetch(buildUrl('/v1/acl/token/self'), { headers: tokenHeaders(), cache: 'no-store' });
  const text = await res.text();
  if (res.ok || token !== session.token || region !== session.region) return;
  if (EXPIRED.test(text)) clearCache('Your token has expired.');
  else if (res.status === 403) clearCache('Your token is not valid: it has expired, was deleted, or belongs to another region.');
}

// Returns the error for a failed request that was sent with `token`.
async function responseError(res, token) {
  const text = await res.text();
  if (!token || token !== session.token || (res.status !== 403 && !EXPIRED.test(text))) return new ApiError(res.status, text);
  if (!session.rejection) await (tokenCheck ||= checkToken().catch(() => {}).finally(() => (tokenCheck = null))); // The next error repeats a failed check.
  return session.rejection ? new ApiError(401, session.rejection) : new ApiError(res.status, text);
}

export async function send(method, path, body, options) {
  // A browser resolves these parts of an address, so the request would reach another object.
  const dots = path.split('?')[0].split('/').find((part) => part === '.' || part === '..');
  if (dots) throw new ApiError(400, `“${dots}” is not a valid name or part of a path. Choose another one.`);
  const headers = options?.headers || tokenHeaders();
  let res;
  try {
    res = await fetch(buildUrl(path), {
      method,
      headers,
      cache: 'no-store', // The browser would keep secrets on its disk, and return them without a token.
      body: body === undefined ? undefined : typeof body === 'string' ? body : JSON.stringify(body),
      ...options,
    });
  } catch (e) {
    if (e.name !== 'AbortError') setReachable(false);
    throw e.name === 'AbortError' ? e : new ApiError(0, 'The agent does not answer.');
  }
  setReachable(true);
  if (!res.ok) throw await responseError(res, headers['X-Nomad-Token']);
  return res;
}

const pendingCalls = new Map(); // the promise of the response for each request

// Sends a request that changes objects, and returns its response. The page then reads its data again.
// While an equal request waits, this function shares its response, so that another click repeats nothing.
export async function call(method, path, body, headers) {
  const { token } = session;
  const options = { headers: { ...tokenHeaders(), ...headers } };
  const key = JSON.stringify([method, buildUrl(path), body, options]);
  if (!pendingCalls.has(key)) pendingCalls.set(key, send(method, path, body, options).then((res) => res.text()).finally(() => pendingCalls.delete(key)));
  const text = await pendingCalls.get(key);
  invalidate('*');
  if (token && token !== session.token) throw new Error('A request of the previous login has succeeded. Its answer is not shown.');
  return text ? JSON.parse(text) : null;
}

export class VisitEnded extends Error {
  message = 'The command is canceled, because you left its page.';
}

// Returns the answer to a step of a command that changes nothing. With a body, the method is POST. If the visit
// ends meanwhile, this function throws, so that no later step runs in another view, region or login.
export function get(path, body) {
  const { visit } = session;
  return send(body ? 'POST' : 'GET', path, body).then((res) => res.json()).finally(() => {
    if (visit !== session.visit) throw new VisitEnded();
  });
}

// Works like get(), but returns `fallback` if the request fails. Use it only for choices that the user sees.
export const getOptional = (path, fallback) => get(path).catch((error) => (error instanceof VisitEnded ? Promise.reject(error) : fallback));

// Works like get(), but returns undefined if the object does not exist.
export const getIfExists = (path) => get(path).catch((error) => (error.status === 404 ? undefined : Promise.reject(error)));

// Opens a WebSocket for a command in a task, and sends `firstFrame` after the token. The token is a
// message, because a browser cannot set headers here, and addresses appear in logs.
export function openSocket(path, query, firstFrame) {
  const socket = new WebSocket(buildUrl(location.origin.replace(/^http/, 'ws') + path, { ...query, ws_handshake: true }));
  socket.onopen = () => [{ version: 1, auth_token: session.token }, firstFrame].forEach((frame) => socket.send(JSON.stringify(frame)));
  return socket;
}

// ---- cache of responses -------------------------------------------------------------------------

const entries = new Map(); // the last response for each path
const slots = new Map(); // the last entry with data for each slot
const UNUSED_ENTRY_MS = 30000; // A view that returns within this time shows the old data until the new response arrives.
const REREAD_MS = 60000; // Events can be missing: a token can list jobs whose events it cannot read.
const OVERDUE_MS = 15000; // A request to a machine that hangs does not fail.
const HEALTH_POLL_MS = 5000; // The event stream can be silent because its server hangs, or because the token lacks a right.
let drawCount = 0;

// Returns { data, error, more, receivedAt } for a path. Views call it while they draw. The page is drawn again
// when the response arrives, and the path is read again after each event of one of the topics.
// With the topic JobHealth, the path is also polled.
// Until a new path has data, this function returns the data of the previous path of the same slot.
// After an error, it returns the old data only if outageReason() marks them.
export function read(path, topics = [], slot = '') {
  let e = entries.get(path);
  if (!e) {
    e = { path, topics, data: undefined, error: null, stale: true, busy: false, index: 0, took: 0, at: 0, slot };
    entries.set(path, e);
  }
  e.round = drawCount;
  e.shownAt = Date.now();
  if ((topics.length || isTemporary(e.error)) && !document.hidden && e.shownAt - e.sentAt > REREAD_MS) e.stale = true;
  if (e.stale && !e.busy) e.request = refreshEntry(e);
  if (topics.includes('JobHealth')) startPollTimer(e, HEALTH_POLL_MS);
  if (e.data === undefined && !e.error && slot && slots.has(slot)) return { ...slots.get(slot), busy: true };
  return e;
}

// Returns the region of the page, or undefined if it is the agent's and the token cannot read that.
export const shownRegion = () => session.region || read('/v1/agent/self').data?.config?.Region;

// Works like read() for data without events: reads the path again `ms` milliseconds after each response.
export function poll(path, ms, topics, slot) {
  const e = read(path, topics, slot);
  startPollTimer(e, ms);
  return e;
}

function startPollTimer(e, ms) {
  if (!e.poll && !e.busy)
    e.poll = setTimeout(() => {
      e.poll = 0;
      scheduleRefresh(e);
    }, ms);
}

// Marks the entries that the last drawing did not use as stale, and limits their number and age.
export function finishDrawing() {
  drawCount++;
  const old = [...entries.values()].filter((e) => e.round < drawCount - 1);
  for (const e of old) {
    e.stale = true;
    if (entries.size > 40 || Date.now() - e.shownAt > UNUSED_ENTRY_MS) entries.delete(e.path);
  }
  const shownSlots = new Set([...entries.values()].filter(isShown).map((e) => e.slot));
  for (const slot of slots.keys()) if (!shownSlots.has(slot)) slots.delete(slot);
}

const isShown = (e) => e.round >= drawCount - 1;
const isTemporary = (error) => error?.status >= 500 || error?.status === 429;
// An error has no status if the answer is missing, truncated or not JSON.
const isOutdated = (e) => e.topics.length && e.data !== undefined && e.error
  && (!e.error.status || isTemporary(e.error));
const isOverdue = (e) => e.busy && e.data !== undefined && Date.now() - e.sentAt > OVERDUE_MS;

const LEADER_POLL_MS = 10000; // No event reports that the servers have lost their leader.

// Returns the reason why the data on the page can be out of date, or ''.
export function outageReason() {
  if (session.rejection) return '';
  const leader = poll('/v1/status/leader', LEADER_POLL_MS);
  if (session.down) return 'The agent does not answer.';
  if (leader.data === '' || leader.error?.status >= 500) return 'The agent reaches no leader of the servers.';
  const shown = [...entries.values()].filter(isShown);
  if (shown.some((e) => e.error?.status === 503 && e.path.startsWith('/v1/jobs/health'))) return 'The health of the jobs is unknown.';
  if (shown.some(isOverdue)) return 'A request gets no answer.';
  return shown.some(isOutdated) ? 'The agent answers with errors.' : '';
}

async function refreshEntry(e, query = '') {
  e.busy = true;
  e.stale = false;
  e.sentAt = Date.now();
  const began = performance.now();
  try {
    const res = await send('GET', e.path + query);
    e.index = Number(res.headers.get('X-Nomad-Index')) || 0;
    e.more = res.headers.get('X-Nomad-Nexttoken') || '';
    e.data = await res.json();
    e.receivedAt = Date.now();
    e.error = null;
    if (e.slot && entries.get(e.path) === e) slots.set(e.slot, e);
  } catch (error) {
    e.error = error;
    if (error.status && !isOutdated(e)) e.data = undefined;
    if (!error.status || (e.receivedAt && isTemporary(error))) setTimeout(() => scheduleRefresh(e), 2000);
  }
  e.took = performance.now() - began;
  e.at = performance.now();
  e.busy = false;
  redraw();
  if (e.stale) scheduleRefresh(e);
}

// Reads an entry again after a delay, which combines many changes and is longer for slow responses.
function scheduleRefresh(e) {
  e.stale = true;
  if (e.busy || e.timer || !isShown(e)) return;
  const pause = Math.max(250, Math.min(10000, e.took * 8)) - (performance.now() - e.at);
  e.timer = setTimeout(() => {
    e.timer = 0;
    if (e.stale && !e.busy && isShown(e) && !document.hidden) e.request = refreshEntry(e);
  }, Math.max(50, pause));
}

export function invalidate(topic) {
  for (const e of entries.values())
    if (topic === '*' || e.topics.includes(topic) || e.topics.includes('*')) scheduleRefresh(e);
}

function clearCache(rejection = '') {
  session.rejection = rejection;
  entries.clear();
  slots.clear();
  redraw();
  restartWatch();
}

// ---- watching for changes -----------------------------------------------------------------------

let watchController = null;

// Calls line() for each line of a streamed response.
export async function readLines(path, signal, line) {
  const res = await send('GET', path, undefined, { signal });
  const reader = res.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; ; ) {
    const { done, value } = await reader.read();
    if (done) return;
    const parts = (rest + value).split('\n');
    rest = parts.pop();
    parts.forEach(line);
  }
}

// The topic Node needs a right of its own. A token without it subscribes to the second list.
const TOPICS = [['Job', 'JobHealth', 'Allocation', 'Deployment', 'Evaluation', 'Service', 'Node'], ['Job', 'JobHealth', 'Allocation', 'Deployment', 'Evaluation', 'Service']];

async function readIndex(path, options) {
  const res = await send('GET', path, undefined, options);
  await res.arrayBuffer();
  return Number(res.headers.get('X-Nomad-Index')) || 0;
}

const LARGE_LIST = /^\/v1\/(allocations|nodes)\?/;
const VERIFY_DELAY_MS = 250; // The check must not delay the first paint.

// Reads an entry again that was requested before the event stream opened, because it can have changed in
// between. A large list is read again only if a request for one of its rows returns a newer index.
async function verifyEntry(e, signal) {
  await e.request;
  await sleep(VERIFY_DELAY_MS, signal);
  if (signal.aborted || !isShown(e)) return;
  const list = !e.error && LARGE_LIST.exec(e.path)?.[0];
  const index = list ? await readIndex(`${list}namespace=*&per_page=1`, { signal }).catch(() => 0) : 0;
  if (!signal.aborted && (!index || index > e.index)) scheduleRefresh(e);
}

// Subscribes to new events only. With an index from the past, the servers would first send their stored
// events, which can be megabytes.
async function watchEvents(signal, topics) {
  let isOpen = false;
  await readLines(`/v1/event/stream?namespace=*&${topics.map((t) => `topic=${t}`).join('&')}&index=${Number.MAX_SAFE_INTEGER}`, signal, (text) => {
    if (!isOpen) for (const e of entries.values()) if (e.topics.length) verifyEntry(e, signal);
    isOpen = true;
    if (text.length < 3) return; // a heartbeat
    // The purge of a job deletes its allocations, deployments and health without events about them.
    const topic = new Set(JSON.parse(text).Events?.flatMap((e) => (e.Payload?.Deleted ? topics : e.Topic)));
    topic.forEach(invalidate);
  });
}

// Waits for a change of the first entry on the page, and then reads all entries again.
async function watchWithBlockingQuery(signal) {
  const e = [...entries.values()].find((x) => isShown(x) && x.data !== undefined && !x.error?.status && x.topics.length);
  if (!e) return sleep(1000, signal);
  const mark = e.path.includes('?') ? '&' : '?';
  const index = await readIndex(`${e.path}${mark}index=${e.index || 1}&wait=60s`, { signal });
  if (index <= (e.index || 1)) return sleep(1000, signal);
  e.index = index;
  invalidate('*');
  return sleep(1000, signal);
}

// Waits for a time, or until the signal is aborted.
export const sleep = (ms, signal) =>
  new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal.addEventListener('abort', wake);
  });

async function watchChanges(signal) {
  let level = 0;
  for (let wait = 500; !signal.aborted; ) {
    const began = performance.now();
    let failed = false;
    try {
      await (TOPICS[level] ? watchEvents(signal, TOPICS[level]) : watchWithBlockingQuery(signal));
    } catch (error) {
      if (TOPICS[level] && (error.status === 403 || error.status === 400)) {
        level++;
        continue;
      }
      failed = true;
    }
    if (signal.aborted) return;
    wait = performance.now() - began > 5000 ? 500 : Math.min(5000, wait * 2);
    if (!TOPICS[level] && !failed) wait = 500;
    await sleep(wait, signal);
    if ((TOPICS[level] || failed) && !signal.aborted) invalidate('*'); // Events may have been missed.
  }
}

function restartWatch() {
  watchController?.abort();
  watchController = null;
  if (document.hidden || session.rejection) return;
  watchController = new AbortController();
  watchChanges(watchController.signal);
}

export function startWatch() {
  for (const type of ['storage', 'pageshow']) addEventListener(type, checkLogout);
  checkLogout();
  if (!session.token) tabChannel.postMessage({ wanted: true });
  document.addEventListener('visibilitychange', () => {
    restartWatch();
    if (!document.hidden) invalidate('*');
  });
  restartWatch();
}
