import { documentCases } from '../../conformance/embedder/documents.ts';
import { transactionCases } from '../../conformance/embedder/transactions.ts';
import { runOnSimulatedNodes } from './run-cases.ts';

runOnSimulatedNodes([...documentCases, ...transactionCases]);
