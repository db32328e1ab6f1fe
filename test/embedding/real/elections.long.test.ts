import { electionCases } from '../../conformance/embedder/elections.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(electionCases);
