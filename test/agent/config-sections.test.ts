import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfigYaml } from '../../src/agent/config-text.ts';

test('repeated configuration sections that dwcp init writes are merged, but any other duplicate key is refused', () => {
  const written = 'log: { format: text }\nlibvirt: { allow: { paths: [/a], servers: [s] } }\n';
  const appended = 'log: { level: debug }\nlibvirt: { allow: { paths: [/b] } }\n';
  assert.deepEqual(parseConfigYaml(written + appended), {
    log: { format: 'text', level: 'debug' },
    libvirt: { allow: { paths: ['/b'], servers: ['s'] } },
  });
  assert.throws(() => parseConfigYaml('id: a\nid: b'), /unique/);
});
