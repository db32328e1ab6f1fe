/**
 * The command line of a lab. `[--limit SEC] [--memory MIB] [--exchange FOLDER] COMMAND...` runs the
 * command on an emulated host and exits with its status, or with 124 on timeout. The command starts
 * in the checkout and sees this machine's files. Its writes are discarded, except those in
 * $LAB_EXCHANGE.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { constants } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { checkout } from '../../../src/util/checkout.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { type Machine, runInGuest } from './guest.ts';

const FAILED_STATUS = 125;
const USAGE_STATUS = 2;
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

/**
 * Five-level paging, byte-wise string copies (ERMS) and SMAP are all slow to emulate. Linux 6.1
 * crashes on a processor that has FSRM without ERMS. With a second processor, QEMU sometimes aborts
 * during the boot.
 */
export const ONE_PROCESSOR: readonly string[] = [
  '-cpu',
  'max,la57=off,erms=off,fsrm=off,smap=off',
  '-smp',
  '1',
];

export interface Lab extends Pick<Machine, 'hardware' | 'bootsMax'> {
  /** As in `npm run lab:NAME`. */
  readonly name: string;
  /** The guest image's name in scripts/guests/linux.mjs. */
  readonly guest: string;
  /** A shell script that makes the lab's devices. */
  readonly setUp: string;
  /** Added to the command's environment. */
  readonly environment: Readonly<Record<string, string>>;
  readonly defaultLimitSec: number;
}

interface CommandOptions {
  readonly limitMs: number;
  readonly memoryMib: number;
  readonly exchange: string;
  readonly command: readonly string[];
}

/** Our options end where the command begins. */
function parseOptions(lab: Lab, args: readonly string[]): CommandOptions {
  let at = 0;
  while (args[at]?.startsWith('--') === true && args[at] !== '--') {
    at += args[at]?.includes('=') === true ? 1 : 2;
  }
  const { values } = parseArgs({
    args: args.slice(0, at),
    options: {
      limit: { type: 'string', default: `${lab.defaultLimitSec}` },
      memory: { type: 'string', default: '2048' },
      exchange: { type: 'string', default: join(checkout, 'build/lab/exchange') },
    },
  });
  const command = args.slice(args[at] === '--' ? at + 1 : at);
  const limitMs = Number(values.limit) * 1000;
  const memoryMib = Number(values.memory);
  if (command.length === 0 || !(limitMs > 0) || !(memoryMib >= 256)) {
    throw new DwcpError('ERR_DWCP_USAGE', 'no command for the lab, or limits that are no numbers', {
      hint: `npm run lab:${lab.name} -- [--limit SEC] [--memory MIB] [--exchange FOLDER] COMMAND...`,
    });
  }
  return { limitMs, memoryMib, exchange: resolve(values.exchange), command };
}

function machineOf({ guest, hardware, bootsMax }: Lab, memoryMib: number): Machine {
  const script = <T>(...argv: readonly string[]): T => {
    const [path = '', ...args] = argv;
    const output = execFileSync(process.execPath, [join(checkout, 'scripts', path), ...args], {
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    return JSON.parse(output) as T;
  };
  const qemu = script<Machine['qemu']>('qemu.mjs');
  const { kernel, initrd } = script<Machine>('guests/linux.mjs', guest);
  return { qemu, kernel, initrd, memoryMib, hardware, bootsMax };
}

async function run(lab: Lab): Promise<number> {
  const options = parseOptions(lab, process.argv.slice(2));
  mkdirSync(options.exchange, { recursive: true });
  const environment = Object.fromEntries(
    Object.entries(process.env).filter((each): each is [string, string] => each[1] !== undefined),
  );
  // The lab reaches no server, and Node 20 would parse these at the start of every process.
  delete environment['NODE_EXTRA_CA_CERTS'];
  const guest = runInGuest(machineOf(lab, options.memoryMib), {
    directory: checkout,
    exchange: options.exchange,
    limitMs: options.limitMs,
    setUp: lab.setUp,
    command: options.command,
    environment: { ...environment, ...lab.environment, LAB_EXCHANGE: options.exchange },
    onOutput: (stream, bytes) => process[stream].write(bytes),
  });
  for (const signal of SIGNALS) {
    process.once(signal, () => {
      guest.kill();
      process.exit(128 + constants.signals[signal]);
    });
  }
  return await guest.status;
}

/** Reads the process's arguments, and sets its exit code. */
export async function labCommand(lab: Lab): Promise<void> {
  try {
    process.exitCode = await run(lab);
  } catch (error) {
    if (!(error instanceof DwcpError)) throw error;
    console.error(`lab: ${error.message}\n${error.hint ?? ''}`);
    process.exitCode = error.code === 'ERR_DWCP_USAGE' ? USAGE_STATUS : FAILED_STATUS;
  }
}
