/** Benchmarks the web UI and the replay viewer at scale. All fake data comes from `crowd.ts`. */

import { withCleanUp } from '../../src/lab/interruption.ts';
import { DwcpError } from '../../src/util/errors.ts';
import type { Bench } from '../document.ts';
import { benchDocument } from '../harness.ts';
import { Browser, hasBrowser } from './browser.ts';
import { paintingCases } from './painting.ts';
import { scrollingCase } from './scrolling.ts';
import { delayCase, memoryCase } from './stalled-readers.ts';
import { withTestbed } from './testbed.ts';

export const pageBench: Bench = {
  name: 'page',
  describe: 'the web page with 1,000 made-up VMs, readers that never read, the replay viewer',
  run: async (options) => {
    if (!hasBrowser()) {
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', 'this benchmark needs Chromium', {
        hint: 'Run: apt-get install -y chromium',
      });
    }
    const times = await withTestbed(async (testbed) => [
      ...(await withBrowser((browser) => paintingCases(browser, testbed, options))),
      await delayCase(testbed, options),
    ]);
    const memory = await memoryCase(options);
    const scrolling = await withBrowser((browser) => scrollingCase(browser, options));
    return benchDocument('page', [...times, memory, scrolling]);
  },
};

async function withBrowser<T>(work: (browser: Browser) => Promise<T>): Promise<T> {
  const browser = await Browser.open();
  return withCleanUp(
    () => browser.close(),
    () => work(browser),
  );
}
