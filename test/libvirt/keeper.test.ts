import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  findKeepers,
  keeperProcessLabel,
  startJobKeeper,
} from '../../src/hypervisors/libvirt/real/keeper.ts';
import { kill } from '../../src/hypervisors/process/control.ts';
import type { ProcessId } from '../../src/ports/libvirt/daemon.ts';
import { toPromise } from '../../src/util/promised.ts';
import { until } from '../util/until.ts';

test('an agent finds its connection-keeper processes for a domain, and not those of another domain or agent', async (t) => {
  const ours = mkdtempSync(join(tmpdir(), 'dwcp-keeper-'));
  const theirs = mkdtempSync(join(ours, 'other-'));
  const server = createServer((accepted) => accepted.resume()).listen(join(ours, 'socket'));
  const socket = connect(join(ours, 'socket'));
  const keepers: ProcessId[] = [];
  const endAll = () => Promise.all(keepers.map((id) => toPromise<void>((done) => kill(id, done))));
  t.after(async () => {
    await endAll();
    socket.destroy();
    server.close();
    rmSync(ours, { recursive: true });
  });
  await once(socket, 'connect');
  const labels = [
    keeperProcessLabel(ours, 'db'),
    keeperProcessLabel(ours, 'db 2'),
    keeperProcessLabel(theirs, 'db'),
  ];
  for (const label of labels)
    keepers.push(await toPromise<ProcessId>((done) => startJobKeeper(socket, label, done)));
  // A process shows its name and environment only a moment after `spawn` has returned.
  await until(() => labels.every((label) => findKeepers(label).length > 0), 'the keepers run');
  assert.deepEqual(
    labels.map(findKeepers),
    keepers.map((keeper) => [keeper]),
  );
  await endAll();
  assert.deepEqual(labels.flatMap(findKeepers), []);
});
