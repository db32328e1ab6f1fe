/** The embedder's actors on the links of complete simulated agents. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AgentOptions } from '../../../sim/agents/agent-options.ts';
import { BASE_PROTOCOLS } from '../../../src/actors/assembly/spawn.ts';
import { EmbedderActors } from '../../../src/actors/embedder/actors/facade.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { ActorDefinition } from '../../../src/api.ts';
import { PendingCalls } from '../../../src/util/pending-calls.ts';
import { Group, refusal } from '../../sim/agent-group.ts';

const SECOND_US = 1_000_000;
const BYTES = {
  encode: (bytes: Uint8Array) => ({ finish: () => bytes }),
  decode: (bytes: Uint8Array) => bytes,
};

/** Every host runs an actor that only counts the bytes that it receives. */
class Sinks {
  readonly group: Group;
  readonly received = new Map<string, number>();
  readonly #handles = new Map<string, DwcpNode['actor']>();
  readonly #sink: ActorDefinition<null, Uint8Array> = {
    name: 'sink',
    message: BYTES,
    initialState: () => null,
    behavior: (state, { length }, { node }) => {
      this.received.set(node.id, (this.received.get(node.id) ?? 0) + length);
      return state;
    },
  };

  constructor(hosts: string[], strangers: string[] = [], options: Partial<AgentOptions> = {}) {
    const actors = new Map(hosts.map((host) => [host, new EmbedderActors([this.#sink])]));
    this.group = new Group(
      [...hosts],
      hosts.filter((host) => !strangers.includes(host)),
      strangers,
      {
        ...options,
        protocols: ({ name }) => [...BASE_PROTOCOLS, ...(actors.get(name)?.protocols ?? [])],
        onStarted: ({ name }) => {
          const dependencies = {
            node: { id: name } as DwcpNode,
            calls: new PendingCalls(),
            onException: assert.fail,
          };
          this.#handles.set(name, (actors.get(name) as EmbedderActors).start(dependencies));
        },
      },
    );
    this.group.until(() => hosts.every((host) => this.#handles.has(host)), 'all have started');
  }

  tell(from: string, to: string, sizeBytes: number): void {
    this.#handles.get(from)?.(this.#sink, to).tell(new Uint8Array(sizeBytes));
  }

  run(forUs: number): void {
    this.group.world.run(this.group.world.nowUs + forUs);
  }
}

test('a flood of actor messages on slow links neither changes the leader nor stalls commits', () => {
  const hosts = ['a', 'b', 'c'];
  const bytesPerSec = 250_000;
  const sinks = new Sinks(hosts);
  const { group } = sinks;
  const pairs = hosts.flatMap((from) => hosts.flatMap((to) => (to === from ? [] : { from, to })));
  const terms = () =>
    hosts
      .map((host) => group.node(host).ownership.group())
      .map(({ leader, term }) => ({ leader, term }));
  sinks.run(3 * SECOND_US);
  // Resting followers would put up with late heartbeats.
  group.adopts('a', 'wakes');
  const before = terms();
  const startUs = group.world.nowUs;
  for (const { from, to } of pairs) {
    group.world.network.slowDown(group.host(from).index, group.host(to).index, bytesPerSec);
  }
  for (let round = 0; round < 6; round += 1) {
    // Each round offers every link ten times what it can carry, as tiny and as large messages.
    for (const { from, to } of pairs) {
      for (let count = 0; count < 1000; count += 1) sinks.tell(from, to, 10);
      for (let count = 0; count < 2; count += 1) sinks.tell(from, to, 600_000);
    }
    sinks.run(SECOND_US / 2);
    assert.deepEqual(terms(), before, 'the leader stays');
    const proposedUs = group.world.nowUs;
    group.adopts(hosts[round % hosts.length] as string, `vm-${round}`);
    assert.ok(group.world.nowUs - proposedUs < SECOND_US / 2, 'a commit takes a few windows');
  }
  const carriedBytes = (2 * bytesPerSec * (group.world.nowUs - startUs)) / SECOND_US;
  for (const host of hosts) {
    assert.ok((sinks.received.get(host) ?? 0) > carriedBytes / 2, `the flood reaches ${host}`);
  }
});

test('a message sent while the node is starting is delivered once the link is up', () => {
  const sinks = new Sinks(['a', 'b']);
  sinks.group.world.network.cut([0], false, 1);
  assert.equal(sinks.group.node('a').view.links.size, 0);
  sinks.tell('a', 'b', 1);
  sinks.run(2 * SECOND_US);
  sinks.group.world.network.cut([0], false, -1);
  sinks.group.until(() => sinks.received.get('b') === 1, 'the message arrives');
});

test('a message to a host that stays unreachable is reported as a fault after ten seconds', () => {
  const sinks = new Sinks(['a', 'b']);
  const codes: string[] = [];
  sinks.group.node('a').view.events$.subscribe((event) => {
    if (event.type === 'fault') codes.push(event.error.code);
  });
  sinks.group.host('b').crash();
  sinks.tell('a', 'b', 1);
  sinks.run(9 * SECOND_US);
  assert.deepEqual(codes, []);
  sinks.run(2 * SECOND_US);
  assert.deepEqual(codes, ['ERR_DWCP_PEER_UNREACHABLE']);
});

test('in a large cluster, a message opens a link on demand, whichever host initiates the connection', () => {
  const hosts = [...'abcdefghijkl'];
  const others = hosts.slice(1);
  const sinks = new Sinks(hosts, others, { meshHostsMax: 3, streams: 1 });
  const { group } = sinks;
  group.until(() => group.node('a').ownership.group().leader !== null, 'a leader');
  for (const host of others) assert.equal(refusal(group.join(host, 'a')), 'done');
  const unlinked = () =>
    others.flatMap((from) =>
      others.flatMap((to) =>
        to === from || group.node(from).view.links.has(to) ? [] : { from, to },
      ),
    );
  sinks.run(2 * SECOND_US);
  for (const dials of [true, false]) {
    const { from, to } = unlinked().find((pair) => pair.from < pair.to === dials) ?? assert.fail();
    sinks.received.clear();
    sinks.tell(from, to, 1);
    group.until(() => sinks.received.get(to) === 1, `${from} reaches ${to}`, 5);
  }
});

/** "c" has joined through "a". It has "b" neither in its options nor, at first, in its log. */
test('a joining host holds messages for unknown hosts until it learns the members, then delivers or fails them', () => {
  const sinks = new Sinks(['a', 'b', 'c'], ['c']);
  const { group } = sinks;
  const faults: string[] = [];
  group.node('c').view.events$.subscribe((event) => {
    if (event.type === 'fault') faults.push(`${event.error.code} ${event.error.message}`);
  });
  group.until(() => group.node('a').ownership.group().leader !== null, 'a leader');
  sinks.tell('c', 'b', 1);
  sinks.tell('c', 'nobody', 1);
  assert.equal(refusal(group.join('c', 'a')), 'done');
  group.until(() => sinks.received.get('b') === 1 && faults.length > 0, 'both are settled', 8);
  assert.match(faults.join('\n'), /^ERR_DWCP_PEER_UNKNOWN .* on nobody failed.*$/);
});
