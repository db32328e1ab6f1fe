import { backupCases } from '../../conformance/embedder/backup.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(backupCases);
