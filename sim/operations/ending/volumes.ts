/** Mishaps with a VM's disks, such as a path that means another volume than the operator believes. */

import { imageRecordsOf } from '../../hypervisor/disk/records.ts';
import { storageOf } from '../../hypervisor/disk/storage.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { demand, holds } from './demand.ts';
import { isPbft } from './drills.ts';

/** One host has a snapshot of the shared storage where the others have the storage itself. */
export function* useStaleClone(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const to = op.pick(op.agents.filter((other) => other !== host));
  const [image] = op.site.agents.log.vm(vm).runner?.block.images ?? [];
  if (to === undefined || image === undefined) return;
  storageOf(to).attached.set(image.path, image.clone());
  yield* op.sleep(1);
  const migrationResult = yield* op.run(host, { type: 'migrate', vm, options: { to: to.name } });
  op.site.world.sometimes('a migration onto a clone was refused', !migrationResult.ok);
  // A start has only the identity in the log to go by.
  if (image.kind !== 'nameless' && !isPbft(op, host)) yield* startOnClone(op, vm, host, to);
  storageOf(to).attached.clear();
}

/** The log's probe is as old as the VM's last run, so that run begins after the snapshot. */
function* startOnClone(op: Operator, vm: string, host: SimHost, to: SimHost): Script {
  const stop = { type: 'stop', vm, force: true } as const;
  yield* op.run(host, stop);
  if (!(yield* op.run(host, { type: 'start', vm, host: host.name })).ok) return;
  yield* op.sleep(3);
  yield* op.run(host, stop);
  const started = yield* op.run(to, { type: 'start', vm, host: to.name });
  op.site.world.sometimes('a start on a clone was refused', !started.ok);
}

/** One host's replica of the shared storage stops following it, and keeps its identity. */
export function* useDivergedReplica(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const to = op.pick(op.agents.filter((other) => other !== host));
  const [node] = op.site.agents.log.vm(vm).runner?.block.drives.values() ?? [];
  // The agent does not read what QEMU reaches through Ceph's library.
  if (to === undefined || node === undefined || node.access.kind === 'ceph') return;
  const { image } = node;
  storageOf(to).attached.set(image.path, image.clone(image.identity));
  yield* op.sleep(1);
  const migrated = yield* op.run(host, { type: 'migrate', vm, options: { to: to.name } });
  op.site.world.sometimes('a migration onto a diverged replica was refused', !migrated.ok);
  if (!isPbft(op, host)) {
    // Outside a migration, a write is noted only every few seconds.
    yield* op.sleep(7);
    yield* op.run(host, { type: 'stop', vm, force: true });
    const started = yield* op.run(to, { type: 'start', vm, host: to.name });
    op.site.world.sometimes('a start on a diverged replica was refused', !started.ok);
  }
  storageOf(to).attached.clear();
}

/** A disk that passes for local is a SAN volume, which the operator names as its own target. */
export function* overwriteSource(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  // The disk is a SAN volume only for this migration, so the log must have its usual identity first.
  yield* op.sleep(2);
  const to = op.pick(op.agents.filter((other) => other !== host));
  const [image] = op.site.agents.log.vm(vm).runner?.block.images ?? [];
  if (to === undefined || image === undefined) return;
  const vda = '/images/lun';
  image.kind = op.chance(50) ? 'lun' : 'nameless';
  storageOf(to).attached.set(vda, image);
  const options = { to: to.name, diskChoices: { vda }, overwriteDisks: true };
  const migrationResult = yield* op.run(host, { type: 'migrate', vm, options });
  op.site.world.sometimes('a copy onto its source was refused', !migrationResult.ok);
  storageOf(to).attached.clear();
  image.kind = 'file';
}

/** The destination's agent and process die once the source has marked its image stale. A VM that stays must get its image back. */
export function* abortAfterMarks(op: Operator, { name: vm }: CatalogVm, host: SimHost): Script {
  const { copies, agents, world } = op.site;
  const to = op.pick(op.agents.filter((other) => other !== host));
  const source = agents.log.vm(vm).runner;
  const file = source?.block.images[0]?.path;
  const isMarked = (): boolean =>
    imageRecordsOf(host).recordsOfFiles([file ?? ''])[0]?.state === 'left';
  if (to === undefined || source === null || isMarked()) return;
  let isMigrating = true;
  op.begin(host, { type: 'migrate', vm, options: { to: to.name, disks: 'copy' } }, () => {
    isMigrating = false;
  });
  for (let polls = 0; polls < 2_000 && isMigrating && !isMarked(); polls += 1)
    yield* op.sleep(source.isExecuting ? 0.002 : 0.0002);
  op.site.machine(to).stopAgent(op.drawUs(0, 1));
  for (const copy of copies.on(to)) if (copy.process.vm === vm) copies.kill(copy);
  const wasMarked = isMarked();
  yield* op.sleep(5);
  world.sometimes('a migration was aborted after its marks', wasMarked && source.isExecuting);
  const check = (): string | null =>
    source.isExecuting && isMarked() ? `${vm} runs on ${file}, which is marked stale` : null;
  yield* demand(op, 'host/marks-images', 10, holds(op, check));
}
