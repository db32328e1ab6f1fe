// scripts/test.mjs loads this module into each test file's process, to record the file's times at exit.
import { appendFileSync, readFileSync } from 'node:fs';
import { relative } from 'node:path';

const list = process.env['DWCP_TEST_COSTS'];
const file = process.argv[1] ?? '';
const TICKS_PER_SECOND = 100;

if (list !== undefined && /\.test\.m?js$/.test(file)) {
  process.once('exit', () => {
    // Fields 14 to 17 of proc(5), indexed from after the command name: the CPU time of the process
    // and of its reaped children.
    const fields = readFileSync('/proc/self/stat', 'utf8')
      .replace(/^.*\) /s, '')
      .split(' ');
    const ticks = fields.slice(11, 15).reduce((sum, field) => sum + Number(field), 0);
    const cost = {
      file: relative(process.cwd(), file),
      seconds: ticks / TICKS_PER_SECOND,
      wallSeconds: process.uptime(),
    };
    appendFileSync(list, `${JSON.stringify(cost)}\n`);
  });
}
