/** What limits a QEMU on its host: its account, its root directory and its sandbox. */

import type { Confinement } from '../../../ports/qemu/process-setup.ts';
import { DwcpError } from '../../../util/errors.ts';
import { commandLine, linkTargetOf, readTextIfPresent } from '../../process/find.ts';
import { OptionSettings, readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import { accountNamed, accountOf, effectiveIdsOf } from '../../vmm/host/account.ts';

const CONFINEMENT_OPTIONS: ReadonlySet<string> = new Set([
  'run-with',
  'runas',
  'chroot',
  'sandbox',
]);

/** The kernel is asked, because a command line does not show who started it. */
export async function confinementOf(pid: number): Promise<Confinement> {
  const { root, deniesResourceControl, deniesElevation } = parseRequestedConfinement(
    commandLine(pid).slice(1),
  );
  const account = await accountOf(pid);
  return {
    account,
    isAgentsAccount: account?.user.id === process.geteuid?.(),
    root: root === null ? null : linkTargetOf(`/proc/${pid}/root`),
    deniesResourceControl,
    deniesElevation,
    umask: umaskOf(pid),
  };
}

export function umaskOf(pid: number): number {
  const digits = /^Umask:\s+([0-7]+)$/m.exec(readTextIfPresent(`/proc/${pid}/status`))?.[1];
  return Number.parseInt(digits ?? '0', 8);
}

/** What a VM's definition asks for. Rejects if this host lacks the user. */
export async function resolveConfinement(
  vm: string,
  args: readonly string[],
): Promise<Confinement> {
  const { user, ...requested } = parseRequestedConfinement(args);
  const account = user === null ? null : await accountNamed(user);
  if (user !== null && account === null) {
    const what = `"${vm}" is defined to run as user ${user}, but this host has no such user`;
    throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
      hint: 'Create the user on every host with the same number: useradd --system --uid NUMBER NAME',
    });
  }
  return { ...requested, account: account?.user.id === 0 ? null : account, isAgentsAccount: false };
}

export function withoutConfinement(args: readonly string[]): readonly string[] {
  const options = readCommandLine(args);
  const remainingOptions = options.filter(({ name }) => !CONFINEMENT_OPTIONS.has(name));
  return remainingOptions.length === options.length ? args : writeCommandLine(remainingOptions);
}

export function isChrooted(pid: number): boolean {
  return parseRequestedConfinement(commandLine(pid).slice(1)).root !== null;
}

/** Whether this QEMU is unable to open files in the agent's data directory. */
export function cannotAccessDataDirectory(pid: number): boolean {
  const uid = effectiveIdsOf(pid)?.uid ?? 0;
  return (uid !== 0 && uid !== process.geteuid?.()) || isChrooted(pid);
}

function parseRequestedConfinement(
  args: readonly string[],
): Omit<Confinement, 'account' | 'isAgentsAccount'> & { readonly user: string | null } {
  const options = readCommandLine(args);
  const lastSettingOf = (option: string, key: string, legacyOption = ''): string | null =>
    options
      .flatMap(({ name, value }) => {
        if (name === legacyOption) return value ?? [];
        return name === option ? (OptionSettings.read(value ?? '', 'enable').get(key) ?? []) : [];
      })
      .at(-1) ?? null;
  return {
    user: lastSettingOf('run-with', 'user', 'runas'),
    root: lastSettingOf('run-with', 'chroot', 'chroot'),
    deniesResourceControl: lastSettingOf('sandbox', 'resourcecontrol') === 'deny',
    deniesElevation: lastSettingOf('sandbox', 'elevateprivileges') === 'deny',
  };
}
