/** What an operator's claim may take, and what becomes of the copies that hosts still have. */
import { needsResumeOrDiscardChoice } from '../../../src/protocols/migration/source/claimed-copy.ts';
import type { FrozenCopyStatus } from '../../../src/protocols/ownership/claim.ts';
import {
  localProcessVerdict,
  otherClusterProcessVerdict,
} from '../../../src/protocols/ownership/custody.ts';
import {
  Claim,
  type ClaimEffect,
  type ClaimKnowledge,
  type ClaimRequest,
} from '../../../src/protocols/vms/claim.ts';
import { isStopping } from '../../../src/protocols/vms/restart/wanted.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { type CoreFixture, type CoreRules, has, OWNER, SELF, THIRD } from './fixture.ts';

const IMMEDIATE_REVIEW = { type: 'review', nowUs: 0 } as const;
const LATE_REVIEW = { type: 'review', nowUs: 1 } as const;

function claimOn(
  fixture: CoreFixture,
  request: Partial<ClaimRequest> = {},
  known: Partial<ClaimKnowledge> = {},
): Claim {
  const { vm, log } = fixture;
  return new Claim(
    {
      vm,
      operator: 'ada',
      from: OWNER,
      frozenCopyChoice: null,
      unlessStopped: true,
      linkDownDeadlineUs: 1,
      ...request,
    },
    {
      self: SELF,
      isHostReachable: () => false,
      entry: () => log.get(vm),
      history: () => log.histories.get(vm),
      isStopping: () => isStopping(vm, fixture.known),
      guest: () => undefined,
      unresponsivePid: () => undefined,
      source: () => null,
      ...known,
    },
  );
}

/** The VM migrates from `SELF` to `OWNER`, and leaves its frozen copy behind. */
function leaveCopy(
  fixture: CoreFixture,
  copy: FrozenCopyStatus,
): Pick<ClaimKnowledge, 'guest' | 'source'> {
  fixture.restartOn(SELF);
  const commit = fixture.switchOver(fixture.prepare(OWNER));
  fixture.accepts(commit);
  const { migrationId } = commit;
  return { guest: () => ({ migrationId }), source: () => ({ migrationId, copy }) };
}

/** Lets the log accept the claim. Returns every effect. */
function complete(fixture: CoreFixture, claim: Claim): readonly ClaimEffect[] {
  const effects = claim.step(IMMEDIATE_REVIEW);
  const proposal = effects.find((effect) => effect.type === 'propose');
  if (proposal === undefined) return effects;
  fixture.attestedClaim();
  const outcome = succeeded(fixture.log.apply(proposal.command));
  return [...effects, ...claim.step({ type: 'answered', outcome })];
}

function copyOutcomeOf(effects: readonly ClaimEffect[]): string | undefined {
  const result = effects.find((effect) => effect.type === 'finish')?.result;
  return result?.type === 'claimed' ? result.copy : result?.type;
}

export const CLAIM_RULES: CoreRules = {
  'a-claim-needs-a-silent-owner': (fresh) => {
    const fixture = fresh();
    const waits = (claim: Claim): boolean => has(claim.step(IMMEDIATE_REVIEW), 'awaitOwner');
    let isLinked = true;
    const [late, answered, overtaken] = [OWNER, OWNER, null].map((from) =>
      claimOn(fixture, { from }, { isHostReachable: () => isLinked }),
    ) as [Claim, Claim, Claim];
    fixture.expect(
      [late, answered, overtaken].every(waits),
      'it does not wait for the link to fail',
    );
    fixture.expect(
      copyOutcomeOf(late.step(LATE_REVIEW)) === 'refused',
      'the end of the wait counts as silence',
    );
    isLinked = false;
    fixture.expect(
      copyOutcomeOf(answered.step({ type: 'ownerReplied' })) === 'refused',
      "the owner's answer is ignored",
    );
    fixture.restartOn(THIRD);
    fixture.expect(
      !has(overtaken.step(IMMEDIATE_REVIEW), 'propose'),
      'it takes a VM that has moved meanwhile',
    );
    fixture.expect(
      !has(claimOn(fixture).step(IMMEDIATE_REVIEW), 'propose'),
      'it takes a VM from another host than the named one',
    );
  },
  'a-second-claim-names-its-host': (fresh) => {
    const fixture = fresh();
    fixture.accepts(fixture.attestedClaim());
    fixture.restartOn(THIRD);
    const proposes = (claim: Claim): boolean => has(claim.step(IMMEDIATE_REVIEW), 'propose');
    fixture.expect(
      !proposes(claimOn(fixture, { from: null })),
      'the operator may mean the earlier owner',
    );
    fixture.expect(
      proposes(claimOn(fixture, { from: THIRD })),
      'a claim that names the owner is refused',
    );
    const linked = claimOn(fixture, { from: null }, { isHostReachable: (host) => host === OWNER });
    fixture.expect(!proposes(linked), "a link counts as the earlier owner's answer");
    linked.step({ type: 'formerOwnerReplied' });
    fixture.expect(proposes(linked), "the earlier owner's answer is ignored");
    fixture.bootOwner();
    fixture.expect(
      proposes(claimOn(fixture, { from: null })),
      "the earlier owner's return is ignored",
    );
  },
  'a-claim-of-a-host-leaves-stopped-vms': (fresh) => {
    const fixture = fresh();
    fixture.accepts({ type: 'ended', ...fixture.run, ending: 'stopped', bootId: null });
    for (const unlessStopped of [true, false])
      fixture.expect(
        has(claimOn(fixture, { unlessStopped }).step(IMMEDIATE_REVIEW), 'propose') !==
          unlessStopped,
        'only a claim of that one VM may take a stopped VM',
      );
  },
  'a-claim-revives-no-old-copy': (fresh) => {
    const fixture = fresh();
    for (const known of [{ unresponsivePid: () => 1 }, { guest: () => ({ migrationId: null }) }])
      fixture.expect(
        !has(claimOn(fixture, {}, known).step(IMMEDIATE_REVIEW), 'propose'),
        'it claims beside an old process',
      );
    const lost = claimOn(fixture);
    lost.step(IMMEDIATE_REVIEW);
    const outcome = succeeded({ ok: false, code: 'otherEpoch', vm: null } as const);
    fixture.expect(
      copyOutcomeOf(lost.step({ type: 'answered', outcome })) === 'notTaken',
      'a refusal counts as success',
    );
    const earlier = { migrationId: 'earlier', copy: 'last' } as const;
    const known = { ...leaveCopy(fixture, 'last'), source: () => earlier };
    const alive = claimOn(fixture, {}, { ...known, isHostReachable: () => true });
    fixture.expect(
      !has(alive.step(IMMEDIATE_REVIEW), 'propose'),
      "an earlier migration's copy outranks a live owner",
    );
    const effects = complete(fixture, claimOn(fixture, {}, known));
    fixture.expect(
      !has(effects, 'tellSource') && copyOutcomeOf(effects) === 'none',
      "an earlier migration's copy resumes",
    );
  },
  'a-doubtful-copy-waits': (fresh) => {
    for (const [copy, fate] of [
      ['unknown', 'undecided'],
      ['abandoned', 'undecided'],
      ['outdated', 'none'],
      ['last', 'resumed'],
    ] as const) {
      const fixture = fresh();
      const known = leaveCopy(fixture, copy);
      const isTaken = has(
        claimOn(fixture, {}, { ...known, isHostReachable: () => true }).step(IMMEDIATE_REVIEW),
        'propose',
      );
      fixture.expect(
        isTaken === (copy === 'last' || copy === 'abandoned'),
        `copy ${copy}, live owner: claimed is ${isTaken}`,
      );
      const claim = claimOn(fixture, {}, known);
      fixture.expect(
        complete(fixture, claim).at(-1)?.type === 'tellSource',
        `copy ${copy}: the receipt does not wait for the migration`,
      );
      const found = copyOutcomeOf(claim.step({ type: 'sourceAnswered', copy: fate }));
      fixture.expect(found === fate, `copy ${copy}: ${found} instead of ${fate}`);
    }
    const fixture = fresh();
    const known = leaveCopy(fixture, 'undecided');
    const [first] = complete(fixture, claimOn(fixture, { frozenCopyChoice: 'discard' }, known));
    fixture.expect(first?.type === 'discardCopy', 'a discarded copy outlives the claim');
    for (const [choice, type] of [
      [null, 'finish'],
      ['resume', 'tellSource'],
      ['discard', 'discardCopy'],
    ] as const) {
      const [effect] = claimOn(fixture, { frozenCopyChoice: choice }, known).step(IMMEDIATE_REVIEW);
      fixture.expect(effect?.type === type, `the choice ${choice} leads to ${effect?.type}`);
    }
  },
  'a-source-asks-before-it-resumes': (fresh) => {
    const fixture = fresh();
    fixture.accepts(fixture.ran('/disk'));
    const options = { parameters: fixture.run, isFrozenProcessGone: false };
    fixture.accepts(fixture.switchOver());
    const source = {
      vmHistory: fixture.log.histories.get(fixture.vm),
      options,
      mayResumeFrozenCopy: false,
      hasNeverRunAtDestination: false,
    };
    const asks = needsResumeOrDiscardChoice(
      source as unknown as Parameters<typeof needsResumeOrDiscardChoice>[0],
    );
    fixture.expect(asks, 'a copy resumes unasked, although its disk may be newer');
  },
  'a-returning-copy-yields': (fresh) => {
    const fixture = fresh();
    const { vm, log } = fixture;
    const copy = { ...fixture.run, wasStartedBeforeLog: false };
    const expect = (verdict: string, when: string): void => {
      const history = log.histories.get(vm);
      const own = localProcessVerdict(copy, log.get(vm), history?.lastEpoch ?? 0);
      const foreign = otherClusterProcessVerdict(OWNER, log.get(vm), history);
      fixture.expect(
        own === verdict && foreign === verdict,
        `${when}: ${own} and ${foreign} instead of ${verdict}`,
      );
    };
    expect('keep', 'on its owner');
    fixture.accepts({ type: 'unregister', ...fixture.run });
    expect('register', 'after its own entry was dropped');
    fixture.accepts({ type: 'register', vm, host: THIRD });
    fixture.accepts(fixture.ran('/disk'));
    expect('kill', 'while another host runs the VM');
    fixture.accepts({ type: 'unregister', ...fixture.run });
    expect('kill', 'after another host has run and stopped the VM');
  },
};
