import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LINK_MODES } from '../../../src/ports/link-mode.ts';
import { resolveLinkSettings } from '../../../src/protocols/link/mode-settings.ts';

const AUTO = { streams: 'auto', congestionControl: 'auto', chunkBytes: 'auto' } as const;

test("each mode's initial settings are within its bounds, with whole pages per chunk", () => {
  for (const mode of LINK_MODES) {
    const { streams, chunk } = resolveLinkSettings(mode, AUTO);
    assert.ok(streams.min <= streams.start && streams.start <= streams.max, mode);
    assert.ok(chunk.minBytes <= chunk.startBytes && chunk.startBytes <= chunk.maxBytes, mode);
    for (const bytes of Object.values(chunk)) assert.equal(bytes % 4096, 0, mode);
  }
});

test('modes for longer network paths use smaller chunks and longer timeouts', () => {
  const [near, between, far] = LINK_MODES.map((mode) => resolveLinkSettings(mode, AUTO));
  assert.ok(near && between && far);
  assert.equal(near.chunk.startBytes, between.chunk.startBytes);
  assert.ok(near.chunk.minBytes > between.chunk.minBytes);
  assert.ok(between.chunk.startBytes > far.chunk.startBytes);
  assert.ok(
    near.silenceTimeoutMs < between.silenceTimeoutMs &&
      between.silenceTimeoutMs < far.silenceTimeoutMs,
  );
  assert.deepEqual(
    [near, between, far].map(({ congestionControl }) => congestionControl),
    ['cubic', 'bbr', 'bbr'],
  );
});

test('settings pinned by the operator are the same in every mode', () => {
  const asked = { streams: 3, congestionControl: 'reno', chunkBytes: 65_536 } as const;
  for (const mode of LINK_MODES) {
    const { streams, chunk, congestionControl } = resolveLinkSettings(mode, asked);
    assert.deepEqual(streams, { start: 3, min: 3, max: 3 });
    assert.deepEqual(chunk, { startBytes: 65_536, minBytes: 65_536, maxBytes: 65_536 });
    assert.equal(congestionControl, 'reno');
  }
});
