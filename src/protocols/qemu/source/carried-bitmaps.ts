/** Has QEMU's stream carry a backup tool's dirty bitmaps, and none of dwcp's own. */
import type { CarriedBitmaps } from '../../../ports/qemu/launch-data.ts';
import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import { DwcpError } from '../../../util/errors.ts';
import { command, type QmpSequence, runCommands } from '../../vmm/qmp-sequence.ts';
import { setCapabilitiesCommand, UNLIMITED_DOWNTIME_MS } from '../../vmm/settings.ts';
import { STREAM_DOWNTIME_LIMIT_MS } from '../../vmm/source/prepare.ts';
import { DIRECT_DOWNTIME_LIMIT_MS } from '../../vmm/source/unshared-ram.ts';

/** The RAM that may remain when a round of QEMU's stream ends. */
const ROUND_END_RAM_BYTES_MAX = 2 ** 20;
/**
 * QEMU before 8.2 derives its threshold from the measured bandwidth, which is nearly zero once the RAM
 * is sent. On a busy host, even the largest downtime limit then gives only about 8 MB.
 */
const OLD_QEMU_BITMAP_BITS_MAX = 2 ** 20;

/** Follows `prepareStreamMigration` or `prepareDirectPathMigration`. */
export function* enableBitmapMigration(
  settings: MigrationSettings,
  carriedBitmaps: readonly CarriedBitmaps[],
  isDirect: boolean,
): QmpSequence<void> {
  if (carriedBitmaps.length === 0) return;
  const mapping = carriedBitmaps.map(({ node, alias, names }) => {
    return { 'node-name': node, alias, bitmaps: names.map((name) => ({ name, alias: name })) };
  });
  // QEMU sends bitmaps only while the VM is paused, but until then counts each bit as a byte that
  // remains. Unless its threshold allows for that, it never ends a round and never pauses the VM.
  const thresholdParameters = thresholdParametersFor(settings, carriedBitmaps, isDirect);
  yield* runCommands(
    setCapabilitiesCommand({ 'dirty-bitmaps': true }),
    command('migrate-set-parameters', { 'block-bitmap-mapping': mapping, ...thresholdParameters }),
  );
}

function thresholdParametersFor(
  settings: MigrationSettings,
  carriedBitmaps: readonly CarriedBitmaps[],
  isDirect: boolean,
): MigrationSettings['parameters'] {
  const totalBits = carriedBitmaps.reduce((sum, { bits }) => sum + bits, 0);
  if ('avail-switchover-bandwidth' in settings.parameters) {
    const bytes = totalBits + ROUND_END_RAM_BYTES_MAX;
    const limitMs = isDirect ? DIRECT_DOWNTIME_LIMIT_MS : STREAM_DOWNTIME_LIMIT_MS;
    return { 'avail-switchover-bandwidth': Math.ceil((bytes * 1000) / limitMs) };
  }
  if (isDirect) return { 'downtime-limit': UNLIMITED_DOWNTIME_MS };
  if (totalBits <= OLD_QEMU_BITMAP_BITS_MAX) return {};
  const names = carriedBitmaps.flatMap((each) => each.names).join(', ');
  const what = `the VM's dirty bitmaps (${names}) are too large for QEMU before 8.2, which may never finish the migration`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Remove them and make the next backup a full one, or restart the VM with shared RAM or a newer QEMU.',
  });
}
