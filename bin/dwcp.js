#!/usr/bin/env node
// In a checkout this builds what is stale first; in an installed package everything is there already.
import { existsSync } from 'node:fs';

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
const { main } = await import(needsModules ? '../dist/src/cli/main.js' : '../dist/bundle/main.js');
await main(process.argv.slice(2));
