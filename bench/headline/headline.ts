/** `dwcp bench headline`: the README's figures, from one run in which dwcp and QEMU take turns. */

import { spawnSync } from 'node:child_process';
import { z } from 'zod';
import { prepareLinuxVm } from '../../src/lab/linux-guest.ts';
import { LINK_MODES } from '../../src/ports/link-mode.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { byteAmount, integerInRange, keyword } from '../../src/util/input/schemas.ts';
import { validateInput } from '../../src/util/input/validate.ts';
import { parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchRunOptions } from '../document.ts';
import { benchDocument } from '../harness.ts';
import { onShapedLink } from '../migration/namespaces.ts';
import { withVmDirectory } from '../migration/vm-directory.ts';
import { resolveSettings } from '../settings.ts';
import { CASE_NAMES, CASES, type Contender, keyOf, type Match, type Workload } from './cases.ts';
import { DEBIAN_GUESTS, type DebianGuestName } from './debian-guests.ts';
import { debianFiles } from './debian-vm.ts';
import { withGuestLan } from './key-value/guest-lan.ts';
import type { HeadlinePlan, HeadlineReport, Measured } from './lab.ts';
import { runLabProcess } from './lab-process.ts';
import { caseResult } from './results.ts';
import { describeMigration } from './run-text.ts';

const MIB = 2 ** 20;
const WHOLE = {
  cases: CASE_NAMES.join(','),
  runs: '3',
  size: '2GiB',
  writes: '50MiB/s',
  small: '0',
  'real-size': '512MiB',
  mode: 'auto',
  peers: 'on',
  channels: '2,4,8',
};
const QUICK: typeof WHOLE = {
  ...WHOLE,
  // Building a Debian guest takes minutes.
  cases: 'real-guest,private-ram,encrypted',
  runs: '1',
  size: '256MiB',
  writes: '12MiB/s',
  'real-size': '160MiB',
  channels: '2',
};
const GUEST_SIZE = byteAmount('160MiB to 1TiB, in whole 2 MiB', {
  min: 160 * MIB,
  max: 2 ** 40,
  multipleOf: 2 * MIB,
});
const OWN_MOUNTS = ['unshare', '--mount', '--'];

export const headlineBench: Bench = {
  name: 'headline',
  describe: "the README's figures: dwcp against QEMU's own migration, as root",
  takesSettings: true,
  run: runHeadline,
};

async function runHeadline(options: BenchRunOptions): Promise<BenchDocument> {
  const set = resolveSettings(options.quick ? QUICK : WHOLE, options.settings);
  const list = <T>(key: keyof typeof set, form: z.ZodType<T>): readonly T[] => [
    ...new Set(validateInput(z.array(form), key, set[key].split(','))),
  ];
  const workload: Workload = {
    memoryBytes: validateInput(GUEST_SIZE, 'size', set.size),
    dirtyBytesPerSec: parseBytes(set.writes),
    keyValueBytes: validateInput(GUEST_SIZE, 'real-size', set['real-size']),
    mode: validateInput(keyword([...LINK_MODES, 'auto']), 'mode', set.mode),
    channels: list('channels', integerInRange({ min: 1, max: 64 })),
  };
  const cases = list('cases', keyword(CASE_NAMES)).map((name) => ({
    name,
    matches: CASES[name](workload),
  }));
  const peers = validateInput(keyword(['on', 'best', 'off']), 'peers', set.peers);
  const sides = sidesOf(
    cases.flatMap(({ matches }): readonly Match[] => matches),
    peers,
  );
  const rounds = validateInput(integerInRange({ min: 1, max: 100 }), 'runs', set.runs);
  const askedBytes = set.small === '0' ? 0 : validateInput(GUEST_SIZE, 'small', set.small);
  const smallBytes = askedBytes < workload.memoryBytes ? askedBytes : 0;
  requireMounts();
  const needsLink = sides.some(({ megabitsPerSec }) => megabitsPerSec !== undefined);
  const guests = new Set(sides.map(({ guest }) => guest));
  // Downloads happen now, because the link's namespaces have no outside network.
  const { qemu } = await prepareLinuxVm('counter', workload.memoryBytes, '');
  if (guests.has('key-value guest')) await prepareLinuxVm('kv', workload.keyValueBytes, '');
  options.onProgress('preparing the guests, which takes minutes the first time');
  const debian: HeadlinePlan['debian'] = {};
  for (const name of Object.keys(DEBIAN_GUESTS) as DebianGuestName[]) {
    if (guests.has(name)) debian[name] = await debianFiles(DEBIAN_GUESTS[name].role.image);
  }
  const measured = await withVmDirectory((directory) => {
    const plan = { directory, qemu, workload, sides, rounds, smallBytes, debian, network: null };
    return needsLink ? measureOnLink(plan, options) : measure(plan, [], options);
  });
  const results = cases.map((of) => caseResult(of, measured, workload.memoryBytes - smallBytes));
  return benchDocument('headline', results);
}

/** Each side once, and next to those that it is compared with. */
function sidesOf(matches: readonly Match[], wanted: 'on' | 'best' | 'off'): readonly Contender[] {
  const all = matches.flatMap(({ ours, peers }): Contender[] => {
    const best = peers.slice(0, 1).map((peer) => ({ ...peer, tunings: peer.tunings.slice(0, 1) }));
    if (wanted === 'off') return [ours];
    return [ours, ...(wanted === 'best' ? best : peers)];
  });
  return [...new Map(all.map((side) => [keyOf(side), side])).values()];
}

function requireMounts(): void {
  const [program = '', ...args] = OWN_MOUNTS;
  const { status, stderr, error } = spawnSync(program, [...args, 'true'], { encoding: 'utf8' });
  if (status === 0) return;
  const why = error?.message ?? stderr.trim();
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot mount a tmpfs with huge pages: ${why}`, {
    hint: 'Run this benchmark as root. In a container it needs CAP_SYS_ADMIN.',
  });
}

function measureOnLink(plan: HeadlinePlan, options: BenchRunOptions): Promise<Measured> {
  return onShapedLink(0, (two) =>
    withGuestLan(two, (lan) =>
      measure({ ...plan, network: { ...two, ...lan } }, two.enter.a, options),
    ),
  );
}

async function measure(
  plan: HeadlinePlan,
  enterA: readonly string[],
  { onProgress }: BenchRunOptions,
): Promise<Measured> {
  const script = new URL('./lab.js', import.meta.url);
  const lab = { script, enter: [...enterA, ...OWN_MOUNTS], plan };
  let measured: Measured | undefined;
  await runLabProcess<HeadlineReport>(lab, (report) => {
    if (report.type === 'note') onProgress(report.text);
    else if (report.type === 'measured') measured = report;
    else {
      const when = report.isSmall ? 'small VM' : `round ${report.round} of ${plan.rounds}`;
      const lines = 'move' in report ? describeMigration(report.move) : [report.error];
      const [first, ...more] = lines;
      onProgress(`${when}: ${report.key.split(',', 1)}, ${report.name}: ${first}`);
      for (const line of more) onProgress(`    ${line}`);
    }
  });
  assert(measured !== undefined, 'the lab reported its migrations');
  return measured;
}
