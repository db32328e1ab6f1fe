import assert from 'node:assert/strict';
import { test } from 'node:test';
import { claimRefusal } from '../../../src/protocols/ownership/claim.ts';
import { encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { localProcessVerdict, startVerdict } from '../../../src/protocols/ownership/custody.ts';
import { VmHistories } from '../../../src/protocols/ownership/history/histories.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import { image, LoggedVm, VM } from './logged-vm.ts';

const historyOf = ({ machine }: LoggedVm) => machine.histories.get(VM) ?? assert.fail('no history');

test('before the format upgrade, run reports and migrations flagged as copying disks are treated as unknown commands', () => {
  const log = new LoggedVm('raft', false);
  log.must({ type: 'register', vm: VM, host: 'a' });
  const before = log.machine.encode();
  const prepare = { vm: VM, epoch: 1, migrationId: 'm', from: 'a', to: 'b' };
  for (const command of [
    { type: 'ran', ...log.run, images: [] },
    { type: 'prepare', ...prepare, copiesDisks: true },
  ] as const) {
    assert.deepEqual(
      log.machine.execute(encodeCommand(command)),
      log.machine.execute(Uint8Array.of(254)),
    );
  }
  assert.deepEqual(log.machine.encode(), before);
  assert.equal(log.machine.histories.get(VM), null);
  log.upgrade();
  assert.equal(historyOf(log).lastOwner, 'a');
});

test("the log remembers a stopped VM's last epoch and disk images, even after a restore from a snapshot", () => {
  const log = new LoggedVm()
    .start('a', image('/a/db'))
    .migrate('b', true)
    .report(image('/b/db'))
    .stop();
  const restored = new OwnershipMachine();
  restored.restore(log.machine.encode());
  assert.deepEqual(restored.encode(), log.machine.encode());
  const { lastEpoch, ranEpoch, images } = restored.histories.get(VM) ?? assert.fail();
  assert.deepEqual([lastEpoch, ranEpoch], [2, 2]);
  assert.deepEqual(
    images.map(({ file, host, formerFiles }) => [file, host, formerFiles]),
    [['/b/db', 'b', ['/a/db']]],
  );
});

test("only a VM's last owner may report its disk images, even after it stops, and a duplicate changes nothing", () => {
  const log = new LoggedVm().start('a', image('/a/db'));
  const report = { type: 'ran', ...log.run, images: [image('/a/top')] } as const;
  assert.equal(log.apply({ ...report, host: 'b' }), 'otherOwner');
  log.stop().must(report);
  const before = log.machine.encode();
  log.must(report);
  assert.deepEqual(log.machine.encode(), before);
  log.start('b');
  assert.equal(log.apply(report), 'otherEpoch');
});

test("a host cannot be removed while it has a VM's last frozen copy, or the disks of a defined VM", () => {
  const log = new LoggedVm().start('a', image('/a/db')).migrate('b', true);
  const dismiss = (host: string, isFenced = false) =>
    log.apply({ type: 'dismiss', host, isFenced });
  assert.equal(dismiss('a'), 'hostInUse');
  log.report(image('/b/db'));
  assert.equal(dismiss('a'), 'ok');
  log.must({ type: 'put', host: 'b', key: `vm/${VM}`, revision: 0, text: '{}' });
  log.stop();
  assert.equal(dismiss('b'), 'hostInUse');
  log.must({ type: 'put', host: 'b', key: `vm/${VM}`, revision: 1, text: null });
  assert.deepEqual(log.machine.vmsWithLastCopyOn('b'), []);
  log.must({ type: 'put', host: 'b', key: `vm/${VM}`, revision: 0, text: '{}' });
  assert.equal(dismiss('b', true), 'ok');
});

test('a claim that names no host is ambiguous until the host that lost the previous claim has restarted', () => {
  const log = new LoggedVm().start('a').claim('b').stop().start('b').migrate('c');
  const refusal = () => {
    const entry = log.machine.get(VM) ?? assert.fail();
    const facts = { self: 'd', entry, from: null, isHostReachable: () => false, frozenCopy: null };
    return claimRefusal({ ...facts, history: historyOf(log) });
  };
  assert.deepEqual(refusal(), { type: 'ambiguous', absent: 'a' });
  log.must({ type: 'begin', host: 'a', bootCount: 2, nonce: buildStartNonce('a', '2') });
  assert.equal(refusal(), null);
});

test("a host's record that it has not yet started a VM is distrusted once the log shows that the VM ran", () => {
  const log = new LoggedVm().start('a').claim('b');
  const verdict = () => {
    const entry = log.machine.get(VM) ?? assert.fail();
    return startVerdict(entry, { epoch: entry.epoch, isEnded: false }, historyOf(log));
  };
  assert.equal(verdict(), 'start');
  log.report();
  assert.equal(verdict(), 'mayRun');
});

test('VM histories are bounded: unused ones are evicted, and images that do not fit count as unreported', () => {
  const limits = {
    unusedHistoriesMax: 2,
    imageRecordCharsPerVmMax: 200,
    totalImageRecordCharsMax: 300,
  };
  const histories = new VmHistories((vm) => vm === 'used', limits);
  const report = (vm: string, length: number) =>
    histories.recordRun({
      type: 'ran',
      vm,
      epoch: 1,
      host: 'a',
      images: [image('/'.repeat(length))],
    });
  for (const vm of ['used', 'x', 'y', 'z']) {
    histories.onOwnerChanged({
      vm,
      owner: 'a',
      epoch: 1,
      by: { type: 'registered' },
      migration: null,
    });
  }
  assert.deepEqual(
    [report('used', 200), report('x', 140), report('y', 140)],
    ['full', null, 'full'],
  );
  assert.equal(histories.get('used')?.unreportedOn, 'a');
  histories.evictUnusedHistories();
  assert.equal(histories.get('x'), null);
  assert.equal(report('y', 140), null);
  assert.equal(histories.get('used')?.ranEpoch, 1);
});

test("after many snapshots, a disk's history keeps only its original file name and the most recent ones", () => {
  const log = new LoggedVm().start('a', image('/0'));
  for (let count = 1; count <= 40; count += 1) log.report(image(`/${count}`));
  const formerFiles = historyOf(log).images[0]?.formerFiles ?? [];
  assert.deepEqual([formerFiles.length, formerFiles[0], formerFiles.at(-1)], [16, '/39', '/0']);
});

test('a leftover process of an unowned VM is killed if its epoch is outdated, and is registered otherwise', () => {
  const copy = { host: 'a', epoch: 2, wasStartedBeforeLog: false };
  const verdicts = [1, 2, 3].map((lastEpoch) => localProcessVerdict(copy, null, lastEpoch));
  assert.deepEqual(verdicts, ['register', 'register', 'kill']);
});
