/** Definitions and fencing among four real agents that do not trust each other. A file stands in for the power switch. */
import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { clientOf, startCluster } from '../util/cluster.ts';
import { anyError, until } from '../util/until.ts';

/** Retry on errors, because the queried agent may be restarting. */
const PATIENTLY = { withinMs: 300_000, everyMs: 50, retriesOn: anyError };

const SCRIPT = 'test -e "$0.off" || { touch "$0.failed"; exit 1; }';

test('the VM of a dead host restarts once the fencing command succeeds, and not before', async (t) => {
  const cluster = await startCluster({
    nodes: ['a', 'b', 'c', 'd'],
    settings: { group: { consensus: 'pbft' }, link: { streams: 1 }, log: { level: 'error' } },
    settingsOf: (directory) => ({
      fencing: { command: ['sh', '-c', SCRIPT, join(directory, '@HOST@')], afterMs: 0 },
    }),
  });
  t.after(cluster.stop);
  const at = (host: string) => clientOf(cluster, host);
  const copies = async () =>
    (await Promise.all(['a', 'b', 'c'].map((host) => at(host).guests()))).flat();
  const spec = { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 } as const;
  await assert.rejects(at('a').defineVm('db', spec), { code: 'ERR_DWCP_CONSENT' });
  await at('b').defineVm('db', spec);
  await assert.rejects(at('a').startVm('db', 'd'), { code: 'ERR_DWCP_UNSUPPORTED' });
  assert.equal(await at('d').startVm('db'), 'd');
  const [guest = assert.fail()] = await at('d').guests();
  await until(
    async () => (await at('a').status()).owners[0],
    'the owner in the table of a',
    PATIENTLY,
  );

  await cluster.crash('d');
  await until(
    async () => existsSync(join(cluster.directory, 'd.failed')),
    'a failed command',
    PATIENTLY,
  );
  assert.equal((await at('a').status()).owners[0]?.owner, 'd');
  assert.deepEqual(await copies(), []);

  process.kill(guest.pid, 'SIGKILL');
  writeFileSync(join(cluster.directory, 'd.off'), '');
  await until(
    async () => (await copies()).some(({ state }) => state === 'running'),
    'the restart',
    PATIENTLY,
  );
  assert.deepEqual(
    (await copies()).map(({ epoch }) => epoch),
    [guest.epoch + 1],
  );
});
