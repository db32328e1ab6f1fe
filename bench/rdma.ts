/**
 * Sends memory over RDMA as a migration does, checksums included: written from region to region, and
 * through the ring buffers, in turns with perftest on the same device. In the lab VM (`npm run lab:rdma`)
 * the CPU is emulated, so ratios and counts are meaningful there but rates are not. With a real
 * NIC, the rates are also checked against the line rate.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { rdmaPorts } from '../src/native.ts';
import { DwcpError, nullOnError } from '../src/util/errors.ts';
import { formatBytes, parseBytes } from '../src/util/units.ts';
import type { Bench, BenchResult, BenchRunOptions, Floor, Target } from './document.ts';
import { benchDocument, type Contender, resultOf, runInTurns, sideResult } from './harness.ts';
import { describeRun, type OurRun, runOurs } from './link/transport-runs.ts';
import { perftestVersion, type RdmaEnd, runWriteBandwidth } from './peers/perftest.ts';
import { resolveSettings } from './settings.ts';
import { atMost } from './statistics.ts';

const INFINIBAND = '/sys/class/infiniband';
const GIB = 2 ** 30;
const FULL = { pairs: '1,8,32,128', region: '128MiB', repetitions: '3' };
const QUICK = { pairs: '4', region: '16MiB', repetitions: '1' };
const CHUNK_BYTES = 2 ** 20;
const PERFTEST_MESSAGE_BYTES = 64 * 2 ** 10;
/** The minimum is perftest's: fewer messages measure only the start and the end. */
const MESSAGES_MIN = 5;
/** Most work requests should be unsignalled, because one completion covers all earlier requests. */
const SIGNALLED_SHARE_MAX = 0.5;

export const rdmaBench: Bench = {
  name: 'rdma',
  describe: 'a link over queue pairs, beside ib_write_bw; needs an RDMA device (npm run lab:rdma)',
  takesSettings: true,
  async run(options) {
    const settings = resolveSettings(options.quick ? QUICK : FULL, options.settings);
    const results: BenchResult[] = [];
    for (const pairs of settings.pairs.split(',').map(Number)) {
      const plan = { pairs, regionBytes: parseBytes(settings.region) };
      results.push(...(await measure(plan, Number(settings.repetitions), options)));
    }
    return benchDocument('rdma', results);
  },
};

async function measure(
  { pairs, regionBytes }: { readonly pairs: number; readonly regionBytes: number },
  repetitions: number,
  { onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const end = usableEnd();
  const shape = { streams: pairs, chunkBytes: CHUNK_BYTES, regionBytes, passes: 1 };
  const [zeroCopyRuns, ringRuns]: [OurRun[], OurRun[]] = [[], []];
  const ours = (name: string, isZeroCopy: boolean, runs: OurRun[]): Contender<OurRun> => ({
    name,
    run: async () => {
      const run = await runOurs({ ...shape, rdma: { address: end.address, isZeroCopy } });
      runs.push(run);
      return run;
    },
  });
  const messageBytes = PERFTEST_MESSAGE_BYTES;
  const messages = Math.max(MESSAGES_MIN, Math.floor(regionBytes / (messageBytes * pairs)));
  const contenders: Contender<{ readonly bytesPerSec: number }>[] = [
    ours('dwcp, written from region to region', true, zeroCopyRuns),
    ours('dwcp, through rings', false, ringRuns),
    {
      name: `ib_write_bw ${perftestVersion()} -q ${pairs} -s ${messageBytes} -n ${messages}`,
      run: async () => ({
        bytesPerSec: await runWriteBandwidth(end, { pairs, messageBytes, messages }),
      }),
    },
  ];
  const name = `a region of ${formatBytes(regionBytes)} over ${pairs} queue pairs`;
  const all = await runInTurns(
    name,
    contenders,
    { repetitions, warmups: 0, onProgress },
    describeRun,
  );
  const rate = resultOf(name, 'bytes/s', true, all, (run) => run.bytesPerSec, lineRate(end));
  const perGib = (what: string, of: (run: OurRun) => number, runs = zeroCopyRuns): BenchResult =>
    sideResult(
      `${name}: ${what} per GiB`,
      '1/GiB',
      false,
      runs.map((run) => (of(run) / regionBytes) * GIB),
    );
  return [
    { ...rate, targets: targetsOf(zeroCopyRuns) },
    perGib('writes of pages', ({ source }) => source.directRequests),
    perGib('doorbell writes and credits', ({ source }) => source.workRequests),
    perGib('calls to the card', ({ source }) => source.doorbells),
    perGib('completions of sends', ({ source }) => source.completions),
    perGib('bytes copied, region to region,', copiedBytes),
    perGib('bytes copied, through rings,', copiedBytes, ringRuns),
  ];
}

function copiedBytes({ source, target }: OurRun): number {
  return source.regionCopiedBytes + target.regionCopiedBytes;
}

function targetsOf(runs: readonly OurRun[]): readonly Target[] {
  const sum = (of: (run: OurRun) => number): number =>
    runs.reduce((total, run) => total + of(run), 0);
  const work = sum(({ source }) => source.workRequests + source.directRequests);
  const completions = sum(({ source }) => source.completions);
  return [
    atMost('bytes copied between regions and the wire', 0, sum(copiedBytes)),
    atMost('calls to the card per work request', 1, sum(({ source }) => source.doorbells) / work),
    atMost('completions per work request', SIGNALLED_SHARE_MAX, completions / work),
  ];
}

function usableEnd(): RdmaEnd {
  const { ports, why } = rdmaPorts();
  for (const { device, port, state, addresses } of ports) {
    const address = addresses.find((each) => each.includes('.'));
    if (state !== 'active' || address === undefined) continue;
    return { device, port, address, gidIndex: gidIndexOf(device, port, address) };
  }
  const found = ports.length > 0 ? 'no port is active with an IPv4 address' : why;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', `bench rdma needs an RDMA device: ${found}`, {
    hint: 'In a checkout: npm run lab:rdma -- node bin/dwcp.js bench rdma',
  });
}

/** The index of the address's RoCE v2 GID, or null if the link is not Ethernet. */
function gidIndexOf(device: string, port: number, address: string): number | null {
  const directory = join(INFINIBAND, device, 'ports', String(port));
  const digits = address.split('.').map((part) => Number(part).toString(16).padStart(2, '0'));
  const tail = `${digits.slice(0, 2).join('')}:${digits.slice(2).join('')}`;
  const isMatchingIndex = (index: string): boolean => {
    const gid = readFileSync(join(directory, 'gids', index), 'utf8').trim();
    return gid.endsWith(`:ffff:${tail}`) && typeOf(directory, index) === 'RoCE v2';
  };
  const found = readdirSync(join(directory, 'gids')).find(isMatchingIndex);
  return found === undefined ? null : Number(found);
}

/** Reading the type of an entry that is not in use fails. */
function typeOf(directory: string, index: string): string | null {
  return nullOnError(() => readFileSync(join(directory, 'gid_attrs/types', index), 'utf8').trim());
}

/** The port's line rate, or null for a software device, whose reported rate is meaningless. */
function lineRate({ device, port }: RdmaEnd): Floor | null {
  if (!existsSync(join(INFINIBAND, device, 'device'))) return null;
  const text = readFileSync(join(INFINIBAND, device, 'ports', String(port), 'rate'), 'utf8');
  const gigabits = Number.parseFloat(text);
  return gigabits > 0 ? { name: `line rate, ${text.trim()}`, value: (gigabits * 1e9) / 8 } : null;
}
