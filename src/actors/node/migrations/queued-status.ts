/** The status of a migration that waits in the queue, or has ended there. */
import type { MigrationPhase, MigrationStatus } from '../../../api.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { NO_TRANSFER } from '../../migration/progress.ts';
import { faultOf, type NodeView } from '../../view/view.ts';
import type { MigrateCommand } from '../messages.ts';

export interface QueuedFacts {
  readonly from: string;
  readonly phase: MigrationPhase;
  /** What the migration waits for once its link is up. */
  readonly limit: string;
  readonly error: DwcpError | null;
}

export function queuedStatus(
  { migrationId, guestName: guest, options }: MigrateCommand,
  { from, phase, limit, error }: QueuedFacts,
  view: NodeView,
): MigrationStatus {
  const { to, hold, cutoverAt = null } = options;
  const held = {
    isHolding: false,
    downtimeMs: null,
    cutoverAt,
    isCuttingOver: false,
    problem: null,
  };
  return {
    ...NO_TRANSFER,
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
    reason: view.links.has(to) ? `queued: ${limit}` : `queued: waiting for a link to "${to}"`,
    hold: hold === true && error === null ? held : null,
    error: faultOf(error),
    receipt: null,
  };
}
