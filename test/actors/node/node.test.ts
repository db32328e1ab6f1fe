/** The node actor, from a migration request to its receipt. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { encodeRecordValue } from '../../../src/actors/migration/records.ts';
import type { Storage } from '../../../src/ports/storage.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { until } from '../../util/until.ts';
import {
  ask,
  claimBy,
  connect,
  launch,
  MEMORY_BYTES,
  migrate,
  newLog,
  newStorage,
  pairWithGuest,
  startTestNode,
  states,
  stop,
} from './node-world.ts';
import { SimulatedHypervisor } from './simulated-hypervisor.ts';

describe('two nodes', () => {
  for (const verify of ['after', 'strict', 'off'] as const) {
    it(`migrate a VM and return a receipt, with verify set to ${verify}`, async () => {
      const { log, a, b } = await pairWithGuest();
      const receipt = await migrate(a, { to: 'b', verify });
      assert.equal(receipt.verified, verify === 'off' ? null : true);
      assert.equal(receipt.comparedPages, verify === 'off' ? 0 : MEMORY_BYTES / 4096);
      assert.deepEqual([states(a), states(b)], [['killed'], ['running']]);
      assert.equal(a.view.guests.size, 0);
      await until(() => b.view.guests.get('vm')?.state === 'running', 'b shows the guest');
      assert.equal(b.view.guests.get('vm')?.epoch, 2);
      const by = { type: 'migrated', migrationId: 'm1', from: 'a' } as const;
      const owned = { vm: 'vm', owner: 'b', epoch: 2, by, migration: null };
      assert.deepEqual(log.get('vm'), owned, 'as the log says');
      await stop(a, b);
    });
  }

  it('name the downtime limit in the receipt only if it was missed', async () => {
    for (const maxDowntimeMs of [1, 60_000]) {
      const { a, b } = await pairWithGuest();
      const { stoppedMs, missedDowntimeLimitMs } = await migrate(a, { to: 'b', maxDowntimeMs });
      assert.equal(missedDowntimeLimitMs, stoppedMs > maxDowntimeMs ? maxDowntimeMs : undefined);
      await stop(a, b);
    }
  });

  it('wake the log from the destination before the commit', async () => {
    const { log, a, b } = await pairWithGuest();
    let wokenBeforeCommit: readonly string[] = [];
    log.portOf('a').onChange((_, vm) => {
      if (vm?.owner === 'b') wokenBeforeCommit = [...log.wokenBy];
    });
    await migrate(a, { to: 'b' });
    await stop(a, b);
    assert.deepEqual(wokenBeforeCommit, ['b']);
  });

  it('report a memory mismatch in the receipt, or with strict verification keep the VM on the source', async () => {
    for (const verify of ['after', 'strict'] as const) {
      const damaged = new SimulatedHypervisor({
        defer: setImmediate,
        damagedPages: new Set([9000]),
      });
      const log = newLog();
      const [a, b] = [
        await startTestNode('a', log),
        await startTestNode('b', log, newStorage(), damaged),
      ];
      connect(a, b);
      await launch(a, log);
      const migration = migrate(a, { to: 'b', verify });
      if (verify === 'after') {
        const receipt = await migration;
        assert.equal(receipt.verified, false);
        assert.equal(receipt.differentPages, 1);
      } else {
        await assert.rejects(migration, { code: 'ERR_DWCP_VERIFY_FAILED', message: /9000/ });
        assert.deepEqual(states(a), ['running'], 'strict finds it before the guest moved');
      }
      await stop(a, b);
    }
  });

  it('refuse a migration beyond the concurrency limit, of an unknown VM, or to an unknown peer', async () => {
    const log = newLog();
    const [a, b] = [
      await startTestNode('a', log),
      await startTestNode('b', log, newStorage(), undefined, { maxConcurrentMigrations: 0 }),
    ];
    connect(a, b);
    await assert.rejects(migrate(a, { to: 'b' }), { code: 'ERR_DWCP_GUEST_UNKNOWN' });
    await launch(a, log);
    await assert.rejects(migrate(a, { to: 'c' }), { code: 'ERR_DWCP_PEER_UNREACHABLE' });
    await assert.rejects(migrate(a, { to: 'b' }), { code: 'ERR_DWCP_LIMIT' });
    assert.deepEqual(states(a), ['running']);
    await until(() => log.get('vm')?.migration === null, 'the log forgets the attempt');
    await stop(a, b);
  });

  it('refuse a migration without a quorum, and complete it once the quorum is back', async () => {
    const { log, a, b } = await pairWithGuest();
    log.hasQuorum = false;
    await assert.rejects(migrate(a, { to: 'b' }), {
      code: 'ERR_DWCP_NO_QUORUM',
      hint: /"vm" keeps running at the source/,
    });
    assert.deepEqual([states(a), states(b)], [['running'], []]);
    log.hasQuorum = true;
    await migrate(a, { to: 'b' }, 'm2');
    assert.deepEqual([states(a), states(b)], [['killed'], ['running']]);
    await stop(a, b);
  });

  it('abort a migration and free the name if the VM exits before the destination answers', async () => {
    const { log, a, b, link } = await pairWithGuest();
    link.drop('prepareRequest');
    const migration = migrate(a, { to: 'b' });
    await until(() => Boolean(log.get('vm')?.migration), 'the migration has begun');
    for (const copy of a.hypervisor.copies.values())
      copy.exitListener?.(new DwcpError('ERR_DWCP_GUEST_FAILED', 'killed'));
    await assert.rejects(migration, {
      code: 'ERR_DWCP_GUEST_FAILED',
      hint: /^(?!.*keeps running)/,
    });
    await until(() => log.get('vm') === null, 'the VM has no owner');
    await stop(a, b);
  });

  it('refuse a new migration while 256 aborted migrations are waiting for a quorum', async () => {
    const { log, a, b } = await pairWithGuest();
    log.hasQuorum = false;
    for (let at = 0; at < 256; at += 1) {
      const migration = { vm: 'vm', epoch: 1, migrationId: `old${at}`, host: 'a' } as const;
      a.actor.tell({
        type: 'proposeUntilApplied',
        command: { type: 'abort', ...migration, reason: 'given up' },
      });
    }
    await assert.rejects(migrate(a, { to: 'b' }), {
      code: 'ERR_DWCP_NO_QUORUM',
      message: 'no new migration can start: 256 aborted migrations are waiting for a quorum',
    });
    log.hasQuorum = true;
    await until(() => log.portOf('a').group().appliedIndex > 256, 'all of them are applied');
    await migrate(a, { to: 'b' }, 'm2');
    await stop(a, b);
  });

  it("abort a migration that is in the cluster's log but unknown to its source, so that the VM can migrate again", async () => {
    const { log, a, b } = await pairWithGuest();
    const prepared = { type: 'prepare', vm: 'vm', epoch: 1, from: 'a', to: 'c' } as const;
    log.hasQuorum = false;
    log.apply({ ...prepared, migrationId: 'm0' });
    log.hasQuorum = true;
    await until(() => log.get('vm')?.migration === null, 'a gives up what it has no session for');
    await migrate(a, { to: 'b' });
    await stop(a, b);
  });

  it('keep the VM on the source if the link breaks before the freeze, and succeed on a retry', async () => {
    const { a, b, link: first } = await pairWithGuest();
    first.drop('loaded');
    const lost = migrate(a, { to: 'b' });
    await until(() => states(a)[0] === 'paused', 'the guest is stopped for the last copy');
    first.cut();
    await assert.rejects(lost, { code: 'ERR_DWCP_PEER_UNREACHABLE' });
    assert.deepEqual(states(a), ['running']);
    await until(() => states(b)[0] === 'killed', 'b discards the incoming guest');
    connect(a, b);
    await migrate(a, { to: 'b' }, 'm2');
    assert.deepEqual(states(a), ['killed']);
    await stop(a, b);
  });

  it('keep the source VM frozen until the cluster commits the abort, and then resume it automatically', async () => {
    const { log, a, b, link } = await pairWithGuest();
    link.drop('fenced');
    const session = migrate(a, { to: 'b' });
    await until(() => states(a)[0] === 'fenced', 'the source is fenced');
    const waits = 'waiting for the destination to commit the change of owner';
    await until(() => a.view.migrations.get('m1')?.reason === waits, 'and waits');
    log.hasQuorum = false;
    link.cut();
    await until(() => a.view.migrations.get('m1')?.phase === 'outcomeUnknown', 'and does not know');
    assert.equal(a.view.migrations.get('m1')?.error?.code, 'ERR_DWCP_OUTCOME_UNKNOWN');
    assert.match(a.view.migrations.get('m1')?.reason ?? '', /no majority of the group answers/);
    await assert.rejects(ask(a, claimBy('ada')), { code: 'ERR_DWCP_GUEST_STATE' });
    await new Promise((resolve) => setTimeout(resolve, 50));
    assert.deepEqual(states(a), ['fenced']);
    log.hasQuorum = true;
    await assert.rejects(session, {
      code: 'ERR_DWCP_PEER_UNREACHABLE',
      hint: /"vm" runs at the source again/,
    });
    assert.deepEqual(states(a), ['running']);
    await until(() => states(b)[0] === 'killed', 'b discards the incoming guest');
    await stop(a, b);
  });

  it('keep a source VM frozen across an agent restart, and kill it once the destination confirms that it runs', async () => {
    const storage = newStorage();
    const { log, a, b, link } = await pairWithGuest({ a: { storage } });
    link.drop('resumed');
    void migrate(a, { to: 'b' }).catch(() => {});
    await until(() => states(b)[0] === 'running', 'b committed and runs the guest');
    await stop(a);
    assert.deepEqual(states(a), ['fenced']);
    const again = new SimulatedHypervisor({ defer: setImmediate }, a.hypervisor.copies);
    const restarted = await startTestNode('a', log, storage, again);
    await until(
      () => restarted.view.guests.get('vm')?.state === 'outcomeUnknown',
      'the restarted source does not know whether it runs',
    );
    assert.match(
      restarted.view.migrations.get('m1')?.error?.hint ?? '',
      /dwcp vm claim vm --host-is-fenced/,
    );
    assert.deepEqual(states(restarted), ['fenced'], 'it may be the last copy');
    await assert.rejects(migrate(restarted, { to: 'b' }, 'm2'), { code: 'ERR_DWCP_GUEST_STATE' });
    connect(restarted, b);
    await until(() => states(restarted)[0] === 'killed', 'b says that it runs there');
    assert.deepEqual(states(b), ['running']);
    await stop(restarted, b);
  });

  it('resume the VM when the destination agent restarts after dying between commit and resume', async () => {
    const storage = newStorage();
    const { log, a, b, link } = await pairWithGuest({ b: { storage } });
    void migrate(a, { to: 'b' }).catch(() => {});
    link.drop('resumed');
    await until(() => states(b)[0] === 'running', 'b committed');
    link.cut();
    await stop(b);
    // Recreate the state left by an agent that was killed between the commit and the resume.
    const [copy] = b.hypervisor.copies.values();
    assert.ok(copy !== undefined);
    copy.state = 'paused';
    const value = {
      migrationId: 'm1',
      guestName: 'vm',
      from: 'a',
      epoch: 2,
      reference: copy.reference,
      postcopy: false,
    };
    await toPromise<void>((done) => {
      storage.put('arrival/m1', encodeRecordValue({ kind: 'arrival', value }), done);
    });
    await toPromise<void>((done) => storage.remove('guest/vm', done));
    const again = new SimulatedHypervisor({ defer: setImmediate }, b.hypervisor.copies);
    const restarted = await startTestNode('b', log, storage, again);
    await until(() => states(restarted)[0] === 'running', 'the record makes b resume its guest');
    connect(a, restarted);
    await until(() => states(a)[0] === 'killed', 'and the source hears of it');
    await stop(a, restarted);
  });

  it('kill a frozen source copy once the log shows that the VM has migrated on to a third host', async () => {
    const { log, a, b, link } = await pairWithGuest();
    link.drop('resumed');
    void migrate(a, { to: 'b' }).catch(() => {});
    await until(() => states(b)[0] === 'running', 'b committed');
    link.cut();
    await until(() => a.view.migrations.get('m1')?.phase === 'outcomeUnknown', 'a waits for b');
    log.apply({ type: 'prepare', vm: 'vm', epoch: 2, migrationId: 'm2', from: 'b', to: 'c' });
    log.apply({ type: 'commit', vm: 'vm', epoch: 2, migrationId: 'm2', host: 'c' });
    await until(() => states(a)[0] === 'killed', 'c owns it: it ran at b');
    await stop(a, b);
  });

  it("find a migrated VM again after the destination restarts, even if its disk was too full for the VM's record", async () => {
    const storage = newStorage();
    const full: Storage = {
      list: (prefix, done) => storage.list(prefix, done),
      remove: (key, done) => storage.remove(key, done),
      put: (key, value, done) => {
        if (!key.startsWith('guest/')) return storage.put(key, value, done);
        const error = new DwcpError('ERR_DWCP_STORAGE', 'no space left on device');
        setImmediate(() => done({ ok: false, error }));
      },
    };
    const { log, a, b } = await pairWithGuest({ b: { storage: full } });
    await migrate(a, { to: 'b' });
    await until(() => b.view.migrations.get('m1')?.phase === 'completed', 'the session ended');
    await stop(a, b);
    const again = new SimulatedHypervisor({ defer: setImmediate }, b.hypervisor.copies);
    const restarted = await startTestNode('b', log, storage, again);
    await until(() => restarted.view.guests.has('vm'), 'the restarted agent finds its guest');
    assert.deepEqual(states(restarted), ['running']);
    await stop(restarted);
  });

  it("resume a frozen source copy when an operator claims the VM, and kill the destination's copy", async () => {
    const { log, a, b, link } = await pairWithGuest();
    link.drop('resumed');
    const session = migrate(a, { to: 'b' });
    await until(() => states(b)[0] === 'running', 'b committed');
    link.cut();
    await until(() => a.view.migrations.get('m1')?.phase === 'outcomeUnknown', 'a waits for b');
    log.hasQuorum = false;
    await assert.rejects(ask(a, claimBy('ada')), { code: 'ERR_DWCP_NO_QUORUM' });
    assert.deepEqual(states(a), ['fenced']);
    log.hasQuorum = true;
    const [failed, receipt] = await Promise.all([
      session.catch((error: unknown) => error),
      ask(a, claimBy('ada')),
    ]);
    assert.match(String(failed), /claimed by ada/);
    assert.deepEqual(receipt, { guest: 'vm', epoch: 3, resumed: true });
    assert.deepEqual(states(a), ['running']);
    assert.deepEqual(log.get('vm')?.by, { type: 'claimed', operator: 'ada', from: 'b' });
    await assert.rejects(ask(a, claimBy('bob')), { code: 'ERR_DWCP_GUEST_STATE' });
    await until(() => states(b)[0] === 'killed', 'and b, which lives after all, lets its own go');
    connect(a, b);
    await migrate(a, { to: 'b' }, 'm2');
    assert.equal(log.get('vm')?.epoch, 4, 'it moves on under its new epoch');
    await stop(a, b);
  });

  it("let an operator claim a dead host's VM without a local copy, and report it as not resumed", async () => {
    const log = newLog();
    const c = await startTestNode('c', log);
    await assert.rejects(ask(c, claimBy('ada')), { code: 'ERR_DWCP_GUEST_UNKNOWN' });
    log.apply({ type: 'register', vm: 'vm', host: 'a' });
    const receipt = await ask(c, claimBy('ada'));
    assert.deepEqual(receipt, { guest: 'vm', epoch: 2, resumed: false });
    await stop(c);
  });
});
