// Projects the headline's measured costs onto faster links and larger hosts, as Markdown.

import { row } from './bench-page.mjs';

/** Memory that does not compress, and memory that does. */
const CASES = ['private-ram', 'lan'];
const GIGABITS_PER_SEC = [10, 25, 100];
const SPARE_CORES = [8, 32];

export function projectionSection(results) {
  const details = new Map(results.flatMap((each) => each.details).map((each) => [each.case, each]));
  const rows = CASES.filter((name) => details.has(`${name}: bytes`)).flatMap((name) =>
    projectionRows(name, (figure) => details.get(`${name}: ${figure}`)),
  );
  if (rows.length === 0) return [];
  return [
    '## A projection for large hosts',
    '',
    "**Calculated, not measured.** Each figure is dwcp's time over the default's, and what would limit dwcp. A side takes the longest of three times:",
    "its bytes on the link, its busiest single thread, and either host's processor time spread evenly over the spare cores. The costs are those of the",
    'runs above. They include the start of QEMU, and keep the codecs that dwcp chose there.',
    '',
    row(['case', 'spare cores', ...GIGABITS_PER_SEC.map((rate) => `${rate} Gbit/s`)]),
    `|---|--:|${'--:|'.repeat(GIGABITS_PER_SEC.length)}`,
    ...rows,
    '',
  ];
}

function projectionRows(name, detailOf) {
  const ours = costsPerGb((figure) => detailOf(figure).ours.median);
  const byDefault = costsPerGb((figure) => detailOf(figure).peers[0].median);
  const cell = (cores, rate) => {
    const [ourLimit, theirLimit] = [ours, byDefault].map((costs) => limitOf(costs, cores, rate));
    return `${(ourLimit.seconds / theirLimit.seconds).toFixed(2)} (${ourLimit.what})`;
  };
  return SPARE_CORES.map((cores) =>
    row([`\`${name}\``, cores, ...GIGABITS_PER_SEC.map((rate) => cell(cores, rate))]),
  );
}

/** Per GB of the guest's memory. */
function costsPerGb(medianOf) {
  const sourceSeconds = medianOf('processor time of the source');
  const destinationSeconds = medianOf('processor time of the destination');
  const memoryGb = medianOf('processor time') / 1000 / (sourceSeconds + destinationSeconds);
  return {
    wireGigabits: (8 * medianOf('bytes')) / 1e9 / memoryGb,
    threadSeconds: medianOf('busiest single thread'),
    hostSeconds: Math.max(sourceSeconds, destinationSeconds),
  };
}

function limitOf({ wireGigabits, threadSeconds, hostSeconds }, cores, gigabitsPerSec) {
  const limits = [
    { what: 'link', seconds: wireGigabits / gigabitsPerSec },
    { what: 'one thread', seconds: threadSeconds },
    { what: 'cores', seconds: hostSeconds / cores },
  ];
  return limits.sort((one, other) => other.seconds - one.seconds)[0];
}
