/** Held migrations: each ends by a cutover, a cancel, a stop or the death of its source. */
import type { MigrateOptions, MigrationStatus } from '../../../src/api.ts';
import { awaitsCutover } from '../../../src/protocols/placement/plans/plan-holds.ts';
import type { SimHost } from '../../world/world.ts';
import type { Operator } from '../operator/operator.ts';
import type { Script } from '../operator/script.ts';
import { type CatalogVm, mayRunOn } from '../site/catalog.ts';
import { failHost } from './outages.ts';
import { runPlan } from './plans.ts';
import { restart } from './vms.ts';

const POLLS_MAX = 30;

export function* holdMigration(op: Operator, vm: CatalogVm): Script {
  const from = op.hostOf(vm.name);
  const to = op.pick(op.agents.filter((host) => host !== from && mayRunOn(vm, host)));
  if (from === undefined || to === undefined || vm.rules.isPinned) return;
  const transferId = op.random.between(2 ** 44, 2 ** 48 - 1);
  const migrationId = transferId.toString(16);
  const options: MigrateOptions = {
    to: to.name,
    hold: true,
    ...(op.hasLocalDisk(vm.name) && { disks: 'copy' }),
    ...(op.chance(20) && { cutoverAt: from.clock.wallMs() + op.random.between(100, 6_000) }),
  };
  let isOver = false;
  op.begin(
    from,
    { type: 'migrate', vm: vm.name, options, ids: { migrationId, transferId } },
    () => {
      isOver = true;
    },
  );
  const isHolding = (): boolean =>
    heldMigrationsOn(op, from).some(
      (each) => each.migrationId === migrationId && each.hold?.isHolding,
    );
  for (let polls = 0; polls < POLLS_MAX && !isOver && !isHolding(); polls += 1)
    yield* op.sleep(0.2);
  if (isOver || options.cutoverAt !== undefined) return;
  if (op.chance(30)) op.site.machine(op.chance(50) ? from : to).stopAgent(op.drawUs(0, 2));
  yield* op.sleep(0, 5);
  const draw = op.random.below(100);
  if (draw < 10) yield* op.run(from, { type: 'cancel', migrationId });
  else if (draw < 25) yield* restart(op, vm.name);
  else if (draw < 45 && op.site.features.has('fencing')) yield* failHost(op, vm.name);
  else yield* op.run(from, { type: 'cutover', migrationId });
}

export function* holdEvacuation(op: Operator, vm: string): Script {
  const subject = op.hostOf(vm);
  const at = op.chance(50) ? subject : op.pick(op.agents);
  if (subject === undefined || at === undefined) return;
  const timed = op.chance(30) && { cutoverAt: at.clock.wallMs() + op.random.between(100, 6_000) };
  yield* runPlan(op, at, { type: 'evacuate', subject: subject.name, hold: true, ...timed });
}

/** After the healing, cuts over what is still held, and cancels what cannot be cut over. */
export function* endHolds(op: Operator): Script {
  for (;;) {
    for (const host of op.agents) {
      for (const { id } of op.plans(host).filter(awaitsCutover)) {
        op.begin(host, { type: 'cutoverPlan', planId: id }, () => {});
      }
      for (const { migrationId, hold } of heldMigrationsOn(op, host)) {
        if (hold?.isCuttingOver) continue;
        op.begin(host, { type: hold?.problem ? 'cancel' : 'cutover', migrationId }, () => {});
      }
    }
    yield* op.sleep(1);
  }
}

function heldMigrationsOn(op: Operator, host: SimHost): readonly MigrationStatus[] {
  return op.migrations(host).filter(({ side, hold }) => side === 'source' && hold !== null);
}
