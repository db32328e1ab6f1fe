/** Sits between an NBD client and QEMU, to count requests and to stand in for another server. */
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { parentPort, workerData } from 'node:worker_threads';

const OPTION_GO = 7;
const ASKS_EXTENDED = Buffer.from('49484156454f50540000000b00000000', 'hex');
const UNSUPPORTED = Buffer.from('0003e889045565a90000000b8000000100000000', 'hex');
const COMMAND = { write: 1, cache: 5, zeros: 6, status: 7 };
const EXTENDED_MAGIC = 0x21e41c71;

interface TapOptions {
  /** As QEMU before 8.2, which has no extended headers. */
  readonly isOlder?: boolean;
  readonly ignoresZeros?: boolean;
}

export interface Tap {
  statusRequests: number;
  isExtended: boolean;
  close(): void;
}

export async function tapNbd(path: string, serverPath: string, options: TapOptions): Promise<Tap> {
  const server = createServer((client) => {
    const qemu = connect(serverPath).on('error', () => client.destroy());
    qemu.pipe(client).on('error', () => qemu.destroy());
    const parser = parse(tap, options);
    let wanted = parser.next().value;
    let pending = Buffer.alloc(0);
    client.on('end', () => qemu.end());
    client.on('data', (bytes) => {
      pending = Buffer.concat([pending, bytes]);
      while (pending.length >= wanted) {
        const part = pending.subarray(0, wanted);
        pending = pending.subarray(wanted);
        wanted = parser.next(part).value;
        if (options.isOlder && part.equals(ASKS_EXTENDED)) client.write(UNSUPPORTED);
        else qemu.write(part);
      }
    });
  });
  const tap: Tap = { statusRequests: 0, isExtended: false, close: () => server.close() };
  await once(server.listen(path), 'listening');
  return tap;
}

/** Yields the length of the client's next part, and may change that part. */
function* parse(tap: Tap, options: TapOptions): Generator<number, never, Buffer> {
  yield 4;
  for (let option = 0; option !== OPTION_GO; ) {
    const head = yield 16;
    option = head.readUInt32BE(8);
    yield head.readUInt32BE(12);
  }
  for (;;) {
    const head = yield 8;
    const command = head.readUInt16BE(6);
    tap.isExtended = head.readUInt32BE(0) === EXTENDED_MAGIC;
    if (command === COMMAND.status) tap.statusRequests += 1;
    if (options.ignoresZeros && command === COMMAND.zeros) head.writeUInt16BE(COMMAND.cache, 6);
    const rest = yield tap.isExtended ? 24 : 20;
    if (command === COMMAND.write) yield rest.readUInt32BE(rest.length - 4);
  }
}

if (parentPort !== null) {
  await tapNbd(...(workerData as Parameters<typeof tapNbd>));
  parentPort.postMessage('listening');
}
