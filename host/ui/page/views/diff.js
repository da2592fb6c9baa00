// SPDX-License-Identifier: Apache-2.0
// Shows the differences between two versions of a job.
import { h } from '../view.js';

const SIGN = { Added: '+', Deleted: '−', Edited: '~' };
const LINES_MAX = 400;

function addField(f, depth, out) {
  if (f.Type === 'None') return;
  const value = f.Type === 'Edited'
    ? [h('del', {}, JSON.stringify(f.Old)), ' → ', h('ins', {}, JSON.stringify(f.New))]
    : f.Type === 'Deleted' ? h('del', {}, JSON.stringify(f.Old)) : h('ins', {}, JSON.stringify(f.New));
  const notes = (f.Annotations || []).join(', ');
  out.push([f.Type, depth, [`${f.Name}: `, value, notes ? h('small', {}, ` ${notes}`) : null]]);
}

function addObject(o, kind, depth, out) {
  if (o.Type === 'None') return;
  const updates = Object.entries(o.Updates || {}).map(([k, n]) => `${n} ${k}`).join(', ');
  const notes = [updates, ...(o.Annotations || [])].filter(Boolean).join(', ');
  out.push([o.Type, depth, [h('b', {}, `${kind}${o.Name || ''}`), notes ? h('small', {}, ` ${notes}`) : null]]);
  addChildren(o, depth + 1, out);
}

function addChildren(o, depth, out) {
  (o.Fields || []).forEach((f) => addField(f, depth, out));
  (o.Objects || []).forEach((x) => addObject(x, '', depth, out));
  (o.TaskGroups || []).forEach((x) => addObject(x, 'group ', depth, out));
  (o.Tasks || []).forEach((x) => addObject(x, 'task ', depth, out));
}

export function diffView(d) {
  const out = [];
  if (d) addChildren(d, 0, out);
  if (!out.length) return h('p', { class: 'soft' }, 'There are no differences.');
  return h('div', { class: 'diff', tabindex: '0', role: 'group', 'aria-label': 'Differences' },
    out.slice(0, LINES_MAX).map(([type, depth, text], i) =>
      h('div', { key: i, class: type.toLowerCase(), style: { 'padding-left': `${depth * 1.25 + 1.5}rem` } },
        h('i', { 'aria-label': type }, SIGN[type] || ' '), text)),
    out.length > LINES_MAX ? h('div', {}, `… and ${out.length - LINES_MAX} lines more`) : null);
}
