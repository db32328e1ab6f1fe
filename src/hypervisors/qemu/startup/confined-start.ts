/**
 * Starts a QEMU in its sandbox, as its account. QEMU opens what its command line names with the
 * agent's rights, which taps and `/dev/kvm` need, and drops them before it answers any command.
 */

import { execFile } from 'node:child_process';
import type { Confinement } from '../../../ports/qemu/process-setup.ts';
import type { Account } from '../../../ports/vmm/account.ts';
import type { QemuBinary } from '../../../ports/vmm/host.ts';
import type { OnProgress } from '../../../ports/vmm/progress.ts';
import { DwcpError } from '../../../util/errors.ts';
import { OptionSettings } from '../../vmm/command-line.ts';
import { ACCOUNT_HELPER_PATH, effectiveIdsOf, formatNamedId } from '../../vmm/host/account.ts';
import { launchQemu, type RunningQemu } from '../../vmm/launch.ts';
import { umaskOf } from '../confinement/confinement.ts';
import { withoutImageReopening } from '../disks/confined-images.ts';
import { GROUP_AND_OTHER_BITS } from '../host-files/directories.ts';

export interface ConfinedStartOptions {
  readonly qemu: QemuBinary;
  readonly args: readonly string[];
  readonly runDirectory: string;
  readonly workingDirectory: string;
  readonly descriptors: readonly number[];
  /** Its account is the one that `admitAccount` returned. */
  readonly confinement: Confinement;
  /** The images that the VM writes to. */
  readonly writableImages: readonly string[];
  readonly mayPostcopy: boolean;
  readonly onProgress?: OnProgress | undefined;
}

/** Makes QEMU open `/dev/userfaultfd` while it is still root. It keeps that descriptor. */
const EARLY_USERFAULTFD_ARGS = ['-global', 'migration.x-postcopy-ram=on'];
const HELP_TIMEOUT_MS = 20_000;
const helpTextByBinary = new Map<string, string>();

/** As `launchQemu`. After a rejection, the caller must kill what runs for the run directory. */
export async function launchConfined(start: ConfinedStartOptions): Promise<RunningQemu> {
  const { qemu, args, runDirectory, workingDirectory, descriptors, confinement, onProgress } =
    start;
  const { account, root } = confinement;
  const sandboxArgs = sandboxArguments(confinement);
  if (account === null && root === null) {
    return launchQemu(
      withUmask(qemu, confinement),
      [...args, ...sandboxArgs],
      runDirectory,
      workingDirectory,
      descriptors,
      onProgress,
    );
  }
  const confinedArgs = [
    ...withoutImageReopening(args, start.writableImages),
    ...(start.mayPostcopy ? EARLY_USERFAULTFD_ARGS : []),
    ...sandboxArgs,
    ...privilegeDropArguments(confinement, await readQemuHelp(qemu)),
  ];
  const program = account === null ? qemu : withSupplementaryGroups(qemu, account);
  const started = await launchQemu(
    withUmask(program, confinement),
    confinedArgs,
    runDirectory,
    workingDirectory,
    descriptors,
    onProgress,
  );
  if (account !== null) checkPrivilegesDropped(started.process.pid, account);
  return started;
}

/**
 * `elevateprivileges=deny` would forbid the drop itself. Afterwards the kernel refuses the same
 * calls, because QEMU has no capability left and can gain none.
 */
function sandboxArguments({ account, deniesResourceControl }: Confinement): readonly string[] {
  const deniedSyscallGroups = [
    'obsolete',
    ...(account === null ? ['elevateprivileges'] : []),
    'spawn',
    ...(deniesResourceControl ? ['resourcecontrol'] : []),
  ];
  return ['-sandbox', ['on', ...deniedSyscallGroups.map((what) => `${what}=deny`)].join()];
}

/** `-run-with` replaced `-chroot` in QEMU 9.0 and `-runas` in 10.0. `help` lists the options. */
export function privilegeDropArguments(
  { account, root }: Confinement,
  help: string,
): readonly string[] {
  const argsInSupportedSyntax = (
    legacyOption: string,
    key: string,
    value: string,
  ): readonly string[] =>
    help.includes(`\n${legacyOption} `)
      ? [legacyOption, value]
      : ['-run-with', String(OptionSettings.of({ [key]: value }, false))];
  return [
    ...(account === null
      ? []
      : argsInSupportedSyntax('-runas', 'user', `${account.user.id}:${account.group.id}`)),
    ...(root === null ? [] : argsInSupportedSyntax('-chroot', 'chroot', root)),
  ];
}

/** Empty if QEMU cannot run. Its start then says why. */
async function readQemuHelp({ binary, env }: QemuBinary): Promise<string> {
  const cachedHelpText = helpTextByBinary.get(binary);
  if (cachedHelpText !== undefined) return cachedHelpText;
  const options = { env: { ...process.env, ...env }, timeout: HELP_TIMEOUT_MS };
  const text = await new Promise<string>((resolve) => {
    execFile(binary, ['-help'], options, (error, stdout) => resolve(error === null ? stdout : ''));
  });
  // An upgrade may remove the former options, but never the current one.
  if (/^-run-with .*user=/m.test(text) && !text.includes('\n-runas '))
    helpTextByBinary.set(binary, text);
  return text;
}

/** QEMU gets what both umasks deny. Setting the agent's for a moment would affect its other threads. */
function withUmask(qemu: QemuBinary, { umask = 0 }: Confinement): QemuBinary {
  const agentUmask = umaskOf(process.pid);
  const stricterUmask = agentUmask | (umask & GROUP_AND_OTHER_BITS);
  if (stricterUmask === agentUmask) return qemu;
  const script = `umask ${stricterUmask.toString(8)} && exec "$@"`;
  return { ...qemu, binary: '/bin/sh', args: ['-c', script, 'sh', qemu.binary, ...qemu.args] };
}

function withSupplementaryGroups(qemu: QemuBinary, { groups }: Account): QemuBinary {
  const args = ['exec', groups.map(({ id }) => id).join(), qemu.binary, ...qemu.args];
  return { ...qemu, binary: ACCOUNT_HELPER_PATH, args };
}

function checkPrivilegesDropped(pid: number, { user, group }: Account): void {
  const ids = effectiveIdsOf(pid);
  if (ids === null || (ids.uid === user.id && ids.gid === group.id)) return;
  const what = `QEMU runs as user ${ids.uid} and group ${ids.gid}, instead of ${formatNamedId(user)} and ${formatNamedId(group)}`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: "Check that qemu.binary in this host's configuration is QEMU itself, and no wrapper.",
  });
}
