/**
 * Compares dwcp's queue pairs with perftest on the same device, in alternating runs: bandwidth by
 * message size and number of queue pairs, and one-way latency. In the lab VM (`npm run lab:rdma`)
 * the CPU is emulated, so ratios and counts are meaningful there but rates are not. With a real
 * NIC, the rates are also checked against the line rate.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { rdmaPorts } from '../src/native.ts';
import { DwcpError } from '../src/util/errors.ts';
import { formatBytes, parseBytes } from '../src/util/units.ts';
import type {
  Bench,
  BenchDocument,
  BenchResult,
  BenchRunOptions,
  Floor,
  Target,
} from './document.ts';
import { benchDocument, measureCase, sideResult } from './harness.ts';
import { type RegionRun, runRegions } from './rdma-regions.ts';
import {
  type ChannelRun,
  perftestVersion,
  type RdmaEnd,
  runChannelLatency,
  runChannels,
  runWriteBandwidth,
  runWriteLatency,
  type WriteShape,
} from './rdma-runs.ts';
import { resolveSettings } from './settings.ts';
import { atMost } from './statistics.ts';

const INFINIBAND = '/sys/class/infiniband';
const GIB = 2 ** 30;
const DEFAULTS = {
  quick: {
    pairs: '1,8',
    message: '4KiB',
    latency: '64',
    volume: '1MiB',
    repetitions: '1',
    region: '16MiB',
  },
  whole: {
    pairs: '1,8,32,128,512',
    message: '4KiB,64KiB',
    latency: '64,4096',
    volume: '16MiB',
    repetitions: '3',
    region: '128MiB',
  },
} as const;
/** The minimum is perftest's: fewer messages measure only the start and the end. */
const MESSAGES_MIN = 5;
/** Most work requests should be unsignalled, because one completion covers all earlier requests. */
const SIGNALLED_SHARE_MAX = 0.5;
/**
 * The system calls are waits and, with soft-RoCE, doorbells and arming the completion queue. Each
 * should serve many requests.
 */
const SYSTEM_CALLS_MAX = 1;
const REGION_STREAMS = 4;

export const rdmaBench: Bench = {
  name: 'rdma',
  describe:
    'queue pairs beside ib_write_bw and ib_write_lat; needs an RDMA device (npm run lab:rdma)',
  takesSettings: true,
  run: async (options) => runRdmaBench(options),
};

async function runRdmaBench(options: BenchRunOptions): Promise<BenchDocument> {
  const settings = resolveSettings<keyof typeof DEFAULTS.quick>(
    DEFAULTS[options.quick ? 'quick' : 'whole'],
    options.settings,
  );
  const end = usableEnd();
  const version = perftestVersion();
  const plan = { end, version, repetitions: Number(settings.repetitions), options };
  const results: BenchResult[] = [];
  for (const message of settings.message.split(',')) {
    for (const pairs of settings.pairs.split(',').map(Number)) {
      const messageBytes = parseBytes(message);
      const wanted = Math.floor(parseBytes(settings.volume) / (messageBytes * pairs));
      const shape = { pairs, messageBytes, messages: Math.max(MESSAGES_MIN, wanted) };
      results.push(...(await measureBandwidth(plan, shape)));
    }
  }
  for (const bytes of settings.latency.split(',').filter((each) => each !== '')) {
    results.push(await measureLatency(plan, Number(bytes)));
  }
  results.push(...(await measureRegions(plan, parseBytes(settings.region))));
  return benchDocument('rdma', results);
}

interface Plan {
  readonly end: RdmaEnd;
  readonly version: string;
  readonly repetitions: number;
  readonly options: BenchRunOptions;
}

async function measureBandwidth(plan: Plan, shape: WriteShape): Promise<readonly BenchResult[]> {
  const { end, version, repetitions, options } = plan;
  const name = `${shape.pairs} queue pairs, messages of ${formatBytes(shape.messageBytes)}`;
  const runs: ChannelRun[] = [];
  const result = await measureCase({
    case: name,
    unit: 'bytes/s',
    higherIsBetter: true,
    warmups: 0,
    repetitions,
    ours: {
      name: 'dwcp',
      run: async () => {
        const run = await runChannels(end, shape);
        runs.push(run);
        return run.bytes / run.seconds;
      },
    },
    peers: [
      {
        name: `ib_write_bw ${version} -q ${shape.pairs} -s ${shape.messageBytes} -n ${shape.messages}`,
        run: () => runWriteBandwidth(end, shape),
      },
    ],
    floor: lineRate(end),
    targets: () => countTargets(runs),
    onProgress: options.onProgress,
  });
  const perGib = (what: string, of: (run: ChannelRun) => number): BenchResult =>
    sideResult(
      `${name}: ${what} per GiB`,
      '1/GiB',
      false,
      runs.map((run) => (of(run) / run.bytes) * GIB),
    );
  return [
    result,
    perGib('work requests', (run) => run.workRequests),
    perGib('doorbells', (run) => run.doorbells),
    perGib('completions of sends', (run) => run.completions),
    ...(hasSystemCallCounts(runs) ? [perGib('system calls', (run) => run.systemCalls)] : []),
  ];
}

function hasSystemCallCounts(runs: readonly ChannelRun[]): boolean {
  return runs.every(({ systemCalls }) => systemCalls >= 0);
}

/** Targets on the counters of all runs together. */
function countTargets(runs: readonly ChannelRun[]): readonly Target[] {
  const sum = (of: (run: ChannelRun) => number): number =>
    runs.reduce((total, run) => total + of(run), 0);
  const work = sum((run) => run.workRequests);
  return [
    atMost(
      'bytes copied between registered memory and the wire',
      0,
      sum((run) => run.copiedBytes),
    ),
    atMost(
      'allocations after the first message',
      0,
      sum((run) => run.allocations),
    ),
    atMost('doorbells per work request', 1, sum((run) => run.doorbells) / work),
    ...(hasSystemCallCounts(runs)
      ? [
          atMost(
            'system calls per work request',
            SYSTEM_CALLS_MAX,
            sum((run) => run.systemCalls) / work,
          ),
        ]
      : []),
    atMost(
      'completions per work request',
      SIGNALLED_SHARE_MAX,
      sum((run) => run.completions) / work,
    ),
  ];
}

async function measureLatency(plan: Plan, bytes: number): Promise<BenchResult> {
  const { end, version, repetitions, options } = plan;
  return await measureCase({
    // dwcp sleeps on a completion channel, whereas ib_write_lat busy-polls memory.
    case: `half a round trip of ${bytes} bytes`,
    unit: 'us',
    higherIsBetter: false,
    warmups: 0,
    repetitions,
    floor: null,
    ours: { name: 'dwcp', run: () => runChannelLatency(end, bytes) },
    peers: [
      {
        name: `ib_write_lat ${version} -s ${bytes}, typical`,
        run: () => runWriteLatency(end, bytes),
      },
    ],
    onProgress: options.onProgress,
  });
}

/**
 * Measures the whole data plane of a migration, checksums included: zero-copy writes against the
 * ring buffers.
 */
async function measureRegions(plan: Plan, sizeBytes: number): Promise<readonly BenchResult[]> {
  const { end, repetitions, options } = plan;
  const shape = { address: end.address, streams: REGION_STREAMS, sizeBytes };
  const name = `a region of ${formatBytes(sizeBytes)} over ${REGION_STREAMS} queue pairs`;
  const runs: RegionRun[] = [];
  const rings: RegionRun[] = [];
  const take = async (isZeroCopy: boolean, into: RegionRun[]): Promise<number> => {
    const run = await runRegions({ ...shape, isZeroCopy });
    into.push(run);
    return run.bytes / run.seconds;
  };
  const result = await measureCase({
    case: name,
    unit: 'bytes/s',
    higherIsBetter: true,
    warmups: 0,
    repetitions,
    ours: { name: 'dwcp, written from region to region', run: () => take(true, runs) },
    peers: [{ name: 'dwcp, through rings', run: () => take(false, rings) }],
    floor: lineRate(end),
    targets: () => regionTargets(runs),
    onProgress: options.onProgress,
  });
  const perGib = (what: string, of: (run: RegionRun) => number, from = runs): BenchResult =>
    sideResult(
      `${name}: ${what} per GiB`,
      '1/GiB',
      false,
      from.map((run) => (of(run) / run.bytes) * GIB),
    );
  const copied = ({ source, target }: RegionRun): number =>
    source.regionCopiedBytes + target.regionCopiedBytes;
  return [
    result,
    perGib('writes of pages', ({ source }) => source.directRequests),
    perGib('doorbell writes and credits', ({ source }) => source.workRequests),
    perGib('calls to the card', ({ source }) => source.doorbells),
    perGib('completions of sends', ({ source }) => source.completions),
    perGib('bytes copied, region to region,', copied),
    perGib('bytes copied, through rings,', copied, rings),
  ];
}

function regionTargets(runs: readonly RegionRun[]): readonly Target[] {
  const sum = (of: (run: RegionRun) => number): number =>
    runs.reduce((total, run) => total + of(run), 0);
  const work = sum(({ source }) => source.workRequests + source.directRequests);
  return [
    atMost(
      'bytes copied between regions and the wire',
      0,
      sum(({ source, target }) => source.regionCopiedBytes + target.regionCopiedBytes),
    ),
    atMost('calls to the card per work request', 1, sum(({ source }) => source.doorbells) / work),
    atMost(
      'completions per work request',
      SIGNALLED_SHARE_MAX,
      sum(({ source }) => source.completions) / work,
    ),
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
  try {
    return readFileSync(join(directory, 'gid_attrs/types', index), 'utf8').trim();
  } catch {
    return null;
  }
}

/** The port's line rate, or null for a software device, whose reported rate is meaningless. */
function lineRate({ device, port }: RdmaEnd): Floor | null {
  if (!existsSync(join(INFINIBAND, device, 'device'))) return null;
  const text = readFileSync(join(INFINIBAND, device, 'ports', String(port), 'rate'), 'utf8');
  const gigabits = Number.parseFloat(text);
  return gigabits > 0 ? { name: `line rate, ${text.trim()}`, value: (gigabits * 1e9) / 8 } : null;
}
