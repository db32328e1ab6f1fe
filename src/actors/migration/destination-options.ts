/** The contract between a node and the session of a migration that arrives there. */
import type { Guest, GuestState, Hypervisor } from '../../ports/hypervisor.ts';
import type {
  DestinationBeginning,
  DestinationResult,
} from '../../protocols/migration/destination.ts';
import type { Completion } from '../../util/errors.ts';
import type { SessionLink, SessionParts, SessionStatus } from './shell.ts';

export interface DestinationSpec {
  readonly migrationId: string;
  readonly from: string;
  readonly begin: DestinationBeginning;
  /** The living guest, whole or partial, that an earlier agent process left. */
  readonly arrived: Guest | null;
}

export interface DestinationSessionOptions extends DestinationSpec, SessionParts {
  readonly to: string;
  readonly hypervisor: Hypervisor | null;
  readonly link: SessionLink | null;
  readonly publish: (status: SessionStatus) => void;
  /** The guest belongs here from now on. */
  readonly received: (guest: Guest, epoch: number, state: GuestState) => void;
  readonly finished: Completion<DestinationResult>;
}
