/**
 * The paths on a QEMU command line. QEMU has too many options to list, so every value that could be
 * a path counts as one, unless it is known to be text.
 */
import { storage } from '../../storage/storage.ts';
import { type CommandOption, OptionSettings, readCommandLine } from '../../vmm/command-line.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../../vmm/run-directory.ts';
import { filesCreatedByQemu } from './created-files.ts';

export interface NamedPath {
  /** As the arguments spell it. An image's name may start with a protocol, such as `nbd:`. */
  readonly name: string;
  readonly use: 'image' | 'ram' | 'other';
  readonly isReadOnly: boolean;
  /** The formats and block drivers that the option names. */
  readonly blockDrivers: readonly string[];
}

/** The whole value of these options is a file name, commas included. */
const IMAGE_OPTION_PATTERN = /^(?:hd[a-d]|fd[ab]|cdrom|pflash|sd|mtdblock)$/;
const FIRMWARE_OPTION_PATTERN = /^(?:bios|kernel|initrd|dtb|shim)$/;
const BLOCK_OPTION_PATTERN = /^(?:drive|blockdev|set)$/;

/** These match `OPTION KEY`. */
const NON_PATH_SETTING_PATTERN =
  /^(?:(?:append|name) .*|smbios (?!file$|path$).*|fw_cfg (?:name|string)|object data|\S+ (?:.*\.)?(?:id|serial|net|ipv6-net|bootfile|export|url))$/s;
const READ_ONLY_SETTING_PATTERN =
  /^(?:(?:option-rom|acpitable|smbios|fw_cfg) .*|\S+ (?:.*\.)?(?:romfile|conf))$/;
const PATH_SETTING_PATTERN =
  /[ .-](?:path|filename|dir|tftp|smb|rootdir)$|^(?:drive |set .*\.)file$/;
/** A character device or a console in its short form. */
const BACKEND_PREFIX_PATTERN = /^(?:mon:)?(?:file|pipe|unix|pty):/;

export async function pathsInArguments(
  args: readonly string[],
  directory: string,
): Promise<readonly NamedPath[]> {
  const paths = await Promise.all(
    readCommandLine(args).map((option) => pathsOf(option, directory)),
  );
  return [...paths.flat(), ...filesCreatedByQemu(args).map(defaultNamedPath)];
}

export function defaultNamedPath(name: string): NamedPath {
  return { name, use: 'other', isReadOnly: false, blockDrivers: [] };
}

/** Unlike `path.resolve`, it keeps `..`, whose meaning depends on links. */
export function absolutePathOf(name: string, directory: string): string {
  return name.startsWith('/') || name.startsWith(RUN_DIRECTORY_PLACEHOLDER)
    ? name
    : `${directory.replace(/\/$/, '')}/${name}`;
}

async function pathsOf(
  { name: option, value }: CommandOption,
  directory: string,
): Promise<readonly NamedPath[]> {
  if (value === null) return [];
  const wholeValuePath = defaultNamedPath(value);
  if (IMAGE_OPTION_PATTERN.test(option))
    return [{ ...wholeValuePath, use: 'image', isReadOnly: option === 'cdrom' }];
  if (option === 'mem-path') return [{ ...wholeValuePath, use: 'ram' }];
  if (FIRMWARE_OPTION_PATTERN.test(option)) {
    // A multiboot kernel takes a list of modules.
    const names = option === 'initrd' ? [value, ...value.split(',')] : [value];
    const arePaths = await Promise.all(names.map((name) => couldBePath(name, directory)));
    return names
      .filter((_, at) => arePaths[at])
      .map((name) => ({ ...defaultNamedPath(name), isReadOnly: true }));
  }
  const settings = OptionSettings.read(value, '').withDottedKeys();
  const pairs = settings.entries();
  const isBlockOption = BLOCK_OPTION_PATTERN.test(option);
  const blockDrivers = pairs.flatMap(([key, text]) =>
    /(?:^|\.)(?:driver|format)$/.test(key) ? text : [],
  );
  const isReadOnlyDrive =
    isBlockOption &&
    (settings.isOn('readonly') || settings.isOn('read-only') || settings.get('media') === 'cdrom');
  const paths = pairs.map(async ([key, text]): Promise<NamedPath[]> => {
    const optionAndKey = `${option} ${key}`;
    if (text === '' || NON_PATH_SETTING_PATTERN.test(optionAndKey)) return [];
    const name = text.replace(BACKEND_PREFIX_PATTERN, '');
    if (
      name === text &&
      !PATH_SETTING_PATTERN.test(optionAndKey) &&
      !(await couldBePath(name, directory))
    )
      return [];
    const use = key === 'mem-path' ? 'ram' : isBlockOption ? 'image' : 'other';
    return [
      {
        name,
        use,
        blockDrivers,
        isReadOnly: isReadOnlyDrive || READ_ONLY_SETTING_PATTERN.test(optionAndKey),
      },
    ];
  });
  return (await Promise.all(paths)).flat();
}

/** QEMU looks for a bare name in its working directory. */
async function couldBePath(text: string, directory: string): Promise<boolean> {
  if (text.includes('/')) return true;
  return (await storage.statIfPresent(`${directory}/${text}`))?.isFile() === true;
}
