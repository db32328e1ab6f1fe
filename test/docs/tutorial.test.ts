/** The libvirt part of docs/tutorial.md needs stock hosts, so the lab's gate test runs its commands. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { TUTORIAL_COMMANDS } from '../lab/libvirt/gate/tutorial-commands.ts';

/** The lab runs these as it starts. */
const SET_UP = ['init host-b host-c', 'join TOKEN', 'join TOKEN'];

test('the libvirt part of the tutorial shows the same commands that CI runs on stock hosts', () => {
  const text = readFileSync(new URL('../../../docs/tutorial.md', import.meta.url), 'utf8');
  const shown = [...text.matchAll(/^host-\w# dwcp (.+)$/gm)].map(([, command]) => command);
  assert.deepEqual(shown, [...SET_UP, ...Object.values(TUTORIAL_COMMANDS)]);
});
