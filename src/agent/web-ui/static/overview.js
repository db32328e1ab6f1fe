/** Renders the first view: the state of the whole cluster at a glance. */
import { bytes } from '/page/format.js';
import { html, table } from '/page/table.js';

const ROWS_MAX = 12;
const STATE_NAMES = { fenced: 'frozen for switchover', outcomeUnknown: 'frozen, outcome unknown' };
const STATE_KINDS = {
  running: 'good',
  stopped: 'quiet',
  off: 'quiet',
  unreachable: 'bad',
  outcomeUnknown: 'bad',
};

export function vmFailover({ survival }) {
  if (survival === undefined) return '-';
  const { summary, wouldSurvive, obstacle, risk, countdownMs } = survival;
  const isBad = (obstacle ?? risk ?? countdownMs) !== null;
  const kind = isBad ? 'bad' : wouldSurvive ? 'good' : 'quiet';
  return html`<span class=${kind} title=${obstacle ?? risk ?? ''}>${summary}</span>`;
}

export function vmState({ state, movingTo, isUnconfirmed, waitsFor, problems }) {
  if (waitsFor) return html`<span class="bad" title=${waitsFor}>should run</span>`;
  if (state === 'migrating') return `migrating to ${movingTo}`;
  const name = state === 'unreachable' ? 'host unreachable' : (STATE_NAMES[state] ?? state);
  if (problems)
    return html`<span class="bad" title=${problems.map(({ text }) => text).join('\n')}>${name}, needs attention</span>`;
  return html`<span class=${STATE_KINDS[state] ?? ''}>${name}</span>${isUnconfirmed ? ', unconfirmed' : ''}`;
}

export function drawOverview([group], { hosts, vms, moves }) {
  if (group === undefined) return '';
  const { health } = group;
  const migrating = vms.filter(({ state }) => state === 'migrating');
  const notes = [
    ...health.problems.map((text) => html`<li class="problem">${text}</li>`),
    ...health.warnings.map((text) => html`<li class="warning">${text}</li>`),
  ];
  return html`<div class="tiles">
      ${quorumTile(group, hosts)}${hostsTile(hosts)}${vmsTile(vms)}
      ${tile('/moves', 'Migrations', migrating.length, 'running in the cluster')}
    </div>
    ${notes.length > 0 && html`<h2>Needs attention</h2><ul class="notes">${notes}</ul>`}
    ${migrating.length > 0 && html`<h2>Running migrations</h2>${drawMigrations(migrating, moves)}`}
    <h2>Hosts</h2>
    ${drawHosts(hosts, group)}
    <h2>VMs</h2>
    ${drawVms(vms)}`;
}

function tile(link, title, figure, detail, kind = '') {
  return html`<a class="tile" href=${link}>
    <span class="quiet">${title}</span><b class=${kind}>${figure}</b><span>${detail}</span>
  </a>`;
}

const isUp = ({ health, link }) => health === 'alive' && link?.connected !== false;

function quorumTile({ leader, voters }, hosts) {
  const up = hosts.filter((each) => voters.includes(each.host) && isUp(each)).length;
  const count = `${up} of ${voters.length} voters`;
  if (leader === null) return tile('/group', 'Quorum', 'lost', count, 'bad');
  return tile('/group', 'Quorum', 'yes', `${count}, led by ${leader}`, 'good');
}

function hostsTile(hosts) {
  const down = hosts.filter((host) => !isUp(host) && !host.isDrained).length;
  const drained = hosts.filter(({ isDrained }) => isDrained).length;
  const detail = counted({ unreachable: down, drained }) || 'all are up';
  const figure = `${hosts.filter(isUp).length} of ${hosts.length}`;
  return tile('/hosts', 'Hosts up', figure, detail, down > 0 ? 'bad' : '');
}

function vmsTile(vms) {
  const count = (...states) => vms.filter(({ state }) => states.includes(state)).length;
  const unreachable = count('unreachable');
  const others = {
    unreachable,
    paused: count('paused'),
    off: count('off'),
    stopped: count('stopped'),
  };
  const figure = `${count('running', 'migrating')} of ${vms.length}`;
  return tile(
    '/vms',
    'VMs running',
    figure,
    counted(others) || 'none is stopped',
    unreachable > 0 || vms.some(({ problems }) => problems) ? 'bad' : '',
  );
}

function counted(counts) {
  return Object.entries(counts)
    .flatMap(([what, count]) => (count > 0 ? `${count} ${what}` : []))
    .join(', ');
}

function drawMigrations(vms, moves) {
  // Only the two hosts of a migration know its progress.
  const progress = ({ name, host }) => {
    const move = moves.find(({ vm }) => vm === name);
    if (move === undefined) return html`<span class="quiet">${host} shows the progress</span>`;
    return html`${move.sentence}<progress max="1" value=${move.share} aria-label="memory copied"></progress>`;
  };
  const columns = [
    ['VM', ({ name }) => html`<b>${name}</b>`],
    ['Hosts', ({ host, movingTo }) => `${host} → ${movingTo}`, 'way'],
    ['Progress', progress, 'sentence'],
  ];
  return firstRows(vms, columns, '/vms?filter=migrating', '');
}

function drawHosts(hosts, { leader }) {
  const state = (host) => {
    if (host.isDrained) return isUp(host) ? 'drained' : 'drained, off';
    return isUp(host)
      ? html`<span class="good">${host.isOlder ? 'up, not upgraded' : 'up'}</span>`
      : html`<span class="bad">unreachable</span>`;
  };
  const role = ({ host, vote, isWitness }) => {
    if (isWitness && vote === 'yes') return host === leader ? 'witness, leader' : 'witness';
    return host === leader ? 'leader' : { yes: 'voter', joining: 'joining', no: 'no vote' }[vote];
  };
  const memory = (host) => {
    if (host.record === null || !isUp(host)) return '-';
    const { roomBytes, memoryBytes } = host.record;
    return html`${bytes(roomBytes)} free of ${bytes(memoryBytes)}
      <progress max=${memoryBytes} value=${memoryBytes - roomBytes} aria-label="memory in use"></progress>`;
  };
  const columns = [
    ['Host', ({ host }) => html`<b>${host}</b>`],
    ['State', state],
    ['Role', role],
    ['Memory', memory],
    ['VMs#', ({ vms }) => vms],
  ];
  return firstRows(
    hosts.toSorted((a, b) => isUp(a) - isUp(b)),
    columns,
    '/hosts',
    'No hosts.',
  );
}

function drawVms(vms) {
  const rank = ({ state }) => ({ bad: 0, good: 2, quiet: 3 })[STATE_KINDS[state]] ?? 1;
  const columns = [
    ['VM', ({ name }) => html`<b>${name}</b>`],
    ['State', vmState],
    ['Host', ({ host }) => host ?? '-'],
    ['Failover', vmFailover],
    ['Memory#', ({ memoryBytes }) => bytes(memoryBytes)],
  ];
  const sorted = vms.toSorted((a, b) => rank(a) - rank(b));
  return firstRows(sorted, columns, '/vms', 'The cluster has no VMs.');
}

function firstRows(rows, columns, link, empty) {
  const more = rows.length > ROWS_MAX && html`<p><a href=${link}>All ${rows.length}</a></p>`;
  return html`${table(rows.slice(0, ROWS_MAX), columns, empty)}${more}`;
}
