/**
 * What the replicated log remembers of forced recoveries (`dwcp group recover`). It is stored as a
 * document, so it reaches every host with the rest of the state.
 */

import type { VmOwnership } from '../../ports/ownership/types.ts';
import type { Documents } from './documents.ts';
import type { HostTable } from './hosts.ts';
import type { FormatUpgrade } from './upgrade.ts';

interface LogState {
  readonly documents: Documents;
  readonly hosts: HostTable;
  readonly upgrade: FormatUpgrade;
}

export interface RecoveryRecord {
  /** The identities that the cluster had before its recoveries, oldest first. */
  readonly formerIdentities: readonly string[];
  /**
   * The hosts that were declared off. A host that rejoins gets a new number, and so stops being
   * absent.
   */
  readonly absent: readonly { readonly host: string; readonly number: number }[];
}

export const RECOVERY_DOCUMENT_KEY = 'recovery/last';
export const FORMER_IDENTITIES_MAX = 16;
/** The operator that a recovery names in a VM's entry. No certificate has a name with a space. */
export const RECOVERY_OPERATOR = 'group recover';

const EMPTY_RECOVERY_RECORD: RecoveryRecord = { formerIdentities: [], absent: [] };

export function recoveryRecordOf({ documents }: Pick<LogState, 'documents'>): RecoveryRecord {
  const text = documents.byKey.get(RECOVERY_DOCUMENT_KEY)?.text;
  if (text === undefined) return EMPTY_RECOVERY_RECORD;
  try {
    const { formerIdentities, absent } = JSON.parse(text) as RecoveryRecord;
    return {
      formerIdentities: formerIdentities.map(String),
      absent: absent.map(({ host, number }) => ({ host, number })),
    };
  } catch {
    return EMPTY_RECOVERY_RECORD;
  }
}

/** Whether the cluster has this identity, or had it before a recovery. */
export function hasHadClusterIdentity(machine: LogState, identity: string): boolean {
  return [machine.upgrade.identity, ...recoveryRecordOf(machine).formerIdentities].includes(
    identity,
  );
}

/** The members that a recovery declared off, and that have not rejoined since. */
export function absentHosts(machine: LogState): readonly string[] {
  const { absent } = recoveryRecordOf(machine);
  return absent.flatMap(({ host, number }) =>
    machine.hosts.get(host)?.number === number ? host : [],
  );
}

/** Such a host may return with its old log even after its removal, and must then hear of the recovery. */
export function wasAbsentFromRecovery(machine: LogState, host: string): boolean {
  return recoveryRecordOf(machine).absent.some((each) => each.host === host);
}

/** Whether a recovery gave the VM its present epoch. */
export function isEpochFromRecovery({ by }: VmOwnership): boolean {
  return by.type === 'claimed' && by.operator === RECOVERY_OPERATOR;
}
