/**
 * The cost of AES-GCM on a link: encrypted against unencrypted throughput over loopback, and
 * encrypted goodput over each lab profile with the settings of internet mode. Pages are random, so
 * compression does not help.
 */
import { execFileSync } from 'node:child_process';
import { cpus } from 'node:os';
import { PROFILES, type WanProfile } from '../../src/lab/wan/profiles.ts';
import { withWan } from '../../src/lab/wan/wan.ts';
import { resolveLinkSettings } from '../../src/protocols/link/mode-settings.ts';
import { assert } from '../../src/util/assert.ts';
import { formatBytes } from '../../src/util/units.ts';
import type {
  Bench,
  BenchDocument,
  BenchResult,
  BenchRunOptions,
  PeerResult,
} from '../document.ts';
import { benchDocument, measureCase } from '../harness.ts';
import { atLeast, median } from '../statistics.ts';
import { runOurs, type Shape } from './transport-runs.ts';

const MIB = 2 ** 20;
const KEY_BITS = [128, 256] as const;
/** The region is larger than any CPU cache. */
const LOOPBACK: Shape = { streams: 8, chunkBytes: MIB, regionBytes: 256 * MIB, passes: 4 };
const QUICK: Shape = { streams: 2, chunkBytes: MIB, regionBytes: 16 * MIB, passes: 2 };
/** A run is long enough to make the streams' ramp-up negligible. */
const WAN_SECONDS = 20;
const WAN_PASS_BYTES_MAX = 256 * MIB;
const WAN_SETTINGS = resolveLinkSettings('internet', {
  streams: 'auto',
  chunkBytes: 'auto',
  congestionControl: 'auto',
});
/** The goodput targets as a share of the link's rate, by loss. The lossiest link has no target. */
const GOODPUT_SHARES: readonly { readonly lossPercentMax: number; readonly share: number }[] = [
  { lossPercentMax: 0.1, share: 0.9 },
  { lossPercentMax: 0.5, share: 0.8 },
];

export const encryptionBench: Bench = {
  name: 'encryption',
  describe:
    'links encrypted with AES-GCM: against plain ones on loopback, and goodput over the WAN of the lab',
  run: runEncryptionBench,
};

async function runEncryptionBench(options: BenchRunOptions): Promise<BenchDocument> {
  const results: BenchResult[] = [];
  for (const keyBits of KEY_BITS) results.push(await measureLoopback(keyBits, options));
  const profiles = options.quick ? (['wan'] as const) : (Object.keys(PROFILES) as WanProfile[]);
  for (const profile of profiles) results.push(await measureWan(profile, options));
  return benchDocument('encryption', results);
}

async function measureLoopback(
  keyBits: (typeof KEY_BITS)[number],
  { quick, onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  const shape = quick ? QUICK : LOOPBACK;
  const cipher = `aes-${keyBits}-gcm`;
  const bytesPerSec = async (bits: 0 | 128 | 256): Promise<number> =>
    (await runOurs(shape, { keyBits: bits })).bytesPerSec;
  const size = formatBytes(shape.regionBytes * shape.passes);
  return measureCase({
    case: `tcp loopback, ${cipher}, streams=${shape.streams}, ${size}`,
    unit: 'bytes/s',
    higherIsBetter: true,
    ours: { name: 'sealed', run: () => bytesPerSec(keyBits) },
    peers: [
      { name: 'plain', run: () => bytesPerSec(0) },
      {
        name: `openssl speed -multi ${cpus().length} -evp ${cipher}, sealed and opened`,
        run: async () => cipherBytesPerSec(cipher, shape.chunkBytes),
      },
    ],
    floor: null,
    repetitions: quick ? 1 : 5,
    warmups: quick ? 0 : 1,
    targets: ({ samples }, [plain, encrypting]) => [
      atLeast('of 1/(1/plain + 1/gcm)', 0.9, shareOfBound(samples, plain, encrypting)),
    ],
    onProgress,
  });
}

/** The median share of the bound 1 / (1/plain + 1/cipher), with all three rates taken from the same turn. */
function shareOfBound(
  encrypted: readonly number[],
  plain: PeerResult | undefined,
  cipher: PeerResult | undefined,
): number {
  return median(
    encrypted.map((rate, run) => {
      const alone = [plain?.samples[run], cipher?.samples[run]];
      return rate * alone.reduce<number>((sum, each) => sum + 1 / (each ?? Number.NaN), 0);
    }),
  );
}

/**
 * The rate of encrypting plus decrypting on all cores, because both ends of the link share this
 * machine.
 */
function cipherBytesPerSec(cipher: string, blockBytes: number): number {
  const rate = (direction: readonly string[]): number => {
    const flags = ['-mr', '-elapsed', '-seconds', '1', '-multi', `${cpus().length}`];
    const args = ['speed', ...flags, '-bytes', `${blockBytes}`, ...direction, '-evp', cipher];
    const output = execFileSync('openssl', args, {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    const total = /^\+F:\d+:[^:]+:([\d.]+)$/m.exec(output)?.[1];
    assert(total !== undefined, `openssl speed said no rate: ${output}`);
    return Number(total);
  };
  return 1 / (1 / rate([]) + 1 / rate(['-decrypt']));
}

async function measureWan(
  profile: WanProfile,
  { quick, onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  const { rateBitsPerSec, lossPercent } = PROFILES[profile];
  const { streams, chunk, congestionControl } = WAN_SETTINGS;
  const bytes = Math.ceil(((rateBitsPerSec / 8) * (quick ? 1 : WAN_SECONDS)) / MIB) * MIB;
  const passes = Math.ceil(bytes / WAN_PASS_BYTES_MAX);
  const shape: Shape = {
    streams: streams.start,
    chunkBytes: chunk.startBytes,
    regionBytes: Math.ceil(bytes / passes / MIB) * MIB,
    passes,
  };
  const share = GOODPUT_SHARES.find(({ lossPercentMax }) => lossPercent <= lossPercentMax)?.share;
  const run = (): Promise<number> =>
    withWan({ profile }, async (wan) => {
      const path = { keyBits: 128, congestionControl, wan } as const;
      return ((await runOurs(shape, path)).bytesPerSec * 8) / rateBitsPerSec;
    });
  const size = formatBytes(shape.regionBytes * passes);
  return measureCase({
    case: `${profile}: sealed goodput, streams=${shape.streams}, ${congestionControl}, ${size}`,
    unit: 'share of the rate',
    higherIsBetter: true,
    ours: { name: 'aes-128-gcm', run },
    peers: [],
    floor: { name: 'the rate of the link', value: 1 },
    repetitions: quick ? 1 : 5,
    warmups: 0,
    targets: ({ median: measured }) =>
      share === undefined ? [] : [atLeast('share of the rate', share, measured)],
    onProgress,
  });
}
