/**
 * Allocates shared RAM for the QEMUs that dwcp starts: an anonymous file, freed when its last user
 * exits. QEMU inherits the descriptor and uses it as a `memory-backend-file`, because several QEMU
 * releases can omit only file-backed RAM from their migration stream.
 */
import { closeSync, openSync } from 'node:fs';
import { mapRegion, type NativeRegion } from '../../../native.ts';
import { DEFAULT_DIRECT_UNDER_KVM } from '../../../ports/vmm/host.ts';
import { isAlive, type ProcessIdentity } from '../../process/control.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { compareById, type RamPath } from '../../vmm/direct/ram-files.ts';
import {
  FD_PATH_PREFIX,
  isMemoryBackend,
  parseSizeBytes,
  type RamPart,
  ramBackendIds,
  ramPartOf,
} from '../../vmm/ram-arguments.ts';
import { createRamFile, HUGE_PAGE_BYTES, suitsTransparentHugePages } from './huge-pages.ts';

/** The first inherited descriptor follows stdin, stdout and stderr. */
const FIRST_INHERITED_FD = 3;
const MIB = 2 ** 20;

export interface AgentOwnedRamOptions {
  /**
   * True for the destination of a migration. RAM files that the arguments name by path are then
   * replaced by anonymous files too, because those paths belong to the VM's first host.
   */
  readonly isDestination?: boolean;
  /** Whether KVM guests also get shared RAM. */
  readonly directUnderKvm?: boolean;
  /** A previous QEMU with the same arguments. If it is still alive, its RAM is reused. */
  readonly former?: ProcessIdentity | null;
}

export class AgentOwnedRam {
  /** QEMU's arguments, rewritten to use this RAM. Other hosts are sent the original arguments. */
  readonly args: readonly string[];
  /** True if the previous QEMU's RAM was reused, including the pages already received. */
  readonly reusesPreviousRam: boolean;
  readonly #regions: readonly NativeRegion[];
  readonly #backendIds: readonly string[];

  constructor(args: readonly string[], use: AgentOwnedRamOptions = {}) {
    const {
      isDestination = false,
      directUnderKvm = DEFAULT_DIRECT_UNDER_KVM,
      former: previousQemu = null,
    } = use;
    const options = readCommandLine(args);
    const plan =
      rewriteMemoryBackends(options, isDestination) ?? addDefaultSharedRam(options, directUnderKvm);
    this.args = plan === null ? args : writeCommandLine(plan.options);
    const files = plan?.files ?? [];
    const reusedRegions = previousQemu === null ? null : mapPreviousQemuRam(previousQemu, files);
    this.#backendIds = files.map(({ id }) => id);
    this.reusesPreviousRam = reusedRegions !== null;
    this.#regions = reusedRegions ?? files.map(createRamFile);
  }

  /** The descriptors that QEMU must inherit, in order. */
  get descriptors(): readonly number[] {
    return this.#regions.map(({ fd }) => fd);
  }

  /** The files by this process's descriptors, in the order of `findRam`. Valid until `close`. */
  get files(): readonly RamPath[] {
    const files = this.#regions.map(({ fd, sizeBytes }, index) => {
      return { id: this.#backendIds[index] ?? '', path: `${FD_PATH_PREFIX}${fd}`, sizeBytes };
    });
    return files.sort(compareById);
  }

  /** True when the RAM outlives QEMU, so that a restarted QEMU finds the same contents. */
  get outlivesQemu(): boolean {
    return this.#regions.length > 0;
  }

  /** Idempotent. A running QEMU keeps the RAM through its own descriptors. */
  close(): void {
    for (const region of this.#regions) region.close();
  }
}

/** Maps the previous QEMU's RAM files. Null if that process has ended, which frees its RAM. */
function mapPreviousQemuRam(
  previousQemu: ProcessIdentity,
  files: readonly RamPart[],
): NativeRegion[] | null {
  const regions: NativeRegion[] = [];
  try {
    for (const [index, { sizeBytes }] of files.entries()) {
      const fd = openSync(`/proc/${previousQemu.pid}/fd/${FIRST_INHERITED_FD + index}`, 'r+');
      try {
        regions.push(mapRegion({ fd, sizeBytes, offsetBytes: 0 }));
      } finally {
        closeSync(fd);
      }
    }
    // Check only after opening the files that the PID still belongs to the previous QEMU.
    if (isAlive(previousQemu)) return regions;
  } catch {
    // Fall back to fresh RAM, which only means sending all memory again.
  }
  for (const region of regions) region.close();
  return null;
}

interface SharedRamPlan {
  readonly options: readonly CommandOption[];
  readonly files: readonly RamBackend[];
}

interface RamBackend extends RamPart {
  readonly id: string;
}

/**
 * Rewrites shared memfd and file memory backends to use files that QEMU inherits from the agent.
 * Returns null unless every memory backend is guest RAM that can be rewritten this way.
 */
function rewriteMemoryBackends(
  options: readonly CommandOption[],
  isDestination: boolean,
): SharedRamPlan | null {
  const files: RamBackend[] = [];
  const { machine, dimms } = ramBackendIds(options);
  const ram = new Set([...machine, ...dimms]);
  const rewrittenOptions = options.map((option) => {
    if (!isMemoryBackend(option)) return option;
    const settings = OptionSettings.read(option.value ?? '', 'qom-type');
    const id = settings.get('id') ?? '';
    const isReplaceableRamBackend = ram.has(id) && mayReplaceBackend(settings, isDestination);
    const file = isReplaceableRamBackend ? ramPartOf(settings) : null;
    if (file === null) return option;
    files.push({ ...file, id });
    const alignSetting = settings.get('align') === null ? { align: alignmentOf(file) } : {};
    const shared = settings.has('share') ? {} : { share: option.value?.startsWith('{') || 'on' };
    return {
      ...option,
      value: String(
        settings.with({
          ...inheritedRamFileSettings(files.length - 1),
          ...alignSetting,
          ...shared,
        }),
      ),
    };
  });
  const count = options.filter(isMemoryBackend).length;
  return files.length > 0 && files.length === count ? { options: rewrittenOptions, files } : null;
}

function mayReplaceBackend(settings: OptionSettings, isDestination: boolean): boolean {
  const type = settings.get('qom-type');
  const isInheritedFdPath = settings.get('mem-path')?.startsWith(FD_PATH_PREFIX) === true;
  const isReplaceableFileBackend =
    type === 'memory-backend-file' && (isDestination || isInheritedFdPath);
  // Unlike a file, a memfd is shared by default.
  if (type === 'memory-backend-memfd') return settings.isOn('share') || !settings.has('share');
  return isReplaceableFileBackend && settings.isOn('share');
}

/** The settings that turn a backend into the inherited file at `index`. */
function inheritedRamFileSettings(index: number): Readonly<Record<string, string | null>> {
  return {
    'qom-type': 'memory-backend-file',
    'mem-path': `${FD_PATH_PREFIX}${FIRST_INHERITED_FD + index}`,
    seal: null,
    hugetlb: null,
    hugetlbsize: null,
  };
}

/** QEMU aligns a file only to its small pages, and the kernel then cannot map huge ones. */
function alignmentOf(file: RamPart): number | null {
  return suitsTransparentHugePages(file) ? HUGE_PAGE_BYTES : null;
}

/**
 * Adds a shared RAM backend to a command line that specifies memory only with `-m`; otherwise
 * returns null. The backend keeps QEMU's default name, because migration matches RAM blocks by
 * name. KVM guests keep private memory when `directUnderKvm` is off, because private memory has
 * huge pages even where the agent may not mount a tmpfs.
 */
function addDefaultSharedRam(
  options: readonly CommandOption[],
  directUnderKvm: boolean,
): SharedRamPlan | null {
  const machine = options.filter(({ name }) => name === 'machine' || name === 'M');
  const machineSettings = machine.map(({ value }) => OptionSettings.read(value ?? '', 'type'));
  const type = machineSettings.findLast((each) => each.get('type') !== null)?.get('type') ?? 'pc';
  const isRamConfigured =
    options.some((option) => isMemoryBackend(option) || RAM_LAYOUT_OPTIONS.has(option.name)) ||
    machineSettings.some((each) => each.get('memory-backend') !== null) ||
    (!directUnderKvm && options.some(asksForKvm));
  const memory = options.findLast(({ name }) => name === 'm')?.value ?? '';
  const sizeBytes = parseSizeBytes(OptionSettings.read(memory, 'size').get('size') ?? '', MIB);
  if (isRamConfigured || !/^(?:pc|q35)/.test(type) || sizeBytes === null) return null;
  const file = { id: 'pc.ram', sizeBytes, hugePageBytes: 0 };
  const backendOptions = { id: file.id, size: String(sizeBytes), share: 'on' };
  const backend = OptionSettings.of(backendOptions, false).with({
    ...inheritedRamFileSettings(0),
    align: alignmentOf(file),
    'x-use-canonical-path-for-ramblock-id': 'off',
  });
  const added = [
    { name: 'object', value: String(backend) },
    { name: 'machine', value: 'memory-backend=pc.ram' },
  ];
  return { options: [...options, ...added], files: [file] };
}

function asksForKvm({ name, value }: CommandOption): boolean {
  return name === 'enable-kvm' || (ACCELERATOR_OPTIONS.has(name) && /kvm/.test(value ?? ''));
}

const RAM_LAYOUT_OPTIONS: ReadonlySet<string> = new Set(['numa', 'mem-path', 'mem-prealloc']);
const ACCELERATOR_OPTIONS: ReadonlySet<string> = new Set(['accel', 'machine', 'M']);
