// SPDX-License-Identifier: Apache-2.0
// Draws the dependencies of a job's groups as a graph. Each box is below the boxes that it waits for.
// An edge that spans several rows gets a slot in each row between, so that it crosses no box.
import { h } from '../view.js';
import { link, paths, statusMark } from '../components.js';

// Sizes in pixels.
const BOX_WIDTH = 160;
const BOX_HEIGHT = 52;
const SLOT_WIDTH = 8;
const COLUMN_GAP = 16;
const ROW_GAP = 48;

const TONES = { released: 'good', met: 'good', failed: 'bad', waiting: 'wait', queued: 'wait', scheduled: 'wait' };
const orderTone = (status) => TONES[status] || 'off';
export const orderMark = (status) => statusMark([orderTone(status), status]);

// Returns the boxes for the groups of a job, and for the other jobs that they depend on.
function collectBoxes(job, groups) {
  const boxes = new Map(groups.map((group) => [JSON.stringify(['', group.Name]), { name: group.Name, status: group.State, edges: [] }]));
  for (const group of groups) {
    for (const dependency of group.Dependencies || []) {
      const otherJob = dependency.Job === job.ID ? '' : dependency.Job || '';
      const key = JSON.stringify([otherJob, dependency.Group || '']);
      if (!boxes.has(key)) boxes.set(key, { name: [otherJob, dependency.Group].filter(Boolean).join(' / '), otherJob, edges: [] });
      boxes.get(JSON.stringify(['', group.Name])).edges.push({ dependency, route: [boxes.get(key)] });
    }
  }
  return [...boxes.values()];
}

function boxDepth(box) {
  if (box.depth === undefined) {
    box.depth = 0; // The servers reject cycles; this value would end one.
    box.depth = Math.max(0, ...box.edges.map((edge) => boxDepth(edge.route[0]) + 1));
  }
  return box.depth;
}

// Sets `x`, the center of each box and slot, and returns the size of the graph. Sorting a row by the
// positions in the row above avoids most crossings.
function layOut(boxes) {
  const rows = [];
  for (const box of boxes) (rows[boxDepth(box)] ||= []).push(Object.assign(box, { width: BOX_WIDTH }));
  for (const box of boxes) {
    for (const { route } of box.edges) {
      for (let depth = route[0].depth + 1; depth < box.depth; depth++) {
        route.push({ depth, width: SLOT_WIDTH, above: [route.at(-1)] });
        rows[depth].push(route.at(-1));
      }
    }
    box.above = box.edges.map(({ route }) => route.at(-1));
  }
  const rowWidth = (row) => row.reduce((sum, item) => sum + item.width + COLUMN_GAP, -COLUMN_GAP);
  const width = Math.max(...rows.map(rowWidth));
  const meanAbove = (item) => item.above.reduce((sum, other) => sum + other.x, 0) / (item.above.length || 1);
  for (const row of rows) {
    let left = (width - rowWidth(row)) / 2;
    for (const item of row.sort((a, b) => meanAbove(a) - meanAbove(b))) {
      item.x = left + item.width / 2;
      left += item.width + COLUMN_GAP;
    }
  }
  return { width, height: rows.length * (BOX_HEIGHT + ROW_GAP) - ROW_GAP };
}

const boxTop = (item) => item.depth * (BOX_HEIGHT + ROW_GAP);

// Returns the arrows that end at a box, side by side in the order of their origins.
const renderEdges = (box) => [...box.edges].sort((a, b) => a.route.at(-1).x - b.route.at(-1).x).map(({ route, dependency }, i) => {
  const endX = box.x + BOX_WIDTH * ((i + 1) / (box.edges.length + 1) - 0.5);
  const curves = [...route.slice(1), { x: endX, depth: box.depth }].map((to, k) => {
    const middle = boxTop(to) - ROW_GAP / 2;
    return `C${route[k].x},${middle} ${to.x},${middle} ${to.x},${boxTop(to) - 6} v${k === route.length - 1 ? 5 : BOX_HEIGHT + 6}`;
  });
  return h('path', { class: orderTone(dependency.State), d: `M${route[0].x},${boxTop(route[0]) + BOX_HEIGHT} ${curves.join(' ')} m-4,-6 l4,6 l4,-6` },
    h('title', {}, `${box.name} needs ${route[0].name} ${dependency.Condition}: ${dependency.State}`));
});

// Returns the graph for the groups of /v1/job/ID/order, or null if none has a dependency.
export function dependencyGraph(job, groups) {
  const boxes = collectBoxes(job, groups);
  if (!boxes.some((box) => box.edges.length)) return null;
  const { width, height } = layOut(boxes);
  const px = (size) => `${size}px`;
  return h('div', { class: 'scroll', role: 'group', tabindex: '0', 'aria-label': 'Dependency graph' },
    h('div', { class: 'graph', style: { width: px(width), height: px(height) } },
      h('svg', { width, height, 'aria-hidden': 'true' }, boxes.map(renderEdges)),
      boxes.map((box) => h('div', { title: box.name, style: { left: px(box.x - BOX_WIDTH / 2), top: px(boxTop(box)), width: px(BOX_WIDTH), height: px(BOX_HEIGHT) } },
        h('b', {}, box.otherJob ? link(paths.job(box.otherJob, job.Namespace), box.name) : box.name),
        box.status ? orderMark(box.status) : h('span', { class: 'soft' }, 'other job')))));
}
