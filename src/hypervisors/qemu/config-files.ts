/**
 * Replaces `-readconfig FILE` with the options that the file stands for. The file is read where the
 * VM was started or defined, so no host reads one at another's request.
 */

import { resolve } from 'node:path';
import { DwcpError } from '../../util/errors.ts';
import { isHang, storage } from '../storage/storage.ts';
import { type CommandOption, readCommandLine, writeCommandLine } from '../vmm/command-line.ts';

const CONFIG_FILE_BYTES_MAX = 256 * 1024;

/** The sections whose option has another name. */
const OPTION_BY_SECTION: ReadonlyMap<string, string> = new Map([
  ['memory', 'm'],
  ['smp-opts', 'smp'],
  ['boot-opts', 'boot'],
  ['acpi', 'acpitable'],
]);
const SECTIONS_NAMED_AS_OPTION: ReadonlySet<string> = new Set([
  ...['device', 'drive', 'chardev', 'netdev', 'net', 'nic', 'object', 'audiodev', 'tpmdev'],
  ...['fsdev', 'machine', 'accel', 'global', 'rtc', 'name', 'numa', 'smbios', 'fw_cfg', 'iscsi'],
  ...['option-rom', 'overcommit', 'icount', 'action', 'msg', 'vnc', 'spice', 'mon', 'trace'],
]);

/** Throws `ERR_DWCP_UNSUPPORTED` if a file cannot be read, or has a section that no option expresses. */
export async function inlineConfigFiles(
  args: readonly string[],
  workingDirectory: string,
): Promise<readonly string[]> {
  const options = readCommandLine(args);
  if (!options.some(({ name }) => name === 'readconfig')) return args;
  const inlined = options.map(async (option) => {
    if (option.name !== 'readconfig') return [option];
    const path = resolve(workingDirectory, option.value ?? '');
    return parseConfigFile(await readConfigFile(path), path);
  });
  return writeCommandLine((await Promise.all(inlined)).flat());
}

/** Errors give a line's number and never its text, because the agent may read more than QEMU could. */
export function parseConfigFile(text: string, path: string): readonly CommandOption[] {
  const sections: { readonly name: string; readonly pairs: string[] }[] = [];
  const formatPair = (key: string, value: string): string =>
    `${key}=${value.replaceAll(',', ',,')}`;
  for (const [index, line] of text.split('\n').entries()) {
    if (/^\s*(?:#|$)/.test(line)) continue;
    const [, group, id] = /^\[([\w-]+)(?:\s+"([^"]+)")?\]/.exec(line) ?? [];
    const [, key, value = ''] = /^\s*([^\s=,]+)\s+=\s*"([^"]*)"/.exec(line) ?? [];
    const section = sections.at(-1);
    if (
      group !== undefined &&
      (SECTIONS_NAMED_AS_OPTION.has(group) || OPTION_BY_SECTION.has(group))
    ) {
      const pairs = id === undefined ? [] : [formatPair('id', id)];
      sections.push({ name: OPTION_BY_SECTION.get(group) ?? group, pairs });
    } else if (key !== undefined && section !== undefined)
      section.pairs.push(formatPair(key, value));
    else
      throw unusableConfigError(
        path,
        `dwcp cannot express line ${index + 1} as a command-line option`,
      );
  }
  return sections.flatMap(({ name, pairs }) =>
    pairs.length === 0 ? [] : [{ name, value: pairs.join() }],
  );
}

async function readConfigFile(path: string): Promise<string> {
  try {
    const stat = await storage.stat(path);
    if (stat.isFile() && stat.size <= CONFIG_FILE_BYTES_MAX)
      return String(await storage.readFile(path));
  } catch (cause) {
    if (isHang(cause)) throw cause;
    throw unusableConfigError(path, `it cannot be read (${(cause as NodeJS.ErrnoException).code})`);
  }
  throw unusableConfigError(
    path,
    `it is not a regular file of at most ${CONFIG_FILE_BYTES_MAX} bytes`,
  );
}

function unusableConfigError(path: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot take along -readconfig ${path}: ${why}`, {
    hint: "Restore the file as QEMU read it, or start the VM with its content on QEMU's command line.",
  });
}
