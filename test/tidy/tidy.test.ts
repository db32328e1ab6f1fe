import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { fileAccessProblems, unusedFileAccessRights } from './file-access.ts';
import { unquotedCommandProblems } from './hints.ts';
import { cyclesBelow, cyclesIn, importCycles, packagesAtStart } from './import-graph.ts';
import { rowsByImports, rowsInDiagram } from './layer-diagram.ts';
import { layerImports, layerProblems } from './layers.ts';
import {
  leftoverProblems,
  nativeBoundaryProblems,
  pollingProblems,
  purityProblems,
  sizeWarnings,
  syntaxProblems,
} from './rules.ts';
import { checkout, readSources, type SourceFile, sourceFile } from './source-file.ts';

const product = [...readSources('src', ['.ts']), ...readSources('sim', ['.ts'])];
const layered = [...product, ...readSources('bench', ['.ts'])];
const typescript = [
  ...layered,
  ...['test', 'examples'].flatMap((directory) => readSources(directory, ['.ts'])),
];
const everything = [
  ...typescript,
  ...readSources('native', ['.cc', '.h']),
  ...['bench', 'src'].flatMap((directory) => readSources(directory, ['.cc', '.h'])),
  ...readSources('scripts', ['.mjs']),
];

type Rule = (file: SourceFile) => string[];

function assertClean(rule: Rule, files: readonly SourceFile[]): void {
  assert.ok(files.length > 0, 'the rule looked at no file');
  assert.deepEqual(files.flatMap(rule), []);
}

function assertRefused(rule: Rule, path: string, samples: readonly string[]): void {
  for (const sample of samples) {
    assert.notDeepEqual(rule(sourceFile(path, sample)), [], `not refused in ${path}: ${sample}`);
  }
}

function assertAllowed(rule: Rule, path: string, samples: readonly string[]): void {
  for (const sample of samples) assert.deepEqual(rule(sourceFile(path, sample)), []);
}

describe('layers', () => {
  it('import only from lower layers', () => assertClean(layerProblems, layered));

  it('have no import cycles between them, including type-only imports', () => {
    assert.deepEqual(cyclesIn(layerImports(layered)), []);
  });

  it('are reported as a cycle if a type-only import and a dynamic import form one', () => {
    const files = [
      sourceFile('src/cli/a.ts', "const b = await import('../../bench/b.ts');"),
      sourceFile('bench/c.ts', "import type { D } from '../src/cli/d.ts';"),
    ];
    assert.deepEqual(cyclesIn(layerImports(files)), ['import cycle: src/cli -> bench -> src/cli']);
  });

  it('match the diagram in ARCHITECTURE.md', () => {
    const page = readFileSync(join(checkout, 'docs/ARCHITECTURE.md'), 'utf8');
    const drawn = rowsInDiagram(/^## Layers\n[^`]*```\n([^`]*)```/m.exec(page)?.[1] ?? '');
    assert.deepEqual(drawn, rowsByImports(layered));
    const undrawn = sourceFile('src/storage/a.ts', "import type { B } from '../transports/b.ts';");
    assert.notDeepEqual(drawn, rowsByImports([...layered, undrawn]));
  });

  it('may not import from a higher layer', () => {
    assertRefused(layerProblems, 'src/util/a.ts', ["import type { B } from '../ports/b.ts';"]);
    assertRefused(layerProblems, 'src/ports/a.ts', [
      "import { b } from '../util/b.ts';",
      "import type { B } from '../actors/b.ts';",
      "import type { B } from '../protocols/b.ts';",
      'export function work() {}',
    ]);
    assertRefused(layerProblems, 'src/protocols/deep/a.ts', [
      "import { b } from '../../actors/b.ts';",
      "import {\n  b,\n} from '../../transports/b.ts';",
      "export { b } from '../../native.ts';",
      "const b = import('../../storage/b.ts');",
    ]);
    assertRefused(layerProblems, 'src/hypervisors/a.ts', ["import { b } from '../actors/b.ts';"]);
    assertRefused(layerProblems, 'src/actors/a.ts', ["import { b } from '../cli/b.ts';"]);
    assertRefused(layerProblems, 'bench/a.ts', ["import type { B } from '../src/cli/b.ts';"]);
    assertRefused(layerProblems, 'src/lab/a.ts', ["import { b } from '../../bench/b.ts';"]);
    assertRefused(layerProblems, 'src/agent/a.ts', ["import { b } from '../lab/b.ts';"]);
    assertRefused(layerProblems, 'sim/a.ts', [
      "import { d } from '../src/storage/node-disk.ts';",
      "import { b } from '../src/transports/b.ts';",
    ]);
    assertRefused(layerProblems, 'src/storage/raft-log/a.ts', ["import { open } from 'node:fs';"]);
    assertRefused(layerProblems, 'src/attic/a.ts', ['export const a = 1;']);
  });

  it('that Raft and PBFT share may not import either engine', () => {
    for (const directory of ['actors/consensus', 'protocols/consensus', 'protocols/ownership']) {
      assertRefused(layerProblems, `src/${directory}/a.ts`, [
        "import type { B } from '../../protocols/raft/types.ts';",
        "import { b } from '../pbft/b.ts';",
        "import type { B } from '../../protocols/raft/log-storage.ts';",
      ]);
    }
  });

  it('may import from a lower layer', () => {
    assertAllowed(layerProblems, 'src/protocols/deep/a.ts', [
      "import { assert } from '../../util/assert.ts';\nimport type { P } from '../../ports/p.ts';",
      "import { dwcp } from '#wire';",
    ]);
    assertAllowed(layerProblems, 'src/util/a.ts', ["// import { b } from '../actors/b.ts';"]);
  });

  it('have no import cycles between files, including type-only imports', () => {
    // A test's world and its parts may name each other's types.
    const withoutTypesOfTests = typescript.map((file) => ({
      ...file,
      imports: file.imports.filter(({ typeOnly }) => !(typeOnly && file.path.startsWith('test/'))),
    }));
    assert.deepEqual(importCycles(withoutTypesOfTests), []);
  });

  it('are checked by a rule that detects an import cycle between files, even if it is type-only', () => {
    const cycle = (keyword: string): SourceFile[] => [
      sourceFile('src/a.ts', "import { b } from './b.ts';"),
      sourceFile('src/b.ts', "export { c } from './c.ts';"),
      sourceFile('src/c.ts', `${keyword} { a } from './a.ts';`),
    ];
    assert.equal(importCycles(cycle('import')).length, 1);
    assert.equal(importCycles(cycle('import type')).length, 1);
  });

  it('have no cycles between the directories of the QEMU driver or of the shared hypervisor layer', () => {
    assert.deepEqual(cyclesBelow('src/hypervisors/qemu', typescript), []);
    assert.deepEqual(cyclesBelow('src/hypervisors/vmm', typescript), []);
  });

  it('have no cycles between the directories of a layer, including type-only imports', () => {
    const topDirectory = (path: string) => path.split('/').slice(0, 3).join('/');
    for (const layer of ['actors', 'protocols', 'hypervisors'])
      assert.deepEqual(cyclesBelow(`src/${layer}`, typescript, topDirectory), []);
  });

  it('do not let one hypervisor driver import the other, or the shared hypervisor layer import a driver', () => {
    const problems = (from: string, to: string) =>
      layerProblems(
        sourceFile(`src/hypervisors/${from}/a.ts`, `import { b } from '../${to}/b.ts';`),
      );
    assert.equal(problems('libvirt', 'qemu').length, 1);
    assert.equal(problems('vmm', 'libvirt').length, 1);
    assert.deepEqual(problems('libvirt', 'vmm'), []);
  });

  it('are checked by a rule that detects a cycle between directories', () => {
    const a = sourceFile('src/q/a.ts', "import type { B } from './x/b.ts';");
    const b = sourceFile('src/q/x/b.ts', "import type { C } from '../c.ts';");
    assert.deepEqual(cyclesBelow('src/q', [a, b]), ['import cycle: src/q -> src/q/x -> src/q']);
  });
});

describe('the command line', () => {
  const light = /^commander /;
  it('imports no package at startup except commander', () => {
    const loaded = packagesAtStart(product, 'src/cli/main.ts');
    assert.ok(loaded.some((line) => light.test(line)));
    assert.deepEqual(
      loaded.filter((line) => !light.test(line)),
      [],
    );
  });

  it('is checked by a rule that names each package imported at startup and the file that imports it', () => {
    const files = [
      sourceFile('src/a.ts', "import './b.ts'; import type { D } from 'd'; import('e');"),
      sourceFile('src/b.ts', "import { c } from 'c';"),
    ];
    assert.deepEqual(packagesAtStart(files, 'src/a.ts'), ['c in src/b.ts']);
  });
});

describe('the library', () => {
  it('imports no package except zod before a node starts', () => {
    const packages = packagesAtStart(product, 'src/index.ts').map((line) => line.split(' ')[0]);
    assert.deepEqual(packages, ['zod']);
  });
});

describe('protocol cores', () => {
  it('use no I/O, clocks, randomness or async code', () => assertClean(purityProblems, product));

  it('fail the purity check for each kind of impure code', () => {
    assertRefused(purityProblems, 'src/protocols/a.ts', [
      "import { readFileSync } from 'node:fs';",
      "import { Subject } from 'rxjs';",
      'const now = Date.now();',
      'const now = performance.now();',
      'const dice = Math.random();',
      'const id = crypto.randomUUID();',
      'setTimeout(go, 1);',
      'const later = async () => 1;',
      'const bytes = Buffer.alloc(1);',
      'const home = process.env;',
      // biome-ignore lint/suspicious/noTemplateCurlyInString: a sample of code
      'const text = `now ${Date.now()} then`;',
    ]);
  });

  it('may mention impure APIs in comments and strings', () => {
    assertAllowed(purityProblems, 'src/protocols/a.ts', [
      '/** Unlike Date, nowUs is virtual. */',
      "const hint = 'no Buffer here'; // nor setTimeout",
      // biome-ignore lint/suspicious/noTemplateCurlyInString: a sample of code
      'const text = `Date ${name} Buffer`;',
      'const quote = /[\'"]/; const more = 1;',
    ]);
  });
});

describe('tests', () => {
  it('poll only through until()', () => {
    assertClean(pollingProblems, typescript);
    assertRefused(pollingProblems, 'test/a.ts', [
      'while (!isReady()) await delay(10);',
      'while ((await count()) < 3) {\n  await new Promise((resolve) => setTimeout(resolve, 5));\n}',
      'for (let tries = 0; tries < 9; tries += 1) {\n  if (isReady()) return;\n  await sleep(5);\n}',
    ]);
    assertAllowed(pollingProblems, 'test/a.ts', [
      'while (performance.now() < endMs) {\n  assert.ok(isFrozen());\n  await delay(10);\n}',
      'while (!queue.isEmpty()) queue.pop();\nawait delay(10);',
    ]);
  });
});

describe("a VM's storage", () => {
  it('is reached only through storage.ts, which never blocks the event loop', () => {
    assertClean(fileAccessProblems, product);
    assert.deepEqual(unusedFileAccessRights(product), []);
    assertRefused(fileAccessProblems, 'src/hypervisors/a.ts', [
      "import { statSync } from 'node:fs';",
      "import * as fs from 'node:fs';",
      "import { stat } from 'node:fs/promises';",
      "const fs = await import('node:fs');",

      "spawn('qemu', [], { cwd: directory });",
    ]);
    assertAllowed(fileAccessProblems, 'src/hypervisors/a.ts', [
      "import { constants } from 'node:fs';",
      "import type { Stats } from 'node:fs';",
    ]);
  });
});

describe('a command in a message', () => {
  it('quotes its names and paths for the shell', () => {
    assertClean(unquotedCommandProblems, readSources('src', ['.ts']));
    const template = (text: string): string => `\`${text.replaceAll('{', '${')}\``;
    const unquoted = [
      'Run: dwcp vm start {vm}',
      'Run "virsh snapshot-delete --domain {host} {snapshot}".',
      'dwcp vm stop {shellQuote(vm)} --force',
      'Pass --shared-disk {file}.',
    ];
    assertRefused(unquotedCommandProblems, 'src/a.ts', unquoted.map(template));
    assertAllowed(unquotedCommandProblems, 'src/a.ts', [
      `shell${template('dwcp vm start {vm}')}`,
      template('Run "dwcp host drain {host}" for {vm}'),
    ]);
  });
});

describe('every file', () => {
  it('other than src/native/addon.ts must not load the native addon', () => {
    assertClean(nativeBoundaryProblems, product);
    const load = "const addon = require('../native/build/Release/dwcp.node');";
    assertRefused(nativeBoundaryProblems, 'src/actors/a.ts', [load]);
    assertRefused(nativeBoundaryProblems, 'src/native.ts', [load]);
    assertAllowed(nativeBoundaryProblems, 'src/native/addon.ts', [load]);
  });

  it('gets a warning if it has more than 400 lines', (t) => {
    for (const warning of everything.flatMap(sizeWarnings)) t.diagnostic(warning);
    const warnings = (lines: number) => sizeWarnings(sourceFile('src/a.ts', 'x\n'.repeat(lines)));
    assert.deepEqual(warnings(400), []);
    assert.equal(warnings(401).length, 1);
  });

  it('is free of to-do and fix-me comments', () => {
    assertClean(leftoverProblems, everything);
    assertRefused(leftoverProblems, 'src/a.ts', [
      `// ${'TO'}${'DO'}: think`,
      `/* ${'FIX'}${'ME'} */`,
    ]);
  });

  it('has no default export, no enum, and no .skip or .only test', () => {
    assertClean(syntaxProblems, typescript);
    assertRefused(syntaxProblems, 'src/a.ts', [
      'export default function a() {}',
      'export enum Colour { Red }',
      'const enum Colour { Red }',
      'const c = { ...{ a, b } };',
      "it.skip('later', () => {});",
      "describe.only('mine', () => {});",
    ]);
    assertAllowed(syntaxProblems, 'src/a.ts', ["const text = 'export default';"]);
  });
});
