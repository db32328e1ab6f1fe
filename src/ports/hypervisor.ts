/**
 * The interface to a hypervisor: running VMs, and the source and destination of a migration. Every
 * kind of VM migrates by the calls below (`*` means repeated), and decides itself how to find dirty
 * pages and transfer its state. Each optional member is a capability.
 *
 *   source       preflight -> openOutgoing -> round* -> stopAndCopy -> freezeForSwitchover
 *                -> (the freeze is recorded, and the destination told) -> digests -> destroySource
 *   destination  prepareIncoming -> loaded -> (the log commits the new owner) -> resume
 *
 * A failed migration ends with `abort` at the source and `discard` at the destination. If an agent
 * crashes during pre-copy, both VM processes and the received pages survive. The hosts continue:
 *
 *   source       openOutgoing -> compareReceived* -> round* ...
 *   destination  adopt or suspend -> prepareIncoming -> hashReceived* ...
 */

import type { Completion } from '../util/errors.ts';
import type { GuestDescription } from './guest-description.ts';
import type { MigratedKind, ProcessKind } from './guest-kinds.ts';
import type { Guest, GuestReference } from './hypervisor/guest.ts';
import type { IncomingGuest, IncomingOptions } from './hypervisor/incoming.ts';
import type { IncomingEndpoint } from './vmm/endpoint.ts';
import type { MigrationWarnings } from './warnings.ts';

export type * from './guest-description.ts';
export type * from './hypervisor/guest.ts';
export type * from './hypervisor/handle.ts';
export type * from './hypervisor/incoming.ts';
export type * from './hypervisor/outgoing.ts';
export type { IncomingEndpoint, MigratedKind, ProcessKind };

export interface Hypervisor {
  readonly kind: MigratedKind;
  /**
   * Takes over a running or frozen VM that an earlier agent process left. Null means that the
   * kernel knows its process to be gone. After any error, the process may be alive.
   */
  adopt(reference: GuestReference, done: Completion<Guest | null>): void;
  /** Kills a process that `adopt` cannot take over. Done when it has exited. */
  kill(reference: GuestReference, done: Completion<void>): void;
  /**
   * Creates the destination VM for one migration attempt. Fails with a preflight error when this
   * host cannot accept the VM.
   */
  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void;
  /** A dry run of `prepareIncoming`, which leaves nothing behind. */
  checkIncoming(
    description: GuestDescription,
    done: Completion<MigrationWarnings | null>,
    mayPostcopy?: boolean,
  ): void;
  /**
   * Marks the process as a managed VM, so that it is never killed as an orphan, even if its record
   * is lost. Never throws.
   */
  markManaged(reference: GuestReference): void;
  /** What the hypervisor has recorded about a process that has exited. Never throws. */
  exitCauseOf(reference: GuestReference): ExitCause;
  /** Kills the processes of unfinished starts and migrations, except those in `keep`. */
  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void;
}

/**
 * - `migrated`: another program may have migrated the VM, so that it runs on outside the cluster.
 * - `shutDown`: its guest powered off, or somebody ended it through its hypervisor.
 */
export type ExitCause = 'migrated' | 'shutDown' | 'unknown';
