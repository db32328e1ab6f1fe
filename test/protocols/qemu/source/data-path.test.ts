import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  chooseDataPath,
  type DataPath,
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
  offer: { path: 'stream', takesPages: true, reason: 'its own reason' },
  sendsUnencodedPages: false,
  hasBandwidthLimit: false,
  isPlainTcp: false,
  isBenchmarkBaseline: false,
  copiesDisks: false,
  needsRescan: false,
  previousFailure: null,
  awaitsSwitchover: true,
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
  const older = { path: 'stream', takesPages: false, reason: null } as const;
  assert.match(reason({ prepared: { ...PREPARED, offer: older } }), /its release is older/);
});

test("pages are extracted from QEMU's migration stream on every link, unless the stream must stay unmodified", () => {
  const route = (prepared: Partial<PreparedDestinationFacts>, mayPostcopy = false): string =>
    chooseDataPath({ ...PLAIN, mayPostcopy, prepared: { ...PREPARED, ...prepared } }).route;
  for (const change of [
    {},
    { sendsUnencodedPages: true },
    { copiesDisks: true },
    { awaitsSwitchover: false },
  ]) {
    assert.equal(route(change), 'pages');
  }
  assert.equal(route({}, true), 'whole');
  assert.equal(route({ offer: { path: 'stream', takesPages: false, reason: null } }), 'whole');
});

test('only a fast, unencrypted link gets a dedicated connection, and other links report why not', () => {
  const offer = { path: 'stream', takesPages: true, reason: null } as const;
  const fast = {
    ...PREPARED,
    offer: { ...offer, ticket: 7 },
    sendsUnencodedPages: true,
    isPlainTcp: true,
  };
  const choose = (change: Partial<PreparedDestinationFacts>, mayPostcopy = false): DataPath =>
    chooseDataPath({
      ...PLAIN,
      directPathObstacle: 'private',
      mayPostcopy,
      prepared: { ...fast, ...change },
    });
  assert.deepEqual(choose({}), {
    memory: { dataPath: 'stream', reason: 'private; over a dedicated connection' },
    route: 'dedicated',
    ticket: 7,
  });
  for (const [path, reason] of [
    [choose({ isPlainTcp: false }), /^private$/],
    [choose({ copiesDisks: true }), /^private$/],
    [choose({ isBenchmarkBaseline: true }), /^private$/],
    [choose({}, true), /^private$/],
    [choose({ sendsUnencodedPages: false }), /because the link compresses$/],
    [choose({ hasBandwidthLimit: true }), /because the link has a bandwidth limit$/],
    [choose({ awaitsSwitchover: false }), /does not let dwcp time the switchover$/],
    [choose({ needsRescan: true }), /misses writes without KVM$/],
    [choose({ offer }), /the destination offers none$/],
    [choose({ previousFailure: 'it broke' }), /^private; it broke$/],
  ] as const) {
    assert.equal(path.ticket, undefined);
    assert.match(path.memory.reason ?? '', reason);
  }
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
