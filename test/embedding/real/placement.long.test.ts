import { placementCases } from '../../conformance/embedder/placement.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(placementCases);
