/** What an operator's claim may take, and what becomes of the copies that hosts still have. */
import { needsChoice } from '../../../src/protocols/migration/source/claimed-copy.ts';
import type { FrozenCopy } from '../../../src/protocols/ownership/claim.ts';
import { copyVerdict, foreignCopyVerdict } from '../../../src/protocols/ownership/custody.ts';
import {
  Claim,
  type ClaimEffect,
  type ClaimKnowledge,
  type ClaimRequest,
} from '../../../src/protocols/vms/claim.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { type CoreRules, has, OWNER, SELF, type Stage, THIRD } from './stage.ts';

const AT_ONCE = { type: 'review', nowUs: 0 } as const;
const TOO_LATE = { type: 'review', nowUs: 1 } as const;

function claimOn(
  stage: Stage,
  request: Partial<ClaimRequest> = {},
  known: Partial<ClaimKnowledge> = {},
): Claim {
  const { vm, log } = stage;
  return new Claim(
    { vm, operator: 'ada', from: OWNER, choice: null, untilUs: 1, ...request },
    {
      self: SELF,
      answers: () => false,
      entry: () => log.get(vm),
      history: () => log.histories.get(vm),
      guest: () => undefined,
      silentPid: () => undefined,
      source: () => null,
      ...known,
    },
  );
}

/** The VM migrates from `SELF` to `OWNER`, and leaves its frozen copy behind. */
function leaveCopy(stage: Stage, copy: FrozenCopy): Pick<ClaimKnowledge, 'guest' | 'source'> {
  stage.restartOn(SELF);
  const commit = stage.switchOver(stage.prepare(OWNER));
  stage.accepts(commit);
  const { migrationId } = commit;
  return { guest: () => ({ migrationId }), source: () => ({ migrationId, copy }) };
}

/** Lets the log accept the claim. Returns every effect. */
function complete(stage: Stage, claim: Claim): readonly ClaimEffect[] {
  const effects = claim.step(AT_ONCE);
  const proposal = effects.find((effect) => effect.type === 'propose');
  if (proposal === undefined) return effects;
  stage.vouchedClaim();
  const outcome = succeeded(stage.log.apply(proposal.command));
  return [...effects, ...claim.step({ type: 'answered', outcome })];
}

function fateIn(effects: readonly ClaimEffect[]): string | undefined {
  const result = effects.find((effect) => effect.type === 'finish')?.result;
  return result?.type === 'claimed' ? result.copy : result?.type;
}

export const CLAIM_RULES: CoreRules = {
  'a-claim-needs-a-silent-owner': (fresh) => {
    const stage = fresh();
    const waits = (claim: Claim): boolean => has(claim.step(AT_ONCE), 'awaitOwner');
    let isLinked = true;
    const [late, heard, overtaken] = [OWNER, OWNER, null].map((from) =>
      claimOn(stage, { from }, { answers: () => isLinked }),
    ) as [Claim, Claim, Claim];
    stage.expect([late, heard, overtaken].every(waits), 'it does not wait for the link to fail');
    stage.expect(
      fateIn(late.step(TOO_LATE)) === 'refused',
      'the end of the wait counts as silence',
    );
    isLinked = false;
    stage.expect(
      fateIn(heard.step({ type: 'ownerHeard' })) === 'refused',
      "the owner's answer is ignored",
    );
    stage.restartOn(THIRD);
    stage.expect(
      !has(overtaken.step(AT_ONCE), 'propose'),
      'it takes a VM that has moved meanwhile',
    );
    stage.expect(
      !has(claimOn(stage).step(AT_ONCE), 'propose'),
      'it takes a VM from another host than the named one',
    );
  },
  'a-second-claim-names-its-host': (fresh) => {
    const stage = fresh();
    stage.accepts(stage.vouchedClaim());
    stage.restartOn(THIRD);
    const proposes = (claim: Claim): boolean => has(claim.step(AT_ONCE), 'propose');
    stage.expect(
      !proposes(claimOn(stage, { from: null })),
      'the operator may mean the earlier owner',
    );
    stage.expect(
      proposes(claimOn(stage, { from: THIRD })),
      'a claim that names the owner is refused',
    );
    const linked = claimOn(stage, { from: null }, { answers: (host) => host === OWNER });
    stage.expect(!proposes(linked), "a link counts as the earlier owner's answer");
    linked.step({ type: 'formerOwnerHeard' });
    stage.expect(proposes(linked), "the earlier owner's answer is ignored");
    stage.bootOwner();
    stage.expect(proposes(claimOn(stage, { from: null })), "the earlier owner's return is ignored");
  },
  'a-claim-revives-no-old-copy': (fresh) => {
    const stage = fresh();
    for (const known of [{ silentPid: () => 1 }, { guest: () => ({ migrationId: null }) }])
      stage.expect(
        !has(claimOn(stage, {}, known).step(AT_ONCE), 'propose'),
        'it claims beside an old process',
      );
    const lost = claimOn(stage);
    lost.step(AT_ONCE);
    const outcome = succeeded({ ok: false, code: 'otherEpoch', vm: null } as const);
    stage.expect(
      fateIn(lost.step({ type: 'answered', outcome })) === 'notTaken',
      'a refusal counts as success',
    );
    const earlier = { migrationId: 'earlier', copy: 'last' } as const;
    const known = { ...leaveCopy(stage, 'last'), source: () => earlier };
    const alive = claimOn(stage, {}, { ...known, answers: () => true });
    stage.expect(
      !has(alive.step(AT_ONCE), 'propose'),
      "an earlier migration's copy outranks a live owner",
    );
    const effects = complete(stage, claimOn(stage, {}, known));
    stage.expect(
      !has(effects, 'tellSource') && fateIn(effects) === 'none',
      "an earlier migration's copy resumes",
    );
  },
  'a-doubtful-copy-waits': (fresh) => {
    for (const [copy, choice, hasRun, fate] of [
      ['unknown', null, false, 'undecided'],
      ['abandoned', null, false, 'undecided'],
      ['unknown', 'resume', false, 'resumed'],
      ['unknown', 'resume', true, 'none'],
      ['outdated', 'resume', false, 'none'],
      ['last', null, false, 'resumed'],
    ] as const) {
      const stage = fresh();
      const known = leaveCopy(stage, copy);
      if (hasRun) stage.accepts(stage.ran('/disk'));
      const isTaken = has(
        claimOn(stage, {}, { ...known, answers: () => true }).step(AT_ONCE),
        'propose',
      );
      stage.expect(
        isTaken === (copy === 'last' || copy === 'abandoned'),
        `copy ${copy}, live owner: claimed is ${isTaken}`,
      );
      const found = fateIn(complete(stage, claimOn(stage, { choice }, known)));
      stage.expect(found === fate, `copy ${copy}, choice ${choice}: ${found} instead of ${fate}`);
    }
    const stage = fresh();
    const known = leaveCopy(stage, 'undecided');
    const [first] = complete(stage, claimOn(stage, { choice: 'discard' }, known));
    stage.expect(first?.type === 'discardCopy', 'a discarded copy outlives the claim');
    for (const [choice, type] of [
      [null, 'finish'],
      ['resume', 'tellSource'],
      ['discard', 'discardCopy'],
    ] as const) {
      const [effect] = claimOn(stage, { choice }, known).step(AT_ONCE);
      stage.expect(effect?.type === type, `the choice ${choice} leads to ${effect?.type}`);
    }
  },
  'a-source-asks-before-it-resumes': (fresh) => {
    const stage = fresh();
    stage.accepts(stage.ran('/disk'));
    const options = { terms: stage.run, isGone: false };
    stage.accepts(stage.switchOver());
    const source = {
      history: stage.log.histories.get(stage.vm),
      options,
      mayResume: false,
      hasNeverRunThere: false,
    };
    const asks = needsChoice(source as unknown as Parameters<typeof needsChoice>[0]);
    stage.expect(asks, 'a copy resumes unasked, although its disk may be newer');
  },
  'a-returning-copy-yields': (fresh) => {
    const stage = fresh();
    const { vm, log } = stage;
    const copy = { ...stage.run, isUnlogged: false };
    const expect = (verdict: string, when: string): void => {
      const history = log.histories.get(vm);
      const own = copyVerdict(copy, log.get(vm), history?.lastEpoch ?? 0);
      const foreign = foreignCopyVerdict(OWNER, log.get(vm), history);
      stage.expect(
        own === verdict && foreign === verdict,
        `${when}: ${own} and ${foreign} instead of ${verdict}`,
      );
    };
    expect('keep', 'on its owner');
    stage.accepts({ type: 'unregister', ...stage.run });
    expect('register', 'after its own entry was dropped');
    stage.accepts({ type: 'register', vm, host: THIRD });
    stage.accepts(stage.ran('/disk'));
    expect('kill', 'while another host runs the VM');
    stage.accepts({ type: 'unregister', ...stage.run });
    expect('kill', 'after another host has run and stopped the VM');
  },
};
