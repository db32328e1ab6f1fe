/** Failures in which a VM cannot be parked, so that its guard freezes it: storage outages and stalled agents. */
import { storageOf } from '../../hypervisor/disk/storage.ts';
import { LOCK_LEASE_US } from '../../hypervisor/disk/storage-link.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { SECOND_US } from '../site/site.ts';
import { protectionOf, restartAgent, whileCutOff } from './leases.ts';
import { migrate } from './migrations.ts';
import { isWhole } from './outages.ts';

type Failure = (op: Operator, host: SimHost, vm: CatalogVm) => Script<unknown>;

const STALL_MAX_US = 60 * SECOND_US;

export function* causeFreeze(op: Operator, drawn: CatalogVm): Script {
  const withDisk = op.site.vms.find(({ name }) => name === 'db') ?? drawn;
  const vm = op.chance(60) ? withDisk : drawn;
  const host = op.hostOf(vm.name);
  if (host !== undefined && isWhole(op)) yield* (op.pick(FAILURES) as Failure)(op, host, vm);
}

const FAILURES: readonly Failure[] = [
  (op, host) => whileSwitchIsDown(op, [host], op.sleep(drawSeconds(op))),
  (op, host) =>
    whileSwitchIsDown(op, [host], op.sleep(drawSeconds(op) + LOCK_LEASE_US / SECOND_US)),
  (op, host) => whileSwitchIsDown(op, [host], restartAfterDeadline(op, host)),
  (op) => whileSwitchIsDown(op, op.site.world.hosts, op.sleep(drawSeconds(op))),
  (op, host) => whileSwitchIsDown(op, op.site.world.hosts, restartAfterDeadline(op, host)),
  (op, host, vm) => whileSwitchIsDown(op, [host], crashMeanwhile(op, vm.name, drawSeconds(op))),
  (op, _, vm) =>
    whileSwitchIsDown(op, op.site.world.hosts, crashMeanwhile(op, vm.name, drawSeconds(op))),
  rebootSwitchDuringMigration,
  stallUntilFrozen,
  unprotectWhileStalled,
];

/** Cuts each of `hosts` off from all others and from the storage, which may return a little later. */
export function* whileSwitchIsDown(op: Operator, hosts: readonly SimHost[], work: Script): Script {
  const { world } = op.site;
  const links = hosts.map((host) => storageOf(host).link);
  const lateUs = op.chance(50) ? 0 : op.drawUs(0, 3);
  for (const link of links) {
    link.hangsMainLoops = op.chance(50);
    link.cut(1);
  }
  try {
    yield* whileCutOff(op, hosts, work);
  } finally {
    world.schedule(world.nowUs + lateUs, 'back', 'storage', null, () => {
      for (const link of links) link.cut(-1);
    });
  }
}

/** Waits that long, and kills the VM's process at some point on the way. */
export function* crashMeanwhile(op: Operator, vm: string, seconds: number): Script {
  const beforeSeconds = op.drawUs(0, seconds) / SECOND_US;
  yield* op.sleep(beforeSeconds);
  for (const copy of op.site.copies.of(vm)) op.site.copies.kill(copy);
  yield* op.sleep(seconds - beforeSeconds);
}

/** The agent hangs until the guard has frozen its VMs, and no longer. */
export function* stallUntilFrozen(op: Operator, host: SimHost): Script {
  op.site.machine(host).hang(STALL_MAX_US);
  yield* endStallAtDeadline(op, host);
}

/** The VM is frozen when its host learns that it has left the lease. */
function* unprotectWhileStalled(op: Operator, host: SimHost, { name: vm }: CatalogVm): Script {
  const other = op.pick(op.agents.filter((each) => each !== host));
  if (other === undefined) return;
  op.site.machine(host).hang(STALL_MAX_US);
  op.begin(other, { type: 'protect', vm, isWanted: false }, () => {});
  yield* endStallAtDeadline(op, host);
  // The old agent would renew the VM before it hears of the change. A new one reads the log first.
  op.site.machine(host).stopAgent(0);
  yield* op.sleep(2, 4);
  yield* op.run(other, { type: 'protect', vm, isWanted: true });
}

function* endStallAtDeadline(op: Operator, host: SimHost): Script {
  const guard = protectionOf(op).guardOf(host);
  const leftUs = Math.max(0, ...guard.vms.map(({ deadlineUs }) => deadlineUs - guard.nowUs()));
  // The guard's clock may be slow.
  yield* op.sleep((1.05 * Math.min(leftUs, STALL_MAX_US)) / SECOND_US);
  op.site.machine(host).endOutageEarly();
}

/** The next agent finds VMs that the guard has frozen. */
function* restartAfterDeadline(op: Operator, host: SimHost): Script {
  yield* op.sleep(protectionOf(op).leaseMs / 1000);
  yield* restartAgent(op, host, drawSeconds(op) / 2);
}

function* rebootSwitchDuringMigration(op: Operator, host: SimHost, vm: CatalogVm): Script {
  perform(op.site.world, migrate(op, vm), () => {});
  yield* op.sleep(0.02, 0.6);
  const hosts = op.chance(50) ? [host] : op.site.world.hosts;
  yield* whileSwitchIsDown(op, hosts, op.sleep(drawSeconds(op)));
}

/** On both sides of the time after which another host may take over. */
function drawSeconds(op: Operator): number {
  const { expirySeconds } = protectionOf(op);
  return op.drawUs(0.3 * expirySeconds, 1.6 * expirySeconds) / SECOND_US;
}
