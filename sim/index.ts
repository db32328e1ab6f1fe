/**
 * `dwcp/sim`: a deterministic simulator for actors and protocols, including your own. Import this
 * module before the code under test, so that its tripwires can replace forbidden functions such as
 * `Date.now` first.
 */
import './tripwires.ts';

export type {
  ActorContext,
  ActorRef,
  Behavior,
  SpawnOptions,
  TellResult,
  Terminated,
} from '../src/actors/host/system.ts';
export type { Timer } from '../src/ports/clock.ts';
export type { DiskFile } from '../src/ports/disk.ts';
export type { AssertionError } from '../src/util/assert.ts';
export type { Completion, Outcome } from '../src/util/errors.ts';
export { arbitraries, drawPlan, type PlanShape, type Topology } from './arbitraries.ts';
export { checkers } from './checkers/checkers.ts';
export {
  checkLinearizability,
  type LinearizabilityOptions,
  type LinearizabilityResult,
  type LinearizabilityWitness,
} from './checkers/linearizability.ts';
export {
  type CasRegisterInput,
  type KvInput,
  type Model,
  models,
  type RegisterInput,
} from './checkers/models.ts';
export type { Operation } from './checkers/operation.ts';
export { checkOwnership, type OwnershipResult, type RunInterval } from './checkers/ownership.ts';
export type { OrderConflict } from './checkers/register-zones.ts';
export { checkDeterminism, type DeterminismReport, type EventText } from './determinism.ts';
export type {
  AgentContext,
  ClusterOptions,
  ClusterScenario,
  SimulatedCluster,
  SimulatedContext,
} from './embedder/options.ts';
export { shrinkCluster, simulateCluster } from './embedder/simulate-cluster.ts';
export type { HostClock } from './models/clock.ts';
export type { SimDisk } from './models/disk.ts';
export type { Address, SimNetwork } from './models/network.ts';
export {
  parseReplay,
  type Replay,
  type ReplayOutcome,
  recordReplay,
  runReplay,
  writeReplay,
} from './replay.ts';
export { type ShrinkOptions, type ShrinkResult, shrink } from './shrink.ts';
export { installTripwires, TripwireError, withTripwires } from './tripwires.ts';
export type { ClientCall, ClientRules, Clients, Workload } from './world/clients.ts';
export type { DecisionLog, LabelledStream, ReplayFit } from './world/decisions.ts';
export type { SimEvent } from './world/event-queue.ts';
export {
  calmPlan,
  type DiskPlan,
  type Fault,
  type FaultKind,
  type FaultPlan,
  type FaultSpan,
  faultCount,
  faultKinds,
  type NetworkPlan,
} from './world/fault-plan.ts';
export type { Reply, Request } from './world/requests.ts';
export type { Run, Scenario, Timing, Variation } from './world/scenario.ts';
export {
  type RunConfiguration,
  type SimulateOptions,
  type SimulationResult,
  simulate,
} from './world/simulate.ts';
export type { Checker, Finding, Violation } from './world/violation.ts';
export { type SimHost, type Witness, World, type WorldOptions } from './world/world.ts';
