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
  ['lz4', 1, 500e6, 2],
  ['zstd', 1, 300e6, 2.8],
  ['zstd', 2, 240e6, 2.9],
  ['zstd', 3, 180e6, 3],
  ['zstd', 6, 70e6, 3.3],
  ['zstd', 9, 40e6, 3.4],
  ['zstd', 12, 15e6, 3.45],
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

/** Returns a chooser that has already learnt these figures. */
function chooserAt(wireBytesPerSec: number, workers: number): CodecChooser {
  const chooser = new CodecChooser(workers);
  chooser.setPolicy('adaptive', 'none', 0);
  chooser.acknowledged(wireBytesPerSec, 1e6, false);
  const codecs = FIGURES.slice(1).map(([codec, level]) => run({ codec, level }));
  for (let i = 0; i < 40; i += 1) {
    for (const [index, rival] of codecs.slice(1).entries()) {
      chooser.encoded(MIB, 0, codecs[index] as CodecChunkResult, rival);
    }
  }
  return chooser;
}

test('poorly compressible data does not make the chooser switch to a weaker codec', () => {
  const chooser = chooserAt(12.5e6, 2);
  for (let i = 0; i < 60; i += 1) {
    const choice = chooser.best();
    assert.ok(choice.codec === 'zstd' && choice.level >= 3, `${JSON.stringify(choice)} after ${i}`);
    chooser.encoded(MIB, 0, run(choice, 0.3), null);
  }
});

test('in any order of the data, adaptive compression sends at most 4 % more than the best fixed codec', () => {
  // Compressibility varies as in a guest's memory: some parts shrink to nothing, and some not at
  // all.
  const parts = Array.from({ length: 300 }, (_, i) => (i % 5 === 0 ? 0 : 0.3 + (i % 13) / 10));
  const bestBytes = parts.reduce(
    (sum, part) => sum + run({ codec: 'zstd', level: 9 }, part).encodedBytes,
    0,
  );
  fc.assert(
    fc.property(fc.shuffledSubarray(parts, { minLength: parts.length }), (contents) => {
      const chooser = new CodecChooser(2);
      chooser.setPolicy('adaptive', 'none', 0);
      chooser.acknowledged(12.5e6, 1e6, false);
      let bytes = 0;
      for (const part of contents) {
        const { rival, ...choice } = chooser.next();
        const encoded = run(choice, part);
        chooser.encoded(MIB, 0, encoded, rival === null ? null : run(rival, part));
        bytes += encoded.encodedBytes;
      }
      assert.ok(bytes < bestBytes * 1.04, `${bytes} bytes, the best takes ${bestBytes}`);
    }),
  );
});

test('the chooser picks a cheaper codec when encoding gets less CPU time, and a stronger one when it gets more', () => {
  const chooser = chooserAt(12.5e6, 2);
  assert.equal(chooser.best().level, 9);
  const encode = (chunks: number, share: number): void => {
    for (let i = 0; i < chunks; i += 1) {
      const encoded = run(chooser.best());
      chooser.encoded(MIB, encoded.cpuUs / share, encoded, null);
    }
  };
  encode(200, 0.25);
  assert.equal(chooser.best().level, 3);
  encode(200, 0.03);
  assert.equal(chooser.best().codec, 'lz4');
  encode(200, 1);
  assert.equal(chooser.best().level, 9);
});

test('the codec gets cheaper while the link waits for data, and stronger while the link is saturated', () => {
  const after = (chooser: CodecChooser, chunks: number, isLinkFull: boolean): string => {
    for (let i = 1; i < chunks; i += 1) chooser.next(isLinkFull);
    const { codec, level } = chooser.next(isLinkFull);
    return `${codec}:${level}`;
  };
  const slow = chooserAt(12.5e6, 2);
  assert.equal(slow.next().level, 9);
  assert.equal(after(slow, 8, false), 'zstd:6');
  assert.equal(after(slow, 1000, false), 'zstd:1', 'a slow link never gets LZ4 this way');
  assert.equal(after(slow, 32, true), 'zstd:9', 'a long wait is not held against the link');
  const fast = chooserAt(450e6, 2);
  assert.equal(fast.best().codec, 'lz4');
  assert.equal(after(fast, 100, false), 'lz4:1');
  assert.equal(after(fast, 1000, true), 'zstd:2');
});

test('a slow, strong codec is used only while enough data is queued to keep the link busy', () => {
  const levelsAt = (wireBytesPerSec: number): number[] =>
    [0, 300e3, 1.2e6, 4e6].map(
      (bytes) => chooserAt(wireBytesPerSec, 2).next(undefined, bytes).level,
    );
  assert.deepEqual(levelsAt(25e6), [1, 1, 3, 6]);
  assert.deepEqual(levelsAt(1e6), [12, 12, 12, 12], 'on a slow wire, every byte counts for more');
});

test('the chooser picks zstd instead of LZ4 while enough data is queued to keep the link busy', () => {
  const codecs = [1e6, 12e6].map((bytes) => chooserAt(450e6, 2).next(undefined, bytes).codec);
  assert.deepEqual(codecs, ['lz4', 'zstd']);
});

test('a full send queue does not select a stronger codec while the link runs far below its known rate', () => {
  const levelAt = (bytesPerSec: number): number => {
    const chooser = new CodecChooser(2);
    chooser.setPolicy('adaptive', 'none', 0, 30e6);
    chooser.acknowledged(bytesPerSec, 1e6, false);
    for (let i = 0; i < 100; i += 1) chooser.next(true);
    return chooser.next().level;
  };
  assert.deepEqual([29e6, 15e6].map(levelAt), [12, 1]);
});

test("the first chunk's codec is chosen for the policy's link rate, until a slower rate is measured", () => {
  const chooser = new CodecChooser(2);
  const firstAt = (wireBytesPerSec: number): string => {
    chooser.setPolicy('adaptive', 'none', 0, wireBytesPerSec);
    const { codec, level } = chooser.next();
    return `${codec}:${level}`;
  };
  assert.deepEqual([30e6, 118e6, 390e6].map(firstAt), ['zstd:9', 'zstd:3', 'zstd:1']);
  chooser.acknowledged(390e6, 1e6, false);
  firstAt(390e6);
  chooser.acknowledged(30e6, 1e6, false);
  assert.equal(chooser.best().level, 9);
});

test('a CPU-starved host still compresses for a link known to be slow, and stops once the link proves fast', () => {
  const chooser = new CodecChooser(2);
  chooser.setPolicy('adaptive', 'none', 0, 118e6);
  const lz4 = run({ codec: 'lz4', level: 1 });
  for (let i = 0; i < 200; i += 1) chooser.encoded(MIB, lz4.cpuUs / 0.02, lz4, null);
  assert.equal(chooser.best().codec, 'lz4');
  chooser.acknowledged(1180e6, 1e6, false);
  assert.equal(chooser.best().codec, 'none');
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
        chooser.encoded(MIB, cpuUs + wait, { ...encoded, cpuUs }, null);
      };
      for (let i = 0; i < before; i += 1) encode(0, 0);
      // The stall hits one chunk on each of the two workers.
      encode(stolenUs, waitUs);
      encode(stolenUs, waitUs);
      const { codec, level } = chooser.best();
      assert.ok(codec === 'zstd' && level >= 3, `${codec}:${level} after ${before} chunks`);
    }
  }
});

test('slower links get stronger codecs, and a very fast link gets no compression', () => {
  const chosen = [5e9, 300e6, 150e6, 60e6, 25e6, 1e6].map((rate) => {
    const { codec, level } = chooserAt(rate, 2).best();
    return `${codec}:${level}`;
  });
  assert.deepEqual(chosen, ['none:0', 'lz4:1', 'zstd:1', 'zstd:3', 'zstd:6', 'zstd:12']);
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
      const { rival, ...choice } = chooser.next();
      chooser.encoded(MIB, 0, run(choice, part), rival === null ? null : run(rival, part));
    }
  };
  encode(0, 80);
  assert.equal(chooser.best().codec, 'none');
  encode(1, 4);
  assert.equal(chooser.best().codec, 'zstd');
});

test('an underused link makes the chooser try cheaper codecs, and a saturated link resets its rate estimate', () => {
  const chooser = chooserAt(12.5e6, 2);
  assert.equal(chooser.best().level, 9);
  for (let i = 0; i < 300; i += 1) chooser.acknowledged(10e6, 1e6, true);
  assert.equal(chooser.best().level, 9, 'that it was asked for little says nothing');
  for (let i = 0; i < 400; i += 1) {
    const [, , rate, ratio] = figuresOf(chooser.best());
    // The link carries everything that two workers can produce.
    chooser.acknowledged((2 * 0.85 * rate) / ratio, 1e6, true);
  }
  assert.equal(chooser.best().codec, 'none');
  for (let i = 0; i < 40; i += 1) chooser.acknowledged(12.5e6, 1e6, false);
  assert.equal(chooser.best().level, 9);
});

test('adaptive mode occasionally tries a neighbouring compression level on the same data, and fixed mode never does', () => {
  const chooser = chooserAt(25e6, 2);
  const turns = Array.from({ length: 100 }, () => chooser.next());
  assert.ok(turns.every(({ level }) => level === 6));
  const rivals = turns.flatMap(({ rival }) => (rival === null ? [] : [rival.level]));
  assert.deepEqual([...new Set(rivals)].sort(), [3, 9]);
  chooser.setPolicy('fixed', 'zstd', 3);
  for (let i = 0; i < 100; i += 1) {
    assert.deepEqual(chooser.next(), { codec: 'zstd', level: 3, rival: null });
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
