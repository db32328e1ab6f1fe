/** Renders the list of VMs, and the hosts that one of them may migrate to. */
import { bytes } from '/page/format.js';
import { badge, filterBox, html, table } from '/page/table.js';

const STATE_NAMES = {
  fenced: 'frozen for switchover',
  outcomeUnknown: 'frozen, outcome unknown',
  unreachable: 'host unreachable',
};
const STATE_KINDS = {
  running: 'good',
  stopped: '',
  off: '',
  unreachable: 'bad',
  outcomeUnknown: 'bad',
};
const MOVABLE_STATES = ['running', 'paused'];

export function vmLink(vm) {
  return html`<a href=${`/events?${new URLSearchParams({ vm })}`} title="Show its events">${vm}</a>`;
}

export function needsAttention({ state, waitsFor, problems }) {
  return STATE_KINDS[state] === 'bad' || Boolean(waitsFor || problems);
}

export function drawVms(page) {
  const vms = page.list('inventory').sort((a, b) => (a.name < b.name ? -1 : 1));
  // Only a test VM on this host measures its pauses.
  const gaps = new Map(
    page.list('vms').map(({ vm, longestGapMs }) => [vm, longestGapMs?.toFixed(0)]),
  );
  const gap = ({ name }) => gaps.get(name) && `${gaps.get(name)} ms`;
  const details = [
    ['Kind', ({ kind }) => kind],
    ['Start', ({ autostart }) => (autostart ? 'autostart' : 'manual')],
    ['Epoch', ({ epoch }) => epoch, 'number'],
    ...(vms.some(gap) ? [['Longest pause', gap, 'number']] : []),
  ];
  return html`<div class="bar"><h1>VMs</h1>${filterBox(page)}</div>
    ${vmTable(vms, page, details, page.query.get('filter'))}`;
}

export function vmTable(vms, { may, go }, details = [], filter = null) {
  const actions = ({ name: vm, state }) => {
    const address = `/why?${new URLSearchParams({ vm })}`;
    if (!MOVABLE_STATES.includes(state)) return '';
    if (!may('move')) return html`<a href=${address}>Where may it run?</a>`;
    return html`<button onClick=${() => go(address)}>Migrate…</button>`;
  };
  return table('VMs', vms, {
    columns: [
      ['VM', ({ name }) => vmLink(name), 'name'],
      ['State', vmState],
      ['Host', ({ host }) => host],
      ['Failover', vmFailover],
      ...details,
      ['Memory', ({ memoryBytes }) => bytes(memoryBytes), 'number'],
      ['', actions, 'actions'],
    ],
    keyOf: ({ name }) => name,
    empty: 'The cluster has no VMs.',
    filter,
  });
}

function vmState({ state, movingTo, isUnconfirmed, waitsFor, problems }) {
  if (waitsFor) return badge('should run', 'bad', waitsFor);
  const name = state === 'migrating' ? `migrating to ${movingTo}` : (STATE_NAMES[state] ?? state);
  if (problems)
    return badge(`${name}, needs attention`, 'bad', problems.map(({ text }) => text).join('\n'));
  const kind = state === 'migrating' ? 'busy' : (STATE_KINDS[state] ?? 'warning');
  return badge(isUnconfirmed ? `${name}, unconfirmed` : name, kind);
}

function vmFailover({ survival }) {
  if (survival === undefined) return null;
  const { summary, wouldSurvive, obstacle, risk, countdownMs } = survival;
  const isBad = (obstacle ?? risk ?? countdownMs) !== null;
  const kind = isBad ? 'bad' : wouldSurvive ? 'good' : 'quiet';
  return html`<span class=${kind} title=${obstacle ?? risk ?? ''}>${summary}</span>`;
}

export function drawDestinations({ query, answer: verdicts, button, may, group }) {
  const vm = query.get('vm');
  if (vm === null) return html`<p class="quiet">Choose a VM on the VMs tab.</p>`;
  const verdict = ({ isThere, refusals }) => {
    if (isThere) return badge('is here', 'busy');
    if (refusals.length === 0) return badge('may run here', 'good');
    return refusals.map(({ rule, reason }) => html`<div>${badge(rule, 'bad')} ${reason}</div>`);
  };
  const load = ({ loadShare }) =>
    loadShare > 1 ? 'over 100 %' : `${Math.round(100 * loadShare)} %`;
  const migrate = ({ host: to, isThere, refusals }) =>
    !isThere &&
    refusals.length === 0 &&
    button('move', `Migrate to ${to}`, { type: 'move', vm, to }, `Migrate ${vm} to ${to}?`);
  const hosts = verdicts?.toSorted((a, b) => a.host.localeCompare(b.host)) ?? [];
  return html`<h1>Where ${vm} may run</h1>
    ${table('Destinations', hosts, {
      columns: [
        ['Host', ({ host }) => host, 'name'],
        ['Verdict', verdict, 'sentence'],
        ['Memory use with this VM', load, 'number'],
        ['', migrate, 'actions'],
      ],
      keyOf: ({ host }) => host,
      empty: 'No host has answered yet.',
    })}
    ${!may('move') && html`<p class="quiet">To migrate from this page, add "move" to page.actions on ${group.node}.</p>`}`;
}
