/** Runs the shutdown without an agent, on a real or a simulated host. */
import type { Clock } from '../../../ports/clock.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import { mayBeRunning, runStateOf } from '../../../protocols/vmm/status.ts';
import { type ButtonInput, PowerButtons } from '../../../protocols/vms/power-buttons.ts';
import type { Completion } from '../../../util/errors.ts';
import { call, runSteps, type Steps } from '../../../util/steps.ts';

type Monitor = Pick<QemuProcess, 'execute' | 'detach'>;

export interface UnmanagedQemus {
  readonly clock: Clock;
  /** The QMP sockets of the living QEMUs that dwcp started. */
  list(): readonly string[];
  connect(qemu: string, done: Completion<Monitor>): void;
}

/** Calls `done` once none of the QEMUs runs a guest any more, or after `timeoutMs`. */
export function pressPowerButtons(host: UnmanagedQemus, timeoutMs: number, done: () => void): void {
  const { clock } = host;
  const core = new PowerButtons(clock.nowUs() + timeoutMs * 1000);
  const poll = (): void => step({ type: 'poll', nowUs: clock.nowUs(), qemus: host.list() });
  const begin = (qemu: string): void =>
    runSteps(clock, pressPowerButton(host, qemu), (state) =>
      step({ type: 'pressed', qemu, guest: state.ok ? state.value : 'unknown' }),
    );
  const step = (input: ButtonInput): void => {
    for (const effect of core.step(input)) {
      if (effect.type === 'press') begin(effect.qemu);
      else if (effect.type === 'pollAt') clock.setTimer(effect.atUs, poll);
      else done();
    }
  };
  poll();
}

function* pressPowerButton(host: UnmanagedQemus, qemu: string): Steps<'running' | 'paused'> {
  const monitor = yield* call<Monitor>((done) => host.connect(qemu, done));
  try {
    yield* call((done) => monitor.execute('system_powerdown', {}, done));
    const status = yield* call((done) => monitor.execute('query-status', {}, done));
    // The next press reaches a guest that was asleep.
    if (runStateOf(status) === 'suspended')
      yield* call((done) => monitor.execute('system_wakeup', {}, done));
    else if (!mayBeRunning(status)) return 'paused';
    return 'running';
  } finally {
    monitor.detach();
  }
}
