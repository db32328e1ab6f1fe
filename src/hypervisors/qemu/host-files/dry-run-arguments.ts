/**
 * Rewrites a VM's arguments for a dry run, whose QEMU must leave the host as it found it: it writes
 * only to its run directory, and takes no socket or port of the VM. What it would have needed is
 * checked by looking.
 */

import { dirname, resolve } from 'node:path';
import { DwcpError } from '../../../util/errors.ts';
import { storage } from '../../storage/storage.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { isPortTaken } from '../../vmm/host/tcp-ports.ts';
import { RUN_DIRECTORY_PLACEHOLDER } from '../../vmm/run-directory.ts';
import { mapChardevs } from '../chardevs.ts';
import { recordingFileOf } from './created-files.ts';

interface DryRunContext {
  /** An unused path in the run directory, which is removed afterwards. */
  newScratchPath(): string;
  /** Refuses the VM unless this host has the file, device or socket, or else all the `alternatives`. */
  requireFile(path: string, alternatives?: readonly string[]): void;
  /** Refuses the VM unless this host has every required file. */
  checkFiles(): Promise<void>;
  /** Refuses the VM if something listens on the TCP port. An empty host means every address. */
  requireFreePort(host: string, port: string): void;
}

/** What a dry run makes of an option's value, by the option's name. Character devices are below. */
const DRY_RUN_REWRITES: ReadonlyMap<string, (value: string, dryRun: DryRunContext) => string> =
  new Map([
    ['netdev', rewriteNetworkForDryRun],
    ['nic', rewriteNetworkForDryRun],
    ['net', rewriteNetworkForDryRun],
    ['object', (value) => withSettingOff(value, 'prealloc')],
    ['overcommit', (value) => withSettingOff(value, 'mem-lock')],
    ['vnc', withScratchSockets],
    ['display', withScratchSockets],
    ['spice', rewriteSpiceForDryRun],
    ['audiodev', rewriteAudioForDryRun],
    ['audio', rewriteAudioForDryRun],
  ]);

/**
 * These take a device of the host, or talk to their server as QEMU starts. Such a server may end
 * with its first client, as virtiofsd does.
 */
const DEVICE_OR_SERVER_TYPE_PATTERN =
  /vhost-user|vfio-user|^(?:ivshmem-doorbell|vde|pr-manager-helper|usb-host|input-(?:linux|barrier))$/;

/** False if no QEMU with these arguments can start without an effect. */
export function supportsDryRun(args: readonly string[]): boolean {
  return !readCommandLine(args).some(needsHostDeviceOrServer);
}

/** Throws `ERR_DWCP_INCOMPATIBLE` for something that the VM would miss on this host. */
export async function dryRunArguments(
  vm: string,
  args: readonly string[],
  workingDirectory: string,
): Promise<readonly string[]> {
  const dryRun = createDryRunContext(vm, workingDirectory);
  const originals = readCommandLine(args).map((option) => withoutNewMemoryFile(option, dryRun));
  const options = mapChardevs(await Promise.all(originals), (chardev) =>
    rewriteChardevForDryRun(chardev, dryRun),
  );
  const dryRunOptions = options.map((option) => {
    const { name, value } = option;
    const recording = recordingFileOf(option);
    if (recording !== null) return recording.withPath(dryRun.newScratchPath());
    const rewrite = DRY_RUN_REWRITES.get(name);
    return rewrite === undefined || value === null
      ? option
      : { name, value: rewrite(value, dryRun) };
  });
  await dryRun.checkFiles();
  return writeCommandLine(dryRunOptions.filter(({ name }) => name !== 'mem-prealloc'));
}

/** Allocating a large VM's RAM would take minutes, and the check of free memory covers it. */
function withSettingOff(value: string, key: string): string {
  const settings = OptionSettings.read(value, 'qom-type');
  if (!settings.isOn(key)) return value;
  return String(settings.with({ [key]: value.startsWith('{') ? false : 'off' }));
}

function needsHostDeviceOrServer({ name, value }: CommandOption): boolean {
  if (!['device', 'netdev', 'nic', 'object'].includes(name)) return false;
  const settings = OptionSettings.read(value ?? '', 'type');
  return ['type', 'driver', 'qom-type'].some((key) =>
    DEVICE_OR_SERVER_TYPE_PATTERN.test(settings.get(key) ?? ''),
  );
}

function createDryRunContext(vm: string, workingDirectory: string): DryRunContext {
  let count = 0;
  const required: { path: string; alternatives: readonly string[] }[] = [];
  const exist = async (paths: readonly string[]): Promise<boolean> => {
    const found = paths.map((path) => storage.exists(resolve(workingDirectory, path)));
    return (await Promise.all(found)).every(Boolean);
  };
  const refuse = (what: string, hint: string): never => {
    throw new DwcpError('ERR_DWCP_INCOMPATIBLE', `"${vm}" needs ${what}`, { hint });
  };
  return {
    newScratchPath: () => `${RUN_DIRECTORY_PLACEHOLDER}/scratch-${++count}`,
    requireFile: (path, alternatives = [path]) => required.push({ path, alternatives }),
    checkFiles: async () => {
      for (const { path, alternatives } of required) {
        if ((await exist([path])) || (await exist(alternatives))) continue;
        refuse(
          `${path}, which this host lacks`,
          'Create it there, or start the program that does.',
        );
      }
    },
    requireFreePort: (host, port) => {
      if (!isPortTaken(host, Number(port))) return;
      refuse(
        `the TCP port ${port}, which is in use on this host`,
        'Free it, or choose another host.',
      );
    },
  };
}

function rewriteChardevForDryRun(
  originalSettings: OptionSettings,
  dryRun: DryRunContext,
): OptionSettings {
  const chardev = originalSettings.has('logfile')
    ? originalSettings.with({ logfile: dryRun.newScratchPath() })
    : originalSettings;
  const backend = chardev.get('backend');
  const path = chardev.get('path');
  // What lies in the run directory was made for this QEMU.
  if (path?.startsWith(RUN_DIRECTORY_PLACEHOLDER)) return chardev;
  const withBackend = (settings: Readonly<Record<string, string>>): OptionSettings =>
    chardev.without((key) => key !== 'id' && key !== 'mux').with(settings);
  switch (backend) {
    case 'file':
    case 'pty':
      return path === null ? chardev : withBackend({ backend, path: dryRun.newScratchPath() });
    case 'socket':
      // A descriptor of the source does not exist here, and QEMU says so.
      if (chardev.has('fd')) return chardev;
      requireSocketAvailable(chardev, dryRun);
      return withBackend({ backend, path: dryRun.newScratchPath(), server: 'on', wait: 'off' });
    case 'pipe':
      dryRun.requireFile(path ?? '', [`${path}.in`, `${path}.out`]);
      return withBackend({ backend: 'null' });
    case 'serial':
    case 'parallel':
      dryRun.requireFile(path ?? '');
      return withBackend({ backend: 'null' });
    case 'udp':
      return withBackend({ backend: 'null' });
    default:
      return chardev;
  }
}

function requireSocketAvailable(socket: OptionSettings, dryRun: DryRunContext): void {
  const [path, port] = [socket.get('path'), socket.get('port')];
  if (socket.isOn('server')) {
    if (port !== null && !socket.has('to')) dryRun.requireFreePort(socket.get('host') ?? '', port);
    return;
  }
  const willReconnect = ['reconnect', 'reconnect-ms'].some((key) => Number(socket.get(key)) > 0);
  if (path !== null && !willReconnect && !socket.isOn('abstract')) dryRun.requireFile(path);
}

function rewriteNetworkForDryRun(value: string, dryRun: DryRunContext): string {
  const settings = OptionSettings.read(value, 'type');
  const type = settings.get('type') ?? (settings.has('hostfwd') ? 'user' : null);
  if (type === 'user') {
    for (const [, host = '', port = ''] of value.matchAll(/hostfwd=(?:tcp)?:([\d.]*):(\d+)-/g)) {
      dryRun.requireFreePort(host, port);
    }
    return String(settings.with({ hostfwd: null, guestfwd: null }));
  }
  if (!/^(?:socket|stream|dgram|l2tpv3)$/.test(type ?? '')) return value;
  const [, host = '', port] = /^(.*):(\d+)$/.exec(settings.get('listen') ?? '') ?? [];
  if (port !== undefined) dryRun.requireFreePort(host, port);
  const flatSettings = settings.withDottedKeys();
  if (type === 'stream' && flatSettings.isOn('server') && flatSettings.has('addr.port')) {
    dryRun.requireFreePort(
      flatSettings.get('addr.host') ?? '',
      flatSettings.get('addr.port') ?? '',
    );
  }
  // A backend that is connected to nothing, on a port that the kernel picks.
  const nicSettings = settings.without((key) => !/^(?:id|model|mac|name)$/.test(key));
  return String(nicSettings.with({ type: 'socket', listen: '127.0.0.1:0' }));
}

/** QEMU creates a memory backend's file, or sets the size of an empty one. */
async function withoutNewMemoryFile(
  option: CommandOption,
  dryRun: DryRunContext,
): Promise<CommandOption> {
  if (option.name !== 'object') return option;
  const settings = OptionSettings.read(option.value ?? '', 'qom-type');
  const path = settings.get('mem-path');
  if (path === null || path.startsWith('/proc/') || (await storage.exists(path))) return option;
  dryRun.requireFile(dirname(path));
  // In a directory, QEMU uses a file without a name.
  return { ...option, value: String(settings.with({ 'mem-path': dirname(path) })) };
}

/** The other drivers open a sound card, or connect to a sound server. */
function rewriteAudioForDryRun(value: string): string {
  const settings = OptionSettings.read(value, 'driver');
  if (/^(?:none|spice|dbus)$/.test(settings.get('driver') ?? '')) return value;
  return String(
    settings.without((key) => key !== 'id' && key !== 'model').with({ driver: 'none' }),
  );
}

function rewriteSpiceForDryRun(value: string, dryRun: DryRunContext): string {
  const settings = OptionSettings.read(value, 'port');
  return settings.isOn('unix') ? String(settings.with({ addr: dryRun.newScratchPath() })) : value;
}

function withScratchSockets(value: string, dryRun: DryRunContext): string {
  const rewrittenValue = value.replace(
    /(?<=^|=)unix:(?:[^,]|,,)+/g,
    () => `unix:${dryRun.newScratchPath()}`,
  );
  return rewrittenValue === value ? value : rewrittenValue.replace(/,reverse(?:=\w+)?(?=,|$)/, '');
}
