/** What a node's actors are spawned with. */
import type { StartNodeOptions } from '../../api.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Random } from '../../ports/random.ts';
import type { Solver } from '../../ports/solver.ts';
import type { Storage } from '../../ports/storage.ts';
import type { BulkTransport, ControlTransport } from '../../ports/transport.ts';
import type { VmHostServices } from '../../ports/vms.ts';
import type { SnapshotHasher } from '../../protocols/consensus/application.ts';
import type { RaftLimits } from '../../protocols/raft/limits.ts';
import type { OpenRaftLog } from '../../protocols/raft/log-storage.ts';
import type { DwcpError } from '../../util/errors.ts';
import type { RdmaPlan } from '../link/rdma.ts';
import type { Hypervisors } from '../node/search.ts';
import type { PbftDependencies } from '../pbft/options.ts';
import type { HostCapacity } from '../placement/capacity-gauge.ts';
import type { PeerProtocol, ProtocolDependencies } from '../protocols.ts';

/** The node's options, without those that only configure the production I/O implementations. */
export interface SpawnNodeOptions
  extends Omit<StartNodeOptions, 'identity' | 'qemu' | 'logger' | 'onFatal'> {
  readonly log: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  /** Logs events that an operator must see, such as fencing and failovers. Defaults to `log`. */
  readonly warn?: SpawnNodeOptions['log'];
  /** The peers to contact if the data directory knows none. */
  readonly formerPeers?: StartNodeOptions['peers'];
  readonly rdma?: RdmaPlan | null;
  /**
   * The protocols to run besides links, migrations and consensus; all of `BASE_PROTOCOLS` when
   * absent.
   */
  readonly protocols?: readonly PeerProtocol[];
  /** Overrides the largest cluster size at which all hosts stay linked. Used by simulations. */
  readonly meshHostsMax?: number | undefined;
}

/**
 * The node's I/O interfaces, already open. The caller closes them after the actors have stopped,
 * except `bulk`, which the actors close.
 */
export interface SpawnNodeDependencies
  extends Pick<ProtocolDependencies, 'hostSigner' | 'figures'> {
  readonly random: Random;
  readonly wallMs: () => number;
  readonly storage: Storage;
  readonly control: ControlTransport;
  readonly bulk: BulkTransport;
  /** This host's address in a subnet, or null. */
  readonly ownAddressIn: (subnet: string) => string | null;
  readonly hypervisors: Hypervisors;
  readonly vms: VmHostServices;
  /** The optimizer for placement plans. If absent, only the heuristic search is used. */
  readonly solver?: Solver;
  /** Opens this host's Raft log. The replica closes it. */
  readonly openRaftLog: OpenRaftLog;
  /** Lets a simulation take snapshots early. */
  readonly raftLimits?: Partial<RaftLimits> | undefined;
  readonly pbft: PbftDependencies;
  readonly digest: SnapshotHasher;
  readonly clock: Clock;
  /** The CPU time that this process has used, in microseconds, for enforcing `maxCpuPercent`. */
  readonly cpuUsedUs: () => number;
  readonly capacity: () => HostCapacity;
  /** Called when this node must not continue. The caller must then stop it. */
  readonly onHalt: (error: DwcpError) => void;
}
