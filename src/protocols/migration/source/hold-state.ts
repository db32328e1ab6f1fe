/** The source's state of a held migration. The steps are in hold.ts. */
import type { DwcpError } from '../../../util/errors.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';

export type HeldMigrationPhase =
  /** Rounds keep the copy current, and none of them may lead to the switchover. */
  | 'holding'
  /** A cutover was requested. The VM's preflight check is being repeated. */
  | 'preflight'
  /** The destination is repeating its admission check. */
  | 'admitting'
  /** The replicated log is confirming the migration, which also proves that there is a quorum. */
  | 'confirming'
  /** The migration converges and switches over like any other. */
  | 'cuttingOver';

const TRANSITIONS: Transitions<HeldMigrationPhase> = {
  holding: ['preflight', 'cuttingOver'],
  preflight: ['admitting', 'confirming', 'holding'],
  admitting: ['confirming', 'holding'],
  confirming: ['cuttingOver', 'holding'],
  cuttingOver: ['holding'],
};

export class HeldMigrationState {
  readonly phases: PhaseMachine<HeldMigrationPhase> = new PhaseMachine(
    'a held migration',
    TRANSITIONS,
    'holding',
  );
  /** The predicted downtime of a cutover. Null until the rounds have caught up with the VM. */
  downtimeMs: number | null = null;
  /** The rounds before the current series. Convergence is judged within one series. */
  roundCountAtSeriesStart = 0;
  roundSeriesBeganUs = 0;
  /** When the current cutover was requested. */
  cutoverRequestedAtUs: number | null = null;
  /** Why the last cutover did not happen. */
  lastCutoverError: DwcpError | null = null;
  /** A scheduled cutover that did not happen is not tried again before this time. */
  cutoverRetryAtUs = 0;
  /** The replicated log is being asked whether the migration is still valid. */
  isConfirmingInLog = false;
  /** How often the destination was asked to repeat its check. */
  admissionRecheckSerial = 0;

  /** True while the VM must not be paused. */
  get isHeld(): boolean {
    return !this.phases.is('cuttingOver');
  }
}
