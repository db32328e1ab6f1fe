/** Every checker of the `migration` scenario catches the bug planted for it, given enough seeds. */
import { test } from 'node:test';
import { HostGuests } from '../../sim/hypervisor/host-guests.ts';
import { SimMemory } from '../../sim/hypervisor/memory.ts';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';
import { SimContentCache } from '../../sim/transport/bulk/content-cache.ts';
import { PageReceiving } from '../../sim/transport/bulk/page-receiving.ts';
import { SimSealer } from '../../sim/transport/bulk/seal.ts';
import { MemoryGuest } from '../../src/hypervisors/memory/guest.ts';
import { PageBatches } from '../../src/native.ts';
import { ModeGovernor } from '../../src/protocols/link/mode-governor.ts';
import { assertFound, planted } from './planted.ts';

const small = { timing: { chaosUs: 20_000_000 }, workload: { operations: 400 } };
/** The rarest of these bugs shows in one seed of ten. */
const SEEDS = 90;

/** Plants a bug and runs seeds until the checker finds it. */
function assertCaught<T extends object, K extends keyof T>(
  checker: string,
  owner: T,
  method: K,
  make: (original: T[K]) => T[K],
): void {
  const run = (seed: number) => simulate(migrationScenario(), { seed, ...small });
  planted(owner, method, make, () => assertFound({ checker, seeds: SEEDS, run }));
}

test('a source that resumes on a time-out is caught: it runs beside its destination', () => {
  assertCaught('one-runner', HostGuests.prototype, 'freeze', (freeze) => {
    return function (this: HostGuests, process, done) {
      freeze.call(this, process, done);
      const { world } = this.host;
      world.schedule(world.nowUs + 1_000_000, 'planted', this.host.name, null, () => {
        if (!process.isAlive || !process.isFrozen) return;
        process.thaw();
        process.setRunning(true);
      });
    };
  });
});

test('a dirty page that a scan forgets is caught at the switch', () => {
  assertCaught('guest-writes', SimMemory.prototype, 'scan', (scan) => {
    return function (this: SimMemory, into) {
      scan.call(this, into);
      if (into.size() > 1 && into.size() < this.pageCount) into.pages.delete(into.sorted()[1] ?? 0);
    };
  });
});

test('an account that names pages before they landed is caught when an agent dies', () => {
  assertCaught('ledger', SimMemory.prototype, 'hashes', (hashes) => {
    return function (this: SimMemory, firstPage, pageCount) {
      return hashes.call(this, firstPage, pageCount).fill(7);
    };
  });
});

test('a chunk that lands over newer content is caught by the ledger', () => {
  assertCaught('ledger', PageReceiving.prototype, 'take', (take) => {
    return function (this: PageReceiving, chunk, frameBytes) {
      const taken = take.call(this, chunk, frameBytes);
      if (chunk.type === 'pages' && taken === 'landed') {
        for (const [index, page] of chunk.pages.entries()) {
          const record = chunk.record(index);
          if (record.kind !== 'whole') continue;
          this.land(chunk.seq, page, { bytes: record.bytes, content: 0 });
        }
      }
      return taken;
    };
  });
});

test('a page that is acknowledged and never landed is caught by the ledger', () => {
  let pages = 0;
  assertCaught('ledger', PageReceiving.prototype, 'land', (land) => {
    return function (this: PageReceiving, seq, page, landing) {
      pages += 1;
      if (pages % 50 !== 0) land.call(this, seq, page, landing);
    };
  });
});

test('an account that misses pages that are there is caught when an agent dies', () => {
  let answers = 0;
  assertCaught('ledger', SimMemory.prototype, 'hashes', (hashes) => {
    return function (this: SimMemory, firstPage, pageCount) {
      answers += 1;
      return hashes.call(this, firstPage, pageCount).fill(answers);
    };
  });
});

test('a delta that is put on whatever stands there is caught as it lands', () => {
  assertCaught('landings', PageReceiving.prototype, 'fits', () => () => true);
});

test('a cache that trusts its disk is caught as a rotten page lands', () => {
  assertCaught('landings', SimContentCache.prototype, 'isIntact', () => () => true);
});

test('a batch that counts as landed before its refused pages did is caught by the ledger', () => {
  const forget = () => assertCaught('ledger', PageBatches.prototype, 'refused', () => () => []);
  planted(PageBatches.prototype, 'told', () => () => {}, forget);
});

test('a nonce that follows from the sequence is caught when it comes twice', () => {
  assertCaught('nonces', SimSealer.prototype, 'drawn', (drawn) => {
    return function (this: SimSealer, lane, seq) {
      return seq > 0 ? seq : drawn.call(this, lane, seq);
    };
  });
});

test('a counter of nonces that is too short is caught when it begins again', () => {
  assertCaught('nonces', SimSealer.prototype, 'drawn', (drawn) => {
    return function (this: SimSealer, lane, seq) {
      return (drawn.call(this, lane, seq) % 15) + 1;
    };
  });
});

test('a guest that nobody wakes up is stuck, not lost', () => {
  assertCaught('progress', MemoryGuest.prototype, 'unfence', () => {
    return function (this: MemoryGuest, done) {
      this.pause(done);
    };
  });
});

test('a governor that lets a flapping way through is caught', () => {
  assertCaught('mode-changes', ModeGovernor.prototype, 'changed', (changed) => {
    return function (this: ModeGovernor, nowUs, to, _forced) {
      // The planted bug: act as if an operator had forced this change a minute ago.
      changed.call(this, nowUs - 60_000_000, to, true);
    };
  });
});
