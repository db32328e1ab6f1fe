import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  awaitsSwitchover,
  chooseDataPath,
  type DataPath,
  type DataPathFacts,
  type PreparedFacts,
  uncompressedWarning,
} from '../../../../src/protocols/vmm/source/data-path.ts';
import { stagingBytes } from '../../../../src/protocols/vmm/staging.ts';

const MEMORY_BYTES = 2 ** 30;
const PLAIN: DataPathFacts = {
  obstacle: null,
  isFlagOn: () => true,
  mayPostcopy: false,
  prepared: null,
};
const STAGED: PreparedFacts = {
  offer: { path: 'stream', stagingBytes: stagingBytes(MEMORY_BYTES), reason: 'its own reason' },
  memoryBytes: MEMORY_BYTES,
  isRaw: false,
  isLimited: false,
  isPlainTcp: false,
  isBaseline: false,
  copiesDisks: false,
  setback: null,
  comparesAfter: false,
  hasRoom: true,
  isCostlyToStage: false,
  hasDigestKey: true,
  awaitsSwitchover: true,
};

test('each obstacle to the direct path is named, and the flag is evaluated last', () => {
  const isFlagOn = (): boolean => assert.fail('the flag was evaluated');
  const reason = (facts: Partial<DataPathFacts>): string =>
    chooseDataPath({ ...PLAIN, ...facts }).memory.reason ?? 'direct';
  assert.equal(reason({}), 'direct');
  assert.equal(reason({ isFlagOn, obstacle: 'private RAM', mayPostcopy: true }), 'private RAM');
  assert.match(reason({ isFlagOn, mayPostcopy: true }), /post-copy/);
  assert.match(reason({ isFlagOn: () => false }), /flag direct-memory/);
  assert.equal(reason({ prepared: STAGED }), 'its own reason');
  const older = { path: 'stream', stagingBytes: null, reason: null } as const;
  assert.match(reason({ prepared: { ...STAGED, offer: older } }), /its release is older/);
});

test('pages are staged only where both hosts can and it pays', () => {
  const byPages = (prepared: Partial<PreparedFacts>, mayPostcopy = false): boolean =>
    chooseDataPath({ ...PLAIN, mayPostcopy, prepared: { ...STAGED, ...prepared } }).route ===
    'staged';
  assert.equal(byPages({}), true);
  assert.equal(byPages({}, true), false);
  assert.equal(byPages({ isRaw: true }), false);
  assert.equal(byPages({ isRaw: true, comparesAfter: true }), true);
  assert.equal(byPages({ hasRoom: false }), false);
  assert.equal(byPages({ awaitsSwitchover: false }), false);
  assert.equal(byPages({ memoryBytes: 2 * MEMORY_BYTES }), false);
});

test('a large VM is staged only once the link compresses, if it can start over then', () => {
  const large = { ...STAGED, isCostlyToStage: true, isRaw: true, comparesAfter: true };
  const form = (change: Partial<PreparedFacts>, mayPostcopy = false): string => {
    return chooseDataPath({ ...PLAIN, mayPostcopy, prepared: { ...large, ...change } }).route;
  };
  assert.equal(form({}), 'wholeWhileRaw');
  assert.equal(form({ isPlainTcp: true, isLimited: true }), 'wholeWhileRaw');
  assert.equal(form({ isRaw: false }), 'staged');
  assert.equal(form({ setback: 'it started over', comparesAfter: false }), 'staged');
  assert.equal(form({ hasDigestKey: false }), 'staged', 'an older release verifies only those');
  assert.equal(form({ copiesDisks: true }), 'staged');
  assert.equal(form({ hasRoom: false }), 'whole');
  assert.equal(form({}, true), 'whole');
});

test('only a fast, unencrypted link gets a dedicated connection, and the reason says why not', () => {
  const offer = { path: 'stream', stagingBytes: null, reason: null } as const;
  const fast = { ...STAGED, offer: { ...offer, ticket: 7 }, isRaw: true, isPlainTcp: true };
  const choose = (change: Partial<PreparedFacts>, mayPostcopy = false): DataPath =>
    chooseDataPath({
      ...PLAIN,
      obstacle: 'private',
      mayPostcopy,
      prepared: { ...fast, ...change },
    });
  assert.deepEqual(choose({ comparesAfter: true }), {
    memory: { dataPath: 'stream', reason: 'private; over a dedicated connection' },
    route: 'dedicated',
    ticket: 7,
  });
  for (const [path, reason] of [
    [choose({ isPlainTcp: false }), /^private$/],
    [choose({ copiesDisks: true }), /^private$/],
    [choose({ isBaseline: true }), /^private$/],
    [choose({}, true), /^private$/],
    [choose({ isRaw: false }), /because the link compresses$/],
    [choose({ isLimited: true }), /because the link has a bandwidth limit$/],
    [choose({ awaitsSwitchover: false }), /does not let dwcp time the switchover$/],
    [choose({ offer }), /the destination offers none$/],
    [choose({ setback: 'it broke' }), /^private; it broke$/],
  ] as const) {
    assert.equal(path.ticket, undefined);
    assert.match(path.memory.reason ?? '', reason);
  }
});

test('QEMU leaves the switchover to us from 8.1 on, until machine version 11.1', () => {
  const modern = ['events', 'switchover-ack'];
  assert.equal(awaitsSwitchover(['events'], 'pc-q35-7.2', []), false, 'before 8.1');
  assert.equal(awaitsSwitchover(modern, 'pc-q35-10.0', []), true);
  assert.equal(awaitsSwitchover(modern, 'pc-q35-11.0', []), true, 'also on 11.1');
  assert.equal(awaitsSwitchover(modern, 'pc-q35-11.1', []), false);
  assert.equal(awaitsSwitchover(modern, 'pc-i440fx-12.0', []), false);
  assert.equal(awaitsSwitchover(modern, 'pc-q35-11.1-machine', []), false, 'as QMP names it');
  const args = ['-global', 'migration.switchover-ack-legacy=on'];
  assert.equal(awaitsSwitchover(modern, 'pc-q35-11.1', args), true);
});

test('warns of uncompressed RAM from machine type 11.1 on, unless the legacy property is set', () => {
  const legacy = ['-global', 'migration.switchover-ack-legacy=on'];
  assert.ok(uncompressedWarning('pc-q35-11.1', [])?.endsWith(legacy.join(' ')));
  assert.equal(uncompressedWarning('pc-q35-11.1', legacy), null);
  assert.equal(uncompressedWarning('pc-q35-11.0', []), null);
});
