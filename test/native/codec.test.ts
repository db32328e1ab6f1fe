import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import {
  type CodecChoice,
  CodecChooser,
  type CodecChunkResult,
  encodeSample,
} from '../../src/native.ts';
import { fc } from '../util/fast-check.ts';

const MIB = 2 ** 20;

/**
 * Assumed figures for each codec and level: input bytes per second per worker, and the compression
 * ratio.
 */
const FIGURES = [
  ['none', 0, 3000e6, 1],
  ['lz4', 1, 500e6, 2.05],
  ['zstd', 1, 300e6, 2.65],
  ['zstd', 2, 240e6, 2.75],
  ['zstd', 3, 180e6, 2.8],
  ['chain', 1, 90e6, 3.3],
  ['chain', 2, 40e6, 3.6],
] as const;

function figuresOf({ codec, level }: CodecChoice): (typeof FIGURES)[number] {
  const figures = FIGURES.find((each) => each[0] === codec && each[1] === level);
  assert.ok(figures);
  return figures;
}

/** The result of encoding 1 MiB. `part` scales the bytes saved, relative to typical content. */
function run(choice: CodecChoice, part = 1): CodecChunkResult {
  const [codec, level, rate, ratio] = figuresOf(choice);
  const encodedBytes = MIB * (1 - part * (1 - 1 / ratio));
  return { codec, level, encodedBytes, cpuUs: (MIB / rate) * 1e6 };
}

function nameOf({ codec, level }: CodecChoice): string {
  return `${codec}:${level}`;
}

/** Returns a chooser that has already learnt these figures. */
function chooserAt(wireBytesPerSec: number, workers: number): CodecChooser {
  const chooser = new CodecChooser(workers);
  chooser.setPolicy('adaptive', 'none', 0);
  chooser.acknowledged(wireBytesPerSec, 1e6, false);
  for (let i = 0; i < 40; i += 1) {
    for (const [codec, level] of FIGURES.slice(1)) chooser.encoded(MIB, 0, run({ codec, level }));
  }
  return chooser;
}

test('poorly compressible data does not make the chooser switch to a weaker codec', () => {
  const chooser = chooserAt(12.5e6, 2);
  for (let i = 0; i < 60; i += 1) {
    const choice = chooser.best();
    assert.equal(choice.codec, 'chain', `after ${i}`);
    chooser.encoded(MIB, 0, run(choice, 0.3));
  }
});

test('in any order of the data, adaptive compression sends at most 4 % more than the best fixed codec', () => {
  // Compressibility varies as in a guest's memory: some parts shrink to nothing, and some not at
  // all.
  const parts = Array.from({ length: 300 }, (_, i) => (i % 5 === 0 ? 0 : 0.3 + (i % 13) / 10));
  const bestBytes = parts.reduce(
    (sum, part) => sum + run({ codec: 'chain', level: 2 }, part).encodedBytes,
    0,
  );
  fc.assert(
    fc.property(fc.shuffledSubarray(parts, { minLength: parts.length }), (contents) => {
      const chooser = new CodecChooser(2);
      chooser.setPolicy('adaptive', 'none', 0);
      chooser.acknowledged(12.5e6, 1e6, false);
      let bytes = 0;
      for (const part of contents) {
        const choice = chooser.next();
        const encoded = run(choice, part);
        chooser.encoded(MIB, 0, encoded);
        bytes += encoded.encodedBytes;
      }
      assert.ok(bytes < bestBytes * 1.04, `${bytes} bytes, the best takes ${bestBytes}`);
    }),
  );
});

test('the chooser picks a cheaper codec when encoding gets less CPU time, and a stronger one when it gets more', () => {
  const chooser = chooserAt(12.5e6, 2);
  assert.equal(nameOf(chooser.best()), 'chain:2');
  const encode = (chunks: number, share: number): void => {
    for (let i = 0; i < chunks; i += 1) {
      const encoded = run(chooser.best());
      chooser.encoded(MIB, encoded.cpuUs / share, encoded);
    }
  };
  encode(200, 0.25);
  assert.equal(nameOf(chooser.best()), 'chain:1');
  encode(200, 0.03);
  assert.equal(chooser.best().codec, 'lz4');
  encode(200, 1);
  assert.equal(nameOf(chooser.best()), 'chain:2');
});

test('the codec gets cheaper while the link waits for data, and stronger while the link is saturated', () => {
  const after = (chooser: CodecChooser, chunks: number, isLinkFull: boolean): string => {
    for (let i = 1; i < chunks; i += 1) chooser.next(isLinkFull);
    return nameOf(chooser.next(isLinkFull));
  };
  const slow = chooserAt(12.5e6, 2);
  assert.equal(nameOf(slow.next()), 'chain:2');
  assert.equal(after(slow, 8, false), 'chain:1');
  assert.equal(after(slow, 1000, false), 'zstd:1', 'a slow link never gets LZ4 this way');
  assert.equal(after(slow, 32, true), 'chain:2', 'a long wait is not held against the link');
  const fast = chooserAt(450e6, 2);
  assert.equal(fast.best().codec, 'lz4');
  assert.equal(after(fast, 100, false), 'lz4:1');
  assert.equal(after(fast, 1000, true), 'zstd:2');
});

test('where the encoders cannot fill the wire, a mix with raw chunks beats either kind alone', () => {
  const [wire, workers] = [1250e6, 2];
  const chooser = chooserAt(wire, workers);
  const chunks = 2000;
  let [encodedAtSec, sentAtSec] = [0, 0];
  for (let i = 0; i < chunks; i += 1) {
    const isLinkFull = sentAtSec - encodedAtSec > (8 * MIB) / wire;
    const { cpuUs, encodedBytes } = run(chooser.next(isLinkFull));
    encodedAtSec += cpuUs / 1e6 / workers;
    sentAtSec = Math.max(sentAtSec, encodedAtSec) + encodedBytes / wire;
  }
  const bytesPerSec = (chunks * MIB) / sentAtSec;
  assert.ok(bytesPerSec > 1.2 * wire, `${bytesPerSec} bytes a second`);
});

test('a slow, strong codec is used only while enough data is queued to keep the link busy', () => {
  const codecsAt = (wireBytesPerSec: number): string[] =>
    [0, 300e3, 1.2e6, 4e6].map((bytes) =>
      nameOf(chooserAt(wireBytesPerSec, 2).next(undefined, bytes)),
    );
  assert.deepEqual(codecsAt(25e6), ['zstd:1', 'zstd:1', 'zstd:3', 'chain:1']);
  assert.deepEqual(
    codecsAt(1e6),
    ['chain:1', 'chain:2', 'chain:2', 'chain:2'],
    'on a slow wire, every byte counts for more',
  );
});

test('a slow link whose encoders fall a little short mixes the two strongest codecs, and stays busy', () => {
  const [wireBytesPerSec, share] = [6.25e6, 0.25];
  const chooser = chooserAt(wireBytesPerSec, 2);
  const chosen = new Set<string>();
  let backlogBytes = 0;
  for (let i = 0; i < 600; i += 1) {
    const encoded = run(chooser.next(backlogBytes > 6e6, backlogBytes));
    const tookUs = encoded.cpuUs / share;
    chooser.encoded(MIB, tookUs, encoded);
    const drainedBytes = (wireBytesPerSec * tookUs) / 2e6;
    if (i >= 300) {
      assert.ok(backlogBytes > drainedBytes, `the link runs dry at chunk ${i}`);
      chosen.add(nameOf(encoded));
    }
    backlogBytes = Math.max(0, backlogBytes - drainedBytes) + encoded.encodedBytes;
  }
  assert.deepEqual([...chosen].sort(), ['chain:1', 'chain:2']);
});

test('the chooser picks zstd instead of LZ4 while enough data is queued to keep the link busy', () => {
  const codecs = [1e6, 12e6].map((bytes) => chooserAt(450e6, 2).next(undefined, bytes).codec);
  assert.deepEqual(codecs, ['lz4', 'zstd']);
});

test('a full send queue does not select a stronger codec while the link runs far below its known rate', () => {
  const codecAt = (bytesPerSec: number): string => {
    const chooser = new CodecChooser(2);
    chooser.setPolicy('adaptive', 'none', 0, 30e6);
    chooser.acknowledged(bytesPerSec, 1e6, false);
    for (let i = 0; i < 100; i += 1) chooser.next(true);
    return nameOf(chooser.next());
  };
  assert.deepEqual([29e6, 15e6].map(codecAt), ['chain:2', 'zstd:1']);
});

test("the first chunk's codec is chosen for the policy's link rate, until a slower rate is measured", () => {
  const chooser = new CodecChooser(2);
  const firstAt = (wireBytesPerSec: number): string => {
    chooser.setPolicy('adaptive', 'none', 0, wireBytesPerSec);
    return nameOf(chooser.next());
  };
  assert.deepEqual([30e6, 118e6, 390e6].map(firstAt), ['chain:2', 'zstd:3', 'zstd:1']);
  chooser.acknowledged(390e6, 1e6, false);
  firstAt(390e6);
  chooser.acknowledged(30e6, 1e6, false);
  assert.equal(nameOf(chooser.best()), 'chain:2');
});

test('a CPU-starved host still compresses for a link known to be slow, and stops once the link proves fast', () => {
  const chooser = new CodecChooser(2);
  chooser.setPolicy('adaptive', 'none', 0, 118e6);
  const lz4 = run({ codec: 'lz4', level: 1 });
  for (let i = 0; i < 200; i += 1) chooser.encoded(MIB, lz4.cpuUs / 0.02, lz4);
  assert.equal(chooser.best().codec, 'lz4');
  chooser.acknowledged(1180e6, 1e6, false);
  assert.equal(chooser.best().codec, 'none');
});

test("what counts as a slow link follows from the measured rate of the host's processor", () => {
  const codecWith = (lz4BytesPerSec: number): string => {
    const chooser = new CodecChooser(2);
    chooser.setPolicy('adaptive', 'none', 0, 600e6, lz4BytesPerSec);
    const lz4 = run({ codec: 'lz4', level: 1 });
    for (let i = 0; i < 200; i += 1) chooser.encoded(MIB, lz4.cpuUs / 0.02, lz4);
    return chooser.best().codec;
  };
  assert.deepEqual([450e6, 1000e6].map(codecWith), ['none', 'lz4']);
});

test('a two-second stall of the host does not drop the codec below zstd level 3', () => {
  for (const before of [0, 3, 40]) {
    for (const [stolenUs, waitUs] of [
      [0, 2e6],
      [2e6, 0],
    ] as const) {
      const chooser = new CodecChooser(2);
      chooser.setPolicy('adaptive', 'none', 0);
      chooser.acknowledged(8e6, 1e6, false);
      const encode = (stolen: number, wait: number): void => {
        const encoded = run(chooser.best());
        const cpuUs = encoded.cpuUs + stolen;
        chooser.encoded(MIB, cpuUs + wait, { ...encoded, cpuUs });
      };
      for (let i = 0; i < before; i += 1) encode(0, 0);
      // The stall hits one chunk on each of the two workers.
      encode(stolenUs, waitUs);
      encode(stolenUs, waitUs);
      const { codec, level } = chooser.best();
      assert.ok(codec === 'chain' || level >= 3, `${codec}:${level} after ${before} chunks`);
    }
  }
});

test('slower links get stronger codecs, and a very fast link gets no compression', () => {
  const chosen = [5e9, 300e6, 150e6, 60e6, 25e6, 1e6].map((rate) => {
    const { codec, level } = chooserAt(rate, 2).best();
    return `${codec}:${level}`;
  });
  assert.deepEqual(chosen, ['none:0', 'lz4:1', 'zstd:2', 'zstd:3', 'chain:1', 'chain:2']);
});

test('the chosen codec gives within 3 % of the best throughput for each link rate and number of workers', () => {
  for (const wire of [2e6, 12.5e6, 25e6, 125e6, 400e6, 1e9, 4e9]) {
    for (const workers of [1, 2, 4]) {
      const { codec, level } = chooserAt(wire, workers).best();
      const through = FIGURES.map(([, , rate, ratio]) =>
        Math.min(workers * rate * 0.85, wire * ratio),
      );
      const mine = FIGURES.findIndex(([name, at]) => name === codec && at === level);
      assert.ok((through[mine] as number) > Math.max(...through) * 0.97, `${wire} ${workers}`);
    }
  }
});

test('incompressible data is sent uncompressed even on a slow link, until compressible data returns', () => {
  const chooser = new CodecChooser(2);
  chooser.setPolicy('adaptive', 'none', 0);
  chooser.acknowledged(12.5e6, 1e6, false);
  const encode = (part: number, chunks: number): void => {
    for (let i = 0; i < chunks; i += 1) {
      const choice = chooser.next();
      chooser.encoded(MIB, 0, run(choice, part));
    }
  };
  encode(0, 80);
  assert.equal(chooser.best().codec, 'none');
  encode(1, 4);
  assert.equal(chooser.best().codec, 'chain');
});

test('an underused link makes the chooser try cheaper codecs, and a saturated link resets its rate estimate', () => {
  const chooser = chooserAt(12.5e6, 2);
  assert.equal(nameOf(chooser.best()), 'chain:2');
  for (let i = 0; i < 300; i += 1) chooser.acknowledged(10e6, 1e6, true);
  assert.equal(nameOf(chooser.best()), 'chain:2', 'that it was asked for little says nothing');
  for (let i = 0; i < 400; i += 1) {
    const [, , rate, ratio] = figuresOf(chooser.best());
    // The link carries everything that two workers can produce.
    chooser.acknowledged((2 * 0.85 * rate) / ratio, 1e6, true);
  }
  assert.equal(chooser.best().codec, 'none');
  for (let i = 0; i < 40; i += 1) chooser.acknowledged(12.5e6, 1e6, false);
  assert.equal(nameOf(chooser.best()), 'chain:2');
});

test('a fixed policy always gets its codec', () => {
  const chooser = chooserAt(25e6, 2);
  chooser.setPolicy('fixed', 'zstd', 3);
  for (let i = 0; i < 100; i += 1) assert.equal(nameOf(chooser.next()), 'zstd:3');
});

/** The bytes that `pages` take in chunks of 64 KiB. Each is also decoded and compared. */
function bytesWith(codec: 'zstd' | 'chain', level: number, pages: Uint8Array): number {
  const policy = { kind: 'fixed', codec, level } as const;
  return encodeSample({ pages, policy, chunkBytes: 2 ** 16, wireBytesPerSec: 0 }).wireBytes;
}

test('a chain finds what earlier chunks held, also after one that did not shrink', () => {
  const text = Buffer.from(randomBytes(MIB / 2).toString('hex'));
  // Its bytes are uneven enough not to look random, yet too even for zstd.
  const stubborn = randomBytes(2 ** 16).map((byte) => (byte < 22 ? byte + 22 : byte));
  const pages = Buffer.concat([text, stubborn, text, text, text, text]);
  const bytes = bytesWith('chain', 1, pages);
  assert.ok(bytes < 0.5 * bytesWith('zstd', 3, pages), `${bytes} bytes`);
});

test('in a chain, objects that point to their neighbours take next to nothing', () => {
  for (const unitBytes of [1, 8]) {
    const heap = Buffer.alloc(4 * MIB);
    for (let at = 0; at < heap.length; at += 24) {
      // The pages are scattered, as a guest's are.
      const address = 0x7000_0000 + ((Math.floor(at / 4096) * 7919) % 65536) * 4096 + (at % 4096);
      heap.writeUInt32LE((address + 24) / unitBytes, at + 12);
    }
    const bytes = bytesWith('chain', 1, heap);
    assert.ok(bytes < 0.2 * bytesWith('zstd', 3, heap), `${bytes} bytes in units of ${unitBytes}`);
  }
});

test('encoding a sample accounts for every page and shrinks the compressible ones, under every policy', () => {
  const text = Buffer.from('no page is like another, but words are '.repeat(27_000)).subarray(
    0,
    MIB,
  );
  for (const policy of [
    { kind: 'raw' },
    { kind: 'fixed', codec: 'lz4', level: 1 },
    { kind: 'fixed', codec: 'zstd', level: 3 },
    { kind: 'adaptive' },
  ] as const) {
    const pages = Buffer.concat([Buffer.alloc(MIB), text, randomBytes(MIB)]);
    const sample = encodeSample({ pages, policy, chunkBytes: MIB, wireBytesPerSec: 12.5e6 });
    assert.equal(sample.zeroPages, 256);
    assert.equal(sample.zeroPages + sample.compressedPages + sample.rawPages, 768);
    const most = policy.kind === 'raw' ? 2 * MIB + 10_000 : 1.1 * MIB;
    assert.ok(sample.wireBytes < most, `${sample.wireBytes} bytes with ${policy.kind}`);
  }
});
