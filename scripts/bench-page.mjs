// Renders saved outputs of `dwcp bench` as Markdown: each figure beside its peers
// and its floor, with the missed targets first.

/** The cases that form a curve. The pattern's group is the value on the x axis. */
const PLOTS = {
  transport: { axis: 'streams', pattern: /^tcp grid streams=(\d+) chunk=1\.0 MiB region=/ },
  raft: {
    axis: 'commits in flight',
    pattern: /^embedded members=3 value=1\.0 KiB in-flight=(\d+): commits$/,
  },
  fleet: {
    axis: 'hosts',
    pattern: /^([\d,]+) simulated hosts, idle, per host: bytes of membership$/,
  },
};

const compact = new Intl.NumberFormat('en-US', {
  notation: 'compact',
  maximumSignificantDigits: 3,
});
/** The compact form of a thousand millions is "B", which would read as bytes. */
const figure = (value) => compact.format(value).replace('B', 'G').replace('K', 'k');

export const row = (cells) => `| ${cells.join(' | ')} |`;

export function circumstances({ cpu, cores, kernel, node = 'version not recorded' }, commit) {
  return `${cpu}, ${cores} cores, kernel ${kernel}, Node ${node}; commit ${commit.replace(/\b([0-9a-f]{7})[0-9a-f]+/g, '$1')}.`;
}

export function resultsPage(documents) {
  return [...missedTargets(documents), ...documents.flatMap(benchmark)].join('\n');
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
  const peers = [...new Set(results.flatMap((result) => result.peers.map(({ name }) => name)))];
  const hasFloor = results.some(({ floor }) => floor !== null);
  const titles = ['case', 'unit', 'dwcp', ...peers, ...(hasFloor ? ['floor'] : [])];
  const cellsOf = (result) => {
    const { case: name, unit, higherIsBetter, ours, floor } = result;
    const others = peers.map((peer) => result.peers.find((each) => each.name === peer));
    return [
      name,
      `${unit} ${higherIsBetter ? '↑' : '↓'}`,
      spread(ours),
      ...others.map((peer) =>
        peer ? `${figure(peer.median)} (${figure(peer.ratio.median)}×)` : '',
      ),
      ...(hasFloor ? [floor ? `${figure(floor.value)}: ${floor.name}` : ''] : []),
    ];
  };
  return [
    `## ${bench}`,
    '',
    circumstances(machine, commit),
    '',
    ...(bench in PLOTS ? plot(results, PLOTS[bench]) : []),
    row(titles),
    `|---|---|${'--:|'.repeat(titles.length - 2)}`,
    ...results.map((result) => row(cellsOf(result))),
    '',
  ];
}

function spread({ median, min, max, samples }) {
  if (samples.length === 1) return `${figure(median)}, once`;
  return `${figure(median)} (${figure(min)} to ${figure(max)})`;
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
