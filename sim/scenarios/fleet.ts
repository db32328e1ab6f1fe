/**
 * The `fleet` scenario: the cores for membership, host records and replicated data types, in
 * clusters of up to a thousand hosts.
 */
import { falseDeath } from '../checkers/membership/false-deaths.ts';
import { believedForgery } from '../checkers/membership/forgeries.ts';
import { unknownDeath } from '../checkers/membership/known-deaths.ts';
import { wrongReading } from '../checkers/membership/readings.ts';
import { tooMuchTraffic } from '../checkers/membership/traffic.ts';
import { Fleet, type FleetOptions } from '../fleet/fleet.ts';
import type { Run, Scenario } from '../world/scenario.ts';
import type { Checker, Finding } from '../world/violation.ts';
import type { World } from '../world/world.ts';

/** Large clusters are slow to simulate, and most of their bugs show in small clusters too. */
const SMALL = [3, 5, 8, 12, 20, 30] as const;
const LARGE = [50, 100, 200, 1_000] as const;
const LARGE_SHARE = 8;
const POLL_INTERVAL_US = 1_000_000;

export function fleetScenario(options: Partial<FleetOptions> = {}): Scenario {
  const fleets = new WeakMap<World, Fleet>();
  const fleetIn = (world: World): Fleet => {
    const fleet = fleets.get(world) ?? new Fleet(world, options);
    fleets.set(world, fleet);
    return fleet;
  };
  /**
   * Runs `check` once per simulated second. Checkers are called after every event, and inspecting
   * all hosts that often is too slow.
   */
  const eachSecond = <T>(check: (fleet: Fleet) => T, between: T): ((run: Run) => T) => {
    let checkedWorld: World | null = null;
    let nextUs = 0;
    return ({ world }) => {
      if (world === checkedWorld && world.nowUs < nextUs) return between;
      checkedWorld = world;
      nextUs = world.nowUs + POLL_INTERVAL_US;
      return check(fleetIn(world));
    };
  };
  const checker = (name: string, check: (fleet: Fleet) => Finding | null): Checker<Run> => ({
    name,
    onEvent: eachSecond(check, null),
  });
  return {
    name: 'fleet',
    depth: 'core',
    describe: 'membership: who of up to a thousand hosts is there, while they come and go',
    hosts: 20,
    vary: (random) => {
      const sizes = random.below(LARGE_SHARE) === 0 ? LARGE : SMALL;
      return { hosts: sizes[random.below(sizes.length)] ?? 20 };
    },
    boot: (host) => fleetIn(host.world).boot(host),
    faults: ['crash', 'pause', 'partition', 'clog', 'loss', 'clock'],
    faultBounds: { faultsMax: 24, faultMaxUs: 120_000_000, lossMaxPermyriad: 3_000 },
    timing: { chaosUs: 150_000_000, progressUs: 120_000_000 },
    progressed: eachSecond((fleet) => fleet.isSettled() && fleet.replicas.areEqual(), false),
    checkers: [
      checker('forgeries', believedForgery),
      checker('false-deaths', falseDeath),
      checker('known-deaths', unknownDeath),
      checker('traffic', tooMuchTraffic),
      checker('readings', wrongReading),
    ],
    finalState: ({ world }) =>
      [...fleetIn(world).members].map((name) => fleetIn(world).core(name)?.digest),
    probes: [
      ...['a host joined', 'a host left', 'a host was suspected', 'a host was declared dead'],
      'a host spoke for another',
      'a host was replaced',
    ],
  };
}
