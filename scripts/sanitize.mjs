// Builds the engine and its fuzzers with sanitizers and runs them for a bounded time each.
// Usage: node scripts/sanitize.mjs [--seconds N] [NAME-PART...]
// They start from the seed that .ci/seed prints, or from DWCP_SEED.
import { execFile, execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { gunzipSync } from 'node:zlib';
import { setUp } from './setup.mjs';

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const out = join(root, 'build/sanitize');
const objectsFolder = join(out, 'objects');
let idle = availableParallelism();
/** Compilations that wait for a free CPU. */
const queue = [];
/** The promise of each object file's path, by source file and sanitizer. */
const objects = new Map();
const options = process.argv.slice(2);
const secondsAt = options.indexOf('--seconds');
const seconds = secondsAt < 0 ? null : Number(options.splice(secondsAt, 2)[1]);
const seed = execFileSync(join(root, '.ci/seed'), { encoding: 'utf8' }).trim();

const flags = ['-std=c++17', '-g', '-O1', '-fno-omit-frame-pointer', '-Wall', '-Wextra', '-Werror'];
const common = [...flags, '-fno-sanitize-recover=all', '-pthread', '-Inative'];
const codec = sources('native/codec');
const memory = sources('native/memory');
const cache = [...sources('native/cache'), ...sources('native/crypto')];
const rdma = sources('native/rdma');
const core = sources('native/core');
const engine = [...sources('native/engine'), ...core, ...rdma, ...cache, ...memory, ...codec];
const qemu = ['multifd_parser', 'stream_parser', 'stream_writer', 'token_reader'].map(
  (name) => `native/qemu/${name}.cc`,
);
const relay = [
  ...sources('native/qemu'),
  'native/engine/local_socket.cc',
  'native/writes/look_ahead.cc',
  'native/codec/delta.cc',
  ...memory,
];
const transcoder = [
  'native/engine/frame.cc',
  ...sources('native/relay'),
  ...qemu,
  ...codec,
  ...cache,
  ...memory,
];

/** `-fsanitize=fuzzer` supplies its own main. An input that crashes is saved next to the binary. */
const runs = [
  {
    name: 'frame_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/frame_fuzz.cc', 'native/engine/frame.cc', 'native/memory/page_kernels.cc'],
    seconds: 20,
    args: (time) => fuzzing(time, 40000),
  },
  {
    name: 'link_core_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/link_core_fuzz.cc', 'native/core/link_core.cc'],
    seconds: 10,
    args: (time) => fuzzing(time, 4096),
  },
  {
    name: 'staging_target_property',
    sanitize: 'address,undefined',
    files: ['native/fuzz/staging_target_property.cc'],
    seconds: 1,
    args: () => [],
  },
  {
    name: 'page_batches_property',
    sanitize: 'address,undefined',
    files: [
      'native/fuzz/page_batches_property.cc',
      'native/core/page_batches.cc',
      'native/memory/page_set.cc',
    ],
    seconds: 1,
    args: () => [],
  },
  {
    name: 'storage_account_property',
    sanitize: 'address,undefined',
    files: ['native/fuzz/storage_account_property.cc'],
    seconds: 1,
    args: () => [],
  },
  {
    name: 'ring_window_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/ring_window_fuzz.cc'],
    seconds: 10,
    args: (time) => fuzzing(time, 4096),
  },
  {
    name: 'guard_message_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/guard_message_fuzz.cc', 'native/guard/message.cc'],
    seconds: 10,
    args: (time) => fuzzing(time, 512),
  },
  {
    name: 'qemu_stream_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/qemu_stream_fuzz.cc', ...relay],
    seconds: 20,
    args: (time) => fromRealStreams('qemu-corpus', time),
  },
  ...[
    ['qemu_relay_faults', 'address,undefined', 'qemu_relay_faults.cc'],
    ['qemu_relay_races', 'thread', 'qemu_relay_faults.cc'],
    ['multifd_faults', 'address,undefined', 'multifd_faults.cc'],
    ['multifd_races', 'thread', 'multifd_faults.cc'],
  ].map(([name, sanitize, program]) => ({
    name,
    sanitize,
    files: [`native/fuzz/${program}`, ...relay],
    seconds: 10,
    args: (time) => [String(time), seed],
  })),
  {
    name: 'codec_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/codec_fuzz.cc', 'native/engine/frame.cc', ...codec, ...memory],
    seconds: 20,
    args: (time) => fuzzing(time, 40000),
  },
  {
    name: 'chain_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/chain_fuzz.cc', 'native/engine/frame.cc', ...codec, ...memory],
    seconds: 10,
    args: (time) => fuzzing(time, 2000),
  },
  {
    name: 'delta_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/delta_fuzz.cc', 'native/codec/delta.cc', ...memory],
    seconds: 10,
    args: (time) => [...fuzzing(time, 4200), '-len_control=0'],
  },
  {
    name: 'cache_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/cache_fuzz.cc', 'native/engine/content_exchange.cc', ...cache, ...memory],
    seconds: 10,
    args: (time) => fuzzing(time, 4096),
  },
  {
    name: 'transcoder_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/transcoder_fuzz.cc', ...transcoder],
    seconds: 10,
    args: (time) => [...fuzzing(time, 600), '-len_control=0'],
  },
  {
    name: 'transcoder_stream_fuzz',
    sanitize: 'fuzzer,address,undefined',
    files: ['native/fuzz/transcoder_stream_fuzz.cc', ...transcoder],
    seconds: 10,
    args: (time) => fromRealStreams('transcoder-corpus', time),
  },
  {
    name: 'codec_property',
    sanitize: 'address,undefined',
    files: ['native/fuzz/codec_property.cc', 'native/engine/frame.cc', ...codec, ...memory],
    seconds: 10,
    args: (time) => [String(time), seed],
  },
  {
    name: 'engine_timers',
    sanitize: 'address,undefined',
    files: ['native/fuzz/engine_timers.cc', ...engine],
    seconds: 1,
    args: () => [],
  },
  {
    name: 'engine_faults',
    sanitize: 'address,undefined',
    files: ['native/fuzz/engine_faults.cc', ...engine],
    seconds: 15,
    args: (time) => [String(time), seed],
  },
  {
    name: 'engine_races',
    sanitize: 'thread',
    files: ['native/fuzz/engine_faults.cc', ...engine],
    seconds: 15,
    args: (time) => [String(time), seed],
  },
];

setUp({ tests: true });
rmSync(objectsFolder, { recursive: true, force: true });
mkdirSync(objectsFolder, { recursive: true });
const wanted = runs.filter(
  ({ name }) => options.length === 0 || options.some((part) => name.includes(part)),
);
if (wanted.length === 0) {
  console.error(`nothing to sanitize matches ${options.join(' ')}`);
  process.exit(1);
}
// One run per CPU, because most fuzzers are single-threaded.
const waiting = [...wanted];
let failed = 0;
const worker = async () => {
  for (let run = waiting.shift(); run !== undefined; run = waiting.shift()) {
    try {
      if (await sanitize(run)) continue;
    } catch (error) {
      console.error(error);
    }
    failed += 1;
  }
};
await Promise.all(Array.from({ length: availableParallelism() }, worker));
process.exit(failed === 0 ? 0 : 1);

async function sanitize(run) {
  const binary = await build(run);
  const time = seconds ?? run.seconds;
  let { status, output } = await start(binary, run.args(time), time);
  // This compiler's ThreadSanitizer fails with the high ASLR entropy of some kernels, so retry
  // without ASLR.
  if (/unexpected memory mapping/.test(output)) {
    ({ status, output } = await start('setarch', ['-R', binary, ...run.args(time)], time));
  }
  const last = output.trim().split('\n');
  const passed = status === 0;
  if (!passed) console.error(last.slice(-80).join('\n'));
  const summary = last.findLast((line) => /^Done|rounds=/.test(line)) ?? `status ${status}`;
  console.log(`sanitize: ${run.name} (${run.sanitize}) ${passed ? 'clean' : 'FAILED'}: ${summary}`);
  return passed;
}

function start(command, args, time) {
  const options = {
    cwd: out,
    maxBuffer: 2 ** 28,
    timeout: (time + 60) * 1000,
    env: { ...process.env, ASAN_OPTIONS: 'abort_on_error=1', UBSAN_OPTIONS: 'print_stacktrace=1' },
  };
  return new Promise((resolve) => {
    execFile(command, args, options, (error, stdout, stderr) => {
      resolve({
        status: error === null ? 0 : (error.code ?? error.signal),
        output: stdout + stderr,
      });
    });
  });
}

function fuzzing(time, inputBytesMax) {
  const limits = [`-max_total_time=${time}`, `-max_len=${inputBytesMax}`];
  return [...limits, `-seed=${seed}`, `-artifact_prefix=${out}/`];
}

/** The arguments for a fuzzer whose seed corpus is streams captured from a real QEMU. */
function fromRealStreams(folder, time) {
  const corpus = join(out, folder);
  unpackStreams(corpus);
  return [...fuzzing(time, 60000), corpus];
}

/**
 * Writes the seed corpus. Each stream gets a leading byte that selects the piece size and the
 * parser (main or multifd).
 */
function unpackStreams(corpus) {
  const folder = join(root, 'test/native/qemu-streams');
  mkdirSync(corpus, { recursive: true });
  for (const name of readdirSync(folder)) {
    const bytes = gunzipSync(readFileSync(join(folder, name)));
    const isMain = bytes.subarray(0, 4).toString('latin1') === 'QEVM';
    const how = Buffer.from([isMain ? 0x11 : 0x91]);
    writeFileSync(join(corpus, name), Buffer.concat([how, bytes.subarray(0, 50_000)]));
  }
}

function sources(folder) {
  return readdirSync(join(root, folder), { recursive: true })
    .filter((name) => name.endsWith('.cc'))
    .map((name) => join(folder, name));
}

async function build({ name, sanitize, files }) {
  const binary = join(out, name);
  const made = await Promise.all(files.map((file) => objectOf(file, sanitize)));
  const libraries = ['-llz4', '-lzstd', '-lcrypto'];
  await compile([`-fsanitize=${sanitize}`, ...made, ...libraries, '-o', binary]);
  return binary;
}

/** Compiles each file once per sanitizer setting, however many programs use it. */
function objectOf(file, sanitize) {
  const key = `${sanitize}-${file}`.replace(/[^\w]/g, '-');
  const known = objects.get(key);
  if (known !== undefined) return known;
  const path = join(objectsFolder, `${key}.o`);
  const made = compile([`-fsanitize=${sanitize}`, '-c', file, '-o', path]).then(() => path);
  objects.set(key, made);
  return made;
}

/** Runs the compiler, with at most one process per CPU. */
async function compile(args) {
  while (idle === 0) await new Promise((resolve) => queue.push(resolve));
  idle -= 1;
  try {
    await promisify(execFile)('clang++', [...common, ...args], { cwd: root });
  } finally {
    idle += 1;
    queue.shift()?.();
  }
}
