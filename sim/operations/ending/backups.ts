/** What `group recover` and `restore` promise at a calm site. */
import type { SimHost } from '../../world/world.ts';
import { errorTextOf } from '../operator/hints.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import type { CatalogVm } from '../site/catalog.ts';
import { confirm } from '../tasks/confirmation.ts';

export function* recoverNeedlessly(op: Operator): Script {
  const at = op.pick(op.agents) as SimHost;
  if ((yield* op.run(at, { type: 'recover', isDryRun: false })).ok)
    op.site.world.violate('recovery', `${at.name} recovered a cluster that had a quorum`);
}

/** A VM that was undefined by mistake comes back from a backup. */
export function* restoreVm(op: Operator): Script {
  const { world, vms } = op.site;
  const { name: vm, domain } = op.pick(vms) as CatalogVm;
  const at = op.hostOf(vm);
  if (at === undefined || domain || op.status(at)?.consensus?.engine !== 'raft') return;
  const backup = yield* op.run(at, { type: 'backup' });
  if (!backup.ok) return world.violate('recovery', `no backup: ${errorTextOf(backup)}`);
  if (!(yield* op.run(at, { type: 'stop', vm, force: true })).ok) return;
  yield* op.run(at, { type: 'define', vm, spec: null });
  const restored = yield* op.run(at, { type: 'restore', text: backup.value.text });
  if (!restored.ok || restored.value.restored.join() !== vm) {
    return world.violate('recovery', `${vm} was not restored: ${errorTextOf(restored)}`);
  }
  yield* confirm(op, at, vm);
}
