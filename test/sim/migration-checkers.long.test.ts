/** Every checker of the `migration` scenario catches the bug planted for it, given enough seeds. */
import { test } from 'node:test';
import { HostGuests } from '../../sim/hypervisor/host-guests.ts';
import { SimMemory } from '../../sim/hypervisor/memory.ts';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';
import { SimContentCache } from '../../sim/transport/bulk/content-cache.ts';
import { SimEncryptor } from '../../sim/transport/bulk/encryption.ts';
import { PageReceiving } from '../../sim/transport/bulk/page-receiving.ts';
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

test('a source that resumes its VM on a time-out is caught running at the same time as the destination', () => {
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

test('a dirty page that a scan misses is caught at the switchover', () => {
  assertCaught('guest-writes', SimMemory.prototype, 'scan', (scan) => {
    return function (this: SimMemory, into) {
      scan.call(this, into);
      if (into.size() > 1 && into.size() < this.pageCount) into.pages.delete(into.sorted()[1] ?? 0);
    };
  });
});

test('a destination that reports pages as received before writing them is caught when an agent dies', () => {
  assertCaught('ledger', SimMemory.prototype, 'hashes', (hashes) => {
    return function (this: SimMemory, firstPage, pageCount) {
      return hashes.call(this, firstPage, pageCount).fill(7);
    };
  });
});

test('a chunk that overwrites newer content is caught by the ledger checker', () => {
  assertCaught('ledger', PageReceiving.prototype, 'take', (take) => {
    return function (this: PageReceiving, chunk, frameBytes) {
      const taken = take.call(this, chunk, frameBytes);
      if (chunk.type === 'pages' && taken === 'written') {
        for (const [index, page] of chunk.pages.entries()) {
          const record = chunk.record(index);
          if (record.kind !== 'whole') continue;
          this.writePage(chunk.seq, page, { bytes: record.bytes, content: 0 });
        }
      }
      return taken;
    };
  });
});

test('a page that is acknowledged but never written is caught by the ledger checker', () => {
  let pages = 0;
  assertCaught('ledger', PageReceiving.prototype, 'writePage', (writePage) => {
    return function (this: PageReceiving, seq, page, pageContent) {
      pages += 1;
      if (pages % 50 !== 0) writePage.call(this, seq, page, pageContent);
    };
  });
});

test('a destination that fails to report pages it already has is caught when an agent dies', () => {
  let answers = 0;
  assertCaught('ledger', SimMemory.prototype, 'hashes', (hashes) => {
    return function (this: SimMemory, firstPage, pageCount) {
      answers += 1;
      return hashes.call(this, firstPage, pageCount).fill(answers);
    };
  });
});

test('a delta that is applied without checking its result is caught when it is written', () => {
  assertCaught('landings', PageReceiving.prototype, 'fits', () => () => true);
});

test('a cache that does not verify its disk is caught when a corrupt page is written to the VM', () => {
  assertCaught('landings', SimContentCache.prototype, 'isIntact', () => () => true);
});

test('a batch that counts as complete before its rejected pages are resent is caught by the ledger checker', () => {
  const forget = () => assertCaught('ledger', PageBatches.prototype, 'refused', () => () => []);
  planted(PageBatches.prototype, 'told', () => () => {}, forget);
});

test('a nonce derived from the sequence number is caught when it repeats', () => {
  assertCaught('nonces', SimEncryptor.prototype, 'drawn', (drawn) => {
    return function (this: SimEncryptor, lane, seq) {
      return seq > 0 ? seq : drawn.call(this, lane, seq);
    };
  });
});

test('a nonce counter that is too short is caught when it wraps around', () => {
  assertCaught('nonces', SimEncryptor.prototype, 'drawn', (drawn) => {
    return function (this: SimEncryptor, lane, seq) {
      return (drawn.call(this, lane, seq) % 15) + 1;
    };
  });
});

test('a VM that is never resumed is reported as stuck, not as lost', () => {
  assertCaught('progress', MemoryGuest.prototype, 'unfreeze', () => {
    return function (this: MemoryGuest, done) {
      this.pause(done);
    };
  });
});

test('a governor that lets a link flap between modes is caught', () => {
  assertCaught('mode-changes', ModeGovernor.prototype, 'onModeChanged', (changed) => {
    return function (this: ModeGovernor, nowUs, to, _forced) {
      // The planted bug: act as if an operator had forced this change a minute ago.
      changed.call(this, nowUs - 60_000_000, to, true);
    };
  });
});
