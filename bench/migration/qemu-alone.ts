/** QEMU's own migration, without dwcp: the peer of every benchmark that migrates a saved VM. */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';

export interface QemuTuning {
  /** The capabilities to enable besides `return-path`. */
  readonly capabilities: readonly string[];
  /** The migration parameters of both QEMUs. */
  readonly parameters?: Readonly<Record<string, unknown>>;
  /** QEMU is told that the link is this many times faster, for its estimate of the downtime. */
  readonly switchoverGain?: number;
  /** Encrypts with the key that {@link writeTlsKey} left in this directory. */
  readonly tlsDirectory?: string;
}

export interface QemuLimits {
  readonly maxDowntimeMs: number;
  /** The rate of a shaped link, passed to QEMU as its manual advises. 0 if the link is not shaped. */
  readonly bytesPerSec: number;
}

export const ONE_STREAM: QemuTuning = { capabilities: [] };

/** GnuTLS would choose AES-256, which is slower. */
const TLS_PRIORITY = 'NORMAL:-CIPHER-ALL:+AES-128-GCM';

export function multifd(channels: number): QemuTuning {
  return { capabilities: ['multifd'], parameters: { 'multifd-channels': channels } };
}

export function multifdZstd(channels: number, level: number): QemuTuning {
  const { capabilities, parameters } = multifd(channels);
  const zstd = { 'multifd-compression': 'zstd', 'multifd-zstd-level': level };
  return { capabilities, parameters: { ...parameters, ...zstd } };
}

/** A pre-shared key gives QEMU its cheapest handshake. */
export function writeTlsKey(directory: string): void {
  const line = `qemu:${randomBytes(32).toString('hex')}\n`;
  writeFileSync(join(directory, 'keys.psk'), line, { mode: 0o600 });
}

/** Also lifts QEMU's default bandwidth limit of 128 MiB/s, as libvirt does. */
export async function tuneSource(qmp: Qmp, tuning: QemuTuning, limits: QemuLimits): Promise<void> {
  await tune(qmp, tuning, 'client');
  await qmp.ask('migrate-set-parameters', {
    'max-bandwidth': 0,
    'downtime-limit': limits.maxDowntimeMs,
    'avail-switchover-bandwidth': limits.bytesPerSec * (tuning.switchoverGain ?? 1),
  });
}

export async function listen(qmp: Qmp, tuning: QemuTuning, uri: string): Promise<void> {
  await tune(qmp, tuning, 'server');
  await qmp.ask('migrate-incoming', { uri });
}

async function tune(qmp: Qmp, tuning: QemuTuning, endpoint: 'client' | 'server'): Promise<void> {
  const { parameters, tlsDirectory: dir } = tuning;
  const names = ['return-path', ...tuning.capabilities];
  const capabilities = names.map((capability) => ({ capability, state: true }));
  await qmp.ask('migrate-set-capabilities', { capabilities });
  if (parameters !== undefined) await qmp.ask('migrate-set-parameters', parameters);
  if (dir === undefined) return;
  const credentials = { id: 'tls', dir, endpoint, priority: TLS_PRIORITY };
  await qmp.ask('object-add', { 'qom-type': 'tls-creds-psk', ...credentials });
  await qmp.ask('migrate-set-parameters', { 'tls-creds': 'tls' });
}
