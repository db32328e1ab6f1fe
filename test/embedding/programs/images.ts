/** A host agent that copies each file of its outbox to the store of every other host, with its scenario. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { mkdir, open, readdir, rename, rm } from 'node:fs/promises';
import { pipeline } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { DwcpError, type DwcpNode, defineActor, type IncomingStream } from 'dwcp';
import type { ClusterScenario, SimulatedContext } from 'dwcp/sim';
import protobuf from 'protobufjs';

const schema = 'syntax = "proto3"; message Query {} message Listing { repeated string names = 1; }';
const { root } = protobuf.parse(schema);

const store = defineActor<null, object, { names: string[] }>({
  name: 'store',
  message: root.lookupType('Query'),
  reply: root.lookupType('Listing'),
  async initialState({ node, signal }) {
    await whileDiskFails(async () => {
      await rm('/srv/incoming', { recursive: true, force: true });
      for (const each of ['incoming', 'store']) await mkdir(`/srv/${each}`, { recursive: true });
    });
    node.streams.accept('image', (incoming) => receive(incoming).catch(failStream(incoming)), {
      signal,
    });
    return null;
  },
  async behavior(state, _query, { reply }) {
    reply({ names: await readdir('/srv/store') });
    return state;
  },
});

async function receive({ header, stream }: IncomingStream): Promise<void> {
  assert.match(String(header), /^\w[\w.-]*$/);
  const target = `/srv/store/${header}`;
  const draft = `/srv/incoming/${randomUUID()}`;
  const file = await open(draft, 'w');
  try {
    for await (const chunk of stream) await file.write(chunk);
    await file.sync();
  } finally {
    await file.close();
  }
  await rename(draft, target);
}

/** Each peer has a loop of its own, so that a dead one holds up no other. */
async function distribute(node: DwcpNode): Promise<void> {
  const peers = node.groupMembers().flatMap(({ host }) => (host === node.id ? [] : [host]));
  const supply = (peer: string) => sendMissing(node, peer).catch(ignoreRetryable);
  await Promise.all(peers.map((peer) => repeat(() => supply(peer))));
}

async function sendMissing(node: DwcpNode, peer: string): Promise<void> {
  const { names } = await node.actor(store, peer).ask({});
  for (const name of await readdir('/srv/outbox').catch(() => [])) {
    if (names.includes(name)) continue;
    const stream = await node.streams.open(peer, 'image', { header: name });
    await pipeline(createReadStream(`/srv/outbox/${name}`), stream);
  }
}

async function repeat(round: () => Promise<unknown>): Promise<never> {
  for (; ; await sleep(500)) await round();
}

function ignoreRetryable(error: unknown): void {
  if (!(error instanceof DwcpError && error.isRetryable)) throw error;
}

function isDiskError(error: unknown): boolean {
  return ['ENOSPC', 'EIO'].includes((error as NodeJS.ErrnoException).code ?? '');
}

/** A failing disk is no bug, so it fails only the stream, and the sender tries again. */
function failStream({ stream }: IncomingStream): (error: Error) => void {
  return (error) => {
    if (!isDiskError(error)) throw error;
    stream.destroy(error);
  };
}

async function whileDiskFails(work: () => Promise<void>): Promise<void> {
  for (; ; await sleep(500)) {
    try {
      return await work();
    } catch (error) {
      if (!isDiskError(error)) throw error;
    }
  }
}

type Disks = Map<string, SimulatedContext['files']>;

const IMAGES_PER_HOST = 4;
const imagesOf = (host: string) =>
  Array.from({ length: IMAGES_PER_HOST }, (_, index) => `${host}-${index}.img`);
const contentOf = (name: string) => Buffer.alloc(150_000, name);

export const scenario: ClusterScenario<Disks> = {
  hosts: 3,
  setUp: () => new Map(),
  actors: [store],
  async agent(node, { fakes, files }) {
    fakes.set(node.id, files);
    await node.ready();
    await distribute(node);
  },
  async operator(_cluster, disks) {
    for (let index = 0; index < IMAGES_PER_HOST; index += 1) {
      await sleep(100 + 2000 * Math.random());
      for (const [host, files] of disks) {
        const name = imagesOf(host)[index] as string;
        await files.mkdir('/srv/outbox', { recursive: true });
        await files.writeFile(`/srv/outbox/${name}`, contentOf(name), { flush: true });
      }
    }
  },
  survivesHostLoss: true,
  async settled(nodes, disks) {
    for (const { id } of nodes) {
      const files = disks.get(id) ?? assert.fail();
      const others = nodes.filter((node) => node.id !== id && disks.has(node.id));
      for (const other of others) {
        const published = await disks
          .get(other.id)
          ?.readdir('/srv/outbox')
          .catch(() => []);
        for (const name of published ?? []) {
          const content = await files.readFile(`/srv/store/${name}`);
          assert.ok(content.equals(contentOf(name)), `${name} on ${id} is damaged`);
        }
      }
    }
    return true;
  },
};
