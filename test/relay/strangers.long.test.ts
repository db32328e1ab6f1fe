/** Which local users may connect to a relay's TCP port. Needs root to switch users. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { createLocalSockets } from '../../src/transports/local-sockets.ts';
import { toPromise } from '../../src/util/promised.ts';

const [QEMU_UID, STRANGER_UID] = [64_055, 65_534];

test("a relay's port accepts root and QEMU's user, and refuses any other user", async (t) => {
  // A loopback address unique to this process, so that the port is free.
  const host = `127.${64 + (process.pid >> 16)}.${(process.pid >> 8) & 255}.${process.pid & 255}`;
  const place = { host, port: 61_900 };
  const seen: string[] = [];
  const sockets = createLocalSockets({
    cache: null,
    uid: QEMU_UID,
    onUnauthorizedPeer: (_, uid) => seen.push(`refused ${uid}`),
  });
  const listener = await toPromise<{ close(): void }>((done) => {
    sockets.listen(
      place,
      (connection) => {
        seen.push('taken');
        connection.close();
      },
      done,
    );
  });
  t.after(() => listener.close());
  for (const uid of [0, STRANGER_UID, QEMU_UID]) {
    await once(
      spawn('bash', ['-c', `cat < /dev/tcp/${host}/${place.port}`], { uid, stdio: 'ignore' }),
      'exit',
    );
  }
  assert.deepEqual(seen, ['taken', `refused ${STRANGER_UID}`, 'taken']);
});
