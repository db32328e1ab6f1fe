/**
 * The names that the examples in docs/programming/ use without declaring them. To add one, export
 * it here. An example's own declaration hides it, and `./anything.js` in an import means this file.
 */
import type { Root } from 'protobufjs';
import type { ClusterOptions, ClusterScenario } from '../../sim/index.ts';
import type { ActorDefinition, Documents, DwcpNode, StartNodeOptions } from '../../src/index.ts';

export { simulateCluster, writeReplay } from '../../sim/index.ts';
export { defineActor } from '../../src/index.ts';

export declare const node: DwcpNode;
export declare const options: StartNodeOptions;
export declare const actors: NonNullable<StartNodeOptions['actors']>;
export declare function run(node: DwcpNode, context: { signal: AbortSignal }): Promise<void>;

// documents.md, shared-state.md
export declare const quotas: Documents<{ vms: number }>;
export declare const cache: Map<string, unknown>;
export declare const bytes: Uint8Array;

// simulation.md
export declare function rebalance(node: DwcpNode, signal: AbortSignal): Promise<void>;
export declare function isBalanced(nodes: readonly DwcpNode[]): boolean;
export declare const scenario: ClusterScenario;
export declare const seed: number;
export declare const plan: NonNullable<ClusterOptions['plan']>;

// actors.md
export declare const root: Root;
export declare const counter: ActorDefinition<number, { amount: number }, { total: number }>;
