/** What a scenario can configure about its simulated agents, and the defaults. */

import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import { BASE_PROTOCOLS } from '../../src/actors/assembly/spawn.ts';
import type { PeerProtocol } from '../../src/actors/protocols.ts';
import type { LinkModeRules, StartNodeOptions } from '../../src/api.ts';
import type { StoppedVmHost } from '../../src/ports/stopped-vm.ts';
import type { BulkTransport } from '../../src/ports/transport.ts';
import type { VmHostServices } from '../../src/ports/vms.ts';
import type { RaftLimits } from '../../src/protocols/raft/limits.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import type { GuestWorld } from '../hypervisor/host-guests.ts';
import type { LibvirtMachine } from '../hypervisor/libvirt/host.ts';
import type { AllowsFault } from '../hypervisor/qemu/faults.ts';
import type { SimHost } from '../world/world.ts';
import { NO_VM_PORTS } from './no-vm-ports.ts';
import type { RecordStep } from './observed-storage.ts';

export interface AgentOptions {
  /** By default, only a stopped VM without files can migrate. */
  readonly stoppedVms?: (host: SimHost) => StoppedVmHost;
  readonly streams: number;
  readonly windowBytes: number;
  readonly chunkBytes: number;
  /** Null draws a value for each world. */
  readonly resumeGraceMs: number | null;
  /** The hashes of the pages that an incoming guest claims to hold. */
  readonly hashes: GuestWorld['hashes'];
  /** Rules for switching link modes. They react quickly, so that a run sees many switches. */
  readonly modeRules: Partial<LinkModeRules>;
  /** The protocols that a host's agent speaks. Default: the shipped protocols. */
  readonly protocols: (host: SimHost) => readonly PeerProtocol[];
  /** The cluster's initial voters. The other hosts join later. Empty means all hosts. */
  readonly voters: readonly string[];
  /** Further group options for a host's configuration. */
  readonly group: (host: SimHost) => Partial<StartNodeOptions['group']>;
  /** A host's addresses, asked at each start. Default: its name, with the usual ports. */
  readonly addresses?: (
    host: SimHost,
  ) => Partial<
    Pick<StartNodeOptions, 'listen' | 'advertise' | 'advertiseBulkPort' | 'migrationNetwork'>
  >;
  /** A host's address in a subnet: its name, a dot and any word. Default: it has none. */
  readonly ownAddressIn?: (host: SimHost, subnet: string) => string | null;
  readonly onStarted: (host: SimHost, node: SpawnedNode, bulk: BulkTransport) => void;
  /**
   * Hosts that have no configured peers and are in no other host's configuration. They join by
   * address.
   */
  readonly strangers: readonly string[];
  /** The largest cluster that keeps a full mesh of links. Default: the product's limit. */
  readonly meshHostsMax?: number;
  /** How a host opens defined VMs and runs its fencing command. Default: it does neither. */
  readonly vms: (host: SimHost) => VmHostServices;
  /** Default: QEMU has no faults. */
  readonly allowsQemuFault: AllowsFault;
  /** With `off`, all hosts trust the network. Default `on`. */
  readonly encryption?: 'on' | 'off';
  /** Pages may arrive while a destination QEMU starts. */
  readonly fillsEarly: boolean;
  readonly beforeScan?: GuestWorld['beforeScan'];
  /** The host's libvirt. Default: none. */
  readonly libvirt: (host: SimHost) => LibvirtMachine | null;
  /** Default: no fencing. */
  readonly fencing?: StartNodeOptions['fencing'];
  /** Whether a host's configuration has `fencing`. Default: every host's has. */
  readonly hasFencing?: (host: SimHost) => boolean;
  readonly shutdown?: StartNodeOptions['shutdown'];
  /** Called before each record write or removal. Returning true makes it fail. */
  readonly failsRecord: (host: SimHost) => boolean;
  readonly onRecord: (host: SimHost, step: RecordStep) => void;
  readonly labels: (host: SimHost) => Readonly<Record<string, string>>;
  readonly placement?: (host: SimHost) => StartNodeOptions['placement'];
  /** Default: the product's, under which a run seldom gets as far as a snapshot. */
  readonly raftLimits?: Partial<RaftLimits>;
  /**
   * Replaces the default supervisor. Called when an agent halts or cannot start; must end the agent
   * and decide when it restarts.
   */
  readonly onExit?: (host: SimHost, error: DwcpError) => void;
  /** Receives each line that an agent logs. */
  readonly onLog: (
    host: SimHost,
    fields: Readonly<Record<string, unknown>>,
    message: string,
  ) => void;
}

export const MODE_RULES: Pick<
  LinkModeRules,
  'samples' | 'minStayMs' | 'coolDownMs' | 'maxPerMinute'
> = { samples: 3, minStayMs: 6_000, coolDownMs: 500, maxPerMinute: 6 };

/** Small sizes, so that even a little memory needs many chunks, streams and acknowledgements. */
export const DEFAULT_OPTIONS: AgentOptions = {
  allowsQemuFault: () => false,
  fillsEarly: false,
  streams: 2,
  windowBytes: 96 * 1024,
  chunkBytes: 16 * 1024,
  resumeGraceMs: null,
  hashes: ({ memory }, firstPage, pageCount) => memory.hashes(firstPage, pageCount),
  modeRules: MODE_RULES,
  protocols: () => BASE_PROTOCOLS,
  voters: [],
  group: () => ({}),
  onStarted: () => {},
  strangers: [],
  vms: () => NO_VM_PORTS,
  libvirt: () => null,
  failsRecord: () => false,
  onRecord: () => {},
  labels: () => ({}),
  onLog: () => {},
};
