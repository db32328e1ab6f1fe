/**
 * Gives a migrated guest the same CPU that it had. A missing feature would crash the guest at its
 * next use. Extra features are hidden, because a guest that began to use them could not migrate
 * back.
 */
import type { GuestCpu } from '../../../ports/qemu/cpu.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { OptionSettings, readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';

/** Throws `ERR_DWCP_INCOMPATIBLE` when the destination's CPU, `destinationCpu`, lacks anything of the source's. */
export function refuseMissingCpuFeatures(
  vm: string,
  sourceCpu: GuestCpu,
  destinationCpu: GuestCpu,
): void {
  const hint = `Choose a host that has them (see: ${shell`dwcp explain ${vm}`}), or restart the VM with a -cpu model that both hosts provide.`;
  const missing = subtractFeatures(sourceCpu.features, destinationCpu.features);
  if (missing.length > 0) {
    const what = `the destination lacks CPU features that "${vm}" has: ${missing.join(', ')}`;
    throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, { hint });
  }
  if (extraDestinationAddressBits(sourceCpu, destinationCpu) >= 0) return;
  const what = `incompatible CPUs: "${vm}" has ${sourceCpu.hostAddressBits} physical address bits (phys-bits), and the destination's CPU has ${destinationCpu.hostAddressBits}`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: `Choose another host, or restart the VM with host-phys-bits-limit=${destinationCpu.hostAddressBits} in its -cpu.`,
  });
}

/** Throws `ERR_DWCP_INCOMPATIBLE` unless both CPUs have the same features. */
export function refuseDifferentCpuFeatures(
  vm: string,
  sourceCpu: GuestCpu,
  destinationCpu: GuestCpu,
): void {
  refuseMissingCpuFeatures(vm, sourceCpu, destinationCpu);
  const added = subtractFeatures(destinationCpu.features, sourceCpu.features);
  if (added.length === 0) return;
  const what = `the CPU of "${vm}" must not change in a migration, but QEMU on the destination would add CPU features that it cannot hide: ${added.join(', ')}`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: 'Restart the VM with a -cpu model that is the same on both hosts.',
  });
}

/**
 * The arguments to append to the VM's `args` to turn the CPU `destinationCpu` into `sourceCpu`; empty if the
 * CPUs are the same. They apply to this host only, because another QEMU may not know the feature
 * names.
 */
export function cpuMaskingArguments(
  args: readonly string[],
  sourceCpu: GuestCpu,
  destinationCpu: GuestCpu,
): readonly string[] {
  const configuredCpu =
    readCommandLine(args).findLast(({ name }) => name === 'cpu')?.value ?? destinationCpu.model;
  // Turn features off with the spelling `-feature`. Only that spelling overrides a `+feature` in
  // the VM's arguments, which the source's host may have been unable to provide.
  const cpuMaskingFlags = subtractFeatures(destinationCpu.features, sourceCpu.features).map(
    (feature) => `-${feature}`,
  );
  if (extraDestinationAddressBits(sourceCpu, destinationCpu) > 0) {
    cpuMaskingFlags.push(`host-phys-bits-limit=${sourceCpu.hostAddressBits}`);
  }
  // QEMU derives the family, model and stepping of `max` together, so set either all identity
  // properties or none.
  const keys = Object.keys(destinationCpu.identity).filter((key) => key in sourceCpu.identity);
  const isSame = keys.every((key) => sourceCpu.identity[key] === destinationCpu.identity[key]);
  // Set these properties with `-global`, because a CPU brand string may contain a comma, which
  // `-cpu` cannot escape.
  const identityGlobalOptions = (isSame ? [] : keys).map((property) => {
    const settings = { driver: destinationCpu.type, property, value: sourceCpu.identity[property] };
    return { name: 'global', value: String(OptionSettings.of(settings, false)) };
  });
  const cpu =
    cpuMaskingFlags.length === 0
      ? []
      : [{ name: 'cpu', value: [configuredCpu, ...cpuMaskingFlags].join(',') }];
  return writeCommandLine([...identityGlobalOptions, ...cpu]);
}

function extraDestinationAddressBits(sourceCpu: GuestCpu, destinationCpu: GuestCpu): number {
  if (sourceCpu.hostAddressBits === null || destinationCpu.hostAddressBits === null) return 0;
  return destinationCpu.hostAddressBits - sourceCpu.hostAddressBits;
}

function subtractFeatures(
  features: readonly string[],
  others: readonly string[],
): readonly string[] {
  const excluded = new Set(others);
  return features.filter((feature) => !excluded.has(feature));
}
