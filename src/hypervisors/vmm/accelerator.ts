/** The accelerator under which a QEMU runs its guest. */
import { DwcpError } from '../../util/errors.ts';
import type { QmpClient } from './qmp.ts';

/**
 * Returns `kvm`, `tcg` or another of QEMU's names. A QEMU without `query-accelerators` tells only whether KVM is on, so
 * every other accelerator counts as `tcg` there.
 */
export async function acceleratorOf(qmp: QmpClient): Promise<string> {
  try {
    const { enabled } = await qmp.ask<{ readonly enabled: unknown }>('query-accelerators');
    if (typeof enabled === 'string') return enabled;
  } catch (error) {
    if (!(error instanceof DwcpError) || error.code !== 'ERR_DWCP_QMP') throw error;
  }
  const { enabled } = await qmp.ask<{ readonly enabled: boolean }>('query-kvm');
  return enabled ? 'kvm' : 'tcg';
}
