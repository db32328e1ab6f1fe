/** What an orderly shutdown promises at a calm site. */
import { SimQemu } from '../../hypervisor/qemu/qemu.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { type CatalogVm, mayRunOn } from '../site/catalog.ts';
import { FENCING } from '../site/fencing-device.ts';
import { SECOND_US } from '../site/site.ts';
import { shutDownHost, shutDownWithoutAgent } from '../tasks/reboots.ts';
import { demand, holds } from './demand.ts';
import { tolerated } from './drills.ts';

export function* shutdownDrill(op: Operator): Script {
  const { world, copies, features, vms } = op.site;
  // A QEMU's stall may outlast the faults, and such a QEMU cannot hear its power button.
  while (
    copies.liveCopies.some(({ process }) => process instanceof SimQemu && process.monitor.isSilent)
  )
    yield* op.sleep(1);
  const vm = op.pick(vms) as CatalogVm;
  const host = op.hostOf(vm.name);
  const guest = copies.of(vm.name)[0]?.process;
  if (host === undefined) return;
  if (guest?.kind === 'qemu' && op.chance(30)) return yield* shutDownWithoutAgent(op, host, 0);
  const hasTarget = op.agents.some((other) => other !== host && mayRunOn(vm, other));
  const canFailOver = hasTarget && !op.hasLocalDisk(vm.name) && tolerated(op, host) > 0;
  const ignoresPowerButton = guest instanceof SimQemu && op.chance(25);
  if (ignoresPowerButton) guest.ignoresPowerButton = true;
  const isPowerOff = op.chance(30);
  const end = yield* shutDownHost(op, host, isPowerOff, 200 * SECOND_US);
  const killed = end?.killed.filter((name) => !ignoresPowerButton || name !== vm.name);
  if (end?.remaining.length !== 0 || killed?.length !== 0) {
    world.violate('shutdowns', `the VMs of ${host.name} did not shut down: ${JSON.stringify(end)}`);
  }
  const hasLeft = op.hostOf(vm.name) !== undefined;
  world.sometimes('a VM migrated for its host to shut down', hasLeft);
  const runsAgain = holds(op, () =>
    op.hostOf(vm.name) ? null : `${vm.name} stays off after the shutdown of ${host.name}`,
  );
  if (features.has('fencing') && canFailOver && !hasLeft && op.chance(70)) {
    if (!isPowerOff) yield* expectNoFencing(op, host);
    yield* demand(op, 'shutdowns', 60, runsAgain);
    world.sometimes('a VM failed over after its host had shut down');
  }
  op.site.machine(host).endOutageEarly();
  const hasAutostart = features.has('maintenance') && vm.name === 'web';
  if (hasAutostart || (features.has('fencing') && canFailOver))
    yield* demand(op, 'autostart', 60, runsAgain);
  const isClosed = (at: SimHost): boolean => op.members(at).some(({ record }) => record?.shutdown);
  const isOver = holds(op, () => (op.agents.some(isClosed) ? 'an announcement remains' : null));
  yield* demand(op, 'shutdowns', 60, isOver);
}

/** The leader restarts meanwhile, and so has to learn of the announcement from the others. */
function* expectNoFencing(op: Operator, host: SimHost): Script {
  const machine = op.site.machine(host);
  const { powerLosses } = machine;
  const leader = op.agents.find((each) => op.status(each)?.leader === each.name);
  if (leader !== undefined) op.site.machine(leader).stopAgent(0);
  yield* op.sleep(FENCING.shutdownMs / 1000 - 2);
  if (machine.powerLosses === powerLosses) return;
  op.site.world.violate('shutdowns', `${host.name} was fenced during its announced reboot`);
}
