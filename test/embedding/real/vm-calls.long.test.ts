import { vmCallCases } from '../../conformance/embedder/vm-calls.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(vmCallCases);
