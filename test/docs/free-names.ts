/**
 * The names that the examples in docs/programming/ use without declaring them. To add one, export
 * it here. An example's own declaration hides it, and `./anything.js` in an import means this file.
 */
import type { Root } from 'protobufjs';
import type { ClusterOptions, ClusterScenario } from '../../sim/index.ts';
import type { ActorDefinition, Documents, DwcpNode, StartNodeOptions } from '../../src/index.ts';

export { createReadStream, createWriteStream } from 'node:fs';
export { pipeline } from 'node:stream/promises';
export { simulateCluster, writeReplay } from '../../sim/index.ts';
export type { DwcpNode } from '../../src/index.ts';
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

// The outline of @bufbuild/protobuf, which dwcp does not depend on.
export type DescMessage = { readonly typeName: string };
export type MessageInitShape<Schema> = { readonly initOf?: Schema };
type Shape<Schema> = { readonly of: Schema };
export declare function create<S>(schema: S, init: MessageInitShape<S>): Shape<S>;
export declare function toBinary<S>(schema: S, message: Shape<S>): Uint8Array;
export declare function fromBinary<S>(schema: S, bytes: Uint8Array): Shape<S>;
