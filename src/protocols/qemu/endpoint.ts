/**
 * A destination QEMU's answer to its source: how memory may be sent. Older releases use the same
 * wire keys, so they must not change.
 */
import type { IncomingEndpoint } from '../../ports/hypervisor.ts';

export interface QemuEndpoint {
  readonly memory: DirectOffer | StreamOffer;
  /** The hash secrets of the disks that both hosts can read, keyed by file. */
  readonly keptDisks: Readonly<Record<string, string>>;
}

export interface DirectOffer {
  readonly path: 'direct';
  /** The RAM is untouched, so the source may skip the pages that its guest never touched. */
  readonly isEmpty: boolean;
  /** The RAM has pages of a former attempt, whose hashes the source may ask for. */
  readonly holdsPages: boolean;
}

export interface StreamOffer {
  readonly path: 'stream';
  /**
   * The size of the staging buffer for pages sent separately. Null if QEMU's stream must be sent
   * unparsed.
   */
  readonly stagingBytes: number | null;
  /** Why the destination chose this path. Null from an earlier release. */
  readonly reason: string | null;
}

const REASON_LENGTH_MAX = 200;

/** The disk code adds its offers under the key `disks`, and checks them itself. */
export function writeEndpoint({ memory, keptDisks }: QemuEndpoint): IncomingEndpoint {
  if (memory.path === 'direct') {
    const { isEmpty, holdsPages } = memory;
    return { keptDisks, memory: 'direct', isEmpty, ...(holdsPages ? { holdsPages } : {}) };
  }
  const { stagingBytes, reason } = memory;
  return {
    keptDisks,
    ...(stagingBytes === null ? {} : { stagingBytes }),
    ...(reason === null ? {} : { reason }),
  };
}

/** Never throws. A value of the wrong type counts as absent, which always means the slower and safe choice. */
export function readEndpoint(endpoint: IncomingEndpoint): QemuEndpoint {
  const { memory, isEmpty, holdsPages, stagingBytes, reason } = endpoint;
  const keptDisks = textsOf(endpoint['keptDisks']);
  if (memory === 'direct') {
    const offer = { isEmpty: isEmpty === true, holdsPages: holdsPages === true };
    return { memory: { path: 'direct', ...offer }, keptDisks };
  }
  const offer = {
    stagingBytes: Number.isSafeInteger(stagingBytes) ? Number(stagingBytes) : null,
    reason: typeof reason === 'string' && isPlainText(reason) ? reason : null,
  };
  return { memory: { path: 'stream', ...offer }, keptDisks };
}

/**
 * Accepts only short printable ASCII, because a peer's reason may be printed on an operator's
 * terminal.
 */
function isPlainText(text: string): boolean {
  return text.length <= REASON_LENGTH_MAX && /^[ -~]+$/.test(text);
}

function textsOf(value: unknown): Readonly<Record<string, string>> {
  if (typeof value !== 'object' || value === null) return {};
  return Object.fromEntries(Object.entries(value).filter(([, text]) => typeof text === 'string'));
}
