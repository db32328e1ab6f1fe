/**
 * Tripwires make a function throw during a simulation, and name its caller, if it is
 * nondeterministic or reaches the real machine. One forgotten `Date.now()` makes a seed
 * unrepeatable, and a host agent's commands change routes and power hosts off. They are installed
 * when this module loads, before user code, so that a saved `const now = Date.now` is covered too.
 */
import { syncBuiltinESMExports } from 'node:module';
import { guardGlobals } from './tripwires/globals.ts';
import { guardBindings, guardOpenObjects } from './tripwires/handles.ts';
import { guardModules } from './tripwires/modules.ts';
import { guardRandomBytes } from './tripwires/random-pools.ts';
import { guardSqlite } from './tripwires/sqlite.ts';
import { compileWebAssemblyAtOnce, guardZlib } from './tripwires/threads.ts';

export { currentCallSite } from './tripwires/callers.ts';
export {
  type AnyFunction,
  areTripwiresActive,
  intercept,
  refuseLeftovers,
  TripwireError,
  withoutTripwires,
  withTripwires,
} from './tripwires/check.ts';

let installed = false;

/** Importing `dwcp/sim` calls this. Further calls do nothing. */
export function installTripwires(): void {
  if (installed) return;
  installed = true;
  // Node would warn of experimental and deprecated features that the user's program never uses.
  const { emitWarning } = process;
  process.emitWarning = () => {};
  try {
    guardOpenObjects();
    guardBindings();
    guardGlobals();
    guardRandomBytes();
    guardSqlite();
    guardZlib();
    compileWebAssemblyAtOnce();
    guardModules();
  } finally {
    process.emitWarning = emitWarning;
  }
  syncBuiltinESMExports();
}

installTripwires();
