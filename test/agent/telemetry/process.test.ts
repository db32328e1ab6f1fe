import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { Registry } from 'prom-client';
import { addProcessSeries } from '../../../src/agent/telemetry/process.ts';
import { until } from '../../util/until.ts';

test('the event loop lag metric shows a stall, and does not include the sampling interval', async (t) => {
  const registry = new Registry();
  t.after(addProcessSeries(registry));
  const scrape = async (figure: string): Promise<number> => {
    const series = new RegExp(`^nodejs_eventloop_lag_${figure}_seconds (.+)$`, 'm');
    return Number(series.exec(await registry.metrics())?.[1]);
  };
  assert.equal(await scrape('max'), 0);
  // The first sample only starts the count, and the last one ends the stall.
  await delay(250);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250);
  await delay(150);
  assert.ok((await scrape('max')) >= 0.14);
  await until(async () => {
    await delay(350);
    return (await scrape('max')) < 0.09;
  }, 'an idle loop has little lag');
});
