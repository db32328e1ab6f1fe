/** fast-check for tests. Left to itself, it takes its seed from the clock. */
import fc from 'fast-check';
import { seed } from './seed.ts';

fc.configureGlobal({ seed });

export { fc };
