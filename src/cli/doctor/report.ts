/** Runs all checks of `dwcp doctor` and formats the report. */

import { DEFAULT_LIBVIRT_SOCKET } from '../../ports/libvirt/daemon.ts';
import { probeDataDirectory } from './data-directory.ts';
import type { Finding } from './finding.ts';
import { probeVirtualization } from './guests.ts';
import type { DoctorHost } from './host.ts';
import { probeLibvirt } from './libvirt.ts';
import { probeDomains, QEMU_CONF } from './libvirt-domains.ts';
import { probeShutdownAndMounts } from './lifecycle.ts';
import { probeMachine } from './machine.ts';
import { probeMemory } from './memory.ts';
import { probeNetwork } from './network.ts';
import { probeService } from './service.ts';
import { probeSharedRam } from './shared-ram.ts';
import { probeWatchdog } from './watchdog.ts';

const STATUS_LABELS = { ok: 'ok  ', warn: 'warn', missing: 'miss' } as const;
const NAME_COLUMN_WIDTH = 20;

export interface DoctorReport {
  /** No required item is missing. */
  readonly ok: boolean;
  readonly findings: readonly Finding[];
}

export interface ExamineOptions {
  readonly dataDir: string;
}

export function examineHost(host: DoctorHost, options: ExamineOptions): DoctorReport {
  return reportOf([
    ...probeMachine(host),
    ...probeMemory(host),
    probeDataDirectory(host, options.dataDir),
    ...probeNetwork(host),
    ...probeShutdownAndMounts(host),
    ...probeVirtualization(host),
    ...(host.readText(QEMU_CONF) === null
      ? []
      : [...probeDomains(host, DEFAULT_LIBVIRT_SOCKET), ...probeSharedRam(host)]),
    probeWatchdog(host),
    ...probeService(host),
  ]);
}

/** A report of its own, because a host with only a relay has none of an agent's requirements. */
export function examineLibvirt(
  host: DoctorHost,
  socket: string = DEFAULT_LIBVIRT_SOCKET,
): DoctorReport {
  return reportOf(probeLibvirt(host, socket));
}

function reportOf(findings: readonly Finding[]): DoctorReport {
  const ok = findings.every((finding) => !finding.required || finding.status !== 'missing');
  return { ok, findings };
}

export function formatReport(report: DoctorReport): string {
  const lines = report.findings.flatMap((finding) => [
    `${STATUS_LABELS[finding.status]}  ${finding.name.padEnd(NAME_COLUMN_WIDTH)} ${finding.value}`,
    ...(finding.fix === null ? [] : [`      ${''.padEnd(NAME_COLUMN_WIDTH)} -> ${finding.fix}`]),
  ]);
  return lines.join('\n');
}
