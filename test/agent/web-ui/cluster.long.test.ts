/**
 * Uses the web UI of three real agents in a browser, as an administrator does. The tests share the
 * cluster, which is reset before each. Screenshots in three widths are left in build/page.
 */

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { after, before, beforeEach, describe, test } from 'node:test';
import type { MigrateOptions } from '../../../src/api.ts';
import type { DemoCluster } from '../../../src/lab/cluster.ts';
import { parseBytes } from '../../../src/util/units.ts';
import { Browser, hasBrowser } from '../../util/browser.ts';
import { clientOf, hasEnded, ready, settled, startCluster } from '../../util/cluster.ts';
import { until, untilEqual } from '../../util/until.ts';

const SCREENSHOTS = new URL('../../../../build/page/', import.meta.url);
const MIB = 2 ** 20;
/** At this rate a migration lasts until the test ends it. */
const CRAWL_BYTES_PER_SEC = 64 * 1024;
const VMS = ['web', 'db', 'mail'];
const RUNNING = 'Running migrations';
const FINISHED = 'Finished migrations';

let cluster: DemoCluster;
let browser: Browser;

async function linkOf(host: string): Promise<string> {
  return (await clientOf(cluster, host).call('openPage', {})).url;
}

async function logIn(host: string): Promise<void> {
  await browser.go('about:blank');
  await browser.go(await linkOf(host));
  await browser.textWith('Quorum');
}

/** Follows a link within the page, which costs far less than loading it. */
async function open(path: string): Promise<void> {
  await browser.evaluate(
    `history.pushState(null, '', '${path}'); dispatchEvent(new Event('popstate'))`,
  );
}

/** Its outcome is read in the browser. */
function beginMigration(vm: string, options: MigrateOptions): void {
  clientOf(cluster, 'a')
    .migrate(vm, options, () => {})
    .catch(() => {});
}

/** Begins a migration that does not end by itself, and waits for it in the view of migrations. */
async function crawl(vm: string, to: string): Promise<void> {
  beginMigration(vm, { to, maxBandwidth: CRAWL_BYTES_PER_SEC });
  await open('/moves');
  await browser.rowWith(RUNNING, new RegExp(`^${vm}\ta → ${to}\tprecopy.*Cancel`, 's'));
}

async function migrateWebThereAndBack(): Promise<void> {
  for (const [from, to] of ['ab', 'ba']) {
    await open('/vms');
    await browser.rowWith('VMs', new RegExp(`^web\trunning\t${from}`));
    await browser.press('Migrate…', 'web');
    await browser.press(`Migrate to ${to}`);
    await browser.textWith('Running');
    await open('/vms');
    await browser.rowWith('VMs', new RegExp(`^web\trunning\t${to}`));
    await settled(cluster);
  }
}

async function cancelMigrations(source: string, vm?: string): Promise<void> {
  const client = clientOf(cluster, source);
  for (const each of await client.migrations())
    if (!hasEnded(each) && each.guest === (vm ?? each.guest)) await client.cancel(each.migrationId);
}

async function limitLinksOfA(bytesPerSec: number): Promise<void> {
  for (const peer of ['b', 'c']) await clientOf(cluster, 'a').setMaxBandwidth(peer, bytesPerSec);
}

async function firstColumn(table: string): Promise<unknown[]> {
  return (await browser.rows(table)).map(([first]) => first);
}

function median(values: readonly number[]): number {
  return values.toSorted((one, other) => one - other)[values.length >> 1] ?? Number.NaN;
}

/** Undoes what a test has left, also one that failed halfway: all VMs run on a, whose page is open. */
async function reset(): Promise<void> {
  await ready(cluster);
  await until(async () => {
    for (const host of cluster.clients.keys()) await cancelMigrations(host);
    return (await clientOf(cluster, 'a').plans()).every(({ state }) => state === 'ended');
  });
  await limitLinksOfA(0);
  await settled(cluster);
  for (const { vm, owner } of (await clientOf(cluster, 'a').status()).owners) {
    const client = clientOf(cluster, owner);
    if (!VMS.includes(vm)) await client.call('stopVm', { vm, force: true });
    else if (owner !== 'a') await client.migrate(vm, { to: 'a' }, () => {});
  }
  await settled(cluster);
  await browser.setOffline(false);
  await logIn('a');
}

describe('the web UI', {
  skip: !hasBrowser() && 'no chromium here: apt-get install -y chromium',
}, () => {
  before(async () => {
    [cluster, browser] = await Promise.all([
      startCluster({
        settings: { group: { electionMs: 1000 }, migrations: { concurrent: 2 } },
        settingsOf: (_, host) =>
          host === 'c' ? {} : { page: { actions: ['move', 'cancel', 'evacuate'] } },
      }),
      Browser.open(),
    ]);
    const guest = { memoryBytes: 32 * MIB, dirtyBytesPerSec: MIB / 2 };
    for (const vm of VMS) await clientOf(cluster, 'a').startGuest('memory', vm, guest);
    mkdirSync(SCREENSHOTS, { recursive: true });
  });
  beforeEach(reset);
  after(async () => {
    await browser?.close();
    await cluster?.stop();
  });

  test('a new link logs in the tab that shows an expired one, and a used link keeps the login', async () => {
    // The browser has not logged in on b yet.
    const link = await linkOf('b');
    await browser.go(link.replace(/#.*/, '#t=expired'));
    await browser.textWith('already used or has expired');
    await browser.go(link);
    await browser.textWith('all are up');
    await browser.go('about:blank');
    await browser.go(link);
    await browser.textWith('all are up');
  });

  test("the list of VMs migrates any host's VM", migrateWebThereAndBack);

  test('a read-only web UI says that it is, and offers no action', async () => {
    await logIn('c');
    await browser.textWith('read-only');
    assert.equal(await browser.evaluate('document.querySelector("button")'), null);
    await open('/why?vm=web');
    await browser.textWith('add "move" to page.actions on c');
  });

  test("every host's overview shows the progress of the running migration, and not an earlier result", async () => {
    beginMigration('web', { to: 'b', maxBandwidth: CRAWL_BYTES_PER_SEC });
    for (const host of ['c', 'b', 'a']) {
      await logIn(host);
      const row = await browser.rowWith(RUNNING, /^web\ta → b\tprecopy\t.*\/s\t\d\d\.\d MiB\t/s);
      assert.doesNotMatch(row.join(), /Migrated|Arrived|ancelled/);
      assert.equal((await browser.rows(RUNNING)).length, 1);
      const bar = 'document.querySelector("[aria-label=\'memory copied\']").value';
      assert.ok(Number(await browser.evaluate(bar)) < 0.9);
    }
    assert.equal((await clientOf(cluster, 'b').migrations()).at(-1)?.remainingBytes, 32 * MIB);
  });

  test('a migrating VM counts on one host, and each host has its address', async () => {
    await crawl('web', 'b');
    await open('/hosts');
    const rows = await browser.rows('Hosts');
    assert.deepEqual(
      rows.map((row) => row[4]),
      ['3', '0', '0'],
    );
    for (const row of rows) assert.match(row[6] ?? '', /^127\.0\.0\.1:\d+$/);
  });

  test('every view fits a phone, a tablet and a laptop', async () => {
    await crawl('web', 'b');
    await crawl('db', 'c');
    for (const view of [
      'overview',
      'vms',
      'moves',
      'events',
      'hosts',
      'group',
      'plans',
      'history',
    ]) {
      await open(`/${view}`);
      for (const width of [390, 768, 1050, 1280]) {
        await browser.resize(width);
        assert.equal(await browser.evaluate('document.documentElement.scrollWidth'), width, view);
        writeFileSync(new URL(`${view}-${width}.png`, SCREENSHOTS), await browser.screenshot());
      }
    }
  });

  test("the focus does not pass to another migration's button", async () => {
    await crawl('web', 'b');
    await crawl('db', 'c');
    await untilEqual(() => firstColumn(RUNNING), ['db', 'web'], 'two migrations');
    await browser.evaluate('document.querySelector("td button").focus()');
    assert.equal(await browser.evaluate('document.activeElement.innerText'), 'Cancel');
    await cancelMigrations('a', 'db');
    await untilEqual(() => firstColumn(RUNNING), ['web'], 'one migration');
    assert.equal(await browser.evaluate('document.activeElement.tagName'), 'BODY');
  });

  test('a cancel is no fault to fix', async () => {
    await crawl('web', 'b');
    await browser.press('Cancel', 'web');
    await browser.textWith('No migration is running');
    await settled(cluster);
    const { error } = (await clientOf(cluster, 'b').migrations()).at(-1) ?? {};
    assert.doesNotMatch(error?.hint ?? assert.fail('no hint'), /fix/i);
    const row = await browser.rowWith(FINISHED, /\tweb\ta → b\tcancelled\t/);
    assert.doesNotMatch(row.join(), /fix|fail/i);
  });

  test('every host lists finished migrations newest first, with their time and duration', async () => {
    await migrateWebThereAndBack();
    await crawl('db', 'c');
    await cancelMigrations('a');
    await settled(cluster);
    await crawl('web', 'b');
    await cancelMigrations('a');
    const expected = [
      'web,a → b,cancelled',
      'db,a → c,cancelled',
      'web,b → a,done',
      'web,a → b,done',
    ];
    const listed = async (count = expected.length) =>
      (await browser.rows(FINISHED)).slice(0, count).map((row) => row.slice(1, 4).join());
    await untilEqual(listed, expected, 'the list that grew while it was open');
    await logIn('c');
    await open('/moves');
    await untilEqual(listed, expected, 'the list of a host that took no part');
    for (const [time = '', , , , duration = ''] of await browser.rows(FINISHED)) {
      assert.ok(Math.abs(Date.now() - Date.parse(time)) < 3_600_000, time);
      assert.match(duration, /^[\d.]+ (ms|s|min)$/);
    }
    await open('/moves?filter=done');
    await untilEqual(() => listed(2), expected.slice(2), 'the filtered list');
    for (const row of await listed(Number.POSITIVE_INFINITY)) assert.match(row, /,done$/);
  });

  test('the history says who did what, narrows to one VM, and grows without a reload', async () => {
    await migrateWebThereAndBack();
    await open('/events');
    await browser.rowWith('Events', /\tmigrated b -> a\tweb\toperator \(web UI\)\t.*\tdone$/);
    await browser.evaluate(`{ const select = document.querySelector('select');
      select.value = 'mail'; select.dispatchEvent(new Event('change')) }`);
    const subjects = async () => [...new Set((await browser.rows('Events')).map((row) => row[2]))];
    await untilEqual(subjects, ['mail'], "one VM's events");
    const name = 'new & <b>odd';
    await open(`/events?${new URLSearchParams({ vm: name })}`);
    await browser.textWith('None yet');
    await clientOf(cluster, 'b').startGuest('memory', name, { memoryBytes: MIB });
    await untilEqual(subjects, [name], 'the first event of a new VM');
    await clientOf(cluster, 'b').call('stopVm', { vm: name, force: true });
    await browser.rowWith('Events', /\tstopped on b\t.*\toperator\t/);
  });

  test("a held migration shows the guest's true rate of writes, and another host cuts it over", async () => {
    await logIn('b');
    beginMigration('web', { to: 'c', hold: true });
    const shownByRound = new Map<number, number>();
    const writtenByRound = new Map<number, number>();
    await until(
      async () => {
        const [, , , , rate = ''] = await browser.rowWith(RUNNING, /^web\ta → c\tholding/);
        const round = (await clientOf(cluster, 'a').migrations()).at(-1)?.round ?? 0;
        // The first round alone is too short to measure, and this page learns of it a second late.
        if (round <= 3) return false;
        const guest = (await clientOf(cluster, 'a').guests()).find(({ name }) => name === 'web');
        shownByRound.set(round, parseBytes(rate));
        writtenByRound.set(round, guest?.workload?.dirtyBytesPerSec ?? assert.fail('no workload'));
        return shownByRound.size > 8;
      },
      'several rounds',
      { everyMs: 200 },
    );
    // On a busy machine the guest writes less than it was asked to, and an agent that is held up
    // counts some of one round's writes in the next.
    const [shown, written] = [[...shownByRound.values()], [...writtenByRound.values()]];
    const ratio = median(shown) / median(written);
    assert.ok(ratio > 0.5 && ratio < 1.75, `the page shows ${shown}, the guest wrote ${written}`);
    await browser.press('Cut over');
    await browser.rowWith('VMs', /^web\trunning\tc/);
  });

  test('the filter searches what the rows show', async () => {
    for (const [filter, vms] of [
      ['autostart', []],
      ['isDefined', []],
      ['manual', ['db', 'mail', 'web']],
      ['32.0 MiB WEB', ['web']],
    ] as const) {
      await open(`/vms?filter=${filter}`);
      assert.deepEqual(await firstColumn('VMs'), vms, filter);
    }
  });

  test('a plan that was stopped, one that failed and one that finished each say so', async () => {
    const runPlan = async (): Promise<void> => {
      await browser.press('Plan to evacuate a');
      await browser.press('Run this plan');
    };
    await limitLinksOfA(CRAWL_BYTES_PER_SEC);
    await open('/plans');
    await runPlan();
    await browser.textWith('migrating');
    await browser.press('Stop this plan');
    await browser.textWith('evacuate a stopping');
    await limitLinksOfA(0);
    assert.match(await browser.textWith('evacuate a stopped'), /\tnot migrated/);
    await settled(cluster);

    await limitLinksOfA(CRAWL_BYTES_PER_SEC);
    await runPlan();
    await browser.textWith('migrating');
    await until(async () => {
      await cancelMigrations('a');
      return (await clientOf(cluster, 'a').plans()).at(-1)?.state === 'ended';
    });
    await browser.textWith('evacuate a failed');
    await settled(cluster);

    await limitLinksOfA(0);
    await runPlan();
    await browser.textWith('evacuate a finished');
    writeFileSync(new URL('plans.png', SCREENSHOTS), await browser.screenshot());
  });

  test('the error of a cut network goes when the network is back', async () => {
    const alerts = () => browser.evaluate('document.querySelectorAll("[role=alert]").length');
    await open('/plans');
    await browser.textWith('Plan to evacuate a');
    await browser.setOffline(true);
    await untilEqual(alerts, 1, 'an error');
    await browser.setOffline(false);
    await untilEqual(alerts, 0, 'no error');
    await browser.textWith('Plan to evacuate a');
  });

  test('the page of a frozen agent claims nothing, and comes back with it', async () => {
    await open('/');
    process.kill(cluster.pid('a'), 'SIGSTOP');
    try {
      assert.doesNotMatch(await browser.textWith('No connection to the agent'), /Quorum|are up/);
    } finally {
      process.kill(cluster.pid('a'), 'SIGCONT');
    }
    await browser.textWith('all are up');
  });

  test('the page of a killed agent claims nothing, and the other hosts report it', async (t) => {
    await cluster.crash('a');
    t.after(() => cluster.restart('a'));
    assert.doesNotMatch(await browser.textWith('No connection to the agent'), /Quorum|are up/);
    writeFileSync(new URL('lost.png', SCREENSHOTS), await browser.screenshot());
    await logIn('b');
    await browser.rowWith('Hosts', /^a\tunreachable/);
    writeFileSync(new URL('degraded.png', SCREENSHOTS), await browser.screenshot());
    await open('/group');
    assert.doesNotMatch(await browser.textWith('a is unreachable'), /no warnings/);
  });

  test('no page threw, or violated its content security policy', async () => {
    const icon = `new Promise((done) => Object.assign(new Image(), { onload: () => done(true), onerror: () => done(false),
      src: document.querySelector('[rel=icon]').href }))`;
    assert.equal(await browser.evaluate(icon), true);
    assert.deepEqual(browser.errors, []);
  });
});
