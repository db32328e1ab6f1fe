/**
 * After a power loss, a record has its old or its new value, never a mix, and an acknowledged write
 * is never lost.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, World } from '../../sim/index.ts';
import type { StoredRecord } from '../../src/ports/storage.ts';
import { DiskStorage } from '../../src/storage/records.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';

const value = (letter: string): Uint8Array => new Uint8Array(1500).fill(letter.charCodeAt(0));

function losePowerDuringPuts(prewrite: string | null): void {
  const seen = new Set<string>();
  for (let seed = 1; seed <= 80; seed += 1) {
    const world = new World({ seed, plan: calmPlan, hosts: ['h'], clients: [] });
    const [host] = world.hosts;
    assert.ok(host);
    const first = new DiskStorage(host.disk);
    let isDurable = false;
    first.put('fence/m1', value('a'), () => {});
    if (prewrite !== null) first.prewrite('fence/m1', value(prewrite));
    world.run(world.nowUs + 1_000_000);
    first.put('fence/m1', value('b'), ({ ok }) => {
      isDurable = ok;
    });
    world.run(world.nowUs + seed * 25);
    host.crash();
    host.restart();
    const second = new DiskStorage(host.disk);
    const answers: unknown[] = [];
    second.removeTemporaryFiles((outcome) => answers.push(outcome));
    second.list('fence/', (outcome) => answers.push(outcome));
    world.run(world.nowUs + 1_000_000);
    const [tidied, listed] = answers as [unknown, ReturnType<typeof succeeded<StoredRecord[]>>];
    assert.deepEqual(tidied, succeeded(undefined));
    assert.ok(listed.ok);
    assert.equal(listed.value.length, 1);
    const letter = String.fromCharCode(listed.value[0]?.value[0] ?? 0);
    assert.deepEqual(listed.value[0]?.value, value(letter));
    if (isDurable) assert.equal(letter, 'b');
    seen.add(`${letter} ${isDurable}`);
    const left = Object.keys(host.disk.durableState());
    assert.ok(left.length <= 2, left.join(' '));
  }
  assert.deepEqual([...seen].sort(), ['a false', 'b false', 'b true']);
}

test('power lost during a put leaves the old record or the new one', () =>
  losePowerDuringPuts(null));

test('power lost during a put of a prewritten value leaves the old record or the new one', () =>
  losePowerDuringPuts('b'));

test('a prewrite of another value never becomes the record', () => losePowerDuringPuts('c'));

test('a put writes the value again if its prewrite failed, or was used, dropped or deleted', (t) => {
  const world = new World({ seed: 1, plan: calmPlan, hosts: ['h'], clients: [] });
  const [host] = world.hosts;
  assert.ok(host);
  const storage = new DiskStorage(host.disk);
  const sync = t.mock.method(host.disk, 'fdatasync');
  const settle = (): unknown => world.run(world.nowUs + 1_000_000);
  const syncsOfPut = (): number => {
    settle();
    sync.mock.resetCalls();
    let isStored = false;
    storage.put('fence/m1', value('a'), ({ ok }) => {
      isStored = ok;
    });
    settle();
    assert.ok(isStored);
    return sync.mock.callCount();
  };
  storage.prewrite('fence/m1', value('a'));
  assert.deepEqual([syncsOfPut(), syncsOfPut()], [0, 1]);
  storage.prewrite('fence/m1', value('a'));
  storage.prewrite('fence/m1', null);
  assert.equal(syncsOfPut(), 1);
  storage.prewrite('fence/m1', value('a'));
  settle();
  host.disk.remove('fence/m1.tmp~', () => {});
  assert.equal(syncsOfPut(), 1);
  const error = new DwcpError('ERR_DWCP_STORAGE', 'no space left on device');
  storage.prewrite('fence/m1', value('a'));
  settle();
  sync.mock.mockImplementationOnce((_name, done) => done(failed(error)));
  storage.prewrite('fence/m1', value('a'));
  assert.equal(syncsOfPut(), 1);
});

test('a record can be stored under any valid VM name', () => {
  const world = new World({ seed: 1, plan: calmPlan, hosts: ['h'], clients: [] });
  const [host] = world.hosts;
  assert.ok(host);
  const storage = new DiskStorage(host.disk);
  const ids = ['Web Server 01', 'a.tmp~', 'a.tmp~~', 'données', 'vm1'];
  let found: readonly StoredRecord[] = [];
  for (const id of ids) storage.put(`guest/${id}`, value('a'), ({ ok }) => assert.ok(ok));
  storage.removeTemporaryFiles(({ ok }) => assert.ok(ok));
  storage.remove('guest/vm1', ({ ok }) => assert.ok(ok));
  storage.list('guest/', (listed) => {
    if (listed.ok) found = listed.value;
  });
  world.run(world.nowUs + 10_000_000);
  assert.deepEqual(
    found,
    ids.slice(0, -1).map((id) => ({ key: `guest/${id}`, value: value('a') })),
  );
});
