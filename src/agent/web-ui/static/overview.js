/** Renders the first view: the state of the whole cluster at a glance. */
import { hostTable, members } from '/page/hosts.js';
import { runningMigrations, runningTable } from '/page/migrations.js';
import { html } from '/page/table.js';
import { isStopped, needsAttention, vmTable } from '/page/vms.js';

const ROWS_MAX = 12;

export function drawOverview(page) {
  const { group } = page;
  const hosts = members(page);
  const migrations = runningMigrations(page);
  const rank = (vm) => (needsAttention(vm) ? 0 : isStopped(vm) ? 2 : 1);
  const vms = page
    .list('inventory')
    .sort((a, b) => rank(a) - rank(b) || (a.name < b.name ? -1 : 1));
  return html`<div class="tiles">
      ${quorumTile(group, hosts)}${hostsTile(hosts)}${vmsTile(vms, page.list('unmanaged').length)}${migrationsTile(migrations)}
    </div>
    ${drawNotes(group.health)}
    ${migrations.length > 0 && section('Running migrations', '/moves', migrations, (rows) => runningTable(rows, page))}
    ${section('Hosts', '/hosts', hosts, (rows) => hostTable(rows, group))}
    ${section('VMs', '/vms', vms, (rows) => vmTable(rows, page))}`;
}

export function drawNotes({ problems, warnings }) {
  const notes = [
    ...problems.map((text) => html`<li class="problem">${text}</li>`),
    ...warnings.map((text) => html`<li>${text}</li>`),
  ];
  return notes.length > 0 && html`<h2>Needs attention</h2><ul class="notes">${notes}</ul>`;
}

function section(title, link, rows, drawTable) {
  const more = rows.length > ROWS_MAX && html`<p><a href=${link}>All ${rows.length}</a></p>`;
  return html`<h2>${title}</h2>${drawTable(rows.slice(0, ROWS_MAX))}${more}`;
}

function tile(link, title, figure, detail, kind = '') {
  return html`<a class="tile" href=${link}>
    <span class="quiet">${title}</span><b class=${kind}>${figure}</b><span>${detail}</span>
  </a>`;
}

function quorumTile({ leader, voters }, hosts) {
  const up = hosts.filter(({ host, isUp }) => voters.includes(host) && isUp).length;
  const count = `${up} of ${voters.length} voters`;
  if (leader === null) return tile('/group', 'Quorum', 'lost', count, 'bad');
  const kind = up === voters.length ? 'good' : 'warning';
  return tile('/group', 'Quorum', 'yes', `${count}, led by ${leader}`, kind);
}

function hostsTile(hosts) {
  const down = hosts.filter(({ isUp, isDrained }) => !isUp && !isDrained).length;
  const drained = hosts.filter(({ isDrained }) => isDrained).length;
  const detail = counted({ unreachable: down, drained }) || 'all are up';
  const figure = `${hosts.filter(({ isUp }) => isUp).length} of ${hosts.length}`;
  return tile('/hosts', 'Hosts up', figure, detail, down > 0 ? 'bad' : '');
}

function vmsTile(vms, unmanaged) {
  const counts = {};
  for (const { state } of vms) counts[state] = (counts[state] ?? 0) + 1;
  const { running = 0, migrating = 0, fenced = 0, outcomeUnknown = 0, ...others } = counts;
  const detail =
    counted({ ...others, frozen: fenced + outcomeUnknown, unmanaged }) || 'none is stopped';
  const figure = `${running + migrating} of ${vms.length}`;
  return tile('/vms', 'VMs running', figure, detail, vms.some(needsAttention) ? 'bad' : '');
}

function migrationsTile(migrations) {
  const waiting = migrations.filter(({ isWaiting }) => isWaiting).length;
  const detail = waiting === 0 ? 'running in the cluster' : `running, and ${waiting} waiting`;
  return tile('/moves', 'Migrations', migrations.length - waiting, detail);
}

function counted(counts) {
  return Object.entries(counts)
    .flatMap(([what, count]) => (count > 0 ? `${count} ${what}` : []))
    .join(', ');
}
