/**
 * Captures the physical memory of Linux guests for the codec benchmarks: one idle, one with a
 * key-value server under load, and one compiling C++. The client connects through QEMU's user-mode
 * network.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { freePort } from '../src/lab/free-ports.ts';
import { prepareLinuxVm } from '../src/lab/linux-guest.ts';
import { assert } from '../src/util/assert.ts';
import { GuestClient } from './headline/key-value/guest-client.ts';
import type { LoadPlan } from './headline/key-value/guest-load.ts';
import { LoadProcess } from './headline/key-value/load-process.ts';
import { killVm, launchVm, type PlainVm, type VmHandle } from './migration/qemu-vm.ts';
import { until } from './until.ts';

export type ImageKind = 'idle' | 'key-value server under load' | 'compiler run';

export interface ImagePlan {
  readonly directory: string;
  readonly kind: ImageKind;
  readonly memoryBytes: number;
}

const MIB = 2 ** 20;
const BOOT_WITHIN_MS = 300_000;
const IDLE_MS = 3_000;
const LOAD_MS = 5_000;
/** Once the guest uses this much anonymous memory, the compiler is in the middle of its work. */
const COMPILER_BYTES_MIN = 60 * MIB;
const PART_BYTES = 256 * 1024;
/** QEMU's user network always gives the guest this address. */
const INSIDE_ADDRESS = '10.0.2.15';
const INSIDE_PORT = 6000;
const SOURCE = [
  '#include <algorithm>\n#include <functional>\n#include <iostream>\n#include <map>\n#include <random>',
  '#include <regex>\n#include <sstream>\n#include <thread>\n#include <unordered_map>\n#include <variant>',
  'using Value = std::variant<int, double, std::string, std::map<std::string, int>>;',
  'int main() { std::regex words("(a|b)*c"); std::unordered_map<std::string, Value> all;',
  '  all["x"] = 1; std::vector<std::function<void()>> work; std::mt19937 random;',
  '  work.push_back([&] { std::cout << std::regex_match("abc", words) << random(); });',
  '  std::sort(work.begin(), work.end(), [](auto&, auto&) { return false; }); work[0](); }',
].join('\n');

/** Boots a VM, runs its workload, and returns a dump of its memory. The VM is then killed. */
export async function memoryImage({
  directory,
  kind,
  memoryBytes,
}: ImagePlan): Promise<Uint8Array> {
  const machine = await prepareLinuxVm('kv', memoryBytes, `dwcp.ip=${INSIDE_ADDRESS}`);
  const port = await freePort();
  const forward = `tcp:127.0.0.1:${port}-${INSIDE_ADDRESS}:${INSIDE_PORT}`;
  const vm: PlainVm = {
    qemu: machine.qemu,
    args: [
      ...machine.args.map((arg) => arg.replace('file:@RUN@/serial', 'file:@SERIAL@')),
      ...['-netdev', `user,id=net0,hostfwd=${forward}`],
      ...['-device', 'virtio-net-pci,netdev=net0,romfile='],
    ],
  };
  const name = kind.replaceAll(' ', '-');
  mkdirSync(join(directory, name), { recursive: true });
  const handle = await launchVm(vm, directory, name, []);
  try {
    await work(kind, { host: '127.0.0.1', port }, join(directory, name), memoryBytes);
    return await saved(handle, join(directory, `${name}.image`), memoryBytes);
  } finally {
    handle.qmp.close();
    await killVm(handle.running);
  }
}

async function saved({ qmp }: VmHandle, filename: string, size: number): Promise<Uint8Array> {
  await qmp.ask('stop');
  await qmp.ask('pmemsave', { val: 0, size, filename });
  return readFileSync(filename);
}

type GuestAddress = LoadPlan['at'];

async function work(
  kind: ImageKind,
  at: GuestAddress,
  directory: string,
  memoryBytes: number,
): Promise<void> {
  const client = await GuestClient.connect(at, BOOT_WITHIN_MS);
  try {
    if (kind === 'idle') await delay(IDLE_MS);
    else if (kind === 'compiler run') await compile(client, directory);
    else await serve(at, directory, memoryBytes);
  } finally {
    client.close();
  }
}

async function serve(at: GuestAddress, directory: string, memoryBytes: number): Promise<void> {
  const load = new LoadProcess([]);
  try {
    const versionsPath = join(directory, 'versions');
    const listPath = `${versionsPath}.files`;
    writeFileSync(versionsPath, '[]');
    const seeds = { seed: 1, imageSeed: 1 };
    const sizes = { fileBytes: Math.floor(memoryBytes * 0.4), freeBytesLeft: memoryBytes * 0.08 };
    await load.ask({ type: 'fill', at, ...seeds, ...sizes, listPath });
    await load.ask({
      type: 'load',
      at,
      seed: 1,
      versionsPath,
      listPath,
      operationsPerSec: 200,
      writeShare: 0.25,
    });
    await delay(LOAD_MS);
    const { fault, operations } = await load.report();
    assert(fault === null && operations > 0, `the guest serves: ${fault}`);
  } finally {
    load.kill();
  }
}

/**
 * Copies this machine's compiler and its libraries into the guest, and starts compiling a large
 * program.
 */
async function compile(client: GuestClient, directory: string): Promise<void> {
  const source = join(directory, 'program.cc');
  writeFileSync(source, SOURCE);
  const run = (command: string, ...args: readonly string[]): string =>
    execFileSync(command, args, { encoding: 'utf8' });
  run('g++', '-std=c++17', '-E', source, '-o', join(directory, 'program.ii'));
  const compiler = run('g++', '-print-prog-name=cc1plus').trim();
  const libraries = [...run('ldd', compiler).matchAll(/(\/\S+) \(0x/g)].map(
    (match) => match[1] ?? '',
  );
  for (const path of [compiler, join(directory, 'program.ii'), ...libraries])
    await send(client, path);
  const loader = libraries.map((path) => basename(path)).find((name) => name.startsWith('ld-'));
  assert(loader !== undefined, 'a compiler has a loader');
  const argv = [
    ...[`/files/${loader}`, '--library-path', '/files', '/files/cc1plus', '-quiet', '-O2'],
    ...['/files/program.ii', '-o', '/files/program.s'],
  ];
  await client.ask('run', '', Buffer.from(argv.join('\0')));
  await until(
    async () => {
      const { value } = await client.ask('memory');
      const anonKib = /AnonPages:\s+(\d+) kB/.exec(value?.toString('latin1') ?? '')?.[1];
      return Number(anonKib ?? 0) * 1024 > COMPILER_BYTES_MIN;
    },
    'the compiler works',
    { withinMs: BOOT_WITHIN_MS },
  );
}

async function send(client: GuestClient, path: string): Promise<void> {
  const bytes = readFileSync(path);
  for (let from = 0; from < bytes.length; from += PART_BYTES) {
    const part = bytes.subarray(from, from + PART_BYTES);
    const { isFull } = await client.ask('append', basename(path), part);
    assert(!isFull, `the guest has room for ${path}`);
  }
}
