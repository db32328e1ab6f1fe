import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { benches } from '../../bench/registry.ts';

/**
 * Overrides for benchmarks that are too slow even with `--quick`. Each variant is a full migration
 * over a slow link.
 */
const smaller: ReadonlyMap<string, ReadonlyMap<string, string>> = new Map([
  ['headline', new Map([['cases', 'cutover']])],
  ['size', new Map([['cases', 'sparse-ram,disk,domains,vms']])],
  ['wan-migration', new Map([['arms', 'ours,multifd-zstd']])],
]);

/**
 * Not run here. test/rdma/ and test/lab/libvirt/ run `rdma` and those of libvirt. Run the others by hand:
 * `disk-migration` boots three guests, and `page` starts two browsers.
 */
const elsewhere: ReadonlySet<string> = new Set([
  'disk-migration',
  'libvirt',
  'libvirt-domains',
  'page',
  'rdma',
]);

/** Runs each benchmark at a small size to check that it still works. Speed is not checked. */
describe('benchmarks', () => {
  for (const bench of [...benches.values()].filter(({ name }) => !elsewhere.has(name))) {
    it(`${bench.name} runs and returns a complete result document`, {
      timeout: 240_000,
    }, async () => {
      const lines: string[] = [];
      const document = await bench.run({
        quick: true,
        settings: smaller.get(bench.name) ?? new Map(),
        onProgress: (line) => lines.push(line),
      });
      assert.equal(document.name, bench.name);
      assert.ok(document.results.length > 0);
      assert.ok(lines.length > 0, 'a run that takes long says where it is');
      for (const result of document.results) {
        assert.ok(result.ours.median > 0, `${result.case}: nothing measured`);
        for (const peer of result.peers) {
          assert.equal(peer.samples.length, result.ours.samples.length, result.case);
          assert.ok(peer.ratio.median > 0, `${result.case}: no ratio to ${peer.name}`);
        }
      }
      assert.deepEqual(JSON.parse(JSON.stringify(document)), document);
    });
  }
});
