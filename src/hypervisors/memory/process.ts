/** The real implementation of `MemoryProcess`, using a control socket, signals and `/proc`. */
import { createDirtyTracker } from '../../native.ts';
import type { GuestReference } from '../../ports/hypervisor.ts';
import type { MemoryProcess } from '../../ports/memory-process.ts';
import { type Completion, DwcpError, outcomeOf, succeeded } from '../../util/errors.ts';
import { nativePageOperations } from '../pages/operations.ts';
import * as processControl from '../process/control.ts';
import {
  connectControl,
  type GuestControlClient,
  type GuestProcessInfo,
  guestProcessSchema,
  okReplySchema,
  workloadReportSchema,
} from './control.ts';
import { MemoryGuest } from './guest.ts';
import { mapGuestMemory } from './memory.ts';

/**
 * The built-in test VM (a "memory guest"), running as a real process rather than in the simulator.
 */
export class NativeMemoryGuest extends MemoryGuest {
  readonly process: GuestProcessInfo;
  readonly control: GuestControlClient;

  constructor(reference: GuestReference, process: GuestProcessInfo, control: GuestControlClient) {
    super(createNativeMemoryProcess(reference, process, control));
    this.process = process;
    this.control = control;
  }
}

function createNativeMemoryProcess(
  reference: GuestReference,
  process: GuestProcessInfo,
  control: GuestControlClient,
): MemoryProcess {
  const { pid, address, sizeBytes } = process;
  return {
    reference,
    sizeBytes,
    architecture: globalThis.process.arch,
    host: nativePageOperations,
    isRunning: (done) =>
      control.ask('describe', guestProcessSchema, (outcome) => {
        done(outcome.ok ? succeeded(outcome.value.isRunning) : outcome);
      }),
    report: (done) =>
      control.ask('report', workloadReportSchema, (outcome) => {
        if (!outcome.ok) return done(outcome);
        const { longestGapUs, ...rest } = outcome.value;
        done(succeeded({ ...rest, longestGapMs: longestGapUs / 1000 }));
      }),
    command: (command, done) =>
      control.ask(command, okReplySchema, (outcome) => {
        done(outcome.ok ? succeeded(undefined) : outcome);
      }),
    isFrozen: () => processControl.allThreadsStopped(reference),
    freeze: (done) => processControl.freeze(reference, done),
    thaw: () => processControl.thaw(reference),
    kill: (done) => processControl.kill(reference, done),
    map: () => mapGuestMemory(process),
    trackWrites: (region) =>
      createDirtyTracker({ backend: 'auto', pid, address: BigInt(address), region }),
    onProcessExit: (listener) => control.onClose(listener),
    disconnect: () => control.close(),
  };
}

type ExpectedGuest = Pick<GuestReference, 'name' | 'socketPath'> & { readonly startTicks?: number };

/** Connects to a guest process. Fails with `ERR_DWCP_GUEST_UNKNOWN` if another process answers. */
export function connectToGuest(
  reference: ExpectedGuest,
  shouldRetry: () => boolean,
  done: Completion<NativeMemoryGuest>,
): void {
  connectControl(reference.socketPath, shouldRetry, (connected) => {
    if (!connected.ok) return done(connected);
    const control = connected.value;
    control.ask('describe', guestProcessSchema, (outcome) => {
      const opened = outcome.ok
        ? outcomeOf(
            () =>
              new NativeMemoryGuest(
                verifiedReferenceOf(reference, outcome.value.pid),
                outcome.value,
                control,
              ),
          )
        : outcome;
      if (!opened.ok) control.close();
      done(opened);
    });
  });
}

function verifiedReferenceOf(
  { name, socketPath, startTicks }: ExpectedGuest,
  pid: number,
): GuestReference {
  const processIdentity = processControl.identifyProcess(pid);
  if (
    processIdentity !== null &&
    (startTicks === undefined || startTicks === processIdentity.startTicks)
  )
    return { kind: 'memory', name, ...processIdentity, socketPath };
  throw new DwcpError(
    'ERR_DWCP_GUEST_UNKNOWN',
    `cannot reconnect to the VM's process: another process answers at ${socketPath}`,
    { hint: 'The original guest has ended. Start it again.' },
  );
}

/**
 * Connects to a frozen (SIGSTOPped) guest. Such a process cannot describe itself, so the caller
 * supplies the description.
 */
export function openFrozenGuest(
  reference: GuestReference,
  process: GuestProcessInfo,
  done: Completion<NativeMemoryGuest>,
): void {
  connectControl(
    reference.socketPath,
    () => false,
    (connected) =>
      done(
        connected.ok
          ? succeeded(new NativeMemoryGuest(reference, process, connected.value))
          : connected,
      ),
  );
}
