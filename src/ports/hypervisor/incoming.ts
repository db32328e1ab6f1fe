/** The destination of a migration: an empty VM that receives memory, and runs after the commit. */

import type { Completion, DwcpError } from '../../util/errors.ts';
import type { GuestDescription } from '../guest-description.ts';
import type { DigestKey, Digests } from '../memory.ts';
import type { BulkLink, TransferIdentity } from '../transport.ts';
import type { IncomingEndpoint } from '../vmm/endpoint.ts';
import type { Launch } from '../vmm/launch-data.ts';
import type { OnProgress } from '../vmm/progress.ts';
import type { StreamDestinationOptions } from '../vmm/stream.ts';
import type { MigrationWarnings } from '../warnings.ts';
import type { Guest, GuestReference } from './guest.ts';

export interface IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  /** The current process. See {@link IncomingOptions.onStarted} and {@link IncomingOptions.onReplaced}. */
  readonly reference: GuestReference;
  readonly vmm?: VmmIncoming;
  readonly pages?: ReceivedPages | undefined;
  /**
   * Called once the source reports that everything is sent. Completes when the guest could run, and fails if
   * its RAM no longer holds what was received. In post-copy `resume` comes first, and this call completes when all memory has arrived.
   */
  loaded(done: Completion<void>): void;
  /**
   * Digests of the pages as they arrived. What the hypervisor itself writes to memory while
   * it loads the devices does not count. The answer for a disk may end early. Before `loaded`, a
   * source that can `resend` has all of the RAM read this way, starting at page 0.
   */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void;
  /** Resumes the VM. Call it only after the migration's commit entry has been applied. */
  resume(done: Completion<Guest>): void;
  /** Called when the node stops: closes the agent's handles, and leaves the VM's process alone. */
  detach(): void;
  /** Kills the incoming guest. Idempotent. */
  discard(done: Completion<void>): void;
}

/** The destination is a QEMU, which needs more of its host than memory. */
export interface VmmIncoming {
  /** What this host has to tell the operator so far. */
  readonly warnings: MigrationWarnings | null;
  /** Repeats the admission check for a cutover. */
  recheckAdmission(done: Completion<void>): void;
  /** Replaces `resume` for a VM that was paused at its source. */
  arrivePaused(done: Completion<Guest>): void;
  /** Once the VM has arrived: lets later VMs of its link copy pages from its shared RAM. */
  lendPages?(): void;
}

/** An interrupted migration can continue with the pages that have arrived. */
export interface ReceivedPages {
  /**
   * True if the next attempt can take over the memory received so far, also after an agent restart.
   * The source then asks for the hashes of those pages.
   */
  readonly keepsPages: boolean;
  /** Hashes the memory with `key`, `PAGE_HASH_BYTES` per page. No page may be written meanwhile. */
  hashReceived(
    firstPage: number,
    pageCount: number,
    key: Uint8Array,
    done: Completion<Uint8Array>,
  ): void;
  /** Stops receiving, and completes with the next attempt's {@link IncomingOptions.former}. */
  suspend(done: Completion<Guest>): void;
}

export interface IncomingOptions<L extends Launch = Launch>
  extends TransferIdentity,
    StreamDestinationOptions {
  readonly link: BulkLink;
  readonly migrationId: string;
  readonly digestKey: DigestKey;
  readonly description: GuestDescription<L>;
  /** When the hosts compare memory. If absent, they cannot compare it after the VM has resumed. */
  readonly verify?: 'after' | 'strict' | 'off';
  readonly onFailure: (error: DwcpError) => void;
  /**
   * Allows `prepareIncoming` to complete while the process is still starting, which its endpoint
   * then says with `isStarting`. Either this or `onFailure` follows, unless the migration ends.
   */
  readonly onStarted?: (reference: GuestReference) => void;
  readonly onProgress?: OnProgress;
  /**
   * Called when the destination process died and a new one replaced it, which receives all pages
   * again.
   */
  readonly onReplaced?: (reference: GuestReference, reason: string) => void;
  /** The VM of an earlier attempt, whose pages this one takes over. A QEMU is then replaced. */
  readonly former?: Guest;
}
