// scripts/test.mjs loads this module into each test file's process, to record the file's times.
import { appendFileSync, readFileSync } from 'node:fs';
import { relative } from 'node:path';

const list = process.env['DWCP_TEST_COSTS'];
const program = process.argv[1] ?? '';
const TICKS_PER_SECOND = 100;

let recorded = { seconds: 0, wallSeconds: 0 };

/** Charges `file` with the time since the last call, or since the start of the process. */
export function recordCost(file) {
  if (list === undefined) return;
  // Fields 14 to 17 of proc(5), indexed from after the command name: the CPU time of the process
  // and of its reaped children.
  const fields = readFileSync('/proc/self/stat', 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ');
  const ticks = fields.slice(11, 15).reduce((sum, field) => sum + Number(field), 0);
  const now = { seconds: ticks / TICKS_PER_SECOND, wallSeconds: process.uptime() };
  const cost = {
    file: relative(process.cwd(), file),
    seconds: now.seconds - recorded.seconds,
    wallSeconds: now.wallSeconds - recorded.wallSeconds,
  };
  appendFileSync(list, `${JSON.stringify(cost)}\n`);
  recorded = now;
}

// For several files, this shows how long what they left behind kept the process alive.
if (/\.test\.m?js$/.test(program)) process.once('exit', () => recordCost(program));
