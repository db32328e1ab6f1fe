/**
 * Draws the faults that outlast time-outs. Without them, no code that runs after a time-out would
 * ever be tested. A plan has at most one outage, because each costs its whole simulated length.
 */
import fc from 'fast-check';
import type { Fault } from './world/fault-plan.ts';

const SECOND_US = 1_000_000;
/** Past the time-outs of documents (10 s), of a lease (15 s) and of an `ask` (30 s). */
const BEYOND_CALL_TIMEOUTS_US = fc.integer({ min: 11 * SECOND_US, max: 45 * SECOND_US });
/** Past the delay of fencing (2 minutes), and the wait of streams and migrations (5 minutes). */
const BEYOND_ALL_TIMEOUTS_US = fc.integer({ min: 320 * SECOND_US, max: 360 * SECOND_US });
/** A host can be lost only while the others keep a quorum. */
const HOSTS_TO_LOSE_ONE = 3;

interface Bounds {
  readonly hosts: number;
  readonly durationUs: number;
}

/** `faulty` lists the hosts that may be hit. */
export function outages(bounds: Bounds, faulty: readonly number[]): fc.Arbitrary<readonly Fault[]> {
  const drawn = (
    forUs: fc.Arbitrary<number>,
    ...makers: FaultFactory[]
  ): fc.Arbitrary<readonly Fault[]> =>
    fc
      .tuple(
        fc.constantFrom(...makers),
        fc.integer({ min: 0, max: bounds.durationUs }),
        forUs,
        fc.constantFrom(...faulty),
        fc.boolean(),
      )
      .map(([make, atUs, forUs, host, aimed]) =>
        make({ atUs, forUs, long: true, ...(aimed && { aimed }) }, host, faulty),
      );
  const lose = bounds.hosts >= HOSTS_TO_LOSE_ONE ? hostFault('host-loss') : hostFault('crash');
  const oneHost = [cutOff(false), cutOff(true), hostFault('crash'), hostFault('pause')];
  // A bias towards small numbers would make most early runs of a property test the same.
  return fc.noBias(
    fc.oneof(
      { weight: 5, arbitrary: fc.constant([]) },
      { weight: 4, arbitrary: drawn(BEYOND_CALL_TIMEOUTS_US, pauseAtWrite) },
      {
        weight: 6,
        arbitrary: drawn(BEYOND_CALL_TIMEOUTS_US, ...oneHost, cutOff(false), stallDisks, lose),
      },
      { weight: 4, arbitrary: drawn(fc.constant(SECOND_US), withShortDuration(lose)) },
      { weight: 1, arbitrary: drawn(BEYOND_ALL_TIMEOUTS_US, cutOff(false), lose) },
    ),
  );
}

type Span = Pick<Fault, 'atUs' | 'forUs' | 'aimed' | 'long'>;
type FaultFactory = (span: Span, host: number, faulty: readonly number[]) => readonly Fault[];

function hostFault(kind: 'crash' | 'pause' | 'host-loss'): FaultFactory {
  return (span, host) => [{ kind, ...span, host }];
}

/** A lost host stays lost anyway, and the others are asked to settle right after the faults. */
function withShortDuration(make: FaultFactory): FaultFactory {
  return ({ long: _, ...span }, host, faulty) => make(span, host, faulty);
}

function cutOff(oneWay: boolean): FaultFactory {
  return (span, host) => [{ kind: 'partition', ...span, side: [host], oneWay }];
}

/** As when shared storage hangs: writes time out, and take effect afterwards. */
const stallDisks: FaultFactory = ({ atUs, forUs }, _host, faulty) =>
  faulty.map((host) => ({ kind: 'disk-stall', atUs, forUs, long: true, host }));

const pauseAtWrite: FaultFactory = ({ atUs, forUs }) => [
  { kind: 'pause-at-write', atUs, forUs, long: true },
];
