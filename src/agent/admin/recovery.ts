/** The admin service's method for recovery. Requests and answers travel as JSON. */

import { z } from 'zod';
import { forgetDirectoryOrigin } from '../../actors/assembly/directory-origin.ts';
import { REJOIN_KEY } from '../../actors/consensus/owner-records.ts';
import type { DwcpNode } from '../../api/node.ts';
import type { ClusterRecovery } from '../../ports/recovery.ts';
import { lockDataDirectory } from '../../storage/data-directory-lock.ts';
import { forgetCluster } from '../../storage/forget-cluster.ts';
import { NodeDisk } from '../../storage/node-disk.ts';
import { DwcpError } from '../../util/errors.ts';
import { type Parsed, readJson } from '../../util/input/json.ts';
import { toPromise } from '../../util/promised.ts';

export type RecoveryRequest = Parsed<typeof recoveryRequestSchema>;

export type RecoveryAnswer<T extends RecoveryRequest['type']> = T extends keyof ClusterRecovery
  ? Awaited<ReturnType<ClusterRecovery[T]>>
  : null;

const recoveryRequestSchema = z.discriminatedUnion('type', [
  z.object({ type: z.literal('recover'), isDryRun: z.boolean() }),
  z.object({ type: z.literal('backup') }),
  z.object({ type: z.literal('restore'), text: z.string() }),
  z.object({ type: z.literal('confirm'), vms: z.array(z.string()).nullable() }),
  z.object({ type: z.literal('addWitness'), host: z.string() }),
  z.object({ type: z.literal('rejoin') }),
]);

export interface RecoveryService {
  readonly node: DwcpNode;
  /** Stops the agent, calls {@link prepareRejoin}, and starts the agent again. */
  readonly rejoin?: (() => void) | undefined;
}

export async function answerRecovery(
  { node, rejoin }: RecoveryService,
  json: string,
  operator: string,
): Promise<unknown> {
  const order = recoveryRequestSchema.safeParse(readJson(json)).data;
  switch (order?.type) {
    case 'recover':
      return node.recovery.recover(operator, { isDryRun: order.isDryRun });
    case 'backup':
      return node.recovery.backup();
    case 'restore':
      return node.recovery.restore(order.text);
    case 'confirm':
      return node.recovery.confirm(order.vms);
    case 'addWitness':
      return node.recovery.addWitness(order.host);
    case 'rejoin':
      if (!node.group().cluster.problem || rejoin === undefined) throw stillMemberError(node.id);
      rejoin();
      return null;
    default:
      throw new DwcpError('ERR_DWCP_USAGE', 'the agent does not know this request for recovery', {
        hint: 'Use the dwcp command of the same release as the agent.',
      });
  }
}

/** Rejects with `ERR_DWCP_STORAGE` while an agent uses the directory. */
export async function prepareRejoin(dataDir: string): Promise<void> {
  const lock = await lockDataDirectory(dataDir);
  const disk = new NodeDisk(dataDir);
  try {
    await toPromise<void>((done) => forgetCluster(disk, REJOIN_KEY, done));
    await forgetDirectoryOrigin(dataDir);
  } finally {
    await new Promise<void>((resolve) => disk.close(() => resolve()));
    await lock.release();
  }
}

function stillMemberError(host: string): DwcpError {
  const what = `"${host}" need not rejoin: its agent runs, and no cluster has refused it`;
  return new DwcpError('ERR_DWCP_CONFIG', what, {
    hint: 'See "dwcp status". If the quorum is permanently lost: dwcp group recover --dry-run. To discard the log of this host anyway, stop its agent and repeat the command.',
  });
}
