/** What the embedder's conformance suite needs of a cluster. Real and simulated nodes both run it. */

import type { DwcpNode } from '../../../src/api/node.ts';
import type { StartNodeOptions } from '../../../src/api.ts';

export const HOSTS = ['host-0', 'host-1', 'host-2'] as const;
export type Host = (typeof HOSTS)[number];

/** Three voters. When a case begins, they are linked and have a leader. */
export interface TestCluster {
  /** The host's current node. */
  node(host: Host): DwcpNode;
  stop(host: Host): Promise<void>;
  /** Starts a stopped host on its old data directory, and waits until its node is ready. */
  start(host: Host): Promise<void>;
  /** Breaks every connection of `host`, and lets no new one through until `heal`. */
  isolate(host: Host): void;
  heal(): void;
}

/** A case waits with the global timers, such as through `until`. A simulation serves those too. */
export interface EmbedderCase {
  readonly name: string;
  readonly actors?: (host: Host) => NonNullable<StartNodeOptions['actors']>;
  readonly hostOptions?: (host: string) => Pick<StartNodeOptions, 'labels' | 'placement'>;
  run(cluster: TestCluster): Promise<void>;
}
