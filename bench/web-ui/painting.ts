/**
 * Times the web UI in a browser: how long a view, an event and a previously hidden tab take to be
 * painted.
 */
import { setTimeout as delay } from 'node:timers/promises';
import type { BenchResult, BenchRunOptions } from '../document.ts';
import { measureCase } from '../harness.ts';
import { atMost } from '../statistics.ts';
import type { Browser } from './browser.ts';
import { FAKE_FLEET_SIZE } from './crowd.ts';
import type { Testbed } from './testbed.ts';

const TABS = 8;
const HAS_CROWD = `document.querySelector('tbody')?.rows.length >= ${FAKE_FLEET_SIZE.hosts}`;
const FIRST_EPOCH = `document.querySelector('td.number')?.textContent`;

export async function paintingCases(
  browser: Browser,
  testbed: Testbed,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const link = await testbed.link();
  await browser.go(link.href);
  await browser.textWith('VMs running');
  const measure = (name: string, limitMs: number, run: () => Promise<number>) =>
    measureCase({
      case: `${name}, ${FAKE_FLEET_SIZE.hosts} made-up hosts with ${FAKE_FLEET_SIZE.vms} VMs`,
      unit: 'ms',
      higherIsBetter: false,
      ours: { name: 'page', run },
      peers: [],
      floor: null,
      repetitions: quick ? 3 : 16,
      warmups: 0,
      targets: ({ max }) => [atMost('slowest run', limitMs, max)],
      onProgress,
    });
  const timed = async (cause: () => unknown, condition: string): Promise<number> => {
    const startedMs = performance.now();
    await cause();
    await browser.painted(condition);
    return performance.now() - startedMs;
  };
  const load = async (view: string): Promise<number> => {
    await browser.go('about:blank');
    await browser.clearCache();
    return timed(() => browser.go(`${link.origin}/${view}`), HAS_CROWD);
  };
  let epoch = 1;
  const event = async (): Promise<number> => {
    epoch += 1;
    // The pause spreads the events evenly over the event stream's update interval.
    await delay((epoch * 97) % 250);
    return timed(testbed.bumpEpochs, `${FIRST_EPOCH} === '${epoch}'`);
  };
  const results = [
    await measure('first paint of the hosts', 1000, () => load('hosts')),
    await measure('first paint of the VMs', 1000, () => load('vms')),
    await measure('a change of every VM until painted', 500, event),
  ];
  const tabs: string[] = [];
  while (tabs.length < TABS) tabs.push(await browser.openTab(`${link.origin}/vms`));
  for (const tab of tabs) {
    browser.use(tab);
    await browser.textWith('VMs');
  }
  const nextTab = (): Promise<number> => {
    epoch += 1;
    testbed.bumpEpochs();
    return timed(() => browser.show(tabs[epoch % TABS] ?? ''), `${FIRST_EPOCH} === '${epoch}'`);
  };
  return [...results, await measure(`one of ${TABS} tabs, shown until fresh`, 2000, nextTab)];
}
