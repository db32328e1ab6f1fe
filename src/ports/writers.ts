/** Who has a volume open for writing. The field names are on the wire and in the log. */
import type { Completion } from '../util/errors.ts';
import type { DomainId } from './libvirt/daemon.ts';
import type { WritableDisk } from './vmm/disk-images.ts';
import type { VolumeIdentity } from './volumes.ts';

/** What a path leads to on one host. A field is absent if that host could not tell. */
export interface ResolvedPath {
  readonly realPath?: string | undefined;
  readonly identity?: VolumeIdentity | undefined;
  /** As in `FoundVolume`. These two never leave their host. */
  readonly localId?: string | undefined;
  readonly probes?: readonly string[] | null;
}

export interface WrittenVolume extends WritableDisk, ResolvedPath {}

export interface OpenVolume extends ResolvedPath {
  readonly realPath: string;
}

/** It has no pid if it is a VM that is about to start, or that is known from the log. */
export interface Writer {
  /** Absent if dwcp does not manage the writer. */
  readonly vm?: string | undefined;
  readonly domain?: DomainId | undefined;
  readonly pid?: number | undefined;
  readonly startTicks?: number | undefined;
  readonly program?: string | undefined;
  readonly volumes: readonly WrittenVolume[];
  /** Hung storage hides whether it has these volumes or others. */
  readonly isUncertain?: boolean | undefined;
}

export interface HostProcess {
  readonly pid: number;
  readonly startTicks: number;
  /** The kernel's name for it, of at most 15 bytes. */
  readonly program: string;
  /** Null unless it is a QEMU. */
  readonly qemuArgs: readonly string[] | null;
  /** It has another network namespace than the agent, as a container or another host of a lab does. */
  readonly isContained: boolean;
  /** The files and block devices that it has open for writing. Null if the agent may not look. */
  readonly files: readonly OpenVolume[] | null;
}

export interface ProcessInspector {
  /** Every process but the agent and `skippedPids`. Hung storage delays it by a second at most. */
  list(skippedPids: readonly number[], done: Completion<readonly HostProcess[]>): void;
  /** Empty if the path leads to no volume. Fails if its storage does. */
  resolve(path: string, done: Completion<ResolvedPath>): void;
}
