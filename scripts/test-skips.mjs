// Finds tests that did not run. scripts/test.mjs adds this module as a reporter, and then checks
// the skips that it recorded.
import { readFileSync } from 'node:fs';

/** Writes one JSON line `{test, said}` for each skipped test or suite, and for each that is marked as unfinished. */
// biome-ignore lint/style/noDefaultExport: Node takes a reporter from the default export.
export default async function* skipReporter(events) {
  for await (const { type, data } of events) {
    if (type !== 'test:pass' && type !== 'test:fail') continue;
    const mark = [data.skip, data.todo].find((each) => each !== undefined && each !== false);
    if (mark === undefined) continue;
    yield `${JSON.stringify({ test: data.name, said: mark === true ? '' : mark })}\n`;
  }
}

/**
 * Prints every recorded skip, and returns how many are not on the allow-list. Each entry of the
 * list is `{tests, when, reason}`: the tests' full names, a part of their skip message, and why the
 * skip is acceptable.
 */
export function countUnlistedSkips(recordPath, listPath) {
  const list = JSON.parse(readFileSync(listPath, 'utf8'));
  const lines = readFileSync(recordPath, 'utf8').split('\n');
  let unlisted = 0;
  for (const { test, said } of lines.filter(Boolean).map((line) => JSON.parse(line))) {
    const entry = list.find(
      ({ tests, when, reason }) => reason && when && said.includes(when) && tests.includes(test),
    );
    if (entry === undefined) {
      unlisted += 1;
      console.error(`NOT RUN: "${test}" (${said || 'no reason given'}).`);
      console.error(`  Give this machine what the test needs, or list the test in ${listPath}.`);
    } else {
      console.log(`skipped, as listed: "${test}". ${entry.reason}`);
    }
  }
  return unlisted;
}
