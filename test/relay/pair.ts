/** Two relays with a real link, and a server behind the second. Everything ends with the test. */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import type { FetchAgentOwnership } from '../../src/actors/relay/gate.ts';
import { type StartedRelay, startRelay } from '../../src/actors/relay/start.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import type { SocketAddress } from '../../src/ports/local-sockets.ts';
import type { RelaySettings } from '../../src/protocols/relay/settings.ts';
import type { RelayLine } from '../lab/libvirt/relay-host.ts';
import { until } from '../util/until.ts';

export interface Pair {
  /** `here` leads to the server, and `refused` to a target that the second relay does not allow. */
  readonly here: string;
  readonly refused: string;
  readonly first: StartedRelay;
  dial(path?: string): Socket;
  /** Resolves with the first relay's log line for the next connection that ends. */
  ended(): Promise<Required<RelayLine>>;
  /** Why the second relay ended each of its connections so far. */
  readonly reasonsThere: readonly unknown[];
}

const authority = await createAuthority();
const [a, b] = [await issueNodeIdentity(authority, 'a'), await issueNodeIdentity(authority, 'b')];

export async function startPair(
  t: TestContext,
  serve: (socket: Socket) => unknown,
  settings: Partial<RelaySettings> = {},
  gated?: { readonly gate: FetchAgentOwnership; readonly qemu: SocketAddress },
): Promise<Pair> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-relay-'));
  const [here, there, refused] = [
    join(directory, 'here'),
    join(directory, 'there'),
    join(directory, 'refused'),
  ];
  const sockets: Socket[] = [];
  const kept = (socket: Socket): Socket => {
    sockets.push(socket);
    return socket.on('error', () => {});
  };
  const server = createServer({ allowHalfOpen: true }, (socket) => serve(kept(socket)));
  await once(server.listen(there), 'listening');
  const listen = { host: '127.0.0.1', port: 0 };
  const target = gated?.qemu ?? { path: there };
  const ends: unknown[] = [];
  const reasonsThere: unknown[] = [];
  let links = 0;
  const count = (_: unknown, message: string): void => {
    if (message === 'a link is up') links += 1;
  };
  // The relay with the lower name dials, so its peer's port has to be known first.
  const second = await startRelay({
    identity: b,
    listen,
    forwards: [],
    log: (fields, message) =>
      message === 'a connection ended'
        ? reasonsThere.push(fields['reason'])
        : count(fields, message),
    accept: [target],
    gate: gated?.gate ?? null,
    cache: { dir: join(directory, 'cache'), maxBytes: 2 ** 26 },
    peers: [{ id: 'a', address: { ...listen, port: 1 } }],
  });
  const first = await startRelay({
    identity: a,
    listen,
    accept: [],
    log: (fields, message) =>
      message === 'a connection ended' ? ends.push(fields) : count(fields, message),
    settings: { encode: 'always', handshakeTimeoutMs: 120_000, ...settings },
    peers: [{ id: 'b', address: { ...listen, port: second.ports.controlPort } }],
    forwards: [
      { from: { path: here }, peer: 'b', to: target },
      { from: { path: refused }, peer: 'b', to: { path: join(directory, 'elsewhere') } },
    ],
  });
  t.after(async () => {
    await Promise.all([first.stop(), second.stop()]);
    for (const socket of sockets) socket.destroy();
    server.close();
    rmSync(directory, { recursive: true });
  });
  await until(() => links >= 2, 'the link stands', { withinMs: 300_000 });
  return {
    here,
    refused,
    first,
    reasonsThere,
    dial: (path = here) => kept(connect({ path, allowHalfOpen: true })),
    ended: async () => {
      await until(() => ends.length > 0, 'a connection ends', { withinMs: 300_000 });
      return ends.shift() as Required<RelayLine>;
    },
  };
}

/** Resolves with all data once the other side has finished writing. This side may keep writing. */
export function all(socket: Socket): Promise<Buffer> {
  const pieces: Buffer[] = [];
  socket.on('data', (piece) => pieces.push(piece));
  return new Promise((resolve) => {
    for (const event of ['end', 'close']) socket.once(event, () => resolve(Buffer.concat(pieces)));
  });
}
