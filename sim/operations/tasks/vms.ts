/** Defining, starting and stopping VMs. */
import { NO_RULES } from '../../../src/ports/placement.ts';
import { SHARED_VOLUME, storageOf } from '../../hypervisor/disk/storage.ts';
import { withConsent } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { type CatalogVm, DISK_PAGES, memorySpec } from '../site/catalog.ts';
import { bringUp } from './recovery.ts';
import { adoptDomain } from './virsh.ts';

/** Installs and defines the VM on the first host, which is a voter, and starts it. */
export function* install(op: Operator, entry: CatalogVm): Script {
  const { name: vm, spec, rules, domain } = entry;
  const host = op.site.world.hostAt(0);
  const disks = spec.kind === 'qemu' ? [...spec.sharedDisks, ...spec.localDisks] : [];
  for (const file of disks) {
    const image = storageOf(host).install(file, DISK_PAGES);
    if (file.startsWith(SHARED_VOLUME))
      image.kind = op.pick(['file', 'lun', 'nameless'] as const) ?? 'file';
  }
  if (domain !== undefined) yield* adoptDomain(op, entry, host);
  else
    while (!(yield* withConsent(op, host, { type: 'define', vm, spec, ...autostartOf(op, vm) })).ok)
      yield* op.sleep(0.3);
  while (
    rules !== NO_RULES &&
    !(yield* withConsent(op, host, { type: 'setRules', vm, rules })).ok
  ) {
    yield* op.sleep(0.3);
  }
}

/** Looks for a VM that no agent shows as running, and brings it up. */
export function* startMissingVm(op: Operator): Script {
  const isUp = (vm: string): boolean =>
    op.agents.some((host) => ['running', 'paused'].includes(op.listed(host, vm)?.state ?? ''));
  const down = op.pick(op.site.vms.filter(({ name }) => !isUp(name)));
  if (down === undefined) return;
  // Operators mostly leave the VM of a dead host to the site's fencing or leases.
  const isOwned = op.agents.some((host) => op.ownerOf(host, down.name) !== null);
  const failsOver = op.site.features.has('fencing') || op.site.protection !== null;
  if (isOwned && failsOver && op.chance(90)) return;
  yield* bringUp(op, down.name);
}

export function* stop(op: Operator, vm: string): Script<boolean> {
  const at = op.chance(50) ? op.hostOf(vm) : op.pick(op.agents);
  return at !== undefined && (yield* op.run(at, { type: 'stop', vm, force: op.chance(60) })).ok;
}

/** The start follows whatever the stop has answered. */
export function* restart(op: Operator, vm: string): Script {
  yield* stop(op, vm);
  if (op.chance(50)) yield* op.sleep(0, 2);
  yield* bringUp(op, vm);
}

export function* startTwice(op: Operator, vm: string): Script {
  yield* stop(op, vm);
  const other = op.pick(op.agents);
  if (other !== undefined) op.begin(other, { type: 'start', vm, host: other.name }, () => {});
  yield* op.sleep(0, 0.02);
  yield* bringUp(op, vm);
}

export function* redefine(op: Operator): Script {
  const at = op.pick(op.agents);
  if (at === undefined) return;
  yield* stop(op, 'web');
  yield* withConsent(op, at, {
    type: 'define',
    vm: 'web',
    spec: memorySpec(op.site.world.nowUs),
    ...autostartOf(op, 'web'),
  });
  yield* bringUp(op, 'web');
}

/** The guest shuts down by itself, or its process crashes. */
export function* crash(op: Operator, vm: string): Script {
  const copy = op.pick(op.site.copies.of(vm));
  if (copy !== undefined) op.site.copies.kill(copy);
  yield* op.sleep(0, 0.05);
  yield* bringUp(op, vm);
}

function autostartOf({ site }: Operator, vm: string): { readonly autostart?: boolean } {
  return vm === 'web' && site.features.has('maintenance') ? { autostart: true } : {};
}
