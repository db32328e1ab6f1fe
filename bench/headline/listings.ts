/** The commands that only look, beside `virsh list`, on a host with six domains. */
import { assert } from '../../src/util/assert.ts';
import type { BenchResult } from '../document.ts';
import { formatFigure, resultOf, runInTurns } from '../harness.ts';
import { atMost } from '../statistics.ts';
import { withAdoptedGuests } from './dwcp-run.ts';
import { firmwareGuests } from './guests/counting.ts';
import { hostCpuMs } from './host-meter.ts';
import { SWITCH } from './links.ts';
import { setStage } from './match.ts';
import type { Site } from './site.ts';
import { type Command, timeCommands } from './stopwatch.ts';

export const LISTINGS = {
  'vm-list': ['dwcp', 'vm', 'list'],
  status: ['dwcp', 'status'],
} as const satisfies Record<string, Command>;
export type ListingName = keyof typeof LISTINGS;

const PEER: Command = ['virsh', 'list'];
const DOMAINS = 6;
const RATIO_MAX = 3;
/** These commands are so short that they can run more often than a migration. */
const RUNS_PER_ROUND = 5;

export async function measureListing(
  site: Site,
  name: ListingName,
  rounds: number,
  onProgress: (line: string) => void,
): Promise<BenchResult> {
  const { source, versions } = site;
  const stage = await setStage(site, { guests: firmwareGuests(DOMAINS), link: SWITCH }, onProgress);
  const contender = (label: string, command: Command) => ({
    name: label,
    run: async () => {
      const beforeMs = hostCpuMs(source);
      const { wallMs, output } = await timeCommands(source, [command]);
      const isComplete = stage.guests.every((guest) => output.includes(guest.name));
      assert(isComplete, `${label} lists every domain: ${output}`);
      return { wallMs, cpuMs: hostCpuMs(source) - beforeMs };
    },
  });
  const typed = LISTINGS[name].join(' ');
  const contenders = [
    contender(typed, LISTINGS[name]),
    contender(`${PEER.join(' ')} (libvirt ${versions.libvirt}, QEMU ${versions.qemu})`, PEER),
  ];
  const turns = { repetitions: rounds * RUNS_PER_ROUND, warmups: 1, onProgress };
  const runs = await withAdoptedGuests(stage, () =>
    runInTurns(name, contenders, turns, ({ wallMs }) => `${formatFigure(wallMs)} ms`),
  );
  const title = `${name}: ${typed} on a host with ${DOMAINS} domains`;
  const time = resultOf(title, 'ms', false, runs, ({ wallMs }) => wallMs);
  const cpuTitle = `${name}: processor time of the host, guests included`;
  return {
    ...time,
    targets: time.peers.map(({ ratio }) => atMost('time / virsh list', RATIO_MAX, ratio.median)),
    details: [resultOf(cpuTitle, 'ms', false, runs, ({ cpuMs }) => cpuMs)],
  };
}
