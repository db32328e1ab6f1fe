/** Reads from the stack who called a guarded function. */

/** Enough to see past the simulator's frames and Node's own. */
const FRAMES_MAX = 30;
const OWN_FRAME = /[\\/]sim[\\/]tripwires(?:\.[jt]s\b|[\\/])/;
const NODE_FRAME = /[( ]node:/;
const FS_FRAME = /[( ]node:(?:fs:|internal\/fs\/)/;
/** These read source files: to load a module, to map a stack, or to quote a failed assertion. */
const LOADER_FRAME =
  /[( ]node:(?:assert:|internal\/(?:modules|source_map|assert|test_runner\/snapshot)\b)/;
/** A test runner's `Error.prepareStackTrace` reads source maps whenever an error's stack is used. */
const FORMATTER_FRAME = /prepareStackTrace\w* \(node:internal\/errors:/;

let isFormatting = false;

/** Formatting a stack with source maps reads files, which must not trip. */
export function isFormattingStack(): boolean {
  return isFormatting;
}

/** The stack frames, innermost first. Source maps are slow, so optional. */
function frames(isMapped: boolean): string[] {
  const { stackTraceLimit, prepareStackTrace } = Error;
  Error.stackTraceLimit = FRAMES_MAX;
  if (!isMapped) Error.prepareStackTrace = (_, sites) => ['', ...sites].join('\n at ');
  isFormatting = true;
  try {
    return String(new Error().stack).split('\n').slice(1);
  } finally {
    isFormatting = false;
    Error.stackTraceLimit = stackTraceLimit;
    if (!isMapped) Error.prepareStackTrace = prepareStackTrace;
  }
}

export function isCalledBy(file: RegExp): boolean {
  return file.test(frames(false).find((line) => !OWN_FRAME.test(line)) ?? '');
}

/**
 * Whether the nearest loader called `node:fs`, and not a module's own code. The frames further in do
 * not matter: one function of `node:fs` calls another, which a library may have wrapped.
 */
export function isCalledByLoader(): boolean {
  const lines = frames(false);
  if (lines.some((line) => FORMATTER_FRAME.test(line))) return true;
  const callee = lines[lines.findIndex((line) => LOADER_FRAME.test(line)) - 1] ?? '';
  return FS_FRAME.test(callee) || OWN_FRAME.test(callee);
}

/** `file:line:column` of the innermost frame that is neither Node's own nor matches `skipped`. */
export function currentCallSite(skipped?: RegExp): string {
  const places = frames(true)
    .filter((line) => ![OWN_FRAME, NODE_FRAME, skipped].some((each) => each?.test(line)))
    .flatMap((line) => /\(?((?:file:\/\/)?[^\s(]+:\d+:\d+)\)?$/.exec(line)?.[1] ?? []);
  return places[0] ?? 'an unknown place';
}
