/** What the node passes to the session of an outgoing migration. */

import type { MigrationReceipt } from '../../api.ts';
import type { Guest, OutgoingOptions } from '../../ports/hypervisor.ts';
import type { SourceMigrationSpec } from '../../protocols/migration/source/types.ts';
import type { SourceResult } from '../../protocols/migration/source.ts';
import type { MigrationParameters } from '../../protocols/migration/types.ts';
import type { Completion } from '../../util/errors.ts';
import type { SessionDependencies, SessionLink, SessionStatus } from './shell.ts';

export interface SourceSpec extends SourceMigrationSpec {
  /**
   * The VM to migrate. Null if the migration is recovered after an agent restart and the VM's
   * process is gone; the session then only determines the outcome and removes its stored record.
   */
  readonly guest: Guest | null;
  /** If the destination is busy, the migration is queued again instead of failing. */
  readonly mayWait?: boolean;
}

export interface SourceSessionOptions extends SourceSpec, SessionDependencies {
  readonly from: string;
  readonly link: SessionLink | null;
  /** The link's current bandwidth limit in bytes per second; 0 is unlimited. */
  readonly maxBandwidth: () => number;
  /**
   * Whether a newer process of the VM runs or is arriving on this host. If so, this session must
   * not delete the VM's record.
   */
  readonly hasNewerVmProcess: () => boolean;
  /** Has the node keep the frozen copy. Completes after the attempt to store that. */
  readonly onDifferenceFound: (done: Completion<void>) => void;
  readonly wallMs: () => number;
  readonly publish: (status: SessionStatus) => void;
  /** Called once, even when the session fails. */
  readonly finished: Completion<SourceSessionResult>;
}

export interface SourceSessionResult {
  readonly result: SourceResult;
  readonly receipt: MigrationReceipt | null;
  /** The destination was busy, so the VM stayed and the migration will be retried. */
  readonly willRequeue: boolean;
}

/** The hypervisor's options that follow from the request and from this attempt's `parameters`. */
export function buildOutgoingOptions(
  options: SourceSessionOptions,
  parameters: MigrationParameters,
): Omit<OutgoingOptions, 'link' | 'endpoint' | 'digestKey' | 'onWritten' | 'onFailure'> {
  const { asked } = options;
  const { transferId, epoch, migrationId, maxDowntimeMs, memoryBytes, disks = [] } = parameters;
  return {
    transferId,
    epoch,
    migrationId,
    maxDowntimeMs,
    maxDowntimeCeilingMs: asked?.maxDowntimeCeilingMs ?? maxDowntimeMs,
    maxBandwidth: options.maxBandwidth(),
    memoryBytes,
    disks,
    mayPostcopy: parameters.allowPostcopy,
    verifies: parameters.verify !== 'off',
    profile: asked?.profile ?? 'v3',
    launch: parameters.launch,
  };
}
