/**
 * Instances of Google's machine reassignment problem (ROADEF/EURO challenge 2012) as placement problems: each process's
 * needs, allowed machines and cost of moving, and the lower bound of the cost.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type {
  AffinityConstraint,
  PlacementModel,
  ResourceBalanceRule,
} from '../../src/protocols/placement/problem.ts';
import { DwcpError } from '../../src/util/errors.ts';

export interface Reassignment {
  readonly name: string;
  readonly problem: PlacementModel;
  /** The published costs, or null if the directory has no file for them. */
  readonly initialCost: number | null;
  readonly lowerBound: number | null;
}

export function readReassignments(directory: string): readonly Reassignment[] {
  const files = readdirSync(directory);
  const names = files.flatMap((file) => /^model_(\w+)\.txt$/.exec(file)?.[1] ?? []).sort();
  return names.map((name) => {
    const figure = (file: string): number | null =>
      files.includes(file) ? (parseNumbers(join(directory, file))[0] ?? null) : null;
    const model = parseNumbers(join(directory, `model_${name}.txt`));
    const assignment = parseNumbers(join(directory, `assignment_${name}.txt`));
    return {
      name,
      problem: parseReassignment(model, assignment),
      initialCost: figure(`original_cost_${name}.txt`),
      lowerBound: figure(`lb_${name}.txt`),
    };
  });
}

/** The format is integers, with a count before each list. */
export function parseReassignment(
  model: readonly number[],
  assignment: readonly number[],
): PlacementModel {
  const reader = new NumberReader(model);
  const resources = reader.list(() => {
    const isTransient = reader.next() === 1;
    return { isTransient, overloadWeight: reader.next() };
  });
  const machines = reader.list((count) => {
    const [neighbourhood, location] = [reader.next(), reader.next()];
    const [capacity, safety] = [reader.take(resources.length), reader.take(resources.length)];
    return { neighbourhood, location, capacity, safety, migrationCosts: reader.take(count) };
  });
  const services = reader.list(() => {
    const least = reader.next();
    return { least, needs: reader.list(() => reader.next()) };
  });
  const processes = reader.list(() => {
    const service = reader.next();
    return { service, needs: reader.take(resources.length), moveCost: reader.next() };
  });
  const balances = reader.list((): ResourceBalanceRule => {
    const [against, of] = [reader.next(), reader.next()];
    return { against, of, target: reader.next(), weight: reader.next() };
  });
  const [perVm, perService, perHost] = [reader.next(), reader.next(), reader.next()];
  const members = services.map((): number[] => []);
  for (const [index, { service }] of processes.entries()) members[service]?.push(index);
  return {
    resources,
    balances,
    hosts: machines.map(({ capacity, safety }) => ({ capacity, overloadThresholds: safety })),
    vms: processes.map((process, index) => {
      return { ...process, host: assignment[index] ?? 0, allowed: null };
    }),
    affinities: services.flatMap((service, index) =>
      affinitiesOf(service, index, members, machines),
    ),
    migrationCosts: {
      vmMoveCostWeight: perVm,
      mostMigratedServiceWeight: perService,
      byHostPair: machines.map(({ migrationCosts }) =>
        migrationCosts.map((cost) => cost * perHost),
      ),
    },
  };
}

interface Machine {
  readonly neighbourhood: number;
  readonly location: number;
}

/**
 * A service's constraints: at most one process per machine, a minimum number of locations, and its
 * dependencies in the same neighbourhood.
 */
function affinitiesOf(
  { least, needs }: { readonly least: number; readonly needs: readonly number[] },
  service: number,
  membersOf: readonly (readonly number[])[],
  machines: readonly Machine[],
): readonly AffinityConstraint[] {
  const members = membersOf[service] ?? [];
  const neighbourhoods = Int32Array.from(machines, ({ neighbourhood }) => neighbourhood);
  const locations = Int32Array.from(machines, ({ location }) => location);
  const affinities = needs.map((needed): AffinityConstraint => {
    return { type: 'near', members, others: membersOf[needed] ?? [], zones: neighbourhoods };
  });
  if (members.length > 1) {
    affinities.push({
      type: 'apart',
      membersPerZoneMax: 1,
      members,
      zones: Int32Array.from(machines.keys()),
    });
  }
  if (least > 1) affinities.push({ type: 'spread', zonesMin: least, members, zones: locations });
  return affinities;
}

class NumberReader {
  readonly #numbers: readonly number[];
  #at = 0;

  constructor(numbers: readonly number[]) {
    this.#numbers = numbers;
  }

  next(): number {
    const value = this.#numbers[this.#at];
    if (value === undefined) {
      throw new DwcpError('ERR_DWCP_USAGE', `an instance ends after ${this.#at} numbers`, {
        hint: 'It was cut off: fetch it again.',
      });
    }
    this.#at += 1;
    return value;
  }

  take(count: number): readonly number[] {
    return Array.from({ length: count }, () => this.next());
  }

  list<T>(read: (count: number) => T): T[] {
    const count = this.next();
    return Array.from({ length: count }, () => read(count));
  }
}

function parseNumbers(path: string): readonly number[] {
  return readFileSync(path, 'utf8').trim().split(/\s+/).map(Number);
}
