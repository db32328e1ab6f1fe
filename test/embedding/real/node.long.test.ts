import { nodeCases } from '../../conformance/embedder/node.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(nodeCases);
