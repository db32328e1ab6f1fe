/**
 * Decides whether a VM may open its volumes. QEMU's own locks reach neither another host's block
 * devices nor network disks. The log knows the cluster's VMs, each host that answers knows its
 * processes, and a silent host counts with what it last reported.
 */
import type { StoredSpec } from '../../../ports/vms.ts';
import type { Writer, WrittenVolume } from '../../../ports/writers.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { hostDeclaredOffBy } from '../../ownership/host-leases.ts';
import type { HostKnowledge } from '../procedure.ts';
import { disksToOpen, type LoggedWriter, runningVms } from './logged.ts';
import { findConflict } from './same-volume.ts';

export const VOLUME_IN_USE_CODE = 'ERR_DWCP_GUEST_STATE';

export interface WriterSearch {
  readonly vm: string;
  readonly purpose: 'start' | 'adopt';
  readonly volumes: readonly WrittenVolume[];
}

export interface HostAnswer {
  readonly host: string;
  /** If so, `writers` is the host's last report. */
  readonly isSilent: boolean;
  readonly writers: readonly Writer[];
}

type FoundWriter = Writer & { readonly host: string; readonly isSilent?: boolean };

/** Asks only the log. Of two VMs that start at once, the later one sees the other after its registration. */
export function loggedWriterRefusal(
  vm: string,
  spec: StoredSpec,
  knowledge: HostKnowledge,
): DwcpError | null {
  const volumes = disksToOpen(vm, spec, knowledge);
  return writerRefusal({ vm, purpose: 'start', volumes }, knowledge, []);
}

export function writerRefusal(
  search: WriterSearch,
  knowledge: HostKnowledge,
  answers: readonly HostAnswer[],
): DwcpError | null {
  const { vm, volumes } = search;
  if (volumes.length === 0) return null;
  const fencedHost = fencedHostOf(vm, knowledge);
  const claimedFrom = knowledge.log().histories.get(vm)?.claimedFrom;
  const found = answers
    .filter(({ host, isSilent }) => !isSilent || host !== claimedFrom)
    .flatMap(({ writers, ...origin }) => writers.map((writer) => ({ ...writer, ...origin })));
  // Agents under one kernel see each other's processes, and only one of them knows the VM.
  const managedProcesses = new Set(found.filter((each) => each.vm).map(processKeyOf));
  const writers = [
    ...runningVms(knowledge).filter(({ host }) => host !== fencedHost),
    ...found.filter((each) => each.vm || !each.pid || !managedProcesses.has(processKeyOf(each))),
  ];
  return conflictRefusal(search, writers, knowledge.self);
}

/** Why the first of `writers` with one of the volumes prevents the search's VM from opening it. */
export function conflictRefusal(
  { vm, purpose, volumes }: WriterSearch,
  writers: readonly FoundWriter[],
  self: string,
): DwcpError | null {
  for (const writer of writers) {
    const volume = writer.vm !== vm && findConflict(volumes, writer.volumes, writer.host === self);
    if (!volume) continue;
    const what = `cannot ${purpose} "${vm}": ${describeWriter(writer)} on "${writer.host}" ${describeWriting(writer, volume)}`;
    const hint = `Two writers would corrupt the disk. ${remedyFor(writer)}`;
    return new DwcpError(VOLUME_IN_USE_CODE, what, { hint });
  }
  return null;
}

/** The VM whose name or writable disk an unmanaged writer of this host has. */
export function findCopiedVm(
  { domain, volumes }: Writer,
  vms: readonly LoggedWriter[],
  self: string,
): { readonly vm: string; readonly what: string } | null {
  for (const { vm, host, volumes: ownVolumes } of vms) {
    if (vm === domain?.name) return { vm, what: 'name' };
    const volume = findConflict(ownVolumes, volumes, host === self);
    if (volume !== undefined) return { vm, what: `disk ${volume.location}` };
  }
  return null;
}

export function describeWriter({ vm, domain, pid, program }: Writer): string {
  if (vm !== undefined) return `"${vm}"`;
  if (domain !== undefined) return `the domain "${domain.name}" (${domain.uuid})`;
  return `process ${pid} (${program})`;
}

/** The host that a failover of this VM powers off before the boot. Its other VMs write no more. */
function fencedHostOf(vm: string, { self, log }: HostKnowledge): string | null {
  const entry = log().get(vm);
  if (entry === null) return null;
  if (entry.owner !== self) return entry.owner;
  return hostDeclaredOffBy(entry.by) && (log().histories.get(vm)?.claimedFrom ?? null);
}

function processKeyOf({ pid, startTicks }: Writer): string {
  return `${pid} ${startTicks}`;
}

function describeWriting(writer: FoundWriter, { location }: WrittenVolume): string {
  if (writer.isSilent) return `wrote to its disk ${location} when that host last reported`;
  return writer.isUncertain
    ? `may write to its disk ${location}, whose storage does not answer there`
    : `writes to its disk ${location}`;
}

function remedyFor({ host, isSilent, vm, domain }: FoundWriter): string {
  if (isSilent)
    return `Start the agent on ${host}. If that host is powered off: dwcp host claim ${host} --host-is-fenced`;
  if (vm === undefined && domain === undefined) return 'End that process first.';
  const command = vm
    ? shell`dwcp vm stop ${vm}`
    : shell`virsh shutdown ${domain?.uuid ?? 'DOMAIN'}`;
  return `Give one of them another disk, or first run on that host: ${command}`;
}
