import { nodeCases } from '../../conformance/embedder/node.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes(nodeCases);
