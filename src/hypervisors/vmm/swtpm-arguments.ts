/** Reads a swtpm's command line. */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { ENCRYPTION_KEY_OPTIONS, type SwtpmSettings } from '../../ports/vmm/swtpm.ts';
import { OptionSettings } from './command-line.ts';

export function readSwtpmArguments(
  args: readonly string[],
  workingDirectory: string,
  defaultPath: string | null,
): SwtpmSettings {
  const options = { tpmstate: { type: 'string' } } as const;
  const { values } = parseArgs({ args: [...args], options, strict: false });
  const state = OptionSettings.read(String(values.tpmstate ?? ''), 'dir');
  const uri = state.get('backend-uri');
  const path = uri === null ? (state.get('dir') ?? defaultPath) : /^dir:\/\/(.+)/.exec(uri)?.[1];
  return {
    version: 'tpm2' in values ? '2.0' : '1.2',
    statePath: path ? resolve(workingDirectory, path) : null,
    keys: ENCRYPTION_KEY_OPTIONS.filter((key) => key in values),
    handsOverLock: 'migration' in values,
  };
}
