/**
 * Reads or verifies a stored snapshot when the Raft algorithm asks for it, and passes the result
 * back as an input.
 */
import type { RaftLog } from '../../ports/group/raft-log.ts';
import type { Effect } from '../../protocols/raft/types.ts';
import type { ActorContext } from '../host/system.ts';
import type { ReplicaMessage } from './messages.ts';

export function readOrVerifySnapshot(
  log: RaftLog,
  effect: Extract<Effect, { type: 'readSnapshot' | 'verifySnapshot' }>,
  context: ActorContext<ReplicaMessage>,
): void {
  const { snapshot } = effect;
  const { index, digest } = snapshot;
  if (effect.type === 'verifySnapshot') {
    const done = context.completion<boolean>((outcome) => ({
      type: 'input',
      input: { type: 'snapshotVerified', digest, ok: outcome.ok && outcome.value },
    }));
    return log.verifySnapshot(snapshot, done);
  }
  const { to, offset, lengthBytes } = effect;
  const done = context.completion<Uint8Array>((outcome) => ({
    type: 'input',
    input: {
      type: 'snapshotRead',
      to,
      index,
      digest,
      offset,
      data: outcome.ok ? outcome.value : null,
    },
  }));
  log.readSnapshot(snapshot, offset, lengthBytes, done);
}
