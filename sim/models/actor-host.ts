import type { RuntimeOptions } from '../../src/actors/host/runtime.ts';
import type { ActorHost } from '../../src/actors/host/system.ts';
import { ObservedRuntime } from '../world/observed-runtime.ts';
import type { HostClock } from './clock.ts';
import type { ModelledHost, Scheduler } from './machine.ts';

/**
 * The range of the random delay before an actor's turn, wide enough for any two actors to run in
 * either order.
 */
const TURN_SPREAD_US = 8;

interface HostOfActors extends ModelledHost {
  readonly clock: HostClock;
  readonly world: Scheduler & {
    readonly witness: {
      handled(host: ModelledHost, path: string, message: unknown, state: unknown): void;
    } | null;
    violate(checker: string, message: string): void;
    sometimes(label: string): void;
  };
}

/**
 * Runs actors on the simulator's scheduler, with the production runtime and one message per turn.
 * Each turn's time is a recorded random decision, so only the message order between one sender and
 * one receiver is guaranteed.
 */
export function createSimActorHost(
  host: HostOfActors,
  overrides: Partial<
    Pick<RuntimeOptions, 'onFatal' | 'onCrash' | 'onDeadLetter'> & { turnSpreadUs: number }
  > = {},
): ActorHost {
  const { world } = host;
  const incarnation = host.incarnation;
  const order = host.random('turns');
  const options: RuntimeOptions = {
    clock: host.clock,
    createWaker: (cell) => {
      let hasFired = false;
      let removed = false;
      let name: string | null = null;
      const ring = (): void => {
        if (hasFired || removed || host.incarnation !== incarnation) return;
        hasFired = true;
        name ??= `${host.name}${cell.self.path}`;
        const atUs = world.nowUs + order.below(overrides.turnSpreadUs ?? TURN_SPREAD_US);
        world.schedule(atUs, 'turn', name, null, turn, host);
      };
      const turn = (): void => {
        hasFired = false;
        if (!removed && cell.runTurn(1)) ring();
      };
      return {
        wake: ring,
        remove: () => {
          removed = true;
        },
      };
    },
    onFatal:
      overrides.onFatal ??
      ((error) => world.violate('assertion', `${host.name}: ${error.message}`)),
    onCrash:
      overrides.onCrash ??
      (({ path, error }) => world.violate('actor-crash', `${host.name}${path}: ${textOf(error)}`)),
    onDeadLetter:
      overrides.onDeadLetter ??
      (({ reason }) => {
        if (reason === 'full') world.sometimes('a mailbox was full');
      }),
    whenIdle: (done) => {
      host.after(0, 'settled', done);
    },
  };
  const { witness } = world;
  return new ObservedRuntime(options, witness && ((...turn) => witness.handled(host, ...turn)));
}

function textOf(error: unknown): string {
  return error instanceof Error ? `${error.name}: ${error.message}` : String(error);
}
