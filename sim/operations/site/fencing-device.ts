/**
 * The fencing command and the fence devices. They may be slow, fail or hang. Only a lying device
 * reports success without powering its host off.
 */

import { type Fencing, NO_FENCING, type PowerState } from '../../../src/ports/vms.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import type { SimHost, World } from '../../world/world.ts';
import type { Feature } from '../features.ts';
import type { Journal } from '../journal.ts';
import type { Machine } from './machine.ts';

interface FencedSite {
  readonly world: World;
  readonly features: ReadonlySet<Feature>;
  readonly journal: Journal;
  readonly isCalm: boolean;
  machine(host: SimHost): Machine;
}

export const FENCING: Required<Fencing> = {
  ...NO_FENCING,
  command: ['off', '@HOST@'],
  afterMs: 3_000,
  timeoutMs: 4_000,
  shutdownMs: 25_000,
};

const DEVICE_BEHAVIORS = ['quick', 'quick', 'slow', 'slow', 'failing', 'hanging'] as const;
/**
 * How long a fenced host stays off. Some devices cycle the power, and others leave it off until an
 * operator steps in.
 */
const OFF_US = [200_000, 3_000_000, 15_000_000];

export function fencingOf({ features, world }: FencedSite): Partial<Fencing> {
  if (!features.has('fenceDevices')) return features.has('fencing') ? FENCING : {};
  const hosts = Object.fromEntries(world.hosts.map(({ name }) => [name, { agent: 'fence' }]));
  return { ...FENCING, command: [], hosts, monitorMs: 15_000 };
}

/** The answer may be out of date when it comes. Returns the function that kills the test. */
export function checkFenceDevice(
  host: SimHost,
  target: Machine,
  done: Completion<PowerState>,
): () => void {
  const state = target.isPowered && !target.hasLyingFenceDevice ? 'on' : 'off';
  host.after(host.random('fence tests').between(1_000, 2_000_000), 'fence test', () =>
    done(succeeded(state)),
  );
  return () => {};
}

/** Returns the function that kills the command. */
export function runFencingCommand(
  site: FencedSite,
  host: SimHost,
  target: SimHost,
  done: Completion<void>,
): () => void {
  const random = host.random('fencing');
  const usual = site.isCalm ? 'quick' : DEVICE_BEHAVIORS[random.below(DEVICE_BEHAVIORS.length)];
  const behavior = site.features.has('unreachableSwitch') && host.index === 1 ? 'failing' : usual;
  let isOver = false;
  const end = (isOff: boolean): void => {
    if (isOver) return;
    isOver = true;
    const machine = site.machine(target);
    if (isOff && !machine.hasLyingFenceDevice)
      machine.powerOff(OFF_US[random.below(OFF_US.length)] ?? 0, true);
    site.journal.record('fencing', host, { target, stage: isOff ? 'succeeded' : 'failed' });
    const error = new DwcpError('ERR_DWCP_TIMEOUT', `the power switch of ${target.name} is silent`);
    done(isOff ? succeeded(undefined) : failed(error));
  };
  site.journal.record('fencing', host, { target, stage: 'begun' });
  // Sometimes bring the target back during the command, which would seldom happen by chance.
  if (!site.isCalm && random.below(3) === 0) site.machine(target).endOutageEarly();
  const takesUs = behavior === 'slow' ? random.between(500_000, 3_500_000) : 20_000;
  if (behavior !== 'hanging') host.after(takesUs, 'fencing', () => end(behavior !== 'failing'));
  return () => void host.after(100, 'fencing', () => end(false));
}
