import { candidacyCases, electionCases } from '../../conformance/embedder/elections.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes([...electionCases, ...candidacyCases]);
