/**
 * A destination QEMU's answer to its source: how memory may be sent. Release 0.3.0 uses the same
 * wire keys, so they must not change.
 */
import type { IncomingEndpoint } from '../../ports/hypervisor.ts';

export interface QemuEndpoint {
  readonly memory: DirectPathOffer | StreamPathOffer;
  /**
   * For deduplicating memory pages against disks that both hosts can read: the key for each file's
   * block hashes.
   */
  readonly keptDisks: Readonly<Record<string, string>>;
}

export interface DirectPathOffer {
  readonly path: 'direct';
  /** The RAM is untouched, so the source may skip the pages that its guest never touched. */
  readonly isEmpty: boolean;
  /**
   * The RAM still has pages from an interrupted attempt. The source may ask for their hashes to
   * skip unchanged ones.
   */
  readonly holdsPages: boolean;
  /** QEMU is still starting. The migration's source reads this, and waits for `started`. */
  readonly isStarting?: boolean;
}

export interface StreamPathOffer {
  readonly path: 'stream';
  /** The pages may be sent separately from the stream. Otherwise it must be sent unparsed. */
  readonly takesPages: boolean;
  /** Why the destination chose QEMU's migration stream over a direct copy of the RAM, if it says. */
  readonly reason: string | null;
}

const REASON_LENGTH_MAX = 200;

/**
 * Encodes the destination's answer that tells the source how memory may be sent. The answer's
 * `disks` key is not written here: the disk migration code adds and validates it.
 */
export function encodeQemuEndpoint({ memory, keptDisks }: QemuEndpoint): IncomingEndpoint {
  if (memory.path === 'direct') {
    const { isEmpty, holdsPages, isStarting } = memory;
    const flags = { ...(holdsPages ? { holdsPages } : {}), ...(isStarting ? { isStarting } : {}) };
    return { keptDisks, memory: 'direct', isEmpty, ...flags };
  }
  const { takesPages, reason } = memory;
  return {
    keptDisks,
    ...(takesPages ? { takesPages } : {}),
    ...(reason === null ? {} : { reason }),
  };
}

/**
 * Decodes the destination's answer, and never throws. A value of the wrong type counts as absent,
 * which always means the slower and safe choice.
 */
export function decodeQemuEndpoint(endpoint: IncomingEndpoint): QemuEndpoint {
  const { memory, isEmpty, holdsPages, takesPages, reason } = endpoint;
  const keptDisks = stringPropertiesOf(endpoint['keptDisks']);
  if (memory === 'direct') {
    const offer = { isEmpty: isEmpty === true, holdsPages: holdsPages === true };
    return { memory: { path: 'direct', ...offer }, keptDisks };
  }
  const offer = {
    takesPages: takesPages === true,
    reason: typeof reason === 'string' && isShortPrintableAscii(reason) ? reason : null,
  };
  return { memory: { path: 'stream', ...offer }, keptDisks };
}

/**
 * Accepts only short printable ASCII, because a peer's reason may be printed on an operator's
 * terminal.
 */
function isShortPrintableAscii(text: string): boolean {
  return text.length <= REASON_LENGTH_MAX && /^[ -~]+$/.test(text);
}

function stringPropertiesOf(value: unknown): Readonly<Record<string, string>> {
  if (typeof value !== 'object' || value === null) return {};
  return Object.fromEntries(Object.entries(value).filter(([, text]) => typeof text === 'string'));
}
