/** The options of `simulateCluster`, and their validation. */

import type * as fs from 'node:fs/promises';
import { z } from 'zod';
import { HOST_LIMIT_OPTIONS } from '../../src/actors/options/accept.ts';
import { FENCING_OPTIONS } from '../../src/actors/options/vm-settings.ts';
import type { DwcpNode } from '../../src/api/node.ts';
import type { StartNodeOptions } from '../../src/api.ts';
import { DwcpError } from '../../src/util/errors.ts';
import {
  callable,
  described,
  flag,
  guestName,
  integerInRange,
  keyword,
} from '../../src/util/input/schemas.ts';
import { validateInput } from '../../src/util/input/validate.ts';
import { DEFAULT_MEMORY_BYTES } from '../event-loop/machine.ts';
import { checkFaults } from '../replay.ts';
import type { FaultPlan } from '../world/fault-plan.ts';
import type { Timing } from '../world/scenario.ts';

/** A cluster and the embedder's code. `dwcp sim` runs a module that exports one as `scenario`. */
export interface ClusterScenario<Fakes = void> {
  /** How many hosts, `host-0` and on. All are voters. */
  readonly hosts: number;
  /**
   * A host's memory for VMs, by default 64 GiB, and its `labels` and `placement` as for `startNode`.
   * It is called once for each host of a run.
   */
  readonly hostOptions?:
    | ((
        host: string,
      ) => Pick<StartNodeOptions, 'labels' | 'placement'> & { readonly memoryBytes?: number })
    | undefined;
  /** By host, the names of the VMs that run there before any agent starts. */
  readonly guests?: Readonly<Record<string, readonly string[]>> | undefined;
  /**
   * Makes the fakes of one run: whatever outlives an agent, such as a kernel or a router. It runs
   * before any host starts, and must be synchronous.
   */
  readonly setUp?: ((cluster: SimulatedCluster) => Fakes) | undefined;
  /** The actors of every node, as for `startNode`. A function is called at each start of a node. */
  readonly actors?:
    | StartNodeOptions['actors']
    | ((host: string, fakes: Fakes) => StartNodeOptions['actors']);
  /** Runs on each host, and again with a new node after each crash or stop. It may return. */
  readonly agent: (node: DwcpNode, context: SimulatedContext<Fakes>) => unknown;
  /**
   * Runs beside the hosts from the start of the faults, and no fault hits it. It must return at some
   * time after `cluster.signal` is aborted, and the time to settle begins then.
   */
  readonly operator?: ((cluster: SimulatedCluster, fakes: Fakes) => unknown) | undefined;
  /**
   * A safety rule, which holds if it returns true, null or nothing. An exception or any other value,
   * such as a text that says what is wrong, fails the run. It is checked after every step of the
   * agents, also during the faults. An `async` one is checked ten times a second.
   */
  readonly invariant?: ((nodes: readonly DwcpNode[], fakes: Fakes) => unknown) | undefined;
  /**
   * Must return true at some time after the faults have ended. It gets the running nodes, in the
   * order of their hosts. An exception counts as false, and the last one is reported. Without it, the
   * run goes on while an agent or a timer is pending, until the time to settle is over.
   */
  readonly settled?:
    | ((nodes: readonly DwcpNode[], fakes: Fakes) => boolean | Promise<boolean>)
    | undefined;
  /**
   * Requires `settled` to become true while a host is lost. By default the goal may need that host,
   * so it is brought back if the others do not settle without it.
   */
  readonly survivesHostLoss?: boolean | undefined;
  /** Lets the nodes power off a dead host and restart its defined VMs. No command is run. */
  readonly fencing?: StartNodeOptions['fencing'];
  /** Lets a run pass although an actor, a stream handler or a subscriber threw. Default false. */
  readonly tolerateExceptions?: boolean | undefined;
  /**
   * Defaults: 2 s to set up, at least 5 s of faults and until a given plan ends, and then at most
   * 30 s to settle. A long fault adds its length to both of the last two.
   */
  readonly timing?: Partial<Timing> | undefined;
}

/** A cluster, and the seed and faults of one run. */
export interface ClusterOptions<Fakes = void> extends ClusterScenario<Fakes> {
  readonly seed: number;
  /** Default: drawn from the seed, without faults that kill a VM or damage a disk. */
  readonly plan?: FaultPlan | undefined;
}

/** The hosts of a run, for its operator and its fakes. */
export interface SimulatedCluster {
  /** The running nodes, in the order of their hosts. */
  nodes(): readonly DwcpNode[];
  /** Powers a host off, which ends its VMs. It stays off until `restart`. */
  kill(host: string): void;
  /**
   * Stops a host's agent cleanly and starts it again, or powers a killed host on. Resolves once its
   * new node runs, or at once if a fault has lost that host.
   */
  restart(host: string): Promise<void>;
  /** Aborted when the faults have ended. */
  readonly signal: AbortSignal;
}

/** What a simulated agent gets besides its node. */
export interface SimulatedContext<Fakes = void> extends AgentContext {
  /** What `setUp` returned. */
  readonly fakes: Fakes;
  /**
   * The host's simulated files, which `node:fs` also reaches in an agent. The test may keep this
   * object, and use it at any time to read files or to put them there.
   */
  readonly files: Pick<
    typeof fs,
    | 'access'
    | 'appendFile'
    | 'chmod'
    | 'chown'
    | 'constants'
    | 'copyFile'
    | 'lstat'
    | 'mkdir'
    | 'mkdtemp'
    | 'open'
    | 'readdir'
    | 'readFile'
    | 'realpath'
    | 'rename'
    | 'rm'
    | 'rmdir'
    | 'stat'
    | 'statfs'
    | 'truncate'
    | 'unlink'
    | 'utimes'
    | 'writeFile'
  >;
}

/** The part of an agent's context that a real host can supply too. */
export interface AgentContext {
  /** Waits on the host's clock, as `setTimeout` does in a simulation. */
  readonly sleep: (ms: number) => Promise<void>;
  /** A number in [0, 1) that the seed determines, as `Math.random` returns in a simulation. */
  readonly random: () => number;
  /** Aborted when the node stops. A crash does not abort it, because no code runs after a crash. */
  readonly signal: AbortSignal;
}

const DURATION = integerInRange({ min: 1, max: Number.MAX_SAFE_INTEGER / 4 });
const MICROSECONDS = z.custom((us) => typeof us === 'number', 'a number of microseconds');

const SCENARIO = z.object({
  hosts: integerInRange({ min: 1, max: 64 }),
  agent: callable,
  hostOptions: callable.optional(),
  setUp: callable.optional(),
  operator: callable.optional(),
  invariant: callable.optional(),
  settled: callable.optional(),
  survivesHostLoss: flag.optional(),
  fencing: z.strictObject(FENCING_OPTIONS).partial().nullish(),
  timing: z
    .strictObject({ setUpUs: DURATION, chaosUs: DURATION, progressUs: DURATION })
    .partial()
    .nullish(),
  guests: z.record(z.string(), z.array(guestName)).nullish(),
});

const HOST_OPTIONS = z.strictObject({
  memoryBytes: integerInRange({ min: 2 ** 20, max: Number.MAX_SAFE_INTEGER }).default(
    DEFAULT_MEMORY_BYTES,
  ),
  labels: z.record(z.string(), z.string()).default({}),
  placement: z.strictObject(HOST_LIMIT_OPTIONS).partial().default({}),
});

export type HostOptions = Required<ReturnType<NonNullable<ClusterScenario['hostOptions']>>>;

const OPTION_NAME = z.enum([
  ...SCENARIO.keyof().options,
  'seed',
  'plan',
  'actors',
  'tolerateExceptions',
]);

const RUN = z.object({
  seed: integerInRange({ min: Number.MIN_SAFE_INTEGER, max: Number.MAX_SAFE_INTEGER }),
  plan: described(
    'a fault plan, such as from drawPlan or { ...calmPlan, faults }',
    z.object({
      network: z.object(),
      disk: z.object(),
      buggify: z.object(),
      faults: z.array(z.unknown()),
    }),
  ).optional(),
});

export function checkOptions<Fakes>(options: ClusterOptions<Fakes>): void {
  checkOptionNames(Object(options));
  validateInput(RUN, 'the options', options);
  if (options.plan === undefined) return;
  const { faults } = options.plan;
  checkFaults(faults, 'the plan');
  for (const [index, { atUs, forUs }] of faults.entries()) {
    validateInput(MICROSECONDS, `plan.faults[${index}].atUs`, atUs);
    validateInput(MICROSECONDS, `plan.faults[${index}].forUs`, forUs);
  }
}

/** A misspelled `settled` would otherwise let every run pass. */
export function checkOptionNames(options: object): void {
  for (const name of Object.keys(options))
    validateInput(OPTION_NAME, 'the name of an option', name);
}

export function checkScenario<Fakes>(scenario: ClusterScenario<Fakes>): void {
  const { hosts, guests } = validateInput(SCENARIO, 'the scenario', scenario);
  checkGuests(guests ?? {}, hosts);
}

export function hostOptionsOf(
  { hostOptions }: Pick<ClusterScenario, 'hostOptions'>,
  host: string,
): HostOptions {
  const given = hostOptions?.(host) ?? {};
  return validateInput(HOST_OPTIONS, `the hostOptions of ${host}`, given) as HostOptions;
}

export function hostName(hosts: number): z.ZodType<string> {
  return keyword(Array.from({ length: hosts }, (_, index) => `host-${index}`));
}

function checkGuests(guests: Record<string, string[]>, hosts: number): void {
  for (const host of Object.keys(guests)) validateInput(hostName(hosts), 'a host in guests', host);
  const names = Object.values(guests).flat();
  const twice = names.find((name, index) => names.indexOf(name) !== index);
  if (twice === undefined) return;
  throw new DwcpError('ERR_DWCP_USAGE', `guests names the VM "${twice}" twice`, {
    hint: 'Give every VM its own name.',
  });
}
