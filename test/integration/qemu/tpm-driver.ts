/**
 * Drives a VM's TPM as its guest would, through the registers of `tpm-tis`. QEMU's qtest socket
 * reaches them, so no operating system has to boot.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { until } from '../../util/until.ts';

const REGISTER = { access: 0xfed4_0000, status: 0xfed4_0018, data: 0xfed4_0024 };
const STATUS = { ready: 0x40, go: 0x20, hasData: 0x10 };
const REQUEST_USE = 2;

const OWNER = '40000001';
const INDEX = '01500001';
const EMPTY_PASSWORD = '00000009 40000009 0000 00 0000';
const PCR = '00000010';

/** Each is a tag, then a command code with its parameters. */
export const TPM2 = {
  startup: '8001 00000144 0000',
  extend: `8002 00000182 ${PCR} ${EMPTY_PASSWORD} 00000001 000b ${'5a'.repeat(32)}`,
  readPcr: '8001 0000017e 00000001 000b 03 000001',
  defineIndex: `8002 0000012a ${OWNER} ${EMPTY_PASSWORD} 0000 000e ${INDEX} 000b 00020002 0000 0008`,
  write: (text: string): string =>
    `8002 00000137 ${OWNER} ${INDEX} ${EMPTY_PASSWORD} 0008 ${hexOf(text)} 0000`,
  read: `8002 0000014e ${OWNER} ${INDEX} ${EMPTY_PASSWORD} 0008 0000`,
} as Readonly<Record<'startup' | 'extend' | 'readPcr' | 'defineIndex' | 'read', string>> & {
  write(text: string): string;
};

export const TPM12: Readonly<Record<'startup' | 'extend' | 'readPcr', string>> = {
  startup: '00c1 00000099 0001',
  extend: `00c1 00000014 ${PCR} ${'5a'.repeat(20)}`,
  readPcr: `00c1 00000015 ${PCR}`,
};

/** The eight bytes that `TPM2.write` stores. */
export function hexOf(text: string): string {
  return Buffer.from(text.padEnd(8)).toString('hex');
}

/** Inserts the command's length. */
export function commandBytes(command: string): Buffer {
  const bytes = Buffer.from(command.replace(' ', '00000000').replaceAll(' ', ''), 'hex');
  bytes.writeUInt32BE(bytes.length, 2);
  return bytes;
}

/** Runs the commands, each of which must succeed, and returns the last answer in hex. */
export async function askTpm(qtestPath: string, ...commands: readonly string[]): Promise<string> {
  const socket = connect(qtestPath);
  await once(socket, 'connect');
  const lines = createInterface(socket)[Symbol.asyncIterator]();
  const ask = async (line: string): Promise<number> => {
    socket.write(`${line}\n`);
    return Number(String((await lines.next()).value).slice('OK '.length));
  };
  const hasData = async () => ((await ask(`readb ${REGISTER.status}`)) & STATUS.hasData) !== 0;
  let answer = '';
  try {
    await ask(`writeb ${REGISTER.access} ${REQUEST_USE}`);
    for (const command of commands) {
      await ask(`writeb ${REGISTER.status} ${STATUS.ready}`);
      for (const byte of commandBytes(command)) await ask(`writeb ${REGISTER.data} ${byte}`);
      await ask(`writeb ${REGISTER.status} ${STATUS.go}`);
      await until(hasData, 'the TPM answers');
      const bytes: number[] = [];
      while (await hasData()) bytes.push(await ask(`readb ${REGISTER.data}`));
      answer = Buffer.from(bytes).toString('hex');
      assert.equal(answer.slice(12, 20), '00000000', `the result of ${command}`);
    }
    return answer;
  } finally {
    socket.destroy();
  }
}
