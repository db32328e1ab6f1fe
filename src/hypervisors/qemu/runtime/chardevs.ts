/** The character devices of a command line, updated for `chardev-add`, `-change` and `-remove`. */

import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { DwcpError } from '../../../util/errors.ts';
import { descriptorLinks } from '../../process/find.ts';
import { storage } from '../../storage/storage.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { qomChildrenOf, resolveImagePath } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { readObjects } from './objects.ts';
import { isNamedInOptions, type RunningVm } from './running-vm.ts';

/** What is known of a backend, be it from an option or from QEMU. */
interface ChardevBackend {
  readonly kind: string;
  readonly path?: string | null | undefined;
  readonly host?: string | null | undefined;
  readonly port?: string | null | undefined;
}

interface Chardev extends ChardevBackend {
  readonly id: string;
}

/** `-serial` and `-parallel` name their chardevs `serial0`, `serial1` and so on. */
const SERIAL_PARALLEL_ID_PATTERN = /^(serial|parallel)\d+$/;
/** The chardevs that QEMU creates for other options, and the lower half of a multiplexer. */
const IMPLICIT_CHARDEV_ID_PATTERN =
  /^(?:#|compat_monitor|debugcon$|gdb$|guestfwd\.|usbserial|braille|qtest$)|-base$/;
const DEFAULT_SERIAL_PARALLEL_BACKENDS: ReadonlySet<string> = new Set([
  'vc',
  'null',
  'mux',
  'stdio',
]);

export async function withCurrentChardevs(
  options: readonly CommandOption[],
  vm: RunningVm,
): Promise<readonly CommandOption[]> {
  const chardevs = await readChardevs(vm.qmp);
  const [configured, started] = [
    chardevOptionsById(options),
    chardevOptionsById(vm.startupOptions),
  ];
  const changes = new Map<CommandOption, readonly CommandOption[]>();
  const added: CommandOption[] = [];
  for (const [id, option] of configured) {
    if (option.name === 'chardev' && !chardevs.some((each) => each.id === id))
      changes.set(option, []);
  }
  for (const chardev of chardevs) {
    const { id, kind } = chardev;
    const [option, originalOption] = [configured.get(id), started.get(id) ?? configured.get(id)];
    const port = SERIAL_PARALLEL_ID_PATTERN.exec(id)?.[1];
    if (originalOption === undefined) {
      if (
        port === undefined
          ? IMPLICIT_CHARDEV_ID_PATTERN.test(id)
          : DEFAULT_SERIAL_PARALLEL_BACKENDS.has(kind)
      )
        continue;
      if (options.some(({ name }) => name === port)) continue;
      const isUsed = isNamedInOptions(id, options);
      if (isUsed || port !== undefined) added.push(await recreateChardevOption(chardev, vm));
      else
        vm.warnings.warn(`chardev ${id} (${kind}) was added while the VM ran, and is left behind`);
      if (port !== undefined && !isUsed) added.push({ name: port, value: `chardev:${id}` });
    } else if (option !== undefined && hasChanged(backendOf(originalOption), chardev)) {
      const frontendOptions =
        option.name === 'chardev' ? [] : [{ ...option, value: `chardev:${id}` }];
      changes.set(option, [await recreateChardevOption(chardev, vm), ...frontendOptions]);
    } else if (option !== undefined)
      await warnIfOutputFileChanged(id, backendOf(originalOption), vm);
  }
  return [...options.flatMap((option) => changes.get(option) ?? option), ...added];
}

async function readChardevs(qmp: QmpClient): Promise<readonly Chardev[]> {
  const children = await qomChildrenOf(qmp, '/chardevs');
  return Promise.all(
    children.map(async ({ path, type }) => {
      const kind = type.replace(/^chardev-/, '');
      const addressQuery =
        kind === 'socket' ? qmp.ask<object>('qom-get', { path, property: 'addr' }) : null;
      const address = await addressQuery?.catch(nullIfQemuRefused);
      return { ...address, id: path.slice('/chardevs/'.length), kind };
    }),
  );
}

/** The option that creates each chardev. */
function chardevOptionsById(options: readonly CommandOption[]): ReadonlyMap<string, CommandOption> {
  const chardevOptions = new Map<string, CommandOption>();
  const counts: Record<string, number | null> = { serial: 0, parallel: 0 };
  for (const option of options) {
    const { name, value } = option;
    if (name === 'chardev')
      chardevOptions.set(OptionSettings.read(value ?? '', 'backend').get('id') ?? '', option);
    const index = counts[name];
    if (typeof index !== 'number') continue;
    // QEMU's releases differ in whether `none` takes a number, so the ports after it are unknown.
    counts[name] = value === 'none' ? null : index + 1;
    if (!/^(?:chardev:|none$)/.test(value ?? '')) chardevOptions.set(`${name}${index}`, option);
  }
  return chardevOptions;
}

/** Null for a spelling that says too little to notice a change. */
function backendOf({ name, value }: CommandOption): ChardevBackend | null {
  if (name === 'chardev') {
    const settings = OptionSettings.read(value ?? '', 'backend');
    const kind = settings.get('backend') ?? '';
    if (settings.isOn('mux') || kind === 'tty' || kind === 'parport') return null;
    const port = settings.get('to') === null ? settings.get('port') : '0';
    return { kind, path: settings.get('path'), port };
  }
  const [, kind = '', address = ''] = /^(\w+)(?::([^,]*))?/.exec(value ?? '') ?? [];
  if (kind === 'unix') return { kind: 'socket', path: address.includes('=') ? null : address };
  if (/^(?:tcp|telnet)$/.test(kind)) return { kind: 'socket', port: address.split(':').at(-1) };
  if (kind === 'file') return { kind, path: value?.slice('file:'.length) };
  return /^(?:null|pty|stdio|vc|pipe|udp)$/.test(kind) ? { kind } : null;
}

function hasChanged(before: ChardevBackend | null, now: ChardevBackend): boolean {
  if (before === null) return false;
  if (before.kind !== now.kind) return true;
  if (now.kind !== 'socket') return false;
  if (before.path) return before.path !== now.path;
  if (before.port && now.path) return true;
  return Number(before.port) > 0 && before.port !== now.port;
}

/** QEMU does not tell a chardev's file, so all that can be seen is that the first one is closed. */
async function warnIfOutputFileChanged(
  id: string,
  before: ChardevBackend | null,
  { pid, warnings }: RunningVm,
): Promise<void> {
  const path = before?.kind === 'file' ? before.path : null;
  if (!path?.startsWith('/') || /^\/(?:dev|proc)\//.test(path)) return;
  const links = descriptorLinks(pid);
  const file = await storage.realpath(path).catch(() => null);
  if (links.length === 0 || file === null || links.includes(file)) return;
  warnings.warn(`chardev ${id} no longer writes to ${path}, but does so again at the destination`);
}

async function recreateChardevOption(chardev: Chardev, vm: RunningVm): Promise<CommandOption> {
  const { id, kind } = chardev;
  const nonSocketSettings = kind === 'null' || kind === 'pty' ? {} : null;
  const settings = kind === 'socket' ? await socketSettings(chardev, vm) : nonSocketSettings;
  if (settings === null) {
    const what = `chardev ${id} (${kind}) was added or changed while the VM ran, and QEMU does not tell enough to recreate it at the destination`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Make it a Unix socket with chardev-change, unplug its device, or restart the VM with it on its command line.',
    });
  }
  return {
    name: 'chardev',
    value: String(OptionSettings.of({ backend: kind, id, ...settings }, false)),
  };
}

async function socketSettings(
  chardev: Chardev,
  { qmp, workingDirectory }: RunningVm,
): Promise<object | null> {
  // QEMU does not tell whether a socket uses TLS, and it must not arrive without.
  if ((await readObjects(qmp)).some(({ type }) => type.startsWith('tls-creds-')) && !chardev.path)
    return null;
  const all = await qmp.ask<readonly { label: string; filename: string }[]>('query-chardev');
  const filename = all.find(({ label }) => label === chardev.id)?.filename ?? '';
  const serverSettings = filename.includes(',server') ? { server: 'on', wait: 'off' } : {};
  const protocol = /^(?:disconnected:)?(telnet|websocket):/.exec(filename)?.[1];
  const { path, host, port } = chardev;
  if (path) return { path: resolveImagePath(path, workingDirectory), ...serverSettings };
  return port ? { host, port, ...serverSettings, ...(protocol && { [protocol]: 'on' }) } : null;
}
