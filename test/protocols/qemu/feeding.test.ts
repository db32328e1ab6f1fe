import assert from 'node:assert/strict';
import { test } from 'node:test';
import fc from 'fast-check';
import { SimPageSet } from '../../../sim/hypervisor/memory.ts';
import type { PageSet } from '../../../src/ports/memory.ts';
import { Feeding, type PagesToFeed } from '../../../src/protocols/vmm/feeding.ts';

const PAGES = 6;

function listed(set: PageSet | undefined): number[] {
  return (set as SimPageSet | undefined)?.sorted() ?? [];
}

/**
 * Models staging and a destination QEMU by the version of each page that they hold. Version 0 is a
 * zero page.
 */
class Model {
  readonly feeding = new Feeding(() => new SimPageSet(PAGES));
  readonly #landed: number[] = Array(PAGES).fill(0);
  #fed: (number | null)[] = Array(PAGES).fill(null);

  land(page: number, version: number): void {
    this.#landed[page] = version;
    const news = new SimPageSet(PAGES);
    news.add(page);
    this.feeding.landed(news);
  }

  /** The model QEMU consumes the given pages immediately. */
  take(given: PagesToFeed | null): { readonly pages: number[]; readonly zeros: number[] } {
    const [pages, zeros] = [listed(given?.pages), listed(given?.zeros)];
    for (const page of zeros) this.#fed[page] = 0;
    for (const page of pages) this.#fed[page] = this.#landed[page] as number;
    return { pages, zeros };
  }

  /** Replaces the destination QEMU. The new one receives only what is fed from now on. */
  lost(isTold: boolean): void {
    this.#fed = Array(PAGES).fill(null);
    if (isTold) this.feeding.lost();
    else this.feeding.replaced();
  }

  assertWhole(): void {
    assert.deepEqual(this.#fed, this.#landed);
    assert.equal(this.feeding.unfedPages(), 0);
  }
}

test('a page is fed once it stood still for a whole round, and not a second time', () => {
  const model = new Model();
  const { feeding } = model;
  model.land(2, 5);
  assert.deepEqual(model.take(feeding.roundEnded(false)).pages, [], 'it landed within this round');
  assert.deepEqual(model.take(feeding.roundEnded(false)).pages, [2]);
  assert.deepEqual(model.take(feeding.roundEnded(false)).pages, []);
  assert.deepEqual(model.take(feeding.ramEnded()).pages, []);
  model.assertWhole();
});

test('in the first round what landed is fed meanwhile, and what did not come yet is left alone', () => {
  const model = new Model();
  const { feeding } = model;
  model.land(2, 5);
  assert.deepEqual(model.take(feeding.looked(false)).pages, [], 'it may be sent once more');
  model.land(3, 6);
  const second = model.take(feeding.looked(false));
  assert.deepEqual(second, { pages: [2], zeros: [] }, 'what never came may still come');
  const third = model.take(feeding.roundEnded(false));
  assert.deepEqual(third, { pages: [3], zeros: [0, 1, 4, 5] });
  model.assertWhole();
});

test('a page that changes in every round waits for the end', () => {
  const model = new Model();
  for (let version = 2; version < 8; version += 1) {
    model.land(0, version);
    assert.deepEqual(model.take(model.feeding.roundEnded(false)).pages, []);
  }
  assert.deepEqual(model.take(model.feeding.ramEnded()).pages, [0]);
  model.assertWhole();
});

test('while QEMU takes what it was given, it is given nothing more, and nothing is forgotten', () => {
  const model = new Model();
  const { feeding } = model;
  model.land(2, 5);
  for (let round = 0; round < 3; round += 1) assert.equal(feeding.roundEnded(true), null);
  assert.equal(feeding.unfedPages(), PAGES, 'a zero page is as much work as another');
  assert.deepEqual(model.take(feeding.roundEnded(false)), { pages: [2], zeros: [0, 1, 3, 4, 5] });
  model.assertWhole();
});

test('whatever lands when, at the end QEMU has every page as it landed last, be it another QEMU', () => {
  const landing = fc.record({ page: fc.nat(PAGES - 1), version: fc.integer({ min: 0, max: 5 }) });
  const step = fc.oneof(
    { weight: 4, arbitrary: landing },
    fc.constantFrom('round', 'busy round', 'look', 'busy look', 'lost', 'replaced'),
  );
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const model = new Model();
      for (const one of steps) {
        if (typeof one === 'object') model.land(one.page, one.version);
        else if (one === 'lost' || one === 'replaced') model.lost(one === 'lost');
        else if (one.endsWith('round')) model.take(model.feeding.roundEnded(one !== 'round'));
        else model.take(model.feeding.looked(one !== 'look'));
      }
      model.take(model.feeding.ramEnded());
      model.assertWhole();
    }),
  );
});

test('while there is no QEMU nothing is given, and the next one gets everything', () => {
  const model = new Model();
  const { feeding } = model;
  model.land(2, 5);
  feeding.roundEnded(false);
  assert.deepEqual(model.take(feeding.roundEnded(false)).pages, [2]);
  model.lost(true);
  assert.equal(feeding.unfedPages(), PAGES, 'a zero page is as much work as another');
  assert.equal(feeding.roundEnded(false), null);
  assert.deepEqual(model.take(feeding.ramEnded()), { pages: [2], zeros: [0, 1, 3, 4, 5] });
});
