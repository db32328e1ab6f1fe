/** Nodes with simulated ports, whose links carry encoded envelopes. For tests of the node actor. */

import assert from 'node:assert/strict';
import { dwcp } from '#wire';
import { createNactHost } from '../../../src/actors/host/nact-host.ts';
import type { ActorHost, ActorRef } from '../../../src/actors/host/system.ts';
import type { LinkCommand } from '../../../src/actors/link/reports.ts';
import { VmOffRecords } from '../../../src/actors/node/custody/off-records.ts';
import { type NodeMessage, nodeActor } from '../../../src/actors/node/node.ts';
import { type RecoveredNodeState, recover } from '../../../src/actors/node/recovery.ts';
import { NodeView } from '../../../src/actors/view/view.ts';
import type { ClaimReceipt, MigrateOptions, MigrationReceipt } from '../../../src/api.ts';
import type { Clock } from '../../../src/ports/clock.ts';
import { NO_RDMA_COUNTERS } from '../../../src/ports/rdma.ts';
import type { Storage } from '../../../src/ports/storage.ts';
import type { BulkLink } from '../../../src/ports/transport.ts';
import { EMPTY_LAUNCH } from '../../../src/ports/vmm/launch-data.ts';
import { DEFAULT_SETTINGS } from '../../../src/protocols/settings/table.ts';
import { systemClock } from '../../../src/system/clock.ts';
import { systemRandom } from '../../../src/system/random.ts';
import { type Completion, DwcpError } from '../../../src/util/errors.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { MemoryStorage } from '../../storage/memory-storage.ts';
import { asCopiedDisk } from '../../util/copied-disk.ts';
import { InstantOwnership } from './instant-ownership.ts';
import { SimulatedHypervisor } from './simulated-hypervisor.ts';

export interface TestNode {
  readonly host: ActorHost;
  readonly actor: ActorRef<NodeMessage>;
  readonly view: NodeView;
  readonly hypervisor: SimulatedHypervisor;
}

interface TestNodeOptions {
  readonly maxConcurrentMigrations?: number | undefined;
  readonly clock?: Clock;
}

export const newStorage = (): MemoryStorage => new MemoryStorage(setImmediate);

export const newLog = (): InstantOwnership =>
  new InstantOwnership({ hosts: ['a', 'b', 'c'], defer: setImmediate });

const BULK = {
  expedite: () => {},
  peer: '',
  close: () => {},
  setMaxBandwidth: () => {},
  counters: () => ({ streams: 1, rdma: NO_RDMA_COUNTERS }),
} as unknown as BulkLink;
export const MEMORY_BYTES: number = 64 * 2 ** 20;

export async function startTestNode(
  id: string,
  log: InstantOwnership,
  storage: Storage = newStorage(),
  hypervisor: SimulatedHypervisor = new SimulatedHypervisor({ defer: setImmediate }),
  { maxConcurrentMigrations = 4, clock = systemClock() }: TestNodeOptions = {},
): Promise<TestNode> {
  const view = new NodeView();
  view.settings = () => ({ ...DEFAULT_SETTINGS, 'migrations.concurrent': maxConcurrentMigrations });
  const hypervisors = new Map([['memory', hypervisor]] as const);
  const recovery = await toPromise<RecoveredNodeState>((done) =>
    recover(storage, hypervisors, done),
  );
  const host = createNactHost({
    clock,
    onFatal: (error) => {
      throw error;
    },
    onCrash: ({ error }) => {
      throw error;
    },
  });
  const ownership = log.portOf(id);
  const offRecords = new VmOffRecords({ host: id, storage, ownership }, recovery.off);
  const actor = host.spawn(
    nodeActor({
      id,
      hypervisors,
      storage,
      random: systemRandom(),
      recovery,
      view,
      ownership,
      unregisterGate: ownership,
      offRecords,
      isDefined: () => false,
      reportEvent: () => {},
      isLeaseOverdue: () => false,
      isBeingAdopted: () => false,
      checkRules: (_vm, _options, done) => done({ ok: true, value: undefined }),
      log: () => {},
      wallMs: () => 0,
    }),
  );
  return { host, actor, view, hypervisor };
}

/** A link that carries encoded envelopes from one node to the other until it is cut. */
export function connect(
  left: TestNode,
  right: TestNode,
): { cut: () => void; drop: (type: string) => void } {
  let isUp = true;
  const dropped = new Set<string>();
  const attach = (from: TestNode, peer: string, to: TestNode, self: string): void => {
    const link = from.host.spawn<null, LinkCommand>({
      name: `wire-${peer}-${Math.random().toString(16).slice(2)}`,
      mailboxLimit: 1000,
      initialState: () => null,
      behavior: (state) => state,
    });
    const send = (sent: dwcp.IEnvelope): void => {
      if (!isUp || [...dropped].some((type) => type in sent)) return;
      const envelope = dwcp.Envelope.decode(dwcp.Envelope.encode(sent).finish());
      to.actor.tell({ type: 'envelope', peer: self, envelope });
    };
    from.actor.tell({
      type: 'linkUp',
      peer,
      bulk: BULK,
      link,
      send,
      peerRestarted: true,
      networkPath: () => null,
    });
  };
  attach(left, 'b', right, 'a');
  attach(right, 'a', left, 'b');
  return {
    cut: () => {
      isUp = false;
      const error = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'cut by the test');
      left.actor.tell({ type: 'linkDown', peer: 'b', error });
      right.actor.tell({ type: 'linkDown', peer: 'a', error });
    },
    drop: (type) => dropped.add(type),
  };
}

export function ask<T>(node: TestNode, message: (done: Completion<T>) => NodeMessage): Promise<T> {
  return toPromise((done) => node.actor.tell(message(done)));
}

export function migrate(
  node: TestNode,
  options: MigrateOptions,
  id: string = 'm1',
  requested: { readonly guestName?: string; readonly mayWait?: boolean } = {},
): Promise<MigrationReceipt> {
  return ask<MigrationReceipt>(node, (done) => ({
    type: 'migrate',
    guestName: 'vm',
    migrationId: id,
    transferId: 1,
    options,
    done,
    ...requested,
  }));
}

/** Starts a guest the way a node does, registering it in the log first. */
export async function launch(
  node: TestNode,
  log: InstantOwnership,
  name: string = 'vm',
  diskCount: number = 0,
): Promise<void> {
  assert.ok(log.apply({ type: 'register', vm: name, host: 'a' }).ok);
  const plain = node.hypervisor.launch(name, MEMORY_BYTES);
  const disks = Array.from({ length: diskCount }, (_, at) => {
    return { name: `d${at}`, format: 'raw', sizeBytes: 4096, usedBytes: 0 };
  });
  const launchData = { ...EMPTY_LAUNCH, disks: { copied: disks.map(asCopiedDisk), shared: [] } };
  const description = { ...plain.description, disks, launch: launchData };
  const guest = diskCount ? { ...plain, description } : plain;
  await ask<string>(node, (done) => ({ type: 'adopt', guest, epoch: 1, done }));
}

interface Pair {
  readonly log: InstantOwnership;
  readonly a: TestNode;
  readonly b: TestNode;
  readonly link: ReturnType<typeof connect>;
}

/** Two linked nodes. Node a runs the guest "vm". */
export async function pairWithGuest(
  options: Partial<Record<'a' | 'b', TestNodeOptions & { readonly storage?: Storage }>> = {},
): Promise<Pair> {
  const log = newLog();
  const start = (id: 'a' | 'b') =>
    startTestNode(id, log, options[id]?.storage, undefined, options[id]);
  const [a, b] = [await start('a'), await start('b')];
  const link = connect(a, b);
  await launch(a, log);
  return { log, a, b, link };
}

export const states = (node: TestNode): readonly string[] =>
  [...node.hypervisor.copies.values()].map((copy) => copy.state);

export const stop = (...nodes: readonly TestNode[]): Promise<unknown> =>
  Promise.all(nodes.map(({ host }) => new Promise<void>((done) => host.shutdown(done))));

export const claimBy =
  (operator: string) =>
  (done: Completion<ClaimReceipt>): NodeMessage => ({
    type: 'claim',
    guestName: 'vm',
    operator,
    done,
  });
