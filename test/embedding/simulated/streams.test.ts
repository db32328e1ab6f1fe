import { streamCases } from '../../conformance/embedder/streams.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes(streamCases);
