/**
 * The physical fencing behind `--host-is-fenced`. It keeps the host fenced for as long as a command
 * relies on the operator's assertion.
 */
import type { Outcome } from '../../../src/util/errors.ts';
import type { SimHost } from '../../world/world.ts';
import type { Command, ResultOf } from './commands.ts';
import type { Operator } from './operator.ts';
import { type Script, wait } from './script.ts';

/** Powers `dead` off, or cuts a hung host from its storage, and keeps it so during `work`. */
export function* whileFenced<T>(op: Operator, dead: SimHost, work: Script<T>): Script<T> {
  const machine = op.site.machine(dead);
  if (machine.isHung && (machine.isIsolated || op.chance(80))) machine.setIsolated(true);
  else machine.powerOff(op.drawUs(0, 4), op.chance(50));
  const unlock = machine.lock();
  try {
    return yield* work;
  } finally {
    unlock();
  }
}

/**
 * For use within `whileFenced`. The host stays fenced until the command ends, even if the
 * operator's script is aborted.
 */
export function* runFenced<C extends Command>(
  op: Operator,
  host: SimHost,
  dead: SimHost,
  command: C,
): Script<Outcome<ResultOf<C['type']>>> {
  const unlock = op.site.machine(dead).lock();
  return yield* wait((resume) =>
    op.begin(host, command, (outcome) => {
      unlock();
      resume(outcome);
    }),
  );
}
