/** The real implementation of `StoppedVmHost`. What differs between the drivers is in their `stopped-vm.ts`. */

import { dirname, join } from 'node:path';
import type { Clock } from '../../../ports/clock.ts';
import type {
  GuestDescription,
  IncomingGuest,
  IncomingOptions,
} from '../../../ports/hypervisor.ts';
import type {
  LoggedVm,
  StoppedLaunch,
  StoppedVm,
  StoppedVmDriver,
  StoppedVmHost,
  UsedFile,
  VmFile,
} from '../../../ports/stopped-vm.ts';
import type { DiskHost } from '../../../ports/vmm/disk-host.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import { checkImagesCurrent } from '../../../protocols/vmm/disks/records.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { shell } from '../../../util/shell.ts';
import { runStepsWithoutClock, type Steps } from '../../../util/steps.ts';
import { requireMounts } from '../../host/mounts.ts';
import { UsedMounts } from '../../host/used-mounts.ts';
import { stateFilePathsOf } from '../../libvirt/real/firmware-state.ts';
import { fingerprintOfImage } from '../../storage/image-files.ts';
import { pathExists, storage } from '../../storage/storage.ts';
import { checkTargets } from '../../vmm/disks/check-targets.ts';
import { applyImageChanges, recordImagesInUse } from '../../vmm/disks/image-changes.ts';
import { reservedTargetsOf } from '../../vmm/disks/images/host.ts';
import type { ImageHost } from '../../vmm/disks/images/qcow2-server.ts';
import {
  type PreparationDependencies,
  prepareWithDisks,
} from '../../vmm/disks/prepare-incoming.ts';
import { awaitDecision } from '../../vmm/disks/real-images.ts';
import { readInventory } from './inventory.ts';
import { sendFiles } from './send.ts';
import { checkStateReplaceable, installStateFile, noteLeftState } from './state-files.ts';

type Description = GuestDescription<StoppedLaunch>;

export interface RealStoppedVmOptions extends ImageHost {
  readonly clock: Clock;
  readonly qemuDriver: StoppedVmDriver;
  readonly libvirtDriver: StoppedVmDriver;
}

export function realStoppedVmHost(options: RealStoppedVmOptions): StoppedVmHost {
  const host = new RealStoppedVms(options);
  return {
    inspect: (logged, done) => completeFromPromise(() => host.inspect(logged), done),
    send: (name, outgoing, rest, done) =>
      completeFromPromise(
        () => sendFiles({ ...options, disks: options.qemuDriver.disks }, name, outgoing, rest),
        done,
      ),
    admit: (description, done) => completeFromPromise(() => host.admit(description), done),
    check: (description, done) => completeFromPromise(() => host.check(description), done),
    receive: (incoming, rest, done) =>
      completeFromPromise(() => host.receive(incoming, rest), done),
    settle: (name, vm, arrived, done) =>
      completeFromPromise(() => host.settle(name, vm, arrived), done),
    noteDeparture: (name, definition) => host.noteDeparture(name, definition),
    retire: (name, vm, done) => completeFromPromise(() => host.retire(name, vm), done),
  };
}

class RealStoppedVms {
  readonly #options: RealStoppedVmOptions;
  readonly #store: DiskHost;
  #lastNote: Promise<void> = Promise.resolve();

  constructor(options: RealStoppedVmOptions) {
    this.#options = options;
    this.#store = options.qemuDriver.disks;
  }

  async inspect(logged: LoggedVm): Promise<StoppedVm> {
    const driver = this.#driverOf(logged.spec);
    const definition = await driver.read(logged);
    const named = await driver.filesOf(definition, logged.writtenFiles);
    const inventory = await readInventory(logged, named);
    const files = inventory.files.map(({ file }) => file);
    await awaitDecision(this.#store, ({ records }) => checkImagesCurrent(records, files));
    return { definition, ...inventory };
  }

  async admit(description: Description): Promise<void> {
    const { name, launch } = description;
    const { definition, files } = launch.vm;
    const driver = this.#driverOf(definition);
    const statePaths = (await this.#statePathsOf(definition)).flatMap(stateFilePathsOf);
    const state = stateFilesOf(launch.vm).map(({ file }) => file);
    const isOwn = ({ file, target, format }: CopiedDisk): boolean =>
      format === 'raw' && (target ?? file) === file && files.some((each) => each.file === file);
    if (!state.every((file) => statePaths.includes(file)) || !launch.disks.copied.every(isOwn))
      throw protocolViolation(`the source sent a file that does not belong to "${name}"`);
    await requireMounts(name, files, new UsedMounts(this.#options.dataDir));
    const images = launch.disks.copied.map(({ file }) => file).filter((f) => !state.includes(f));
    await driver.admit(name, definition, images);
    const isCopied = ({ file }: VmFile): boolean =>
      launch.disks.copied.some((each) => each.file === file);
    for (const each of launch.disks.copied.filter(({ file }) => state.includes(file))) {
      await this.#lastNote;
      await checkStateReplaceable(each, this.#notePathOf(name), () =>
        this.#filesOfOtherVms(description),
      );
    }
    await this.#checkLeftOut(
      launch.vm,
      files.filter((each) => !isCopied(each)),
    );
  }

  /** Without the note, the VM's return is only refused. */
  noteDeparture(name: string, definition: StoppedVm['definition']): void {
    const note = async (): Promise<void> => {
      const paths = await this.#statePathsOf(definition);
      if (paths.length === 0) return;
      this.#store.records.createDirectory(name);
      await noteLeftState(this.#notePathOf(name), paths);
    };
    this.#lastNote = this.#lastNote.then(note).catch(() => {});
  }

  #notePathOf(name: string): string {
    return join(this.#store.records.directoryOf(name), 'left-state');
  }

  async #statePathsOf(definition: StoppedVm['definition']): Promise<readonly string[]> {
    const files = await this.#driverOf(definition).filesOf(definition, []);
    return files.filter(({ use }) => use === 'state').map(({ file }) => file);
  }

  async #filesOfOtherVms({ name, launch, logged }: Description): Promise<readonly UsedFile[]> {
    const volumes = logged ? await run(logged.volumesOfOtherVms()) : [];
    const domains = (await this.#driverOf(launch.vm.definition).filesOfOthers?.(name)) ?? [];
    return [...volumes.filter((each) => each.isIdentifiedByLocalPath), ...domains];
  }

  /** No QEMU opens these before the commit, and from then on they count as current. */
  async #checkLeftOut({ images }: StoppedVm, leftOut: readonly VmFile[]): Promise<void> {
    const paths = leftOut.map(({ file }) => file);
    await awaitDecision(this.#store, ({ records }) => checkImagesCurrent(records, paths));
    for (const { name, file, likeness } of leftOut) {
      const isBacking = images.some(({ backingFiles }) => backingFiles.includes(file));
      if (!isBacking || likeness === null || (await fingerprintOfImage(file)) === likeness)
        continue;
      const what = `the backing file ${file} is missing on the destination, or has other content`;
      const hint = `Take it along with ${shell`--disk ${name}=copy`}.`;
      throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint });
    }
  }

  async check(description: Description): Promise<MigrationWarnings | null> {
    await this.admit(description);
    const { dataDir } = this.#options;
    const reserved = [...reservedTargetsOf(dataDir)];
    const diskSpace = await checkTargets(dataDir, this.#withTargets(description), reserved, true);
    return diskSpace && { warnings: [], notes: [], diskSpace };
  }

  async receive(
    options: IncomingOptions<StoppedLaunch>,
    rest: IncomingGuest,
  ): Promise<IncomingGuest> {
    const { dataDir, clock } = this.#options;
    const { name, launch } = options.description;
    const driver = this.#driverOf(launch.vm.definition);
    const description = this.#withTargets(options.description);
    const prepareMemory: PreparationDependencies['prepareMemory'] = (_, done) =>
      completeFromPromise(async () => {
        // A definition that libvirt refuses must fail the migration now, and not after the commit.
        await driver.define?.(name, launch.vm.definition);
        const recheckAdmission = (checked: Completion<void>): void => rest.loaded(checked);
        const arrivePaused = rest.resume.bind(rest);
        return Object.assign(rest, { warnings: null, recheckAdmission, arrivePaused });
      }, done);
    const preparation = {
      host: driver.disks,
      clock,
      parameters: description.launch.disks,
      options: { ...options, description },
      reservedTargets: reservedTargetsOf(dataDir),
      keepsPaths: true,
      prepareMemory,
    };
    return await toPromise((done) => prepareWithDisks(preparation, done));
  }

  async settle(name: string, vm: StoppedVm, arrived: readonly string[] | null): Promise<void> {
    const files = vm.files.map(({ file }) => file);
    await run(recordImagesInUse(this.#store, name, files));
    if (arrived === null) return;
    for (const each of vm.files.filter(
      ({ file, use }) => use !== 'disk' && arrived.includes(file),
    )) {
      const copy = each.use === 'state' ? this.#stagedPathOf(name, vm, each) : each.file;
      if (each.use === 'state' && (await pathExists(copy))) await installStateFile(copy, each.file);
      // Other VMs may come to use a backing file, so no later migration may take it for a stale copy.
      await run(applyImageChanges(this.#store, () => [{ type: 'removeRecord', file: copy }]));
      if (each.use === 'state') await storage.remove(copy);
    }
    await this.#driverOf(vm.definition).install?.(name, vm.definition);
  }

  async retire(name: string, { definition }: StoppedVm): Promise<void> {
    await this.#driverOf(definition).undefine?.(name, definition);
  }

  /** The built-in test VM has no files, so either driver serves it. */
  #driverOf({ kind }: { readonly kind: string }): StoppedVmDriver {
    return kind === 'libvirt' ? this.#options.libvirtDriver : this.#options.qemuDriver;
  }

  #stagedPathOf(name: string, vm: StoppedVm, state: VmFile): string {
    const directory = this.#store.records.directoryOf(name);
    return join(directory, `arriving-state-${stateFilesOf(vm).indexOf(state)}`);
  }

  /** Sends the state files to the VM's directory, and creates that if a file goes there. */
  #withTargets(description: Description): Description {
    const { name, launch } = description;
    const copied = launch.disks.copied.map((disk) => {
      const state = stateFilesOf(launch.vm).find(({ file }) => file === disk.file);
      return state ? { ...disk, target: this.#stagedPathOf(name, launch.vm, state) } : disk;
    });
    const { records } = this.#store;
    if (copied.some(({ file, target }) => dirname(target ?? file) === records.directoryOf(name)))
      records.createDirectory(name);
    return { ...description, launch: { ...launch, disks: { ...launch.disks, copied } } };
  }
}

function stateFilesOf({ files }: StoppedVm): readonly VmFile[] {
  return files.filter(({ use }) => use === 'state');
}

function run<T>(steps: Steps<T>): Promise<T> {
  return toPromise((done) => runStepsWithoutClock(steps, done));
}
