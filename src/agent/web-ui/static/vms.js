/** Renders the list of VMs, and the hosts that one of them may migrate to. */
import { bytes } from '/page/format.js';
import { members } from '/page/hosts.js';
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

export function vmLink(vm) {
  return html`<a href=${`/events?${new URLSearchParams({ vm })}`} title="Show its events">${vm}</a>`;
}

export const isStopped = ({ state }) => ['stopped', 'off', 'deleted'].includes(state);

function mayMigrate(vm) {
  return isStopped(vm)
    ? vm.lastHost !== undefined && !vm.waitsFor
    : ['running', 'paused'].includes(vm.state);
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
    ${vmTable(vms, page, details, page.query.get('filter'))}
    ${drawUnmanagedDomains(page)}`;
}

function drawUnmanagedDomains({ list, query }) {
  const keyOf = ({ name, host }) => `${name} ${host}`;
  const domains = list('unmanaged').sort((a, b) => keyOf(a).localeCompare(keyOf(b)));
  if (domains.length === 0) return '';
  const state = ({ state, isLeftover }) =>
    isLeftover ? badge(`${state}, left over`, 'warning') : badge(state);
  return html`<h2>Unmanaged domains</h2>
    ${table('Unmanaged domains', domains, {
      columns: [
        ['Domain', ({ name }) => name, 'name'],
        ['State', state],
        ['Host', ({ host }) => host],
        ['Why', ({ reason }) => reason, 'sentence long'],
      ],
      keyOf,
      filter: query.get('filter'),
    })}`;
}

export function vmTable(vms, { may, go }, details = [], filter = null) {
  const actions = (vm) => {
    const address = `/why?${new URLSearchParams({ vm: vm.name })}`;
    if (!mayMigrate(vm)) return '';
    if (!may('move')) return !isStopped(vm) && html`<a href=${address}>Where may it run?</a>`;
    return html`<button onClick=${() => go(address)}>Migrate…</button>`;
  };
  return table('VMs', vms, {
    columns: [
      ['VM', ({ name }) => vmLink(name), 'name'],
      ['State', vmState],
      [
        'Host',
        ({ host, lastHost }) =>
          host ?? (lastHost && html`<span class="quiet">last on ${lastHost}</span>`),
      ],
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
  let name = state === 'migrating' ? `migrating to ${movingTo}` : (STATE_NAMES[state] ?? state);
  if (movingTo && isStopped({ state })) name += `, migrating to ${movingTo}`;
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

/** The VM that the address names. */
export function chosenVm({ list, query }) {
  return list('inventory').find(({ name }) => name === query.get('vm'));
}

export function drawDestinations(page) {
  const { answer = [], button, may, group } = page;
  const vm = chosenVm(page);
  if (vm === undefined) return html`<p class="quiet">Choose a VM on the VMs tab.</p>`;
  const verdicts = isStopped(vm) ? hostsForStoppedVm(vm, page) : answer;
  const verdict = ({ isThere, refusals }) => {
    if (isThere) return badge('is here', 'busy');
    if (refusals.length === 0)
      return isStopped(vm) ? badge('up', 'good') : badge('may run here', 'good');
    return refusals.map(({ rule, reason }) => html`<div>${badge(rule, 'bad')} ${reason}</div>`);
  };
  const load = ({ loadShare }) =>
    loadShare > 1 ? 'over 100 %' : `${Math.round(100 * loadShare)} %`;
  const migrate = ({ host: to, isThere, refusals }) =>
    mayMigrate(vm) &&
    !isThere &&
    refusals.length === 0 &&
    button(
      'move',
      `Migrate to ${to}`,
      { type: 'move', vm: vm.name, to },
      `Migrate ${vm.name} to ${to}?`,
    );
  return html`<h1>Destinations for ${vm.name} ${vmState(vm)}</h1>
    ${table(
      'Destinations',
      verdicts.toSorted((a, b) => a.host.localeCompare(b.host)),
      {
        columns: [
          ['Host', ({ host }) => host, 'name'],
          ['Verdict', verdict, 'sentence long'],
          ...(isStopped(vm) ? [] : [['Memory use with this VM', load, 'number']]),
          ['', migrate, 'actions'],
        ],
        keyOf: ({ host }) => host,
        empty: 'No host has answered yet.',
      },
    )}
    ${!may('move') && html`<p class="quiet">To migrate from this page, add "move" to page.actions on ${group.node}.</p>`}`;
}

/** Placement judges only VMs that run. The destination checks a stopped one as its migration begins. */
function hostsForStoppedVm({ lastHost }, page) {
  return members(page)
    .filter(
      ({ host, isUp, isWitness, isDrained }) =>
        host === lastHost || (isUp && !isWitness && !isDrained),
    )
    .map(({ host }) => ({ host, isThere: host === lastHost, refusals: [] }));
}
