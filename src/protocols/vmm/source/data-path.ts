/** The source's choice of the data path for a VM's memory. */
import type { MemoryPath } from '../../../ports/hypervisor.ts';
import type { DigestKey } from '../../../ports/memory.ts';
import type { StreamPathOffer } from '../endpoint.ts';
import { type LinkEncodingState, reasonToUseBulkTransport } from './dedicated.ts';

export interface DataPathFacts {
  /**
   * Why dwcp cannot copy this QEMU's RAM directly, with the remedy if there is one. Null if it can.
   */
  readonly directPathObstacle: string | null;
  /**
   * Reads the feature flag `direct-memory`, which lets dwcp copy the RAM itself, outside QEMU's
   * migration stream. It is called only when nothing else rules that out.
   */
  readonly isDirectMemoryFlagOn: () => boolean;
  readonly mayPostcopy: boolean;
  /** What is known once the destination is ready to receive QEMU's stream. Null before that. */
  readonly prepared: PreparedDestinationFacts | null;
}

export interface PreparedDestinationFacts extends LinkEncodingState {
  readonly offer: StreamPathOffer;
  /** Both hosts trust the network, so the link is unencrypted, and it runs over TCP. */
  readonly isPlainTcp: boolean;
  /** The benchmark baseline was asked for, which only the engine has. */
  readonly isBenchmarkBaseline: boolean;
  readonly copiesDisks: boolean;
  /** QEMU's dirty tracking is faulty for this VM, so dwcp has to read its stream. */
  readonly needsRescan: boolean;
  /** Why an earlier attempt of this migration failed, as a clause for the result. */
  readonly previousFailure: string | null;
  /** See {@link stagingBytesFor}. Default 0. */
  readonly stagingBytes?: number;
  /** QEMU lets dwcp decide when the VM pauses for switchover. See {@link waitsForSwitchoverAck}. */
  readonly awaitsSwitchover: boolean;
}

/**
 * How QEMU's migration stream reaches the destination.
 * - `whole`: unparsed, through dwcp's engine.
 * - `pages`: dwcp takes the pages out, sends them itself, and writes them into the destination's RAM.
 * - `dedicated`: QEMU writes it to a connection of its own, past the engine.
 */
export type StreamRoute = 'whole' | 'pages' | 'dedicated';

export interface DataPath {
  readonly memory: MemoryPath;
  readonly route: StreamRoute;
  /** Opens the connection of the route `dedicated`. */
  readonly ticket?: number;
  /** On the route `pages`, see {@link stagingBytesFor}. Default 0. */
  readonly stagingBytes?: number;
}

const DIRECT_DATA_PATH: DataPath = { memory: { dataPath: 'direct', reason: null }, route: 'whole' };
const NO_DIRECT_OFFER_REASON =
  'the destination offers no direct path: its release is older, or its migrations.directUnderKvm is false';

const UNPARSED_STREAM_REASON =
  "unparsed, because the destination runs a release before 0.3.0 or its agent may not write to QEMU's memory";

export function chooseDataPath(facts: DataPathFacts): DataPath {
  const { directPathObstacle, prepared } = facts;
  const stream = (reason: string): DataPath =>
    prepared === null
      ? streamDataPath(reason, 'whole')
      : chooseStreamRoute(reason, facts, prepared);
  if (directPathObstacle !== null) return stream(directPathObstacle);
  if (facts.mayPostcopy) return stream("post-copy was allowed, which needs QEMU's own stream");
  if (!facts.isDirectMemoryFlagOn()) return stream('the flag direct-memory is off');
  return prepared === null
    ? DIRECT_DATA_PATH
    : stream(prepared.offer.reason ?? NO_DIRECT_OFFER_REASON);
}

/**
 * The size of the destination's buffer if pages must go there, and otherwise 0. Releases before
 * 0.2.0, which have no digest key, can verify only pages that arrive in that buffer.
 */
export function stagingBytesFor(offer: StreamPathOffer, digestKey: DigestKey): number {
  return digestKey === null ? (offer.stagingBytes ?? 0) : 0;
}

function streamDataPath(reason: string, route: StreamRoute): DataPath {
  return { memory: { dataPath: 'stream', reason }, route };
}

/** Chooses what carries QEMU's stream. On an unencrypted link, the reason says so too. */
function chooseStreamRoute(
  reason: string,
  facts: DataPathFacts,
  prepared: PreparedDestinationFacts,
): DataPath {
  const { offer, previousFailure, isPlainTcp, stagingBytes = 0 } = prepared;
  const takesPages = offer.takesPages || stagingBytes > 0;
  const pathThroughEngine = (why: string): DataPath => {
    if (facts.mayPostcopy) return streamDataPath(why, 'whole');
    if (!takesPages) return streamDataPath(`${why}; ${UNPARSED_STREAM_REASON}`, 'whole');
    return { ...streamDataPath(why, 'pages'), ...(stagingBytes > 0 && { stagingBytes }) };
  };
  if (previousFailure !== null) return pathThroughEngine(`${reason}; ${previousFailure}`);
  // Disks would start over with the memory. Post-copy must survive a broken connection.
  if (!isPlainTcp || prepared.copiesDisks || facts.mayPostcopy || prepared.isBenchmarkBaseline) {
    return pathThroughEngine(reason);
  }
  const pathWithoutDedicatedConnection = (why: string): DataPath =>
    pathThroughEngine(`${reason}; no dedicated connection, because ${why}`);
  const dedicatedConnectionObstacle = reasonToUseBulkTransport(prepared);
  if (dedicatedConnectionObstacle !== null)
    return pathWithoutDedicatedConnection(dedicatedConnectionObstacle);
  if (prepared.needsRescan)
    return pathWithoutDedicatedConnection('this QEMU misses writes without KVM');
  // A QEMU that paused the VM by itself resumes it when the connection breaks.
  if (!prepared.awaitsSwitchover)
    return pathWithoutDedicatedConnection('this QEMU does not let dwcp time the switchover');
  if (offer.ticket === undefined) {
    return pathWithoutDedicatedConnection('the destination offers none');
  }
  return {
    ...streamDataPath(`${reason}; over a dedicated connection`, 'dedicated'),
    ticket: offer.ticket,
  };
}

/**
 * From this machine type version on, QEMU waits for the destination's switchover acknowledgement
 * only if a device asks for it, or if the legacy property `LEGACY_SWITCHOVER_ACK` is set.
 */
const OPTIONAL_ACK_MACHINE_VERSION = [11, 1] as const;
const LEGACY_SWITCHOVER_ACK = 'migration.switchover-ack-legacy=on';

/** True when QEMU lets dwcp decide when the VM pauses. */
export function waitsForSwitchoverAck(
  capabilities: readonly string[],
  machine: string,
  args: readonly string[],
): boolean {
  return capabilities.includes('switchover-ack') && machineWaitsForSwitchoverAck(machine, args);
}

function machineWaitsForSwitchoverAck(machine: string, args: readonly string[]): boolean {
  const [, major = 0, minor = 0] = /-(\d+)\.(\d+)(?:-machine)?$/.exec(machine)?.map(Number) ?? [];
  const isNewMachineType =
    major > OPTIONAL_ACK_MACHINE_VERSION[0] ||
    (major === OPTIONAL_ACK_MACHINE_VERSION[0] && minor >= OPTIONAL_ACK_MACHINE_VERSION[1]);
  return !isNewMachineType || args.includes(LEGACY_SWITCHOVER_ACK);
}
