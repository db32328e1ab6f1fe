/**
 * Tests the web UI in a browser, against a fake node whose figures the test sets. A screenshot of each view is left in build/page for inspection.
 */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { actorsByNode, type NodeActors } from '../../../src/actors/assembly/node-actors.ts';
import { type MetricsServer, startMetricsServer } from '../../../src/agent/metrics-server.ts';
import { WebUiAccess } from '../../../src/agent/web-ui/access.ts';
import type { MigrationStatus } from '../../../src/api.ts';
import type { ClusterEvent, EventQuery } from '../../../src/ports/events.ts';
import { Browser, hasBrowser } from '../../util/browser.ts';
import { FakeNode } from '../fake-node.ts';
import { CONSENSUS, RECEIPT, STATUS } from '../samples.ts';

const SCREENSHOTS = fileURLToPath(new URL('../../../../build/page/', import.meta.url));
const MIB = 2 ** 20;
/** If this name were not escaped, a browser would parse it as an image that runs a script. */
const HOSTILE = 'db<img src=x onerror="document.title=`taken`">';

const running: MigrationStatus = {
  ...STATUS,
  phase: 'precopy',
  round: 2,
  totalBytes: 4096 * MIB,
  remainingBytes: 900 * MIB,
  goodputBytesPerSec: 380 * MIB,
  dirtyBytesPerSec: 60 * MIB,
  reason: 'sending what changed',
};

const RECORD = {
  processors: 16,
  load: 2.5,
  memoryBytes: 65_536 * MIB,
  roomBytes: 20_480 * MIB,
  versions: { dwcp: '1.2.3' },
  labels: { rack: 'r7' },
  guests: 1,
  guestBytes: 1024 * MIB,
  ageMs: 0,
};

const skip = hasBrowser() ? false : 'no chromium here: apt-get install -y chromium';
const node = new FakeNode();
const access = new WebUiAccess();
let server: MetricsServer;
let browser: Browser;
let address: string;
before(async () => {
  if (skip) return;
  node.migrationList = [
    { ...running, migrationId: 'm1', guest: 'web-1' },
    { ...running, migrationId: 'm2', guest: HOSTILE, dirtyBytesPerSec: 410 * MIB },
    { ...running, migrationId: 'm3', guest: 'cache', phase: 'completed', receipt: RECEIPT },
  ];
  const others = Array.from({ length: 8 }, (_, index) => index + 2);
  node.ownerList = [
    ...node.ownerList,
    ...others.map((at) => ({
      vm: `vm${at}`,
      owner: 'abc'.charAt(at % 3),
      epoch: at,
      movingTo: null,
    })),
  ];
  const [peer] = node.peerList;
  if (peer !== undefined) node.peerList.push({ ...peer, id: 'c', problem: null });
  const members = node.groupMembers();
  node.groupMembers = () =>
    members.map((each) => ({ ...each, record: { ...RECORD, isStale: each.health === 'dead' } }));
  node.groupView = { ...node.groupView, consensus: CONSENSUS };
  server = await startMetricsServer(
    node,
    { host: '127.0.0.1', port: 0 },
    { access, actions: ['move', 'cancel', 'evacuate'] },
  );
  address = `http://127.0.0.1:${server.port}`;
  browser = await Browser.open();
  mkdirSync(SCREENSHOTS, { recursive: true });
});
after(async () => {
  await browser?.close();
  await server?.close();
});

async function openView(view: string, wanted: string): Promise<string> {
  await browser.go(`${address}/${view}`);
  const text = await browser.textWith(wanted);
  writeFileSync(join(SCREENSHOTS, `${view.replace(/\?.*/, '')}.png`), await browser.screenshot());
  return text;
}

test('without a login link, the web UI shows no data and explains how to get a link', {
  skip,
}, async () => {
  await browser.go(address);
  assert.doesNotMatch(await browser.textWith('Run "dwcp ui"'), /web-1/);
});

test('a login link opens the web UI and its token is removed from the URL, and HTML in VM names is escaped', {
  skip,
}, async () => {
  await browser.go('about:blank');
  await browser.go(`${address}/moves#t=${access.createLoginSecret('ann')}`);
  const text = await browser.textWith('web-1');
  assert.match(text, /Ends in \d+ to \d+ s\./);
  assert.match(text, /Does not converge/);
  assert.ok(text.includes(HOSTILE));
  assert.equal(
    await browser.evaluate('location.hash + document.querySelectorAll("main img").length'),
    '0',
  );
  assert.equal(await browser.evaluate('document.title'), 'a Migrations');
});

test('a migration that cannot converge has no progress bar, although little memory is left', {
  skip,
}, async () => {
  const stuck = { remainingBytes: 120 * MIB, dirtyBytesPerSec: running.goodputBytesPerSec };
  node.migrationList = [
    ...node.migrationList,
    { ...running, ...stuck, migrationId: 'm5', guest: 'stuck' },
  ];
  await browser.rowWith('Running migrations', /^stuck.*Does not converge/);
  const withBars = `[...document.querySelectorAll('tr:has(progress)')].map((row) => row.cells[0].innerText)`;
  assert.deepEqual(await browser.evaluate(withBars), ['web-1']);
});

test('a new migration appears in the web UI without a reload', { skip }, async () => {
  await browser.evaluate('window.isSame = true');
  node.migrationList = [
    { ...running, migrationId: 'm4', guest: 'newcomer' },
    ...node.migrationList,
  ];
  await browser.textWith('newcomer');
  assert.equal(await browser.evaluate('window.isSame'), true);
});

test("every view has its own URL and shows the agent's data", { skip }, async () => {
  await openView('moves', 'web-1');
  assert.match(await openView('vms', 'vm9'), /migrating to b/);
  const hosts = await openView('hosts', 'no bulk stream');
  assert.match(hosts, /^d\tunreachable\t.*rack=r7\na\tup\tvoter\t20.0 GiB free of 64.0 GiB/m);
  assert.match(hosts, /^c\tconnected/m);
  assert.match(await openView('group', 'the certificate ends'), /a, b, c.*Convicted\nc: /s);
  assert.match(await openView('plans', 'vm3 stays'), /Plan to evacuate d.*failed full.*vm3 stays/s);
  await openView('flags', 'encoding-v3: on here');
  await openView('why?vm=vm1', 'Verdict');
  await openView('history', 'Concurrent migrations');
  const curves = 'document.querySelectorAll("canvas").length';
  assert.equal(await browser.evaluate(curves), 2);
});

test('the first view is an overview, and every view shows a lost quorum', { skip }, async () => {
  await browser.go(address);
  assert.match(await browser.textWith('Needs attention'), /Quorum\s+yes.*d is unreachable/s);
  const healthy = node.groupView;
  node.groupView = { ...healthy, leader: null };
  for (const view of [
    'overview',
    'moves',
    'vms',
    'hosts',
    'group',
    'plans',
    'flags',
    'history',
    'why',
  ]) {
    await browser.go(`${address}/${view}`);
    await browser.textWith('No quorum: unprotected VMs keep running');
  }
  node.groupView = healthy;
});

test('the list of VMs has the unmanaged domains, and offers to migrate a stopped VM', {
  skip,
}, async (t) => {
  const domain = {
    name: 'fresh',
    uuid: 'u',
    host: 'd',
    state: 'running',
    isLeftover: false,
  } as const;
  t.mock.method(node.domains, 'unmanaged', () => [{ ...domain, reason: 'it was never adopted' }]);
  t.mock.method(node.domains, 'summaries', async () => [
    { vm: 'archive', memoryBytes: MIB, lastHost: 'd' },
  ]);
  await openView('vms', 'archive');
  await browser.rowWith('Unmanaged domains', /^fresh\trunning\td\tit was never adopted$/);
  await browser.rowWith('VMs', /^archive\tstopped\tlast on d\t/);
  await browser.press('Migrate…', 'archive');
  await browser.press('Migrate to a');
  await browser.textWith('Finished');
  assert.deepEqual(node.calls.at(-1), ['migrate', 'archive', { to: 'a' }]);
});

test('a long history shows its newest events, and says how many it leaves out', {
  skip,
}, async (t) => {
  const migration = (id: number): ClusterEvent => ({
    id,
    kind: 'migration',
    result: 'done',
    vm: `vm${id}`,
    from: 'a',
    host: 'b',
    epoch: 1,
    by: 'ann',
    via: 'plan',
    reason: 'drain of a',
    planId: 'p1',
    detail: null,
    migrationId: `m${id}`,
    beganAtMs: 1.8e12 - 7300,
    atMs: 1.8e12,
    memoryBytes: MIB,
  });
  const all = Array.from({ length: 600 }, (_, id) => migration(id));
  const list = ({ vm }: EventQuery) => all.filter((event) => event.vm === (vm ?? event.vm));
  const events = { isKept: true, lastId: 599, list };
  actorsByNode.set(node, { events } as unknown as NodeActors);
  t.after(() => actorsByNode.delete(node));
  await openView('events', 'For 100 older ones');
  const [newest] = await browser.rows('Events');
  assert.match(
    `${newest}`,
    /^2027-01-1\d [\d:]{8},migrated a -> b,vm599,ann \(plan p1\),drain of a,done$/,
  );
  await openView('moves?filter=vm599', 'The filter hides 499 of 500');
  all.push({ ...migration(600), vm: 'vm599', result: 'failed' });
  events.lastId = 600;
  await browser.rowWith('Finished migrations', /\tvm599\ta → b\tfailed\t7\.3 s\t/);
});

test('a filter in the URL limits the rows shown', { skip }, async () => {
  await browser.go(`${address}/vms?filter=vm9`);
  await browser.textWith('The filter hides 8 of 9');
});

test("a button sends its action to the agent, and the web UI shows the agent's error", {
  skip,
}, async () => {
  await openView('moves', 'newcomer');
  await browser.press('Cancel', 'newcomer');
  await browser.textWith('ERR_DWCP_MIGRATION_UNKNOWN: no migration m4');
});

test('a long table shows its last rows on request', { skip }, async () => {
  const owned = { owner: 'a', epoch: 1, movingTo: null };
  node.ownerList = Array.from({ length: 250 }, (_, at) => ({ vm: `vm${at}`, ...owned }));
  await browser.go(`${address}/vms`);
  // Rows are sorted by name, so vm99 is the last.
  assert.doesNotMatch(await browser.textWith('Show all 250 rows'), /vm99/);
  await browser.press('Show all 250 rows');
  await browser.textWith('vm99');
});

test("eight tabs work within the browser's six-connection limit, and each is up to date when shown", {
  skip,
}, async () => {
  const tabs: string[] = [];
  while (tabs.length < 8) {
    const tab = await browser.openTab(`${address}/vms`);
    tabs.push(tab);
    browser.use(tab);
    await browser.textWith('Overview');
    assert.equal(await browser.evaluate('document.hidden'), true);
  }
  for (const [at, tab] of [...tabs, ...tabs].entries()) {
    node.ownerList = [{ vm: `news-${at}.`, owner: 'a', epoch: 1, movingTo: null }];
    await browser.show(tab);
    await browser.textWith(`news-${at}.`);
  }
});
