import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect as connectTcp, createServer } from 'node:net';
import { after, before, test } from 'node:test';
import { connect } from 'node:tls';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
} from '../../src/identity/authority.ts';
import type {
  ControlChannel,
  ControlEvent,
  ControlListener,
  ControlTransport,
} from '../../src/ports/transport.ts';
import { createTlsControlTransport } from '../../src/transports/tls-control.ts';
import type { DwcpError, Outcome } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';
import { listening } from './control-ends.ts';

const host = '127.0.0.1';
let authority: Authority;
let a: ControlTransport;
let b: ControlTransport;
let listener: ControlListener;
const accepted: ControlChannel[] = [];
const opened: ControlChannel[] = [];

before(async () => {
  authority = await createAuthority();
  const limits = { handshakeTimeoutMs: 60_000, maxPendingHandshakes: 2, maxBufferedBytes: 2 ** 20 };
  a = createTlsControlTransport({ ...limits, identity: await issueNodeIdentity(authority, 'a') });
  b = createTlsControlTransport({ ...limits, identity: await issueNodeIdentity(authority, 'b') });
  listener = await take<ControlListener>((done) =>
    b.listen({ host, port: 0 }, (channel) => accepted.push(channel), done),
  );
});

after(() => {
  listener.close();
  for (const channel of [...accepted, ...opened]) channel.close();
});

test('both ends agree on their identities and on a secret that is unique to each channel', async () => {
  const [dialled, other] = await pair();
  assert.equal(dialled.peer, 'b');
  assert.equal(other.peer, 'a');
  assert.equal(dialled.secret.length, 32);
  assert.deepEqual(dialled.secret, other.secret);
  const [second] = await pair();
  assert.notDeepEqual(second.secret, dialled.secret);
});

test('frames arrive whole and in order, in both directions', async () => {
  const [dialled, other] = await pair();
  const atOther = events(other);
  const atDialled = events(dialled);
  const big = new Uint8Array(300_000).map((_, index) => index % 251);
  for (const frame of [new Uint8Array(0), big, Uint8Array.of(7)]) {
    assert.equal(dialled.send(frame), 'accepted');
  }
  other.send(Uint8Array.of(9));
  await until(() => atOther.length === 3 && atDialled.length === 1);
  assert.deepEqual(atOther.map(frameOf), [new Uint8Array(0), big, Uint8Array.of(7)]);
  assert.deepEqual(atDialled.map(frameOf), [Uint8Array.of(9)]);
});

test('both ends are notified of a close exactly once', async () => {
  const [dialled, other] = await pair();
  const seen = [events(dialled), events(other)];
  dialled.close();
  await until(() => seen.every((list) => list.length > 0));
  assert.deepEqual(
    seen.map((list) => list.map(({ type }) => type)),
    [['closed'], ['closed']],
  );
  assert.equal(dialled.send(Uint8Array.of(1)), 'closed');
});

test('the listener rejects an untrusted certificate', async () => {
  const before = accepted.length;
  const stranger = createTlsControlTransport({
    identity: await issueNodeIdentity(await createAuthority(), 'a'),
  });
  const outcome = await ask<ControlChannel>((done) =>
    stranger.dial({ host, port: listener.port }, 'b', done),
  );
  assert.equal(errorOf(outcome).code, 'ERR_DWCP_IDENTITY');
  // A client that skips server verification still needs a certificate that the server trusts.
  const identity = await issueNodeIdentity(await createAuthority(), 'a');
  const socket = connect({
    host,
    port: listener.port,
    rejectUnauthorized: false,
    cert: identity.certificatePem,
    key: identity.privateKeyPem,
  });
  const closed = new Promise((resolve) => socket.once('close', resolve));
  socket.on('error', () => {});
  socket.resume();
  await closed;
  assert.equal(accepted.length, before);
});

test('a peer with an unexpected node id is rejected with an error that names it', async () => {
  const outcome = await ask<ControlChannel>((done) =>
    a.dial({ host, port: listener.port }, 'c', done),
  );
  assert.equal(errorOf(outcome).code, 'ERR_DWCP_IDENTITY');
  assert.match(errorOf(outcome).message, /expected node c, found b/);
});

test('an oversize frame closes the channel with a protocol error', async () => {
  const small = createTlsControlTransport({
    identity: await issueNodeIdentity(authority, 'small'),
    maxFrameBytes: 100,
  });
  const arrived: ControlChannel[] = [];
  const own = await take<ControlListener>((done) =>
    small.listen({ host, port: 0 }, (channel) => arrived.push(channel), done),
  );
  const dialled = await take<ControlChannel>((done) =>
    a.dial({ host, port: own.port }, 'small', done),
  );
  await until(() => arrived.length === 1);
  const seen = events(arrived[0] as ControlChannel);
  dialled.send(new Uint8Array(101));
  await until(() => seen.length === 1);
  assert.ok(seen[0]?.type === 'closed' && seen[0].error?.code === 'ERR_DWCP_PROTOCOL');
  own.close();
  dialled.close();
});

test('send returns "full" when the peer does not read', async () => {
  const [dialled] = await pair();
  const answers = new Set<string>();
  for (let count = 0; count < 10; count += 1) answers.add(dialled.send(new Uint8Array(200_000)));
  assert.deepEqual([...answers], ['accepted', 'full']);
});

test('the number of idle unauthenticated connections is limited', async () => {
  const sockets = [1, 2, 3].map(() => connectTcp(listener.port, host));
  let closed = 0;
  for (const socket of sockets) {
    socket.on('error', () => {});
    socket.on('close', () => {
      closed += 1;
    });
    socket.resume();
  }
  await until(() => closed === 1);
  const [dialled] = await pair();
  assert.equal(dialled.peer, 'b');
});

test('idle unauthenticated connections time out', async (t) => {
  const identity = await issueNodeIdentity(authority, 'b');
  const transport = createTlsControlTransport({ identity, handshakeTimeoutMs: 300 });
  const own = await listening({ transport });
  t.after(() => own.close());
  const socket = connectTcp(own.port, host);
  socket.on('error', () => {}).resume();
  await until(() => socket.destroyed && own.refused.length > 0);
  assert.equal(own.refused[0]?.error.code, 'ERR_DWCP_TIMEOUT');
});

for (const [side, peerTimeoutMs] of [
  ['this host', 60_000],
  ['the peer', 600],
] as const) {
  test(`a TLS handshake that stalls until ${side} gives up suggests the MTU`, async (t) => {
    const identity = await issueNodeIdentity(authority, 'a');
    const transport = createTlsControlTransport({ identity, handshakeTimeoutMs: 1000 });
    const silent = createServer((socket) => {
      socket
        .on('error', () => {})
        .setTimeout(peerTimeoutMs, () => socket.destroy())
        .resume();
    }).listen(0, host);
    t.after(() => silent.close());
    await once(silent, 'listening');
    const { port } = silent.address() as AddressInfo;
    const error = errorOf(
      await ask<ControlChannel>((done) => transport.dial({ host, port }, 'b', done)),
    );
    assert.deepEqual([error.code, /MTU/.test(error.hint ?? '')], ['ERR_DWCP_TIMEOUT', true]);
  });
}

test('a port in use and an unreachable peer fail with error codes', async () => {
  const taken = await ask<ControlListener>((done) =>
    a.listen({ host, port: listener.port }, () => {}, done),
  );
  assert.equal(errorOf(taken).code, 'ERR_DWCP_LISTEN');
  const nobody = await ask<ControlChannel>((done) => a.dial({ host, port: 1 }, 'b', done));
  assert.equal(errorOf(nobody).code, 'ERR_DWCP_PEER_UNREACHABLE');
  assert.equal(errorOf(nobody).errno, 'ECONNREFUSED');
});

async function pair(): Promise<readonly [ControlChannel, ControlChannel]> {
  const before = accepted.length;
  const dialled = await take<ControlChannel>((done) =>
    a.dial({ host, port: listener.port }, 'b', done),
  );
  opened.push(dialled);
  await until(() => accepted.length > before);
  return [dialled, accepted[before] as ControlChannel];
}

function events(channel: ControlChannel): ControlEvent[] {
  const seen: ControlEvent[] = [];
  channel.subscribe((event) => seen.push(event));
  return seen;
}

function frameOf(event: ControlEvent): Uint8Array | null {
  return event.type === 'frame' ? event.frame : null;
}

function ask<T>(start: (done: (outcome: Outcome<T>) => void) => void): Promise<Outcome<T>> {
  return new Promise((resolve) => start(resolve));
}

async function take<T>(start: (done: (outcome: Outcome<T>) => void) => void): Promise<T> {
  const outcome = await ask(start);
  if (!outcome.ok) throw outcome.error;
  return outcome.value;
}

function errorOf<T>(outcome: Outcome<T>): DwcpError {
  assert.ok(!outcome.ok, 'expected a failure');
  return outcome.error;
}
