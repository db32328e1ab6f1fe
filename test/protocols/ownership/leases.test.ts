import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AppliedLog } from '../../../src/actors/consensus/applied-log.ts';
import { encodeIntroduction } from '../../../src/actors/consensus/cluster-wire.ts';
import { PeerAdmission } from '../../../src/actors/consensus/peer-admission.ts';
import type { Lease } from '../../../src/ports/lease.ts';
import {
  type BatchCommand,
  LEASE_LIMITS,
  type LeaseChange,
  type LeaseCommand,
} from '../../../src/ports/ownership/collections.ts';
import type { EngineName, OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import {
  decodeAnswer,
  decodeCommand,
  encodeCommand,
} from '../../../src/protocols/ownership/codec.ts';
import { FORMAT_5 } from '../../../src/protocols/ownership/formats.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import {
  buildStartNonce,
  clusterIdFromNonce,
} from '../../../src/protocols/ownership/start-nonce.ts';
import { isClusterId } from '../../../src/protocols/ownership/upgrade.ts';
import { applyForcedRecovery } from '../../../src/protocols/recovery/plan.ts';
import { fc } from '../../util/fast-check.ts';
import { LoggedVm } from './logged-vm.ts';

const NO_COMMAND = Uint8Array.of(254);
const RECOVERY = { identity: 'cd'.repeat(16), why: '', atMs: 0, markUnconfirmed: () => null };
let sequence = 0;

function command(machine: OwnershipMachine, host: string, change: LeaseChange): LeaseCommand {
  sequence += 1;
  const bootCount = machine.lastBootOf(host)?.bootCount ?? 0;
  return { type: 'leases', host, bootCount, sequence, changes: [change] };
}

function takeOver(machine: OwnershipMachine, host: string, name = 'job'): LeaseCommand {
  const ifRevision = machine.leases.get(name)?.revision ?? 0;
  return command(machine, host, { type: 'acquire', name, ttlMs: 1000, ifRevision });
}

function acquire(machine: OwnershipMachine, host: string, name = 'job'): Lease {
  machine.execute(encodeCommand(takeOver(machine, host, name)));
  assert.equal(machine.leases.holderOf(name), host);
  const token = machine.leases.get(name)?.token ?? 0;
  return { name, token, cluster: machine.upgrade.identity ?? '' };
}

function guarded(ifHeld: Lease, ifRevision: number | null = null): BatchCommand {
  sequence += 1;
  const writes = [
    { key: 'k', text: `${sequence}`, ifRevision, ifHeld },
    { key: 'plain', text: '1', ifRevision: null },
  ];
  return { type: 'batch', host: 'd', bootCount: 1, sequence, writes };
}

function write(machine: OwnershipMachine, lease: Lease, ifRevision?: number): string | undefined {
  const [batch, before] = [guarded(lease, ifRevision), machine.collections.byKey.get('k')];
  machine.execute(encodeCommand(batch));
  const [result, neighbour] = machine.collections.resultsOf('d', batch) ?? [];
  assert.equal(neighbour?.verdict, 'written');
  assert.equal(machine.collections.byKey.get('k') !== before, result?.verdict === 'written');
  return result?.verdict;
}

/** An upgraded cluster of 0.3.0, which has not used leases yet. */
function inFormat4(engine: EngineName = 'raft'): LoggedVm {
  const log = new LoggedVm(engine, false);
  begin(log.machine, 'c', 5);
  log.upgrade();
  return log;
}

/** Starts an agent that supports the formats up to `format`. */
function begin(machine: OwnershipMachine, host: string, format: 4 | 5 | 6 | 7 = 7): boolean {
  const bootCount = (machine.lastBootOf(host)?.bootCount ?? 0) + 1;
  const nonce = buildStartNonce(host, `${bootCount}`).replace(
    '.v7.v6.v5',
    { 4: '', 5: '.v5', 6: '.v6.v5', 7: '.v7.v6.v5' }[format],
  );
  return machine.apply({ type: 'begin', host, bootCount, nonce }).ok;
}

function copyOf(machine: OwnershipMachine): OwnershipMachine {
  const copy = new OwnershipMachine({ initialVoters: machine.hosts.initialVoters });
  copy.restore(machine.encode());
  assert.deepEqual(copy.encode(), machine.encode());
  return copy;
}

function assertUnknown(machine: OwnershipMachine, unknown: LeaseCommand | BatchCommand): void {
  const before = machine.encode();
  assert.deepEqual(machine.execute(encodeCommand(unknown)), machine.execute(NO_COMMAND));
  assert.deepEqual(machine.encode(), before);
}

test("a write guarded by a lease succeeds only with the latest term's token, and only until that term ends", () => {
  const verb = fc.constantFrom('acquire', 'stale', 'renew', 'release', 'restart', 'snapshot');
  const step = fc.tuple(verb, fc.constantFrom('a', 'b', 'c'));
  fc.assert(
    fc.property(fc.array(step, { size: 'medium' }), (steps) => {
      let { machine } = new LoggedVm();
      const terms = [acquire(machine, 'a')];
      let holder: string | null = 'a';
      for (const [what, host] of steps) {
        const apply = (change: LeaseChange) =>
          machine.execute(encodeCommand(command(machine, host, change)));
        const { name, token } = terms.at(-1) ?? assert.fail();
        if (what === 'acquire') {
          terms.push(acquire(machine, host));
          assert.ok((terms.at(-1)?.token ?? 0) > token);
          holder = host;
        }
        const lease = machine.leases.get(name);
        if (what === 'stale' && lease !== null && holder !== host)
          apply({ type: 'acquire', name, ttlMs: 1, ifRevision: lease.revision - 1 });
        if (what === 'renew') {
          apply({ type: 'renew', name, token });
          assert.equal(machine.leases.get(name)?.revision !== lease?.revision, holder === host);
        }
        if (what === 'release') apply({ type: 'release', name });
        if (what === 'restart') begin(machine, host);
        if (what === 'snapshot') machine = copyOf(machine);
        if ((what === 'release' || what === 'restart') && holder === host) holder = null;
        for (const term of terms) {
          const isCurrent: boolean = term === terms.at(-1) && holder !== null;
          assert.equal(write(machine, term), isCurrent ? 'written' : 'leaseLost');
        }
      }
    }),
    { numRuns: 40 },
  );
});

test('a lost lease is distinguished from a write conflict, and a lease from another cluster counts as lost', () => {
  const { machine } = new LoggedVm();
  const lease = acquire(machine, 'a');
  assert.equal(write(machine, lease, 7), 'conflict');
  assert.equal(write(machine, { ...lease, cluster: 'cd'.repeat(16) }, 7), 'leaseLost');
});

test('a duplicate command, or one from before a restart, does not affect a later lease term', () => {
  const { machine } = new LoggedVm();
  const first = takeOver(machine, 'a');
  const release = command(machine, 'a', { type: 'release', name: 'job' });
  const lease = acquire(machine, 'a');
  for (const late of [first, release]) machine.apply(late);
  assert.equal(write(machine, lease), 'written');
  const fromBefore = takeOver(machine, 'a');
  begin(machine, 'a');
  machine.apply(fromBefore);
  assert.equal(machine.leases.holderOf('job'), null);
});

test("removing the holder's host ends its lease term, but the lease remains for candidates to wait on", () => {
  const log = new LoggedVm();
  const lease = acquire(log.machine, 'a');
  log.must({ type: 'dismiss', host: 'a', isFenced: false });
  assert.equal(write(log.machine, lease), 'leaseLost');
  assert.equal(log.machine.leases.get('job')?.ttlMs, 1000);
});

test('a forced recovery ends every lease term, and new tokens exceed those of the lost log', () => {
  const { machine: lost } = new LoggedVm();
  const unused = copyOf(lost);
  const known = acquire(lost, 'a');
  const behind = copyOf(lost);
  const missed = [acquire(lost, 'b'), acquire(lost, 'c')];
  for (const machine of [unused, behind]) {
    const watched = machine.leases.get('job')?.revision ?? -1;
    applyForcedRecovery(machine, [], RECOVERY);
    assert.equal(machine.leases.holderOf('job'), null);
    assert.notEqual(machine.leases.get('job')?.revision, watched);
    const { token } = acquire(machine, 'b');
    for (const old of [known, ...missed]) {
      assert.ok(token > old.token);
      assert.equal(write(machine, old), 'leaseLost');
    }
  }
});

test('leases are enabled by one log entry once every host supports them, and a host without them is then refused', () => {
  const { machine } = inFormat4();
  const cluster = machine.upgrade.identity ?? '';
  assert.ok(begin(machine, 'b', 4));
  assertUnknown(machine, takeOver(machine, 'a'));
  assert.deepEqual(machine.upgrade.hostsWithout(FORMAT_5), ['b']);
  begin(machine, 'b');
  assertUnknown(machine, guarded({ name: 'job', token: 1, cluster }));
  const before = copyOf(machine);
  acquire(machine, 'a');
  assert.deepEqual([before.format.number, copyOf(machine).format.number], [4, 5]);
  assert.deepEqual([begin(copyOf(before), 'b', 4), begin(machine, 'b', 4)], [true, false]);
  machine.restore(before.encode());
  assert.deepEqual([machine.format.number, machine.leases.get('job')], [4, null]);
});

test('a host with data format 4 can connect only until leases are enabled', () => {
  const { machine } = inFormat4();
  const log = new AppliedLog({ initialVoters: machine.hosts.initialVoters }, () => {});
  log.machine.restore(machine.encode());
  const known = { identity: machine.upgrade.identity, directoryId: 'a', starts: [] };
  const start = { directoryId: 'a', bootCount: 1, history: [] };
  const idle = () => null;
  const gate = new PeerAdmission({
    host: 'a',
    clock: null as never,
    start,
    storedIntroduction: known,
    storeIntroduction: idle,
    replicaIdentity: idle,
    send: idle,
    onDirectoryOutdated: idle,
  });
  gate.watch(log);
  gate.onIntroduction('b', encodeIntroduction({ ...known, directoryId: 'b', format: 4 }));
  gate.onIntroduction('c', encodeIntroduction({ ...known, directoryId: 'c', format: 5 }));
  assert.equal(gate.refusalOf('b'), null);
  acquire(log.machine, 'a');
  assert.deepEqual([gate.refusalOf('b')?.code, gate.refusalOf('c')], ['ERR_DWCP_VERSION', null]);
});

test('format 6 follows format 4 or 5 at one entry, once no host runs 0.3.0, and keeps the leases', () => {
  for (const before of [4, 5]) {
    const log = inFormat4();
    const { machine } = log;
    if (before === 5) acquire(machine, 'a');
    log.upgrade();
    assert.deepEqual(
      [machine.format.number, machine.upgrade.hostsBlockingUpgrade()],
      [before, ['c']],
    );
    begin(machine, 'c', 6);
    assert.equal(machine.format.number, before);
    log.upgrade();
    const copy = copyOf(machine);
    assert.deepEqual(
      [copy.format.number, copy.leases.holderOf('job'), begin(copy, 'c', 5)],
      [6, before === 5 ? 'a' : null, false],
    );
  }
});

test('a valid cluster id is derived from a nonce with all its marks', () => {
  assert.ok(isClusterId(clusterIdFromNonce(buildStartNonce('a'.repeat(16), 'b'.repeat(16)))));
});

test('a lease guard is encoded after the batch, so that a batch without one keeps its bytes', () => {
  const batch = guarded({ name: 'job', token: 1, cluster: 'c' });
  const writes = batch.writes.map(({ ifHeld: _, ...plain }) => plain);
  const [bytes, plainBytes] = [encodeCommand(batch), encodeCommand({ ...batch, writes })];
  assert.deepEqual(decodeCommand(bytes), batch);
  assert.deepEqual(bytes.subarray(0, plainBytes.length), plainBytes);
  assert.equal(decodeCommand(Uint8Array.of(...plainBytes, 0, 0)), null);
});

test('under PBFT the log grants no leases', () => {
  const log = inFormat4('pbft');
  assert.equal(log.apply(takeOver(log.machine, 'a')), 'notVouched');
  assert.equal(log.machine.format.number, 4);
});

test('the number of leases is limited, and revoking one frees a slot', () => {
  const { machine } = new LoggedVm();
  for (let at = 0; at < LEASE_LIMITS.leases; at += 1) acquire(machine, at ? 'a' : 'b', `${at}`);
  machine.apply(takeOver(machine, 'c'));
  assert.deepEqual(
    [machine.leases.get('job'), machine.leases.hasCapacityFor('job')],
    [null, false],
  );
  acquire(machine, 'c', '1');
  begin(machine, 'b');
  assert.ok(machine.leases.hasCapacityFor('job'));
  acquire(machine, 'c');
  assert.equal(machine.leases.get('0'), null);
});

test('any command may carry a lease from format 6 on, and a retry keeps its answer', () => {
  const { machine } = inFormat4();
  const run = (each: OwnershipCommand): string => {
    const answer = decodeAnswer(machine.execute(encodeCommand(each)));
    return answer?.ok ? 'ok' : `${answer?.code}`;
  };
  assert.equal(run({ type: 'barrier', host: 'a', ifHeld: acquire(machine, 'a') }), 'unknownVm');
  for (const { host } of machine.hosts.list()) begin(machine, host);
  run({ type: 'upgrade', host: 'a', identity: RECOVERY.identity });
  const ifHeld = acquire(machine, 'a');
  const define = {
    type: 'put',
    host: 'a',
    key: 'vm/web',
    revision: 0,
    text: '{}',
    ifHeld,
  } as const;
  assert.equal(run(define), 'ok');
  assert.equal(run({ type: 'register', vm: 'web', host: 'a', ifHeld, event: { atMs: 1 } }), 'ok');
  const migration = { vm: 'web', epoch: machine.get('web')?.epoch ?? 0, migrationId: 'm' };
  const prepare = { type: 'prepare', ...migration, from: 'a', to: 'b', ifHeld } as const;
  assert.equal(run(prepare), 'ok');

  acquire(machine, 'b');
  machine.restore(machine.encode());
  assert.deepEqual([define, prepare].map(run), ['ok', 'ok']);
  const late: OwnershipCommand[] = [
    { ...define, text: null },
    { type: 'register', vm: 'db', host: 'a', ifHeld },
    { type: 'ended', ...migration, host: 'a', ending: 'stopped', bootId: null, ifHeld },
    { type: 'commit', ...migration, host: 'b' },
  ];
  assert.deepEqual(new Set(late.map(run)), new Set(['leaseLost']));
  assert.equal(run({ type: 'abort', ...migration, host: 'b', reason: '' }), 'ok');
  assert.equal(run({ ...prepare, migrationId: 'n' }), 'leaseLost');
});
