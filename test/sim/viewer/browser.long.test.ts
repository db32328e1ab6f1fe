/** Tests the viewer in a browser. The page and a screenshot are left in build/page. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { after, before, test } from 'node:test';
import { loadScenario, timelineHtml } from '../../../sim/tools.ts';
import type { Timeline } from '../../../sim/viewer/timeline.ts';
import { Browser, hasBrowser } from '../../util/browser.ts';
import { timelineOf } from './runs.ts';

const DIRECTORY = new URL('../../../../build/page/', import.meta.url);
const MARKUP = '</script><img src=x>';
const skip = hasBrowser() ? false : 'no chromium here: apt-get install -y chromium';

let browser: Browser;
before(async () => {
  if (!skip) browser = await Browser.open();
});
after(() => browser?.close());

async function show(name: string, timeline: Timeline): Promise<string> {
  const page = new URL(`${name}.html`, DIRECTORY);
  mkdirSync(DIRECTORY, { recursive: true });
  writeFileSync(page, timelineHtml(timeline));
  await browser.go(page.href);
  return browser.textWith(`of ${timeline.rows.length} rows`);
}

test('the trace viewer opens at the violation, filters events, and shows what an event changed', {
  skip,
}, async () => {
  const checkers = [{ name: 'planted', audit: () => ({ message: MARKUP }) }];
  const timeline = timelineOf({ ...(await loadScenario('raft')), checkers }, 1);
  assert.ok((await show('replay', timeline)).includes(MARKUP));
  const count = async (selector: string): Promise<number> =>
    Number(await browser.evaluate(`document.querySelectorAll('${selector}').length`));
  assert.equal(await count('li[aria-current=true]:last-child'), 1);
  assert.ok(timeline.rows.length > 500 && (await count('li')) < 50);

  await browser.evaluate(`filter.text.value = 'role,leader'; filter.changes.click();
    document.querySelector('li:last-child').click()`);
  await browser.textWith('role\tcandidate\tleader');
});

test("the filter finds a host's faults, and a fault has one time", { skip }, async () => {
  const timeline = timelineOf(await loadScenario('raft'), 3);
  const faults = timeline.rows.filter(({ kind }) => kind === 'fault');
  assert.ok(faults.length > 0 && faults.every(({ text }) => !text.includes('atUs')));
  await show('faults', timeline);
  for (const host of timeline.lanes) {
    const expected = faults.filter(({ text }) => text.includes(host)).length;
    await browser.evaluate(`filter.kind.value = 'fault'; filter.host.value = '${host}';
      filter.dispatchEvent(new Event('input'))`);
    assert.match(
      `${await browser.evaluate('count.textContent')}`,
      new RegExp(`^${expected} of`),
      host,
    );
  }
  assert.ok(faults.some(({ changes, text }) => changes.length === 0 && /host-\d/.test(text)));
});

test("the viewer shows its events' text in a narrow window", { skip }, async () => {
  await show('narrow', timelineOf(await loadScenario('raft'), 1));
  for (const width of [390, 768, 1280]) {
    await browser.resize(width);
    const textWidth = 'document.querySelector("li:last-child > :last-child").offsetWidth';
    assert.ok(Number(await browser.evaluate(textWidth)) > 200, `${width} px`);
    writeFileSync(new URL(`replay-${width}.png`, DIRECTORY), await browser.screenshot());
  }
  assert.deepEqual(browser.errors, []);
});
