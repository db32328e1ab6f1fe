import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FENCING } from '../../src/actors/options/vm-settings.ts';
import { runFencingCommand } from '../../src/system/fencing-command.ts';
import { promised } from '../../src/util/promised.ts';

function run(...command: readonly string[]): Promise<void> {
  return promised((done) => runFencingCommand(command, 'b', done));
}

test('a fencing command must name the host', () => {
  for (const said of ['off @HOST@', ['true'], ['', '@HOST@']])
    assert.equal(FENCING.command.read(said), null);
});

test('only exit status 0 is success', async () => {
  await run('test', '@HOST@', '=', 'b');
  await assert.rejects(run('sh', '-c', 'echo no route >&2; exit 3'), /sh ended with 3: no route/);
  await assert.rejects(run('/no/such/program'), /ENOENT/);
  await assert.rejects(run('/dev/null/program'), /ENOTDIR/);
});

test('a command that is killed has failed', async () => {
  const killed = promised<void>((done) => runFencingCommand(['sleep', '600'], 'b', done)());
  await assert.rejects(killed, /sleep timed out/);
});
