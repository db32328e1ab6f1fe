/**
 * Checks the bound on links in docs/internals/links.md against the rules by which hosts choose
 * their links.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { chooseLogSources } from '../../../src/protocols/membership/log-sources.ts';
import { GossipRings } from '../../../src/protocols/membership/rings.ts';
import { logUpstreamsOf } from '../../../src/protocols/membership/upstreams.ts';

const peers = Array.from({ length: 1_000 }, (_, at) => `h${at}`);
const [voters, others] = [peers.slice(0, 3), peers.slice(3)];
const rings = new GossipRings(peers);
const tree = others.map((self) => ({
  self,
  upstreams: logUpstreamsOf(self, { voters, nonVoters: others, fanOutMax: 32 }),
}));

function mostLinks(dead: readonly string[]): number {
  const isDown = (peer: string) => dead.includes(peer);
  const links = new Map(peers.map((host) => [host, new Set(rings.neighboursOf(host, isDown))]));
  const link = (a: string, b: string) => a !== b && links.get(a)?.add(b) && links.get(b)?.add(a);
  for (const a of voters) for (const b of voters) link(a, b);
  for (const host of tree) {
    for (const source of chooseLogSources({ ...host, voters, peers, isDown, leaderlessUs: 0 }))
      link(host.self, source);
  }
  return Math.max(...[...links.values()].map(({ size }) => size));
}

test('with 1,000 hosts and three voters, an idle host has at most 46 links, or 78 when a host is dead', () => {
  assert.ok(mostLinks([]) <= 46);
  for (const dead of ['h0', 'h3']) assert.ok(mostLinks([dead]) <= 78);
});

test('every host receives the log from a host that joined before it', () => {
  for (const { self, upstreams } of tree) {
    assert.equal(
      upstreams.filter((upstream) => peers.indexOf(upstream) < peers.indexOf(self)).length,
      3,
    );
  }
});
