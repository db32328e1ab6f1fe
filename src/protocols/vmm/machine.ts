/**
 * The types shared by the state machines that control QEMU: the effects on the process and the
 * clock, and the inputs that come back. A `Tag` says which request an answer belongs to.
 */
import type { QmpArguments, QmpEvent } from '../../ports/vmm/process.ts';
import type { DwcpError, Outcome } from '../../util/errors.ts';
import { isRefusal } from '../migration/errors.ts';

export interface Machine<Input, Effect> {
  step(input: Input): readonly Effect[];
}

export type QemuProcessEffect<Tag> =
  | {
      readonly type: 'execute';
      readonly tag: Tag;
      readonly command: string;
      readonly args: QmpArguments;
    }
  | { readonly type: 'freeze' | 'kill'; readonly tag: Tag }
  | { readonly type: 'thaw' }
  /** Replaces a pending timer with the same tag. */
  | { readonly type: 'setTimer'; readonly tag: Tag; readonly afterMs: number }
  | { readonly type: 'cancelTimer'; readonly tag: Tag };

export type ProcessInput<Tag> =
  /** The outcome of the `execute`, `freeze` or `kill` effect that had the same `tag`. */
  | { readonly type: 'answer'; readonly tag: Tag; readonly outcome: Outcome<unknown> }
  | { readonly type: 'timer'; readonly tag: Tag }
  | { readonly type: 'event'; readonly event: QmpEvent }
  | { readonly type: 'exited'; readonly error: DwcpError };

export function execute<Tag>(
  tag: Tag,
  command: string,
  args: QmpArguments = {},
): QemuProcessEffect<Tag> {
  return { type: 'execute', tag, command, args };
}

/**
 * True if the error is neither a refusal nor a timeout: the connection is gone, and usually the
 * process too.
 */
export function isDisconnection(error: DwcpError): boolean {
  return !isRefusal(error) && error.code !== 'ERR_DWCP_TIMEOUT' && error.code !== 'ERR_DWCP_LIMIT';
}

/** For a `catch`: null if QEMU refused the question. One that got no answer says nothing, and throws. */
export function nullIfQemuRefused(error: unknown): null {
  if (isRefusal(error)) return null;
  throw error;
}
