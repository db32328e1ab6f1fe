/** Renders each view from the agent's documents. */
import { Chart } from '/page/chart.js';
import { bytes, rate } from '/page/format.js';
import { drawHosts } from '/page/hosts.js';
import { drawOverview, vmFailover, vmState } from '/page/overview.js';
import { drawFlags, drawPlans } from '/page/steering.js';
import { html, table } from '/page/table.js';

const ENDED = new Set(['completed', 'failed', 'cancelled', 'outcomeUnknown']);

/** The same names as the command line prints: see `PHASE_LABELS` in src/cli/migration-display.ts. */
const PHASE_LABELS = {
  preflight: 'preparing',
  precopy: 'precopy',
  stopAndCopy: 'final copy',
  committing: 'switchover',
  postcopy: 'postcopy',
  verifying: 'verifying',
  completed: 'done',
  failed: 'failed',
  cancelled: 'cancelled',
  outcomeUnknown: 'outcome unknown',
};

export const VIEWS = {
  overview: { title: 'Overview', draw: drawOverview },
  moves: { title: 'Migrations', draw: drawMoves },
  vms: { title: 'VMs', draw: drawVms },
  hosts: { title: 'Hosts and links', draw: drawHosts },
  group: { title: 'Cluster', draw: drawGroup },
  plans: { title: 'Plans', draw: drawPlans, isAsked: true },
  flags: { title: 'Flags', draw: drawFlags, isAsked: true },
  history: { title: 'Last hour', draw: drawHistory, isAsked: true },
  why: { title: 'Placement', draw: drawWhy, isAsked: true },
};

function drawMoves(moves, { button }) {
  const cancel = ({ migrationId: id, vm }) =>
    button('cancel', 'Cancel', { type: 'cancel', id }, `Cancel the migration of ${vm}?`);
  const cutover = ({ migrationId: id, vm, hold, side }) =>
    hold?.isHolding && side === 'source'
      ? button('move', 'Cut over', { type: 'cutover', id }, `Cut ${vm} over now?`)
      : '';
  const isEnded = ({ phase }) => ENDED.has(phase);
  const ordered = [...moves.filter((move) => !isEnded(move)), ...moves.filter(isEnded)];
  const phase = (move) => {
    if (move.hold?.isHolding) return 'holding';
    const kind = { completed: 'good', failed: 'bad', outcomeUnknown: 'bad' }[move.phase] ?? '';
    return html`<span class=${kind}>${PHASE_LABELS[move.phase]}</span>${move.phase === 'precopy' && move.round > 0 ? `, round ${move.round}` : ''}`;
  };
  const bar = ({ share }) =>
    html`<progress max="1" value=${share} aria-label="memory copied"></progress>`;
  const story = (move) => html`${move.sentence}${isEnded(move) ? '' : bar(move)}`;
  const ifRunning = (fill) => (move) => (isEnded(move) ? '' : fill(move));
  const ifMeasured = (bytesPerSec) => (bytesPerSec > 0 ? rate(bytesPerSec) : '-');
  return table(
    ordered,
    [
      ['VM', ({ vm }) => html`<b>${vm}</b>`],
      ['Hosts', ({ from, to }) => `${from} → ${to}`, 'way'],
      ['Step', phase],
      ['Progress', story, 'sentence'],
      ['Guest writes#', ifRunning((move) => ifMeasured(move.dirtyBytesPerSec))],
      ['Throughput#', ifRunning((move) => ifMeasured(move.goodputBytesPerSec))],
      ['Left#', ifRunning((move) => bytes(move.remainingBytes))],
      ['', ifRunning((move) => html`${cutover(move)} ${cancel(move)}`)],
    ],
    'No migrations from or to this host since its agent started.',
  );
}

function drawVms(vms, { local }) {
  const gaps = new Map(local.map(({ vm, longestGapMs }) => [vm, longestGapMs]));
  const gap = ({ name }) =>
    typeof gaps.get(name) === 'number' ? `${gaps.get(name).toFixed(0)} ms` : '-';
  const why = ({ name: vm, state }) =>
    !['stopped', 'off', 'unreachable'].includes(state) &&
    html`<a href=${`/why?${new URLSearchParams({ vm })}`}>Where may it run?</a>`;
  return table(
    vms,
    [
      ['VM', ({ name }) => html`<b>${name}</b>`],
      ['Owner', ({ host }) => host ?? '-'],
      ['State', vmState],
      ['Kind', ({ kind }) => kind ?? '-'],
      ['Failover', vmFailover],
      ['Autostart', ({ autostart }) => (autostart ? 'yes' : '-')],
      ['Epoch#', ({ epoch }) => epoch ?? '-'],
      ['Memory#', ({ memoryBytes }) => bytes(memoryBytes)],
      ['Longest pause#', gap],
      ['', why],
    ],
    'The cluster has no VMs.',
  );
}

function drawGroup([group]) {
  if (group === undefined) return '';
  const { leader, problem, voters, term, commitIndex, appliedIndex, health } = group;
  const { warnings } = health;
  const facts = [
    ['Leader', leader ?? html`<span class="bad">${problem ?? 'none'}</span>`],
    ['Voters', voters.join(', ')],
    ...consensusFacts(group.consensus),
    ['Term', term],
    ['Log', `${commitIndex} entries, ${commitIndex - appliedIndex} of them not yet applied here`],
    ['Warnings', warnings.length === 0 ? 'none' : warnings.join('; ')],
  ];
  return table(
    facts,
    [
      ['', ([name]) => name],
      ['', ([, value]) => value],
    ],
    '',
  );
}

function consensusFacts({ engine, era, why, reputes }) {
  const repute = ({ host, suspectedOf, convictedOf, isQuarantined }) => {
    const text = `${host}: ${convictedOf ?? suspectedOf}${isQuarantined ? '; in quarantine' : ''}`;
    if (convictedOf === null) return ['Suspected, no proof', text];
    return ['Convicted', html`<span class="bad">${text}</span>`];
  };
  return [['Consensus', `${engine}, era ${era}: ${why}`], ...reputes.map(repute)];
}

function drawHistory({ at, sentBytesPerSec, receivedBytesPerSec, dirtyBytesPerSec, moves }) {
  if (at.length < 2) return html`<p class="quiet">The charts appear after a few seconds.</p>`;
  const rates = [at, sentBytesPerSec, receivedBytesPerSec, dirtyBytesPerSec];
  const names = ['sent', 'received', 'written by outgoing VMs'];
  return html`<h2>Traffic to and from other hosts</h2>
    <${Chart} key="rates" columns=${rates} names=${names} format=${rate} />
    <h2>Concurrent migrations</h2>
    <${Chart} key="moves" columns=${[at, moves]} names=${['migrations']} format=${String} />`;
}

function drawWhy(verdicts, { button, node, vm }) {
  // Only the host that runs a VM can start its migration.
  const isHere = verdicts.some(({ host, isThere }) => isThere && host === node);
  const move = ({ host: to, isThere, refusals }) => {
    if (!isHere || isThere || refusals.length > 0) return '';
    return button('move', 'Migrate here', { type: 'move', vm, to }, `Migrate ${vm} to ${to}?`);
  };
  const word = ({ isThere, refusals }) => {
    if (isThere) return html`<span class="good">runs here</span>`;
    if (refusals.length === 0) return html`<span class="good">may run here</span>`;
    return refusals.map(
      ({ rule, reason }) => html`<div><span class="bad">${rule}</span>: ${reason}</div>`,
    );
  };
  return table(
    verdicts,
    [
      ['Host', ({ host }) => html`<b>${host}</b>`],
      ['Verdict', word, 'sentence'],
      [
        'Memory use with this VM#',
        ({ loadShare }) => (loadShare > 1 ? 'over 100 %' : `${Math.round(100 * loadShare)} %`),
      ],
      ['', move],
    ],
    'Choose a VM on the VMs tab.',
  );
}
