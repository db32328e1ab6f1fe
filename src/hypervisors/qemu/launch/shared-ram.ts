/**
 * Rewrites a VM's arguments so that its destination QEMU has shared RAM. The guest cannot tell, and
 * QEMU matches RAM blocks by name and size only.
 */
import { DwcpError } from '../../../util/errors.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import {
  isMemoryBackend,
  type RamPart,
  ramBackendIds,
  ramPartOf,
  ramParts,
} from '../../vmm/ram-arguments.ts';

/** The settings that only a backend in a named file has. */
const FILE_BACKEND_KEYS = /^(?:mem-path|align|offset|discard-data|pmem|readonly|rom)$/;
const CANONICAL_PATH_PROPERTY = 'x-use-canonical-path-for-ramblock-id';

/**
 * RAM on huge pages stays on huge pages. `pid` is the running QEMU's. Throws `ERR_DWCP_UNSUPPORTED`
 * if shared RAM would not give the VM the direct path.
 */
export function withSharedRam(args: readonly string[], pid: number | null): readonly string[] {
  const options = readCommandLine(args);
  const { machine, dimms } = ramBackendIds(options);
  const ram = new Set([...machine, ...dimms]);
  const shared = options.map((option) =>
    isMemoryBackend(option) ? withSharedBackend(option, ram, pid) : option,
  );
  if (machine.length > 0) return writeCommandLine(shared);
  const [main] = ramParts(args, pid);
  const machineOptions = options.filter(({ name }) => name === 'machine' || name === 'M');
  const typeNames = machineOptions.flatMap(
    ({ value }) => OptionSettings.read(value ?? '', 'type').get('type') ?? [],
  );
  const type = typeNames.at(-1) ?? 'pc';
  // Only these machines are known to call their RAM `pc.ram`.
  if (main === undefined || !/^(?:pc|q35)/.test(type)) {
    throw sharedRamUnavailableError(
      `its machine type ${type} has no memory backend on its command line`,
    );
  }
  const backend = {
    ...memfdBackendSettings(main, false),
    id: 'pc.ram',
    size: main.sizeBytes,
    [CANONICAL_PATH_PROPERTY]: 'off',
  };
  return writeCommandLine([
    ...shared.filter(({ name }) => name !== 'mem-path'),
    { name: 'object', value: String(OptionSettings.of(backend, false)) },
    { name: 'machine', value: 'memory-backend=pc.ram' },
  ]);
}

function withSharedBackend(
  option: CommandOption,
  ramBackendIds: ReadonlySet<string>,
  pid: number | null,
): CommandOption {
  const settings = OptionSettings.read(option.value ?? '', 'qom-type');
  const id = settings.get('id') ?? '';
  const part = ramPartOf(settings, pid);
  if (!ramBackendIds.has(id) || part === null) {
    throw sharedRamUnavailableError(`its memory backend "${id}" is not plain guest RAM`);
  }
  const type = settings.get('qom-type');
  if (type === 'memory-backend-file' && settings.isOn('share')) return option;
  const isJson = option.value?.startsWith('{') === true;
  // Before machine type 4.0, the name of the RAM block depends on the backend's type.
  const mustPinBlockName = type === 'memory-backend-ram' && !settings.isOn(CANONICAL_PATH_PROPERTY);
  const name = mustPinBlockName ? { [CANONICAL_PATH_PROPERTY]: isJson ? false : 'off' } : {};
  const value = settings
    .without((key) => FILE_BACKEND_KEYS.test(key))
    .with({ ...memfdBackendSettings(part, isJson), ...name });
  return { ...option, value: String(value) };
}

function memfdBackendSettings(
  { hugePageBytes }: RamPart,
  isJson: boolean,
): Readonly<Record<string, unknown>> {
  const on = isJson ? true : 'on';
  const hugetlbSettings = hugePageBytes === 0 ? {} : { hugetlb: on, hugetlbsize: hugePageBytes };
  return { 'qom-type': 'memory-backend-memfd', share: on, ...hugetlbSettings };
}

function sharedRamUnavailableError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_UNSUPPORTED', `the VM cannot arrive with shared RAM: ${why}`, {
    hint: 'Migrate it without --shared-ram.',
  });
}
