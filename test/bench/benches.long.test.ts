import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { benches } from '../../bench/registry.ts';

/** Fewer cases, for benchmarks that are too slow even with `--quick`. */
const smaller: ReadonlyMap<string, ReadonlyMap<string, string>> = new Map([
  ['headline', new Map([['cases', 'small,vm-list']])],
  ['size', new Map([['cases', 'sparse-ram,disk,domains,vms']])],
]);

/** Runs each benchmark at a small size to check that it still works. Speed is not checked. */
describe('benchmarks', () => {
  // test/rdma/ runs `rdma`, which needs a device.
  for (const bench of [...benches.values()].filter(({ name }) => name !== 'rdma')) {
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
      // The headline's hosts run the Node of the Debian package.
      if (bench.name === 'headline') assert.match(`${document.machine.node}`, /^v\d+\./);
      else assert.equal(document.machine.node, process.version);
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
