/** The migration capabilities and parameters of a QEMU: those that dwcp uses, and a few that only an operator sets. */
import type { QmpArguments } from '../../../src/ports/vmm/process.ts';
import { refusal } from '../disk/block-node.ts';

const CAPABILITIES = [
  'xbzrle',
  'auto-converge',
  'events',
  'postcopy-ram',
  'return-path',
  'pause-before-switchover',
  'dirty-bitmaps',
  'late-block-activate',
  'x-ignore-shared',
  'switchover-ack',
] as const;
export type Capability = (typeof CAPABILITIES)[number];

const DEFAULTS = {
  'announce-rounds': 5,
  'avail-switchover-bandwidth': 0,
  'cpu-throttle-increment': 10,
  'cpu-throttle-initial': 20,
  'downtime-limit': 300,
  'max-bandwidth': 134_217_728,
  'max-cpu-throttle': 99,
  'max-postcopy-bandwidth': 0,
  mode: 'normal',
  'throttle-trigger-threshold': 50,
  'tls-creds': '',
};
export type Parameters = Readonly<typeof DEFAULTS>;

export class MigrationSettings {
  parameters: Parameters = DEFAULTS;
  #enabled: ReadonlySet<string> = new Set();

  has(capability: Capability): boolean {
    return this.#enabled.has(capability);
  }

  capabilities(): unknown {
    return CAPABILITIES.map((capability) => ({ capability, state: this.has(capability) }));
  }

  /** Sets all or nothing. */
  setCapabilities(args: QmpArguments): void {
    const enabled = new Set(this.#enabled);
    const changes = args['capabilities'] as readonly { capability: Capability; state: boolean }[];
    for (const { capability, state } of changes) {
      if (!CAPABILITIES.includes(capability)) {
        throw refusal(`Parameter 'capability' does not accept value '${capability}'`);
      }
      if (state) enabled.add(capability);
      else enabled.delete(capability);
    }
    if (enabled.has('postcopy-ram') && enabled.has('x-ignore-shared')) {
      throw refusal('Postcopy is not compatible with ignore-shared');
    }
    if (enabled.has('switchover-ack') && !enabled.has('return-path')) {
      throw refusal("Capability 'switchover-ack' requires capability 'return-path'");
    }
    this.#enabled = enabled;
  }

  /** Sets all or nothing. */
  setParameters(args: QmpArguments): void {
    const unknown = Object.keys(args).find((name) => !Object.hasOwn(DEFAULTS, name));
    if (unknown !== undefined) throw refusal(`Parameter '${unknown}' is unexpected`);
    const parameters: Parameters = { ...this.parameters, ...args };
    const ranges = [
      ['throttle-trigger-threshold', 1, 100],
      ['cpu-throttle-initial', 1, 99],
      ['cpu-throttle-increment', 1, 99],
      ['downtime-limit', 0, 2_000_000],
      ['max-cpu-throttle', parameters['cpu-throttle-initial'], 99],
    ] as const;
    for (const [name, min, max] of ranges) {
      if (parameters[name] >= min && parameters[name] <= max) continue;
      throw refusal(`Parameter '${name}' expects an integer in the range of ${min} to ${max}`);
    }
    this.parameters = parameters;
  }
}
