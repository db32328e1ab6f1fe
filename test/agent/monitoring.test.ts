/** Alerts and dashboards: they fire when they should, and name only series that an agent has. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { startMetricsServer } from '../../src/agent/metrics-server.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { FakeNode, MODE_CHANGE, RECEIPT, STATUS } from './fake-node.ts';
import { scrape } from './scrape.ts';

const checkout = fileURLToPath(new URL('../../../', import.meta.url));
const monitoring = join(checkout, 'monitoring');
/** For who looks into one agent; nobody watches them all day. */
const NOT_SHOWN = [
  ...['dwcp_guest_operations', 'dwcp_link_encryption', 'dwcp_link_mode_pinned'],
  ...['dwcp_link_max_bandwidth_bytes_per_second', 'dwcp_link_changes_total'],
  ...[
    'dwcp_link_mode_changes_total',
    'dwcp_content_cache_pages',
    'dwcp_content_cache_evicted_pages_total',
  ],
];

function run(...words: readonly string[]): string {
  const { status, stdout, stderr } = spawnSync(process.execPath, words, {
    cwd: checkout,
    encoding: 'utf8',
  });
  assert.equal(status, 0, stdout + stderr);
  return stdout + stderr;
}

test('each alert fires after its time, not before, and not in a healthy group', () => {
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

test('the dashboards are what their table says', () => {
  run('scripts/dashboards.mjs', '--check');
});

test('alerts and dashboards name the series of an agent during a move, and leave none out unsaid', async () => {
  const node = new FakeNode();
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  try {
    node.events$.next({ type: 'fault', error: new DwcpError('ERR_DWCP_CORRUPT', 'x') });
    node.events$.next({ type: 'peerUp', peer: 'b', detail: '' });
    node.events$.next({ type: 'linkMode', peer: 'b', change: MODE_CHANGE });
    const completed = { ...STATUS, phase: 'completed', receipt: RECEIPT } as const;
    node.events$.next({ type: 'migration', status: completed });
    const { declared } = await scrape(server.port);
    const boards = readdirSync(join(monitoring, 'dashboards')).map((name) => `dashboards/${name}`);
    const text = ['alerts.yml', ...boards].map((name) =>
      readFileSync(join(monitoring, name), 'utf8'),
    );
    const named = new Set(
      (text.join('\n').match(/\bdwcp_\w+/g) ?? []).map((name) => name.replace(/_bucket$/, '')),
    );
    assert.deepEqual(
      [...named].filter((name) => !declared.has(name)),
      [],
      'no agent has these',
    );
    assert.deepEqual(
      [...declared]
        .filter((name) => !named.has(name) && !name.startsWith('dwcp_link_rdma_'))
        .filter((name) => !declared.has(`${name}_total`))
        .sort(),
      [...NOT_SHOWN].sort(),
      'nobody shows these',
    );
  } finally {
    await server.close();
  }
});
