/**
 * The events of a site. The checkers and the saboteur subscribe to them. Simulated operators cannot
 * see them.
 */
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import type { NodeEvent } from '../../src/api.ts';
import type { OwnershipCommand, VmOwnership } from '../../src/ports/ownership/types.ts';
import type { Plan } from '../../src/ports/placement.ts';
import type { VmSpec } from '../../src/ports/vms.ts';
import type { DwcpError, Outcome } from '../../src/util/errors.ts';
import type { RecordStep } from '../agents/observed-storage.ts';
import type { StrayWriter } from '../hypervisor/disk/storage.ts';
import type { GuestProcess } from '../hypervisor/guest-process.ts';
import type { SimHost } from '../world/world.ts';
import type { Call } from './operator/commands.ts';

/** One process of a VM. */
export interface Copy {
  readonly process: GuestProcess;
  readonly bornUs: number;
  /** The process was killed by a fault or directly by an operator, not by an agent. */
  isKilledFromOutside: boolean;
  /** The process was released, or its host's data directory was emptied or restored while it lived. */
  isForgotten: boolean;
}

interface JournalEvents {
  readonly agentStarted: { readonly node: SpawnedNode };
  /** The agent exited by itself. `hadStarted` is false if it failed during startup. */
  readonly agentExited: { readonly error: DwcpError; readonly hadStarted: boolean };
  readonly event: { readonly event: NodeEvent };
  /** The host applied a change of a VM's entry. */
  readonly entry: { readonly vm: string; readonly now: VmOwnership | null };
  /** The host sends a command to the log, and gets its outcome. */
  readonly proposed: { readonly command: OwnershipCommand };
  readonly decided: { readonly command: OwnershipCommand; readonly isCommitted: boolean };
  /** The host's guard got a deadline that thaws this process, and unblocks its writes. */
  readonly thawing: { readonly process: GuestProcess; readonly deadlineUs: number };
  readonly virshStart: {
    readonly start: { readonly vm: string };
    readonly stage: 'begun' | 'answered';
  };
  readonly record: RecordStep;
  readonly directoryReplaced: { readonly by: 'nothing' | 'backup' };
  readonly booting: { readonly vm: string; readonly spec: VmSpec };
  readonly snapshot: { readonly vm: string; readonly file: string };
  /** An agent has made a call to its libvirtd, or has got the answer. */
  readonly libvirtCall: { readonly call: string };
  /** The log has the host's report of this process. */
  readonly strayReported: { readonly writer: StrayWriter };
  readonly copyStarted: { readonly copy: Copy };
  readonly copyEnded: { readonly copy: Copy };
  readonly fencing: { readonly target: SimHost; readonly stage: 'begun' | 'succeeded' | 'failed' };
  /** A shutdown without an agent lets its host go down. */
  readonly buttonsPressed: null;
  readonly asked: { readonly call: Call };
  readonly answered: { readonly call: Call; readonly outcome: Outcome<unknown> };
  /** The host has answered this call, and then missed a forced recovery. Its effect may be undone. */
  readonly maybeLost: { readonly call: Call };
  /** An operator has followed a plan to its end. */
  readonly planEnded: { readonly plan: Plan };
}

export type Listener<K extends keyof JournalEvents> = (
  host: SimHost,
  what: JournalEvents[K],
) => void;

export class Journal {
  readonly #listeners = new Map<string, Listener<never>[]>();

  on<K extends keyof JournalEvents>(kind: K, listener: Listener<K>): void {
    this.#listeners.set(kind, [...(this.#listeners.get(kind) ?? []), listener]);
  }

  record<K extends keyof JournalEvents>(kind: K, host: SimHost, what: JournalEvents[K]): void {
    for (const listener of this.#listeners.get(kind) ?? []) listener(host, what as never);
  }
}
