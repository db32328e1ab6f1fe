/** Somebody changes a VM's images or its QEMU behind the agents' backs. */
import { storageOf } from '../../../hypervisor/disk/storage.ts';
import { SimQemu } from '../../../hypervisor/qemu/qemu.ts';
import type { SimHost } from '../../../world/world.ts';
import type { Operator } from '../../operator/operator.ts';
import type { Script } from '../../operator/script.ts';
import { DISK_PAGES, SHARED_RAM, withDisk } from '../../site/catalog.ts';
import { snapshot } from '../../tasks/monitor.ts';
import { bringUp } from '../../tasks/recovery.ts';
import { demand, holds } from '../demand.ts';
import { isPbft } from '../drills.ts';
import { hold } from './held.ts';

/** Bytes per second at which the first round outlasts the sequence. */
const SLOW_BYTES_PER_SEC = 4_000;
/** So small a VM fits in the buffers of QEMU's stream, where a bandwidth limit does not slow QEMU. */
const SLOW_PAGE_US = 1_000_000;

/** A path at which no host has a file. */
export function newDiskPath({ site }: Operator): string {
  return `/images/files-${site.world.nowUs}`;
}

/** The VM's QEMU, its host, and some other host. Null if the site lacks the VM. */
function placeOf(op: Operator, vm: string): { qemu: SimQemu; host: SimHost; to: SimHost } | null {
  const qemu = op.site.copies.of(vm)[0]?.process;
  if (!(qemu instanceof SimQemu)) return null;
  const to = op.pick(op.agents.filter((other) => other !== qemu.simHost));
  return to === undefined ? null : { qemu, host: qemu.simHost, to };
}

/** The definition is repeated on a host that has an unused image at the same path. */
export function* defineElsewhere(op: Operator): Script {
  const { name: vm = '', spec, domain } = op.site.vms.find(({ name }) => name === 'files') ?? {};
  const place = placeOf(op, vm);
  const image = place?.qemu.block.images[0];
  if (!place || !image || spec?.kind !== 'qemu' || domain || isPbft(op, place.host)) return;
  const storage = storageOf(place.to);
  if (storage.find(image.path) !== null) return;
  storage.install(image.path, DISK_PAGES, image.format);
  yield* op.run(place.to, { type: 'define', vm, spec: withDisk(spec, image, false) });
  yield* op.run(place.host, { type: 'stop', vm, force: true });
  yield* bringUp(op, vm, place.to);
  storage.remove(image.path);
  op.site.world.sometimes('epilogue: a VM was defined again elsewhere');
}

/** Restarts the VM with shared RAM, without which a migration that copies a disk cannot be held. */
export function* shareRam(op: Operator): Script {
  const { name: vm = '', spec, domain } = op.site.vms.find(({ name }) => name === 'files') ?? {};
  if (spec?.kind !== 'qemu' || domain || op.site.features.has('sharedRam')) return;
  const place = placeOf(op, vm);
  const image = place?.qemu.block.images[0];
  if (!place || !image || isPbft(op, place.host)) return;
  const shared = { ...spec, args: [...spec.args, ...SHARED_RAM] };
  yield* op.run(place.host, { type: 'stop', vm, force: true });
  yield* op.run(place.host, { type: 'define', vm, spec: withDisk(shared, image, false) });
  yield* bringUp(op, vm, place.host);
}

/** The destination's image is deleted while the migration is held. */
export function* deleteHeldCopy(op: Operator): Script {
  const { copies, world } = op.site;
  const place = placeOf(op, 'files');
  if (place === null || !op.hasLocalDisk('files')) return;
  const { host, to } = place;
  const vda = newDiskPath(op);
  const migrationId = yield* hold(op, 'files', host, { to: to.name, diskChoices: { vda } });
  if (migrationId === null) return;
  storageOf(to).remove(vda);
  if ((yield* op.run(host, { type: 'cutover', migrationId })).ok)
    world.violate('epilogue', `files was cut over to the deleted ${vda}`);
  world.sometimes('epilogue: a held copy was deleted');
  yield* op.run(host, { type: 'cancel', migrationId });
  const check = (): string | null =>
    copies.of('files').length === 1 && place.qemu.isExecuting ? null : 'files does not stay';
  yield* demand(op, 'epilogue', 30, holds(op, check));
}

/** A `loadvm` fails while the migration is held. QEMU aborts if it is migrated in that run state. */
export function* failLoadvm(op: Operator): Script {
  const { agents, world, vms } = op.site;
  const vm = op.pick(
    vms.filter(({ spec, rules }) => spec.kind === 'qemu' && !rules.isPinned),
  )?.name;
  const place = placeOf(op, vm ?? '');
  if (vm === undefined || place === null) return;
  const { qemu, host, to } = place;
  const disks = op.hasLocalDisk(vm) && { diskChoices: { vda: newDiskPath(op) } };
  const migrationId = yield* hold(op, vm, host, { to: to.name, ...disks });
  if (migrationId === null) return;
  // The model has no `loadvm` during a migration of QEMU's own.
  if (qemu.sending?.hasUnsentDeviceState !== true) {
    qemu.enter('restore-vm');
    agents.log.vm(vm).isPausedByOperator = true;
    yield* op.run(host, { type: 'cutover', migrationId });
    yield* op.sleep(1);
    if (!qemu.isAlive) world.violate('epilogue', `the cutover has ended ${vm}: ${qemu.output}`);
    world.sometimes('epilogue: a cutover followed a failed loadvm');
  }
  yield* op.run(host, { type: 'cancel', migrationId });
}

/** A snapshot early in a slow migration. The guest shuts down before that ends, and is started again. */
export function* snapshotInMigration(op: Operator): Script {
  const vm = op.site.vms.find(({ name, domain }) => name === 'db' && domain === undefined);
  const place = placeOf(op, vm?.name ?? '');
  if (vm === undefined || place === null || op.hasLocalDisk(vm.name)) return;
  const options = { to: place.to.name, maxBandwidth: SLOW_BYTES_PER_SEC };
  const usualPageUs = place.qemu.pageUs;
  place.qemu.pageUs = SLOW_PAGE_US;
  let isMigrating = true;
  op.begin(place.host, { type: 'migrate', vm: vm.name, options }, () => {
    isMigrating = false;
  });
  yield* op.sleep(1);
  const isTaken = snapshot(op, vm);
  yield* op.sleep(4);
  place.qemu.pageUs = usualPageUs;
  op.site.world.sometimes('epilogue: a migration outlasted a snapshot', isTaken && isMigrating);
  for (const copy of op.site.copies.of(vm.name)) {
    if (!(copy.process instanceof SimQemu) || !copy.process.isExecuting) continue;
    copy.isKilledFromOutside = true;
    copy.process.shutDown();
  }
  while (isMigrating) yield* op.sleep(0.2);
}
