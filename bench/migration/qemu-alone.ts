/** QEMU's own migration, without dwcp: the peer in `bench migration` and `bench wan-migration`. */
import { freePort } from '../../src/cli/demo/free-ports.ts';
import type { Qmp } from '../../src/hypervisors/qemu/qmp.ts';
import { until } from '../until.ts';

export interface QemuTuning {
  /** The capabilities to enable besides `return-path`. */
  readonly capabilities: readonly string[];
  /** The migration parameters of both QEMUs. */
  readonly parameters?: Readonly<Record<string, unknown>>;
}

interface Limits {
  readonly addressB: string;
  readonly maxDowntimeMs: number;
  /** The rate of a shaped link, passed to QEMU as its manual advises. 0 if the link is not shaped. */
  readonly bytesPerSec: number;
}

/** Configures both QEMUs and lets the destination listen. Resolves with the URI to migrate to. */
export async function prepareQemus(
  source: Qmp,
  destination: Qmp,
  { capabilities, parameters }: QemuTuning,
  { addressB, maxDowntimeMs, bytesPerSec }: Limits,
): Promise<string> {
  const uri = `tcp:${addressB}:${await freePort()}`;
  const enabled = ['return-path', ...capabilities].map((capability) => ({
    capability,
    state: true,
  }));
  const disabled = ['multifd', 'xbzrle', 'x-ignore-shared']
    .filter((capability) => !capabilities.includes(capability))
    .map((capability) => ({ capability, state: false }));
  for (const qmp of [source, destination]) {
    await qmp.ask('migrate-set-capabilities', { capabilities: [...enabled, ...disabled] });
    if (parameters !== undefined) await qmp.ask('migrate-set-parameters', parameters);
  }
  await source.ask('migrate-set-parameters', {
    'max-bandwidth': 0,
    'downtime-limit': maxDowntimeMs,
    'avail-switchover-bandwidth': bytesPerSec,
  });
  await destination.ask('migrate-incoming', { uri });
  return uri;
}

export async function runs(qmp: Qmp): Promise<void> {
  const isRunning = async () =>
    (await qmp.ask<{ readonly running: boolean }>('query-status')).running;
  await until(isRunning, 'the destination runs');
}
