/** The source's choice of the data path for a VM's memory. */
import type { MemoryPath } from '../../../ports/hypervisor.ts';
import type { IncomingEndpoint } from '../../../ports/vmm/endpoint.ts';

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

export interface PreparedDestinationFacts {
  readonly offer: IncomingEndpoint;
  /** Why an earlier copy of this migration was given up, if one was. */
  readonly startOverReason?: string | undefined;
}

/**
 * How QEMU's migration stream reaches the destination.
 * - `whole`: unparsed, through dwcp's engine.
 * - `pages`: dwcp takes the pages out, sends them itself, and writes them into the destination's RAM.
 */
export type StreamRoute = 'whole' | 'pages';

export interface DataPath {
  readonly memory: MemoryPath;
  readonly route: StreamRoute;
}

const DIRECT_DATA_PATH: DataPath = { memory: { dataPath: 'direct', reason: null }, route: 'whole' };
const NO_DIRECT_OFFER_REASON =
  'the destination offers no direct path: its migrations.directUnderKvm is false';

const UNPARSED_STREAM_REASON =
  "unparsed, because the destination's agent may not write to QEMU's memory";

export function chooseDataPath(facts: DataPathFacts): DataPath {
  const { directPathObstacle, prepared } = facts;
  const stream = (reason: string): DataPath =>
    prepared === null
      ? streamDataPath(reason, 'whole')
      : chooseStreamRoute(reason, facts.mayPostcopy, prepared);
  if (directPathObstacle !== null) return stream(directPathObstacle);
  if (facts.mayPostcopy) return stream("post-copy was allowed, which needs QEMU's own stream");
  if (!facts.isDirectMemoryFlagOn()) return stream('the flag direct-memory is off');
  return prepared === null
    ? DIRECT_DATA_PATH
    : stream(prepared.offer.reason ?? NO_DIRECT_OFFER_REASON);
}

function streamDataPath(reason: string, route: StreamRoute): DataPath {
  return { memory: { dataPath: 'stream', reason }, route };
}

function chooseStreamRoute(
  reason: string,
  mayPostcopy: boolean,
  { offer, startOverReason }: PreparedDestinationFacts,
): DataPath {
  const why =
    startOverReason === undefined
      ? reason
      : `${reason}; the copy started over, because ${startOverReason}`;
  if (mayPostcopy) return streamDataPath(why, 'whole');
  if (!offer.takesPages) return streamDataPath(`${why}; ${UNPARSED_STREAM_REASON}`, 'whole');
  return streamDataPath(why, 'pages');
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
