import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { shell } from '../../src/util/shell.ts';

function wordsSeenByProgram(command: string): string[] {
  return execFileSync('sh', ['-c', `printf '%s\\n' ${command}`], { encoding: 'utf8' })
    .split('\n')
    .slice(0, -1);
}

test('a shell passes each value of a suggested command on as one word', () => {
  const names = ['my vm', "it's; x", '$(id) `id`', '~', '*', '#1', 'a\\', 'données', 'a --b'];
  assert.deepEqual(wordsSeenByProgram(shell`stop ${names} --force`), ['stop', ...names, '--force']);
});

test('plain names and paths are not quoted', () => {
  assert.equal(shell`chown ${107} ${'/srv/web-1.qcow2'}`, 'chown 107 /srv/web-1.qcow2');
});

test('a name that looks like an option moves behind "--", with the operands after it', () => {
  for (const vm of ['-x', '--force', "-it's -y"]) {
    const migrate = wordsSeenByProgram(shell`migrate ${vm} --to ${'b'}`);
    assert.deepEqual(migrate, ['migrate', '--to', 'b', '--', vm]);
    const eject = wordsSeenByProgram(shell`change-media ${vm} ${'sda'} --eject`);
    assert.deepEqual(eject, ['change-media', '--eject', '--', vm, 'sda']);
  }
});
