import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { pino } from 'pino';
import { parse as parseYaml } from 'yaml';
import { overridesIn } from '../../src/actors/settings/settings.ts';
import { parseAgentConfig } from '../../src/agent/config.ts';
import { leafPaths, variableName } from '../../src/agent/config-document.ts';
import { agentConfigSchema } from '../../src/agent/config-schema.ts';
import { nodeOptions } from '../../src/agent/node-options.ts';
import { SETTINGS } from '../../src/protocols/settings/table.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { MODE_RULES } from './samples.ts';

const MINIMAL = `
id: host-a
listen: 127.0.0.1:7000
dataDir: ./data
identity: { certFile: a.pem, keyFile: a.key, caFile: ca.pem }
`;

function refusal(text: string, environment: NodeJS.ProcessEnv = {}): DwcpError {
  try {
    parseAgentConfig(text, environment, 'agent.yaml');
  } catch (error) {
    assert.ok(error instanceof DwcpError, String(error));
    assert.equal(error.code, 'ERR_DWCP_CONFIG');
    return error;
  }
  throw new assert.AssertionError({ message: `was accepted: ${text}` });
}

test('a minimal file gets documented defaults', () => {
  const config = parseAgentConfig(MINIMAL, {}, 'agent.yaml');
  assert.deepEqual(config.listen, { host: '127.0.0.1', port: 7000 });
  assert.deepEqual(config.admin, { listen: { host: '127.0.0.1', port: 7002 }, operators: [] });
  assert.equal(config.bulkPort, 0);
  assert.deepEqual(config.link, {
    mode: 'auto',
    modeRules: MODE_RULES,
    streams: 'auto',
    threads: 'auto',
    chunkBytes: 'auto',
    windowBytes: 2 ** 25,
    encryption: 'on',
    cipher: 'aes-128-gcm',
    congestionControl: 'auto',
    maxBandwidth: 0,
    transport: 'auto',
    requireTransport: false,
  });
  assert.deepEqual(config.migrations, {
    directUnderKvm: true,
    diskReferences: true,
    sharePages: true,
    maxCpuPercent: 0,
  });
  assert.equal(config.log.level, 'info');
});

test('the example configuration in docs lists every key, and its default values match the real defaults', () => {
  const text = readFileSync(new URL('../../../docs/agent.example.yaml', import.meta.url), 'utf8');
  const example = parseYaml(text) as Record<string, unknown>;
  const named = leafPaths(agentConfigSchema).filter((keys) => {
    const value = keys.reduce<unknown>((at, key) => (at as Record<string, unknown>)[key], example);
    return value === undefined;
  });
  assert.deepEqual(named, []);
  const own = ['id', 'listen', 'bulkPort', 'peers', 'dataDir', 'identity', 'admin'];
  const config = parseAgentConfig(text, {}, 'example');
  assert.equal(config.peers.length, 2);
  const { rest: fromExample } = split(config, own);
  const { rest: fromNothing } = split(parseAgentConfig(MINIMAL, {}, 'minimal'), own);
  assert.deepEqual(fromExample, fromNothing);
});

function split(config: object, keys: readonly string[]): { rest: object } {
  return {
    rest: Object.fromEntries(Object.entries(config).filter(([key]) => !keys.includes(key))),
  };
}

test('an unknown key is refused with its path and the keys allowed there', () => {
  const top = refusal(`${MINIMAL}\nlisen: 1\n`);
  assert.match(top.message, /unknown key lisen/);
  assert.match(top.hint ?? '', /dataDir/);
  const nested = refusal(`${MINIMAL}\nlink: { strems: 4 }\n`);
  assert.match(nested.message, /unknown key link\.strems/);
  assert.match(
    nested.hint ?? '',
    /Allowed at link: mode, modeRules, streams, threads, chunkBytes, windowBytes, encryption, cipher, congestionControl, transport, requireTransport, maxBandwidth/,
  );
  const inList = refusal(`${MINIMAL}\npeers: [{ id: b, address: "h:1", port: 2 }]\n`);
  assert.match(inList.message, /unknown key peers\.0\.port/);
  assert.match(inList.hint ?? '', /Allowed at peers\.0: id, address/);
});

test('wrong types, ranges and missing keys are refused with path and allowed values', () => {
  const cases = [
    ...['many', '0', '513', '1.5'].map(
      (streams) =>
        [
          `${MINIMAL}\nlink: { streams: ${streams} }`,
          /link\.streams cannot be /,
          /link\.streams must be a whole number from 1 to 512, or auto\./,
        ] as const,
    ),
    ...['15KiB', '100000', '17MiB', 'big', '-4096', '[]'].map(
      (chunk) =>
        [
          `${MINIMAL}\nlink: { chunkBytes: ${chunk} }`,
          /link\.chunkBytes cannot be /,
          /link\.chunkBytes must be whole pages of 4KiB from 16KiB to 16MiB/,
        ] as const,
    ),
    [`${MINIMAL}\nlink: { windowBytes: 1KiB }`, /link\.windowBytes/, /from 1MiB to 4GiB/],
    [
      `${MINIMAL}\nlink: { windowBytes: 1MiB, chunkBytes: 2MiB }`,
      /link\.windowBytes/,
      /at least link\.chunkBytes/,
    ],
    [
      `${MINIMAL}\nlink: { congestionControl: vegas }`,
      /link\.congestionControl cannot be "vegas"/,
      /auto, cubic, reno, bbr/,
    ],
    [`${MINIMAL}\nbulkPort: 65536`, /bulkPort cannot be 65536/, /0 to 65535/],
    [`${MINIMAL}\nbulkPort: any`, /bulkPort cannot be "any"/, /whole number/],
    [`${MINIMAL}\nmigrations: { concurrent: 0 }`, /migrations\.concurrent/, /1 to 64/],
    [`${MINIMAL}\nmigrations: { concurrent: 65 }`, /migrations\.concurrent/, /1 to 64/],
    [`${MINIMAL}\nmigrations: { maxCpuPercent: -1 }`, /migrations\.maxCpuPercent/, /0 to 6400/],
    [`${MINIMAL}\nmigrations: { maxBandwidth: x }`, /migrations\.maxBandwidth/, /100MiB\/s/],
    [
      `${MINIMAL}\nmigrations: { concurent: 1 }`,
      /unknown key migrations\.concurent/,
      /concurrent, resumeGraceMs, throttlePercentMax, allowPostcopy, directUnderKvm, diskReferences, sharePages, maxCpuPercent, maxBandwidth/,
    ],
    [`${MINIMAL}\nlink: { maxBandwidth: fast }`, /link\.maxBandwidth/, /100MiB\/s/],
    [`${MINIMAL}\nlog: { level: loud }`, /log\.level/, /trace, debug, info/],
    [MINIMAL.replace('127.0.0.1:7000', 'nowhere'), /listen/, /HOST:PORT/],
    [MINIMAL.replace('127.0.0.1:7000', 'h:70000'), /listen/, /65535/],
    [MINIMAL.replace('dataDir: ./data', ''), /dataDir is missing/, /dataDir must be the path of a/],
    ['- a', /must be a map/, /agent\.example\.yaml/],
    ['labels: &x { a: *x }', /the alias \*x is inside the value/, /Fix the syntax/],
    ['id: a\nlisten:\u00a0x\ndataDir: d', /line 2 has a no-break space/, /Fix the syntax/],
    ['# old line ends\rid: [', /not YAML: .* line 2/, /Fix the syntax/],
    ['{', /not YAML/, /Fix the syntax/],
  ] as const;
  for (const [text, message, hint] of cases) {
    const error = refusal(text);
    assert.match(error.message, message);
    assert.match(error.hint ?? '', hint);
  }
});

test("a peer's network is not trusted unless configured, and invalid encryption or cipher values are refused", () => {
  const of = (link: string, peer: string) =>
    parseAgentConfig(
      `${MINIMAL}peers: [{ id: b, address: "h:1"${peer} }]\nlink: { ${link} }\n`,
      {},
      'agent.yaml',
    );
  assert.equal(of('', '').peers[0]?.trustedNetwork, undefined);
  assert.equal(of('', ', trustedNetwork: true').peers[0]?.trustedNetwork, true);
  assert.equal(of('encryption: "off"', ', trustedNetwork: false').link.encryption, 'off');
  const wrong = refusal(`${MINIMAL}\nlink: { encryption: maybe }\n`);
  assert.match(wrong.hint ?? '', /link.encryption must be one of: on, off/);
  assert.match(
    refusal(`${MINIMAL}\nlink: { cipher: rot13 }`).hint ?? '',
    /aes-128-gcm, aes-256-gcm/,
  );
});

test("a peer with this host's own id is refused", () => {
  assert.match(
    refusal(`${MINIMAL}\npeers: [{ id: host-a, address: "h:1" }]`).message,
    /peers\.0\.id: "host-a" is named twice/,
  );
});

test('an environment variable overrides a configuration key, and is validated like the key', () => {
  assert.equal(variableName(['identity', 'certFile']), 'DWCP_IDENTITY_CERT_FILE');
  const environment = { DWCP_LINK_STREAMS: '16', DWCP_IDENTITY_CERT_FILE: 'x.pem' };
  const config = parseAgentConfig(MINIMAL, environment, 'agent.yaml');
  assert.equal(config.link.streams, 16);
  assert.equal(config.identity.certFile, 'x.pem');
  const more = { DWCP_LINK_STREAMS: 'auto', DWCP_MIGRATIONS_MAX_CPU_PERCENT: '50' };
  const steered = parseAgentConfig(MINIMAL, more, 'agent.yaml');
  assert.deepEqual([steered.link.streams, steered.migrations.maxCpuPercent], ['auto', 50]);
  assert.match(refusal(MINIMAL, { DWCP_LINK_STREAMS: '9999' }).message, /link\.streams/);
});

test('a bandwidth with a unit, such as 100MiB/s, is parsed to bytes per second', () => {
  const config = parseAgentConfig(`${MINIMAL}\nlink: { maxBandwidth: 100MiB/s }`, {}, 'x');
  assert.equal(config.link.maxBandwidth, 100 * 2 ** 20);
});

test('each voter must be this host or one of its peers, and be listed only once', () => {
  const withVoters = (voters: string): string =>
    `${MINIMAL}peers: [{ id: b, address: "10.0.0.2:7000" }]\ngroup: { voters: [${voters}] }\n`;
  const config = parseAgentConfig(withVoters('host-a, b'), {}, 'agent.yaml');
  assert.deepEqual(config.group.voters, ['host-a', 'b']);
  assert.deepEqual(parseAgentConfig(MINIMAL, {}, 'agent.yaml').group.voters, []);
  assert.match(
    refusal(withVoters('host-a, c')).message,
    /group\.voters: "c" is unknown or listed twice/,
  );
  assert.match(
    refusal(withVoters('host-a, b, b')).message,
    /group\.voters: "b" is unknown or listed twice/,
  );
  assert.deepEqual(
    parseAgentConfig(withVoters('b'), {}, 'agent.yaml').group.voters,
    ['b'],
    'joins',
  );
});

test("a file overrides exactly the settings that it names, and never the lease's timing", () => {
  const overridesOf = (text: string) =>
    overridesIn(nodeOptions(parseAgentConfig(MINIMAL + text, {}, 'agent.yaml'), pino()));
  assert.deepEqual(overridesOf(''), {});
  for (const [key, { hostOption, default: value }] of Object.entries(SETTINGS)) {
    const text = `${key.replace('.', ': { ')}: ${value} }`;
    if (hostOption !== null) assert.deepEqual(overridesOf(text), { [key]: value });
    else assert.match(refusal(MINIMAL + text).hint ?? '', /All hosts must agree.*dwcp config set/);
  }
});
