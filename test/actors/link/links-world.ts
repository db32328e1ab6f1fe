/** Hosts with real link actors in the simulator's world. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { randomOf } from '../../../sim/agents/group.ts';
import { createSimActorHost } from '../../../sim/models/actor-host.ts';
import { simControl } from '../../../sim/transport/control.ts';
import type { ActorHost, ActorRef } from '../../../src/actors/host/system.ts';
import type { LinksOptions, ModeRules } from '../../../src/actors/link/options.ts';
import type { LinkReport } from '../../../src/actors/link/reports.ts';
import { spawnLinks } from '../../../src/actors/link/spawn.ts';
import type { BulkKeys, BulkLink, BulkTransport } from '../../../src/ports/transport.ts';
import { CONTROL_PORT, LinksNetwork } from './links-network.ts';

export const SECOND_US: number = 1_000_000;

interface WorldNode {
  readonly mailboxLimit?: number;
  readonly streams?: LinksOptions['streams'];
  readonly mode?: LinksOptions['mode'];
  readonly modeRules?: ModeRules;
  readonly guard?: LinksOptions['guard'];
  /** While this returns true, the node accepts no reports from its links. */
  readonly isDeaf?: () => boolean;
}

export interface TestNode {
  readonly host: ActorHost;
  readonly reports: LinkReport[];
  /** How many times the node's links dialled a control channel. */
  dials: number;
  readonly logLines: string[];
  /**
   * The send and receive keys that the node's links were given, one pair per session. Null means no
   * encryption.
   */
  readonly keys: (readonly [string, string] | null)[];
}

function withKeyRecording(bulk: BulkTransport, { keys: recordedKeys }: TestNode): BulkTransport {
  const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
  // Copy the keys now, because the transport wipes them once it has taken them.
  const record = (keys: BulkKeys | null): void => {
    recordedKeys.push(keys && [hex(keys.sendSecret), hex(keys.receiveSecret)]);
  };
  return {
    ...bulk,
    openLink: (options) => {
      record(options.keys ?? null);
      const link = bulk.openLink(options);
      const setKeys = link.setKeys.bind(link);
      link.setKeys = (keys) => {
        record(keys);
        return setKeys(keys);
      };
      return link;
    },
  };
}

export class World {
  readonly network: LinksNetwork = new LinksNetwork(['a', 'b', 'Z']);
  readonly nodes: Map<string, TestNode> = new Map();

  start(nodeId: string, peers: readonly string[], options: WorldNode = {}): TestNode {
    const { mailboxLimit = 100, streams = 3, isDeaf = () => false } = options;
    const { mode = 'datacenter', modeRules, guard } = options;
    const reports: LinkReport[] = [];
    const machine = this.network.world.hostNamed(nodeId);
    const host = createSimActorHost(machine);
    const listening = host.spawn<null, LinkReport>({
      name: 'node',
      mailboxLimit,
      initialState: () => null,
      behavior: (_state, message) => {
        reports.push(message);
        return null;
      },
    });
    const report: ActorRef<LinkReport> = {
      path: listening.path,
      incarnation: listening.incarnation,
      tell: (message) => (isDeaf() ? 'full' : listening.tell(message)),
    };
    const node: TestNode = { host, reports, dials: 0, keys: [], logLines: [] };
    const control = simControl(this.network, machine);
    spawnLinks(host, {
      nodeId,
      report,
      random: randomOf(machine),
      log: (_, message) => node.logLines.push(message),
      peers: peers.map((id) => ({ id, address: { host: id, port: CONTROL_PORT } })),
      control: {
        listen: control.listen,
        dial: (...call) => {
          node.dials += 1;
          control.dial(...call);
        },
      },
      bulk: withKeyRecording(this.network.bulkOf(machine), node),
      controlListen: { host: nodeId, port: CONTROL_PORT },
      bulkListen: { host: nodeId, port: 0 },
      streams,
      mode,
      congestionControl: mode === 'auto' ? 'auto' : 'cubic',
      windowBytes: 2 ** 20,
      chunkBytes: mode === 'auto' ? 'auto' : 2 ** 16,
      ...(modeRules === undefined ? {} : { modeRules }),
      ...(guard === undefined ? {} : { guard }),
      onListening: (outcome) => assert.ok(outcome.ok),
    });
    this.nodes.set(nodeId, node);
    return node;
  }

  get nowUs(): number {
    return this.network.world.nowUs;
  }

  run(byUs: number): void {
    this.network.world.run(this.nowUs + Math.round(byUs));
    assert.equal(this.network.world.violation, null);
  }

  until(condition: () => boolean, withinUs: number = 20 * SECOND_US): void {
    const endUs = this.nowUs + withinUs;
    while (!condition()) {
      assert.ok(this.nowUs < endUs, `not in time: ${condition}`);
      this.run(10_000);
    }
  }

  stop(): void {
    for (const nodeId of [...this.nodes.keys()]) this.crash(nodeId);
    // A simulated kernel may still be retransmitting the close of a connection that was cut.
    this.run(2 * SECOND_US);
    assert.equal(this.network.connections(), 0, 'a connection survived its nodes');
  }

  crash(nodeId: string): void {
    const node = this.nodes.get(nodeId);
    this.nodes.delete(nodeId);
    node?.host.shutdown(() => {});
    this.run(100);
    assert.equal(node?.host.counters().actors, 0);
  }
}

export function onWorld(title: string, body: (world: World) => void): void {
  test(title, () => {
    const world = new World();
    body(world);
    world.stop();
  });
}

export type LinkUp = LinkReport & { type: 'linkUp' };

export function ups(node: TestNode): LinkUp[] {
  return node.reports.filter((report): report is LinkUp => report.type === 'linkUp');
}

export function streamsOf(node: TestNode): number {
  const bulk: BulkLink | undefined = ups(node).at(-1)?.bulk;
  return bulk?.counters().streams ?? 0;
}

export function send(node: TestNode, from: string): void {
  const up = ups(node).at(-1);
  assert.ok(up);
  up.send({ from, to: 'node' });
}

export function received(node: TestNode): (string | null | undefined)[] {
  return node.reports.flatMap((report) =>
    report.type === 'envelope' ? [report.envelope.from] : [],
  );
}
