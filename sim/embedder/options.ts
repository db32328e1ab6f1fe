/** The options of `simulateCluster`, and their validation. */
import type * as fs from 'node:fs/promises';
import type { DwcpNode, StartNodeOptions } from '../../src/api.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { accept, callable, type Form, listOf, record } from '../../src/util/input/form.ts';
import { guestName } from '../../src/util/input/name.ts';
import { whole, word } from '../../src/util/input/number.ts';
import { checkFaults } from '../replay.ts';
import type { FaultPlan } from '../world/fault-plan.ts';
import type { Timing } from '../world/scenario.ts';

/** A cluster and the embedder's code. `dwcp sim` runs a module that exports one as `scenario`. */
export interface ClusterScenario {
  /** How many hosts, `host-0` and on. All are voters. */
  readonly hosts: number;
  /** By host, the names of the VMs that run there before any agent starts. */
  readonly guests?: Readonly<Record<string, readonly string[]>> | undefined;
  /** The actors of every node, as for `startNode`. */
  readonly actors?: StartNodeOptions['actors'];
  /** Runs on each host, and starts again with a new node after each crash. It may return. */
  readonly agent: (node: DwcpNode, context: AgentContext) => unknown;
  /**
   * Must return true at some time after the faults have ended. It gets the running nodes, in the
   * order of their hosts. An exception counts as false, and the last one is reported. Without it, the
   * run goes on until every agent has returned or the time to settle is over.
   */
  readonly settled?: ((nodes: readonly DwcpNode[]) => boolean | Promise<boolean>) | undefined;
  /** Lets a run pass although an actor, a stream handler or a subscriber threw. Default false. */
  readonly tolerateExceptions?: boolean | undefined;
  /**
   * Defaults: 2 s to set up, at least 5 s of faults and until a given plan ends, and then at most
   * 30 s to settle.
   */
  readonly timing?: Partial<Timing> | undefined;
}

/** A cluster, and the seed and faults of one run. */
export interface ClusterOptions extends ClusterScenario {
  readonly seed: number;
  /** Default: drawn from the seed, without faults that kill a VM or damage a disk. */
  readonly plan?: FaultPlan | undefined;
}

/** What an agent gets besides its node. */
export interface AgentContext {
  /** Waits on the host's clock, as `setTimeout` does in a simulation. */
  readonly sleep: (ms: number) => Promise<void>;
  /** A number in [0, 1) that the seed determines, as `Math.random` returns in a simulation. */
  readonly random: () => number;
  /** Aborted when the node stops. A crash does not abort it, because no code runs after a crash. */
  readonly signal: AbortSignal;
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

const OPTION = word([
  ...['hosts', 'seed', 'plan', 'guests', 'actors'],
  ...['agent', 'settled', 'tolerateExceptions', 'timing'],
]);
const HOSTS = whole({ min: 1, max: 64 });
const SEED = whole({ min: Number.MIN_SAFE_INTEGER, max: Number.MAX_SAFE_INTEGER });
const DURATION = whole({ min: 1, max: Number.MAX_SAFE_INTEGER / 4 });
const PLAN: Form<unknown> = {
  allowed: 'a fault plan, such as from drawPlan or { ...calmPlan, faults }',
  read: (value) => {
    const { network, disk, buggify, faults } = record.read(value) ?? {};
    return network && disk && buggify && Array.isArray(faults) ? value : null;
  },
};

export function checkOptions(options: ClusterOptions): void {
  accept(record, 'the options', options);
  checkOptionNames(options);
  accept(SEED, 'seed', options.seed);
  if (options.plan !== undefined)
    checkFaults((accept(PLAN, 'plan', options.plan) as FaultPlan).faults, 'the plan');
}

/** A misspelled `settled` would otherwise let every run pass. */
export function checkOptionNames(options: object): void {
  for (const name of Object.keys(options)) accept(OPTION, 'the name of an option', name);
}

export function checkScenario({ hosts, agent, settled, guests, timing }: ClusterScenario): void {
  accept(HOSTS, 'hosts', hosts);
  accept(callable, 'agent', agent);
  if (settled !== undefined) accept(callable, 'settled', settled);
  for (const [phase, us] of Object.entries(accept(record, 'timing', timing ?? {}))) {
    accept(word(['setUpUs', 'chaosUs', 'progressUs']), 'a key of timing', phase);
    accept(DURATION, `timing.${phase}`, us);
  }
  checkGuests(guests ?? {}, hosts);
}

function checkGuests(guests: unknown, hosts: number): void {
  const host = word(Array.from({ length: hosts }, (_, index) => `host-${index}`));
  const names = Object.entries(accept(record, 'guests', guests)).flatMap(([name, vms]) => {
    accept(host, 'a host in guests', name);
    return accept(listOf(guestName), `guests.${name}`, vms);
  });
  const twice = names.find((name, index) => names.indexOf(name) !== index);
  if (twice === undefined) return;
  throw new DwcpError('ERR_DWCP_USAGE', `guests names the VM "${twice}" twice`, {
    hint: 'Give every VM its own name.',
  });
}
