/** Writes and reads backup files at once, as whole texts. */
import assert from 'node:assert/strict';
import * as file from '../../src/actors/recovery/backup-file.ts';
import { sha256Hex } from '../../src/system/sha256.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { runStepsWithoutClock, type Steps } from '../../src/util/steps.ts';

const TOOLS: file.BackupCodecDependencies = {
  digest: (data) => sha256Hex(data),
  clock: { nowUs: () => 0, wallMs: () => 0, setTimer: () => assert.fail('no time passes') },
};

export function encodeBackup(content: file.BackupContent): string {
  return atOnce(file.encodeBackup(content, TOOLS)).join('');
}

export function decodeBackup(text: string): file.BackupContent {
  return atOnce(file.decodeBackup([text], TOOLS));
}

function atOnce<T>(steps: Steps<T>): T {
  const outcomes: Outcome<T>[] = [];
  runStepsWithoutClock(steps, (outcome) => outcomes.push(outcome));
  const [outcome] = outcomes;
  assert.ok(outcome);
  if (!outcome.ok) throw outcome.error;
  return outcome.value;
}
