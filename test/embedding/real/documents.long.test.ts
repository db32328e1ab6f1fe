import { documentCases } from '../../conformance/embedder/documents.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(documentCases);
