import { eachVmCases } from '../../conformance/embedder/each-vm.ts';
import { runOnRealNodes } from './run-cases.ts';

runOnRealNodes(eachVmCases);
