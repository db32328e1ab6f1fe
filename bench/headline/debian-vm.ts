/** Boots, saves and observes a Debian guest (`scripts/guests/debian.mjs`) through its serial port. */
import { execFileSync } from 'node:child_process';
import { closeSync, openSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fetchDemoQemu, runScript } from '../../src/lab/linux-guest.ts';
import { TickWatch } from '../../src/lab/tick-watch.ts';
import { assert } from '../../src/util/assert.ts';
import type { GuestObserver } from '../migration/guest-observer.ts';
import { killVm, launchVm, type SavedVm, saveVm, serialPath } from '../migration/qemu-vm.ts';
import { until } from '../until.ts';
import { convertOverlay, withNewOverlay } from './debian-disks.ts';
import { DEBIAN_BYTES, type DebianGuest, type DebianImage, type Role } from './debian-guests.ts';
import { cachedGuest, ingredientsOf } from './guest-cache.ts';

export interface DebianFiles {
  readonly kernel: string;
  readonly initrd: string;
  readonly disk: string;
}

export interface SavedDebian {
  /** Without its disk. */
  readonly vm: SavedVm;
  readonly directory: string;
}

const COMMAND_LINE =
  'root=/dev/vda rw console=ttyS0 quiet loglevel=1 systemd.show_status=0 no_timer_check';
/** TCG emulates newer vector instructions so slowly that a guest with them could not be busy. */
const CPUS: Readonly<Record<DebianImage, string>> = { server: 'max', services: 'Nehalem' };
const ANSWER_WITHIN_MS = 900_000;
/** Units of work before the VM is saved, and after it is restored or migrated. */
const UNITS = { beforeSave: 100, asProof: 10 };
/** A restored guest runs slowly at first, because TCG must translate its code again. */
const SETTLE_MS = 500;
const BASELINE_MS = 3_000;

export async function debianFiles(image: DebianImage): Promise<DebianFiles> {
  return JSON.parse(await runScript('guests/debian.mjs', image)) as DebianFiles;
}

export async function savedDebian(
  role: Role,
  files: DebianFiles,
  runDirectory: string,
  onBoot: () => void,
): Promise<SavedDebian> {
  const args = [
    ...['-machine', 'q35', '-accel', 'tcg,thread=multi', '-cpu', CPUS[role.image], '-smp', '1'],
    ...['-m', `${DEBIAN_BYTES}B`, '-nodefaults', '-display', 'none', '-no-reboot'],
    ...['-chardev', 'file,id=serial0,path=@SERIAL@,append=on,input-path=@SERIAL@.in'],
    ...['-serial', 'chardev:serial0', '-kernel', files.kernel, '-initrd', files.initrd],
    ...['-append', COMMAND_LINE],
  ];
  const machine = { qemu: await fetchDemoQemu(), args, memoryBytes: DEBIAN_BYTES };
  const vmIn = (directory: string): SavedVm => ({
    ...machine,
    statePath: join(directory, 'state'),
  });
  const ingredients = [ingredientsOf(machine), role.start];
  const directory = await cachedGuest(`debian-${role.name}`, ingredients, async (draft) => {
    onBoot();
    await bootAndSave(await withNewOverlay(vmIn(draft), files.disk, draft), role, runDirectory);
    if (role.image === 'server') await convertOverlay(machine.qemu, draft);
  });
  return { vm: vmIn(directory), directory };
}

async function bootAndSave(vm: SavedVm, role: Role, directory: string): Promise<void> {
  const name = `boot-${role.name}`;
  const shell = new GuestShell(serialPath(directory, name));
  const { running, qmp } = await launchVm(vm, directory, name, []);
  try {
    await shell.ready();
    await shell.run(role.start);
    await shell.works(UNITS.beforeSave);
    assert(shell.fault === null, `the ${role.name} guest works: ${shell.fault}`);
    await saveVm(qmp, vm.statePath);
  } finally {
    shell.close();
    qmp.close();
    await killVm(running);
  }
}

/** The guest's ticks give the downtime, and its own count of its work shows how much it lost. */
export function debianObserver({ role, load }: DebianGuest, serial: string): GuestObserver {
  const shell = new GuestShell(serial);
  let unitsPerSec = 0;
  let start = shell.progress();
  const countRate = async (): Promise<number> => {
    const first = shell.progress();
    await delay(BASELINE_MS);
    const last = shell.progress();
    return ((last.units - first.units) * 1000) / (last.atMs - first.atMs);
  };
  return {
    before: async () => {
      if (load !== undefined) await shell.run(load);
      await shell.works(UNITS.asProof);
      await delay(SETTLE_MS);
      unitsPerSec = role.unitsPerSec ?? (await countRate());
      shell.reset();
      start = shell.progress();
    },
    after: async () => {
      await shell.works(UNITS.asProof);
      const { units, atMs } = shell.progress();
      const workedMs = ((units - start.units) * 1000) / unitsPerSec;
      const downtimeMs = shell.report().longestGapMs;
      await shell.run(role.check);
      const work = { unitsPerSec, lostMs: Math.max(0, atMs - start.atMs - workedMs) };
      return { downtimeMs, work, fault: shell.fault };
    },
    close: () => shell.close(),
  };
}

/** Each wait also ends at the guest's first fault. */
class GuestShell extends TickWatch {
  readonly #input: number;
  #progress = { units: 0, atMs: 0 };
  #isDone = false;

  constructor(serial: string) {
    super([], () => [serial]);
    execFileSync('mkfifo', [`${serial}.in`]);
    this.#input = openSync(`${serial}.in`, 'r+');
  }

  /** The units of work so far, and when the last was reported. */
  progress(): { readonly units: number; readonly atMs: number } {
    return this.#progress;
  }

  async run(command: string): Promise<void> {
    this.#isDone = false;
    writeSync(this.#input, `${command.replace(/\n */g, ' ')}\n`);
    await this.#until(() => this.#isDone, `the guest runs: ${command}`);
  }

  async works(units: number): Promise<void> {
    this.report();
    const wanted = this.#progress.units + units;
    await this.#until(() => this.#progress.units >= wanted, 'the guest works');
    this.stopFileSearch();
  }

  override close(): void {
    super.close();
    closeSync(this.#input);
  }

  protected override onOtherLine(line: string): void {
    if (line === 'done') this.#isDone = true;
    if (line === 'served')
      this.#progress = { units: this.#progress.units + 1, atMs: performance.now() };
  }

  async #until(isReached: () => boolean, what: string): Promise<void> {
    await until(() => isReached() || this.fault !== null, what, { withinMs: ANSWER_WITHIN_MS });
  }
}
