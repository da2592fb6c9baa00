// SPDX-License-Identifier: Apache-2.0
// Charts of CPU and memory over time. Agents store no history, so a chart consists of the samples
// that this tab has received. Periods without samples stay empty.
import { h, redraw } from './view.js';
import * as format from './format.js';
import { gauge } from './components.js';

const SPAN_MIN_MS = 60000;
const SPAN_MAX_MS = 900000;
const GAP_MS = 10000; // Samples that are further apart are not connected.
const SERIES_MAX = 100;
const WIDTH = 600; // of the coordinates; the picture is stretched to its box
const HEIGHT = 100;

const seriesByKey = new Map(); // { samples: [{ at, value, afterGap }], interrupted, pointer }, the most recently drawn last

// Returns the series for a key, after adding the value if it is from a new response.
function recordSample(key, res, value) {
  const series = seriesByKey.get(key) || { samples: [], pointer: null };
  seriesByKey.delete(key);
  seriesByKey.set(key, series);
  if (seriesByKey.size > SERIES_MAX) seriesByKey.delete(seriesByKey.keys().next().value);
  const last = series.samples.at(-1);
  if (value === undefined || res.error) {
    series.interrupted = true;
  } else if (last?.at !== res.receivedAt) {
    const afterGap = series.interrupted || res.receivedAt - last?.at >= GAP_MS;
    series.samples = [...series.samples.filter((sample) => sample.at > res.receivedAt - SPAN_MAX_MS), { at: res.receivedAt, value, afterGap }];
    series.interrupted = false;
  }
  return series;
}

// Splits samples into runs without gaps.
function splitAtGaps(samples) {
  const runs = [];
  samples.forEach((sample, i) => (i && !sample.afterGap ? runs.at(-1).push(sample) : runs.push([sample])));
  return runs;
}

const clockTime = (ms) => format.clockTime(new Date(ms));

function plot(name, series, limit, formatValue) {
  const { samples } = series;
  const end = samples.at(-1).at;
  const span = Math.max(SPAN_MIN_MS, end - samples[0].at);
  const peak = Math.max(...samples.map((sample) => sample.value));
  const ceiling = (peak <= limit ? Math.min(limit, peak * 1.25) : peak * 1.25) || limit || 1;
  const toX = (sample) => (WIDTH * (1 - (end - sample.at) / span)).toFixed(1);
  const toY = (value) => (HEIGHT * (1 - value / ceiling)).toFixed(1);
  const toPoints = (run) => run.map((sample) => `${toX(sample)},${toY(sample.value)}`).join(' ');
  const runs = splitAtGaps(samples);
  const distance = (sample) => Math.abs(toX(sample) - series.pointer);
  const chosen = series.pointer === null ? null : samples.reduce((a, b) => (distance(b) < distance(a) ? b : a));
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    series.pointer = (WIDTH * (event.clientX - box.left)) / box.width;
    redraw();
  };
  return [
    h('small', { class: 'scale' }, formatValue(ceiling)),
    h('svg', {
      viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', onpointermove, onpointerleave: () => ((series.pointer = null), redraw()),
      'aria-label': `${name} since ${clockTime(samples[0].at)}: ${format.plural(samples.length, 'sample')}, peak ${formatValue(peak)}`,
    },
    h('path', { class: 'area', d: runs.map((run) => `M${toX(run[0])},${HEIGHT} ${toPoints(run)} V${HEIGHT}Z`).join('') }),
    h('path', { class: 'line', d: runs.map((run) => `M${toPoints(run)} h0`).join('') }),
    limit && limit < ceiling ? h('path', { class: 'limit', d: `M0,${toY(limit)} H${WIDTH}` }) : null,
    chosen ? h('path', { class: 'limit', d: `M${toX(chosen)},0 V${HEIGHT}` }) : null),
    h('div', { class: 'axis' }, h('span', {}, clockTime(end - span)),
      h('span', {}, chosen ? `${formatValue(chosen.value)} at ${clockTime(chosen.at)}` : `peak ${formatValue(peak)}`), h('span', {}, clockTime(end))),
  ];
}

// Returns the current use of a resource with its chart. `res` is the polled response that contains
// `value`; `value` is undefined while it is unknown.
export function usageChart({ name, key, res, value, limit, formatValue }) {
  const series = recordSample(`${key} ${name}`, res, value);
  const isKnown = value !== undefined && !res.error;
  return h('figure', { class: 'chart' },
    h('figcaption', {}, h('span', { class: 'soft' }, name), gauge(isKnown ? value : 0, limit, `${isKnown ? formatValue(value) : '–'} of ${formatValue(limit)}`)),
    series.samples.length ? plot(name, series, limit, formatValue) : h('p', { class: 'soft' }, res.error ? res.error.message : 'No sample has arrived yet.'));
}
