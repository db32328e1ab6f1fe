/** Paths that lead to other volumes, under seeds. Without each check, a checker must see the damage. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import { HostVolumes } from '../../../src/actors/volumes/volumes.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';

const idle = { hosts: 3, plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 1_000_000 } };
const pass = (_: unknown, __: unknown, done: Completion<void>): void => done(succeeded(undefined));
const compareNothing: HostVolumes['checkVolumesAtSwitchover'] = (_, done) => done(succeeded([]));
const recordNothing: HostVolumes['recordStop'] = (_, done) => done(succeeded(undefined));
const askNobody: HostVolumes['describe'] = (guest, options, done) =>
  guest.describe?.(options, done);
/** Saying nothing would not do: the destination would then refuse a target that holds data. */
const misname: HostVolumes['describe'] = (guest, options, done) =>
  guest.describe?.(options, (described) => {
    const identity = { isDevice: true, issued: ['wwid:another'], inode: null, probe: null };
    const sourceVolumes = [{ file: '/images/files.raw', identity, samples: null }];
    if (described.ok) Object.assign(described.value.launch, { sourceVolumes });
    done(described);
  });

/** The commit already shows that the VM leaves its image behind, before it misses a write. */
const LEFT_BEHIND = /has not marked \/shared\/db.raw stale/;

const PLANTED = [
  ['a migration onto a clone', 'sharedDisk', 'describe', askNobody, LEFT_BEHIND],
  [
    'a migration onto a diverged replica',
    'sharedDisk',
    'checkVolumesAtSwitchover',
    compareNothing,
    LEFT_BEHIND,
  ],
  ['a start on a clone', 'sharedDisk', 'checkVolumesBeforeBoot', pass, /lost a write/],
  ['a start on a diverged replica', 'sharedDisk', 'recordStop', recordNothing, /lost a write/],
  ['a copy onto its own source', 'localDisk', 'describe', misname, /is copied onto/],
] as const;

function violationOf(feature: Feature, seed: number): string | undefined {
  const scenario = operationsScenario({ features: [feature] });
  return simulate(scenario, { seed, ...idle }).violation?.message;
}

for (const [name, feature, method, planted, damage] of PLANTED) {
  it(`the checkers catch ${name}`, ({ mock }) => {
    mock.method(HostVolumes.prototype, method, planted);
    let seed = 0;
    let found: string | undefined;
    while (found === undefined && seed < 200) found = violationOf(feature, ++seed);
    assert.match(found ?? 'none', damage);
    mock.restoreAll();
    assert.equal(violationOf(feature, seed), undefined, `seed ${seed}, with the check`);
  });
}
