/** Post-copy at the source, after the commit. Once it has started, QEMU itself refuses to run the VM here. */
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { isRefusal } from '../../migration/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { execute, type QemuProcessEffect } from '../../vmm/machine.ts';
import { requestFailed, requestSucceeded, type SourceEffect } from '../../vmm/source/requests.ts';
import { parseMigrationInfo } from '../../vmm/status.ts';

const START_POSTCOPY_RETRY_MS = 1_000;

type Phase = 'unstarted' | 'starting' | 'serving' | 'left' | 'broken';

const TRANSITIONS: Transitions<Phase> = {
  unstarted: ['starting'],
  starting: ['serving', 'left', 'broken'],
  serving: ['starting', 'left', 'broken'],
  left: [],
  broken: [],
};

export type PostcopyTag = 'startPostcopy' | 'postcopyStatus';
type Effects = readonly (QemuProcessEffect<PostcopyTag> | SourceEffect<never>)[];

export class SourcePostcopy {
  readonly #phases = new PhaseMachine<Phase>('post-copy at the source', TRANSITIONS, 'unstarted');

  get isUnderWay(): boolean {
    return this.#phases.is('starting', 'serving');
  }

  start(): Effects {
    this.#phases.enter('starting');
    return this.requestSwitch();
  }

  /**
   * Tells QEMU to switch to post-copy. The command is idempotent, so it is safe to repeat after a
   * timeout.
   */
  requestSwitch(): Effects {
    return this.isUnderWay ? [execute('startPostcopy', 'migrate-start-postcopy')] : [];
  }

  onReply(tag: PostcopyTag, outcome: Outcome<unknown>): Effects {
    if (!this.isUnderWay) return [];
    if (!outcome.ok)
      return isRefusal(outcome.error) ? this.fail(outcome.error) : this.#retryStartPostcopy();
    if (tag === 'postcopyStatus')
      return this.onStatusChanged(parseMigrationInfo(outcome.value).status);
    this.#phases.enter('serving');
    // QEMU may have finished the migration before it was asked, and then sends no further event.
    return [execute('postcopyStatus', 'query-migrate')];
  }

  onStatusChanged(status: string): Effects {
    if (status === 'completed') {
      this.#phases.enter('left');
      return [requestSucceeded('postcopy')];
    }
    if (status !== 'postcopy-paused' && status !== 'failed') return [];
    const what = `the post-copy migration broke off before all memory was sent: the stream to the destination QEMU is gone (QEMU reports "${status}")`;
    return this.fail(
      new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
        hint: 'Keep the source host up, and check the VM on the destination with: dwcp status',
      }),
    );
  }

  fail(error: DwcpError): Effects {
    if (!this.isUnderWay) return [];
    this.#phases.enter('broken');
    return [requestFailed('postcopy', error)];
  }

  /**
   * Retries indefinitely. The destination owns the VM and needs these pages, so giving up on an
   * unresponsive QEMU would lose the VM.
   */
  #retryStartPostcopy(): Effects {
    if (this.#phases.is('serving')) this.#phases.enter('starting');
    return [{ type: 'setTimer', tag: 'startPostcopy', afterMs: START_POSTCOPY_RETRY_MS }];
  }
}
