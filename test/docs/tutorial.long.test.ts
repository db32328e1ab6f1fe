/** Runs the plain QEMU part of docs/tutorial.md, its `sh` blocks, as written in three network namespaces. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { until } from '../util/until.ts';

const checkout = fileURLToPath(new URL('../../../', import.meta.url));
const HOSTS_SCRIPT = join(checkout, 'examples/tutorial/hosts.sh');
const HOSTS = ['host-a', 'host-b', 'host-c'];
const STEP_TIMEOUT_MS = 300_000;
const env = { ...process.env, DWCP_NO_SETUP: '1', DWCP_TUTORIAL_ID: String(process.pid) };

/** What a block that contains the command must print. The output that the tutorial shows must match too. */
const EXPECTED: Readonly<Record<string, readonly RegExp[]>> = {
  'dwcp init': [/on host-b run: dwcp join dwcp1-/],
  'dwcp join': [/host-b +yes/],
  'dwcp status': [
    /^The cluster is healthy/,
    /voters host-a, host-b, host-c/,
    /leader host-/,
    /\b[0-9a-f]{32}\b/,
    /host-b +connected/,
    /host-c +connected/,
  ],
  'tail -n': [/^tick [0-9a-f]{8} \d+/m],
  'ping -c': [/bytes from 10\.0\.0\.50/],
  'dwcp migrate': [/host-a -> host-b/, /\b0 differ/],
  'dwcp vm list': [/^vm1 +qemu +running .* host-b /m],
};

interface Step {
  readonly script: string;
  /** The output that the tutorial shows below the block, if it shows any. */
  readonly shown: string | undefined;
}

function readSteps(): readonly Step[] {
  const text = readFileSync(join(checkout, 'docs/tutorial.md'), 'utf8');
  const blocks = text.matchAll(/^```sh\n([^`]+)```\n(?:\n```text\n([^`]+)```)?/gm);
  const steps = [...blocks].map(([, script = '', shown]) => ({ script, shown }));
  assert.equal(steps.length, text.split('```sh').length - 1);
  return steps;
}

/** Reads the block's first line. Null stands for the checkout, outside the namespaces. */
function placesOf(script: string): readonly (string | null)[] {
  if (script.startsWith('# in the checkout\n')) return [null];
  if (script.startsWith('# on every host\n')) return HOSTS;
  const host = HOSTS.find((each) => script.startsWith(`# on ${each}`));
  assert.ok(host !== undefined, `this block does not say where it runs:\n${script}`);
  return [host];
}

function run(host: string | null, script: string): { isOk: boolean; output: string } {
  const [program, ...args] = host === null ? ['bash'] : [HOSTS_SCRIPT, 'shell', host];
  const { status, stdout, stderr } = spawnSync(program, [...args, '-ec', script], {
    cwd: checkout,
    env,
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'pipe'],
    timeout: STEP_TIMEOUT_MS,
  });
  return { isOk: status === 0, output: stderr + stdout };
}

/** A block gets one attempt, unless it tells the reader to repeat it. Resolves with its output. */
async function follow(
  host: string | null,
  script: string,
  expected: readonly RegExp[],
): Promise<string> {
  let output = '';
  const succeeds = (): boolean => {
    const result = run(host, script);
    output = result.output;
    return result.isOk && expected.every((pattern) => pattern.test(output));
  };
  const seen = (): string => {
    const log = host === null ? '' : run(host, `tail -n 20 /var/lib/dwcp/${host}.log`).output;
    return `${script}\nprinted:\n${output}\nexpected: ${expected.join(' ')}\n${log}`;
  };
  if (script.includes('; repeat until')) {
    await until(succeeds, script, { withinMs: STEP_TIMEOUT_MS, everyMs: 1_000, seen });
  } else if (!succeeds()) assert.fail(seen());
  return output;
}

const skip = process.getuid?.() !== 0 && 'network namespaces need root';

test('the tutorial leads from three empty hosts to a migrated VM', { skip }, async (context) => {
  const steps = readSteps();
  for (const command of Object.keys(EXPECTED)) {
    assert.ok(
      steps.some(({ script }) => script.includes(command)),
      `the tutorial never runs ${command}`,
    );
  }
  context.after(() => spawnSync(HOSTS_SCRIPT, ['down'], { env }));
  let printed = '';
  for (const { script, shown } of steps) {
    const expected = Object.entries(EXPECTED).flatMap(([command, patterns]) =>
      script.includes(command) ? patterns : [],
    );
    for (const host of placesOf(script)) {
      const token = new RegExp(`on ${host} run: dwcp join (\\S+)`).exec(printed)?.[1] ?? '';
      const output = await follow(host, script.replace('TOKEN', token), expected);
      printed += output;
      if (shown !== undefined) context.diagnostic(output);
    }
    if (shown !== undefined) for (const pattern of expected) assert.match(shown, pattern);
  }
  const name = `dwcp-tutorial-${process.pid}`;
  const leftovers = [`/var/tmp/${name}`, ...HOSTS.map((host) => `/run/netns/${name}-${host}`)];
  assert.deepEqual(leftovers.filter(existsSync), []);
});
