/** The headline's cases: which guests cross which link, the tunings of virsh, and the targets. */
import { availableParallelism } from 'node:os';
import { formatBytes } from '../../src/util/units.ts';
import {
  firmwareGuests,
  SMALL_LINUX,
  WRITER_FILL_PERCENT,
  writerGuest,
} from './guests/counting.ts';
import { debianGuest } from './guests/debian.ts';
import { DEBIAN_BYTES, DEBIAN_GUESTS, lightServer } from './guests/debian-roles.ts';
import { keyValueGuest } from './guests/key-value.ts';
import { across, type Link, LOOPBACK, limitedTo, SWITCH } from './links.ts';
import type { Limit, Match, Peer } from './match.ts';
import {
  DEFAULT,
  multifd,
  POSTCOPY,
  shrinking,
  type Tuning,
  throttled,
  withBbr,
  withTls,
  xbzrle,
  zstd,
} from './tunings.ts';

export interface Workload {
  /** The writing guest. */
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
  readonly keyValueBytes: number;
  /** The server of the `lan` cases, and each one of `evacuation` and `wan`. */
  readonly lanBytes: number;
  readonly serverBytes: number;
  /** The numbers of multifd channels from which the best is found. */
  readonly channels: readonly number[];
}

const DATABASE = 'Debian with PostgreSQL, 1 GiB of private RAM that is mostly page cache';
const BUSY_CACHE = 'Redis with 400,000 orders under 8,000 SETs a second';
const BUSY_DATABASE = 'PostgreSQL with 120,000 orders, which pgbench updates at random';
const GIGABIT = limitedTo(1000);
const GIGABIT_WITH_STORAGE: Link = { ...GIGABIT, carriesStorage: true };
/** On a slow link the level decides. More channels than cores gain nothing. */
const CHANNELS = Math.min(8, availableParallelism());
const NO_MORE_WORK_LOST = limit('work lost', 'best tuning', 1);

/**
 * The worst of a case's matches counts. XBZRLE excludes compression, so its first pass alone takes
 * longer than a whole migration with zstd. It is tried only where it is at its best.
 */
export const CASES = {
  small: () => [
    {
      work: 'Linux with 512 MiB, of which 50 are random',
      guests: [SMALL_LINUX],
      link: SWITCH,
      tunings: { 'best tuning': [multifd(2), zstd(2, 1)] },
      limits: [limit('time', 'default', 1.2)],
    },
  ],
  drain: () => [
    {
      work: 'a drain of six domains of 64 MiB',
      guests: firmwareGuests(6),
      link: SWITCH,
      order: 'drain',
      tunings: { 'best tuning': [multifd(2), zstd(2, 1)] },
      limits: [limit('time', 'default', 1.2)],
    },
  ],
  lan: (workload) => [
    {
      ...onLan(workload, GIGABIT),
      limits: [
        limit('time', 'default', 0.25),
        limit('time', 'best tuning', 0.7),
        limit('bytes', 'best tuning', 0.6),
      ],
    },
  ],
  'lan-one-link': (workload) => [
    {
      ...onLan(workload, GIGABIT_WITH_STORAGE),
      limits: [limit('time', 'default', 0.5), limit('time', 'best tuning', 1)],
    },
  ],
  evacuation: ({ serverBytes }) => [
    {
      work: `a drain of four servers of ${formatBytes(serverBytes)} from one template`,
      guests: [1, 2, 3, 4].map((number) =>
        debianGuest({ role: lightServer('services', serverBytes, number), layout: 'raw' }),
      ),
      link: GIGABIT_WITH_STORAGE,
      order: 'drain to one host',
      // Each of the four migrations has this many channels.
      tunings: { 'best tuning': zstdAtGigabit([1, 2]) },
      limits: [
        limit('time', 'default', 0.3),
        limit('time', 'best tuning', 0.7),
        limit('bytes', 'best tuning', 0.7),
      ],
    },
  ],
  wan: ({ serverBytes, channels }) =>
    (['wan', 'long'] as const).map((profile) => ({
      work: `a server of ${formatBytes(serverBytes)} with its disk`,
      guests: [
        debianGuest({ role: lightServer('services', serverBytes, 1), layout: 'local-qcow2' }),
      ],
      link: across(profile),
      // Under loss, more connections gain more than further cores would.
      tunings: {
        'best tuning': [6, 3].map((level) =>
          withBbr(shrinking(3, zstd(Math.max(...channels), level))),
        ),
      },
      cutsOffDefault: true,
      limits: [limit('time', 'best tuning', 0.5)],
    })),
  'private-ram': (workload) => [
    {
      ...writing(workload, 'private', [withTls(DEFAULT)]),
      limits: [
        limit('time', 'default', 2),
        limit('busiest single thread', 'default', 1 / 3),
        limit('time', 'TLS', 0.35),
        limit('downtime', 'TLS', 1),
      ],
    },
  ],
  encrypted: (workload) => [
    {
      ...writing(workload, 'shared', workload.channels.map(multifd).map(withTls)),
      limits: [limit('time', 'TLS', 0.33), limit('downtime', 'TLS', 1)],
    },
  ],
  server: (workload) => [
    {
      ...database(workload, 'server', 'with a shared disk'),
      limits: [limit('time', 'default', 0.2), limit('downtime', 'default', 1)],
    },
  ],
  'server-no-disk': (workload) => [
    {
      ...database(
        workload,
        'server whose disk is of no help',
        'none of which is found on its disk',
      ),
      limits: [limit('time', 'best tuning', 1), limit('downtime', 'best tuning', 1)],
    },
  ],
  'real-guest': ({ keyValueBytes, channels }) => [
    {
      work: `a key-value server with ${formatBytes(keyValueBytes)} of shared RAM`,
      guests: [keyValueGuest(keyValueBytes)],
      link: GIGABIT,
      tunings: { 'best tuning': zstdAtGigabit(channels) },
      limits: [limit('time', 'best tuning', 1), limit('downtime', 'best tuning', 1)],
    },
  ],
  'busy-cache': () => [
    {
      ...onSlowLink(BUSY_CACHE, 'busy Redis', 50, throttledZstd(3, [9, 6])),
      limits: [limit('time', 'best tuning', 0.5), NO_MORE_WORK_LOST],
    },
  ],
  'busy-cache-gigabit': () => [busyAtGigabit(BUSY_CACHE, 'busy Redis')],
  'busy-database': () => [
    {
      ...onSlowLink(BUSY_DATABASE, 'busy PostgreSQL', 30, throttledZstd(3, [9, 12])),
      limits: [limit('time', 'best tuning', 0.7), NO_MORE_WORK_LOST],
    },
  ],
  'busy-database-gigabit': () => [busyAtGigabit(BUSY_DATABASE, 'busy PostgreSQL')],
  'small-updates': () => [
    {
      ...onSlowLink(
        '30,000 writes of 20 bytes a second, all over 640 MiB of rows',
        'small updates',
        100,
        [...throttledZstd(4, [6]), shrinking(20, xbzrle(DEBIAN_BYTES))],
      ),
      limits: [limit('time', 'best tuning', 0.5)],
      forbidsThrottle: true,
    },
  ],
  'random-writes': () => [
    {
      ...onSlowLink(
        '24 MiB rewritten with random bytes at 10,000 pages a second',
        'random writes',
        40,
        throttledZstd(2, [12]),
      ),
      limits: [limit('time', 'best tuning', 0.5)],
    },
  ],
  'whole-vm': () => [
    {
      ...onSlowLink(
        `${DATABASE}, with its qcow2 disk copied`,
        'server with a local disk',
        100,
        quietZstd([9]),
      ),
      limits: [limit('time', 'best tuning', 0.4)],
    },
  ],
  'whole-vm-on-base': () => [
    {
      ...onSlowLink(
        `${DATABASE}, with its overlay copied onto a base that both hosts have`,
        'server with a local overlay',
        100,
        quietZstd([9, 6]),
      ),
      limits: [limit('time', 'best tuning', 0.33)],
    },
  ],
  heap: () =>
    (
      [
        ['a quiet Redis with 400,000 orders', 'quiet Redis'],
        ['a quiet JVM with 200,000 orders as objects', 'quiet JVM'],
      ] as const
    ).map(([work, guest]) => ({
      ...onSlowLink(work, guest, 50, quietZstd([9, 12])),
      limits: [limit('time', 'best tuning', 0.8)],
    })),
} satisfies Record<string, (workload: Workload) => readonly Match[]>;

export type CaseName = keyof typeof CASES;

type Setting = Omit<Match, 'limits'>;
type DebianName = keyof typeof DEBIAN_GUESTS;

function limit(figure: Limit['figure'], peer: Peer, ratioMax: number): Limit {
  return { figure, peer, ratioMax };
}

function onLan({ lanBytes, channels }: Workload, link: Link): Setting {
  return {
    work: `a server of ${formatBytes(lanBytes)}`,
    guests: [debianGuest({ role: lightServer('archive', lanBytes, 1), layout: 'raw' })],
    link,
    tunings: { 'best tuning': zstdAtGigabit(channels) },
  };
}

function writing(workload: Workload, ram: 'private' | 'shared', TLS: readonly Tuning[]): Setting {
  const { memoryBytes, dirtyBytesPerSec, channels } = workload;
  const [size, rate] = [memoryBytes, dirtyBytesPerSec].map(formatBytes);
  return {
    work: `${size} of ${ram} RAM, ${WRITER_FILL_PERCENT} % random, writing ${rate}/s`,
    guests: [writerGuest(ram, memoryBytes, dirtyBytesPerSec)],
    link: LOOPBACK,
    tunings: { 'best tuning': channels.map(multifd), TLS },
  };
}

function database({ channels }: Workload, guest: DebianName, detail: string): Setting {
  const tunings = [3, 6, 1].map((level) => withBbr(zstd(Math.max(...channels), level)));
  return {
    work: `${DATABASE}, ${detail}`,
    guests: [debianGuest(DEBIAN_GUESTS[guest])],
    link: limitedTo(250),
    tunings: { 'best tuning': tunings },
  };
}

function onSlowLink(
  work: string,
  guest: DebianName,
  megabitsPerSec: number,
  tunings: readonly Tuning[],
): Setting {
  return {
    work,
    guests: [debianGuest(DEBIAN_GUESTS[guest])],
    link: limitedTo(megabitsPerSec),
    tunings: { 'best tuning': tunings.map(withBbr), 'post-copy': [POSTCOPY] },
    cutsOffDefault: true,
  };
}

function busyAtGigabit(work: string, guest: DebianName): Match {
  const unthrottled = [1, 3].map((level) => shrinking(3, zstd(CHANNELS, level)));
  const moreChannels = withBbr(shrinking(3, zstd(8, 1)));
  return {
    work,
    guests: [debianGuest(DEBIAN_GUESTS[guest])],
    link: GIGABIT,
    tunings: { 'best tuning': [...unthrottled, moreChannels, ...throttledZstd(3, [1])] },
    cutsOffDefault: true,
    limits: [limit('time', 'best tuning', 0.8), NO_MORE_WORK_LOST],
  };
}

/** Level 1 is QEMU's default. A higher one can only win with more cores, and so with the most channels. */
function zstdAtGigabit(channels: readonly number[]): Tuning[] {
  const most = Math.max(...channels);
  const counts = channels.toSorted((one, other) => other - one);
  return [...counts.map((count) => zstd(count, 1)), withBbr(zstd(most, 1)), zstd(most, 3)];
}

function throttledZstd(switchoverGain: number, levels: readonly number[]): Tuning[] {
  return levels.map((level) => shrinking(switchoverGain, throttled(zstd(CHANNELS, level))));
}

function quietZstd(levels: readonly number[]): Tuning[] {
  return levels.map((level) => shrinking(4, zstd(CHANNELS, level)));
}
