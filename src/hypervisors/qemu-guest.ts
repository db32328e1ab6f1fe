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
import { kill, type ProcessIdentity, readStartTicks } from './process-fence.ts';
import { readCommandLine } from './qemu/command-line.ts';
import { goesDirect } from './qemu/direct/arriving.ts';
import { OwnRam } from './qemu/direct/own-ram.ts';
import { findRam } from './qemu/direct/ram-files.ts';
import {
  refuseStaleArguments,
  refuseStaleProcess,
  refuseStaleTwin,
} from './qemu/disks/images/stale.ts';
import { checkTargets, prepareWithDisks } from './qemu/disks/prepare-incoming.ts';
import { commandLine, folderOf, processesWith, socketOwner } from './qemu/find-process.ts';
import { QemuGuest } from './qemu/guest.ts';
import { QemuIncoming, type WaitingQemu } from './qemu/incoming.ts';
import { readDefinition } from './qemu/inventory.ts';
import { DEFAULT_QEMU, endedBy, launchQemu, openQmp, qmpArgument } from './qemu/launch.ts';
import { portableArguments } from './qemu/launch-arguments.ts';
import { awaitStream, prepareMigration } from './qemu/migrate.ts';
import { type Monitor, monitorWords, readMonitors } from './qemu/monitors.ts';
import { describeMachine } from './qemu/preflight.ts';
import { ramParts, withHugePagesSaid } from './qemu/ram-words.ts';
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
import { noteStanding } from './qemu/standing.ts';
import { awaitStarted } from './qemu/startup/ready.ts';
import { connectTaps, withEmptyScripts } from './qemu/twin/tap-links.ts';
import { checkDefinition, readTwinTerms, type TwinTerms } from './qemu/twin/twin-terms.ts';
import { holdRoom, lacksRoom, roomBytes, smallPagesBytes } from './room.ts';
import { longPath } from './short-path.ts';

export { DEFAULT_QEMU };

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

/** An incoming QEMU may not start programs, whatever its source asked for. */
export const SANDBOX: readonly string[] = [
  '-sandbox',
  'on,obsolete=deny,elevateprivileges=deny,spawn=deny',
];

type TwinWithRam = TwinTerms & { readonly ram: OwnRam };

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
      const terms = readTwinTerms(description.launch);
      const wanted = ramParts(terms.args, null);
      // The former twin had the room, and leaves that room to this twin.
      const refusal = former === undefined ? lacksRoom(description.name, wanted) : null;
      if (refusal !== null) throw refusal;
      const use = { isTwin: true, directUnderKvm: this.#directUnderKvm, former: former?.reference };
      const ram = new OwnRam(terms.args, use);
      const runDirectory = makeRunDirectory(this.#dataDir);
      const wait = (): Promise<WaitingQemu> => this.#wait(options, { ...terms, ram }, runDirectory);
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

  async #wait(
    options: IncomingOptions,
    terms: TwinWithRam,
    runDirectory: string,
  ): Promise<WaitingQemu> {
    const { description, mayPostcopy = false } = options;
    const guest = await this.#startTwin(description, terms, runDirectory);
    const { pid } = guest.reference;
    const qmp = await guest.qmp();
    await connectTaps(qmp, pid, terms.taps);
    const found = goesDirect(options) ? await findRam(qmp, pid) : null;
    const files = found !== null && 'files' in found ? found.files : null;
    await prepareMigration(qmp, 'destination', { mayPostcopy, isDirect: files !== null });
    const qemuPath = join(runDirectory, 'in');
    await awaitStream(qmp, qemuPath, files !== null);
    return { guest, qmp, qemuPath, ram: files };
  }

  /** Rejects with `ERR_DWCP_INCOMPATIBLE` when the started twin differs from the source's VM. */
  async #startTwin(
    description: GuestDescription,
    terms: TwinWithRam,
    runDirectory: string,
  ): Promise<QemuGuest> {
    const { name } = description;
    const { args, folder, monitors, sharedDisks, ram, vm } = terms;
    const waiting = ['-S', '-incoming', 'defer', ...SANDBOX];
    const words = [...withEmptyScripts(ram.args), ...monitorWords(monitors), ...waiting];
    const started = await launchQemu(this.#qemu, words, runDirectory, folder, ram.descriptors);
    const guest = await manage({
      name,
      sharedDisks,
      runDirectory,
      args,
      monitors,
      directUnderKvm: this.#directUnderKvm,
      qemu: this.#qemu,
      ...started,
    });
    noteStanding(runDirectory, 'stopped');
    const { pid } = guest.reference;
    const qmp = await guest.qmp();
    refuseStaleTwin(this.#dataDir, pid);
    if (vm === null) checkTwin(description, guest.description);
    else checkDefinition(name, vm, await readDefinition(qmp, folderOf(pid)));
    return guest;
  }

  /** Only QEMU knows which files and devices a VM needs, so a twin is started and ended. */
  checkIncoming(description: GuestDescription, done: Completion<void>): void {
    complete(async () => {
      const terms = readTwinTerms(description.launch);
      const refusal = lacksRoom(description.name, ramParts(terms.args, null));
      if (refusal !== null) throw refusal;
      await checkTargets(this.#dataDir, description);
      // A twin opens the images of the disks that come along, and a dry run makes none.
      if (description.disks !== undefined) return;
      const ram = new OwnRam(terms.args, { isTwin: true });
      const runDirectory = makeRunDirectory(this.#dataDir);
      try {
        (await this.#startTwin(description, { ...terms, ram }, runDirectory)).detach();
      } finally {
        ram.close();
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

interface Managed {
  readonly qemu: QemuBinary;
  readonly name: string;
  readonly runDirectory: string;
  readonly qmpPath: string;
  readonly process: ProcessIdentity;
  readonly args: readonly string[];
  readonly sharedDisks: readonly string[];
  readonly monitors: readonly Monitor[];
  readonly directUnderKvm: boolean;
}

/** Connects to QEMU and writes the guest's record, because a restarted agent cannot query a frozen QEMU. */
async function manage(managed: Managed): Promise<QemuGuest> {
  const { name, runDirectory, qmpPath, process, args, sharedDisks, monitors } = managed;
  const listener = { onEvent: () => {}, onClose: () => {} };
  const qmp = await openQmp({ path: qmpPath, ...listener }).catch(async (error: unknown) => {
    throw (await endedBy(process, runDirectory)) ?? error;
  });
  const { memoryBytes, machine } = await describeMachine(qmp).catch((error: unknown) => {
    qmp.close();
    throw error;
  });
  const record = { qmpPath, memoryBytes, machine, args, sharedDisks, monitors };
  writeRecord(runDirectory, record);
  noteStanding(runDirectory, 'own');
  const reference: GuestReference = { kind: 'qemu', name, ...process, socketPath: qmpPath };
  const { directUnderKvm, qemu } = managed;
  return new QemuGuest({ reference, record, runDirectory, qmp, directUnderKvm, qemu });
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

/** The fallback check for a source of an earlier release, which sends no definition. */
function checkTwin(wanted: GuestDescription, found: GuestDescription): void {
  const keys = new Set([...Object.keys(wanted.machine), ...Object.keys(found.machine)]);
  const pairs = [...keys].map((key) => [key, wanted.machine[key], found.machine[key]] as const);
  for (const [key, theirs, ours] of [
    ...pairs,
    ['memoryBytes', wanted.memoryBytes, found.memoryBytes] as const,
  ]) {
    if (theirs === ours) continue;
    throw new DwcpError(
      'ERR_DWCP_INCOMPATIBLE',
      `${key} of "${wanted.name}" is ${theirs} at its source and ${ours} here`,
      { hint: 'Both hosts need a QEMU that has this machine type and CPU model.' },
    );
  }
}

function isInUse(runDirectory: string): boolean {
  return processesOf(runDirectory).length > 0;
}

/** An earlier release named the folder without its short link. */
function processesOf(runDirectory: string): readonly number[] {
  const names = new Set([runDirectory, longPath(runDirectory)]);
  return [...names].flatMap((name) => processesWith(qmpArgument(name)));
}

/** Kills every process started for this folder, and returns their number. */
async function killAll(runDirectory: string): Promise<number> {
  const found = processesOf(runDirectory).flatMap((pid) => {
    const startTicks = readStartTicks(pid);
    return startTicks === null ? [] : [{ pid, startTicks }];
  });
  await Promise.all(found.map((each) => promised<void>((done) => kill(each, done))));
  return found.length;
}
