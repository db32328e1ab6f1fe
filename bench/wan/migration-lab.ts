import {
  type Rounds,
  type RunReport,
  runRounds,
  serveLabProcess,
} from '../migration/lab-process.ts';
import { type GuestPlan, type SavedGuest, saveGuest } from './guest.ts';
import {
  type LinkCount,
  migrateOverWan,
  type WanArm,
  type WanMigration,
  type WanRunOptions,
} from './migration-run.ts';

export interface WanLabPlan
  extends Omit<WanRunOptions, 'vm' | 'sibling' | 'name' | 'onShare' | 'countLink'>,
    Rounds<WanArm> {
  readonly guest: Omit<GuestPlan, 'directory' | 'enterClient'>;
}

export type WanLabReport =
  | ({ readonly type: 'saved' } & Pick<SavedGuest, 'nonZeroShare' | 'fileBytes' | 'valueBytes'>)
  | { readonly type: 'share'; readonly contender: number; readonly share: number }
  | RunReport<WanMigration>
  /** Answered with a {@link LinkCount}. */
  | { readonly type: 'count' };

/**
 * A second VM with the same files in its page cache, but different values in its key-value store.
 */
const SIBLING = { name: 'sibling', seed: 2 } as const;
const SHARE_EVERY_MS = 500;

async function runLab(plan: WanLabPlan): Promise<void> {
  const { directory, enterClient, contenders } = plan;
  const vm = await saveGuest({ ...plan.guest, directory, enterClient });
  const needsSibling = contenders.some((arm) => arm.type === 'agents' && arm.seen === 'image');
  const sibling = needsSibling
    ? await saveGuest({ ...plan.guest, directory, enterClient, ...SIBLING })
    : null;
  const { nonZeroShare, fileBytes, valueBytes } = vm;
  report({ type: 'saved', nonZeroShare, fileBytes, valueBytes });
  await runRounds(plan, (arm, name, contender) => {
    const onShare = throttleProgress((share) => report({ type: 'share', contender, share }));
    const options = { ...plan, vm, sibling, name, onShare, countLink };
    return migrateOverWan(options, arm);
  });
}

function throttleProgress(report: (share: number) => void): (share: number) => void {
  let lastMs = 0;
  return (share) => {
    const nowMs = performance.now();
    if (nowMs - lastMs < SHARE_EVERY_MS) return;
    lastMs = nowMs;
    report(share);
  };
}

function countLink(): Promise<LinkCount> {
  return new Promise((resolve) => {
    process.once('message', (count) => resolve(count as LinkCount));
    report({ type: 'count' });
  });
}

function report(message: WanLabReport): void {
  process.send?.(message);
}

await serveLabProcess(runLab);
