import { actorCases, actorCrashCases } from '../../conformance/embedder/actors.ts';
import { awaitingCases } from '../../conformance/embedder/awaiting-actors.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes([...actorCases, ...actorCrashCases, ...awaitingCases]);
