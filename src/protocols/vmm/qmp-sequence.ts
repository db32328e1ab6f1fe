/**
 * A QMP sequence is a series of commands written as a generator: it yields the commands to send,
 * and is resumed with their outcomes. QMP sequences never pause or resume a VM; only state machines do
 * that.
 */
import type { QmpArguments } from '../../ports/vmm/process.ts';
import type { Outcome } from '../../util/errors.ts';
import { isRefusal } from '../migration/errors.ts';

export interface QmpCommand {
  readonly command: string;
  readonly args: QmpArguments;
}

export type QmpSequence<T> = Generator<readonly QmpCommand[], T, readonly Outcome<unknown>[]>;

export function command(name: string, args: QmpArguments = {}): QmpCommand {
  return { command: name, args };
}

/** Sends the commands together, which takes one round trip. Throws the first error. */
export function* runCommands(...commands: readonly QmpCommand[]): QmpSequence<readonly unknown[]> {
  const outcomes = yield commands;
  return outcomes.map((outcome) => {
    if (!outcome.ok) throw outcome.error;
    return outcome.value;
  });
}

export function* runCommand<T = unknown>(name: string, args: QmpArguments = {}): QmpSequence<T> {
  const [value] = yield* runCommands(command(name, args));
  return value as T;
}

/** Tells for each command whether QEMU accepted it. Throws any error that is not a refusal. */
export function* tryCommands(...commands: readonly QmpCommand[]): QmpSequence<readonly boolean[]> {
  const outcomes = yield commands;
  return outcomes.map((outcome) => {
    if (!outcome.ok && !isRefusal(outcome.error)) throw outcome.error;
    return outcome.ok;
  });
}
