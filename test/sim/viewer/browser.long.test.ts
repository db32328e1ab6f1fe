/** Tests the viewer in a browser. The page and a screenshot are left in build/page. */
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { loadScenario, timelineHtml } from '../../../sim/tools.ts';
import { Browser, hasBrowser } from '../../util/browser.ts';
import { timelineOf } from './runs.ts';

const DIRECTORY = new URL('../../../../build/page/', import.meta.url);
const MARKUP = '</script><img src=x>';
const skip = hasBrowser() ? false : 'no chromium here: apt-get install -y chromium';

test('the trace viewer opens at the violation, filters events, and shows what an event changed', {
  skip,
}, async (t) => {
  const checkers = [{ name: 'planted', audit: () => ({ message: MARKUP }) }];
  const timeline = timelineOf({ ...(await loadScenario('raft')), checkers }, 1);
  const page = new URL('replay.html', DIRECTORY);
  mkdirSync(DIRECTORY, { recursive: true });
  writeFileSync(page, timelineHtml(timeline));
  const browser = await Browser.open();
  t.after(() => browser.close());
  await browser.go(page.href);
  assert.ok((await browser.textWith('planted violated')).includes(MARKUP));
  const count = async (selector: string): Promise<number> =>
    Number(await browser.evaluate(`document.querySelectorAll('${selector}').length`));
  assert.equal(await count('li[aria-current=true]:last-child'), 1);
  assert.ok(timeline.rows.length > 500 && (await count('li')) < 50);
  writeFileSync(new URL('replay.png', DIRECTORY), await browser.screenshot());

  await browser.evaluate(`filter.text.value = 'role,leader'; filter.changes.click();
    document.querySelector('li:last-child').click()`);
  await browser.textWith('role\tcandidate\tleader');
});
