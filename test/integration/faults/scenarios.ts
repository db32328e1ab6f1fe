/**
 * Every step at which an agent or a connection is made to fail, and where the guest must run
 * afterwards.
 */
import type { FailAction } from './fail-point.ts';

export interface Scenario {
  readonly victim: 'source' | 'destination';
  /** The side on which `step` happens. It may differ from the victim. */
  readonly seenBy: 'source' | 'destination';
  readonly step: string;
  readonly action: FailAction;
  readonly skip: number;
  readonly delayMs: number;
  /**
   * Where the guest runs once both agents are back. `either` means that commit and abort race in
   * the log.
   */
  readonly ends: 'source' | 'destination' | 'either';
  /**
   * The destination owns the guest but is down, so the source keeps its copy frozen and reports
   * that it is waiting.
   */
  readonly isUnknown: boolean;
  /** The guest keeps running, while the source waits for the destination to return. */
  readonly isWaiting: boolean;
  /** The source's copy was frozen, so it resumes only after the abort is in the log. */
  readonly isFrozen: boolean;
  /** The destination stays down, and an operator claims the guest for the source. */
  readonly isClaimed: boolean;
}

type Variation = Partial<Omit<Scenario, 'victim' | 'step' | 'ends'>>;

function at(
  victim: Scenario['victim'],
  ends: Scenario['ends'],
  step: string,
  variation: Variation = {},
): Scenario {
  const plain = {
    action: 'kill',
    seenBy: victim,
    skip: 0,
    delayMs: 0,
    isUnknown: false,
    isWaiting: false,
    isFrozen: false,
    isClaimed: false,
  } as const;
  return { ...plain, victim, step, ends, ...variation };
}

/** After the start of the first round, and well before its end at the test's pace. */
const MID_ROUND = { delayMs: 60 } as const;

/** A memory guest and a QEMU on the direct path take the same steps, with the same outcomes. */
export const scenarios: readonly Scenario[] = [
  // The source dies before sending `fenced`, so it still owns the guest. If it had recorded the
  // migration but not yet the freeze, the restarted agent continues the rounds.
  at('source', 'source', 'before send prepareRequest'),
  at('source', 'source', 'after send prepareRequest'),
  at('source', 'either', 'before openOutgoing'),
  at('source', 'destination', 'after put outgoing', MID_ROUND),
  at('source', 'destination', 'after round'),
  at('source', 'destination', 'before stopAndCopy'),
  at('source', 'destination', 'after stopAndCopy'),
  at('source', 'destination', 'before send copied'),
  at('source', 'destination', 'after send copied'),
  at('source', 'destination', 'before freeze'),
  at('source', 'destination', 'after freeze'),
  at('source', 'destination', 'before put fence'),
  at('source', 'source', 'after put fence'),
  at('source', 'source', 'before send fenced'),
  // The source dies after sending `fenced`. The destination's commit races with the abort that the
  // restarted source proposes. The commit may be late if the source was also the leader.
  at('source', 'either', 'after send fenced'),
  at('source', 'destination', 'before outgoing.digests'),
  at('source', 'destination', 'after outgoing.digests'),
  at('source', 'destination', 'before destroySource'),
  at('source', 'destination', 'after destroySource'),
  at('source', 'destination', 'before remove guest'),
  at('source', 'destination', 'after remove guest'),
  at('source', 'destination', 'before remove fence'),
  at('source', 'destination', 'after remove fence'),
  // The destination dies before the source gave the guest up.
  at('destination', 'source', 'before prepareIncoming'),
  at('destination', 'source', 'after prepareIncoming'),
  at('destination', 'source', 'before send prepareReply'),
  at('destination', 'destination', 'after put outgoing', {
    seenBy: 'source',
    isWaiting: true,
    ...MID_ROUND,
  }),
  // The destination dies before committing, possibly after `fenced` was sent. The other two hosts
  // commit the abort without it.
  at('destination', 'source', 'before load', { isFrozen: true }),
  at('destination', 'source', 'before send loaded', { isFrozen: true }),
  at('destination', 'source', 'before put arrival', { isFrozen: true }),
  at('destination', 'source', 'after put arrival', { isFrozen: true }),
  // The destination dies after its commit is in the log. It owns the guest, and resumes it after
  // restarting.
  at('destination', 'destination', 'before resume', { isUnknown: true }),
  at('destination', 'destination', 'after resume', { isUnknown: true }),
  at('destination', 'destination', 'before put guest', { isUnknown: true }),
  at('destination', 'destination', 'before send resumed', { isUnknown: true }),
  // The operator believes that the destination will never return and claims the VM. When the
  // destination does return, its copy is obsolete.
  at('destination', 'source', 'before resume', { isUnknown: true, isClaimed: true }),
  at('destination', 'destination', 'after send resumed'),
  at('destination', 'destination', 'before incoming.digests'),
  at('destination', 'destination', 'before send verifyResult'),
  at('destination', 'destination', 'before remove arrival'),
  at('destination', 'destination', 'after remove arrival'),
  // Connection faults. A cut stream's chunks continue over the other streams. A migration also
  // continues on a restored link, which must be back within the allowed downtime if the guest is
  // paused.
  at('source', 'destination', 'before round', { action: 'cutStream', ...MID_ROUND }),
  at('destination', 'destination', 'after send prepareReply', {
    action: 'cutStream',
    ...MID_ROUND,
  }),
  at('source', 'destination', 'before round', { action: 'cutLink', ...MID_ROUND }),
  // This cut may come before a slow source has begun, and the source then gives up.
  at('destination', 'either', 'after send prepareReply', { action: 'cutLink', ...MID_ROUND }),
  at('source', 'either', 'before freeze', { action: 'cutLink' }),
  at('source', 'source', 'before send fenced', { action: 'cutLink' }),
  at('destination', 'either', 'before put arrival', { action: 'cutLink' }),
  at('destination', 'either', 'after put arrival', { action: 'cutLink' }),
  at('destination', 'destination', 'before resume', { action: 'cutLink' }),
  at('destination', 'destination', 'before send resumed', { action: 'cutLink' }),
];
