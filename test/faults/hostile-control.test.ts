import assert from 'node:assert/strict';
import { connect as connectTcp } from 'node:net';
import { after, before, test } from 'node:test';
import { connect as connectTls, type TLSSocket } from 'node:tls';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
} from '../../src/identity/authority.ts';
import type {
  ControlChannel,
  ControlEvent,
  ControlListener,
  RefusedConnections,
} from '../../src/ports/transport.ts';
import { encodeFrame, FrameDecoder } from '../../src/transports/frame-decoder.ts';
import { createTlsControlTransport } from '../../src/transports/tls-control.ts';
import { DwcpError, type Outcome } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';
import { until } from '../util/until.ts';

const FRAME_BYTES_MAX = 1000;
let authority: Authority;
let listener: ControlListener;
const accepted: ControlChannel[] = [];
const refused: RefusedConnections[] = [];

before(async () => {
  authority = await createAuthority();
  const transport = createTlsControlTransport({
    identity: await issueNodeIdentity(authority, 'b'),
    maxFrameBytes: FRAME_BYTES_MAX,
  });
  const outcome = await new Promise<Outcome<ControlListener>>((resolve) => {
    const onChannel = (channel: ControlChannel): number => accepted.push(channel);
    const onRefused = (report: RefusedConnections): number => refused.push(report);
    transport.listen({ host: '127.0.0.1', port: 0 }, onChannel, resolve, onRefused);
  });
  assert.ok(outcome.ok);
  listener = outcome.value;
});

after(() => {
  listener.close();
  for (const channel of accepted) channel.close();
});

/**
 * Connects as an authenticated node that can write arbitrary bytes. Also returns the listener's
 * events for that connection.
 */
async function rawNode(): Promise<readonly [TLSSocket, ControlEvent[]]> {
  const { certificatePem, privateKeyPem, authorityPem } = await issueNodeIdentity(authority, 'a');
  const index = accepted.length;
  const socket = connectTls({
    host: '127.0.0.1',
    port: listener.port,
    checkServerIdentity: () => undefined,
    cert: certificatePem,
    key: privateKeyPem,
    ca: authorityPem,
  });
  socket.on('error', () => {});
  socket.resume();
  await until(() => accepted.length > index);
  const events: ControlEvent[] = [];
  accepted[index]?.subscribe((event) => events.push(event));
  return [socket, events];
}

test('a client that does not speak TLS is refused, with a single protocol error', async () => {
  const socket = connectTcp(listener.port, '127.0.0.1');
  const gone = new Promise((resolve) => socket.on('close', resolve));
  socket.on('error', () => {});
  socket.resume();
  // Random bytes would now and then begin like a TLS record, whose rest the listener would await.
  socket.write('SSH-2.0-OpenSSH_9.2\r\n');
  await gone;
  await until(() => refused.length > 0);
  assert.equal(refused.length, 1);
  assert.equal(refused[0]?.count, 1);
  assert.equal(refused[0]?.error.code, 'ERR_DWCP_PROTOCOL');
});

test('a node that sends an oversized frame is disconnected, and other nodes are unaffected', async () => {
  const [good, goodEvents] = await rawNode();
  const [bad, badEvents] = await rawNode();
  bad.write(Uint8Array.of(0xff, 0xff, 0xff, 0xff, 1, 2, 3));
  await until(() => badEvents.length > 0);
  assert.equal(badEvents.length, 1);
  assert.ok(badEvents[0]?.type === 'closed' && badEvents[0].error?.code === 'ERR_DWCP_PROTOCOL');
  good.write(encodeFrame(Uint8Array.of(1, 2, 3)));
  await until(() => goodEvents.length > 0);
  assert.equal(goodEvents[0]?.type, 'frame');
  good.destroy();
});

test('a truncated frame is never delivered, and the close is reported', async () => {
  const [socket, events] = await rawNode();
  socket.write(encodeFrame(Uint8Array.of(1, 2, 3, 4)).subarray(0, 6));
  socket.end();
  await until(() => events.length > 0);
  assert.deepEqual(
    events.map(({ type }) => type),
    ['closed'],
  );
});

test('arbitrary bytes in arbitrary pieces decode to frames within the size limit or to a protocol error', () => {
  const pieces = fc.array(fc.uint8Array({ maxLength: 64 }), { maxLength: 20 });
  fc.assert(
    fc.property(pieces, (list) => {
      const decoder = new FrameDecoder(FRAME_BYTES_MAX);
      try {
        for (const piece of list) {
          for (const frame of decoder.write(piece)) assert.ok(frame.length <= FRAME_BYTES_MAX);
        }
      } catch (error) {
        assert.ok(error instanceof DwcpError && error.code === 'ERR_DWCP_PROTOCOL', `${error}`);
      }
    }),
  );
});

test('frames decode correctly however the byte stream is split', () => {
  const frames = fc.array(fc.uint8Array({ maxLength: 100 }), { maxLength: 10 });
  fc.assert(
    fc.property(frames, fc.integer({ min: 1, max: 50 }), (list, step) => {
      const bytes = Buffer.concat(list.map((frame) => encodeFrame(frame)));
      const decoder = new FrameDecoder(FRAME_BYTES_MAX);
      const got: Uint8Array[] = [];
      for (let at = 0; at < bytes.length; at += step) {
        got.push(...decoder.write(bytes.subarray(at, at + step)));
      }
      assert.deepEqual(got, list);
    }),
  );
});
