import { actorCases, actorCrashCases } from '../../conformance/embedder/actors.ts';
import { awaitingCases } from '../../conformance/embedder/awaiting-actors.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes([...actorCases, ...actorCrashCases, ...awaitingCases]);
