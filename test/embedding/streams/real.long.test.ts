/** What only real nodes can show: the native transport, a node's options, and the process. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import type { Readable, Writable } from 'node:stream';
import { finished, pipeline } from 'node:stream/promises';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { checkContent, content, contentAt } from '../../../bench/embedding/stream-content.ts';
import { withVmDirectory } from '../../../bench/migration/vm-directory.ts';
import type { StartNodeOptions } from '../../../src/api.ts';
import type { Host } from '../../conformance/embedder/cluster.ts';
import { until } from '../../util/until.ts';
import { RealCluster } from '../real/run-cases.ts';

const MIB = 2 ** 20;
const GIB = 2 ** 30;

async function openCluster(
  context: TestContext,
  optionsOf?: (host: Host) => Partial<StartNodeOptions>,
): Promise<RealCluster> {
  const cluster = new RealCluster(optionsOf);
  context.after(() => cluster.close());
  await cluster.open();
  return cluster;
}

function openTo(
  cluster: RealCluster,
  to: Host,
  read: (stream: Readable) => unknown,
): Promise<Writable> {
  cluster.node(to).streams.accept('x', ({ stream }) => read(stream));
  return cluster.node('host-0').streams.open(to, 'x');
}

test('a stream carries more than 4 GiB in 1 GiB writes with bounded memory', async (context) => {
  const cluster = await openCluster(context);
  const before = process.memoryUsage.rss();
  let [sizeBytes, growthBytes, last] = [0, 0, ''];
  const writer = await openTo(cluster, 'host-1', async (stream) => {
    for await (const chunk of stream) {
      sizeBytes += chunk.length;
      last = chunk.subarray(-1).toString();
      growthBytes = Math.max(growthBytes, process.memoryUsage.rss() - before);
    }
  });
  // Pages that are never written take no memory.
  await pipeline([...Array(4).fill(Buffer.alloc(GIB)), '!'], writer);
  assert.deepEqual([sizeBytes, last], [4 * GIB + 1, '!']);
  assert.ok(growthBytes < 400 * MIB, `the process grew by ${growthBytes} bytes`);
});

test('small writes to a stalled reader meet back-pressure long before the window is full', async (context) => {
  const cluster = await openCluster(context);
  let reader: Readable | undefined;
  const writer = await openTo(cluster, 'host-1', (stream) => {
    reader = stream;
    return finished(stream);
  });
  let sizeBytes = 0;
  const writeOne = (): Promise<boolean> =>
    new Promise((resolve) => {
      setTimeout(resolve, 500, false).unref();
      writer.write(contentAt(sizeBytes, 1_000), () => resolve(true));
      sizeBytes += 1_000;
    });
  while (await writeOne()) assert.ok(sizeBytes < 300_000, 'each write holds a buffer of 1 MiB');
  writer.end();
  assert.equal(await checkContent(await until(() => reader)), sizeBytes);
  await finished(writer);
});

test('a busy stream survives repeated connection losses', async (context) => {
  const cluster = await openCluster(context);
  const sizes: number[] = [];
  let cuts = 0;
  const cutNowAndThen = (sizeBytes: number): void => {
    if (sizeBytes < (cuts + 1) * 12 * MIB) return;
    cuts += 1;
    cluster.isolate('host-1');
    cluster.heal();
  };
  const writer = await openTo(cluster, 'host-1', async (stream) => {
    sizes.push(await checkContent(stream, cutNowAndThen));
  });
  await pipeline(content(64 * MIB, MIB), writer);
  assert.deepEqual([sizes, cuts], [[64 * MIB], 5]);
});

test('both ends of a stream fail when a partition lasts longer than resumeGraceMs', async (context) => {
  const cluster = await openCluster(context, () => ({ resumeGraceMs: 100 }));
  let reader: Readable | undefined;
  const writer = await openTo(cluster, 'host-1', (stream) => {
    reader = stream.resume();
  });
  const flowing = await until(() => reader);
  writer.write('half');
  await once(flowing, 'data');
  cluster.isolate('host-1');
  const lost = { code: 'ERR_DWCP_PEER_UNREACHABLE', message: /resumeGraceMs/ };
  const ends = [writer.end('rest'), flowing];
  await Promise.all(ends.map((end) => assert.rejects(finished(end), lost)));
});

test('a stream is unencrypted only if both hosts have turned encryption off', async (context) => {
  const cluster = await openCluster(context, (host) => ({
    encryption: host === 'host-2' ? 'on' : 'off',
  }));
  for (const host of ['host-1', 'host-2'] as const) {
    const check = async (stream: Readable) => assert.equal(await checkContent(stream), 3 * MIB);
    await pipeline(content(3 * MIB), await openTo(cluster, host, check));
  }
  const links = cluster.node('host-0').peers();
  assert.deepEqual(
    links.map(({ encryption }) => encryption),
    ['off', 'aes-128-gcm'],
  );
});

test('a VM migrates while other streams are stalled or busy, and the process exits after the nodes stop', async () => {
  const program = fileURLToPath(new URL('./busy-host.js', import.meta.url));
  const { stdout } = await withVmDirectory((directory) =>
    promisify(execFile)(process.execPath, [program, directory], { timeout: 120_000 }),
  );
  assert.equal(stdout, 'b ERR_DWCP_CLOSED\n');
});
