/** Renders the table of the cluster's hosts and the table of this host's links. */
import { bytes } from '/page/format.js';
import { html, table } from '/page/table.js';

export function drawHosts(hosts, { node }) {
  const links = hosts.flatMap(({ host, link }) => (link === null ? [] : { host, ...link }));
  return html`${drawMembers(hosts.filter(({ vote }) => vote !== null))}
    <h2>Links of ${node}</h2>
    ${drawLinks(links)}`;
}

/** Unhealthy hosts are listed first, because a large cluster fills several screens. */
function drawMembers(members) {
  const isHealthy = ({ health, record }) => health === 'alive' && !record?.isStale;
  const health = (member) => {
    const words = [
      member.health,
      member.isDrained && 'drained',
      member.isWitness && 'witness',
      member.isOlder && 'not upgraded',
      member.record?.isStale && 'record stale',
    ];
    return html`<span class=${isHealthy(member) ? 'good' : 'bad'}>${words.filter(Boolean).join(', ')}</span>`;
  };
  const recorded = (fill) => (member) => (member.record === null ? '-' : fill(member.record));
  const room = ({ roomBytes, memoryBytes }) => `${bytes(roomBytes)} of ${bytes(memoryBytes)}`;
  const labels = (record) => Object.entries(record.labels).map((pair) => pair.join('='));
  return table(
    members.toSorted((a, b) => isHealthy(a) - isHealthy(b)),
    [
      ['Host', ({ host }) => html`<b>${host}</b>`],
      ['Health', health],
      ['Votes', ({ vote }) => vote],
      ['Address', ({ address }) => address ?? '-'],
      ['VMs#', ({ vms }) => vms],
      ['Free memory#', recorded(room)],
      ['Load#', recorded(({ load, processors }) => `${load.toFixed(1)} of ${processors}`)],
      ['dwcp', recorded(({ versions }) => versions.dwcp ?? '-')],
      ['Labels', recorded((record) => labels(record).join(', ') || '-')],
    ],
    'No hosts.',
  );
}

function drawLinks(links) {
  const health = ({ connected, problem }) => {
    if (problem !== null) {
      const { code, message, hint } = problem;
      return html`<span class="bad">${code}</span>: ${message}${hint === null ? '' : `. ${hint}`}`;
    }
    return connected
      ? html`<span class="good">connected</span>`
      : html`<span class="bad">down</span>`;
  };
  const carrier = ({ transport, streams }) =>
    transport ? `${transport}, ${streams} streams` : '-';
  return table(
    links,
    [
      ['Host', ({ host }) => html`<b>${host}</b>`],
      ['Link', health, 'sentence'],
      ['Mode', ({ mode, modePolicy }) => `${mode}${modePolicy === 'auto' ? '' : ' (pinned)'}`],
      ['Encryption', ({ encryption }) => encryption ?? '-'],
      ['Transport', carrier],
      ['Sent#', ({ wireBytesSent }) => bytes(wireBytesSent)],
      ['Received#', ({ wireBytesReceived }) => bytes(wireBytesReceived)],
    ],
    'No links.',
  );
}
