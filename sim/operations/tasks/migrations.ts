/** Migrations by hand, on every data path. */
import type { MigrationReceipt } from '../../../src/api.ts';
import type { MigrateOptions } from '../../../src/ports/migration.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import { THROTTLED } from '../../agents/qemu-interventions.ts';
import { SimQemu } from '../../hypervisor/qemu/qemu.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import { perform, type Script } from '../operator/script.ts';
import { type CatalogVm, mayRunOn } from '../site/catalog.ts';

/** Bytes per second at which the rounds take seconds, and do not converge. */
const SLOW = 40_000;
/** QEMU reads its memory so slowly that only post-copy can end the migration. */
const SLOW_PAGE_US = 4_000;

/** Null when no migration could be asked for. The operator keeps to the rules that bind plans. */
export function* migrate(op: Operator, vm: CatalogVm): Script<Outcome<MigrationReceipt> | null> {
  const from = op.hostOf(vm.name);
  const to = op.pick(op.agents.filter((host) => host !== from && mayRunOn(vm, host)));
  if (from === undefined || to === undefined || vm.rules.isPinned) return null;
  const options = drawOptions(op, vm, to);
  const { runner } = op.site.agents.log.vm(vm.name);
  if (runner instanceof SimQemu && options.allowPostcopy === true) runner.pageUs = SLOW_PAGE_US;
  if (!op.site.isCalm) perform(op.site.world, interfere(op, from, vm.name, options), () => {});
  return yield* op.run(from, { type: 'migrate', vm: vm.name, options });
}

function drawOptions(op: Operator, vm: CatalogVm, to: SimHost): MigrateOptions {
  const { features, isCalm } = op.site;
  const isLocal = op.hasLocalDisk(vm.name);
  const isPlainQemu = vm.spec.kind === 'qemu' && vm.domain === undefined;
  const mayPostcopy = features.has('postcopy') && isPlainQemu && !isLocal && !isCalm;
  const allowPostcopy = mayPostcopy && op.chance(60);
  const mayThrottle = features.has('throttle') && features.has('sharedRam') && !isCalm;
  // Copying a disk on a shared volume is a mistake. It must be refused, or the log must end up
  // naming the right files.
  const copies = isLocal || (!isCalm && !allowPostcopy && op.chance(30));
  return {
    to: to.name,
    allowPostcopy,
    verify: allowPostcopy
      ? 'off'
      : (op.pick(['after', 'after', 'strict', 'off'] as const) ?? 'off'),
    maxDowntimeMs: allowPostcopy ? 1 : 300,
    ...(allowPostcopy && { throttlePercentMax: op.chance(40) ? 50 : 0 }),
    ...(copies && !isLocal && op.chance(25) && { diskChoices: { vda: 'copy' } }),
    ...(copies && { disks: op.chance(70) ? 'auto' : 'copy' }),
    ...(!isCalm && !allowPostcopy && op.chance(25) && { maxBandwidth: SLOW }),
    ...(mayThrottle && !allowPostcopy && op.chance(60) && THROTTLED),
  };
}

/** Cancels some migrations, and lifts the limit of a slow one. Goes on after the healing. */
function* interfere(op: Operator, from: SimHost, vm: string, options: MigrateOptions): Script {
  const isSlow = options.maxBandwidth !== undefined;
  const cancels = op.chance(15);
  if (!isSlow && !cancels) return;
  yield* op.sleep(0, isSlow ? 3 : 0.15);
  const migrationId = op.listed(from, vm)?.migrationId ?? null;
  if (migrationId === null) return;
  if (cancels) return void (yield* op.run(from, { type: 'cancel', migrationId }));
  const lift = { type: 'setMigrationBandwidth', migrationId, bytesPerSec: 0 } as const;
  op.site.agents.node(from)?.actor.tell({ ...lift, done: () => {} });
}
