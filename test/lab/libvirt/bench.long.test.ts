import assert from 'node:assert/strict';
import { test } from 'node:test';
import { libvirtBench } from '../../../bench/libvirt/bench.ts';
import { libvirtDomainsBench } from '../../../bench/libvirt/domains-bench.ts';

test('bench libvirt migrates a VM with and without relays, and reports the ratio', async (t) => {
  const { results } = await libvirtBench.run({
    quick: true,
    onProgress: (line) => t.diagnostic(line),
  });
  assert.deepEqual(
    results.map(({ peers }) => (peers[0]?.ratio.median ?? 0) > 0),
    [true, true],
  );
});

test('bench libvirt-domains migrates a domain with dwcp and with virsh, and reports the ratio', async (t) => {
  const { results } = await libvirtDomainsBench.run({
    quick: true,
    onProgress: (line) => t.diagnostic(line),
  });
  assert.deepEqual(
    results.map(({ peers }) => (peers[0]?.ratio.median ?? 0) > 0),
    [true, true],
  );
});
