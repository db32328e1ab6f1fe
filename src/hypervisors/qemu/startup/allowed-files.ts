/** Holds a VM from another host to `qemu.allow.paths`, before anything opens or creates its files. */

import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import { isInsideDirectories, refusal } from '../../../protocols/vmm/allow-list.ts';
import { nullUnlessHung, storage } from '../../storage/storage.ts';
import {
  checkPathAllowed,
  checkQcow2References,
  type PathPolicy,
  readBackingChain,
  readFileHead,
  refuseOnUnreadableFile,
} from '../../vmm/allowed-paths.ts';
import { readCommandLine } from '../../vmm/command-line.ts';
import { ImageRecords } from '../../vmm/disks/images/records.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../../vmm/run-directory.ts';
import { withLocalImagePaths } from '../disks/placed-images.ts';
import {
  absolutePathOf,
  defaultNamedPath,
  type NamedPath,
  pathsInArguments,
} from '../host-files/named-paths.ts';
import { destinationParametersOf } from '../launch/destination-parameters.ts';
import { monitorLinkPaths } from '../monitors.ts';
import type { QemuHostSettings } from './destination.ts';
import { completeInheritedPaths, readInheritedPaths } from './inherited-paths.ts';

type Host = Pick<QemuHostSettings, 'dataDir' | 'qemu'>;

interface AllowList {
  readonly directories: readonly string[];
  /** The VM had these before the host was confined, so they pass unchecked. */
  readonly inheritedPaths: readonly string[];
  /** Its first migration to this host will add to those. */
  readonly awaitsFirstArrival: boolean;
}

const ALLOW_PATHS_CONFIG_KEY = 'qemu.allow.paths';
const ALWAYS_ALLOWED_PATHS = [
  '/dev/null',
  '/dev/zero',
  '/dev/random',
  '/dev/urandom',
  RUN_DIRECTORY_PLACEHOLDER,
];
const FIRMWARE_DIRECTORIES = ['/usr/share', '/usr/lib/ipxe'];
/** In a directory QEMU creates a file of its own. A file below one could be another VM's RAM. */
const RAM_DIRECTORY = /^\/dev\/(?:shm|hugepages)\/?$/;
const NETWORK_IMAGE_URL = /^(?:(?:nbd|iscsi|nfs|gluster|https?):\/\/|nbd:(?!unix:)|rbd:)/;
/** Formats that can name other files in a header that dwcp does not read, and how QEMU detects them. */
const FILE_REFERENCING_FORMATS = /^(?:vmdk|qed|qcow)$/;
const FILE_REFERENCING_HEADER = /^(?:KDMV|COWD|QED\0|(?:[# ].*\r?\n)*version=)/;

export async function checkDefinedVmFilesAllowed(
  host: Host,
  vm: string,
  args: readonly string[],
): Promise<void> {
  const allowList = allowListOf(host, vm);
  if (allowList === null) return;
  const directory = process.cwd();
  await refuseOnUnreadableFile(vm, async () =>
    checkNamedPaths(host, allowList, vm, directory, await pathsInArguments(args, directory)),
  );
}

export async function checkIncomingVmFilesAllowed(
  host: Host,
  description: GuestDescription<QemuLaunch>,
): Promise<void> {
  const vm = description.name;
  const allowList = allowListOf(host, vm);
  if (allowList === null || allowList.awaitsFirstArrival) return;
  await refuseOnUnreadableFile(vm, async () => {
    const { directory, paths } = await pathsOfIncomingVm(description);
    await checkNamedPaths(host, allowList, vm, directory, paths);
  });
}

/** The check of a real migration. Unlike a dry run's, it may complete the host's inherited list. */
export async function admitIncomingVmFiles(
  host: Host,
  description: GuestDescription<QemuLaunch>,
): Promise<void> {
  await completeInheritedPaths(host.dataDir, description.name, async () => {
    const { directory, paths } = await pathsOfIncomingVm(description);
    return paths.map(({ name }) => absolutePathOf(name, directory));
  });
  await checkIncomingVmFilesAllowed(host, description);
}

/** Null if every path is allowed. */
function allowListOf({ dataDir, qemu }: Host, vm: string): AllowList | null {
  const configured = qemu.allow?.paths ?? null;
  if (configured?.includes('/')) return null;
  const inherited = readInheritedPaths(dataDir);
  if (configured === null && inherited === null) return null;
  const { paths = [], isComplete = true } = inherited?.vms.find((each) => each.vm === vm) ?? {};
  return {
    directories: [...(configured ?? []), ...(inherited?.paths ?? []), ...paths],
    inheritedPaths: paths,
    awaitsFirstArrival: !isComplete,
  };
}

/** Relative paths resolve against `directory`. */
async function pathsOfIncomingVm(description: GuestDescription<QemuLaunch>): Promise<{
  readonly directory: string;
  readonly paths: readonly NamedPath[];
}> {
  const { launch } = description;
  const { copied, shared } = description.launch.disks;
  // A copied disk is used at its target. dwcp chooses the default one, so that needs no permission.
  const images = copied.map(({ file, format, target }) => ({
    sourceFile: file,
    file: target ?? `${RUN_DIRECTORY_PLACEHOLDER}/image`,
    format,
    isDevice: false,
    limitBytes: null,
    backingFiles: [],
  }));
  const parameters = destinationParametersOf(
    images.length === 0 ? launch : withLocalImagePaths(launch, images),
  );
  const directory = (await storage.exists(parameters.workingDirectory))
    ? parameters.workingDirectory
    : process.cwd();
  const writtenPaths = [
    ...[...images, ...shared].map(({ file }) => file),
    ...monitorLinkPaths(parameters.monitors),
    ...[parameters.pidFile, parameters.tpm?.statePath, parameters.confinement.root].flatMap(
      (path) => path ?? [],
    ),
  ];
  // These are compared with the source's, and used in place of a copy.
  const readOnlyFiles = [
    ...launch.namedFiles,
    ...copied.flatMap(({ bases }) => bases),
    ...copied.filter(({ likeness }) => likeness !== null),
  ];
  const arePresent = await Promise.all(readOnlyFiles.map(({ file }) => storage.exists(file)));
  const paths = [
    ...(await pathsInArguments(parameters.args, directory)),
    ...writtenPaths.map(defaultNamedPath),
    ...readOnlyFiles
      .filter((_, at) => arePresent[at])
      .map(({ file }) => ({ ...defaultNamedPath(file), isReadOnly: true })),
  ];
  return { directory, paths };
}

async function checkNamedPaths(
  { dataDir, qemu }: Host,
  allowList: AllowList,
  vm: string,
  directory: string,
  paths: readonly NamedPath[],
): Promise<void> {
  const imageDirectories = [...allowList.directories, new ImageRecords(dataDir).directoryOf(vm)];
  const writableDirectories = [...imageDirectories, ...ALWAYS_ALLOWED_PATHS];
  const configuredFirmwareDirs = readCommandLine(qemu.args).flatMap(
    ({ name, value }) => (name === 'L' && value) || [],
  );
  const readableDirectories = [
    ...writableDirectories,
    ...FIRMWARE_DIRECTORIES,
    ...configuredFirmwareDirs,
  ];
  const check = (path: NamedPath, directories: readonly string[]): Promise<void> =>
    checkNamedPath(path, directory, {
      vm,
      settingKey: ALLOW_PATHS_CONFIG_KEY,
      directories,
      overrideHint: `add "/", which allows everything, to ${ALLOW_PATHS_CONFIG_KEY}`,
    });
  for (const path of paths) {
    const file = absolutePathOf(path.name, directory);
    if (allowList.inheritedPaths.includes(file)) continue;
    const directories = path.isReadOnly ? readableDirectories : writableDirectories;
    await check(path, directories).catch(async () => {
      const images = await imagesOfAllowedDisk(file, imageDirectories, allowList.inheritedPaths);
      await check(path, [...directories, ...images]);
    });
  }
}

/**
 * The images in the backing chain of `file` that are allowed wherever they are: the snapshots on top
 * of an allowed image, which have the VM's last writes, and the backing files of an inherited one.
 */
async function imagesOfAllowedDisk(
  file: string,
  directories: readonly string[],
  inheritedPaths: readonly string[],
): Promise<readonly string[]> {
  const chain = (await readBackingChain(file).catch(nullUnlessHung)) ?? [];
  if (chain.some((image) => inheritedPaths.includes(image))) return chain;
  const base = chain.findLastIndex((image) => isInsideDirectories(image, directories));
  return chain.filter((_, at) => at < base);
}

async function checkNamedPath(
  { name, use, blockDrivers }: NamedPath,
  directory: string,
  policy: PathPolicy,
): Promise<void> {
  const toAbsolute = (path: string): string => absolutePathOf(path, directory);
  const uncheckableImageError = (): Error =>
    refusal(
      policy.vm,
      `the image ${name} of a kind that can lead to other files`,
      policy.overrideHint,
    );
  if (use === 'ram' && RAM_DIRECTORY.test(name)) return;
  if (use !== 'image') return checkPathAllowed(toAbsolute(name), policy);
  if (NETWORK_IMAGE_URL.test(name)) {
    const files = name.matchAll(/:(?:conf|\w*(?:file|keyring|socket|dir))=([^:]+)/g);
    for (const [, file = ''] of files) await checkPathAllowed(toAbsolute(file), policy);
    return;
  }
  if (/^[^/]*:/.test(name) || blockDrivers.some((each) => FILE_REFERENCING_FORMATS.test(each)))
    throw uncheckableImageError();
  const path = toAbsolute(name);
  await checkPathAllowed(path, policy);
  // A raw image starts with whatever its guest wrote there.
  if (blockDrivers.includes('raw') && !blockDrivers.includes('qcow2')) return;
  if (FILE_REFERENCING_HEADER.test(Buffer.from(await readFileHead(path)).toString('latin1')))
    throw uncheckableImageError();
  await checkQcow2References(path, policy, true);
}
