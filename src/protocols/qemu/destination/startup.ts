/** Starts a destination QEMU and makes it wait for its migration. One request is open at a time. */
import type { LaunchedQemu } from '../../../ports/qemu/launch.ts';
import type { QmpArguments } from '../../../ports/vmm/process.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import type { Machine } from '../../vmm/machine.ts';
import type { MigrationFeatures } from '../../vmm/settings.ts';
import {
  chooseDestinationDataPath,
  type DataPathCapabilities,
  type DataPathOptions,
  type DestinationDataPath,
} from './data-path.ts';

export type StartupPhase =
  | 'new'
  /** The earlier QEMU is killed first: two must never share the RAM, the disks or the sockets. */
  | 'clearing'
  | 'launching'
  | 'configuring'
  /**
   * Asking QEMU to listen with `exit-on-error` off. From 9.1 on, it then survives a broken stream
   * and keeps the RAM that has arrived.
   */
  | 'listeningToOutlive'
  | 'listening'
  | 'connectingNetworks'
  | 'waiting'
  | 'cleaningUp'
  | 'failed';

const TRANSITIONS: Transitions<StartupPhase> = {
  new: ['clearing', 'launching'],
  clearing: ['launching', 'cleaningUp'],
  launching: ['configuring', 'cleaningUp'],
  configuring: ['listeningToOutlive', 'listening', 'cleaningUp'],
  listeningToOutlive: ['listening', 'connectingNetworks'],
  listening: ['connectingNetworks', 'cleaningUp'],
  connectingNetworks: ['waiting', 'cleaningUp'],
  waiting: [],
  cleaningUp: ['failed'],
  failed: [],
};

export interface StartupOptions {
  readonly dataPathOptions: DataPathOptions;
  /**
   * True if the QEMU process that this one replaces is still alive. Its RAM has been taken over for
   * the new process, if that was possible.
   */
  readonly hasPreviousQemu: boolean;
  /** The data path, if it was already agreed with the source. */
  readonly agreedPath: DestinationDataPath | null;
  /** No QEMU was started on this RAM before. By default, an agreed path means that one was. */
  readonly isFirstQemu?: boolean;
}

type LaunchResult = DataPathCapabilities & Pick<LaunchedQemu, 'streamPath'>;

export type StartupInput =
  | { readonly type: 'start' }
  | { readonly type: 'launched'; readonly outcome: Outcome<LaunchResult> }
  /** The outcome of any effect other than `launch`. */
  | { readonly type: 'answer'; readonly outcome: Outcome<unknown> };

export type StartupEffect =
  | { readonly type: 'killFormer' | 'killAll' | 'launch' | 'connectNetworks' }
  /** Sets QEMU's migration capabilities. */
  | { readonly type: 'configure'; readonly features: MigrationFeatures }
  | { readonly type: 'execute'; readonly command: string; readonly args: QmpArguments }
  | { readonly type: 'waiting'; readonly path: DestinationDataPath }
  | { readonly type: 'failed'; readonly error: DwcpError };

export class DestinationQemuStartup implements Machine<StartupInput, StartupEffect> {
  readonly #options: StartupOptions;
  readonly #phase = new PhaseMachine<StartupPhase>('startup', TRANSITIONS, 'new');
  #incomingEndpoint: { readonly path: DestinationDataPath; readonly uri: string } | null = null;
  #failure: DwcpError | null = null;

  constructor(options: StartupOptions) {
    this.#options = options;
  }

  step(input: StartupInput): readonly StartupEffect[] {
    if (input.type === 'start') return this.#start();
    if (this.#failure !== null)
      return this.#enterPhase('failed', { type: 'failed', error: this.#failure });
    if (input.type === 'answer') {
      return input.outcome.ok ? this.#onReply() : this.#onStepFailed(input.outcome.error);
    }
    const { outcome } = input;
    return outcome.ok ? this.#onLaunched(outcome.value) : this.#onStepFailed(outcome.error);
  }

  #start(): readonly StartupEffect[] {
    const { hasPreviousQemu, agreedPath, isFirstQemu = agreedPath === null } = this.#options;
    if (hasPreviousQemu) return this.#enterPhase('clearing', { type: 'killFormer' });
    if (!isFirstQemu) return this.#enterPhase('clearing', { type: 'killAll' });
    return this.#enterPhase('launching', { type: 'launch' });
  }

  #onLaunched(launched: LaunchResult): readonly StartupEffect[] {
    const { dataPathOptions, agreedPath } = this.#options;
    const path = agreedPath ?? chooseDestinationDataPath(dataPathOptions, launched);
    if (path.kind === 'direct' && !launched.hasSharedRam) {
      const what =
        'the interrupted migration cannot continue: it was writing pages directly into the RAM of the destination QEMU, but that QEMU was restarted without shared memory (memory-backend-file with share=on)';
      return this.#onStepFailed(
        new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
          hint: 'Check the log of the agent on the destination, then migrate again.',
        }),
      );
    }
    this.#incomingEndpoint = { path, uri: `unix:${launched.streamPath}` };
    const features = { isDirect: path.kind === 'direct', mayPostcopy: dataPathOptions.mayPostcopy };
    return this.#enterPhase('configuring', { type: 'configure', features });
  }

  #onReply(): readonly StartupEffect[] {
    switch (this.#phase.current) {
      case 'clearing':
        return this.#enterPhase('launching', { type: 'launch' });
      case 'configuring':
        return this.#listen();
      case 'listeningToOutlive':
      case 'listening':
        return this.#enterPhase('connectingNetworks', { type: 'connectNetworks' });
      default:
        return this.#enterPhase('waiting', {
          type: 'waiting',
          path: this.#requireIncomingEndpoint().path,
        });
    }
  }

  #listen(): readonly StartupEffect[] {
    const { path, uri } = this.#requireIncomingEndpoint();
    const shouldSurviveBrokenStream = path.kind === 'direct' && this.#phase.is('configuring');
    const args = shouldSurviveBrokenStream ? { uri, 'exit-on-error': false } : { uri };
    const effect = { type: 'execute', command: 'migrate-incoming', args } as const;
    return this.#enterPhase(shouldSurviveBrokenStream ? 'listeningToOutlive' : 'listening', effect);
  }

  #onStepFailed(error: DwcpError): readonly StartupEffect[] {
    if (this.#phase.is('listeningToOutlive')) return this.#listen();
    this.#failure = error;
    return this.#enterPhase('cleaningUp', { type: 'killAll' });
  }

  #requireIncomingEndpoint(): { readonly path: DestinationDataPath; readonly uri: string } {
    assert(this.#incomingEndpoint !== null, 'the destination QEMU was launched');
    return this.#incomingEndpoint;
  }

  #enterPhase(next: StartupPhase, effect: StartupEffect): readonly StartupEffect[] {
    this.#phase.enter(next);
    return [effect];
  }
}
