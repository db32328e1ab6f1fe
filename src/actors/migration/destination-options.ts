/** What the node passes to the session of an incoming migration. */
import type { Guest, GuestState, Hypervisor } from '../../ports/hypervisor.ts';
import type { Preparations } from '../../ports/preparations.ts';
import type {
  DestinationBeginning,
  DestinationResult,
} from '../../protocols/migration/destination.ts';
import type { Completion } from '../../util/errors.ts';
import type { SessionDependencies, SessionLink, SessionStatus } from './shell.ts';

export interface DestinationSpec {
  readonly migrationId: string;
  readonly from: string;
  readonly begin: DestinationBeginning;
  /**
   * When a migration is recovered after an agent restart: the process of the fully or partly
   * received VM, if it is still alive. Otherwise null.
   */
  readonly arrived: Guest | null;
}

export interface DestinationSessionOptions extends DestinationSpec, SessionDependencies {
  readonly to: string;
  readonly hypervisor: Hypervisor | null;
  /** A function, because a recovered migration is older than the embedder's services. */
  readonly preparations: () => Preparations;
  readonly link: SessionLink | null;
  readonly publish: (status: SessionStatus) => void;
  /** Called when this host has become the VM's owner, so that the node starts managing the VM. */
  readonly received: (guest: Guest, epoch: number, state: GuestState) => void;
  readonly finished: Completion<DestinationResult>;
}
