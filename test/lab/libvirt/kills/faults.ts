/** The faults of the campaign: what is lost, and at which step of a migration. */
import { Draw } from '../../../integration/faults/draw.ts';

export type Side = 'source' | 'destination';

export const COMPONENTS = ['agent', 'libvirtd', 'keeper'] as const;
export type Victim = { readonly side: Side; readonly part: (typeof COMPONENTS)[number] } | 'link';

export interface Fault {
  readonly victim: Victim;
  /** The host whose agent reaches `step`, and waits there until the victim is dead. */
  readonly failPointSide: Side;
  readonly step: string;
  /** Puts the fault inside the work that begins at `step`. */
  readonly delayMs: number;
}

const STEPS: Readonly<Record<Side, readonly string[]>> = {
  source: [
    ...['before openOutgoing', 'before round', 'after round', 'before stopAndCopy'],
    ...['after stopAndCopy', 'after freeze', 'after put fence', 'after send fenced'],
    'before destroySource',
  ],
  destination: [
    ...['before prepareIncoming', 'after prepareIncoming', 'after load', 'after put arrival'],
    ...['before resume', 'after resume'],
  ],
};
const VICTIMS: readonly Victim[] = [
  ...COMPONENTS.flatMap((part) => [
    { side: 'source', part } as const,
    { side: 'destination', part } as const,
  ]),
  'link',
];
/** libvirt's phases begin at the steps named `before ...`, and take about this long. */
const PHASE_MS = 60;

const EVERY_FAULT = new Draw(1).shuffled(
  (['source', 'destination'] as const).flatMap((failPointSide) =>
    STEPS[failPointSide].flatMap((step) =>
      VICTIMS.map((victim) => ({ victim, failPointSide, step })),
    ),
  ),
);

/** Seeds in a row repeat no pair of victim and step before all 105 have had their turn. */
export function faultOf(seed: number): Fault {
  const fault = EVERY_FAULT[seed % EVERY_FAULT.length] as Omit<Fault, 'delayMs'>;
  return {
    ...fault,
    delayMs: fault.step.startsWith('before') ? new Draw(seed).below(PHASE_MS) : 0,
  };
}

export function describeFault({ victim, step, delayMs }: Fault): string {
  const lost = victim === 'link' ? 'the link' : `the ${victim.side}'s ${victim.part}`;
  return `${lost} lost ${step}${delayMs > 0 ? ` + ${delayMs} ms` : ''}`;
}
