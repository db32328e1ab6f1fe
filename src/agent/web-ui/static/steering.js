/** Renders the views of placement plans and feature flags. */
import { bytes } from '/page/format.js';
import { html, table } from '/page/table.js';

/** A plan proposed from this tab is shown first. It migrates nothing until the operator runs it. */
export function drawPlans(plans, { button, hosts, proposal }) {
  const begun = plans.filter(({ state }) => state !== 'proposed').reverse();
  const shown = proposal === null ? begun : [proposal, ...begun];
  const offer = (host) =>
    button('evacuate', `Plan to evacuate ${host}`, { type: 'evacuate', host });
  return html`<p class="offers">${hosts.toSorted().map(offer)}</p>
    ${shown.length === 0 ? html`<p class="quiet">This host has run no plan.</p>` : ''}
    ${shown.map((plan) => drawPlan(plan, button))}`;
}

function drawPlan({ id, goal, state, operator, moves, stays, isHolding }, button) {
  const mayRun = state === 'proposed' && moves.length > 0;
  const columns = [
    ['VM', ({ vm }) => html`<b>${vm}</b>`],
    ['Hosts', ({ from, to }) => `${from} → ${to}`],
    ['State', (move) => `${stateOf(move)}${move.problem ? `: ${move.problem.message}` : ''}`],
    ['Memory#', ({ memoryBytes }) => bytes(memoryBytes)],
  ];
  const staying = ({ vm, refusals }) => {
    const reasons = refusals.map(({ host, reason }) => `${host}: ${reason}`);
    return html`<p><b class="bad">${vm} stays.</b> ${reasons.join('; ')}</p>`;
  };
  return html`<h2>${goal.type} ${goal.subject}: ${state}${operator && `, run by ${operator}`}</h2>
    ${table(moves, columns, 'No migrations.')}${stays.map(staying)}
    <p>
      ${mayRun && button('evacuate', 'Run this plan', { type: 'runPlan', id })}
      ${isHolding && button('evacuate', 'Cut over', { type: 'cutoverPlan', id }, 'Cut these VMs over now?')}
      ${state === 'running' && button('evacuate', 'Stop this plan', { type: 'stopPlan', id })}
    </p>`;
}

function stateOf({ state, hold }) {
  if (hold === undefined) return state;
  return hold.downtimeMs === null ? 'holding' : `holding, predicted downtime ${hold.downtimeMs} ms`;
}

export function drawFlags(flags) {
  const columns = [
    ['Step#', ({ percent }) => `${percent} %`],
    ['Phase', ({ phase }) => phase],
    ['By', ({ by }) => by],
    ['Why', ({ reason }) => reason, 'sentence'],
  ];
  return flags.map(
    ({ flag, value, rollout }) => html`<h2>${flag}: ${value ? 'on' : 'off'} here</h2>
      ${table(rollout?.decisions ?? [], columns, 'No rollout.')}
      ${rollout?.evidence && html`<p>On at ${rollout.hosts.join(', ')}. So far: ${rollout.evidence}</p>`}`,
  );
}
