/** The headline's cases: which VM migrates how, against which of QEMU's own ways, and the targets. */
import { availableParallelism } from 'node:os';
import type { LinkMode } from '../../src/ports/link-mode.ts';
import { formatBytes } from '../../src/util/units.ts';
import { DOWNTIME_LIMIT_MS } from '../migration/qemu-run.ts';
import { DEBIAN_BYTES, type DebianGuestName } from './debian-guests.ts';
import {
  DEFAULT,
  type NamedTuning,
  POSTCOPY,
  plainMultifd,
  shrinking,
  throttled,
  xbzrle,
  zstd,
} from './peers.ts';

/** The writing guest with shared or private RAM, the key-value guest, or a Debian guest. */
export type GuestName = 'shared RAM' | 'private RAM' | 'key-value guest' | DebianGuestName;

export interface Workload {
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
  readonly keyValueBytes: number;
  /** `link.mode` of the agents. */
  readonly mode: LinkMode | 'auto';
  /** The numbers of multifd channels from which the best is found. */
  readonly channels: readonly number[];
}

/** A guest on a link of that rate, or on loopback. */
interface Setting {
  readonly guest: GuestName;
  readonly megabitsPerSec?: number;
}

export interface Ours extends Setting {
  readonly name: 'dwcp';
}

export interface Peer extends Setting {
  readonly name: string;
  /** The fastest of these counts. */
  readonly tunings: readonly NamedTuning[];
  readonly hasTls?: true;
  /** The peer runs only once, and is cut off at twice the time of the side with this key. */
  readonly cutOffBy?: string;
}

export type Contender = Ours | Peer;

export interface Match {
  readonly work: string;
  readonly ours: Ours;
  /** The targets refer to the first. The others are only shown. */
  readonly peers: readonly Peer[];
  readonly ratioMax: number;
  /** Default: the first peer's downtime. */
  readonly downtimeMsMax?: number;
  /** The guest must lose no more work than with the first peer, or must not be throttled at all. */
  readonly spares?: 'work' | 'throttle';
}

export const FILL_PERCENT = 80;
const SERVER = 'Debian with PostgreSQL, 1 GiB of private RAM that is mostly page cache';
/** On a slow link the level decides. More channels than cores gain nothing. */
const CHANNELS = Math.min(8, availableParallelism());

/**
 * The worst of a case's matches counts. XBZRLE excludes compression, so its first pass alone takes
 * longer than a whole migration with zstd. It is tried only where it is at its best.
 */
export const CASES = {
  server: (workload) => [
    {
      work: `${SERVER}, a shared disk that is reached over another path, 250 Mbit/s, ${settings(workload)}, first migration`,
      ours: { name: 'dwcp', guest: 'server', megabitsPerSec: 250 },
      peers: serverPeers(workload),
      ratioMax: 0.2,
    },
  ],
  // QEMU never looks at the disk, so both cases share its runs.
  'server-no-disk': (workload) => [
    {
      work: `${SERVER}, a shared disk in which no page is found, 250 Mbit/s, ${settings(workload)}, first migration`,
      ours: { name: 'dwcp', guest: 'server whose disk is of no help', megabitsPerSec: 250 },
      peers: serverPeers(workload).toReversed(),
      ratioMax: 1,
    },
  ],
  'real-guest': (workload) => {
    const setting = { guest: 'key-value guest', megabitsPerSec: 1000 } as const;
    return [
      {
        work: `key-value server of ${formatBytes(workload.keyValueBytes)}, 1 Gbit/s, ${settings(workload)}, no warm cache`,
        ours: { name: 'dwcp', ...setting },
        peers: [bestZstd(setting, workload.channels, [3]), only(setting, DEFAULT)],
        ratioMax: 1,
      },
    ];
  },
  'private-ram': (workload) => {
    const setting = { guest: 'private RAM' } as const;
    return [
      {
        work: `${writer(workload)}, private RAM, loopback, ${settings(workload)}`,
        ours: { name: 'dwcp', ...setting },
        peers: [withTls(only(setting, DEFAULT)), only(setting, DEFAULT)],
        ratioMax: 0.35,
      },
    ];
  },
  encrypted: (workload) => {
    const setting = { guest: 'shared RAM' } as const;
    const tunings = workload.channels.map(plainMultifd);
    return [
      {
        work: `${writer(workload)}, huge pages, loopback, ${settings(workload)}`,
        ours: { name: 'dwcp', ...setting },
        peers: [withTls({ ...setting, name: 'QEMU multifd', tunings }), only(setting, DEFAULT)],
        ratioMax: 0.33,
      },
    ];
  },
  'busy-cache': (workload) => [
    {
      ...againstBest(workload, 'Redis with 400,000 orders under 8,000 SETs a second', {
        guest: 'busy Redis',
        megabitsPerSec: 50,
        tunings: [9, 6].map((level) => shrinking(3, throttled(zstd(CHANNELS, level), 99))),
      }),
      ratioMax: 0.5,
      spares: 'work',
    },
  ],
  'busy-database': (workload) => [
    {
      ...againstBest(workload, 'PostgreSQL with 120,000 orders, which pgbench updates at random', {
        guest: 'busy PostgreSQL',
        megabitsPerSec: 30,
        tunings: [9, 12].map((level) => shrinking(3, throttled(zstd(CHANNELS, level), 99))),
      }),
      ratioMax: 0.7,
      spares: 'work',
    },
  ],
  'small-updates': (workload) => [
    {
      ...againstBest(workload, '30,000 writes of 20 bytes a second, all over 640 MiB of rows', {
        guest: 'small updates',
        megabitsPerSec: 100,
        tunings: [
          shrinking(4, throttled(zstd(CHANNELS, 6), 99)),
          shrinking(20, xbzrle(DEBIAN_BYTES)),
        ],
      }),
      ratioMax: 0.5,
      spares: 'throttle',
    },
  ],
  'random-writes': (workload) => [
    {
      ...againstBest(workload, '24 MiB rewritten with random bytes at 10,000 pages a second', {
        guest: 'random writes',
        megabitsPerSec: 40,
        tunings: [shrinking(2, throttled(zstd(CHANNELS, 12), 99))],
      }),
      ratioMax: 0.5,
    },
  ],
  'whole-vm': (workload) => [
    {
      ...againstBest(workload, `${SERVER}, with its qcow2 disk copied`, {
        guest: 'server with a local disk',
        megabitsPerSec: 100,
        tunings: [shrinking(4, zstd(CHANNELS, 9))],
      }),
      ratioMax: 0.4,
    },
  ],
  'whole-vm-on-base': (workload) => [
    {
      ...againstBest(
        workload,
        `${SERVER}, with its overlay copied onto a base that both hosts have`,
        {
          guest: 'server with a local overlay',
          megabitsPerSec: 100,
          tunings: [9, 6].map((level) => shrinking(4, zstd(CHANNELS, level))),
        },
      ),
      ratioMax: 0.33,
    },
  ],
  heap: (workload) =>
    (
      [
        ['quiet Redis', 'a quiet Redis with 400,000 orders'],
        ['quiet JVM', 'a quiet JVM with 200,000 orders as objects'],
      ] as const
    ).map(([guest, work]) => ({
      ...againstBest(workload, work, {
        guest,
        megabitsPerSec: 50,
        tunings: [9, 12].map((level) => shrinking(4, zstd(CHANNELS, level))),
      }),
      ratioMax: 0.8,
    })),
} satisfies Record<string, (workload: Workload) => readonly Match[]>;

export type CaseName = keyof typeof CASES;
export const CASE_NAMES = Object.keys(CASES) as [CaseName, ...CaseName[]];

/** Cases share their runs of a side with the same key. */
export function keyOf({ guest, name }: Contender): string {
  return `${guest}, ${name}`;
}

/** dwcp against the best of the tunings, with QEMU's default and post-copy beside it. */
function againstBest(
  workload: Workload,
  work: string,
  { tunings, ...setting }: Required<Setting> & Pick<Peer, 'tunings'>,
): Omit<Match, 'ratioMax'> {
  const best = { ...setting, name: 'QEMU, tuned', tunings };
  const once = (tuning: NamedTuning) => ({ ...only(setting, tuning), cutOffBy: keyOf(best) });
  return {
    work: `${work}, ${setting.megabitsPerSec} Mbit/s, ${settings(workload)}`,
    ours: { name: 'dwcp', ...setting },
    peers: [best, once(DEFAULT), once(POSTCOPY)],
    downtimeMsMax: DOWNTIME_LIMIT_MS,
  };
}

function writer({ memoryBytes, dirtyBytesPerSec }: Workload): string {
  return `${formatBytes(memoryBytes)}, ${FILL_PERCENT} % random, writing ${formatBytes(dirtyBytesPerSec)}/s`;
}

function settings({ mode }: Workload): string {
  return mode === 'auto' ? 'default settings' : `mode ${mode}`;
}

function only(setting: Setting, tuning: NamedTuning): Peer {
  return { ...setting, name: tuning.name, tunings: [tuning] };
}

function withTls(peer: Peer): Peer {
  const tunings = peer.tunings.map((tuning) => ({ ...tuning, name: `${tuning.name} with TLS` }));
  return { ...peer, name: `${peer.name} with TLS`, tunings, hasTls: true };
}

function serverPeers({ channels }: Workload): readonly Peer[] {
  const setting = { guest: 'server', megabitsPerSec: 250 } as const;
  return [only(setting, DEFAULT), bestZstd(setting, [Math.max(...channels)], [3, 6])];
}

/** Level 1 is QEMU's default. A higher one can only win with more cores, and so with the most channels. */
function bestZstd(
  setting: Setting,
  channels: readonly number[],
  higherLevels: readonly number[],
): Peer {
  const tunings = [
    ...channels.map((count) => zstd(count, 1)),
    ...higherLevels.map((level) => zstd(Math.max(...channels), level)),
  ];
  return { ...setting, name: 'QEMU multifd-zstd', tunings };
}
