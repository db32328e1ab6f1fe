/**
 * Decides whether a link uses RDMA, from the configuration, the local devices and the peer's offer.
 */
import type { RdmaPolicy } from '../../ports/rdma.ts';
import type { BulkLinkCounters } from '../../ports/transport.ts';
import type { LinkAgreement } from '../../protocols/link/handshake.ts';
import { DwcpError } from '../../util/errors.ts';

const RDMA_FEATURE = 'rdma';
/** Without this feature, a peer uses only the ring buffers. */
const RDMA_ZERO_COPY_FEATURE = 'rdma-windows';

export interface RdmaPlan {
  /** Both values use RDMA where available. `rdma` also reports why RDMA is unavailable. */
  readonly transport: 'auto' | 'rdma';
  /** If true, a link that cannot use RDMA is refused. */
  readonly isRequired: boolean;
  /** The reason why this host has no RDMA, or null. */
  readonly unavailableReason: string | null;
}

interface TransportChoiceOptions {
  readonly transport?: 'auto' | 'tcp' | 'rdma';
  readonly requireTransport?: boolean;
}

/**
 * Turns the link configuration into an RDMA plan, or null for plain TCP. Throws
 * `ERR_DWCP_UNSUPPORTED` if RDMA is required and this host has none.
 */
export function rdmaPlan(
  { transport = 'auto', requireTransport = false }: TransportChoiceOptions,
  whyUnavailable: () => string | null,
): RdmaPlan | null {
  if (transport === 'tcp') return null;
  const plan = {
    transport,
    isRequired: transport === 'rdma' && requireTransport,
    unavailableReason: whyUnavailable(),
  };
  if (plan.unavailableReason === null || !plan.isRequired) return plan;
  throw new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    `link.transport is rdma and link.requireTransport is set, but ${plan.unavailableReason}`,
    { hint: 'Run "dwcp doctor", or set link.requireTransport to false to fall back to TCP.' },
  );
}

/** The RDMA features that this host advertises in the link handshake. */
export function rdmaFeatures(plan: RdmaPlan | null): readonly string[] {
  return plan !== null && plan.unavailableReason === null
    ? [RDMA_FEATURE, RDMA_ZERO_COPY_FEATURE]
    : [];
}

export function requiredRdmaFeatures(plan: RdmaPlan | null): readonly string[] {
  return plan?.isRequired === true ? [RDMA_FEATURE] : [];
}

/** The handshake's outcome for RDMA. `fallbackReason` is empty unless RDMA was requested and is unavailable. */
export function negotiatedRdmaSettings(
  plan: RdmaPlan | null,
  peer: string,
  { features }: LinkAgreement,
): { readonly policy: RdmaPolicy; readonly fallbackReason: string } {
  if (plan !== null && features.includes(RDMA_FEATURE)) {
    return { policy: plan.isRequired ? 'require' : 'prefer', fallbackReason: '' };
  }
  if (plan?.transport !== 'rdma') return { policy: 'off', fallbackReason: '' };
  return {
    policy: 'off',
    fallbackReason: plan.unavailableReason ?? `${peer} offers no RDMA`,
  };
}

/** A link's transport, and the reason for any fallback. */
export interface TransportInUse {
  readonly transport: 'tcp' | 'rdma' | null;
  readonly transportFallback: string | null;
}

export function transportOf(counters: BulkLinkCounters | undefined): TransportInUse {
  if (counters === undefined || counters.streams === 0) {
    return { transport: null, transportFallback: counters?.rdma.fallback || null };
  }
  const { rdma } = counters;
  return {
    transport: rdma.streams > 0 ? 'rdma' : 'tcp',
    transportFallback: rdma.fallback || null,
  };
}
