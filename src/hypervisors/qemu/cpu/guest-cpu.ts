/**
 * The CPU that a guest sees. The model name is not enough: QEMU drops features that the host lacks
 * with only a warning, and `host` and `max` differ from host to host.
 */
import type { GuestCpu } from '../../../ports/qemu/cpu.ts';
import type { QmpClient } from '../../vmm/qmp.ts';

/** A CPU model's properties, as `query-cpu-model-expansion` gives them. */
export type CpuProperties = Readonly<Record<string, unknown>>;

const CPU_IDENTITY_PROPERTIES = [
  'vendor',
  'family',
  'model',
  'stepping',
  'model-id',
  'min-level',
  'min-xlevel',
];
/**
 * CPUID flags that are left out of a guest's feature list: they follow from the number of vCPUs,
 * and only some QEMU releases report them.
 */
const TOPOLOGY_FEATURES: ReadonlySet<string> = new Set(['ht', 'cmp-legacy']);
/**
 * Reads the CPU that a running guest sees, or returns null if the guest is not x86. QEMU's model
 * expansion already reflects the `-cpu` and `-global` options, so there is no need to query each
 * feature.
 */
export async function readGuestCpu(qmp: QmpClient): Promise<GuestCpu | null> {
  const [first] = await qmp.ask<readonly { readonly 'qom-path': string }[]>('query-cpus-fast');
  if (first === undefined) return null;
  const getCpuProperty = <T>(property: string): Promise<T> =>
    qmp.ask<T>('qom-get', { path: first['qom-path'], property });
  const type = await getCpuProperty<string>('type');
  const model = /^(.+)-(?:x86_64|i386)-cpu$/.exec(type)?.[1];
  if (model === undefined) return null;
  const [expansion, unavailableFeatures, usesHostPhysBits, bits, identity] = await Promise.all([
    qmp.ask<{ readonly model: { readonly props: CpuProperties } }>('query-cpu-model-expansion', {
      type: 'static',
      model: { name: model },
    }),
    getCpuProperty<readonly string[]>('unavailable-features'),
    getCpuProperty<boolean>('host-phys-bits'),
    getCpuProperty<number>('phys-bits'),
    // Read these properties from the live CPU: for the model `max`, `query-cpu-model-expansion`
    // omits the family and stepping, which QEMU fills in only when it creates the CPU.
    Promise.all(
      CPU_IDENTITY_PROPERTIES.map(
        async (key) => [key, await getCpuProperty<string | number>(key)] as const,
      ),
    ),
  ]);
  const { props } = expansion.model;
  return {
    model,
    type,
    features: enabledFeatures(props).filter((feature) => !unavailableFeatures.includes(feature)),
    identity: Object.fromEntries(identity),
    hostAddressBits: usesHostPhysBits ? bits : null,
  };
}

/** The features that are on, sorted. */
export function enabledFeatures(properties: CpuProperties): readonly string[] {
  const names = Object.keys(properties).filter((key) => properties[key] === true);
  return names.filter((key) => !TOPOLOGY_FEATURES.has(key)).sort();
}
