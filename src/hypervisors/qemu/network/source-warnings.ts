/** What a source tells the operator about a VM's taps, and asks of the destination's release. */
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import {
  DWCP_MACVTAP_NAME_PATTERN,
  formatUnsupportedTapState,
  type TapAttachment,
} from './attachment.ts';

export const ATTACHMENTS_SUPPORT_KEY = 'attachments';

const DEFAULT_MTU = 1500;
const PORT_FLAGS_ON_BY_DEFAULT = ['learning', 'flood', 'mcast_flood', 'bcast_flood'];

export function warnAboutTaps(
  attachments: readonly TapAttachment[],
  warnings: WarningCollector,
): void {
  for (const attachment of attachments) {
    const { id, name, macvtap } = attachment;
    if (macvtap !== null && !DWCP_MACVTAP_NAME_PATTERN.test(name ?? '')) {
      warnings.warn(
        `network ${id}: the macvtap ${name} stays on the source, and takes the frames that its neighbours there send to the VM; delete it after the migration`,
      );
    }
    const advancedSettingsText = describeAdvancedTapSettings(attachment).join(', ');
    if (advancedSettingsText === '') continue;
    const what = `the settings of network ${id} (${advancedSettingsText})`;
    if (!attachment.isPersistent)
      warnings.expectDestinationSupport(ATTACHMENTS_SUPPORT_KEY, what, 'refuse');
    else {
      // Its operator creates this tap on every host, and an older destination uses it as it is.
      warnings.expectDestinationSupport(
        ATTACHMENTS_SUPPORT_KEY,
        `${what} unless ${name} has them there`,
        'warn',
      );
    }
  }
}

/** Releases before 0.2.0 bring a tap up on its bridge, and do nothing else. */
function describeAdvancedTapSettings({
  mtu,
  bridge,
  macvtap,
  extras,
}: TapAttachment): readonly string[] {
  const flags = Object.entries(bridge?.settings ?? {}).filter(
    ([key, value]) =>
      typeof value === 'boolean' && value !== PORT_FLAGS_ON_BY_DEFAULT.includes(key),
  );
  const vlans = bridge?.vlans ?? null;
  const isDefaultVlan =
    vlans?.length === 1 && vlans.every((each) => each.last === 1 && each.isPvid && each.isUntagged);
  return [
    ...(macvtap === null ? [] : [`macvtap on ${macvtap.parent}`]),
    ...(mtu === null || mtu === DEFAULT_MTU ? [] : [`MTU ${mtu}`]),
    ...flags.map(([key, value]) => `${key} ${value ? 'on' : 'off'}`),
    ...(vlans === null || isDefaultVlan ? [] : ['VLANs']),
    ...(bridge?.staticEntries.length ? ['static forwarding entries'] : []),
    ...extras.map(formatUnsupportedTapState),
  ];
}
