/** Runs the two state machines that can resume a domain: `MigrationRollback` and `DomainArrival`. */
import type { LibvirtConnection } from '../../ports/libvirt/daemon.ts';
import { type DomainState, MIGRATE_FLAGS } from '../../ports/libvirt/daemon.ts';
import type { IncomingDomainRecord, OutgoingDomainRecord } from '../../ports/libvirt/host.ts';
import { DomainArrival } from '../../protocols/libvirt/arrival.ts';
import { MigrationRollback } from '../../protocols/libvirt/migration-rollback.ts';
import type {
  OperationEffect,
  OperationInput,
  StartInput,
} from '../../protocols/libvirt/operations.ts';
import type { Machine } from '../../protocols/vmm/machine.ts';
import { command, runCommands } from '../../protocols/vmm/qmp-sequence.ts';
import { setCapabilitiesCommand } from '../../protocols/vmm/settings.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import {
  attempt,
  call,
  callWithThrowAsFailure,
  mayRunLater,
  type Steps,
  sleep,
  tryCall,
} from '../../util/steps.ts';
import { StateMachineRunner } from '../vmm/machine-runner.ts';
import { qmpSequenceSteps } from '../vmm/run-qmp-sequence.ts';
import { notResumableError, unpause, wakeIfAsleep } from '../vmm/run-state.ts';
import type { Domain } from './domain.ts';
import { endJob } from './job.ts';

type Operation = (done: Completion<unknown>) => void;

const QEMU_EXIT_POLL_INTERVAL_MS = 100;
const QEMU_EXIT_POLLS_MAX = 100;

export function rollBackMigration(domain: Domain, record: OutgoingDomainRecord): Steps<void> {
  const { id, host } = domain;
  const rollback = new MigrationRollback(record.wasRunning, domain.job?.isVmSuspended);
  return runOperationMachine(domain, rollback, {
    ...statePollingOperations(domain),
    thaw: synchronousOperation(domain, () => domain.thaw()),
    abortJob: (done) => domain.ask<void>((libvirt, next) => libvirt.abortJob(id, next), done),
    endJob: (done) => domain.run(endJob(host, id.name, domain.job), done),
    resume: (done) => domain.ask<void>((libvirt, next) => libvirt.resume(id, next), done),
    suspend: (done) => domain.ask<void>((libvirt, next) => libvirt.suspend(id, next), done),
    resumeAsleep: (done) => domain.execute('cont', {}, done),
    restoreSettings: (done) => domain.run(restoreMigrationSettings(domain, record), done),
    forget: synchronousOperation(domain, () => {
      domain.job = null;
      domain.updateRecord({ outgoing: undefined, keeper: undefined });
    }),
  });
}

/** With `x-ignore-shared` left on, `virsh managedsave` would save the VM without its memory. */
function restoreMigrationSettings(
  domain: Domain,
  { downtimeLimitMs }: OutgoingDomainRecord,
): Steps<unknown> {
  const limit = command('migrate-set-parameters', { 'downtime-limit': downtimeLimitMs });
  return qmpSequenceSteps(
    domain,
    runCommands(setCapabilitiesCommand({ 'x-ignore-shared': false }), limit),
  );
}

/** Call it only after the commit. */
export function completeArrival(
  domain: Domain,
  record: IncomingDomainRecord,
  staysPaused: boolean,
): Steps<void> {
  const { name } = domain.id;
  const flags = MIGRATE_FLAGS.live | (staysPaused ? MIGRATE_FLAGS.paused : 0);
  return runOperationMachine(domain, new DomainArrival(name, record.isFinishing), {
    ...statePollingOperations(domain),
    recordFinishing: synchronousOperation(domain, () => {
      const qemuOrJobLostError =
        domain.exitError() ?? (domain.job?.connectionLossError ? jobLostError(name) : null);
      if (qemuOrJobLostError !== null) throw qemuOrJobLostError;
      domain.updateRecord({ incoming: { ...record, isFinishing: true } });
    }),
    finish: (done) => {
      const { job } = domain;
      if (job !== null && job.connectionLossError === null)
        return job.connection.finishMigration(name, flags, false, done);
      domain.ask<void>((libvirt, next) => libvirt.finishMigration(name, flags, false, next), done);
    },
    settle: (done) => domain.run(persistArrivedDomain(domain, record), done),
  });
}

/** Makes an arrived domain persistent. After a failure it may be called again. */
export function* persistArrivedDomain(domain: Domain, record: IncomingDomainRecord): Steps<void> {
  attempt(() =>
    domain.updateRecord({ incoming: { ...record, isFinishing: true, hasArrived: true } }),
  );
  const defined = yield* tryCall((done) =>
    domain.ask((libvirt, next) => libvirt.define(record.definition, next), done),
  );
  yield* endJob(domain.host, domain.id.name, domain.job);
  domain.job = null;
  if (!defined.ok) throw defined.error;
  domain.updateRecord({ incoming: undefined, keeper: undefined });
}

/** QEMU cannot tell an operator's pause from that of a `virsh migrate`. */
export function* unpauseDomain(domain: Domain): Steps<void> {
  const { id, host } = domain;
  if (domain.isFrozen()) throw notResumableError(id.name, 'frozen');
  if ((yield* readState(domain)).pausedBy === 'migration')
    throw notResumableError(id.name, 'migrating');
  const resume = call<void>((done) =>
    domain.ask((libvirt, next) => libvirt.resume(id, next), done),
  );
  yield* unpause(id.name, domain, host.clock, mayRunLater(resume));
}

/** libvirt calls a domain running that has arrived asleep, so only QEMU can tell. */
export function* pressPowerButton(domain: Domain): Steps<void> {
  if (!domain.isFrozen()) yield* wakeIfAsleep(domain, domain.host.clock);
  // A guest may power off as it wakes up.
  if (domain.exitError() !== null) return;
  yield* call<void>((done) =>
    domain.ask((libvirt, next) => libvirt.shutdown(domain.id, next), done),
  );
}

/** Uses a connection of its own, because the domain's closes when QEMU exits. */
export function* saveMemory({ host, id }: Domain): Steps<void> {
  const libvirt = yield* call<LibvirtConnection>((done) => host.daemon.connect(done));
  try {
    yield* call<void>((done) => libvirt.managedSave(id, done));
  } finally {
    libvirt.close();
  }
}

export function* readState(domain: Domain): Steps<DomainState> {
  const state = yield* call<DomainState>((done) =>
    domain.ask((libvirt, next) => libvirt.state(domain.id, next), done),
  );
  if (!domain.record.isPausedSinceRestore) return state;
  if (state.pausedBy === 'migration') return { ...state, pausedBy: 'user' };
  attempt(() => domain.updateRecord({ isPausedSinceRestore: undefined }));
  return state;
}

/** libvirtd may notice an exit after we do. The domain's own connection is closed by then. */
export function* hasCrashed({ host, id }: Domain): Steps<boolean | null> {
  const libvirt = yield* call<LibvirtConnection>((done) => host.daemon.connect(done));
  try {
    for (let polls = 0; polls < QEMU_EXIT_POLLS_MAX; polls += 1) {
      const domainState = yield* call<DomainState>((done) => libvirt.state(id, done));
      if (domainState.state === 'off') return domainState.hasCrashed ?? null;
      yield* sleep(host.clock, QEMU_EXIT_POLL_INTERVAL_MS);
    }
    return null;
  } finally {
    libvirt.close();
  }
}

export function jobLostError(vm: string): DwcpError {
  const what = `libvirtd stopped at the destination during the migration of "${vm}"`;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: 'Check the log of libvirtd there, then migrate again.',
  });
}

function statePollingOperations(
  domain: Domain,
): Record<'checkJob' | 'readState' | 'wait', Operation> {
  const { id } = domain;
  return {
    checkJob: (done) => domain.ask<boolean>((libvirt, next) => libvirt.hasJob(id, next), done),
    readState: (done) => domain.run(readState(domain), done),
    wait: (done) => domain.wait(done),
  };
}

function synchronousOperation({ host }: Domain, work: () => void): Operation {
  return (done) => {
    const outcome = attempt(work);
    host.later(() => done(outcome));
  };
}

function runOperationMachine<Name extends string>(
  { host }: Domain,
  machine: Machine<OperationInput<Name>, OperationEffect<Name>>,
  operations: Readonly<Record<Name, Operation>>,
): Steps<void> {
  return call((done) => {
    const perform = (effect: OperationEffect<Name>): void => {
      if (effect.type === 'done') return done(effect.outcome);
      const tag = effect.operation;
      callWithThrowAsFailure(operations[tag], (outcome) =>
        runner.send({ type: 'answer', tag, outcome }),
      );
    };
    const dependencies = { machine, process: null, clock: host.clock, perform };
    const runner = new StateMachineRunner<Name, StartInput, OperationEffect<Name>>(dependencies);
    runner.send({ type: 'start' });
  });
}
