/** Renders the views of placement plans and feature flags. */
import { bytes } from '/page/format.js';
import { members } from '/page/hosts.js';
import { badge, html, table } from '/page/table.js';
import { vmLink } from '/page/vms.js';

/** A plan that was stopped has not touched the VMs that it did not reach. */
const MIGRATION_STATES = {
  waiting: ['waiting'],
  moving: ['migrating', 'busy'],
  moved: ['migrated', 'good'],
  failed: ['failed', 'bad'],
  stopped: ['not migrated'],
};

/** A plan proposed from this tab is shown first. It migrates nothing until the operator runs it. */
export function drawPlans(page) {
  const { answer: plans, button, proposal } = page;
  const begun = plans?.filter(({ state }) => state !== 'proposed').reverse() ?? [];
  const isProposalOpen = proposal !== null && !begun.some(({ id }) => id === proposal.id);
  const shown = isProposalOpen ? [proposal, ...begun] : begun;
  const offer = (host) =>
    button('evacuate', `Plan to evacuate ${host}`, { type: 'evacuate', host });
  const hosts = members(page).map(({ host }) => host);
  return html`<h1>Plans</h1>
    <p class="offers">${hosts.sort().map(offer)}</p>
    ${plans && shown.length === 0 && html`<p class="quiet">This host has run no plan.</p>`}
    ${shown.map((plan) => drawPlan(plan, button))}`;
}

function drawPlan(plan, button) {
  const { id, goal, state, operator, moves, stays, isHolding } = plan;
  const mayRun = state === 'proposed' && moves.length > 0;
  const columns = [
    ['VM', ({ vm }) => vmLink(vm), 'name'],
    ['Hosts', ({ from, to }) => `${from} → ${to}`, 'short'],
    ['State', migrationState, 'sentence'],
    ['Memory', ({ memoryBytes }) => bytes(memoryBytes), 'number'],
  ];
  const staying = ({ vm, refusals }) => {
    const reasons = refusals.map(({ host, reason }) => `${host}: ${reason}`);
    return html`<p><b class="bad">${vm} stays.</b> ${reasons.join('; ')}</p>`;
  };
  return html`<section key=${id}>
    <h2>${goal.type} ${goal.subject} ${planState(plan)} <span class="quiet">${operator && `run by ${operator}`}</span></h2>
    ${table(`Plan ${id}`, moves, { columns, keyOf: ({ vm }) => vm, empty: 'No migrations.' })}
    ${stays.map(staying)}
    <p>
      ${mayRun && button('evacuate', 'Run this plan', { type: 'runPlan', id })}
      ${isHolding && button('evacuate', 'Cut over', { type: 'cutoverPlan', id }, 'Cut these VMs over now?')}
      ${state === 'running' && button('evacuate', 'Stop this plan', { type: 'stopPlan', id })}
    </p>
  </section>`;
}

function planState({ state, moves, stays, isHolding }) {
  if (isHolding) return badge('holding', 'warning');
  if (state !== 'ended') return badge(state, state === 'proposed' ? '' : 'busy');
  if (moves.some(hasFailed)) return badge('failed', 'bad');
  if (moves.some((move) => move.state === 'stopped')) return badge('stopped', 'warning');
  return stays.length > 0 ? badge('incomplete', 'warning') : badge('finished', 'good');
}

function hasFailed({ state, problem }) {
  return state === 'failed' || problem?.code === 'ERR_DWCP_ARRIVED_DIFFERENT';
}

function migrationState({ state, hold, problem }) {
  if (hold === undefined) return html`${badge(...MIGRATION_STATES[state])} ${problem?.message}`;
  return html`${badge('holding', 'warning')} ${hold.downtimeMs !== null && `predicted downtime ${hold.downtimeMs} ms`}`;
}

export function drawFlags({ answer: flags = [] }) {
  const columns = [
    ['Step', ({ percent }) => `${percent} %`, 'name'],
    ['Phase', ({ phase }) => phase],
    ['By', ({ by }) => by],
    ['Why', ({ reason }) => reason, 'sentence'],
  ];
  const drawFlag = ({ flag, value, rollout }) => html`<h2>${flag}: ${value ? 'on' : 'off'} here</h2>
    ${table(flag, rollout?.decisions ?? [], { columns, keyOf: JSON.stringify, empty: 'No rollout.' })}
    ${rollout?.evidence && html`<p>On at ${rollout.hosts.join(', ')}. So far: ${rollout.evidence}</p>`}`;
  return html`<h1>Flags</h1>${flags.map(drawFlag)}`;
}
