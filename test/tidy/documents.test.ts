import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { checkout } from './source-file.ts';

const DIRECTORIES = [
  ...['src', 'native', 'test', 'bench', 'sim', 'docs', 'scripts', 'proto', 'examples'],
  'monitoring',
];

/** Every file and folder of the tree, from the root. */
function treePaths(): readonly string[] {
  return DIRECTORIES.flatMap((directory) => [
    directory,
    ...readdirSync(join(checkout, directory), { recursive: true, encoding: 'utf8' }).map(
      (name) => `${directory}/${name}`,
    ),
  ]);
}

/** The paths that a document mentions in backquotes. `a.{h,cc}` counts as two. */
function placesIn(text: string): readonly string[] {
  const quoted = [...text.matchAll(/`([\w./{},-]+)`/g)].map((match) => match[1] ?? '');
  return quoted
    .filter((place) =>
      /\w\.(?:ts|cc|h|mjs|proto|\{h,cc\})$|^[a-z][\w-]*(?:\/[\w-]+)*\/$/.test(place),
    )
    .flatMap((place) => {
      const both = /^(.*)\{(\w+),(\w+)\}$/.exec(place);
      return both === null ? [place] : [`${both[1]}${both[2]}`, `${both[1]}${both[3]}`];
    });
}

test('the documents name only files and folders that exist', () => {
  const paths = treePaths();
  const exists = (place: string): boolean =>
    paths.some((path) => `/${path}`.endsWith(`/${place.replace(/\/$/, '')}`));
  const pages = paths.filter((path) => /^docs\/.*\.md$/.test(path));
  for (const document of ['CONTRIBUTING.md', ...pages]) {
    const places = placesIn(readFileSync(join(checkout, document), 'utf8'));
    assert.deepEqual(
      places.filter((place) => !exists(place)),
      [],
      document,
    );
  }
  assert.ok(placesIn(readFileSync(join(checkout, 'docs/ARCHITECTURE.md'), 'utf8')).length > 30);
  assert.equal(exists('actors/node-nowhere.ts'), false);
});
