/** The headline's cases: which VM migrates how, against which of QEMU's own ways, and the targets. */
import type { LinkMode } from '../../src/ports/link-mode.ts';
import { formatBytes } from '../../src/util/units.ts';
import { multifd, multifdZstd, ONE_STREAM, type QemuTuning } from '../migration/qemu-alone.ts';

export const CASE_NAMES = [
  'encrypted',
  'unencrypted',
  'private-ram',
  'real-guest',
  'cutover',
] as const;
export const ENCRYPTIONS = ['on', 'off'] as const;

export type CaseName = (typeof CASE_NAMES)[number];
export type Encryption = (typeof ENCRYPTIONS)[number];
/** The writing guest with shared or private RAM, on loopback, or the key-value guest at 1 Gbit/s. */
export type GuestName = 'shared' | 'private' | 'key-value';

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

export interface Ours {
  readonly name: string;
  readonly guest: GuestName;
  readonly encryption: Encryption;
  /** Only the cutover of a held migration is timed. */
  readonly isHeld: boolean;
}

export interface Peer {
  readonly name: string;
  readonly guest: GuestName;
  readonly encryption: Encryption;
  /** The fastest of these counts. */
  readonly tunings: readonly { readonly name: string; readonly tuning: QemuTuning }[];
}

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
export const LINK_BITS_PER_SEC = 1e9;

export function caseOf(name: CaseName, workload: Workload): Case {
  return { name, matches: MATCHES[name](workload) };
}

const MATCHES: Readonly<Record<CaseName, (workload: Workload) => readonly Match[]>> = {
  encrypted: (workload) => [onSharedRam(workload, 'on', 0.5)],
  unencrypted: (workload) => [onSharedRam(workload, 'off', 1.15)],
  'private-ram': (workload) =>
    workload.encryptions.map((encryption) => ({
      work: `${writer(workload)}, private RAM, loopback, ${settings(workload, encryption)}`,
      ours: ours('private', encryption),
      peers: [{ peer: oneStream('private', encryption), ratioMax: 1.15 }],
    })),
  'real-guest': (workload) => [
    {
      work: `key-value server of ${formatBytes(workload.keyValueBytes)}, 1 Gbit/s, ${settings(workload, 'on')}, no warm cache`,
      ours: ours('key-value', 'on'),
      peers: [
        { peer: oneStream('key-value', 'off'), ratioMax: 0.5 },
        { peer: bestZstd(workload), ratioMax: 1 },
      ],
    },
  ],
  cutover: (workload) => [
    {
      work: `${writer(workload)}, held at default pacing, ${settings(workload, 'on')}; the copy was made before the clock started`,
      ours: {
        name: 'dwcp, cutover of a copy made before',
        guest: 'shared',
        encryption: 'on',
        isHeld: true,
      },
      peers: [
        { peer: bestMultifd(workload, 'on'), ratioMax: 0.15 },
        { peer: bestMultifd(workload, 'off'), ratioMax: null },
      ],
    },
  ],
};

function onSharedRam(workload: Workload, encryption: Encryption, ratioMax: number): Match {
  return {
    work: `${writer(workload)}, huge pages, loopback, ${settings(workload, encryption)}`,
    ours: ours('shared', encryption),
    peers: [{ peer: bestMultifd(workload, encryption), ratioMax }],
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

/** Level 1 is QEMU's default. Level 3 can only win with more cores, and so with the most channels. */
function bestZstd({ channels }: Workload): Peer {
  const name = 'QEMU multifd-zstd';
  const tuned = (count: number, level: number) => ({
    name: `${name}, ${count} channels, level ${level}`,
    tuning: multifdZstd(count, level),
  });
  const tunings = [...channels.map((count) => tuned(count, 1)), tuned(Math.max(...channels), 3)];
  return { name, guest: 'key-value', encryption: 'off', tunings };
}

function withTls(encryption: Encryption): string {
  return encryption === 'on' ? ' with TLS' : '';
}

/** Cases share their runs of a side with the same key. */
export function keyOf({ guest, name }: Ours | Peer): string {
  return `${guest === 'key-value' ? 'key-value guest' : `${guest} RAM`}, ${name}`;
}
