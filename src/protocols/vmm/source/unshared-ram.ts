/**
 * On the direct path QEMU still copies the memory that is not shared, above all video memory, and
 * pauses the VM only when the rest of it fits QEMU's own downtime limit. That can take long, or
 * never happen while the screen changes.
 */
import type { OutgoingOptions } from '../../../ports/hypervisor.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { execute, type QemuProcessEffect } from '../machine.ts';
import { UNLIMITED_DOWNTIME_MS } from '../settings.ts';
import { parseMigrationInfo } from '../status.ts';

/** QEMU's `downtime-limit` at first. */
export const DIRECT_DOWNTIME_LIMIT_MS = 20;

export type UnsharedRamTag = 'unsharedProgress' | 'unsharedLimit';
type Effect = QemuProcessEffect<UnsharedRamTag>;

/** QEMU had not paused the VM when the latest catch-up round began, so the downtime starts later. */
export type NotPausedYetEffect = { readonly type: 'notPausedYet' };
const NOT_PAUSED_YET: NotPausedYetEffect = { type: 'notPausedYet' };

export const QUERY_UNSHARED_PROGRESS: Effect = execute('unsharedProgress', 'query-migrate');

export type DowntimeLimits = Pick<OutgoingOptions, 'maxDowntimeMs' | 'maxDowntimeCeilingMs'>;

/** Raises QEMU's limit each time that QEMU has sent as much as there is, and then gives up. */
export class UnsharedRamConvergence {
  readonly #untriedLimitsMs: number[];
  #limitMs = DIRECT_DOWNTIME_LIMIT_MS;
  #sentBytesAtLastStep = 0;

  constructor({ maxDowntimeMs, maxDowntimeCeilingMs = maxDowntimeMs }: DowntimeLimits) {
    // The first step leaves room for the last round.
    this.#untriedLimitsMs = [maxDowntimeMs / 2, maxDowntimeMs, maxDowntimeCeilingMs];
  }

  onReply(
    tag: UnsharedRamTag,
    outcome: Outcome<unknown>,
  ): Outcome<readonly (Effect | NotPausedYetEffect)[]> {
    if (tag === 'unsharedLimit') return outcome.ok ? succeeded([]) : outcome;
    // The next round asks again.
    if (!outcome.ok) return succeeded([]);
    const { status, normalPages, zeroPages, totalBytes } = parseMigrationInfo(outcome.value);
    if (status !== 'active') return succeeded([]);
    const sentBytes = (normalPages + zeroPages) * PAGE_BYTES;
    if (sentBytes - this.#sentBytesAtLastStep <= totalBytes) return succeeded([NOT_PAUSED_YET]);
    this.#sentBytesAtLastStep = sentBytes;
    const nextMs = this.#untriedLimitsMs.shift();
    if (nextMs === undefined) return failed(notConvergingError(this.#limitMs));
    this.#limitMs = Math.max(this.#limitMs, Math.min(UNLIMITED_DOWNTIME_MS, Math.ceil(nextMs)));
    const limit = { 'downtime-limit': this.#limitMs };
    return succeeded([NOT_PAUSED_YET, execute('unsharedLimit', 'migrate-set-parameters', limit)]);
  }
}

function notConvergingError(limitMs: number): DwcpError {
  const what = `the guest changes its video memory, or other device memory, too fast to be sent within ${limitMs} ms of downtime`;
  return new DwcpError('ERR_DWCP_NOT_CONVERGING', what, {
    hint: "Allow more downtime (--max-downtime), raise the bandwidth limit (--max-bandwidth), or stop what is drawing on the guest's screen.",
  });
}
