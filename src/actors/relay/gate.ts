/**
 * Makes the migration relay refuse an incoming VM that the cluster's replicated log assigns to
 * another host. The log is checked before connecting to the destination QEMU, and again before the
 * source learns that the VM has been loaded. It is never written here.
 */
import { setTimeout as delay } from 'node:timers/promises';
import type { GroupView, VmOwner } from '../../api.ts';
import type { DataInspector, LocalSockets } from '../../ports/local-sockets.ts';
import { createStreamParser, parseUntilMigrationSuccess } from '../../protocols/relay/answers.ts';
import { formatEndpoint } from '../../protocols/relay/endpoint.ts';
import { type ListeningVm, vmsListeningOn } from '../../transports/socket-owners.ts';
import { DwcpError, failed, succeeded } from '../../util/errors.ts';

/** Fetches the ownership state that the local agent has applied. */
export type FetchAgentOwnership = () => Promise<{
  readonly node: string;
  readonly group: Pick<GroupView, 'problem'>;
  readonly owners: readonly Pick<VmOwner, 'vm' | 'owner'>[];
}>;

/**
 * How long to wait for the local agent to say who owns a VM. It is short because ownership is
 * checked again at the end of the migration, while the VM is paused.
 */
const AGENT_QUERY_TIMEOUT_MS = 2_000;

export function withOwnershipCheck(
  sockets: LocalSockets,
  fetchOwnership: FetchAgentOwnership,
): LocalSockets {
  return {
    ...sockets,
    dial: (address, done) => {
      const refuse = (why: string): void =>
        done(failed(new DwcpError('ERR_DWCP_PEER_UNREACHABLE', why)));
      const vms = vmsListeningOn(address);
      if (vms.length === 0)
        return refuse(
          describeRefusal(`found no QEMU with a -name that listens on ${formatEndpoint(address)}`),
        );
      void findRefusalReason(vms, fetchOwnership).then((why) => {
        if (why !== null) return refuse(why);
        sockets.dial(address, (outcome) => {
          // Check ownership again at the end of the migration only if the destination QEMU starts
          // paused. Otherwise the VM would already run here, and a refusal would resume the source
          // too.
          if (!outcome.ok || !vms.every(({ startsPaused }) => startsPaused)) return done(outcome);
          done(
            succeeded(
              Object.assign(outcome.value, {
                outputInspector: switchoverOwnershipGate(vms, fetchOwnership),
              }),
            ),
          );
        });
      });
    },
  };
}

function switchoverOwnershipGate(
  vms: readonly ListeningVm[],
  fetchOwnership: FetchAgentOwnership,
): DataInspector {
  const isLoadConfirmed = createStreamParser(parseUntilMigrationSuccess());
  return (piece, pass) => {
    if (isLoadConfirmed(piece)) void findRefusalReason(vms, fetchOwnership).then(pass);
    else pass(null);
  };
}

/** The reason to refuse these VMs, or null. The promise never rejects. */
async function findRefusalReason(
  vms: readonly ListeningVm[],
  fetchOwnership: FetchAgentOwnership,
): Promise<string | null> {
  try {
    const status = await Promise.race([
      fetchOwnership(),
      delay(AGENT_QUERY_TIMEOUT_MS, null, { ref: false }),
    ]);
    if (status === null) return describeRefusal('the agent did not answer in time');
    const { node, group, owners } = status;
    if (group.problem !== null) return describeRefusal(group.problem);
    const foreignOwnedVm = owners.find(
      ({ vm, owner }) => owner !== node && vms.some(({ name }) => name === vm),
    );
    return foreignOwnedVm === undefined
      ? null
      : describeRefusal(
          `the cluster's log assigns ${foreignOwnedVm.vm} to ${foreignOwnedVm.owner}`,
        );
  } catch (error) {
    return describeRefusal((error as Error).message);
  }
}

const describeRefusal = (why: string): string =>
  `the ownership check (--gate) refused the migration: ${why}`;
