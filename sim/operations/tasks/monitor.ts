/** What an operator does at QEMU's own monitor, without the agent's knowledge. */
import { posix } from 'node:path';
import { SimQemu } from '../../hypervisor/qemu/qemu.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { migrate } from './migrations.ts';
import { restart } from './vms.ts';

/** Pauses the VM, often migrates it meanwhile, and resumes it wherever it is then. */
export function* pauseAWhile(op: Operator, vm: CatalogVm): Script {
  const qemu = runningQemu(op, vm.name);
  if (qemu === undefined) return;
  qemu.run('stop');
  op.site.agents.log.vm(vm.name).isPausedByOperator = true;
  if (op.chance(75) && (yield* migrate(op, vm))?.ok)
    op.site.world.sometimes('a paused VM migrated');
  yield* op.sleep(0.2, 4);
  if (op.chance(50)) yield* resumeByCommand(op, vm.name);
  resume(op, vm.name);
}

/** Asks for a resume at any moment of a migration, which pauses and freezes the VM. */
export function* resumeDuringMigration(op: Operator, vm: CatalogVm): Script {
  void perform(op.site.world, migrate(op, vm), () => {});
  for (let attempts = 0; attempts < 5; attempts += 1) {
    yield* op.sleep(0, 0.1);
    yield* resumeByCommand(op, vm.name);
  }
}

function* resumeByCommand(op: Operator, vm: string): Script {
  const at = op.pick(op.agents);
  if (at !== undefined) yield* op.run(at, { type: 'resume', vm });
}

/** Leaves a VM alone while `dwcp vm list` shows a migration. */
export function resume(op: Operator, vm: string): void {
  const history = op.site.agents.log.vm(vm);
  const [copy, ...others] = op.site.copies.of(vm);
  const qemu = copy?.process;
  if (!(qemu instanceof SimQemu) || others.length > 0) return;
  // A paused VM stays paused when it migrates, so the damaged record may be that of its last runner.
  const isPauseUnknown = [qemu, history.last ?? qemu].some((each) =>
    op.site.unknownPauses.has(each),
  );
  if (!history.isPausedByOperator && !isPauseUnknown) return;
  const status = op.listed(qemu.simHost, vm);
  if (status?.state !== 'paused' || status.migrationId !== null || qemu.isFrozen) return;
  history.isPausedByOperator = false;
  qemu.run('cont');
}

/** The overlay lies beside the image that it covers. Returns whether QEMU has taken it. */
export function snapshot(op: Operator, vm: CatalogVm): boolean {
  const { world, journal } = op.site;
  const qemu = runningQemu(op, vm.name);
  const [top] = qemu?.block.images ?? [];
  if (qemu === undefined || top === undefined || vm.domain !== undefined) return false;
  const file = `${posix.dirname(top.path)}/${vm.name}-${world.nowUs}.qcow2`;
  if (!qemu.run('blockdev-snapshot-sync', { device: 'vda', 'snapshot-file': file }).ok)
    return false;
  journal.record('snapshot', qemu.simHost, { vm: vm.name, file });
  return true;
}

/** The VM may crash before the log knows of its snapshot. */
export function* takeSnapshot(op: Operator, vm: CatalogVm): Script {
  if (!snapshot(op, vm)) return;
  yield* op.sleep(0, op.chance(50) ? 0.1 : 3);
  if (op.chance(25)) for (const copy of op.site.copies.of(vm.name)) op.site.copies.kill(copy);
  if (op.chance(60)) yield* restart(op, vm.name);
  else yield* migrate(op, vm);
}

/** No host has the whole VM after a broken post-copy, and dwcp leaves both halves to the operator. */
export function endBrokenPostcopies({ site: { copies } }: Operator): void {
  for (const { process } of copies.liveCopies) {
    if (!(process instanceof SimQemu)) continue;
    if ((process.sending ?? process.receiving)?.status !== 'postcopy-paused') continue;
    for (const half of copies.of(process.vm)) copies.kill(half);
  }
}

function runningQemu({ site }: Operator, vm: string): SimQemu | undefined {
  const { runner } = site.agents.log.vm(vm);
  return runner instanceof SimQemu ? runner : undefined;
}
