/**
 * Sequences that once broke dwcp's promise, and that faults at random do not produce. They follow
 * everything else and have their own random stream, so they change nothing before them.
 */
import { Operator } from '../../operator/operator.ts';
import type { Script } from '../../operator/script.ts';
import type { Site } from '../../site/site.ts';
import { rebuildAndSplit } from './clusters.ts';
import {
  defineElsewhere,
  deleteHeldCopy,
  failLoadvm,
  shareRam,
  snapshotInMigration,
} from './disks.ts';
import { expireCredentials, loseHeldEnds, rebootQuickly } from './failovers.ts';
import { rebootDestination } from './switchover.ts';

/** Each does nothing at a site that it does not fit. The last leaves no cluster for another. */
const SEQUENCES: readonly ((op: Operator) => Script)[] = [
  defineElsewhere,
  shareRam,
  deleteHeldCopy,
  failLoadvm,
  snapshotInMigration,
  rebootQuickly,
  loseHeldEnds,
  expireCredentials,
  rebootDestination,
  rebuildAndSplit,
];

/** `settle` repairs the cluster and gets every VM running. */
export function* epilogue(site: Site, settle: () => Script): Script {
  const op = new Operator(site, 'epilogue');
  for (const sequence of SEQUENCES) {
    yield* settle();
    yield* sequence(op);
  }
}
