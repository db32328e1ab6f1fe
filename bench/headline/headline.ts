/** `dwcp bench headline`: the README's figures, from one run in which dwcp and QEMU take turns. */
import { spawnSync } from 'node:child_process';
import { linuxMachine } from '../../src/cli/demo/linux-guest.ts';
import { LINK_MODES } from '../../src/ports/link-mode.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { accept, type Form, listOf } from '../../src/util/input/form.ts';
import { amount, whole, word } from '../../src/util/input/number.ts';
import { formatBytes, parseBytes } from '../../src/util/units.ts';
import type { Bench, BenchDocument, BenchRunOptions } from '../document.ts';
import { benchDocument, verdicts } from '../harness.ts';
import { runLabProcess } from '../migration/lab-process.ts';
import { onShapedLink } from '../migration/namespaces.ts';
import { totalCpuMs } from '../migration/process-meter.ts';
import type { VmMove } from '../migration/qemu-run.ts';
import { inVmFolder } from '../migration/vm-folder.ts';
import { chosen } from '../settings.ts';
import { withGuestLan } from '../wan/guest-lan.ts';
import {
  CASE_NAMES,
  type Case,
  caseOf,
  ENCRYPTIONS,
  keyOf,
  LINK_BITS_PER_SEC,
  type Workload,
} from './cases.ts';
import type { HeadlinePlan, HeadlineReport, Measured } from './lab.ts';
import { caseResult } from './results.ts';

const MIB = 2 ** 20;
const WHOLE = {
  cases: CASE_NAMES.join(','),
  runs: '5',
  size: '4GiB',
  writes: '200MiB/s',
  small: '1GiB',
  'real-size': '1GiB',
  encryption: 'on,off',
  mode: 'auto',
  peers: 'on',
  channels: '2,4,8',
};
const QUICK: typeof WHOLE = {
  ...WHOLE,
  runs: '1',
  size: '256MiB',
  writes: '12MiB/s',
  small: '0',
  'real-size': '160MiB',
  channels: '2',
};
const GUEST_SIZE = amount('160MiB to 1TiB, in whole 2 MiB', {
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
  const set = chosen(options.quick ? QUICK : WHOLE, options.settings);
  const list = <T>(key: keyof typeof set, form: Form<T>): readonly T[] => [
    ...new Set(accept(listOf(form), key, set[key].split(','))),
  ];
  const workload: Workload = {
    memoryBytes: accept(GUEST_SIZE, 'size', set.size),
    dirtyBytesPerSec: parseBytes(set.writes),
    keyValueBytes: accept(GUEST_SIZE, 'real-size', set['real-size']),
    mode: accept(word([...LINK_MODES, 'auto']), 'mode', set.mode),
    encryptions: list('encryption', word(ENCRYPTIONS)),
    channels: list('channels', whole({ min: 1, max: 64 })),
  };
  const cases = list('cases', word(CASE_NAMES)).map((name) => caseOf(name, workload));
  const sides = sidesOf(cases, accept(word(['on', 'off']), 'peers', set.peers) === 'on');
  const rounds = accept(whole({ min: 1, max: 100 }), 'runs', set.runs);
  const askedBytes = set.small === '0' ? 0 : accept(GUEST_SIZE, 'small', set.small);
  const smallBytes = askedBytes < workload.memoryBytes ? askedBytes : 0;
  requireMounts();
  const needsLink = sides.some(({ guest }) => guest === 'key-value');
  // Downloads happen now, because the link's namespaces have no outside network.
  const { qemu } = await linuxMachine('counter', workload.memoryBytes, '');
  if (needsLink) await linuxMachine('kv', workload.keyValueBytes, '');
  options.onProgress('booting and filling the guests');
  const measured = await inVmFolder((folder) => {
    const plan = { folder, qemu, workload, sides, rounds, smallBytes, link: null };
    return needsLink ? measureOnLink(plan, options) : measure(plan, [], options);
  });
  const results = cases.map((of) => caseResult(of, measured, workload.memoryBytes - smallBytes));
  for (const line of verdicts(results)) options.onProgress(line);
  return benchDocument('headline', results);
}

/** Each side once, and next to those that it is compared with. */
function sidesOf(cases: readonly Case[], hasPeers: boolean): HeadlinePlan['sides'] {
  const all = cases
    .flatMap(({ matches }) => matches)
    .flatMap(({ ours, peers }) => [ours, ...(hasPeers ? peers.map(({ peer }) => peer) : [])]);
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
  return onShapedLink(LINK_BITS_PER_SEC, (two) =>
    withGuestLan(two, ({ enterClient }) => {
      const { addresses, enter } = two;
      const hosts = { addressB: addresses.b, enterB: enter.b, bytesPerSec: LINK_BITS_PER_SEC / 8 };
      const link = { addressA: addresses.a, hosts, enterClient };
      return measure({ ...plan, link }, enter.a, options);
    }),
  );
}

async function measure(
  plan: HeadlinePlan,
  enterA: readonly string[],
  { onProgress }: BenchRunOptions,
): Promise<Measured> {
  const script = new URL('./lab.js', import.meta.url);
  const lab = { script, enter: [...enterA, ...OWN_MOUNTS], plan, detached: true };
  let measured: Measured | undefined;
  await runLabProcess<HeadlineReport>(lab, (report) => {
    if (report.type === 'note') onProgress(report.text);
    else if (report.type === 'measured') measured = report;
    else {
      const when = report.isSmall ? 'small VM' : `round ${report.round} of ${plan.rounds}`;
      const what = 'move' in report ? describeMove(report.move) : `failed: ${report.error}`;
      onProgress(`${when}: ${report.key.split(',', 1)}, ${report.name}: ${what}`);
    }
  });
  assert(measured !== undefined, 'the lab reported its migrations');
  return measured;
}

function describeMove(move: VmMove): string {
  const { runningMs, wholeMs, downtimeMs, wireBytes, cpuMs, wholeCpuMs, agentBytes } = move;
  const agents = `agents ${cpuMs.sourceAgent} + ${cpuMs.destinationAgent}, `;
  const afterwards = totalCpuMs(wholeCpuMs) - totalCpuMs(cpuMs);
  return (
    `${Math.round(runningMs)} ms (source ended at ${Math.round(wholeMs)}), ` +
    `downtime ${Math.round(downtimeMs)} ms, ${formatBytes(wireBytes)} sent; CPU ms: ` +
    `${agentBytes > 0 ? agents : ''}QEMUs ${cpuMs.sourceQemu} + ${cpuMs.destinationQemu}, ` +
    `afterwards ${afterwards}${agentBytes > 0 ? `; agent ${formatBytes(agentBytes)}` : ''}`
  );
}
