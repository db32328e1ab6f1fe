import { actorCases, actorCrashCases } from '../../conformance/embedder/actors.ts';
import { awaitingCases } from '../../conformance/embedder/awaiting-actors.ts';
import { contextCases } from '../../conformance/embedder/contexts.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes([...actorCases, ...actorCrashCases, ...awaitingCases, ...contextCases]);
