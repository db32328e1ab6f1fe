/**
 * Keeps guests that run nested guests off the direct path. While a nested guest runs, the processor
 * writes pages such as its virtual APIC by physical address, and only KVM's own dirty log sees that.
 *
 * KVM has two statistics for each vCPU. `nested_run` counts the entries into nested guests, and
 * never falls. But it is zero in a new QEMU, even if the vCPU was loaded inside a nested guest, which
 * only `guest_mode` shows. If both are zero before tracking begins and again in the pause, no nested
 * guest ran in between.
 */
import { DwcpError } from '../../../util/errors.ts';
import { isRefusal } from '../../migration/errors.ts';
import { fieldsOf, listOf } from '../answers.ts';
import { command, type QmpCommand, type QmpSequence, runCommand } from '../qmp-sequence.ts';

/** `impossible` includes an emulated CPU, all of whose writes go through QEMU's page tables. */
type NestedGuestUsage = 'impossible' | 'unused' | 'used' | 'unknown';

const NESTING_STAT_NAMES = ['nested_run', 'guest_mode'];

export const QUERY_NESTING: QmpCommand = command('query-stats', {
  target: 'vcpu',
  providers: [{ provider: 'kvm', names: NESTING_STAT_NAMES }],
});

const DIRECT_PATH_OBSTACLES: Readonly<Record<NestedGuestUsage, string | null>> = {
  impossible: null,
  unused: null,
  used: 'it has run nested guests, whose writes only QEMU can track',
  unknown:
    'its CPU can run nested guests, and this QEMU does not report whether it does; upgrade to QEMU 7.1, or turn off the CPU features vmx and svm',
};

/** Says why nested guests rule the direct path out. Null if they do not. */
export function* nestingObstacle(): QmpSequence<string | null> {
  return DIRECT_PATH_OBSTACLES[yield* readNesting()];
}

/**
 * The check just before tracking begins. Returns whether the pause must repeat it with
 * `QUERY_NESTING`, and throws if the direct path is no longer safe.
 */
export function* checkNestingAtStart(vm: string): QmpSequence<boolean> {
  const nesting = yield* readNesting();
  const error = errorForNestingUsage(vm, nesting);
  if (error !== null) throw error;
  return nesting === 'unused';
}

/** Judges a paused VM's answer to `QUERY_NESTING`. Null if the switchover may go on. */
export function nestedGuestSwitchoverError(vm: string, answer: unknown): DwcpError | null {
  return errorForNestingUsage(vm, parseNesting(answer));
}

function errorForNestingUsage(vm: string, nesting: NestedGuestUsage): DwcpError | null {
  const obstacle = DIRECT_PATH_OBSTACLES[nesting];
  if (obstacle === null) return null;
  const what = `"${vm}" can no longer migrate on the direct path: ${obstacle}`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: "Migrate it again, without --hold, and it takes QEMU's migration stream.",
  });
}

function* readNesting(): QmpSequence<NestedGuestUsage> {
  const accelerator =
    (yield* runIfSupported(command('query-kvm'))) ??
    (yield* runIfSupported(command('query-accelerators')));
  const { enabled } = fieldsOf(accelerator);
  if (enabled === false || enabled === 'tcg') return 'impossible';
  const nesting = parseNesting(yield* runIfSupported(QUERY_NESTING));
  if (nesting !== 'unknown') return nesting;
  const path = listOf(yield* runCommand('query-cpus-fast'))[0]?.['qom-path'];
  for (const property of ['vmx', 'svm']) {
    if ((yield* runIfSupported(command('qom-get', { path, property }))) !== false) return 'unknown';
  }
  return 'impossible';
}

function parseNesting(answer: unknown): NestedGuestUsage {
  const values = listOf(answer).flatMap(({ stats }) =>
    NESTING_STAT_NAMES.map(
      (statisticName) => listOf(stats).find(({ name }) => name === statisticName)?.['value'],
    ),
  );
  if (values.some(Boolean)) return 'used';
  // Kernels report `guest_mode` as a number or as a boolean.
  const isZero = (value: unknown): boolean => value === 0 || value === false;
  return values.length > 0 && values.every(isZero) ? 'unused' : 'unknown';
}

/** Null if QEMU refuses the command. */
function* runIfSupported({ command: name, args }: QmpCommand): QmpSequence<unknown> {
  try {
    return yield* runCommand(name, args);
  } catch (error) {
    if (isRefusal(error)) return null;
    throw error;
  }
}
