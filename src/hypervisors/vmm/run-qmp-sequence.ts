/** Runs a QMP sequence (a generator of QMP commands) against a real or simulated QEMU. */
import type { QemuProcess } from '../../ports/vmm/process.ts';
import type { QmpSequence } from '../../protocols/vmm/qmp-sequence.ts';
import type { Completion, Outcome } from '../../util/errors.ts';
import { attempt, call, type Steps, startCall } from '../../util/steps.ts';

type Monitor = Pick<QemuProcess, 'execute'>;

/**
 * Sends each batch of QMP commands that the generator yields, and resumes it with the replies. If a
 * malformed reply makes the generator throw, the result is `ERR_DWCP_GUEST_FAILED`.
 */
export function runQmpSequence<T>(
  qemu: Monitor,
  sequence: QmpSequence<T>,
  done: Completion<T>,
): void {
  const resume = (answers: readonly Outcome<unknown>[]): void => {
    const next = attempt(() => sequence.next(answers));
    if (!next.ok) return done(next);
    if (next.value.done) return done({ ok: true, value: next.value.value });
    const outcomes: Outcome<unknown>[] = [];
    let pendingReplyCount = next.value.value.length;
    for (const [index, { command, args }] of next.value.value.entries()) {
      qemu.execute(command, args, (outcome) => {
        outcomes[index] = outcome;
        pendingReplyCount -= 1;
        if (pendingReplyCount === 0) resume(outcomes);
      });
    }
  };
  resume([]);
}

/** Wraps `runQmpSequence` so that a `Steps` generator can `yield*` it. */
export function qmpSequenceSteps<T>(qemu: Monitor, sequence: QmpSequence<T>): Steps<T> {
  return call((done) => runQmpSequence(qemu, sequence, done));
}

/** Like `qmpSequenceSteps`, but begins at once, so that other calls can run before the result is awaited. */
export function startQmpSequenceSteps<T>(qemu: Monitor, sequence: QmpSequence<T>): Steps<T> {
  return startCall((done) => runQmpSequence(qemu, sequence, done));
}
