/**
 * The admission check for a defined VM that would boot here. Unlike a migration's dry run it gives
 * no QEMU the disks, because the VM's old host may not be fenced yet.
 */

import { execFile } from 'node:child_process';
import type { QemuBinary } from '../../../ports/vmm/host.ts';
import { DwcpError } from '../../../util/errors.ts';
import { OptionSettings, readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import { requireHostNeedsMet } from '../../vmm/host/needs.ts';
import { admitAccount } from '../confinement/admission.ts';
import { resolveConfinement } from '../confinement/confinement.ts';
import { checkImageOwners } from '../disks/confined-images.ts';
import { refuseStaleImagesInArgs } from '../disks/images/stale.ts';
import { dryRunArguments } from '../host-files/dry-run-arguments.ts';
import { parseDefinedTaps } from '../network/defined-taps.ts';
import { VmNetworks } from '../network/vm-networks.ts';
import { checkDefinedVmFilesAllowed } from './allowed-files.ts';
import type { QemuHostSettings } from './destination.ts';
import { requireDirectoriesAvailable } from './host-needs.ts';
import { filesToBoot } from './needed-files.ts';

const CPU_CHECK_TIMEOUT_MS = 10_000;
/** Failovers are rehearsed every few seconds, and each check of a CPU starts a QEMU. */
const PASSED_CPU_CHECK_AGE_MS_MAX = 60_000;
const ERROR_TEXT_LENGTH_MAX = 500;
const QMP_QUIT_SCRIPT = '{"execute":"qmp_capabilities"}{"execute":"quit"}';

const passedAtMsByCpuCheck = new Map<string, number>();

/** Throws what a start would fail with. Changes nothing. */
export async function checkBoot(
  host: Omit<QemuHostSettings, 'directUnderKvm'>,
  vm: string,
  definedArgs: readonly string[],
): Promise<void> {
  const { dataDir, qemu } = host;
  const { args, attachments } = parseDefinedTaps(definedArgs);
  await checkDefinedVmFilesAllowed(host, vm, args);
  await requireHostNeedsMet(filesToBoot(args), 'start');
  await refuseStaleImagesInArgs(dataDir, vm, args);
  const confinement = await resolveConfinement(vm, args);
  await admitAccount(vm, confinement, qemu.allow);
  if (confinement.account !== null) await checkImageOwners(vm, confinement.account, args);
  await requireDirectoriesAvailable(vm, { args, confinement }, qemu.allow);
  await new VmNetworks({ ...host, vm, attachments }).check(args);
  await checkPortsAndSockets(vm, args);
  await checkCpuAvailable(qemu, args);
}

/** The TPM's socket is left out, because the start itself launches swtpm. */
async function checkPortsAndSockets(vm: string, args: readonly string[]): Promise<void> {
  const tpmChardevIds = settingValuesOf(args, ['tpmdev'], 'chardev');
  const nonTpmOptions = readCommandLine(args).filter(
    ({ name, value }) =>
      name !== 'chardev' ||
      !tpmChardevIds.includes(OptionSettings.read(value ?? '', 'backend').get('id') ?? ''),
  );
  await dryRunArguments(vm, writeCommandLine(nonTpmOptions), '');
}

/** Starts a paused QEMU with only the VM's accelerator and CPU. No answer in time proves nothing. */
async function checkCpuAvailable(qemu: QemuBinary, args: readonly string[]): Promise<void> {
  const options = readCommandLine(args);
  const accelerators = [
    ...settingValuesOf(args, ['accel'], 'accel', 'accel'),
    ...settingValuesOf(args, ['machine', 'M'], 'accel').flatMap((list) => list.split(':')),
    ...(options.some(({ name }) => name === 'enable-kvm') ? ['kvm'] : []),
  ];
  const cpu = writeCommandLine(options.filter(({ name }) => name === 'cpu'));
  if (cpu.length === 0 && accelerators.every((name) => name === 'tcg')) return;
  const cpuCheckArgs = [
    ...qemu.args,
    ...cpu,
    ...settingValuesOf(args, ['machine', 'M'], 'type').flatMap((type) => [
      '-machine',
      type.replaceAll(',', ',,'),
    ]),
    ...accelerators.flatMap((name) => ['-accel', name.replaceAll(',', ',,')]),
    ...['-S', '-nodefaults', '-display', 'none', '-qmp', 'stdio'],
  ];
  const check = JSON.stringify([qemu.binary, qemu.env, cpuCheckArgs]);
  if (hasPassedRecently(check)) return;
  const execOptions = { env: { ...process.env, ...qemu.env }, timeout: CPU_CHECK_TIMEOUT_MS };
  const errorText = await new Promise<string>((resolve) => {
    const child = execFile(qemu.binary, cpuCheckArgs, execOptions, (error, _, stderr) =>
      resolve(error?.code === 1 ? stderr.trim() : ''),
    );
    child.stdin?.on('error', () => {}).write(QMP_QUIT_SCRIPT);
  });
  // Other complaints, such as one about firmware, may be due to the options that were left out.
  if (!/cpu|kvm|accel|features/i.test(errorText.split('\n').at(-1)?.replace(/^\S+/, '') ?? ''))
    return void passedAtMsByCpuCheck.set(check, performance.now());
  throw new DwcpError(
    'ERR_DWCP_INCOMPATIBLE',
    `the VM's CPU is not available (${errorText.slice(-ERROR_TEXT_LENGTH_MAX)})`,
    {
      hint: 'Choose an accelerator and a CPU model that this host has. See: dwcp doctor',
    },
  );
}

function hasPassedRecently(check: string): boolean {
  for (const [each, atMs] of passedAtMsByCpuCheck)
    if (performance.now() - atMs > PASSED_CPU_CHECK_AGE_MS_MAX) passedAtMsByCpuCheck.delete(each);
  return passedAtMsByCpuCheck.has(check);
}

function settingValuesOf(
  args: readonly string[],
  names: readonly string[],
  key: string,
  impliedKey = 'type',
): readonly string[] {
  const options = readCommandLine(args).filter(({ name }) => names.includes(name));
  return options.flatMap(
    ({ value }) => OptionSettings.read(value ?? '', impliedKey).get(key) ?? [],
  );
}
