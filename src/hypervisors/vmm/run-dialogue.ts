/** Runs a dialogue (a generator of QMP commands) against a real or simulated QEMU. */
import type { QemuProcess } from '../../ports/vmm/process.ts';
import type { Dialogue } from '../../protocols/vmm/dialogue.ts';
import type { Completion, Outcome } from '../../util/errors.ts';
import { attempt, call, type Steps, startCall } from '../../util/steps.ts';

type Monitor = Pick<QemuProcess, 'execute'>;

/**
 * Sends each batch of QMP commands that the generator yields, and resumes it with the replies. If a
 * malformed reply makes the generator throw, the result is `ERR_DWCP_GUEST_FAILED`.
 */
export function runDialogue<T>(qemu: Monitor, dialogue: Dialogue<T>, done: Completion<T>): void {
  const resume = (answers: readonly Outcome<unknown>[]): void => {
    const next = attempt(() => dialogue.next(answers));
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

/** Wraps `runDialogue` so that a `Steps` generator can `yield*` it. */
export function dialogueSteps<T>(qemu: Monitor, dialogue: Dialogue<T>): Steps<T> {
  return call((done) => runDialogue(qemu, dialogue, done));
}

/** Like `dialogueSteps`, but begins at once, so that other calls can run before the result is awaited. */
export function startDialogueSteps<T>(qemu: Monitor, dialogue: Dialogue<T>): Steps<T> {
  return startCall((done) => runDialogue(qemu, dialogue, done));
}
