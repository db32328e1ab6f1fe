import assert from 'node:assert/strict';
import { it } from 'node:test';
import { withModePair } from '../../bench/link/mode-switch-pair.ts';
import { withWan } from '../../src/lab/wan/wan.ts';
import { DEFAULT_MODE_THRESHOLDS } from '../../src/protocols/link/mode-classifier.ts';
import { DEFAULT_MODE_CHANGE_LIMITS } from '../../src/protocols/link/mode-governor.ts';

const needsRoot = process.getuid?.() === 0 ? false : 'network namespaces need root';
const KIB = 2 ** 10;

it('on a slow link, uncompressed pages are sent in small chunks, even in datacenter mode', {
  skip: needsRoot,
  timeout: 60_000,
}, async () => {
  await withWan({ profile: 'wan' }, async (wan) => {
    const settings = {
      wan,
      streams: 8,
      mode: 'datacenter',
      regionBytes: 8 * 2 ** 20,
      rules: { ...DEFAULT_MODE_THRESHOLDS, ...DEFAULT_MODE_CHANGE_LIMITS },
    } as const;
    const { wireBytesSent, chunksSent } = await withModePair(settings, async () => {});
    const chunkBytes = wireBytesSent / chunksSent;
    assert.ok(chunkBytes < 256 * KIB, `${chunkBytes} bytes a chunk, where the mode has 1 MiB`);
  });
});
