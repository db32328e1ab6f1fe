/**
 * The cluster's log detects an agent that runs on an old copy of a data directory, and that agent
 * exits.
 */
import assert from 'node:assert/strict';
import { cpSync, renameSync, rmSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { forgetDirectoryOrigin } from '../../src/actors/assembly/directory-origin.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { dwcp } from '../recovery/command-line.ts';
import { clientOf, ready, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const ENDS_WITHIN_MS = 60_000;
let cluster: DemoCluster;

before(async () => {
  cluster = await startCluster();
});
after(() => cluster.stop());

test('a data directory that was moved on purpose is used once an operator confirms it', async () => {
  const directory = cluster.dataDirs[1] ?? '';
  await cluster.crash('b');
  renameSync(directory, `${directory}-old`);
  cpSync(`${directory}-old`, directory, { recursive: true, preserveTimestamps: true });
  await assert.rejects(cluster.restart('b'), /is a copy/);
  const confirm = () => dwcp(cluster, 'b', 'host', 'confirm-data', '--is-current');
  assert.match(await confirm(), /^0 b now uses /);
  await cluster.restart('b');
  await ready(cluster);
  await clientOf(cluster, 'b').startGuest('memory', 'on-b', { memoryBytes: 4 * 2 ** 20 });
  assert.match(await confirm(), /^[1-9]/, 'not beside a running agent');
});

test('an agent started on an old copy of its data directory exits, and the rest of the cluster keeps working', async () => {
  const directory = cluster.dataDirs[2] ?? '';
  await cluster.crash('c');
  cpSync(directory, `${directory}-copy`, { recursive: true });
  await cluster.restart('c');
  await ready(cluster);
  await clientOf(cluster, 'a').startGuest('memory', 'vm', { memoryBytes: 4 * 2 ** 20 });
  // Keep using the original. Starting a guest guarantees that the log has recorded this start of
  // its agent.
  await clientOf(cluster, 'c').startGuest('memory', 'unknown-to-the-copy', {
    memoryBytes: 4 * 2 ** 20,
  });
  await cluster.crash('c');
  rmSync(directory, { recursive: true });
  renameSync(`${directory}-copy`, directory);
  // As after a rolled-back snapshot, which the directory itself does not show.
  await forgetDirectoryOrigin(directory);
  // The log may refuse the copy before its agent is ready.
  await cluster
    .restart('c')
    .catch((error: unknown) => assert.match(String(error), /agent c exited with 1:/));
  const timeout = delay(ENDS_WITHIN_MS, 'it runs on', { ref: false });
  assert.equal(
    await Promise.race([cluster.waitForExit('c').then(() => 'ended'), timeout]),
    'ended',
  );
  // Host c may have led, and a migration waits only seconds for an election.
  await until(
    async () => ((await clientOf(cluster, 'a').status()).group.leader ?? 'c') !== 'c',
    'a or b leads',
  );
  await clientOf(cluster, 'a').migrate('vm', { to: 'b' }, () => {});
});
