/** Renders the cluster's running and finished migrations. */
import { drawFinishedMigrations } from '/page/events.js';
import { bytes, rate } from '/page/format.js';
import { badge, filterBox, html, table } from '/page/table.js';
import { vmLink } from '/page/vms.js';

export function drawMigrations(page) {
  const filter = page.query.get('filter');
  return html`<div class="bar"><h1>Migrations</h1>${filterBox(page)}</div>
    <h2>Running</h2>
    ${runningTable(runningMigrations(page), page, filter)}
    <h2>Finished</h2>
    ${drawFinishedMigrations(page)}`;
}

/** One for each migration, as its source reports it. If that does not answer, less is known. */
export function runningMigrations({ list }) {
  const reported = list('moves').filter(({ isFinished }) => !isFinished);
  const migrations = reported.filter(({ side }) => side === 'source');
  const lacks = (vm) => !migrations.some((each) => each.vm === vm && !each.isWaiting);
  migrations.push(...reported.filter(({ side, vm }) => side !== 'source' && lacks(vm)));
  for (const { name: vm, host: from, movingTo: to } of list('inventory')) {
    if (to && lacks(vm)) migrations.push({ vm, from, to, sentence: `No report from ${from}.` });
  }
  return migrations.sort((a, b) => !!a.isWaiting - !!b.isWaiting || a.vm.localeCompare(b.vm));
}

export function runningTable(migrations, { button }, filter) {
  const actions = ({ migrationId: id, vm, hold, phase }) => [
    hold?.isHolding && button('move', 'Cut over', { type: 'cutover', id }, `Cut ${vm} over now?`),
    ['preflight', 'precopy', 'stopAndCopy'].includes(phase) &&
      button('cancel', 'Cancel', { type: 'cancel', id }, `Cancel the migration of ${vm}?`),
  ];
  const progress = ({ sentence, share, isAdvancing }) =>
    html`${sentence}${isAdvancing && html`<progress max="1" value=${share} aria-label="memory copied"></progress>`}`;
  // Only the source measures. A held migration sends in bursts, so it has no throughput to show.
  const isCopying = ({ side, phase, hold }) =>
    side === 'source' && ['precopy', 'postcopy'].includes(phase) && !hold?.isHolding;
  const writes = ({ side, round, dirtyBytesPerSec }) =>
    side === 'source' && round > 0 ? rate(dirtyBytesPerSec) : null;
  return table('Running migrations', migrations, {
    columns: [
      ['VM', ({ vm }) => vmLink(vm), 'name'],
      ['Hosts', ({ from, to }) => `${from} → ${to}`, 'short'],
      ['Step', stepBadge],
      ['Progress', progress, 'sentence'],
      ['Guest writes', writes, 'number'],
      ['Throughput', (each) => (isCopying(each) ? rate(each.goodputBytesPerSec) : null), 'number'],
      ['Left', (each) => (isCopying(each) ? bytes(each.remainingBytes) : null), 'number'],
      ['', actions, 'actions'],
    ],
    keyOf: ({ migrationId, vm }) => migrationId ?? vm,
    empty: 'No migration is running.',
    filter,
  });
}

function stepBadge({ step = 'migrating', phase, round, hold, isWaiting }) {
  if (isWaiting) return badge(step);
  if (hold?.isHolding) return badge(step, 'warning');
  const roundSuffix = phase === 'precopy' && round > 0 ? `, round ${round}` : '';
  return badge(step + roundSuffix, phase === 'outcomeUnknown' ? 'bad' : 'busy');
}
