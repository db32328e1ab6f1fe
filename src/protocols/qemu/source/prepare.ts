/** The commands that make a QEMU ready to be a source. None of them touches the run state. */
import { DwcpError } from '../../../util/errors.ts';
import { ask, type Dialogue } from '../dialogue.ts';
import { type MigrationFeatures, prepareMigration, throttleMigration } from '../settings.ts';
import { isOver, type MigrationInfo, migrationInfo } from '../status.ts';

/**
 * QEMU switches over as soon as the remaining memory fits its downtime limit, which would use the
 * whole budget. This low limit keeps QEMU copying until dwcp, which knows the link's rates, pauses
 * the VM.
 */
const STREAM_LIMIT_MS = 5;
/** On the direct path the limit covers only memory that is not shared, such as video RAM. */
const DIRECT_LIMIT_MS = 20;

export function refuseOtherMigration(vm: string, info: MigrationInfo): void {
  if (isOver(info)) return;
  const what = `"${vm}" is already in a QEMU migration that dwcp did not start (${info.status})`;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Cancel it with QMP migrate_cancel first.',
  });
}

/** Returns the names of QEMU's migration capabilities. */
export function* surveySource(vm: string): Dialogue<readonly string[]> {
  refuseOtherMigration(vm, migrationInfo(yield* ask('query-migrate')));
  const all = yield* ask<readonly { readonly capability: string }[]>('query-migrate-capabilities');
  return all.map(({ capability }) => capability);
}

export function* prepareStream(features: MigrationFeatures): Dialogue<void> {
  yield* prepareMigration('source', features);
  if (features.mayThrottle) yield* throttleMigration(0);
  yield* ask('migrate-set-parameters', {
    // The link's rate limit and window already apply backpressure to QEMU. A second limit would
    // only mask the first.
    'max-bandwidth': 0,
    'downtime-limit': STREAM_LIMIT_MS,
    ...(features.mayPostcopy ? { 'max-postcopy-bandwidth': 0 } : {}),
  });
}

export function* prepareDirect(): Dialogue<void> {
  yield* prepareMigration('source');
  yield* ask('migrate-set-parameters', { 'max-bandwidth': 0, 'downtime-limit': DIRECT_LIMIT_MS });
}
