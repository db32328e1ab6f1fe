/** The status of a migration that waits in the queue, or has ended there. */

import type { MigrationPhase, MigrationStatus } from '../../../api.ts';
import { EMPTY_TRANSFER_PROGRESS } from '../../../ports/hypervisor/outgoing.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { type NodeView, toProblem } from '../../view/view.ts';
import type { MigrateCommand } from '../messages.ts';

export interface QueuedStatusInput {
  readonly from: string;
  readonly phase: MigrationPhase;
  /** What the migration waits for once its link is up. */
  readonly waitReason: string;
  readonly error: DwcpError | null;
}

export function queuedStatus(
  { migrationId, guestName: guest, options }: MigrateCommand,
  { from, phase, waitReason, error }: QueuedStatusInput,
  view: NodeView,
): MigrationStatus {
  const { to, hold, cutoverAt = null } = options;
  const holdStatus = {
    isHolding: false,
    downtimeMs: null,
    cutoverAt,
    isCuttingOver: false,
    problem: null,
  };
  return {
    ...EMPTY_TRANSFER_PROGRESS,
    migrationId,
    guest,
    from,
    to,
    side: 'source',
    phase,
    isWaiting: error === null,
    round: 0,
    totalBytes: view.guests.get(guest)?.memoryBytes ?? 0,
    goodputBytesPerSec: 0,
    maxBandwidth: options.maxBandwidth ?? 0,
    etaMs: null,
    reason: view.links.has(to) ? `queued: ${waitReason}` : `queued: waiting for a link to "${to}"`,
    hold: hold === true && error === null ? holdStatus : null,
    error: toProblem(error),
    receipt: null,
  };
}
