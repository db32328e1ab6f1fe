/**
 * A process at one end of an emulated link. `receive` prints its pid, and when its input closes,
 * the numbers that arrived, in order. `send ADDRESS COUNT BYTES RECEIVER` sends numbered datagrams
 * in small batches, so that no buffer overflows.
 */
import { createSocket } from 'node:dgram';
import { readFileSync } from 'node:fs';
import { setTimeout as delay } from 'node:timers/promises';
import { until } from '../util/until.ts';

const PORT = 5300;
const RECEIVE_BUFFER_BYTES = 2 ** 22;
const STEP_DATAGRAMS = 50;
const STEP_MS = 5;
/** After this long without a datagram, the receiver assumes that it has read everything. */
const QUIET_MS = 50;

/** A socket with a receive queue that is not empty, in /proc/net/udp. */
const UNREAD = / 07 [0-9A-F]{8}:(?!0{8})/;

async function send(
  address: string,
  count: number,
  bytes: number,
  receiver: string,
): Promise<void> {
  const socket = createSocket('udp4');
  for (let number = 0; number < count; number += 1) {
    const datagram = Buffer.alloc(bytes);
    datagram.writeUInt32BE(number);
    await new Promise<void>((resolve, reject) =>
      socket.send(datagram, PORT, address, (error) => (error ? reject(error) : resolve())),
    );
    if (number % STEP_DATAGRAMS !== STEP_DATAGRAMS - 1) continue;
    // The kernel may cap the buffer at some hundred datagrams, so a stalled receiver would lose the rest.
    await delay(STEP_MS);
    const isRead = () => !UNREAD.test(readFileSync(`/proc/${receiver}/net/udp`, 'utf8'));
    await until(isRead, 'the receiver has read everything', { everyMs: STEP_MS });
  }
  socket.close();
}

function receive(): void {
  const socket = createSocket({ type: 'udp4', recvBufferSize: RECEIVE_BUFFER_BYTES });
  const numbers: number[] = [];
  socket.on('message', (datagram) => numbers.push(datagram.readUInt32BE()));
  socket.bind(PORT, () => console.log(`${process.pid}`));
  // What was delivered may still wait in the socket.
  const end = (known: number): void => {
    if (numbers.length > known) return void setTimeout(end, QUIET_MS, numbers.length);
    console.log(JSON.stringify(numbers));
    socket.close();
  };
  process.stdin.resume().once('end', () => setTimeout(end, QUIET_MS, -1));
}

const [verb, address = '', count, bytes, receiver = ''] = process.argv.slice(2);
if (verb === 'send') await send(address, Number(count), Number(bytes), receiver);
else receive();
