/**
 * dwcp, for host agents that embed it.
 *
 *   await using agent = await startAgent({ config: '/etc/dwcp/agent.yaml', actors });
 *   const { node } = agent;
 *   const name = await node.adopt(memoryGuest({ name: 'vm1', memoryBytes: 2 ** 30 }));
 *   const receipt = await node.migrate(name, { to: 'host-b' }).done;
 */

import type { Agent, StartAgentOptions } from './api/agent.ts';
import type { DwcpNode } from './api/node.ts';
import type { StartNodeOptions } from './api.ts';
import { memoryGuest } from './hypervisors/memory/handle.ts';
import { qemuGuest } from './hypervisors/qemu/driver/handle.ts';
import { withoutCallersContext } from './system/async-context.ts';

export { defineActor } from './actors/embedder/actors/define.ts';
export type * from './api/actor-definition.ts';
export type * from './api/actors.ts';
export type * from './api/agent.ts';
export type * from './api/documents.ts';
export type * from './api/each-vm.ts';
export type * from './api/elections.ts';
export type { DwcpNode, MigrationSession } from './api/node.ts';
export type {
  IdentityFiles,
  LinkModeRules,
  PeerAddress,
  StartNodeOptions,
} from './api/node-options.ts';
export type * from './api/status.ts';
export type * from './api/streams.ts';
export { type LibvirtGuestOptions, libvirtGuest } from './hypervisors/libvirt/libvirt-guest.ts';
export { type MemoryGuestOptions, memoryGuest } from './hypervisors/memory/handle.ts';
export { qemuGuest } from './hypervisors/qemu/driver/handle.ts';
export type { QemuGuestOptions } from './hypervisors/qemu/driver/qemu-guest.ts';
export type { ContentCacheCounters, ContentCacheOptions } from './ports/content-cache.ts';
export type {
  DefinedDomain,
  DomainHandle,
  DomainOptions,
  DomainOverlay,
  DomainSpec,
  DomainSummary,
  Domains,
  UnmanagedDomain,
} from './ports/domains.ts';
export type { Cipher } from './ports/encryption.ts';
export type { Expiry } from './ports/expiry.ts';
export type { FailoverSuspension } from './ports/failover-suspension.ts';
export type {
  GroupChange,
  GroupConsensus,
  GroupMember,
  HostHealth,
  HostRepute,
  MembershipChange,
} from './ports/group/group.ts';
export type { HostFigures, HostRecord, HostReport } from './ports/group/host-record.ts';
export type { ClusterView, GroupView } from './ports/group/ownership.ts';
export type {
  PublishOptions,
  SharedState,
  StateName,
  StateProgress,
  StateReceipt,
  StateSummary,
} from './ports/group/shared-state.ts';
export type { DiskCopyOptions, DiskDescription, DiskPolicy } from './ports/guest-description.ts';
export type { GuestKind, ProcessKind } from './ports/guest-kinds.ts';
export type {
  GuestHandle,
  MemoryPath,
  TransferProgress,
  WorkloadReport,
} from './ports/hypervisor.ts';
export type { GuardOptions, Lease } from './ports/lease.ts';
export type { LibvirtAllowed, LibvirtFeature, LibvirtSettings } from './ports/libvirt/daemon.ts';
export type { LinkMode } from './ports/link-mode.ts';
export type { MigrateOptions, MoveCheck } from './ports/migration.ts';
export type {
  DrainOptions,
  GroupMove,
  GroupMoves,
  HeldMove,
  HostLimits,
  HostRefusal,
  HostVerdict,
  Interval,
  LinkForecast,
  Maintenance,
  MoveEstimate,
  PeerForecast,
  Placement,
  PlacementProblem,
  PlacementRule,
  Plan,
  PlanGoal,
  PlannedMove,
  StayingVm,
  VmRules,
  VmTie,
} from './ports/placement.ts';
export type { BulkRdmaCounters } from './ports/rdma.ts';
export type {
  Backup,
  BackupInParts,
  ClusterRecovery,
  RecoveredVm,
  RecoveryReport,
  RestoreReport,
} from './ports/recovery.ts';
export type {
  Flag,
  FlagRule,
  FlagRules,
  FlagStatus,
  Flags,
  FlagValue,
  RolloutDecision,
  RolloutOrder,
  RolloutPhase,
  RolloutStatus,
  RolloutTerms,
} from './ports/rollout.ts';
export type { Setting, Settings, SettingValue } from './ports/settings.ts';
export type {
  ShutdownOptions,
  ShutdownProgress,
  ShutdownSettings,
  ShutdownStage,
} from './ports/shutdown.ts';
export type { TransferProfile } from './ports/transfer-profile.ts';
export type {
  CongestionControl,
  DialledAddress,
  HostPort,
  PageClasses,
} from './ports/transport.ts';
export type { ReportedVmProblem, VmProblemCause } from './ports/vm-problems.ts';
export type { NetworkSettings, QemuAllowed, QemuBinary } from './ports/vmm/host.ts';
export type {
  DefinedVm,
  DefineOptions,
  FenceDevice,
  Fencing,
  ListVmsOptions,
  StartOptions,
  StopOptions,
  VmPlace,
  VmSpec,
  VmSurvival,
  Vms,
  WaitingVm,
} from './ports/vms.ts';
export type { DiskSpace } from './ports/warnings.ts';
export { DwcpError, type DwcpErrorOptions, type ErrorCode } from './util/errors.ts';
export type { CallOptions } from './util/pending-calls.ts';

/**
 * Starts this host's whole agent from its configuration file: the node, the admin port for the `dwcp`
 * command, metrics and the web UI. On failure it rejects with a `DwcpError` and leaves nothing running.
 */
export async function startAgent(options: StartAgentOptions = {}): Promise<Agent> {
  // A program that starts only a node does not load gRPC, YAML and the metrics.
  const { launchAgent } = await import('./agent/lifecycle/launch.ts');
  return launchAgent(options, { loadLibrary: async () => ({ startNode, memoryGuest, qemuGuest }) });
}

/**
 * Starts a bare node, which no `dwcp` command can reach. On failure it rejects with a `DwcpError`
 * and leaves nothing running.
 */
export async function startNode(options: StartNodeOptions): Promise<DwcpNode> {
  // The whole runtime loads now, so neither an import of dwcp nor a migration waits for it.
  const { startRealNode } = await import('./actors/assembly/real-dependencies.ts');
  // A node outlives the request that may have started it.
  return withoutCallersContext(() => startRealNode(options));
}
