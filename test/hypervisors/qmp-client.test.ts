/** The QMP client against a scripted monitor. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type TestContext, test } from 'node:test';
import { openQmp } from '../../src/hypervisors/vmm/launch.ts';

const REFUSED = { code: 'ERR_DWCP_QMP' };

/** The monitor gives `replies` in order, and fails a test that sends more commands. */
async function connectTo(t: TestContext, replies: readonly object[]) {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-qmp-'));
  const path = join(directory, 'qmp');
  const unusedReplies = [{ return: {} }, ...replies];
  const server = createServer((socket) => {
    socket.write('{"QMP":{}}\n');
    createInterface({ input: socket }).on('line', (line) => {
      const reply = unusedReplies.shift() ?? assert.fail(`unexpected command: ${line}`);
      socket.write(`${JSON.stringify({ ...reply, id: JSON.parse(line).id })}\n`);
    });
  });
  await once(server.listen(path), 'listening');
  const qmp = await openQmp({ path, onEvent: () => {}, onClose: () => {} });
  t.after(() => {
    qmp.close();
    server.close();
    rmSync(directory, { recursive: true, force: true });
  });
  return qmp;
}

test('a query whose answer never changes is sent once, and any other every time', async (t) => {
  const qmp = await connectTo(t, [{ return: 1 }, { return: 2 }, { return: 3 }]);
  const answers = [];
  for (const command of ['query-kvm', 'query-status', 'query-kvm', 'query-status'])
    answers.push(await qmp.ask(command));
  assert.deepEqual(answers, [1, 2, 1, 3]);
});

test('a constant query is sent again after an error, unless QEMU lacks the command', async (t) => {
  const errors = ['GenericError', 'CommandNotFound'].map((kind) => ({ error: { class: kind } }));
  const qmp = await connectTo(t, errors);
  await assert.rejects(qmp.ask('query-accelerators'), { ...REFUSED, message: /GenericError/ });
  await assert.rejects(qmp.ask('query-accelerators'), { ...REFUSED, message: /CommandNotFound/ });
  await assert.rejects(qmp.ask('query-accelerators'), { ...REFUSED, message: /CommandNotFound/ });
});

test('a closed connection gives no remembered answer', async (t) => {
  const qmp = await connectTo(t, [{ return: 1 }]);
  await qmp.ask('query-version');
  qmp.close();
  await assert.rejects(qmp.ask('query-version'), { code: 'ERR_DWCP_CLOSED' });
});
