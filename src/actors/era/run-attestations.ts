/**
 * A migration's destination signs a confirmation that it runs the VM. Under PBFT the source kills
 * its own, suspended process of the VM only after receiving that confirmation, and logs it so that
 * the destination cannot deny it later. Under Raft the authenticated link is enough.
 */

import { dwcp } from '#wire';
import type { RunAttestations } from '../../ports/group/ownership.ts';
import {
  type HostSignature,
  type Signer,
  signatureFromWire,
  signatureToWire,
} from '../../protocols/consensus/hand-over.ts';
import { tryDecode } from '../../util/protobuf.ts';
import {
  consensusGroupNameOf,
  type EngineDependencies,
  type EngineWiring,
} from '../consensus/engine.ts';
import type { PbftDependencies } from '../pbft/options.ts';

interface VmRunAttestationOptions
  extends Pick<EngineDependencies, 'digest'>,
    Pick<EngineWiring, 'log' | 'report'> {
  readonly pbft: Pick<PbftDependencies, 'openKeys'>;
}

const SIGNATURE_DOMAIN = 'dwcp-runs-1';

export class SignedRunAttestations implements RunAttestations {
  readonly #options: VmRunAttestationOptions;
  /** Null until the voting keys have been loaded, which happens once the cluster uses PBFT. */
  #signer: Signer | null = null;

  constructor(options: VmRunAttestationOptions) {
    this.#options = options;
    // Load the signing keys as soon as a log entry is applied under PBFT. Every migration writes
    // log entries before it needs a signature, so loading starts in time.
    options.log.entryListeners.push(() => {
      if (this.#signer !== null || !this.#isUnderPbft) return;
      options.pbft.openKeys(this.#consensusGroupName, (keys) => {
        if (keys.ok) this.#signer = keys.value.keyring;
      });
    });
  }

  sign(migrationId: string): Uint8Array | null {
    const claim = this.#isUnderPbft ? this.#runStatementOf(migrationId) : null;
    const signed = claim && this.#signer?.sign(new TextEncoder().encode(claim.text));
    return signed ? dwcp.EraSignature.encode(signatureToWire(signed)).finish() : null;
  }

  accept(migrationId: string, attestation: Uint8Array | null): boolean {
    if (!this.#isUnderPbft) return true;
    const claim = this.#runStatementOf(migrationId);
    const signed = attestation && decodeAttestation(attestation);
    if (claim === null || signed?.voterKey.nodeId !== claim.host) return false;
    if (!this.#signer?.isValidSignature(new TextEncoder().encode(claim.text), signed)) return false;
    const signature = Buffer.from(signed.signature).toString('base64');
    this.#options.report(
      { statement: claim.text, voterKey: signed.voterKey, signature },
      `${claim.host} sent a signed confirmation that it runs the VM`,
    );
    return true;
  }

  get #isUnderPbft(): boolean {
    return this.#options.log.machine.eraVoting.era.engine === 'pbft';
  }

  get #consensusGroupName(): string {
    return consensusGroupNameOf(
      this.#options.log.machine.hosts.initialVoters,
      this.#options.digest,
    );
  }

  /**
   * Builds the statement that a migration's destination signs: "this host runs this VM". The text
   * is the same before and after the migration's commit is applied, because the signature may reach
   * the source before the source has applied the commit.
   */
  #runStatementOf(migrationId: string): { readonly host: string; readonly text: string } | null {
    for (const { vm, owner, epoch, by, migration } of this.#options.log.machine.list()) {
      const isMigrationPending = migration?.migrationId === migrationId;
      if (!isMigrationPending && (by.type !== 'migrated' || by.migrationId !== migrationId))
        continue;
      const host = isMigrationPending ? migration.to : owner;
      return {
        host,
        text: JSON.stringify([
          SIGNATURE_DOMAIN,
          this.#consensusGroupName,
          vm,
          isMigrationPending ? epoch + 1 : epoch,
          migrationId,
          host,
        ]),
      };
    }
    return null;
  }
}

function decodeAttestation(attestation: Uint8Array): HostSignature | null {
  const wire = tryDecode(dwcp.EraSignature, attestation);
  return wire && signatureFromWire(wire);
}
