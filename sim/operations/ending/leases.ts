/** What a healthy cluster owes to its protected VMs, without any operator. */
import { LOCK_LEASE_US } from '../../hypervisor/disk/storage-link.ts';
import type { SimHost } from '../../world/world.ts';
import type { Copy } from '../journal.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { mayRunOn } from '../site/catalog.ts';
import { SECOND_US } from '../site/site.ts';
import { crashMeanwhile, stallUntilFrozen, whileSwitchIsDown } from '../tasks/freezes.ts';
import { protectionOf, stopAgentInOrder, whileCutOff } from '../tasks/leases.ts';
import { demand, holds } from './demand.ts';
import { otherHostsLeave, powerCutBeforeSuspension, suspendedOutage } from './suspension.ts';

/** Returns whether the VM must keep its process. */
type Drill = (op: Operator, host: SimHost, expirySeconds: number, vm: string) => Script<boolean>;

const CHECKER = 'protection';
const OFF_US = 300 * SECOND_US;
/** For a dead leader's election, the survey and the boot. */
const FAILOVER_SECONDS = 15;
const WRITER_REPORT_SECONDS = 3;
const STALL_GRACE_MIN_MS = 4_000;

const DRILLS: readonly Drill[] = [
  suspendedOutage,
  powerCutBeforeSuspension,
  otherHostsLeave,
  function* powerCut(op, host) {
    op.site.machine(host).powerOff(OFF_US, true);
    yield* op.sleep(0);
    return false;
  },
  function* hungAgent(op, host) {
    op.site.machine(host).hang(OFF_US);
    yield* op.sleep(0);
    return false;
  },
  function* powerCutOfAllHosts(op) {
    for (const machine of op.site.machines) machine.powerOff(op.drawUs(1, 10), true);
    yield* op.sleep(10);
    return false;
  },
  function* networkOutage(op, _, expirySeconds) {
    yield* whileCutOff(op, op.site.world.hosts, op.sleep(2 * expirySeconds));
    return true;
  },
  function* switchReboot(op, _, expirySeconds) {
    yield* whileSwitchIsDown(op, op.site.world.hosts, op.sleep(2 * expirySeconds));
    return true;
  },
  function* crashInSwitchReboot(op, host, expirySeconds, vm) {
    const machine = op.site.machine(host);
    const { powerLosses } = machine;
    yield* whileSwitchIsDown(op, op.site.world.hosts, crashMeanwhile(op, vm, 2 * expirySeconds));
    yield* op.sleep(expirySeconds + FAILOVER_SECONDS);
    if (machine.powerLosses !== powerLosses)
      op.site.world.violate(CHECKER, `${host.name} was reset, although nobody took ${vm} over`);
    return false;
  },
  function* deadSwitchPort(op, host, expirySeconds, vm) {
    const seconds = expirySeconds + FAILOVER_SECONDS + LOCK_LEASE_US / SECOND_US;
    const problem = (): string | null =>
      op.site.copies.of(vm).some(({ process }) => process.isExecuting && process.simHost !== host)
        ? null
        : `${vm} does not run elsewhere while its host is cut off`;
    yield* whileSwitchIsDown(op, [host], demand(op, CHECKER, seconds, holds(op, problem)));
    return false;
  },
  function* stalledAgent(op, host) {
    yield* stallUntilFrozen(op, host);
    return true;
  },
  function* upgrade(op, host, expirySeconds) {
    // Fencing would power the host off.
    const seconds = op.site.features.has('fencing') ? 1 : 2 * expirySeconds;
    yield* stopAgentInOrder(op, host, seconds);
    yield* op.sleep(seconds + 2);
    return true;
  },
];

export function* leaseDrill(op: Operator): Script {
  const { site } = op;
  const { leaseMs, graceMs, expirySeconds } = protectionOf(op);
  const isProtected = (vm: string): boolean =>
    op.agents.every((host) => site.agents.node(host)?.vms.knowledge.isProtected(vm));
  const protectedVms = site.vms.filter(({ name }) => isProtected(name));
  // Most can go wrong with the VM that has a disk.
  const entry = op.pick([...protectedVms, ...protectedVms.filter(({ name }) => name === 'db')]);
  const host = entry && op.hostOf(entry.name);
  if (!entry || !host || !op.agents.some((other) => other !== host && mayRunOn(entry, other)))
    return;
  const { name: vm } = entry;
  yield* op.run(host, { type: 'set', key: 'failover.leaseMs', value: leaseMs });
  const uncovered = (): string | null => {
    const lease = site.agents.node(host)?.log.machine.hostLeases.covering(vm);
    // A longer lease of the time of the faults must have run out.
    return lease && lease.expiryMs <= leaseMs + graceMs ? null : `${vm} is not covered`;
  };
  yield* demand(op, CHECKER, 20, holds(op, uncovered));
  // A host that dies at once may still be reported with a stray writer that has just been ended.
  yield* op.sleep(WRITER_REPORT_SECONDS);
  const [before] = site.copies.of(vm);
  const drill = op.pick(DRILLS.filter((each) => isPossible(op, each))) as Drill;
  const copiesBefore = site.copies.liveCopies.filter(({ process }) => process.isExecuting);
  const keepsProcess = yield* drill(op, host, expirySeconds, vm);
  const problem = (): string | null => {
    const runner = site.copies.of(vm).find(({ process }) => process.isExecuting);
    if (runner === undefined) return `${vm} does not run after: ${drill.name}`;
    // Ceph's lock cannot be released from a process that cannot be traced, so that VM is killed.
    if (runner !== before && before?.process.block.isUntraceable) return null;
    return (runner === before) === keepsProcess
      ? null
      : `${vm} has the wrong process: ${drill.name}`;
  };
  yield* demand(op, CHECKER, expirySeconds + FAILOVER_SECONDS, holds(op, problem));
  if (keepsProcess) yield* demandNoLoss(op, copiesBefore, drill);
  site.world.sometimes(`a protected VM ran again after: ${drill.name}`);
  for (const machine of site.machines) machine.endOutageEarly();
}

function isPossible(op: Operator, { name }: Drill): boolean {
  const { canBlock, graceMs } = protectionOf(op);
  if (name === 'switchReboot' || name === 'crashInSwitchReboot') return canBlock;
  if (name !== 'stalledAgent') return true;
  // The agent needs time to reconnect and to renew before the second deadline, and before its host
  // is fenced.
  return graceMs >= STALL_GRACE_MIN_MS && !op.site.features.has('fencing');
}

/** An outage in which nobody takes over kills no VM, and so resets no host that has one. */
function* demandNoLoss(op: Operator, copies: readonly Copy[], { name }: Drill): Script {
  const problem = (): string | null => {
    const lost = copies.find(({ process }) => !process.isExecuting && !process.block.isUntraceable);
    return lost ? `${lost.process.vm} on ${lost.process.host} does not continue: ${name}` : null;
  };
  yield* demand(op, CHECKER, FAILOVER_SECONDS, holds(op, problem));
}
