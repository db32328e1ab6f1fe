/**
 * The VM of the case `real-guest`: a Linux guest with a key-value server, most of whose
 * memory holds files and values. The VM is booted, filled, put under load and saved once, and every
 * migration starts from that state.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { prepareLinuxVm } from '../../../src/lab/linux-guest.ts';
import { assert } from '../../../src/util/assert.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import {
  killVm,
  launchVm,
  type SavedVm,
  saveVm,
  withOneSerialFile,
  withPrivateRam,
} from '../../migration/qemu-vm.ts';
import { GUEST_ADDRESS, GUEST_MAC, GUEST_PORT, GUEST_TAP } from './guest-lan.ts';
import type { LoadCommand, LoadMessage, LoadPlan, LoadReport } from './guest-load.ts';

export interface KeyValueVm extends SavedVm {
  readonly load: LoadPlan;
}

export interface GuestPlan {
  readonly directory: string;
  /** Where the VM is saved. Default: `directory`. */
  readonly stateDirectory?: string;
  /** Distinguishes the saved VMs in one directory. */
  readonly name: string;
  readonly memoryBytes: number;
  readonly enterClient: readonly string[];
  readonly operationsPerSec: number;
  readonly writeShare: number;
  readonly seed: number;
}

const MIB = 2 ** 20;
/** The seed is fixed, so that every VM has the same programs and documents. */
const IMAGE_SEED = 1;
const FILE_SHARE = 0.4;
const FREE_SHARE = 0.08;
/** The free memory that keeps the guest's kernel from reclaiming. */
const FREE_BYTES_MIN = 24 * MIB;
const WARM_UP_MS = 3_000;
const ANSWER_WITHIN_MS = 600_000;

/** The VM and its load, with the paths at which {@link saveGuest} leaves their state. */
export async function keyValueVm(plan: GuestPlan): Promise<KeyValueVm> {
  const {
    name,
    memoryBytes,
    seed,
    operationsPerSec,
    writeShare,
    stateDirectory = plan.directory,
  } = plan;
  const machine = await prepareLinuxVm('kv', memoryBytes, `dwcp.ip=${GUEST_ADDRESS}`);
  return {
    qemu: machine.qemu,
    args: networked(machine.args),
    statePath: join(stateDirectory, `${name}.state`),
    memoryBytes,
    load: {
      type: 'load',
      at: { host: GUEST_ADDRESS, port: GUEST_PORT },
      seed,
      operationsPerSec,
      writeShare,
      versionsPath: join(stateDirectory, `${name}.versions`),
      listPath: join(stateDirectory, 'files'),
    },
  };
}

export async function saveGuest(plan: GuestPlan): Promise<void> {
  const { directory, name, memoryBytes, enterClient, seed } = plan;
  const vm = await keyValueVm(plan);
  const { load } = vm;
  const { at, listPath } = load;
  writeFileSync(load.versionsPath, '[]');
  const { running, qmp } = await launchVm(withPrivateRam(vm), directory, `boot-${name}`, []);
  const client = new LoadProcess(enterClient);
  try {
    const filled = await client.ask({
      type: 'fill',
      at,
      seed,
      imageSeed: IMAGE_SEED,
      listPath,
      fileBytes: Math.floor(memoryBytes * FILE_SHARE),
      freeBytesLeft: Math.max(FREE_BYTES_MIN, memoryBytes * FREE_SHARE),
    });
    assert(filled.type === 'filled', 'the guest was filled');
    await client.ask(load);
    await new Promise((resolve) => setTimeout(resolve, WARM_UP_MS));
    const { fault } = await client.report();
    assert(fault === null, `the guest holds what was written: ${fault}`);
    await client.end();
    await saveVm(qmp, vm.statePath);
  } finally {
    client.kill();
    qmp.close();
    await killVm(running);
  }
}

function networked(all: readonly string[]): readonly string[] {
  return [
    ...withOneSerialFile(all),
    ...['-netdev', `tap,id=net0,ifname=${GUEST_TAP},script=no,downscript=no`],
    ...['-device', `virtio-net-pci,netdev=net0,mac=${GUEST_MAC},romfile=`],
  ];
}

/** The guest's client, on its own host. */
export class LoadProcess {
  readonly #process: ChildProcess;
  #ended: string | null = null;

  constructor(enter: readonly string[]) {
    const script = fileURLToPath(new URL('./guest-load.js', import.meta.url));
    const [first = '', ...rest] = [...enter, process.execPath, script];
    this.#process = spawn(first, rest, { stdio: ['ignore', 2, 2, 'ipc'] });
    this.#process.once('error', (error) => {
      this.#ended = error.message;
    });
    this.#process.once('exit', (code, signal) => {
      this.#ended = `ended with ${signal ?? code}`;
    });
  }

  async ask(command: LoadCommand): Promise<LoadMessage> {
    const reply = await new Promise<LoadMessage>((resolve, reject) => {
      const refuse = (why: string): void =>
        reject(new DwcpError('ERR_DWCP_GUEST_FAILED', `the guest's client: ${why}`));
      if (this.#ended !== null) return refuse(this.#ended);
      const timer = setTimeout(() => refuse(`no answer to ${command.type}`), ANSWER_WITHIN_MS);
      const over = (code: number | null): void => refuse(`ended with ${code}`);
      this.#process.once('exit', over);
      this.#process.once('message', (message) => {
        clearTimeout(timer);
        this.#process.off('exit', over);
        resolve(message as LoadMessage);
      });
      this.#process.send(command);
    });
    if (reply.type === 'failed') throw new DwcpError('ERR_DWCP_GUEST_FAILED', reply.error);
    return reply;
  }

  async report(): Promise<LoadReport> {
    const reply = await this.ask({ type: 'report' });
    assert(reply.type === 'report', 'a report is answered with one');
    return reply;
  }

  /** Ends the client, which saves the record versions for the VM's next client. */
  async end(): Promise<void> {
    await this.ask({ type: 'end' });
  }

  kill(): void {
    this.#process.kill('SIGKILL');
  }
}
