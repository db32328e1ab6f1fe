/** Configuration files as editors save them. */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, test } from 'node:test';
import { loadAgentConfig } from '../../src/agent/config.ts';
import { checkout } from '../tidy/source-file.ts';

const example = readFileSync(join(checkout, 'docs/agent.example.yaml'), 'utf8');

function utf16(text: string, isLittle: boolean): Buffer {
  const bytes = Buffer.from(text, 'utf16le');
  return isLittle ? bytes : bytes.swap16();
}

describe('a configuration file', () => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-config-'));
  const file = join(directory, 'agent.yaml');
  after(() => rmSync(directory, { recursive: true }));
  const load = (bytes: Uint8Array | string): ReturnType<typeof loadAgentConfig> => {
    writeFileSync(file, bytes);
    return loadAgentConfig(file, {});
  };

  test('parses identically in UTF-8 and UTF-16, with a byte order mark, and with CRLF line endings', () => {
    const expected = load(example);
    const saved: Readonly<Record<string, Uint8Array | string>> = {
      'UTF-8 with a mark': `\uFEFF${example}`,
      CRLF: example.replaceAll('\n', '\r\n'),
      'UTF-16 with a mark': utf16(`\uFEFF${example}`, true),
      'UTF-16 the other way round': utf16(`\uFEFF${example}`, false),
      'UTF-16 without a mark': utf16(example, true),
    };
    for (const [how, bytes] of Object.entries(saved)) assert.deepEqual(load(bytes), expected, how);
  });

  test('uses the defaults for a section whose keys are all commented out', () => {
    const plain = load(example.replace(/^log:\n(?: .*\n|\n)*/m, ''));
    assert.deepEqual(
      load(example.replace(/^log:\n(?: .*\n|\n)*/m, 'log:\n  # level: debug\n')),
      plain,
    );
  });

  test('in a legacy code page is refused with the line number', () => {
    const bytes = Buffer.concat([Buffer.from('id: host-a\n# caf'), Buffer.from([0xe9, 0x0a])]);
    assert.throws(() => load(bytes), { code: 'ERR_DWCP_CONFIG', message: /line 2 .* not UTF-8/ });
  });
});
