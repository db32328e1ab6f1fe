/** Tracks the one leadership transfer in progress, and reports its outcome to the requester. */
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';

export class LeadershipTransfer {
  #done: Completion<void> | null = null;

  /** Returns false, after failing `done`, if a transfer cannot start now. */
  begin(to: string, isRunning: boolean, done: Completion<void>): boolean {
    if (this.#done === null && isRunning) {
      this.#done = done;
      return true;
    }
    const why =
      this.#done === null
        ? "this host's consensus service is not running"
        : 'another transfer is in progress';
    done(failed(transferFailedError(to, why)));
    return false;
  }

  ended(to: string, ok: boolean, reason: string): void {
    const done = this.#done;
    this.#done = null;
    done?.(ok ? succeeded(undefined) : failed(transferFailedError(to, reason)));
  }

  close(error: DwcpError): void {
    this.#done?.(failed(error));
    this.#done = null;
  }
}

function transferFailedError(to: string, reason: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `leadership was not transferred to ${to}: ${reason}`,
    {
      hint: 'Send the request to the current leader, and check that it can reach the new one.',
    },
  );
}
