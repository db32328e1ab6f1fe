/** Reads from libvirtd's replies which job a domain is busy with. */
import type { ForeignJob } from '../../../ports/libvirt/daemon.ts';
import type { XdrReader } from './xdr.ts';

const PAUSED_STATE = 3;
/** By `virDomainPausedReason`. */
const JOB_BY_PAUSE_REASON: Readonly<Record<number, ForeignJob>> = {
  3: 'save or snapshot',
  4: 'dump',
  9: 'snapshot',
};
/** By `virDomainJobOperation`. Reverting and deleting a snapshot have their own numbers. */
const JOB_BY_OPERATION: Readonly<Record<number, ForeignJob>> = {
  2: 'save',
  6: 'snapshot',
  7: 'snapshot',
  8: 'dump',
  9: 'backup',
  10: 'snapshot',
};

export function readJobOfPause(reply: XdrReader): ForeignJob | null {
  const [state, reason] = [reply.int(), reply.int()];
  return state === PAUSED_STATE ? (JOB_BY_PAUSE_REASON[reason] ?? null) : null;
}

export function readJobOfStatistics(reply: XdrReader): ForeignJob | null {
  const [_type, statistics] = [reply.int(), reply.parameters()];
  return JOB_BY_OPERATION[Number(statistics.get('operation'))] ?? null;
}
