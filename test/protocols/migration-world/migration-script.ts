/**
 * A test's settings for a {@link MigrationWorld}: the guest's behaviour, planted bugs and faults.
 */
import type {
  DiskDescription,
  GuestReference,
  MigratedKind,
  RoundReport,
} from '../../../src/ports/hypervisor.ts';
import type { Digests } from '../../../src/ports/memory.ts';
import type { MigrateOptions } from '../../../src/ports/migration.ts';
import type { DestinationEffect } from '../../../src/protocols/migration/destination.ts';
import type { ConvergenceRemedy } from '../../../src/protocols/migration/ladder.ts';
import type { SourceEffect, SourceInput } from '../../../src/protocols/migration/source.ts';
import type { VerifyMode } from '../../../src/protocols/migration/types.ts';
import { DwcpError, type Outcome } from '../../../src/util/errors.ts';
import type { MigrationWorld } from './migration-world.ts';

export interface WorldOptions {
  readonly verify: VerifyMode;
  readonly pageCount: number;
  /** Default: a memory guest, or a QEMU where it is moved by post-copy. */
  readonly guestKind?: MigratedKind;
  /** Hooks that let a test plant a bug between a state machine and the world. */
  readonly tamper?: (effect: SourceEffect, world: MigrationWorld) => readonly SourceEffect[];
  readonly tamperInput?: (input: SourceInput) => SourceInput;
  /** What a round reports. By default everything is sent and nothing remains. */
  readonly roundReport?: (round: number) => RoundReport;
  /** The outcome of a step that helps the migration converge. By default it succeeds. */
  readonly helped?: (help: ConvergenceRemedy) => Outcome<void>;
  readonly asked?: Partial<MigrateOptions>;
  /** The guest was already paused before the migration. */
  readonly staysPaused?: boolean;
  /** As `RoundReport.mayMissWrites`. */
  readonly mayMissWrites?: boolean;
  /** As `StreamedMemory.uncompared`. */
  readonly uncompared?: string;
  /** The source can send pages again, so the hosts compare their RAM before the pause. */
  readonly canResend?: boolean;
  /** The guest does not converge, and may be moved by post-copy. */
  readonly postcopy?: boolean;
  /** The disks that migrate with the guest. */
  readonly disks?: readonly DiskDescription[];
  /** The number of a page that arrives corrupted. Disk pages are numbered after the memory's. */
  readonly damagedPage?: number;
  /** What each host reads for verification, instead of zeros. */
  readonly digestsOf?: (
    side: 'source' | 'destination',
    firstPage: number,
    pageCount: number,
  ) => Digests;
  /** The destination answers while its process starts. The test then gives it `incomingStarted`. */
  readonly isStarting?: boolean;
  /** The destination receives the whole guest, but cannot run it. */
  readonly failsToLoad?: boolean;
  readonly tamperDestination?: (effect: DestinationEffect) => readonly DestinationEffect[];
}

export const FAULTS = [
  'linkDown',
  'linkUp',
  'crashSource',
  'crashDestination',
  'cancel',
  'timer',
  'noQuorum',
  'quorum',
] as const;

export type Fault = (typeof FAULTS)[number] | 'claim' | 'claimElsewhere';

export const REFERENCE: GuestReference = {
  ...({ kind: 'memory', name: 'vm', pid: 1, startTicks: 1, socketPath: '/x' } as const),
};
export const GONE: DwcpError = new DwcpError('ERR_DWCP_GUEST_FAILED', 'its process is gone');

export const STALLED: RoundReport = {
  sentPages: 100,
  remainingBytes: 2 ** 40,
  elapsedUs: 1000,
  stopped: false,
};
