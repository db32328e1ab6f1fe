/**
 * Checks that a CRDT replica reads the same as the reference model after the same changes. This
 * catches replicas that converge on a wrong value.
 */
import { type ChangeRequest, KEYS } from '../../fleet/changes.ts';
import type { Fleet } from '../../fleet/fleet.ts';
import type { Site } from '../../fleet/replicas.ts';
import type { Finding } from '../../world/violation.ts';

type Reading = readonly [what: string, got: readonly unknown[], meant: readonly number[]];

export function wrongReading({ replicas: { inserts, unread, changes } }: Fleet): Finding | null {
  for (const { meant, got } of inserts.splice(0)) {
    if (got.join() !== meant.join()) return { message: `an insert made [${got}], not [${meant}]` };
  }
  for (const site of unread) {
    for (const [what, got, meant] of readingsOf(site, changes.effectiveChanges(site.known))) {
      if (got.toSorted().join() === [...new Set(meant)].sort().join()) continue;
      return { message: `${site.id} reads [${got}] in ${what}, not [${meant}]` };
    }
  }
  unread.clear();
  return null;
}

function readingsOf(
  { replica }: Site,
  effectiveChanges: readonly ChangeRequest[],
): readonly Reading[] {
  const valuesOf = (type: ChangeRequest['type'], key: string): readonly number[] =>
    effectiveChanges
      .filter((each) => each.type === type && each.key === key)
      .map(({ value }) => value);
  const sums = new Map(
    effectiveChanges.filter(({ type }) => type === 'count').map(({ key, value }) => [key, value]),
  );
  return [
    [
      'the counter',
      [replica.counter('count').value],
      [[...sums.values()].reduce((a, b) => a + b, 0)],
    ],
    ['the list', replica.list('list').values, valuesOf('insert', 'list')],
    ...KEYS.flatMap((key): Reading[] => [
      [`the set of ${key}`, replica.map(key).set('set').values, valuesOf('add', key)],
      [
        `the register of ${key}`,
        replica.map(key).register('register').values,
        valuesOf('write', key),
      ],
    ]),
  ];
}
