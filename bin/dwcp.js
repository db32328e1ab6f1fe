#!/usr/bin/env node
// In a checkout this builds what is stale first; in an installed package everything is there already.
import { createRequire } from 'node:module';

// An import of node:fs would load its promises and streams too.
const { existsSync } = createRequire(import.meta.url)('node:fs');
const setup = new URL('../scripts/setup.mjs', import.meta.url);
if (
  existsSync(new URL('../.git', import.meta.url)) &&
  existsSync(setup) &&
  !process.env.DWCP_NO_SETUP
) {
  (await import(setup)).setUpIfTouched();
}
// The bundle starts faster, but these commands share modules with code that is not in it.
const needsModules = ['sim', 'bench', 'demo'].includes(process.argv[2]);
const { main } = needsModules
  ? await import('../dist/src/cli/main.js')
  : (await import('../dist/src/cli/bundle-loader.js')).loadBundle();
await main(process.argv.slice(2));
