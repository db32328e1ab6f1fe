/** The headline's cases: which VM migrates how, against which of QEMU's own ways, and the targets. */
import type { LinkMode } from '../../src/ports/link-mode.ts';
import { formatBytes } from '../../src/util/units.ts';
import { multifd, multifdZstd, ONE_STREAM, type QemuTuning } from '../migration/qemu-alone.ts';

export const CASE_NAMES = [
  'server',
  'server-no-disk',
  'real-guest',
  'private-ram',
  'encrypted',
  'unencrypted',
  'server-max-bandwidth',
  'cutover',
] as const;
/** This case has hosts of its own (`domain.ts`). */
export const DOMAIN_CASE = 'server-libvirt';
export const ENCRYPTIONS = ['on', 'off'] as const;

export type CaseName = (typeof CASE_NAMES)[number];
export type Encryption = (typeof ENCRYPTIONS)[number];
/** The writing guest with shared or private RAM, the key-value guest, or the Debian server. */
export type GuestName = 'shared' | 'private' | 'key-value' | 'server' | 'shifted-server';

/** What limits the migration between two network namespaces: the link itself, or a setting. */
export interface Link {
  readonly bitsPerSec: number;
  readonly limitedBy: 'shaper' | 'max-bandwidth';
}

export interface Workload {
  readonly memoryBytes: number;
  readonly dirtyBytesPerSec: number;
  readonly keyValueBytes: number;
  /** `link.mode` of the agents. */
  readonly mode: LinkMode | 'auto';
  /** The halves of `private-ram` to run. */
  readonly encryptions: readonly Encryption[];
  /** The numbers of multifd channels from which the best is found. */
  readonly channels: readonly number[];
}

interface Setting {
  readonly name: string;
  readonly guest: GuestName;
  readonly encryption: Encryption;
  /** Absent on loopback. */
  readonly link?: Link;
  /** The side belongs to a case with encryption off, and runs beside that case's agents. */
  readonly isInPlainCase?: true;
}

export interface Ours extends Setting {
  /** Only the cutover of a held migration is timed. */
  readonly isHeld: boolean;
}

export interface Peer extends Setting {
  /** The fastest of these counts. */
  readonly tunings: readonly { readonly name: string; readonly tuning: QemuTuning }[];
}

export type Contender = Ours | Peer;

export interface Match {
  readonly work: string;
  readonly ours: Ours;
  /** The first is the one that the case is about. A null target only shows the peer. */
  readonly peers: readonly { readonly peer: Peer; readonly ratioMax: number | null }[];
}

export interface Case {
  readonly name: CaseName;
  /** The worst of these counts. */
  readonly matches: readonly Match[];
}

export const FILL_PERCENT = 80;
export const SERVER_BYTES: number = 2 ** 30;
export const SLOW_LINK: Link = { bitsPerSec: 250e6, limitedBy: 'shaper' };
export const SERVER_RATIO_MAX = 0.2;
const GIGABIT: Link = { bitsPerSec: 1e9, limitedBy: 'shaper' };
export const SERVER = 'Debian with PostgreSQL, 1 GiB of private RAM that is mostly page cache';
export const STORAGE = 'a shared disk that is reached over another path';

export function hasSharedRam({ guest }: Contender): boolean {
  return guest === 'shared' || guest === 'key-value';
}

export function caseOf(name: CaseName, workload: Workload): Case {
  return { name, matches: MATCHES[name](workload).map(withOwnAgents) };
}

function withOwnAgents(match: Match): Match {
  if (match.ours.encryption === 'on') return match;
  const marked = <Side>(side: Side) => ({ ...side, isInPlainCase: true }) as const;
  const peers = match.peers.map((each) => ({ ...each, peer: marked(each.peer) }));
  return { ...match, ours: marked(match.ours), peers };
}

const MATCHES: Readonly<Record<CaseName, (workload: Workload) => readonly Match[]>> = {
  server: (workload) => [
    {
      work: `${SERVER}, ${STORAGE}, 250 Mbit/s, ${settings(workload, 'on')}, first migration`,
      ours: { ...ours('server', 'on'), link: SLOW_LINK },
      peers: [
        { peer: { ...oneStream('server', 'off'), link: SLOW_LINK }, ratioMax: SERVER_RATIO_MAX },
        { peer: serverZstd(workload), ratioMax: null },
      ],
    },
  ],
  // QEMU never looks at the disk, so both cases share its runs.
  'server-no-disk': (workload) => [
    {
      work: `${SERVER}, a shared disk in which no page is found, 250 Mbit/s, ${settings(workload, 'on')}, first migration`,
      ours: { ...ours('shifted-server', 'on'), link: SLOW_LINK },
      peers: [
        { peer: serverZstd(workload), ratioMax: 1 },
        { peer: { ...oneStream('server', 'off'), link: SLOW_LINK }, ratioMax: null },
      ],
    },
  ],
  'real-guest': (workload) => [
    {
      work: `key-value server of ${formatBytes(workload.keyValueBytes)}, 1 Gbit/s, ${settings(workload, 'on')}, no warm cache`,
      ours: { ...ours('key-value', 'on'), link: GIGABIT },
      peers: [
        { peer: bestZstd('key-value', GIGABIT, workload.channels, [3]), ratioMax: 1 },
        { peer: { ...oneStream('key-value', 'off'), link: GIGABIT }, ratioMax: null },
      ],
    },
  ],
  'private-ram': (workload) =>
    workload.encryptions.map((encryption) => {
      const plain = oneStream('private', 'off');
      return {
        work: `${writer(workload)}, private RAM, loopback, ${settings(workload, encryption)}`,
        ours: ours('private', encryption),
        peers:
          encryption === 'off'
            ? [{ peer: plain, ratioMax: 1.15 }]
            : [
                { peer: oneStream('private', 'on'), ratioMax: 0.35 },
                { peer: plain, ratioMax: null },
              ],
      };
    }),
  encrypted: (workload) => [onSharedRam(workload, 'on', 0.33)],
  unencrypted: (workload) => [onSharedRam(workload, 'off', 1.1)],
  'server-max-bandwidth': (workload) => {
    const link: Link = { ...SLOW_LINK, limitedBy: 'max-bandwidth' };
    return [
      {
        work: `${SERVER}, ${STORAGE}, a fast link with --max-bandwidth of 250 Mbit/s, ${settings(workload, 'on')}, first migration`,
        ours: { ...ours('server', 'on'), link },
        peers: [{ peer: { ...oneStream('server', 'off'), link }, ratioMax: SERVER_RATIO_MAX }],
      },
    ];
  },
  // No peer, because QEMU has nothing like it. A ratio to a whole migration would mislead.
  cutover: (workload) => [
    {
      work: `${writer(workload)}, held at default pacing, ${settings(workload, 'on')}; the copy was made before the clock started`,
      ours: { ...ours('shared', 'on'), name: 'dwcp, cutover of a copy made before', isHeld: true },
      peers: [],
    },
  ],
};

function onSharedRam(workload: Workload, encryption: Encryption, ratioMax: number): Match {
  return {
    work: `${writer(workload)}, huge pages, loopback, ${settings(workload, encryption)}`,
    ours: ours('shared', encryption),
    peers: [
      { peer: bestMultifd(workload, encryption), ratioMax },
      { peer: oneStream('shared', 'off'), ratioMax: null },
    ],
  };
}

function writer({ memoryBytes, dirtyBytesPerSec }: Workload): string {
  return `${formatBytes(memoryBytes)}, ${FILL_PERCENT} % random, writing ${formatBytes(dirtyBytesPerSec)}/s`;
}

function settings({ mode }: Workload, encryption: Encryption): string {
  const changed = [encryption === 'off' && 'encryption off', mode !== 'auto' && `mode ${mode}`];
  return changed.filter(Boolean).join(', ') || 'default settings';
}

function ours(guest: GuestName, encryption: Encryption): Ours {
  return {
    name: encryption === 'on' ? 'dwcp' : 'dwcp, encryption off',
    guest,
    encryption,
    isHeld: false,
  };
}

function oneStream(guest: GuestName, encryption: Encryption): Peer {
  const name = `QEMU, one stream${withTls(encryption)}`;
  return { name, guest, encryption, tunings: [{ name, tuning: ONE_STREAM }] };
}

function bestMultifd({ channels }: Workload, encryption: Encryption): Peer {
  const name = `QEMU multifd${withTls(encryption)}`;
  const tunings = channels.map((count) => ({
    name: `${name}, ${count} channels`,
    tuning: multifd(count),
  }));
  return { name, guest: 'shared', encryption, tunings };
}

/** On a slow link the level decides, and the number of channels does not. */
function serverZstd({ channels }: Workload): Peer {
  return bestZstd('server', SLOW_LINK, [Math.max(...channels)], [3, 6]);
}

/** Level 1 is QEMU's default. A higher one can only win with more cores, and so with the most channels. */
function bestZstd(
  guest: GuestName,
  link: Link,
  channels: readonly number[],
  higherLevels: readonly number[],
): Peer {
  const name = 'QEMU multifd-zstd';
  const tuned = (count: number, level: number) => ({
    name: `${name}, ${count} channels, level ${level}`,
    tuning: multifdZstd(count, level),
  });
  const tunings = [
    ...channels.map((count) => tuned(count, 1)),
    ...higherLevels.map((level) => tuned(Math.max(...channels), level)),
  ];
  return { name, guest, link, encryption: 'off', tunings };
}

function withTls(encryption: Encryption): string {
  return encryption === 'on' ? ' with TLS' : '';
}

const GUEST_TITLES: Readonly<Record<GuestName, string>> = {
  shared: 'shared RAM',
  private: 'private RAM',
  'key-value': 'key-value guest',
  server: 'server',
  'shifted-server': 'server whose disk is of no help',
};

/** Cases share their runs of a side with the same key. */
export function keyOf({ guest, name, link, isInPlainCase }: Contender): string {
  const limit = link?.limitedBy === 'max-bandwidth' ? ' with a bandwidth limit' : '';
  return `${GUEST_TITLES[guest]}${limit}, ${name}${isInPlainCase ? ', plain case' : ''}`;
}
