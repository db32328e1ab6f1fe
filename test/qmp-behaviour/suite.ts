/**
 * The behaviour of QEMU that the driver relies on, with the same assertions for the simulator's model and for a real QEMU.
 * Where the two disagree, the model is wrong.
 */
import { describe } from 'node:test';
import { destinationBehaviour } from './destination.ts';
import { diskBehaviour } from './disks.ts';
import type { OpenFixture } from './fixture.ts';
import { portBehaviour } from './port.ts';
import { postcopyBehaviour } from './postcopy.ts';
import { runStateBehaviour } from './run-state.ts';
import { sourceBehaviour } from './source.ts';
import { switchoverBehaviour } from './switchover.ts';

export function qmpBehaviour(open: OpenFixture): void {
  describe('the QMP connection', () => portBehaviour(open));
  describe('run states and settings', () => runStateBehaviour(open));
  describe('the source', () => sourceBehaviour(open));
  describe('the switchover', () => switchoverBehaviour(open));
  describe('the destination', () => destinationBehaviour(open));
  describe('post-copy', () => postcopyBehaviour(open));
  describe('disks', () => diskBehaviour(open));
}
