/** Starts a destination QEMU by running the `DestinationQemuStartup` state machine. */
import type { Guest } from '../../../ports/hypervisor.ts';
import type { DestinationSlot, LaunchedQemu } from '../../../ports/qemu/launch.ts';
import type {
  DataPathOptions,
  DestinationDataPath,
} from '../../../protocols/qemu/destination/data-path.ts';
import {
  DestinationQemuStartup,
  type StartupEffect,
  type StartupInput,
} from '../../../protocols/qemu/destination/startup.ts';
import { prepareMigration } from '../../../protocols/vmm/settings.ts';
import { assert } from '../../../util/assert.ts';
import { type Completion, failed, succeeded } from '../../../util/errors.ts';
import { runQmpSequence } from '../../vmm/run-qmp-sequence.ts';

export interface DestinationStartRequest {
  readonly slot: DestinationSlot;
  readonly dataPathOptions: DataPathOptions;
  /** The destination QEMU of an interrupted attempt at this migration. It is killed first. */
  readonly former?: Guest | undefined;
  /** The data path, if it was already agreed with the source. */
  readonly agreedPath?: DestinationDataPath;
  /** False if this QEMU replaces one that died. Default true. */
  readonly isFirst?: boolean;
}

export interface WaitingQemu extends LaunchedQemu {
  readonly path: DestinationDataPath;
}

/**
 * Starts a destination QEMU, and completes once it listens for the migration stream. After a
 * failure, no QEMU process is left running.
 */
export function startDestination(
  request: DestinationStartRequest,
  done: Completion<WaitingQemu>,
): void {
  const { slot, dataPathOptions, former, agreedPath = null, isFirst = true } = request;
  const machine = new DestinationQemuStartup({
    dataPathOptions,
    hasPreviousQemu: former !== undefined,
    agreedPath,
    isFirstQemu: isFirst,
  });
  let launchedQemu: LaunchedQemu | null = null;
  const qemu = (): LaunchedQemu => {
    assert(launchedQemu !== null, 'the destination QEMU was launched');
    return launchedQemu;
  };
  const step = (input: StartupInput): void => machine.step(input).forEach(perform);
  const answer: Completion<unknown> = (outcome) => step({ type: 'answer', outcome });

  function perform(effect: StartupEffect): void {
    switch (effect.type) {
      case 'killFormer':
        return former?.kill(answer);
      case 'killAll':
        launchedQemu?.guest.detach();
        return slot.killAll(answer);
      case 'launch':
        return slot.launch((outcome) => {
          if (outcome.ok) launchedQemu = outcome.value;
          step({ type: 'launched', outcome });
        });
      case 'configure': {
        const sequence = prepareMigration('destination', effect.features);
        return runQmpSequence(qemu().guest.process, sequence, answer);
      }
      case 'execute':
        return qemu().guest.process.execute(effect.command, effect.args, answer);
      case 'connectNetworks':
        return qemu().connectNetworks(answer);
      case 'waiting':
        return done(succeeded({ ...qemu(), path: effect.path }));
      case 'failed':
        return done(failed(effect.error));
    }
  }

  step({ type: 'start' });
}
