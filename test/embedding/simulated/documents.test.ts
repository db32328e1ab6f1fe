import { documentCases } from '../../conformance/embedder/documents.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes(documentCases);
