import assert from 'node:assert/strict';
import { Duplex } from 'node:stream';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { libvirtDaemon } from '../../src/hypervisors/libvirt/real/daemon.ts';
import { RpcChannel } from '../../src/hypervisors/libvirt/real/rpc.ts';
import { domain, int, text, type XdrReader } from '../../src/hypervisors/libvirt/real/xdr.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';

const VM = { name: 'vm1', uuid: '11111111-2222-4333-8444-555555555555' };
const LIST = {
  program: 1,
  procedure: 273,
  args: [],
  read: (reply: XdrReader) => reply.list(() => reply.domain()),
};

function reply(serial: number, status: number, ...body: Buffer[]): Buffer {
  const length = 28 + Buffer.concat(body).length;
  return Buffer.concat([...[length, 1, 1, 273, 1, serial, status].map(int), ...body]);
}

const REPLIES = Buffer.concat([
  reply(2, 1, int(55), int(0), int(1), text('no')),
  reply(1, 0, int(1), domain(VM)),
]);

/** Makes two calls, feeds the pieces as libvirtd's output, and closes. */
async function answersTo(pieces: readonly Buffer[]): Promise<unknown[]> {
  const socket = new Duplex({ read() {}, write: (_, __, next) => next() });
  const channel = new RpcChannel(socket);
  const answers: unknown[] = [];
  const record = (outcome: Outcome<unknown>) =>
    answers.push(outcome.ok ? outcome.value : outcome.error.code);
  channel.call(LIST, record);
  channel.call(LIST, record);
  for (const piece of pieces) socket.emit('data', piece);
  channel.close();
  await turn();
  return answers;
}

test('libvirt RPC replies are matched to their calls, wherever the byte stream is split', async () => {
  for (let at = 0; at <= REPLIES.length; at += 1) {
    const pieces = [
      REPLIES.subarray(0, at),
      REPLIES.subarray(at, at + 2),
      REPLIES.subarray(at + 2),
    ];
    assert.deepEqual(await answersTo(pieces), ['ERR_DWCP_GUEST_STATE', [VM]]);
  }
});

test('whatever libvirtd sends, each call is answered exactly once', async () => {
  const damage = fc.array(fc.tuple(fc.nat(REPLIES.length - 1), fc.nat(255)), { maxLength: 4 });
  const check = fc.asyncProperty(damage, fc.uint8Array(), async (changes, more) => {
    const damaged = Buffer.from(REPLIES);
    for (const [at, value] of changes) damaged[at] = value;
    assert.equal((await answersTo([damaged, Buffer.from(more)])).length, 2);
  });
  await fc.assert(check, { numRuns: 2000 });
});

test('connecting on a host without libvirt fails with "not installed or not running"', async () => {
  const outcome = await new Promise<Outcome<unknown>>((done) =>
    libvirtDaemon('/nonexistent/libvirt-sock').connect(done),
  );
  assert.match(outcome.ok ? '' : outcome.error.message, /not installed or not running/);
});
