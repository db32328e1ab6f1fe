/**
 * `withdrawn.json` lists the documented names of 0.4.0 that were removed on purpose. An entry
 * covers its name and all below it, and `*` stands for any text.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import type { Command } from 'commander';
import { leafPaths } from '../../src/agent/config-document.ts';
import { agentConfigSchema } from '../../src/agent/config-schema.ts';
import { collectAgentMetrics } from '../../src/agent/metrics.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { FakeNode } from '../agent/fake-node.ts';

interface Withdrawal {
  readonly name: string;
  readonly upgrade: string;
}

interface Export {
  readonly name: string;
  readonly signature: string;
  readonly members: readonly { readonly signature: string }[];
}

const checkout = new URL('../../../', import.meta.url);
const read = (path: string): string => readFileSync(new URL(path, checkout), 'utf8');
const withdrawals = JSON.parse(read('test/compat/withdrawn.json')) as readonly Withdrawal[];

async function exportNames(): Promise<string[]> {
  const script = new URL('scripts/reference/api/surface.mjs', checkout);
  const { readSurface } = (await import(script.href)) as {
    readSurface(): Map<string, readonly Export[]>;
  };
  return [...readSurface()].flatMap(([entry, exports]) =>
    exports.flatMap(({ name, signature, members }) => {
      const literals = (signature.match(/'[^']*'/g) ?? []).map((literal) => ` ${literal}`);
      const fields = members.map((each) => `.${/^(?:readonly )?(\w*)/.exec(each.signature)?.[1]}`);
      return ['', ...literals, ...fields].map((part) => `export ${entry} ${name}${part}`);
    }),
  );
}

function commandNames(parent: Command, parentName: string): string[] {
  return parent.commands.flatMap((command) => {
    const name = `${parentName} ${command.name()}`;
    const flags = command.options.flatMap(({ long, argChoices = [] }) => [
      `${name} ${long}`,
      ...argChoices.map((choice) => `${name} ${long} =${choice}`),
    ]);
    return [name, ...flags, ...commandNames(command, name)];
  });
}

function metricNames(): string[] {
  const metrics = collectAgentMetrics(new FakeNode());
  metrics.close();
  return metrics.registry.getMetricsAsArray().map(({ name }) => `metric ${name}`);
}

const presentNames: readonly string[] = [
  ...(await exportNames()),
  ...commandNames(buildProgram(), 'command'),
  ...leafPaths(agentConfigSchema).map((path) => `config ${path.join('.')}`),
  ...metricNames(),
];

function namesCoveredBy(name: string): string[] {
  const escaped = name.replace(/[$.?[\]()|+]/g, '\\$&').replaceAll('*', '.*');
  const pattern = new RegExp(`^${escaped}($|[ .[])`);
  return presentNames.filter((each) => pattern.test(each));
}

test('a name that still exists is found, whatever its kind', () => {
  for (const name of [
    'export dwcp Problem',
    'export dwcp Problem.hint',
    "export dwcp Cipher 'aes-256-gcm'",
    'command doctor --data-dir',
    'config link',
    'metric dwcp_link_*_total',
  ]) {
    assert.notDeepEqual(namesCoveredBy(name), [], name);
  }
});

test('every withdrawn name is gone', () => {
  for (const { name } of withdrawals) {
    const [kind = ''] = name.split(' ');
    assert.ok(namesCoveredBy(kind).length > 0, `add the names of kind "${kind}" to presentNames`);
    assert.deepEqual(namesCoveredBy(name), []);
  }
});

test('docs/releases.md has the upgrade step of every withdrawn name', () => {
  const plain = (text: string): string => text.replaceAll('`', '').replace(/\.$/, '');
  const changelog = plain(read('docs/releases.md'));
  for (const { name, upgrade } of withdrawals) {
    assert.ok(upgrade !== '' && changelog.includes(plain(upgrade)), `${name}: ${upgrade}`);
  }
});
