/** The clocks, timers and random numbers of one simulated Node process. */
import type { Clock, Timer } from '../../src/ports/clock.ts';
import { WALL_EPOCH_MS } from '../models/clock.ts';
import type { LabelledStream } from '../world/decisions.ts';
import type { SimHost, World } from '../world/world.ts';

export interface SimProcess {
  readonly name: string;
  /** Null for the test itself. */
  readonly host: SimHost | null;
  readonly clock: Clock;
  readonly random: LabelledStream;
  /** False once its host has crashed. */
  isAlive(): boolean;
}

/** The process that runs on `host` until the host's next crash. */
export function hostProcess(host: SimHost): SimProcess {
  const { name, clock, incarnation } = host;
  const isAlive = (): boolean => host.incarnation === incarnation;
  return { name, host, clock, random: host.random('Math.random'), isAlive };
}

/** The process of the test itself. It has the true time, and no fault hits it. */
export function observerProcess(world: World): SimProcess {
  const name = 'observer';
  const setTimer = (atUs: number, fire: () => void): Timer => {
    const event = world.schedule(atUs, 'timer', name, null, fire);
    return {
      cancel: () => {
        event.cancelled = true;
      },
    };
  };
  const wallMs = (): number => WALL_EPOCH_MS + Math.floor(world.nowUs / 1_000);
  const clock = { nowUs: () => world.nowUs, wallMs, setTimer };
  const random = world.random(`${name}/Math.random`);
  return { name, host: null, clock, random, isAlive: () => true };
}
