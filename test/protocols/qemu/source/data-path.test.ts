import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  chooseDataPath,
  type DataPathFacts,
  type PreparedDestinationFacts,
  waitsForSwitchoverAck,
} from '../../../../src/protocols/vmm/source/data-path.ts';

const PLAIN: DataPathFacts = {
  directPathObstacle: null,
  isDirectMemoryFlagOn: () => true,
  mayPostcopy: false,
  prepared: null,
};
const PREPARED: PreparedDestinationFacts = {
  offer: { takesPages: true, reason: 'its own reason' },
};

test('each obstacle to the direct (shared RAM) path is reported, and the direct-memory feature flag is checked last', () => {
  const isFlagOn = (): boolean => assert.fail('the flag was evaluated');
  const reason = (facts: Partial<DataPathFacts>): string =>
    chooseDataPath({ ...PLAIN, ...facts }).memory.reason ?? 'direct';
  assert.equal(reason({}), 'direct');
  assert.equal(
    reason({
      isDirectMemoryFlagOn: isFlagOn,
      directPathObstacle: 'private RAM',
      mayPostcopy: true,
    }),
    'private RAM',
  );
  assert.match(reason({ isDirectMemoryFlagOn: isFlagOn, mayPostcopy: true }), /post-copy/);
  assert.match(reason({ isDirectMemoryFlagOn: () => false }), /flag direct-memory/);
  assert.equal(reason({ prepared: PREPARED }), 'its own reason');
  const silent = { takesPages: true } as const;
  assert.match(reason({ prepared: { offer: silent } }), /offers no direct path/);
});

test("pages are extracted from QEMU's migration stream, unless the stream must stay unmodified", () => {
  const route = (prepared: Partial<PreparedDestinationFacts>, mayPostcopy = false): string =>
    chooseDataPath({ ...PLAIN, mayPostcopy, prepared: { ...PREPARED, ...prepared } }).route;
  assert.equal(route({}), 'pages');
  assert.equal(route({}, true), 'whole');
  assert.equal(route({ offer: { takesPages: false } }), 'whole');
});

test('the reason says why the copy started over', () => {
  const { memory } = chooseDataPath({
    ...PLAIN,
    prepared: { ...PREPARED, startOverReason: 'it broke' },
  });
  assert.equal(memory.reason, 'its own reason; the copy started over, because it broke');
});

test('the agent can delay the switchover on QEMU 8.1 and later, but machine types from 11.1 need switchover-ack-legacy', () => {
  const modern = ['events', 'switchover-ack'];
  assert.equal(waitsForSwitchoverAck(['events'], 'pc-q35-7.2', []), false, 'before 8.1');
  assert.equal(waitsForSwitchoverAck(modern, 'pc-q35-10.0', []), true);
  assert.equal(waitsForSwitchoverAck(modern, 'pc-q35-11.0', []), true, 'also on 11.1');
  assert.equal(waitsForSwitchoverAck(modern, 'pc-q35-11.1', []), false);
  assert.equal(waitsForSwitchoverAck(modern, 'pc-i440fx-12.0', []), false);
  assert.equal(waitsForSwitchoverAck(modern, 'pc-q35-11.1-machine', []), false, 'as QMP names it');
  const args = ['-global', 'migration.switchover-ack-legacy=on'];
  assert.equal(waitsForSwitchoverAck(modern, 'pc-q35-11.1', args), true);
});
