import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import { awaitRejoined } from '../../src/cli/recovery/rejoin.ts';

/** The agent reports one applied index in each wait, and has rejoined in the wait after the last. */
function rejoinAfter(...indexes: number[]): Promise<void> {
  return awaitRejoined('a', (isReady) => {
    const group = {
      cluster: {},
      leader: indexes.length === 0 ? 'b' : null,
      appliedIndex: indexes.shift() ?? 0,
    };
    const client = { status: async () => ({ group }), recovery: async () => {} };
    return isReady(client as unknown as AdminClient);
  });
}

test('a rejoin is awaited for longer while the host applies the log, up to a limit', async () => {
  await rejoinAfter(10, 20, 30);
  await assert.rejects(rejoinAfter(0), /within 60 s/);
  await assert.rejects(rejoinAfter(10, 10), /within 120 s/);
  await assert.rejects(rejoinAfter(1, 2, 3, 4, 5), /within 300 s/);
});
