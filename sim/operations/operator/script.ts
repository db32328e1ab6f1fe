/** Operators' scripts are generators, because a simulation may not use promises. */
import type { World } from '../../world/world.ts';

type Wait<T> = (resume: (value: T) => void) => void;

export type Script<T = void> = Generator<Wait<unknown>, T, unknown>;

export function* wait<T>(begin: Wait<T>): Script<T> {
  return (yield begin) as T;
}

/** Each step is an event of its own. The returned function ends the script, whose `finally` blocks still run. */
export function perform(world: World, script: Script<unknown>, done: () => void): () => void {
  const resume = (value: unknown): void => {
    world.schedule(world.nowUs, 'operator', 'operator', null, () => {
      const next = script.next(value);
      if (next.done) done();
      else next.value(resume);
    });
  };
  resume(undefined);
  return () => void script.return(undefined);
}
