import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { MigrationEffectRunner } from '../../../src/actors/migration/shell.ts';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { DiskStorage } from '../../../src/storage/records.ts';
import { asReceived } from '../../../src/util/protobuf.ts';
import { Group } from '../../sim/agent-group.ts';

const FOUR = [...'abcd'];

test('under PBFT, a source accepts "VM resumed" only with the destination\'s signature for that migration', () => {
  const group = new Group(FOUR, FOUR, [], { group: () => ({ consensus: 'pbft' }) });
  group.until(() => FOUR.every((name) => group.runs(name)), 'all run');
  const { ownership } = group.node('a');
  const attestations = new Map<string, Uint8Array | null>();
  const dependencies = {
    ownership,
    storage: new DiskStorage(group.host('a').disk),
    proposeUntilApplied: () => {},
    log: () => {},
  };
  const isAccepted = (attestation: Uint8Array | null = null): boolean => {
    const envelope = asReceived(dwcp.Envelope, {
      resumed: { migrationId: 'm2', word: attestation },
    });
    return (
      new MigrationEffectRunner('m2', null, dependencies).inputForLinkEvent({
        type: 'envelope',
        envelope,
      }) !== null
    );
  };
  for (const migrationId of ['m1', 'm2']) {
    const vm = `vm-${migrationId}`;
    group.adopts('a', vm);
    const prepare: OwnershipCommand = {
      type: 'prepare',
      vm,
      epoch: ownership.get(vm)?.epoch ?? 0,
      migrationId,
      from: 'a',
      to: 'b',
    };
    ownership.propose([prepare], null, () => {});
    const { world } = group;
    world.run(world.nowUs + 1_000_000, () =>
      FOUR.every((name) => group.node(name).ownership.get(vm)?.migration),
    );
    for (const name of ['b', 'c']) {
      attestations.set(
        `${name} ${migrationId}`,
        group.node(name).ownership.runAttestations?.sign(migrationId) ?? assert.fail(),
      );
    }
  }
  attestations.set('nothing', null).set('garbage', Uint8Array.of(255));
  assert.deepEqual(
    [...attestations].filter(([, attestation]) => isAccepted(attestation)).map(([name]) => name),
    ['b m2'],
  );
});
