/** Begins a held migration at a calm site. */
import type { MigrateOptions } from '../../../../src/ports/migration.ts';
import type { SimHost } from '../../../world/world.ts';
import type { Operator } from '../../operator/operator.ts';
import type { Script } from '../../operator/script.ts';

/** Returns the migration's id once it holds, or null if it was refused. */
export function* hold(
  op: Operator,
  vm: string,
  from: SimHost,
  options: MigrateOptions,
): Script<string | null> {
  const transferId = op.random.between(2 ** 44, 2 ** 48 - 1);
  const ids = { migrationId: transferId.toString(16), transferId };
  let isOver = false;
  op.begin(from, { type: 'migrate', vm, options: { ...options, hold: true }, ids }, () => {
    isOver = true;
  });
  const isHolding = (): boolean =>
    op
      .migrations(from)
      .some((each) => each.migrationId === ids.migrationId && each.hold?.isHolding);
  while (!isOver && !isHolding()) yield* op.sleep(0.1);
  return isOver ? null : ids.migrationId;
}
