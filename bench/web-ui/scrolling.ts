/** Times scrolling in the replay viewer, on a simulated Raft run. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import {
  configure,
  loadScenario,
  recordReplay,
  recordTimeline,
  timelineHtml,
} from '../../sim/tools.ts';
import { withCleanUp } from '../../src/lab/interruption.ts';
import { assert } from '../../src/util/assert.ts';
import type { BenchResult, BenchRunOptions } from '../document.ts';
import { sideResult } from '../harness.ts';
import { atMost, quantile } from '../statistics.ts';
import type { Browser } from './browser.ts';

const EVENTS = 100_000;
const FRAMES = 200;
/** Two frames at 60 Hz. */
const SMOOTH_MS = 34;

/**
 * Scrolls to new rows on every frame. A frame that repeats the previous frame's rows does not count
 * as drawn.
 */
const SCROLL = `(async () => {
  const [scroller, list] = ['scroller', 'list'].map((id) => document.getElementById(id));
  const frames = [];
  const drawn = new Set();
  for (let frame = 0; frame < ${FRAMES}; frame += 1) {
    const startedMs = performance.now();
    scroller.scrollTop = (scroller.scrollHeight * frame) / ${FRAMES};
    await new Promise(requestAnimationFrame);
    frames.push(performance.now() - startedMs);
    drawn.add(list.textContent);
  }
  return { frames, drawn: drawn.size };
})()`;

export async function scrollingCase(
  browser: Browser,
  { onProgress }: BenchRunOptions,
): Promise<BenchResult> {
  onProgress(`viewer: simulating ${EVENTS} events`);
  const html = await viewerHtml();
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-viewer-'));
  const remove = () => rmSync(directory, { recursive: true });
  await withCleanUp(remove, async () => {
    const file = join(directory, 'replay.html');
    writeFileSync(file, html);
    await browser.go(pathToFileURL(file).href);
    await browser.painted(`document.querySelector('li')`);
  });
  const { frames, drawn } = (await browser.evaluate(SCROLL)) as { frames: number[]; drawn: number };
  assert(drawn === FRAMES, `${drawn} of ${FRAMES} frames show new rows`);
  return {
    ...sideResult(`a frame of the viewer that scrolls ${EVENTS} events`, 'ms', false, frames),
    targets: [atMost('95th percentile', SMOOTH_MS, quantile(frames, 0.95))],
  };
}

async function viewerHtml(): Promise<string> {
  const scenario = await loadScenario('raft');
  const size = { hosts: 5, timing: { chaosUs: 300_000_000 }, workload: { operations: 3000 } };
  const run = { seed: 1, configuration: configure(scenario, { seed: 1, ...size }) };
  const replay = recordReplay(scenario, run, { scenario: scenario.name, commit: '' });
  const timeline = recordTimeline(scenario, replay, {
    command: 'npx dwcp bench page',
    eventsMax: EVENTS,
  });
  assert(timeline.events >= EVENTS, `the run has only ${timeline.events} events`);
  return timelineHtml(timeline);
}
