/** Renders the table of the cluster's hosts and the table of this host's links. */
import { bytes } from '/page/format.js';
import { badge, filterBox, html, table } from '/page/table.js';

const keyOf = ({ host }) => host;

/** Hosts that are down come first, because a large cluster fills several screens. */
export function members({ list }) {
  const hosts = list('hosts').filter(({ vote }) => vote !== null);
  return hosts.sort((a, b) => a.isUp - b.isUp || a.host.localeCompare(b.host));
}

export function drawHosts(page) {
  const filter = page.query.get('filter');
  const links = page
    .list('hosts')
    .flatMap(({ host, link }) => (link === null ? [] : { host, ...link }));
  const labels = ({ record }) => Object.entries(record?.labels ?? {}).map((pair) => pair.join('='));
  const details = [
    [
      'Load',
      ({ isUp, record }) =>
        isUp && record ? `${record.load.toFixed(1)} of ${record.processors}` : null,
      'number',
    ],
    ['Address', ({ address }) => address],
    ['dwcp', ({ record }) => record?.versions.dwcp],
    ['Labels', (host) => labels(host).join(', ') || null],
  ];
  return html`<div class="bar"><h1>Hosts</h1>${filterBox(page)}</div>
    ${hostTable(members(page), page.group, details, filter)}
    <h2>Links of ${page.group.node}</h2>
    ${linkTable(links, filter)}`;
}

export function hostTable(hosts, { leader }, details = [], filter = null) {
  const role = ({ host, vote, isWitness }) => {
    if (isWitness && vote === 'yes') return host === leader ? 'witness, leader' : 'witness';
    return host === leader ? 'leader' : { yes: 'voter', joining: 'joining', no: 'no vote' }[vote];
  };
  return table('Hosts', hosts, {
    columns: [
      ['Host', keyOf, 'name'],
      ['State', hostState],
      ['Role', role],
      ['Memory', memory, 'sentence'],
      ['VMs', ({ vms }) => vms, 'number'],
      ...details,
    ],
    keyOf,
    empty: 'No hosts.',
    filter,
  });
}

function hostState({ isUp, health, isDrained, isOlder, record }) {
  if (!isUp) return isDrained ? badge('drained, off') : badge('unreachable', 'bad');
  const remarks = [
    isDrained && 'drained',
    record?.shutdown && 'shutting down',
    health !== 'alive' && health,
    record?.isStale && 'record stale',
    isOlder && 'not upgraded',
  ].filter(Boolean);
  return badge(['up', ...remarks].join(', '), remarks.length === 0 ? 'good' : 'warning');
}

function memory({ isUp, record }) {
  if (!isUp || record === null) return null;
  const { roomBytes, memoryBytes } = record;
  return html`${bytes(roomBytes)} free of ${bytes(memoryBytes)}<progress
    max=${memoryBytes} value=${memoryBytes - roomBytes} aria-label="memory in use"></progress>`;
}

function linkTable(links, filter) {
  const health = ({ connected, problem }) => {
    const state = connected
      ? badge('connected', problem ? 'warning' : 'good')
      : badge('down', 'bad');
    return problem === null ? state : html`${state} ${problem.message}. ${problem.hint}`;
  };
  return table('Links', links, {
    columns: [
      ['Host', keyOf, 'name'],
      ['Link', health, 'sentence'],
      ['Mode', ({ mode, modePolicy }) => `${mode}${modePolicy === 'auto' ? '' : ' (pinned)'}`],
      ['Encryption', ({ encryption }) => encryption],
      ['Transport', ({ transport, streams }) => transport && `${transport}, ${streams} streams`],
      ['Sent', ({ wireBytesSent }) => bytes(wireBytesSent), 'number'],
      ['Received', ({ wireBytesReceived }) => bytes(wireBytesReceived), 'number'],
    ],
    keyOf,
    empty: 'No links.',
    filter,
  });
}
