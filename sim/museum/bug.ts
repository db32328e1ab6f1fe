/**
 * The museum's bugs. Each is one file, `bugs/<id>.patch`: a patch of the shipped sources, after a
 * header of `key: value` lines that says what must catch it.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { assert } from '../../src/util/assert.ts';
import { checkout } from '../../src/util/checkout.ts';
import { DwcpError } from '../../src/util/errors.ts';

export interface Bug {
  readonly id: string;
  readonly story: string;
  /** Where the bug really happened, or was found to be possible; otherwise `MISTAKE`. */
  readonly source: string;
  /** The scenario whose seeds must find the bug, with the same settings as for unpatched code. */
  readonly scenario: string | null;
  /**
   * The checkers expected to catch the bug; empty means any. A catch by a different checker still
   * counts, but is reported as unexpected.
   */
  readonly checkers: readonly string[];
  /** The test that the bug must turn red. */
  readonly test: CatchingTest | null;
  /** The files that the patch changes. */
  readonly files: readonly string[];
}

export interface CatchingTest {
  readonly file: string;
  /** A part of the test's name. */
  readonly name: string;
  /** Text that the failure must print, so that a failure for another reason does not count. */
  readonly says: string;
}

/** The source of a bug that nobody reported: it was made up to test the tests. */
export const MISTAKE = 'a mistake made on purpose';
const DIRECTORY = join(checkout, 'sim/museum/bugs');

export function patchOf(id: string): string {
  return join(DIRECTORY, `${id}.patch`);
}

export function readBugs(): readonly Bug[] {
  if (!existsSync(DIRECTORY)) {
    throw new DwcpError('ERR_DWCP_USAGE', 'there are no sources here to plant a bug in', {
      hint: 'The museum patches and compiles the sources: run it in a checkout of the repository.',
    });
  }
  const names = readdirSync(DIRECTORY).filter((name) => name.endsWith('.patch'));
  return names.sort().map((name) => readBug(basename(name, '.patch')));
}

export function findBug(bugs: readonly Bug[], id: string): Bug {
  const bug = bugs.find((each) => each.id === id);
  if (bug !== undefined) return bug;
  throw new DwcpError('ERR_DWCP_USAGE', `the museum has no bug "${id}"`, {
    hint: `There are: ${bugs.map((each) => each.id).join(', ')}.`,
  });
}

function readBug(id: string): Bug {
  const patch = readFileSync(patchOf(id), 'utf8');
  const header = patch.slice(0, patch.indexOf('\n\n'));
  const optional = (key: string): string | null =>
    new RegExp(`^${key}: (.+)$`, 'm').exec(header)?.[1] ?? null;
  const required = (key: string): string => {
    const value = optional(key);
    assert(value !== null, `${patchOf(id)} needs a line "${key}: ..."`);
    return value;
  };
  const file = optional('test');
  return {
    id,
    story: required('story'),
    source: optional('source') ?? MISTAKE,
    scenario: file === null ? required('scenario') : optional('scenario'),
    checkers: optional('checkers')?.split(', ') ?? [],
    test: file === null ? null : { file, name: required('name'), says: required('says') },
    files: patch.match(/(?<=^\+\+\+ b\/)\S+/gm) ?? [],
  };
}
