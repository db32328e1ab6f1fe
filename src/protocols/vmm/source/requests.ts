/**
 * The requests to the state machine that drives the source QEMU, and their results. They are the
 * same whether dwcp copies the RAM itself or QEMU's migration stream carries it.
 */
import type { RoundReport } from '../../../ports/hypervisor.ts';
import type { PauseCause, QmpEvent } from '../../../ports/vmm/process.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { parseMigrationInfo } from '../status.ts';

/**
 * The methods of `OutgoingMigration` that are passed as requests to the state machine that drives
 * the source QEMU.
 */
export type Request =
  | 'round'
  | 'throttle'
  | 'stopAndCopy'
  | 'freezeForSwitchover'
  | 'stopForPostcopy'
  | 'postcopy';

export type SourceEffect<Tag> =
  | {
      readonly type: 'done';
      readonly request: Request;
      readonly outcome: Outcome<RoundReport | undefined>;
    }
  /** A failure that no pending request reports. */
  | { readonly type: 'fail'; readonly error: DwcpError }
  /**
   * Records in the VM's run directory who paused the VM, so that a restarted agent knows whether to
   * resume it. Answered like a QMP command.
   */
  | { readonly type: 'recordPauseCause'; readonly tag: Tag; readonly cause: PauseCause }
  /**
   * Fails if the VM's configuration has changed since it was sent to the destination, which started
   * its QEMU from it.
   */
  | { readonly type: 'checkUnchanged'; readonly tag: Tag };

/** The effects that report to the migration session. */
export type SourceReport = Extract<SourceEffect<never>, { readonly type: 'done' | 'fail' }>;

export function requestSucceeded(request: Request, report?: RoundReport): SourceReport {
  return { type: 'done', request, outcome: succeeded(report) };
}

export function requestFailed(request: Request, error: DwcpError): SourceReport {
  return { type: 'done', request, outcome: failed(error) };
}

/**
 * The `PauseCause` to record while dwcp has not paused the migrating VM. It tells a restarted agent
 * whether it may resume the VM: not if the operator had paused it.
 */
export function pauseCauseWhileMigrating(isPausedByOperator: boolean): PauseCause {
  return isPausedByOperator ? 'own' : 'moving';
}

/** The new status of QEMU's migration. Null for any other event. */
export function migrationStatus({ name, data }: QmpEvent): string | null {
  return name === 'MIGRATION' ? String(data['status']) : null;
}

/**
 * The error for a QEMU migration that failed or was cancelled. QEMU's reason is taken from `query`,
 * the outcome of a `query-migrate`.
 */
export function qemuMigrationFailedError(status: string, query: Outcome<unknown>): DwcpError {
  const why = query.ok ? (parseMigrationInfo(query.value).errorText ?? 'no reason given') : '';
  return new DwcpError('ERR_DWCP_GUEST_FAILED', `QEMU's migration ${status}: ${why}`, {
    hint: 'Check the log of the agent on the destination, then migrate again.',
  });
}

export function vmStillRunningError(vm: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_GUEST_STATE',
    `dwcp paused "${vm}" for the migration, but QEMU reports that it still runs`,
    {
      hint: 'Check that no other program resumes the VM, then migrate again.',
    },
  );
}
