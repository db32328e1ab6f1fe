import { backupCases } from '../../conformance/embedder/backup.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes(backupCases);
