/** Writes and loads QEMU's migration stream. This process stands in for the destination QEMU. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { fstatSync, mkdtempSync, readFileSync, rmSync, statSync, writeSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { gunzipSync } from 'node:zlib';
import { sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import { createRegion, type NativeRegion } from '../../../src/native.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';

export const DEVICES: Buffer = Buffer.from('\x04the device state');
const [ZERO, RAM_SIZE, PAGE, END, CONTINUE] = [2, 4, 8, 0x10, 0x20];
const COMMAND = 8;
const SECTION = Buffer.of(0, 0, 0, 2);
const RAM_START = Buffer.from('\x03ram\0\0\0\0\0\0\0\x04', 'latin1');

export const word = (value: number): Buffer =>
  Buffer.from(value.toString(16).padStart(16, '0'), 'hex');
export const text = (name: string): Buffer => Buffer.from([name.length, ...Buffer.from(name)]);
const FOOTER = Buffer.concat([word(END), Buffer.of(0x7e), SECTION]);

/** A stream that a real QEMU wrote. */
export function recorded(name: string): Buffer {
  return gunzipSync(readFileSync(`test/native/qemu-streams/${name}.gz`));
}

/** A page record. Without `content`, the page is zero. */
export function record(block: string, page: number, content?: Buffer): Buffer {
  const head = word(page * PAGE_BYTES + (content === undefined ? ZERO : PAGE));
  return Buffer.concat([head, text(block), content ?? Buffer.of(0)]);
}

/** The stream up to its first page, for blocks of these sizes in pages. */
export function headOf(blocks: Readonly<Record<string, number>>): Buffer {
  const sizes = Object.entries(blocks).map(([name, pages]) => [name, pages * PAGE_BYTES] as const);
  return Buffer.concat([
    ...[Buffer.from('QEVM'), Buffer.of(0, 0, 0, 3), Buffer.of(1), SECTION, RAM_START],
    word(sizes.reduce((sum, [, bytes]) => sum + bytes, RAM_SIZE)),
    ...sizes.flatMap(([name, bytes]) => [text(name), word(bytes)]),
    FOOTER,
  ]);
}

export function partOf(records: readonly Buffer[]): Buffer {
  return Buffer.concat([Buffer.of(2), SECTION, ...records, FOOTER]);
}

export function streamOf(
  blocks: Readonly<Record<string, number>>,
  records: readonly Buffer[],
): Buffer {
  return Buffer.concat([headOf(blocks), Buffer.of(3), SECTION, ...records, FOOTER, DEVICES]);
}

/** Where this process has mapped the file of a loaded RAM block. */
export function addressOfBlock(fd: number): bigint {
  const { ino } = fstatSync(fd);
  const block = sharedFiles(process.pid).find(({ path }) => statSync(path).ino === ino);
  return block?.address ?? assert.fail('the block is not mapped');
}

/** Loads a stream that arrives in pieces, as QEMU does, into one mapped file for each RAM block. */
export class Loader {
  readonly blocks: Map<string, NativeRegion> = new Map();
  /** All bytes so far. */
  bytes: Buffer = Buffer.alloc(0);
  /** The RAM when the first byte of device state arrived. */
  ramAtDevices: Map<string, Buffer> | null = null;
  #at = 0;
  readonly #steps = this.#load();

  readonly #oldByte: number;

  /** `oldByte` fills the RAM before the load. */
  constructor(t: TestContext, oldByte = 0) {
    this.#oldByte = oldByte;
    t.after(() => {
      for (const region of this.blocks.values()) region.close();
    });
  }

  push(bytes: Buffer): this {
    this.bytes = Buffer.concat([this.bytes, bytes]);
    this.#steps.next();
    return this;
  }

  /** The bytes after the RAM. */
  get devices(): Buffer {
    return this.bytes.subarray(this.ramAtDevices === null ? this.bytes.length : this.#at);
  }

  ram(): Map<string, Buffer> {
    const read = ({ fd }: NativeRegion) => readFileSync(`/proc/self/fd/${fd}`);
    return new Map([...this.blocks].map(([name, region]) => [name, read(region)]));
  }

  #addBlock(name: string, sizeBytes: number): NativeRegion {
    const region = createRegion({ name: 'ram', sizeBytes });
    if (this.#oldByte !== 0)
      writeSync(region.fd, Buffer.alloc(sizeBytes, this.#oldByte), 0, sizeBytes, 0);
    this.blocks.set(name, region);
    return region;
  }

  *#take(count: number): Generator<void, Buffer> {
    while (this.bytes.length < this.#at + count) yield;
    this.#at += count;
    return this.bytes.subarray(this.#at - count, this.#at);
  }

  *#word(): Generator<void, number> {
    return Number((yield* this.#take(8)).readBigUInt64BE());
  }

  *#text(): Generator<void, string> {
    return (yield* this.#take((yield* this.#take(1)).readUInt8())).toString();
  }

  *#load(): Generator<void, void> {
    while (!this.bytes.includes(RAM_START)) yield;
    this.#at = this.bytes.indexOf(RAM_START) + RAM_START.length;
    for (let left = (yield* this.#word()) - RAM_SIZE; left > 0; ) {
      left -= this.#addBlock(yield* this.#text(), yield* this.#word()).sizeBytes;
    }
    let block = '';
    for (let type = 1; ; ) {
      for (let head = yield* this.#word(); head !== END; head = yield* this.#word()) {
        const flags = head % PAGE_BYTES;
        if ((flags & (ZERO | PAGE)) === 0) return;
        if ((flags & CONTINUE) === 0) block = yield* this.#text();
        const content = yield* this.#take(flags & PAGE ? PAGE_BYTES : 1);
        const page = flags & PAGE ? content : Buffer.alloc(PAGE_BYTES);
        const { fd } = this.blocks.get(block) ?? { fd: -1 };
        writeSync(fd, page, 0, PAGE_BYTES, head - flags);
      }
      yield* this.#take(5);
      if (type === 3) break;
      do {
        type = (yield* this.#take(1)).readUInt8();
        if (type === COMMAND) yield* this.#take((yield* this.#take(4)).readUInt16BE(2));
      } while (type === COMMAND);
      yield* this.#take(4);
    }
    while (this.bytes.length === this.#at) yield;
    this.ramAtDevices = this.ram();
  }
}

export function socketPath(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-stream-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  return join(directory, 's');
}

export interface FakeQemu {
  readonly path: string;
  readonly loader: Loader;
  /** The agent's connection. QEMU reads from it unless it was started paused. */
  readonly socket: Promise<Socket>;
}

export function startFakeQemu(
  t: TestContext,
  { oldByte = 0, isPaused = false }: { oldByte?: number; isPaused?: boolean } = {},
): FakeQemu {
  const [path, loader] = [socketPath(t), new Loader(t, oldByte)];
  const server = createServer({ pauseOnConnect: isPaused, allowHalfOpen: true }).listen(path);
  t.after(() => server.close());
  const socket = once(server, 'connection').then(([near]: Socket[]) => {
    const connection = near as Socket;
    t.after(() => connection.destroy());
    connection.on('error', () => {}).on('data', (piece: Buffer) => loader.push(piece));
    return connection;
  });
  return { path, loader, socket };
}
