/** Renders the cluster's history: all of it, or only its finished migrations. */
import { dateAndTime, duration } from '/page/format.js';
import { badge, filterBox, html, table } from '/page/table.js';
import { vmLink } from '/page/vms.js';

const RESULT_KINDS = { done: 'good', failed: 'bad', cancelled: '' };
const TIME_COLUMN = ['Time', ({ atMs }) => (atMs > 0 ? dateAndTime(atMs) : null), 'time'];
const CAUSE_COLUMNS = [
  ['By', ({ words }) => words.by || null],
  ['Why', ({ words }) => words.why || null, 'sentence'],
];

export function drawEvents(page) {
  const chosen = page.query.get('vm') ?? '';
  // A VM that is gone still has its events.
  const vms = new Set([chosen, ...page.list('inventory').map(({ name }) => name), '']);
  const options = [...vms]
    .sort()
    .map((vm) => html`<option value=${vm}>${vm || 'All VMs and hosts'}</option>`);
  const choose = ({ target }) => page.setQuery('vm', target.value);
  return html`<div class="bar">
      <h1>Events</h1>
      <select aria-label="VM" value=${chosen} onChange=${choose}>${options}</select>
      ${filterBox(page)}
    </div>
    ${eventTable('Events', page, [
      TIME_COLUMN,
      ['Event', ({ words }) => words.what],
      ['VM or host', ({ vm, words }) => (vm === null ? words.subject || null : vmLink(vm)), 'name'],
      ...CAUSE_COLUMNS,
      ['Result', ({ result }) => badge(result, RESULT_KINDS[result])],
    ])}`;
}

export function drawFinishedMigrations(page) {
  // The history has no receipts, so only a migration's source knows its downtime and verification.
  const sent = page.list('moves').filter(({ side }) => side === 'source');
  const sentById = new Map(sent.map((migration) => [migration.migrationId, migration]));
  const outcome = ({ migrationId, result }) => {
    const { error, unverifiedReason } = sentById.get(migrationId) ?? {};
    if (result === 'done' && error) return badge('done, with an error', 'bad', error.message);
    if (unverifiedReason) return badge('done, not verified', 'warning', unverifiedReason);
    return badge(result, RESULT_KINDS[result]);
  };
  const took = ({ atMs, beganAtMs }) =>
    beganAtMs > 0 && atMs >= beganAtMs ? atMs - beganAtMs : null;
  return eventTable('Finished migrations', page, [
    TIME_COLUMN,
    ['VM', ({ vm }) => vmLink(vm), 'name'],
    ['Hosts', ({ from, host }) => `${from} → ${host}`, 'short'],
    ['Result', outcome],
    ['Duration', (event) => duration(took(event)), 'number'],
    [
      'Downtime',
      ({ migrationId }) => duration(sentById.get(migrationId)?.downtimeMs ?? null),
      'number',
    ],
    ...CAUSE_COLUMNS,
  ]);
}

function eventTable(label, { answer, query }, columns) {
  if (answer === undefined) return '';
  const { events, isKept, olderCount } = answer;
  const empty = isKept
    ? 'None yet.'
    : 'The cluster keeps a history once every host is upgraded. Until then, see: dwcp moves';
  return html`${table(label, events, { columns, keyOf: ({ id }) => id, empty, filter: query.get('filter') })}
    ${olderCount > 0 && html`<p class="quiet">For ${olderCount} older ones, see: dwcp events --last all</p>`}`;
}
