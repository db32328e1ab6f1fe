/** Depth `core`: membership and host records in groups of up to a thousand hosts. */
import { falseDeath } from '../checkers/membership/false-deaths.ts';
import { believedForgery } from '../checkers/membership/forgeries.ts';
import { unknownDeath } from '../checkers/membership/known-deaths.ts';
import { tooMuchTraffic } from '../checkers/membership/traffic.ts';
import { Fleet, type FleetOptions } from '../fleet/fleet.ts';
import type { Run, Scenario } from '../world/scenario.ts';
import type { Checker, Finding } from '../world/violation.ts';
import type { World } from '../world/world.ts';

/** Large ones are dear, and what goes wrong in them mostly does in small ones. */
const SIZES = [3, 5, 8, 12, 20, 20, 50, 50, 100, 100, 200, 1_000] as const;
const LOOK_EVERY_US = 1_000_000;

export function fleetScenario(options: Partial<FleetOptions> = {}): Scenario {
  const fleets = new WeakMap<World, Fleet>();
  const fleetIn = (world: World): Fleet => {
    const fleet = fleets.get(world) ?? new Fleet(world, options);
    fleets.set(world, fleet);
    return fleet;
  };
  const checker = (name: string, look: (fleet: Fleet) => Finding | null): Checker<Run> => {
    const looked = new WeakMap<World, number>();
    return {
      name,
      onEvent: ({ world }) => {
        if (world.nowUs < (looked.get(world) ?? 0)) return null;
        looked.set(world, world.nowUs + LOOK_EVERY_US);
        return look(fleetIn(world));
      },
    };
  };
  return {
    name: 'fleet',
    depth: 'core',
    describe: 'membership: who of up to a thousand hosts is there, while they come and go',
    hosts: 20,
    vary: (random) => ({ hosts: SIZES[random.below(SIZES.length)] ?? 20 }),
    boot: (host) => fleetIn(host.world).boot(host),
    faults: ['crash', 'pause', 'partition', 'clog', 'loss', 'clock'],
    faultBounds: { faultsMax: 24, faultMaxUs: 120_000_000, lossMaxPermyriad: 3_000 },
    timing: { chaosUs: 150_000_000, progressUs: 120_000_000 },
    progressed: ({ world }) => fleetIn(world).isSettledNow,
    checkers: [
      checker('forgeries', believedForgery),
      checker('false-deaths', falseDeath),
      checker('known-deaths', unknownDeath),
      checker('traffic', tooMuchTraffic),
    ],
    finalState: ({ world }) =>
      [...fleetIn(world).members].map((name) => fleetIn(world).core(name)?.digest),
    probes: [
      ...['a host joined', 'a host left', 'a host was suspected', 'a host was declared dead'],
      'a host spoke for another',
    ],
  };
}
