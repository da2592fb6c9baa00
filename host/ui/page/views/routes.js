// SPDX-License-Identifier: Apache-2.0
// The public addresses of the ingress.
import { h } from '../view.js';
import { read } from '../api.js';
import { externalLink, jobLink, statusMark } from '../components.js';

export const readRoutes = (namespace, job = '') => read(`/v1/ingress/routes?${new URLSearchParams({ namespace, job })}`, ['Service', 'Job', 'JobHealth']);

// Returns the address of a route, with the reason if it does not work. A wildcard is not a link.
export function routeItem(route, withJob) {
  const address = route.URL || `TCP port ${route.TCPPort}`;
  const isReady = route.Status === 'ready';
  return h('li', {}, statusMark([isReady ? 'good' : 'bad', address.includes('*') ? address : externalLink(address, address)]),
    h('small', {}, isReady ? null : `${route.Status} `, withJob ? jobLink(route.JobID, route.Namespace) : null));
}
