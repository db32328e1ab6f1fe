/**
 * The replay viewer. Only the visible rows exist in the DOM, so a long run scrolls as fast as a
 * short one.
 */
import { detailOf, element, seconds } from './detail.js';
import { drawDensity, drawLanes, GUTTER_PX, ROW_PX, search } from './lanes.js';

const part = (id) => document.getElementById(id);
const timeline = await unpack(part('timeline').textContent);
const { rows, lanes, violation } = timeline;
const scroller = part('scroller');
const filter = part('filter');
/** Indices of the rows that match the filter. */
let shown = [];
let selected = rows.length - 1;

function unpack(base64) {
  const packed = new Blob([Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0))]);
  return new Response(packed.stream().pipeThrough(new DecompressionStream('gzip'))).json();
}

function matcher() {
  const { host, kind, text, changes } = Object.fromEntries(new FormData(filter));
  const lane = lanes.indexOf(host);
  const wanted = text.toLowerCase();
  const isOfHost = (row) =>
    [row.lane, row.from, ...(row.targets ?? [])].includes(lane) ||
    row.changes.some(([changed]) => changed === lane);
  return (row) =>
    (host === '' || isOfHost(row)) &&
    (kind === '' || row.kind === kind) &&
    (changes === undefined || row.changes.length > 0) &&
    (wanted === '' || `${row.actor} ${row.text} ${row.changes}`.toLowerCase().includes(wanted));
}

function applyFilter() {
  const matches = matcher();
  shown = [...rows.keys()].filter((index) => matches(rows[index]));
  part('count').textContent = `${shown.length} of ${rows.length} rows`;
  part('sheet').style.height = `${(shown.length + 2) * ROW_PX}px`;
  drawDensity(part('density'), rows, shown);
  select(selected);
}

function placeOf(index) {
  return search(shown, (each) => each < index);
}

/** Selects a row, and stores its index in the URL fragment so that an event can be linked to. */
function select(index) {
  if (rows[index] === undefined) return;
  selected = index;
  location.replace(`#${index}`);
  part('detail').replaceChildren(...detailOf(timeline, index, select));
  const offset = placeOf(index) * ROW_PX - scroller.scrollTop;
  const isInView = offset >= 0 && offset < scroller.clientHeight - 3 * ROW_PX;
  if (!isInView) scroller.scrollTop += offset - scroller.clientHeight / 2;
  draw();
}

function draw() {
  const first = Math.floor(scroller.scrollTop / ROW_PX);
  const inView = shown.slice(first, first + Math.ceil(scroller.clientHeight / ROW_PX));
  const head = ['seconds', 'kind', 'event'].map((title) => element('b', {}, title));
  part('list').replaceChildren(element('li', {}, ...head), ...inView.map(item));
  drawLanes(part('lanes'), timeline, shown, first);
}

function item(index) {
  const { atUs, kind, actor, text, isLost } = rows[index];
  const cells = [seconds(atUs), kind, `${actor} ${text}`].map((cell) => element('span', {}, cell));
  const className = isLost || kind === 'fault' ? 'bad' : '';
  const ariaCurrent = index === selected;
  return element('li', { className, ariaCurrent, onclick: () => select(index) }, ...cells);
}

function describeRun() {
  const { scenario, seed, events, skippedEvents, sameTrace, command } = timeline;
  document.title = `${scenario}, seed ${seed}`;
  const kept = skippedEvents === 0 ? '' : `the last ${events - skippedEvents} of `;
  const other = sameTrace ? '' : ', other than those recorded';
  part('run').textContent = `${document.title}: ${kept}${events} events${other}`;
  part('command').textContent = command;
  part('verdict').classList.toggle('bad', violation !== null);
  part('verdict').textContent =
    violation === null
      ? 'Every check held.'
      : `${violation.checker} violated at ${seconds(violation.atUs)} s: ${violation.message}`;
  if (violation !== null) part('end').textContent = 'To the violation';
  const kinds = [...new Set(rows.map(({ kind }) => kind))].sort();
  filter.host.append(...lanes.map((name) => new Option(name)));
  filter.kind.append(...kinds.map((name) => new Option(name)));
  scroller.style.setProperty('--lanes', `min(36cqw, ${GUTTER_PX + 70 * lanes.length}px)`);
}

filter.addEventListener('input', applyFilter);
filter.addEventListener('submit', (event) => event.preventDefault());
scroller.addEventListener('scroll', draw);
window.addEventListener('resize', applyFilter);
part('end').addEventListener('click', () => select(rows.length - 1));
part('density').addEventListener('click', ({ offsetX, target }) => {
  const atUs = rows[0].atUs + (offsetX / target.clientWidth) * (rows.at(-1).atUs - rows[0].atUs);
  select(shown[search(shown, (index) => rows[index].atUs < atUs)]);
});
document.addEventListener('keydown', (event) => {
  const targets = {
    ArrowUp: shown[placeOf(selected) - 1],
    ArrowDown: shown[placeOf(selected + 1)],
    ArrowLeft: rows[selected].cause,
  };
  if (!(event.key in targets) || event.target.matches('select, [type=search]')) return;
  event.preventDefault();
  select(targets[event.key]);
});
if (/^#\d+$/.test(location.hash)) selected = Math.min(selected, Number(location.hash.slice(1)));
describeRun();
applyFilter();
