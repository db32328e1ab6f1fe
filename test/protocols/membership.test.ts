import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Membership } from '../../src/protocols/membership/membership.ts';
import { GossipRings } from '../../src/protocols/membership/rings.ts';
import type { MembershipInput, MembershipMessage } from '../../src/protocols/membership/types.ts';

const HOSTS = ['a', 'b', 'c'];

test('a host that only helpers can reach refutes a suspicion, although all gossip is lost', () => {
  const random = { below: () => 0 };
  const hostSigner = { sign: () => new Uint8Array(64), isSignedBy: () => true };
  const coreOf = (self: string) =>
    new Membership({ self, incarnation: 0, random, hostSigner } as never);
  const coreByHost = new Map(HOSTS.map((host) => [host, coreOf(host)]));
  const timers = new Map<string, { host: string; input: MembershipInput }>();
  const healthsOfB: string[] = [];
  const isLost = (from: string, to: string, { type }: MembershipMessage): boolean =>
    type === 'gossip' ||
    (from === 'a' && (to === 'b' || (type === 'ask' && healthsOfB.length === 0)));
  const step = (host: string, input: MembershipInput): void => {
    const { nowUs } = input;
    for (const effect of coreByHost.get(host)?.step(input) ?? []) {
      if (effect.type === 'setTimer') {
        const { timer, atUs } = effect;
        timers.set(`${host} ${timer}`, { host, input: { type: 'timer', timer, nowUs: atUs } });
      } else if (effect.type === 'send' && !isLost(host, effect.to, effect.message))
        step(effect.to, { type: 'received', from: host, message: effect.message, nowUs });
      else if (effect.type === 'changed' && host === 'a' && effect.member === 'b')
        healthsOfB.push(effect.health);
    }
  };
  for (const host of HOSTS) step(host, { type: 'hosts', rings: new GossipRings(HOSTS), nowUs: 0 });
  for (let count = 0; count < 1_000; count++) {
    const [next] = [...timers].sort(([, one], [, other]) => one.input.nowUs - other.input.nowUs);
    const [key, { host, input }] = next ?? assert.fail('the hosts keep probing');
    timers.delete(key);
    step(host, input);
  }
  assert.deepEqual(healthsOfB, ['suspect', 'alive']);
});
