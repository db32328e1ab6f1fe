import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { decodeAnswer, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce, NONCE_MARKS } from '../../../src/protocols/ownership/start-nonce.ts';
import {
  suspensionOf,
  suspensionRefusal,
} from '../../../src/protocols/vms/protection/suspension.ts';

/** Host c runs the VM v under its lease. Every command passes through the codec. */
class Log {
  readonly machine: OwnershipMachine;

  constructor({ voters = ['a', 'b', 'c'], oldHost = '', engine = 'raft' as 'raft' | 'pbft' } = {}) {
    this.machine = new OwnershipMachine({ initialVoters: voters, engine });
    for (const host of voters) {
      const nonce = buildStartNonce(host, '1').replace(
        host === oldHost ? NONCE_MARKS.format7 : '',
        '',
      );
      this.run({ type: 'begin', host, bootCount: 1, nonce });
    }
    this.run({ type: 'upgrade', host: 'a', identity: '0'.repeat(32) });
    this.run({ type: 'register', vm: 'v', host: 'c' });
    const vms = [{ vm: 'v', epoch: 1 }];
    this.run({ type: 'renew', host: 'c', bootCount: 1, sequence: 1, expiryMs: 9, vms });
  }

  run(command: OwnershipCommand): string {
    const answer = decodeAnswer(this.machine.execute(encodeCommand(command)));
    return answer?.ok ? 'ok' : `${answer?.code}`;
  }

  order(isSuspended: boolean): string {
    return this.run({ type: 'suspend', host: 'a', isSuspended, event: { by: 'ada', atMs: 5 } });
  }

  leave(host: string, ...unreachable: string[]): string | null {
    this.run({ type: 'presence', host, bootCount: 1, isLeaving: true, unreachable });
    return this.machine.suspension.lastLeaver;
  }

  comeBack(host: string): string | null {
    this.run({ type: 'presence', host, bootCount: 1, isLeaving: false, unreachable: [] });
    return this.machine.suspension.lastLeaver;
  }

  claim(operator: string): string {
    const proof = operator === 'lease' && { expiredRenewal: 1 };
    return this.run({ type: 'claim', vm: 'v', epoch: 1, host: 'a', operator, ...proof });
  }

  get history(): readonly string[] {
    return this.machine.events.list().map(({ kind, host, by }) => `${kind} ${host ?? by}`);
  }
}

test('a suspension refuses takeovers but voids no lease, which counts again afterwards', () => {
  const log = new Log();
  log.order(true);
  assert.deepEqual([log.claim('lease'), log.claim('fencing')], ['suspended', 'suspended']);
  assert.deepEqual(suspensionOf(log.machine), {
    isOrdered: true,
    by: 'ada',
    sinceMs: 5,
    awayHosts: [],
    armedHosts: ['c'],
  });
  log.order(true);
  log.order(false);
  assert.deepEqual(log.history, ['failoverSuspension ada', 'failoverResumption ada']);
  assert.deepEqual([suspensionOf(log.machine), log.claim('lease')], [null, 'ok']);
});

test("an operator's claim is no takeover, and passes", () => {
  const log = new Log();
  log.order(true);
  assert.equal(log.claim('ada'), 'ok');
});

test('the log decides which leaver costs the quorum, until a quorum is back', () => {
  const log = new Log({ voters: ['a', 'b', 'c', 'd', 'e'] });
  assert.deepEqual(
    [log.leave('b'), log.leave('a'), log.leave('e'), log.leave('d')],
    [null, null, 'e', 'e'],
  );
  assert.equal(log.claim('lease'), 'suspended');
  assert.deepEqual([log.comeBack('e'), log.comeBack('a')], ['e', null]);
  assert.deepEqual(log.history, ['failoverSuspension e', 'failoverResumption e']);
});

test('a voter that has crashed counts as away, until it says otherwise', () => {
  const log = new Log();
  assert.deepEqual([log.leave('b', 'a'), log.comeBack('a')], ['b', null]);
});

test("the return of the quorum does not end an operator's suspension", () => {
  const log = new Log();
  log.order(true);
  log.leave('b', 'a');
  log.comeBack('a');
  assert.equal(log.claim('lease'), 'suspended');
});

test('a late word of an agent does not make its successor leave', () => {
  const log = new Log();
  log.run({ type: 'begin', host: 'b', bootCount: 2, nonce: buildStartNonce('b', '2') });
  assert.equal(log.leave('b', 'a'), null);
});

test('a snapshot keeps both kinds of suspension', () => {
  const log = new Log();
  log.order(true);
  log.leave('b', 'a');
  const copy = new OwnershipMachine({ initialVoters: ['a', 'b', 'c'] });
  copy.restore(log.machine.encode());
  assert.deepEqual(suspensionOf(copy), suspensionOf(log.machine));
  assert.deepEqual(suspensionOf(copy)?.awayHosts, ['a', 'b']);
});

test('beside a host of 0.4.0, and under PBFT, nothing is suspended', () => {
  const [mixed, pbft] = [new Log({ oldHost: 'b' }), new Log({ engine: 'pbft' })];
  assert.deepEqual([mixed.order(true), pbft.order(true)], ['unknownVm', 'notVouched']);
  assert.deepEqual([mixed.leave('b', 'a'), pbft.leave('b', 'a')], [null, null]);
  assert.match(suspensionRefusal(mixed.machine)?.message ?? '', /0\.5\.0 or later has run on b$/);
  assert.match(suspensionRefusal(pbft.machine)?.message ?? '', /under PBFT/);
});
