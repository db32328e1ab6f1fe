// Renders saved outputs of `dwcp bench` as Markdown: each figure beside its peers
// and its floor, with the missed targets first.

import { SECTIONS } from './bench-sections.mjs';

const compact = new Intl.NumberFormat('en-US', {
  notation: 'compact',
  maximumSignificantDigits: 3,
});
/** The compact form of a thousand millions is "B", which would read as bytes. */
const figure = (value) => compact.format(value).replace('B', 'G').replace('K', 'k');

const MS_BY_UNIT = { us: 0.001, ms: 1 };

/** A time gets the unit that suits it, and any other value is in the unit of its row. */
function quantity(value, unit) {
  const ms = value * MS_BY_UNIT[unit];
  if (Number.isNaN(ms)) return figure(value);
  if (ms >= 999.5) return `${figure(ms / 1000)} s`;
  return ms >= 0.9995 ? `${figure(ms)} ms` : `${figure(ms * 1000)} µs`;
}

/** iperf3 runs with as many streams as its row, so all its runs share a column. */
const columnOf = ({ name }) => name.replace(/ -P \d+/, '');

export const row = (cells) => `| ${cells.join(' | ')} |`;

export function circumstances({ cpu, cores, kernel, node = 'version not recorded' }, commit) {
  return `${cpu}, ${cores} cores, kernel ${kernel}, Node ${node}; commit ${commit.replace(/\b([0-9a-f]{7})[0-9a-f]+/g, '$1')}.`;
}

export function resultsPage(documents) {
  const order = Object.keys(SECTIONS);
  const sorted = documents.toSorted((a, b) => order.indexOf(a.name) - order.indexOf(b.name));
  return [...missedTargets(sorted), ...sorted.flatMap(benchmark)].join('\n');
}

function missedTargets(documents) {
  const rows = documents.flatMap(({ name: bench, results }) =>
    results.flatMap(({ case: name, targets }) =>
      targets
        .filter(({ met }) => !met)
        .map(({ what, measured, target }) =>
          row([`[${bench}](#${bench})`, `${name}: ${what}`, figure(measured), figure(target)]),
        ),
    ),
  );
  if (rows.length === 0) return [];
  const head = ['| benchmark | figure | measured | target |', '|---|---|--:|--:|'];
  return ['## Missed targets', '', ...head, ...rows, ''];
}

function benchmark({ name: bench, results, machine, commit }) {
  const { about, main, curve } = SECTIONS[bench];
  const shown = results.filter((result) => main.test(result.case));
  const rest = results.filter((result) => !shown.includes(result));
  const folded = [
    `<details><summary>${rest.length} more</summary>`,
    '',
    ...table(rest),
    '</details>',
    '',
  ];
  return [
    `## ${bench}`,
    '',
    about,
    '',
    ...(curve ? plot(results, curve) : []),
    ...table(shown),
    ...(rest.length > 0 ? folded : []),
    circumstances(machine, commit),
    '',
  ];
}

function table(results) {
  const columns = [...new Set(results.flatMap(({ peers }) => peers.map(columnOf)))];
  const hasFloor = results.some(({ floor }) => floor !== null);
  const titles = ['case', 'unit', 'dwcp', ...columns, ...(hasFloor ? ['floor'] : [])];
  const cellsOf = ({ case: name, unit, higherIsBetter, ours, peers, floor }) => [
    name,
    `${unit in MS_BY_UNIT ? 'time' : unit} ${higherIsBetter ? '↑' : '↓'}`,
    spread(ours, unit),
    ...columns.map((column) => {
      const peer = peers.find((each) => columnOf(each) === column);
      return peer ? `${quantity(peer.median, unit)} (${figure(peer.ratio.median)}×)` : '';
    }),
    ...(hasFloor ? [floor ? `${quantity(floor.value, unit)}: ${floor.name}` : ''] : []),
  ];
  return [
    row(titles),
    `|---|---|${'--:|'.repeat(titles.length - 2)}`,
    ...results.map((result) => row(cellsOf(result))),
    '',
  ];
}

function spread({ median, min, max, samples }, unit) {
  const [middle, least, most] = [median, min, max].map((value) => quantity(value, unit));
  if (samples.length === 1) return `${middle}, once`;
  return least === most ? middle : `${middle} (${least} to ${most})`;
}

function plot(results, { axis, pattern }) {
  const points = results.filter((result) => pattern.test(result.case));
  if (points.length < 2) return [];
  const [{ unit, peers }] = points;
  const series = (of) => `[${points.map((point) => Math.round(of(point).median)).join(', ')}]`;
  const hasPeer = points.every((point) => point.peers.length > 0);
  return [
    '```mermaid',
    'xychart-beta',
    `  title "dwcp${hasPeer ? ` (bars) and ${peers[0].name.split(/[ ,]/)[0]} (line)` : ''}"`,
    `  x-axis "${axis}" [${points.map((point) => `"${pattern.exec(point.case)[1]}"`).join(', ')}]`,
    `  y-axis "${unit}"`,
    `  bar ${series((point) => point.ours)}`,
    ...(hasPeer ? [`  line ${series((point) => point.peers[0])}`] : []),
    '```',
    '',
  ];
}
