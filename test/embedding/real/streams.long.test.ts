import { streamCases } from '../../conformance/embedder/streams.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(streamCases);
