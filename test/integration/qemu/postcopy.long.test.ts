/** Post-copy with two real QEMUs: a Linux guest that writes faster than its link carries. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { MigrationReceipt } from '../../../src/api.ts';
import type { DemoClient, DemoCluster } from '../../../src/lab/cluster.ts';
import { type LinuxGuestCommandLine, prepareLinuxVm } from '../../../src/lab/linux-guest.ts';
import { TickWatch } from '../../../src/lab/tick-watch.ts';
import { bundled } from '../../util/bundled.ts';
import { startSeparateCluster } from '../../util/separate-hosts.ts';
import { until } from '../../util/until.ts';
import { armFailPoint, type FailPoint, isArmed } from '../faults/fail-point.ts';
import { directory as filesDirectory, GUEST as SMALL_GUEST } from './counter.ts';
import { start, withHosts } from './hosts.ts';

const MIB = 2 ** 20;
const HURRIED = {
  to: 'b',
  maxDowntimeMs: 20,
  maxBandwidth: 48_000_000,
  throttlePercentMax: 0,
  allowPostcopy: true,
};
const GUEST = 'vm';

interface Hosts {
  readonly cluster: DemoCluster;
  readonly a: DemoClient;
  readonly b: DemoClient;
  readonly watch: TickWatch;
  /** The failure comes once, when `failPointHost` reaches the step. The default witness is the source. */
  fail(
    point: Pick<FailPoint, 'step' | 'action' | 'delayMs' | 'pid'>,
    failPointHost?: string,
  ): () => boolean;
}

async function withGuest(
  work: (hosts: Hosts) => Promise<void>,
  moreArgs: readonly string[] = [],
): Promise<void> {
  const busy: LinuxGuestCommandLine = await prepareLinuxVm(
    'counter',
    128 * MIB,
    `dwcp.dirty=${128 * MIB} dwcp.fill=20`,
  );
  const failPoint = (directory: string, node: string): string => join(directory, `fail-${node}`);
  let directory = '';
  const cluster = await startSeparateCluster({
    settings: { qemu: busy.qemu, link: { mode: 'datacenter' } },
    program: await bundled(new URL('../faults/faulty-agent.js', import.meta.url)),
    environment: (of, node) => {
      directory = of;
      return { DWCP_FAIL_POINT: failPoint(of, node) };
    },
  });
  const watch = new TickWatch(cluster.dataDirs);
  try {
    const [a, b] = [cluster.clients.get('a'), cluster.clients.get('b')];
    assert.ok(a !== undefined && b !== undefined);
    await a.startGuest('qemu', GUEST, { args: [...busy.args, ...moreArgs] });
    await watch.ready();
    const fail: Hosts['fail'] = (point, failPointHost = 'a') => {
      const path = failPoint(directory, failPointHost);
      armFailPoint(path, { ...point, skip: 0 });
      return () => !isArmed(path);
    };
    await work({ cluster, a, b, watch, fail });
  } finally {
    watch.close();
    await cluster.stop();
  }
}

async function states(client: DemoClient): Promise<readonly string[]> {
  return (await client.guests()).map(({ state }) => state);
}

/** Waits for the guest's counter to advance, and checks that it has skipped no number. */
async function countsOn({ a, b, watch }: Hosts): Promise<void> {
  const from = watch.report().operations;
  await until(() => watch.report().operations >= from + 30);
  assert.equal(watch.fault, null);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
}

function judge(receipt: MigrationReceipt): void {
  assert.equal(receipt.steps.at(-1), 'post-copy');
  assert.deepEqual([receipt.postcopy, receipt.verified], [true, null]);
}

test('a VM that does not converge migrates by post-copy if allowed, keeps counting, and can migrate again', () =>
  withGuest(async (hosts) => {
    const { a, b, watch } = hosts;
    const phases = new Set<string>();
    judge(await a.migrate(GUEST, HURRIED, ({ phase }) => phases.add(phase)));
    assert.ok(phases.has('postcopy'), [...phases].join());
    await countsOn(hosts);
    const back = await b.migrate(GUEST, { to: 'a', maxDowntimeCeilingMs: 20_000 }, () => {});
    assert.deepEqual([back.postcopy, back.verified], [false, true]);
    assert.equal(watch.fault, null);
  }));

test('allowing post-copy does not turn compression off', () =>
  withHosts(async (hosts) => {
    const file = join(filesDirectory, 'text');
    writeFileSync(file, Buffer.alloc(16 * MIB, 'some text'));
    await start(hosts, [
      ...SMALL_GUEST,
      '-device',
      `loader,file=${file},addr=0x1000000,force-raw=on`,
    ]);
    const options = { to: 'b', allowPostcopy: true, maxDowntimeMs: 30_000 };
    const receipt = await hosts.a.migrate(GUEST, options, () => {});
    assert.deepEqual([receipt.memory, receipt.differentPages], ['stream', 0]);
    assert.ok(
      receipt.compressedPages >= 4096 && receipt.wireBytes < 4 * MIB,
      JSON.stringify(receipt),
    );
  }, 'internet'));

test('an emulated VM with a second memory backend stays on its source rather than lose writes in post-copy', () =>
  withGuest(
    async ({ a }) => {
      await assert.rejects(
        a.migrate(GUEST, HURRIED, () => {}),
        /misses writes.*would need post-copy/,
      );
      await until(async () => (await states(a)).join() === 'running');
    },
    ['-object', 'memory-backend-ram,id=more,size=16M'],
  ));

test('a post-copy migration completes without losing a page after its link is cut', () =>
  withGuest(async (hosts) => {
    // Trigger the cut from a step of the destination, because a timer might fire after the
    // migration ends.
    const hasFailed = hosts.fail(
      { step: 'after send resumed', action: 'cutLink', delayMs: 0 },
      'b',
    );
    judge(await hosts.a.migrate(GUEST, HURRIED, () => {}));
    assert.ok(hasFailed());
    await countsOn(hosts);
  }));

test('a source agent killed in post-copy keeps its copy paused after a restart, and reports the missing memory', () =>
  withGuest(async (hosts) => {
    const { a, b, cluster } = hosts;
    // Trigger the kill from a step of the destination, because a timer might fire before the guest
    // runs there.
    const pid = cluster.pid('a');
    const hasFailed = hosts.fail({ step: 'after resume', action: 'kill', delayMs: 0, pid }, 'b');
    await assert.rejects(a.migrate(GUEST, HURRIED, () => {}));
    assert.ok(hasFailed());
    await cluster.restart('a');
    const operator = cluster.clients.get('a');
    await until(async () => {
      const [migration] = (await operator?.migrations()) ?? [];
      return /without all of its memory/.test(migration?.reason ?? '');
    });
    // The phase outcomeUnknown lasts only until the destination answers, so polling could miss it.
    await until(async () => ['paused', 'fenced'].includes((await states(a)).join()));
    assert.deepEqual(await states(b), ['running'], 'as far as its QEMU knows');
  }));
