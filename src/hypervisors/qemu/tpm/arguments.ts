/** The TPM on a QEMU command line. QEMU allows one. */
import { dirname, isAbsolute } from 'node:path';
import { DwcpError } from '../../../util/errors.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';

/** The Unix socket at which QEMU expects its TPM emulator. Null without one. */
export function tpmSocketOf(args: readonly string[]): string | null {
  return tpmChardevOf(readCommandLine(args))?.settings.get('path') ?? null;
}

/** A VM that dwcp starts keeps its TPM's state in the directory of that socket. */
export function tpmDirectoryOf(args: readonly string[]): string | null {
  const socket = tpmSocketOf(args);
  return socket !== null && isAbsolute(socket) ? dirname(socket) : null;
}

export function withTpmSocket(args: readonly string[], path: string): readonly string[] {
  const options = readCommandLine(args);
  const chardev = tpmChardevOf(options);
  if (chardev === null) return args;
  const value = String(chardev.settings.with({ path, abstract: null }));
  return writeCommandLine(
    options.map((option) => (option === chardev.option ? { ...option, value } : option)),
  );
}

/** On another host, the guest would find another chip, without its keys and measurements. */
export function refusePassthroughTpm(vm: string, args: readonly string[]): void {
  const backend = tpmBackendOf(readCommandLine(args));
  if (backend?.get('type') !== 'passthrough') return;
  const what = `"${vm}" has a passthrough TPM (${backend.get('path') ?? '/dev/tpm0'}), whose state cannot leave its host`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Give the VM an emulated TPM (-tpmdev emulator), or keep it on one host under libvirt.',
  });
}

function tpmBackendOf(options: readonly CommandOption[]): OptionSettings | null {
  const option = options.find(({ name }) => name === 'tpmdev');
  return option === undefined ? null : OptionSettings.read(option.value ?? '', 'type');
}

function tpmChardevOf(
  options: readonly CommandOption[],
): { readonly option: CommandOption; readonly settings: OptionSettings } | null {
  const id = tpmBackendOf(options)?.get('chardev') ?? null;
  if (id === null) return null;
  for (const option of options.filter(({ name }) => name === 'chardev')) {
    const settings = OptionSettings.read(option.value ?? '', 'backend');
    if (settings.get('id') === id && !settings.isOn('server')) return { option, settings };
  }
  return null;
}
