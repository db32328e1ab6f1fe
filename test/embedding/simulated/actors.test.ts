import { actorCases, actorCrashCases } from '../../conformance/embedder/actors.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes([...actorCases, ...actorCrashCases]);
