/** The networks across which the headline migrates. */
import { PROFILES, type WanProfile } from '../../src/lab/wan/profiles.ts';
import type { NetworkKind } from '../libvirt/cluster/network.ts';

export interface Link {
  readonly network: NetworkKind;
  /** 0 is unlimited. */
  readonly bitsPerSec: number;
  /** The shared disks are reached across this link too. */
  readonly carriesStorage?: true;
}

export const LOOPBACK: Link = { network: 'loopback', bitsPerSec: 0 };
export const SWITCH: Link = { network: 'switch', bitsPerSec: 0 };

export function limitedTo(megabitsPerSec: number): Link {
  return { network: 'switch', bitsPerSec: megabitsPerSec * 1e6 };
}

export function across(profile: WanProfile): Link {
  return { network: profile, bitsPerSec: PROFILES[profile].rateBitsPerSec };
}

export function describeLink({ network, bitsPerSec, carriesStorage }: Link): string {
  if (network === 'loopback') return 'loopback';
  if (bitsPerSec === 0) return 'a switch without a limit';
  const rate = bitsPerSec >= 1e9 ? `${bitsPerSec / 1e9} Gbit/s` : `${bitsPerSec / 1e6} Mbit/s`;
  if (network === 'switch') return carriesStorage ? `${rate} that also carries the storage` : rate;
  const { roundTripMs, lossPercent } = PROFILES[network];
  return `${rate} with ${roundTripMs} ms and ${lossPercent} % loss`;
}
