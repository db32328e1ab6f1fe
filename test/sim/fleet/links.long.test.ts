/**
 * Complete agents in a cluster too large for a full mesh of links. Each test continues from the
 * previous one's state.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { GossipRings } from '../../../src/protocols/membership/rings.ts';
import { logUpstreamsOf } from '../../../src/protocols/membership/upstreams.ts';
import type { Completion, Outcome } from '../../../src/util/errors.ts';
import { Group, refusal } from '../agent-group.ts';

const NAMES = [...'abcdefghijklmnopqr'];
/**
 * The voters' names sort in the middle, so that some hosts dial their voter and others must ask it
 * to dial them.
 */
const VOTERS = ['h', 'i', 'j'];
const OTHERS = NAMES.filter((name) => !VOTERS.includes(name));
const FED_MAX = 3;
const rings = new GossipRings(NAMES);
const group = new Group(NAMES, VOTERS, OTHERS, {
  meshHostsMax: FED_MAX,
  streams: 1,
  resumeGraceMs: 60_000,
});

const neighboursOf = (name: string) => rings.neighboursOf(name, () => false);
const linksOf = (name: string) => [...group.node(name).view.links.keys()];
const unlinked = (name: string) =>
  OTHERS.filter((other) => other !== name && !linksOf(name).includes(other));
const hasLeader = (name: string) =>
  group.runs(name) && group.node(name).ownership.group().leader !== null;

function upstreamOf(name: string): string | undefined {
  if (VOTERS.includes(name)) return undefined;
  return logUpstreamsOf(name, { voters: VOTERS, nonVoters: OTHERS, fanOutMax: FED_MAX })[0];
}

/** True if the host follows the log, and has only the links that docs/internals/links.md lists. */
function isFrugal(name: string): boolean {
  const isNeeded = (peer: string) =>
    neighboursOf(name).includes(peer) ||
    upstreamOf(name) === peer ||
    upstreamOf(peer) === name ||
    (peer !== name && VOTERS.includes(name) && VOTERS.includes(peer));
  return hasLeader(name) && linksOf(name).sort().join() === NAMES.filter(isNeeded).join();
}

function answerTo<T>(ask: (done: Completion<T>) => void): T {
  const answers: Outcome<T>[] = [];
  ask((outcome) => answers.push(outcome));
  group.until(() => answers.length > 0, 'an answer');
  const [answer] = answers;
  if (answer?.ok !== true) throw answer?.error;
  return answer.value;
}

test("hosts link only to neighbours and to their log sources and followers, yet have every host's record", () => {
  group.until(() => VOTERS.every(hasLeader), 'a leader');
  // The last host joins through a non-voter.
  for (const name of OTHERS)
    assert.equal(refusal(group.join(name, name === 'r' ? 'a' : 'i')), 'done');
  group.until(() => NAMES.every(isFrugal), 'links that nobody needs are closed', 40);
  for (const { health, record } of NAMES.flatMap((name) => group.node(name).members())) {
    assert.deepEqual([health, record?.isStale], ['alive', false]);
  }
});

test('migrations and plans open links on demand, and the links close afterwards', () => {
  for (const [index, from] of ['a', 'r'].entries()) {
    const [vm, to] = [`vm${index}`, unlinked(from)[0] ?? assert.fail()];
    group.agents.launch(group.host(from), { kind: 'memory', vm, pageCount: 16, epoch: 1 });
    group.until(() => !group.agents.isLaunching(vm), `${vm} runs`);
    const check = { id: '00000000000f', guestName: vm, options: { to }, linkBytesPerSec: 0 };
    if (index === 0) {
      // Simulated hypervisors cannot check a guest, so accept any answer that arrives after the
      // link is up.
      const isLinked = answerTo<boolean>((answer) => {
        const done = () => answer({ ok: true, value: linksOf(from).includes(to) });
        group.node(from).actor.tell({ type: 'dryRun', step: 'begin', ...check, done });
      });
      assert.equal(isLinked, true);
    }
    const migration = {
      migrationId: `00000000000${index + 1}`,
      transferId: index + 1,
      guestName: vm,
      options: { to },
    };
    answerTo((done) =>
      group.node(from).actor.tell({ type: 'migrate', ...migration, mayWait: true, done }),
    );
    assert.equal(group.node(to).ownership.get(vm)?.owner, to);
  }
  assert.notDeepEqual(unlinked('k'), []);
  answerTo((done) => group.node('k').placement.actor.tell({ type: 'survey', done }));
  assert.deepEqual(unlinked('k'), []);
  group.until(() => OTHERS.every(isFrugal), 'the links are closed again', 40);
});

test('a host that receives the log from a non-voter gets it from another host when that non-voter dies', () => {
  const upstream = upstreamOf('q') ?? assert.fail();
  assert.ok(OTHERS.includes(upstream));
  group.host(upstream).crash();
  group.adopts('q', 'vm4');
  group.agents.restart(group.host(upstream));
  group.until(() => NAMES.every(hasLeader), 'all follow again', 10);
});

test('a dead voter is replaced by a distant host within 5 s, and its followers switch to other voters', () => {
  group.host('j').crash();
  group.adopts('b', 'vm2');
  const by = unlinked('b').at(-1) ?? assert.fail();
  const askedUs = group.world.nowUs;
  assert.equal(refusal(group.change('b', { type: 'replace', host: 'j', by })), 'done');
  assert.ok(group.world.nowUs - askedUs < 5e6);
  group.adopts('b', 'vm3');
  group.until(
    () => OTHERS.every((name) => group.node(name).ownership.get('vm3') !== null),
    'all follow',
    10,
  );
});

test('a restarted host reconnects to the log, and a removed host learns of its removal', () => {
  const idle = group
    .node('b')
    .members()
    .filter(({ vote, vms }) => vote === 'no' && vms.length === 0);
  const ends = [idle[0], idle.at(-1)].map((member) => member?.host ?? assert.fail());
  for (const name of ends) group.agents.restart(group.host(name));
  group.until(() => ends.every(hasLeader), 'both follow again', 10);
  for (const host of ends) {
    group.agents.dismissed.add(host);
    assert.equal(refusal(group.change('b', { type: 'remove', host })), 'done');
    group.until(() => group.agents.haltedHosts.has(host), `${host} ends`, 10);
  }
});
