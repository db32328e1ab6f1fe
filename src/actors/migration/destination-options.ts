/** What the node passes to the session of an incoming migration. */
import type { Guest, GuestState, Hypervisor } from '../../ports/hypervisor.ts';
import type { VmPrepareHandlers } from '../../ports/preparations.ts';
import type {
  DestinationOptions,
  DestinationResult,
  DestinationStartCause,
} from '../../protocols/migration/destination.ts';
import type { Completion } from '../../util/errors.ts';
import type { SessionDependencies, SessionLink, SessionStatus } from './shell.ts';

export interface DestinationSpec {
  readonly migrationId: string;
  readonly from: string;
  readonly begin: DestinationStartCause;
  /**
   * When a migration is recovered after an agent restart: the process of the fully or partly
   * received VM, if it is still alive. Otherwise null.
   */
  readonly recoveredGuest: Guest | null;
}

export interface DestinationSessionOptions
  extends DestinationSpec,
    SessionDependencies,
    Pick<DestinationOptions, 'bootId' | 'shouldBootLostArrival'> {
  readonly to: string;
  readonly hypervisor: Hypervisor | null;
  /** A function, because a recovered migration is older than the embedder's services. */
  readonly getEmbedderPreparations: () => VmPrepareHandlers;
  readonly link: SessionLink | null;
  readonly publishStatus: (status: SessionStatus) => void;
  /** Called when this host has become the VM's owner, so that the node starts managing the VM. */
  readonly onGuestReceived: (received: ReceivedGuest) => void;
  /** Called after that, if the VM turns out to differ from its source. */
  readonly onDifferenceFound: () => void;
  readonly onFinished: Completion<DestinationResult>;
}

export interface ReceivedGuest {
  readonly guest: Guest;
  readonly epoch: number;
  readonly state: GuestState;
  /** How long the node waits before it first polls the VM's state. */
  readonly headStartUs: number;
}
