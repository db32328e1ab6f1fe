/** Sends numbered datagrams from a to b, and reports which of them arrive. */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import type { Wan } from '../../src/lab/wan/wan.ts';
import { until } from '../util/until.ts';

const END = fileURLToPath(new URL('datagrams-end.js', import.meta.url));
const HEADER_BYTES = 28;

/** Resolves with the numbers that arrived, in order. `ipBytes` includes the headers. */
export async function throwDatagrams(
  wan: Wan,
  count: number,
  ipBytes = 100,
  onAllTaken: () => Promise<unknown> = async () => {},
): Promise<readonly number[]> {
  const [enter = '', ...rest] = [...wan.enter.b, process.execPath, END, 'receive'];
  const receiver = spawn(enter, rest, { stdio: ['pipe', 'pipe', 'inherit'] });
  const lines = createInterface({ input: receiver.stdout })[Symbol.asyncIterator]();
  const { value: pid } = await lines.next();
  const { ab: before } = await wan.stats();
  const send = [END, 'send', wan.addresses.b, `${count}`, `${ipBytes - HEADER_BYTES}`, `${pid}`];
  const [command = '', ...args] = [...wan.enter.a, process.execPath, ...send];
  await promisify(execFile)(command, args);
  // Packets that wait in the device are not counted yet.
  const isCounted = async () => (await wan.stats()).ab.packets >= before.packets + count;
  await until(isCounted, 'the link has taken every packet', { seen: () => wan.stats() });
  await onAllTaken();
  await drained(wan);
  receiver.stdin.end();
  const { value } = await lines.next();
  await once(receiver, 'close');
  return JSON.parse(value ?? '') as number[];
}

/** Waits until every packet has been delivered or dropped. */
async function drained(wan: Wan): Promise<void> {
  const isDrained = async (): Promise<boolean> => {
    const { ab } = await wan.stats();
    return ab.deliveredPackets + ab.lostPackets + ab.queueDrops + ab.cutDrops === ab.packets;
  };
  await until(isDrained, 'every packet is delivered or dropped', { seen: () => wan.stats() });
}
