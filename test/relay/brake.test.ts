/**
 * The relay's brake (its read throttle) on a link of 100 Mbit/s, with memory that compresses to an
 * eighth.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { checkout } from '../../src/util/checkout.ts';

const ROUND_BYTES = 1e9;
/** Bytes per millisecond. */
const [LINK, OFFERED] = [12_500, 100_000];
const NEVER = -1;
const directory = mkdtempSync(join(tmpdir(), 'dwcp-brake-'));
const program = join(directory, 'brake-trace');

before(() => {
  const args = ['-std=c++17', '-Inative', 'test/relay/brake-trace.cc', '-o', program];
  execFileSync('g++', args, { cwd: checkout });
});
after(() => rmSync(directory, { recursive: true }));

function trace(stopMs: number, roundBytes = ROUND_BYTES): readonly number[] {
  const args = [roundBytes, LINK, OFFERED, stopMs].map(String);
  return execFileSync(program, args, { encoding: 'utf8' }).trim().split('\n').map(Number);
}

const sum = (reads: readonly number[]): number => reads.reduce((all, bytes) => all + bytes, 0);
const isBraked = (bytes: number): boolean => bytes < OFFERED;

/** QEMU stops its guest when the rest fits into 300 ms at the rate of the last 100 ms. */
function stopOf(reads: readonly number[]): { readonly atMs: number; readonly restBytes: number } {
  let restBytes = ROUND_BYTES;
  for (let atMs = 100; atMs <= reads.length; atMs += 100) {
    const bytes = sum(reads.slice(atMs - 100, atMs));
    restBytes -= bytes;
    if (restBytes <= 3 * bytes) return { atMs, restBytes };
  }
  assert.fail('the guest never stops');
}

test('the data left when QEMU pauses the VM takes under 150 ms to send with the read throttle, and over 2 s without', () => {
  assert.ok(stopOf(trace(NEVER)).restBytes / LINK < 150);
  assert.ok(stopOf(trace(0)).restBytes / LINK > 2_000);
});

test("the read throttle leaves 90% of the first round unthrottled, and delays the VM's pause by under 2 s", () => {
  const reads = trace(NEVER);
  assert.ok(reads.findIndex(isBraked) * OFFERED > 0.9 * ROUND_BYTES);
  assert.ok(stopOf(reads).atMs - stopOf(trace(0)).atMs < 2_000);
});

test('if QEMU does not pause the VM, its stream is read at a third of the link rate for at most half a round', () => {
  const reads = trace(NEVER);
  const { atMs } = stopOf(reads);
  const share = sum(reads.slice(atMs, atMs + 2_000)) / 2_000 / LINK;
  assert.ok(share > 0.3 && share < 0.4, String(share));
  assert.ok(reads.findLastIndex(isBraked) <= 1.5 * atMs);
});

test('the read throttle never applies to a paused VM, nor to a stream without rounds', () => {
  const { atMs } = stopOf(trace(NEVER));
  assert.ok(!trace(atMs).slice(atMs).some(isBraked));
  assert.ok(!trace(NEVER, 0).some(isBraked));
});
