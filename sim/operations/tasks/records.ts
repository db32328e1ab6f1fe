/** The drivers' records become unreadable, and the operator follows "A damaged record" in the manual. */
import { PAUSE_CAUSE_FILE } from '../../../src/hypervisors/qemu/run-directory.ts';
import { STAGED_SUFFIX } from '../../../src/hypervisors/vmm/disks/images/records.ts';
import { storageOf } from '../../hypervisor/disk/storage.ts';
import { runRecordsOf } from '../../hypervisor/qemu/run-directory.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import type { Site } from '../site/site.ts';
import { nameCurrentDisk } from './disks.ts';
import { migrate } from './migrations.ts';
import { bringUp } from './recovery.ts';

/** One record of the VM is struck, often during a migration. The operator first tries a start. */
export function* damageRecord(op: Operator, entry: CatalogVm): Script {
  const { site } = op;
  const vm = entry.name;
  if (op.chance(40)) perform(site.world, migrate(op, entry), () => {});
  yield* op.sleep(0, 0.3);
  const host = op.pick(site.copies.of(vm))?.process.simHost;
  if (host === undefined || site.damaged.has(host)) return;
  const { records } = storageOf(host);
  const paths = [...records.texts.keys()].filter((each) => !each.endsWith(STAGED_SUFFIX));
  const path = op.pick(paths.filter((each) => each.includes(`/${vm}`)));
  if (path === undefined) return;
  if (op.chance(50)) records.failing.add(path);
  else records.texts.set(path, '');
  for (const { process } of site.copies.on(host))
    if (path === `${runRecordsOf(process).directory}/${PAUSE_CAUSE_FILE}`)
      site.unknownPauses.add(process);
  site.damaged.add(host);
  site.world.sometimes(`a record in ${path.split('/')[3]} was damaged`);
  let isDeleted = false;
  try {
    if (op.chance(75)) site.machine(host).stopAgent(op.drawUs(0, 1));
    yield* op.sleep(1, 4);
    yield* bringUp(op, vm);
    yield* op.sleep(0, 6);
  } finally {
    isDeleted = repair(site, host, vm, path);
    site.damaged.delete(host);
  }
  const runsHere = site.copies.of(vm).some(({ process }) => process.simHost === host);
  if (!isDeleted || !path.includes('/domains/') || !runsHere || entry.spec.kind !== 'qemu') return;
  // The manual does not ask for this, but an operator may do it all the same.
  const options = { name: vm, sharedDisks: entry.spec.sharedDisks };
  const adopted = yield* op.run(host, { type: 'adoptDomain', options });
  site.world.sometimes('a domain was adopted again after its record was deleted', adopted.ok);
}

/** The rest of the way out for an image's record. It needs a VM that nobody else moves meanwhile. */
export function* defineAgain(op: Operator, vm: string): Script {
  const host = op.hostOf(vm);
  if (host === undefined || !(yield* op.run(host, { type: 'stop', vm, force: true })).ok) return;
  const isDefined = (yield* nameCurrentDisk(op, vm)) !== undefined;
  op.site.world.sometimes('a VM was defined again after its record was deleted', isDefined);
}

/** Returns whether the record was deleted. */
function repair(site: Site, host: SimHost, vm: string, path: string): boolean {
  const { copies, libvirt } = site;
  const { records } = storageOf(host);
  records.failing.delete(path);
  if (records.texts.get(path) !== '') return false;
  const isOfDomain = path.includes('/domains/');
  for (const copy of copies.on(host)) {
    const { process } = copy;
    const mustEnd = isOfDomain
      ? process.vm === vm && !process.isExecuting
      : path === `${runRecordsOf(process).directory}/guest.json`;
    if (mustEnd) copies.kill(copy);
  }
  if (isOfDomain) libvirt?.killKeepers(host);
  const isOfImage = path.includes('/disks/');
  if (isOfImage) site.unrecordedDisks.add(vm);
  if (isOfDomain || isOfImage) records.remove(path);
  return isOfDomain || isOfImage;
}
