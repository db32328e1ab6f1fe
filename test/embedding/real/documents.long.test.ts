import { documentCases } from '../../conformance/embedder/documents.ts';
import { transactionCases } from '../../conformance/embedder/transactions.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes([...documentCases, ...transactionCases]);
