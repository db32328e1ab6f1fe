/** What a source tells the operator about a VM's taps. */
import type { TapAttachment } from '../../../ports/qemu/taps.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { DWCP_MACVTAP_NAME_PATTERN } from './attachment.ts';

export function warnAboutTaps(
  attachments: readonly TapAttachment[],
  warnings: WarningCollector,
): void {
  for (const { id, name, macvtap } of attachments) {
    if (macvtap === null || DWCP_MACVTAP_NAME_PATTERN.test(name ?? '')) continue;
    warnings.warn(
      `network ${id}: the macvtap ${name} stays on the source, and takes the frames that its neighbours there send to the VM; delete it after the migration`,
    );
  }
}
