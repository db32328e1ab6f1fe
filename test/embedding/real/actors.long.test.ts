import { actorCases, actorCrashCases } from '../../conformance/embedder/actors.ts';
import { awaitingCases } from '../../conformance/embedder/awaiting-actors.ts';
import { contextCases } from '../../conformance/embedder/contexts.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes([...actorCases, ...actorCrashCases, ...awaitingCases, ...contextCases]);
