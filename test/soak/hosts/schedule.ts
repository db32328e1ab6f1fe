/** The steps of a soak. They follow from the seed alone, though their timing does not. */
import { Draw } from '../../integration/faults/draw.ts';

export const HOSTS: readonly string[] = ['a', 'b', 'c'];

const OPERATIONS = ['migration', 'concurrent migrations', 'drain'] as const;
const FAULTS = [
  'agent kill',
  'libvirtd kill',
  'link cut',
  'partition',
  'reboot',
  'power cut',
  'power cut until failover',
  'partition until failover',
] as const;
export type Operation = (typeof OPERATIONS)[number];
export type Fault = (typeof FAULTS)[number];

export const LASTS_UNTIL_FAILOVER: readonly Fault[] = [
  'power cut until failover',
  'partition until failover',
];

/** The host's agent and all its VMs have to start again after these. */
export const TAKES_HOST_DOWN: readonly (Operation | Fault)[] = [
  'reboot',
  'power cut',
  'power cut until failover',
];

/** Whether a VM on the step's host has to boot again. A host that is cut off keeps its unprotected VMs. */
export function rebootsVm(action: Operation | Fault, isProtected: boolean): boolean {
  return TAKES_HOST_DOWN.includes(action) || (isProtected && action === 'partition until failover');
}

export interface Step {
  readonly action: Operation | Fault;
  readonly host: string;
  /** The other end of the link or the migration. */
  readonly peer: string;
  /** The host's part in the migration that the fault interrupts, or null for none. */
  readonly role: 'source' | 'destination' | null;
  /** When the fault comes, as a share of the time that the VM's last migration took. */
  readonly share: number;
  /** How long a cut lasts. Protected VMs pause after 13 s, and links time out after 15 s. */
  readonly outageMs: number;
  /** For the choices that depend on where the VMs are. */
  readonly seed: number;
}

/** Failovers take a minute and so come once. Every entry has its turn before any repeats. */
const DECK: readonly (readonly [Operation | Fault, isDuringMigration: boolean | null])[] = [
  ...[...OPERATIONS, ...OPERATIONS].map((action) => [action, false] as const),
  ...FAULTS.map((action) => [action, LASTS_UNTIL_FAILOVER.includes(action) ? null : true] as const),
  ...FAULTS.slice(0, 4).map((action) => [action, true] as const),
  ...FAULTS.slice(0, 6).map((action) => [action, null] as const),
];

/** This host's agent is never restarted, because a restart would hide a leak. */
export function sparedHost(seed: number): string {
  return HOSTS[seed % HOSTS.length] as string;
}

export function* stepsOf(seed: number): Generator<Step, never> {
  const draw = new Draw(seed);
  for (;;) {
    for (const [action, isDuringMigration] of draw.shuffled(DECK)) {
      const restartsAgent = action === 'agent kill' || TAKES_HOST_DOWN.includes(action);
      const hosts = HOSTS.filter((host) => !restartsAgent || host !== sparedHost(seed));
      const host = pick(draw, hosts);
      const hasRole = isDuringMigration ?? draw.below(2) === 0;
      yield {
        action,
        host,
        peer: pick(draw, othersThan(host)),
        role: hasRole ? pick(draw, ['source', 'destination'] as const) : null,
        share: draw.below(100) / 100,
        outageMs: pick(draw, [300, 2_000, 8_000, 20_000]),
        seed: draw.below(2 ** 32),
      };
    }
  }
}

export function othersThan(host: string): readonly string[] {
  return HOSTS.filter((other) => other !== host);
}

export function pick<T>(draw: Draw, items: readonly T[]): T {
  return items[draw.below(items.length)] as T;
}
