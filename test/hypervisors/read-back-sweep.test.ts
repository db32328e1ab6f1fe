/** The sweep that reads the destination's RAM again while QEMU's stream arrives. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RamReadBack } from '../../src/hypervisors/pages/read-back.ts';
import { createPageSet } from '../../src/native.ts';
import { succeeded } from '../../src/util/errors.ts';

const PAGES = 100;

test('the sweep yields to new pages, reads all RAM once after the last has arrived, and then rests', () => {
  const arrivals: number[] = [];
  const readPages: number[] = [];
  let nextTurn = (): void => {};
  const readBack = new RamReadBack({
    host: {
      createPageSet,
      after: (_delayMs, turn) => {
        nextTurn = turn;
      },
    },
    receiver: {
      takeWrittenChunks: (into) => {
        for (const page of arrivals.splice(0)) into.addRange(page, 1);
      },
    },
    pageCount: PAGES,
    pagesPerTurn: 16,
    removeIntactPages: (pages, done) => {
      readPages.push(...pages.firstPages(PAGES));
      done(succeeded(undefined));
    },
  });
  const pagesReadIn = (turns: number): number[] => {
    for (let turn = 0; turn < turns; turn += 1) nextTurn();
    return readPages.splice(0).sort((a, b) => a - b);
  };
  const allPages = Array.from({ length: PAGES }, (_, page) => page);

  const manyPages = allPages.slice(40, 60);
  arrivals.push(...manyPages);
  assert.deepEqual(pagesReadIn(1), [0, 1, 2, 3, ...manyPages]);
  assert.deepEqual(pagesReadIn(50), allPages.slice(4));
  assert.deepEqual(pagesReadIn(50), []);

  // A page that arrives in the middle of a sweep makes it go all the way round from there.
  arrivals.push(6);
  pagesReadIn(3);
  arrivals.push(...manyPages);
  assert.deepEqual([...new Set(pagesReadIn(50))], allPages);
  readBack.stop();
});
