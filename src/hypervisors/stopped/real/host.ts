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
  NamedVmFile,
  StoppedLaunch,
  StoppedVm,
  StoppedVmDriver,
  StoppedVmHost,
  VmFile,
} from '../../../ports/stopped-vm.ts';
import type { DiskHost } from '../../../ports/vmm/disk-host.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { DomainFile } from '../../../ports/volumes.ts';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import { checkImagesCurrent } from '../../../protocols/vmm/disks/records.ts';
import { isDeclaredShared } from '../../../protocols/volumes/declared.ts';
import { type Completion, DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { shell } from '../../../util/shell.ts';
import { runStepsWithoutClock, type Steps } from '../../../util/steps.ts';
import { requireMounts } from '../../host/mounts.ts';
import { UsedMounts } from '../../host/used-mounts.ts';
import { stateFilePathsOf } from '../../libvirt/real/firmware-state.ts';
import { LeftState } from '../../libvirt/real/left-state.ts';
import {
  installStateFile,
  refuseOversizedState,
  refuseStateOfOtherVms,
  requireReplaceableState,
  unknownStateError,
} from '../../libvirt/real/state-files.ts';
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

type Description = GuestDescription<StoppedLaunch>;

export interface RealStoppedVmOptions extends ImageHost {
  readonly clock: Clock;
  readonly qemuDriver: StoppedVmDriver;
  readonly libvirtDriver: StoppedVmDriver;
  readonly listDomainFiles: () => Promise<readonly DomainFile[]>;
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
    admit: (description, done) =>
      completeFromPromise(async () => void (await host.admit(description)), done),
    check: (description, done) => completeFromPromise(() => host.check(description), done),
    receive: (incoming, rest, done) =>
      completeFromPromise(() => host.receive(incoming, rest), done),
    settle: (name, vm, arrived, done) =>
      completeFromPromise(() => host.settle(name, vm, arrived), done),
    noteDeparture: (name, definition, shared) => host.noteDeparture(name, definition, shared),
    retire: (name, vm, done) => completeFromPromise(() => host.retire(name, vm), done),
  };
}

class RealStoppedVms {
  readonly #options: RealStoppedVmOptions;
  readonly #store: DiskHost;
  readonly #left: LeftState;

  constructor(options: RealStoppedVmOptions) {
    this.#options = options;
    this.#store = options.qemuDriver.disks;
    this.#left = new LeftState(this.#store.records);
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

  /** Returns warnings. */
  async admit(description: Description): Promise<readonly string[]> {
    const { name, launch } = description;
    const { definition, files } = launch.vm;
    const driver = this.#driverOf(definition);
    const named = await driver.filesOf(definition, []);
    const statePaths = statePathsOf(named).flatMap(stateFilePathsOf);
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
    for (const each of launch.disks.copied.filter(({ file }) => state.includes(file)))
      await this.#admitState(description, each);
    const leftOut = files.filter((each) => !isCopied(each));
    await this.#checkLeftOut(leftOut, named);
    const paths = leftOut.map(({ file }) => file);
    return (await driver.requireNeeds?.(definition, paths)) ?? [];
  }

  noteDeparture(
    name: string,
    definition: StoppedVm['definition'],
    shared: readonly string[],
  ): void {
    void this.#left.note(name, async () => {
      const named = await this.#driverOf(definition).filesOf(definition, []);
      return statePathsOf(named).filter((path) => !isDeclaredShared(path, shared));
    });
  }

  async #admitState({ name: vm, logged }: Description, disk: CopiedDisk): Promise<void> {
    const state = { vm, name: disk.name, file: disk.file };
    refuseOversizedState(state, disk);
    const isPresent = await requireReplaceableState(state);
    await refuseStateOfOtherVms(state, await this.#options.listDomainFiles(), logged);
    if (isPresent && !disk.mayOverwrite && !(await this.#left.has(vm, disk.file)))
      throw unknownStateError(state);
  }

  /** No QEMU opens these before the commit, and from then on they count as current. */
  async #checkLeftOut(leftOut: readonly VmFile[], named: readonly NamedVmFile[]): Promise<void> {
    const paths = leftOut.map(({ file }) => file);
    await awaitDecision(this.#store, ({ records }) => checkImagesCurrent(records, paths));
    for (const { name, file, use, likeness } of leftOut) {
      if (use !== 'readOnly' || likeness === null) continue;
      const found = await fingerprintOfImage(file);
      const isOptional = named.some((each) => each.file === file && each.isOptional);
      if (found === likeness || (found === null && isOptional)) continue;
      const what = `the VM needs ${file}, which is missing on the destination, or has other content`;
      const hint = `Take it along with ${shell`--disk ${name}=copy`}, or all such files with --disks auto.`;
      throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint });
    }
  }

  async check(description: Description): Promise<MigrationWarnings | null> {
    const warnings = await this.admit(description);
    const { dataDir } = this.#options;
    const reserved = [...reservedTargetsOf(dataDir)];
    const diskSpace = await checkTargets(dataDir, this.#withTargets(description), reserved, true);
    if (diskSpace === null && warnings.length === 0) return null;
    return { warnings, notes: [], ...(diskSpace && { diskSpace }) };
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
      if (each.use === 'state' && (await pathExists(copy))) {
        const content = await storage.readFile(copy);
        await installStateFile(each.file, content, { ownedLike: copy, keepsFormer: true });
      }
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

function statePathsOf(named: readonly NamedVmFile[]): readonly string[] {
  return named.filter(({ use }) => use === 'state').map(({ file }) => file);
}

function stateFilesOf({ files }: StoppedVm): readonly VmFile[] {
  return files.filter(({ use }) => use === 'state');
}

function run<T>(steps: Steps<T>): Promise<T> {
  return toPromise((done) => runStepsWithoutClock(steps, done));
}
