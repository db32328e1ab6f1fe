/** Errors that both sides of a migration share. */
import { DwcpError, type ErrorCode } from '../../util/errors.ts';

/** The other host sent something that the migration protocol does not allow. */
export function protocolViolation(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', what, {
    hint: 'Check that both hosts run the same release of dwcp. If they do, report this as a bug.',
  });
}

/**
 * A transfer cannot continue, but a new one, by another route or to another QEMU, may succeed.
 * While the VM runs, the source starts the copy over. Once it is paused, this is a failure like any
 * other.
 */
export class StartOverError extends DwcpError {
  constructor(reason: string, code: ErrorCode = 'ERR_DWCP_PEER_UNREACHABLE') {
    super(code, reason, { hint: 'Start the migration again.' });
  }
}

/** Adds both hosts to a destination's refusal, because its hypervisor knows neither name. */
export function admissionRefusedError(
  cause: DwcpError,
  vm: string,
  from: string,
  to: string,
): DwcpError {
  const { code, message, hint } = cause;
  return new DwcpError(code, `${to} cannot take "${vm}" from ${from}: ${message}`, {
    cause,
    ...(hint !== null && { hint }),
  });
}

export function missedWritesError(why: string): DwcpError {
  const what = `this QEMU misses writes when it migrates without KVM, and dwcp cannot find them: ${why}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'If post-copy was allowed, migrate without it. Otherwise restart the VM with KVM or with shared RAM.',
  });
}

export function outdatedDigestsError(): DwcpError {
  const what = 'cannot compare pages: a release before 0.3.0 began this migration';
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Start the migration again.',
  });
}

/** `pages` are the first few that differ. */
export function damagedRamError(vm: string, pages: readonly number[]): DwcpError {
  const what = `memory verification of "${vm}" failed: the destination's RAM no longer holds what it received, first in page ${pages.slice(0, 4).join(', ')}`;
  return new DwcpError('ERR_DWCP_VERIFY_FAILED', what, {
    hint: "Test the destination's memory, and look there for a process that writes to the RAM of the VM.",
  });
}

/** True if QEMU replied with an error. After any other failure the command may still have run. */
export function isRefusal(error: unknown): boolean {
  return error instanceof DwcpError && error.code === 'ERR_DWCP_QMP';
}
