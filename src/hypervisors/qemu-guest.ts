/** QEMU guests: started by us or adopted by their QMP socket, and moved as any other guest. */
import { join } from 'node:path';
import type {
  Guest,
  GuestDescription,
  GuestHandle,
  GuestHost,
  GuestReference,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
  QemuBinary,
} from '../ports/hypervisor.ts';
import { DIRECT_UNDER_KVM } from '../ports/hypervisor.ts';
import { type Completion, DwcpError } from '../util/errors.ts';
import { accept, listOf } from '../util/input/form.ts';
import { argument, path } from '../util/input/name.ts';
import { complete, promised } from '../util/promised.ts';
import { attempt } from './page-rounds.ts';
import { readStartTicks } from './process-fence.ts';
import { withTrialImages } from './qemu/checks/trial-images.ts';
import { readCommandLine } from './qemu/command-line.ts';
import { goesDirect } from './qemu/direct/arriving.ts';
import { OwnRam } from './qemu/direct/own-ram.ts';
import { refuseStaleArguments, refuseStaleProcess } from './qemu/disks/images/stale.ts';
import { checkTargets, prepareWithDisks } from './qemu/disks/prepare-incoming.ts';
import { commandLine, folderOf, socketOwner } from './qemu/find-process.ts';
import { QemuGuest } from './qemu/guest.ts';
import { QemuIncoming, type WaitingQemu } from './qemu/incoming.ts';
import { type DestinationTerms, readDestinationTerms } from './qemu/launch/destination-terms.ts';
import { DEFAULT_QEMU, launchQemu } from './qemu/launch.ts';
import { portableArguments } from './qemu/launch-arguments.ts';
import { readMonitors } from './qemu/monitors.ts';
import { ramParts, withHugePagesSaid } from './qemu/ram-words.ts';
import { markUnrestored } from './qemu/restore/restorer.ts';
import {
  findRecord,
  findReleased,
  forgetRecords,
  isReleased,
  makeRunDirectory,
  records,
  removeRunDirectory,
  runDirectories,
  writeRecord,
} from './qemu/run-directory.ts';
import { DestinationQemu, SANDBOX } from './qemu/startup/destination.ts';
import { isInUse, killAll, type Managed, manage } from './qemu/startup/managed.ts';
import { awaitStarted } from './qemu/startup/ready.ts';
import { holdRoom, lacksRoom, roomBytes, smallPagesBytes } from './room.ts';

export { DEFAULT_QEMU, SANDBOX };

export type QemuGuestOptions = {
  readonly name: string;
  /** Files and devices that every host of the cluster sees: writable disks are refused otherwise. */
  readonly sharedDisks?: readonly string[];
} & (
  | {
      /** The arguments to start QEMU with. `@RUN@` stands for the guest's own folder. */
      readonly args: readonly string[];
      /** Default: `qemu-system-x86_64` on the PATH. */
      readonly qemu?: QemuBinary;
    }
  | {
      /** Takes over a running QEMU; nobody else may be connected to this socket. */
      readonly qmpPath: string;
    }
);

export function qemuGuest(options: QemuGuestOptions): GuestHandle {
  const { name, sharedDisks = [] } = options;
  const open = async (host: GuestHost): Promise<Guest> => {
    const { dataDir, directUnderKvm = DIRECT_UNDER_KVM } = host;
    const runDirectory = makeRunDirectory(dataDir);
    const declared = { name, sharedDisks, runDirectory, directUnderKvm };
    try {
      if ('qmpPath' in options) {
        const found = running(dataDir, options.qmpPath);
        await awaitStarted(found.process);
        refuseStaleProcess(dataDir, found.process.pid);
        const guest = await manage({ ...declared, ...found, qemu: host.qemu ?? DEFAULT_QEMU });
        forgetRecords(dataDir, options.qmpPath, runDirectory);
        return guest;
      }
      const { args, qemu = DEFAULT_QEMU } = options;
      refuseStaleArguments(dataDir, args);
      const ram = new OwnRam(args, { directUnderKvm });
      const started = await launchQemu(qemu, ram.args, runDirectory, '', ram.descriptors).finally(
        () => ram.close(),
      );
      const monitors = readMonitors(readCommandLine(args), '/', '');
      const guest = await manage({ ...declared, args, monitors, qemu, ...started });
      refuseStaleProcess(dataDir, started.process.pid);
      return guest;
    } catch (error) {
      await killAll(runDirectory);
      removeRunDirectory(runDirectory);
      throw error;
    }
  };
  const handle = { kind: 'qemu', name, check: () => checkOptions(options), open } as const;
  if (!('qmpPath' in options)) return handle;
  const declareAgain: NonNullable<GuestHandle['declareAgain']> = ({ dataDir, pid }) => {
    if (socketOwner(options.qmpPath) !== pid) return false;
    const found = findRecordOf(dataDir, pid);
    if (found !== null) writeRecord(found.runDirectory, { ...found.record, sharedDisks });
    return found !== null;
  };
  return { ...handle, declareAgain, adoptsProcess: true };
}

function findRecordOf(dataDir: string, pid: number): ReturnType<typeof findRecord> {
  const all = records(dataDir).map(({ qmpPath }) => findRecord(dataDir, qmpPath));
  return all.find((found) => found !== null && socketOwner(found.record.qmpPath) === pid) ?? null;
}

function checkOptions(options: QemuGuestOptions): void {
  if ('qmpPath' in options) accept(path, 'qmpPath', options.qmpPath);
  else accept(listOf(argument), 'args', options.args);
  accept(listOf(path), 'sharedDisks', options.sharedDisks ?? []);
}

export function qemuHypervisor(options: GuestHost & { readonly qemu?: QemuBinary }): Hypervisor {
  return new QemuHypervisor(options, options.qemu ?? DEFAULT_QEMU);
}

class QemuHypervisor implements Hypervisor {
  readonly kind = 'qemu';
  readonly #dataDir: string;
  readonly #qemu: QemuBinary;
  readonly #directUnderKvm: boolean;

  constructor({ dataDir, directUnderKvm = DIRECT_UNDER_KVM }: GuestHost, qemu: QemuBinary) {
    this.#directUnderKvm = directUnderKvm;
    this.#dataDir = dataDir;
    this.#qemu = qemu;
  }

  adopt(reference: GuestReference, done: Completion<Guest>): void {
    complete(async () => {
      const found = findRecord(this.#dataDir, reference.socketPath);
      if (found === null || readStartTicks(reference.pid) !== reference.startTicks) {
        const message = `QEMU of "${reference.name}" (pid ${reference.pid}) is gone`;
        throw new DwcpError('ERR_DWCP_GUEST_FAILED', message);
      }
      if (found.record.restoresSettings !== true) {
        // A full disk must not keep a VM from being managed. The next agent tries again.
        attempt(() => {
          markUnrestored(found.runDirectory);
          writeRecord(found.runDirectory, { ...found.record, restoresSettings: true });
        });
      }
      return new QemuGuest({
        reference,
        ...found,
        qmp: null,
        qemu: this.#qemu,
        directUnderKvm: this.#directUnderKvm,
      });
    }, done);
  }

  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void {
    const twin = (placed: IncomingOptions): Promise<QemuIncoming> =>
      promised((ready) => this.#prepareTwin(placed, ready));
    complete(
      () => prepareWithDisks({ dataDir: this.#dataDir, qemu: this.#qemu }, options, twin),
      done,
    );
  }

  #prepareTwin(options: IncomingOptions, done: Completion<QemuIncoming>): void {
    complete(async () => {
      const { description, former } = options;
      const terms = readDestinationTerms(description.launch);
      const wanted = ramParts(terms.args, null);
      // The former twin had the room, and leaves that room to this twin.
      const refusal = former === undefined ? lacksRoom(description.name, wanted) : null;
      if (refusal !== null) throw refusal;
      const use = { isTwin: true, directUnderKvm: this.#directUnderKvm, former: former?.reference };
      const ram = new OwnRam(terms.args, use);
      const runDirectory = makeRunDirectory(this.#dataDir);
      const destination = this.#destination(options, { terms, ram, runDirectory });
      const wait = (): Promise<WaitingQemu> => destination.wait();
      try {
        if (former !== undefined) await promised<void>((killed) => former.kill(killed));
        // The room is held until there is a process that the room is promised to.
        const releaseRoom = holdRoom(smallPagesBytes(wanted));
        const waiting = await wait().finally(releaseRoom);
        // Staging needs room for a second copy of the memory. The twin's own copy is already counted.
        const hasRoom = roomBytes() > description.memoryBytes;
        const byPages = options.mayPostcopy !== true && hasRoom && waiting.ram === null;
        const waitAgain = async (): Promise<WaitingQemu> => {
          await killAll(runDirectory);
          return wait();
        };
        return new QemuIncoming({ waiting, waitAgain, byPages, ram, options });
      } catch (error) {
        ram.close();
        await killAll(runDirectory);
        removeRunDirectory(runDirectory);
        throw error;
      }
    }, done);
  }

  #destination(
    wishes: Pick<IncomingOptions, 'description' | 'mayPostcopy'>,
    parts: {
      readonly terms: DestinationTerms;
      readonly ram: OwnRam;
      readonly runDirectory: string;
    },
  ): DestinationQemu {
    const { description, mayPostcopy = false } = wishes;
    const host = { dataDir: this.#dataDir, qemu: this.#qemu, directUnderKvm: this.#directUnderKvm };
    const isDirect = goesDirect(wishes);
    return new DestinationQemu({ ...host, ...parts, description, isDirect, mayPostcopy });
  }

  /** Only QEMU knows which files and devices a VM needs, so a destination QEMU is started and ended. */
  checkIncoming(description: GuestDescription, done: Completion<void>, mayPostcopy = false): void {
    complete(async () => {
      const refusal = lacksRoom(
        description.name,
        ramParts(readDestinationTerms(description.launch).args, null),
      );
      if (refusal !== null) throw refusal;
      await checkTargets(this.#dataDir, description);
      const runDirectory = makeRunDirectory(this.#dataDir);
      let ram: OwnRam | null = null;
      try {
        const host = { dataDir: this.#dataDir, qemu: this.#qemu };
        const terms = readDestinationTerms(await withTrialImages(host, description, runDirectory));
        ram = new OwnRam(terms.args, { isTwin: true, directUnderKvm: this.#directUnderKvm });
        await this.#destination({ description, mayPostcopy }, { terms, ram, runDirectory }).check();
      } finally {
        ram?.close();
        await killAll(runDirectory);
        removeRunDirectory(runDirectory);
      }
    }, done);
  }

  /** Kills only QEMUs that dwcp started. An adopted QEMU is left to its owner. */
  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    complete(async () => {
      const removed: string[] = [];
      for (const runDirectory of runDirectories(this.#dataDir)) {
        const kept = [...keep].some(
          (path) => findRecord(this.#dataDir, path)?.runDirectory === runDirectory,
        );
        if (kept || (isReleased(runDirectory) && isInUse(runDirectory))) continue;
        if ((await killAll(runDirectory)) > 0) removed.push(join(runDirectory, 'qmp'));
        removeRunDirectory(runDirectory);
      }
      return removed;
    }, done);
  }
}

function running(
  dataDir: string,
  qmpPath: string,
): Pick<Managed, 'qmpPath' | 'process' | 'args' | 'monitors'> {
  const pid = socketOwner(qmpPath);
  const startTicks = pid === null ? null : readStartTicks(pid);
  if (pid === null || startTicks === null) {
    throw new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no process listens on ${qmpPath}`, {
      hint: 'Start QEMU with -qmp unix:PATH,server=on,wait=off and pass the same absolute PATH.',
    });
  }
  const process = { pid, startTicks };
  const released = findReleased(dataDir, qmpPath);
  if (released !== null) {
    const { args, monitors = [] } = released;
    return { qmpPath, process, args, monitors };
  }
  const words = commandLine(pid).slice(1);
  const monitors = readMonitors(readCommandLine(words), folderOf(pid), qmpPath);
  const args = portableArguments(withHugePagesSaid(words, pid), null);
  return { qmpPath, process, args, monitors };
}
