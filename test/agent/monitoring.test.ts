/** Alerts and dashboards as files. `metrics-migration.test.ts` compares their series with a real agent's. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

const checkout = fileURLToPath(new URL('../../../', import.meta.url));
const monitoring = join(checkout, 'monitoring');

function run(...args: readonly string[]): string {
  const { status, stdout, stderr } = spawnSync(process.execPath, args, {
    cwd: checkout,
    encoding: 'utf8',
  });
  assert.equal(status, 0, stdout + stderr);
  return stdout + stderr;
}

test('each alert fires after its configured duration, not earlier, and not in a healthy cluster', () => {
  assert.match(
    run('scripts/promtool.mjs', 'test', 'rules', 'monitoring/alerts-test.yml'),
    /SUCCESS/,
  );
  const names = (file: string, pattern: RegExp) =>
    new Set(
      [...readFileSync(join(monitoring, file), 'utf8').matchAll(pattern)].map(([, name]) => name),
    );
  const alerts = names('alerts.yml', /alert: (\w+)/g);
  assert.ok(alerts.size >= 10);
  assert.deepEqual(names('alerts-test.yml', /alertname: (\w+)/g), alerts, 'each has a test');
});

test('the committed dashboards match the output of their generator', () => {
  run('scripts/dashboards.mjs', '--check');
});
