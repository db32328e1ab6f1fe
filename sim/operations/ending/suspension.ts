/** The drills of a suspended failover. Each returns whether the VM must keep its process. */
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import { SECOND_US } from '../site/site.ts';
import { stopAgentInOrder, whileCutOff } from '../tasks/leases.ts';
import { whileSuspended } from '../tasks/suspension.ts';
import { demand, holds } from './demand.ts';

const CHECKER = 'suspension';
const OFF_SECONDS = 300;
/** For the agents' starts, an election, and the first renewal. */
const RETURN_SECONDS = 20;

export function* suspendedOutage(
  op: Operator,
  host: SimHost,
  expirySeconds: number,
): Script<boolean> {
  const vms = coveredVmsOf(op, host);
  const outage = whileCutOff(op, op.site.world.hosts, runOn(op, host, 2 * expirySeconds));
  yield* whileSuspended(op, outage);
  yield* demandCoverage(op, host, vms);
  return true;
}

/** The host cannot end its lease, which therefore counts again after the suspension. */
export function* powerCutBeforeSuspension(
  op: Operator,
  host: SimHost,
  expirySeconds: number,
): Script<boolean> {
  op.site.machine(host).powerOff(OFF_SECONDS * SECOND_US, true);
  yield* whileSuspended(op, op.sleep(2 * expirySeconds));
  return false;
}

/** All other agents stop in good order, except perhaps one that has lost its power before. */
export function* otherHostsLeave(
  op: Operator,
  host: SimHost,
  expirySeconds: number,
): Script<boolean> {
  const { site } = op;
  const vms = coveredVmsOf(op, host);
  const others = op.agents.filter((other) => other !== host);
  const crashed = others.find((other) => site.copies.on(other).length === 0 && op.chance(50));
  if (crashed !== undefined) {
    site.machine(crashed).powerOff(OFF_SECONDS * SECOND_US, false);
    const isNoticed = (other: SimHost): boolean =>
      site.agents.node(other)?.view.links.has(crashed.name) === false;
    while (!op.agents.every(isNoticed)) yield* op.sleep(0.5);
    yield* demandCoverage(op, host, vms);
  }
  for (const other of others.filter((each) => each !== crashed)) {
    perform(site.world, stopAgentInOrder(op, other, OFF_SECONDS), () => {});
    yield* op.sleep(0, op.chance(50) ? 0 : 0.3);
  }
  yield* runOn(op, host, 2 * expirySeconds);
  for (const machine of site.machines) machine.endOutageEarly();
  yield* demandCoverage(op, host, vms);
  return true;
}

function coveredVmsOf({ site }: Operator, host: SimHost): readonly string[] {
  const leases = site.agents.node(host)?.log.machine.hostLeases;
  return site.copies.on(host).flatMap(({ process: { vm } }) => (leases?.covers(vm) ? vm : []));
}

/** No VM that runs on the host may pause during this time. */
function* runOn(op: Operator, host: SimHost, seconds: number): Script {
  const { world, copies } = op.site;
  const running = copies.on(host).filter(({ process }) => process.isExecuting);
  for (const endUs = world.nowUs + seconds * SECOND_US; world.nowUs < endUs; yield* op.sleep(0.5)) {
    const paused = running.find(({ process }) => !process.isExecuting);
    if (paused) world.violate(CHECKER, `${paused.process.vm} does not run on without a quorum`);
  }
}

function* demandCoverage(op: Operator, host: SimHost, vms: readonly string[]): Script {
  const problem = (): string | null => {
    const covered = coveredVmsOf(op, host);
    const missing = vms.find((vm) => !covered.includes(vm));
    return missing === undefined ? null : `${missing} is not protected again`;
  };
  yield* demand(op, CHECKER, RETURN_SECONDS, holds(op, problem));
}
