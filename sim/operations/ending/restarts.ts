/** What the cluster owes to VMs that should run, before any operator helps. */
import { CRASHES_PER_WINDOW_MAX } from '../../../src/protocols/vms/restart/loop.ts';
import { vmsAwaitingRestart } from '../../../src/protocols/vms/restart/waiting.ts';
import { SimQemu } from '../../hypervisor/qemu/qemu.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { demand, holds } from './demand.ts';

/** No VM may still be told that a restart follows: it runs, or its status names an obstacle. */
export function* awaitRestarts(op: Operator): Script {
  const promised = (): string | null => {
    const off = op.site.vms.find(({ name }) =>
      reportedWaitReasons(op, name).some((why) => why?.endsWith('a restart follows')),
    );
    return off === undefined ? null : `nobody tries to restart ${off.name}`;
  };
  yield* demand(op, 'restarts', 60, holds(op, promised));
}

/** A running VM crashes or shuts itself down, and its next boot may fail. */
export function* endDrill(op: Operator): Script {
  const { vms, copies, world, features, failingBoots } = op.site;
  const { name: vm } = op.pick(vms) as CatalogVm;
  const [copy] = copies.of(vm);
  if (copy === undefined) return;
  const { process } = copy;
  if (process instanceof SimQemu && op.chance(40)) {
    copy.isKilledFromOutside = true;
    process.shutDown();
    yield* op.sleep(4);
    if (copies.of(vm).length > 0 || reportedWaitReasons(op, vm).some(Boolean))
      world.violate('restarts', `the shutdown of ${vm} was taken for a crash`);
    return;
  }
  const hasAutostart = vm === 'web' && features.has('maintenance');
  const isCovered = hasAutostart || (features.has('fencing') && !op.hasLocalDisk(vm));
  if (isCovered && op.chance(50)) failingBoots.add(process.simHost);
  copies.kill(copy);
  yield* op.sleep(3);
  const problem = (): string | null => {
    const waitReasons = reportedWaitReasons(op, vm);
    const runs = op.hostOf(vm) !== undefined;
    if (!isCovered)
      return !runs && waitReasons.every(Boolean)
        ? null
        : `${vm} has crashed, and is not shown as off`;
    const mayLoop =
      copies.killsOf(vm) >= CRASHES_PER_WINDOW_MAX &&
      waitReasons.every((why) => why?.includes('keeps crashing'));
    return runs || mayLoop ? null : `${vm} stays off after a crash: ${waitReasons[0]}`;
  };
  yield* demand(op, 'restarts', 60, holds(op, problem));
  failingBoots.clear();
}

/** What the status of each host says that the VM waits for. */
function reportedWaitReasons(op: Operator, vm: string): readonly (string | undefined)[] {
  return op.agents
    .flatMap((host) => op.site.agents.node(host) ?? [])
    .map(({ vms, view }) => vmsAwaitingRestart(vms.knowledge, view.restartErrorByVm))
    .map((waiting) => waiting.find((each) => each.vm === vm)?.waitsFor);
}
