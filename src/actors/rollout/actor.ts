/** The shell of the roll-out core. */
import type { RolloutOrder } from '../../ports/rollout.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import type { RolloutCore, RolloutEffect, RolloutInput } from '../../protocols/rollout/core.ts';
import { type Completion, failed, type Outcome } from '../../util/errors.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import type { ProtocolParts } from '../protocols.ts';
import type { PeerNews } from '../router.ts';
import type { Moved } from './choices.ts';
import { decodeRollout, encodeRollout } from './forms.ts';

/** On `full` an order is refused by its sender, and a move is left out of the evidence. */
export type RolloutMessage =
  | PeerNews
  | Moved
  | {
      readonly type: 'order';
      readonly order: RolloutOrder;
      readonly operator: string;
      readonly done: Completion<void>;
    }
  | { readonly type: 'read'; readonly records: Outcome<readonly StoredRecord[]> }
  | { readonly type: 'timer' };

const RECORDS = 'rollout/';

export function rolloutActor(
  core: RolloutCore,
  parts: ProtocolParts,
): SpawnOptions<RolloutCore, RolloutMessage> {
  const complain: Completion<void> = (outcome) => {
    if (!outcome.ok) parts.log({ code: outcome.error.code }, 'a roll-out was not stored');
  };
  return {
    name: 'rollout',
    mailboxLimit: 4096,
    initialState: (context) => {
      const read = context.completion<readonly StoredRecord[]>((records) => ({
        type: 'read',
        records,
      }));
      context.effect(() => parts.storage.list(RECORDS, read));
      return core;
    },
    behavior: (state, message, context) => {
      const done = message.type === 'order' ? message.done : complain;
      for (const input of inputsOf(message, parts)) {
        const effects = state.step({ ...input, nowUs: context.nowUs() });
        for (const effect of effects) perform(effect, parts, done, context);
      }
      return state;
    },
  };
}

/** A roll-out takes every host at its word, and so stands still for as long as the group runs PBFT. */
export function trustsPeers({ ownership }: ProtocolParts): boolean {
  return ownership.group().consensus?.engine !== 'pbft';
}

function inputsOf(message: RolloutMessage, parts: ProtocolParts): readonly RolloutInput[] {
  const { group, ownership } = parts;
  switch (message.type) {
    case 'order':
      return [{ ...message, hosts: group.hosts(), leader: ownership.group().leader }];
    case 'timer':
      return [{ type: 'timer', leader: trustsPeers(parts) ? ownership.group().leader : null }];
    case 'read':
      // Peers tell again what this disk has lost.
      return message.records.ok ? message.records.value.flatMap(({ value }) => heard(value)) : [];
    case 'envelope':
      if (!trustsPeers(parts)) return [];
      return group.hosts().includes(message.peer) ? heard(message.envelope.body) : [];
    default:
      return [message];
  }
}

function heard(bytes: Uint8Array | null | undefined): readonly RolloutInput[] {
  const rollout = bytes && decodeRollout(bytes);
  return rollout ? [{ type: 'heard', rollout }] : [];
}

function perform(
  effect: RolloutEffect,
  { storage, send, log }: ProtocolParts,
  done: Completion<void>,
  context: ActorContext<RolloutMessage>,
): void {
  if (effect.type === 'setTimer') return context.setTimer('gossip', effect.atUs, { type: 'timer' });
  context.effect(() => {
    if (effect.type === 'refuse') return done(failed(effect.error));
    const { flag, decisions } = effect.rollout;
    if (effect.type === 'audit')
      return log({ audit: 'rollout', flag, ...decisions.at(-1) }, 'a roll-out changed');
    if (effect.type === 'send') return send(effect.peer, encodeRollout(effect.rollout));
    storage.put(`${RECORDS}${flag}`, encodeRollout(effect.rollout), done);
  });
}
