/** Each rule of a core passes on a state that real agents reached, and fails once one guard of the shipped code is changed. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import type { CoreRules } from '../../../sim/checkers/core-rules/fixture.ts';
import { CORE_RULES, tryRule } from '../../../sim/checkers/core-rules/watch.ts';
import { pbftNode, raftNode } from './installed-node.ts';

/** The code that is replaced, and what replaces it. By default that is `false`. */
type Bug = readonly [rule: string, code: string, mistake?: string];

/** By the file of the rules, and a module of `src/` that it imports. */
const BUGS: Record<string, readonly Bug[]> = {
  'fencing protocols/vms/host-fencer': [
    ['fencing-waits', 'waitingSinceUs: this.#clock.nowUs', 'waitingSinceUs: -Infinity'],
    ['fencing-spares', 'this.#shutdownWaitMs(host) > 0'],
    ['a-return-ends-fencing', 'log().lastBootOf(host)?.bootCount !== bootCount'],
    ['only-success-is-proof', 'if (!outcome.ok)', 'if (false)'],
    ['a-proof-covers-one-run', '.filter((entry) => entry.owner === owner)', ''],
  ],
  'failover protocols/vms/takeover': [
    ['a-takeover-keeps-its-order', 'timeoutMs: null', 'timeoutMs: 1'],
    ['a-takeover-looks-again', 'hasOwnerRestarted(this.#fenceProof, knowledge)'],
    ['a-stopped-vm-stays-off', 'isStopping(this.vm, this.knowledge)'],
    ['a-takeover-needs-its-proof', 'trustsPeers(this.knowledge)', 'true'],
  ],
  'failover protocols/vms/failover': [
    ['a-failover-picks-a-fit-host', 'refusal !== null'],
    ['any-host-that-can-fence-finishes-a-stop', 'this.#otherHostsForStop.shift()', 'undefined'],
  ],
  'failover protocols/vms/failover-queue': [
    ['only-the-leader-fails-over', 'this.#knowledge.group().leader !== this.#knowledge.self'],
  ],
  'claims protocols/vms/claim': [
    ['a-claim-needs-a-silent-owner', 'entry.epoch !== this.#ownershipAtRequest?.epoch'],
    ['a-second-claim-names-its-host', 'host === entry.owner ||', 'true ||'],
    ['a-claim-of-a-host-leaves-stopped-vms', 'this.#request.unlessStopped && isStopping()'],
    ['a-claim-revives-no-old-copy', 'pid !== undefined'],
    ['a-doubtful-copy-waits', 'source.migrationId === this.#migrationId'],
  ],
  'claims protocols/migration/source/claimed-copy': [
    ['a-source-asks-before-it-resumes', '!hasResumedHere', 'hasResumedHere'],
  ],
  'claims protocols/ownership/custody': [
    ['a-returning-copy-yields', 'lastEpoch <= copy.epoch', 'lastEpoch >= copy.epoch'],
  ],
  'starts protocols/ownership/custody': [
    ['a-boot-needs-proof-of-off', 'history?.ranEpoch === entry.epoch'],
  ],
  'starts protocols/vms/adoption': [
    ['a-failed-start-frees-only-its-own-run', '!this.#isKnownOff ||', ''],
  ],
  'starts protocols/vms/boot': [
    ['a-boot-looks-again', 'knowledge.bootInputsVersion(vm) === plan.version', 'true'],
  ],
  'starts protocols/vms/stop': [['a-start-sees-every-copy', 'refusal === null', 'true']],
  'starts protocols/vms/serve': [['a-request-binds-one-run', 'intendedEpoch < epoch']],
  'starts protocols/vms/restart/loop': [
    ['only-wanted-vms-restart', '!knowledge.hasProcess(vm)', 'true'],
    ['one-host-restarts', '&& hasNoDeadOwner', ''],
    ['a-crash-loop-ends', 'recentCrashCount >= CRASHES_PER_WINDOW_MAX'],
  ],
  'images protocols/vmm/disks/records': [
    ['marks-follow-the-image', "state !== 'here'", "state === 'arriving'"],
  ],
  'images protocols/vmm/disks/targets': [
    ['only-a-stale-image-is-overwritten', 'record.epoch === epoch - 1', 'true'],
  ],
  'images actors/vms/boot-spec': [['a-boot-uses-the-current-image', 'image.host !== host']],
  'plans protocols/placement/plans/plan-table': [
    [
      'a-step-is-checked-when-it-begins',
      'cluster: planCluster',
      'cluster: { ...planCluster, rules: new Map() }',
    ],
    [
      'only-an-evacuation-changes-its-destination',
      'begin(proposal.plan,',
      "begin({ ...proposal.plan, goal: { type: 'evacuate' } },",
    ],
    ['a-plan-runs-once', 'proposal.expiresAtUs < nowUs'],
    ['a-plan-believes-only-the-source', 'migration?.from !== from'],
    [
      'a-plan-outlasts-silent-hosts',
      'cluster: planCluster',
      'cluster: { ...planCluster, ownerOf: undefined }',
    ],
    ['a-held-plan-waits', 'wallMs >= (', 'wallMs <= ('],
  ],
  'plans protocols/placement/plans/orders': [
    ['an-order-acts-once', '{ planId, retries, vm })', '{ planId, vm }, retries)'],
  ],
  'voters protocols/raft/configuration/reconfiguration': [
    ['a-leader-keeps-a-live-quorum', '!hasMajority([...voters, number], isAlive)'],
  ],
  'voters actors/era/proposals': [['a-motion-keeps-a-live-quorum', 'isReachable(removes.host)']],
  'voters protocols/consensus/hand-over': [
    ['a-new-era-needs-signatures', "&& eraConfiguration.engine === 'raft'", ''],
  ],
  'voters protocols/consensus/departure': [
    ['a-vote-is-neither-lost-nor-forgotten', "vote === 'none'", 'true'],
  ],
};

/** A module with this text, whose imports are resolved as if it were at `url`. */
function moduleOf(url: URL, text: string, redirect: (href: string) => string = String): string {
  // Node cannot resolve the relative path of a source map against a `data:` URL.
  const code = text.replace(/^\/\/# sourceMappingURL=.*$/m, '');
  const linked = code.replace(/ from ['"]([^'"]+)['"];/g, (_, name: string) => {
    const href = name.startsWith('.') ? new URL(name, url).href : import.meta.resolve(name);
    return ` from '${redirect(href)}';`;
  });
  return `data:text/javascript;base64,${Buffer.from(linked).toString('base64')}`;
}

async function rulesWith(files: string, [, code, mistake = 'false']: Bug): Promise<CoreRules> {
  const [rules, core] = files.split(' ');
  const rulesUrl = new URL(`../../../sim/checkers/core-rules/${rules}.js`, import.meta.url);
  const coreUrl = new URL(`../../../src/${core}.js`, import.meta.url);
  const text = readFileSync(coreUrl, 'utf8');
  assert.ok(text.includes(code), `${core} has no ${code}`);
  const broken = moduleOf(coreUrl, text.replace(code, mistake));
  const redirect = (href: string): string => (href === coreUrl.href ? broken : href);
  const loaded = await import(moduleOf(rulesUrl, readFileSync(rulesUrl, 'utf8'), redirect));
  return Object.assign({}, ...Object.values(loaded));
}

for (const name of Object.keys(CORE_RULES)) {
  test(`the checker core/${name} catches the bug that it is meant to catch`, async () => {
    const findings = (rules: CoreRules): readonly string[] =>
      [raftNode, pbftNode].flatMap(
        ({ log, vms }) =>
          tryRule(rules[name] ?? assert.fail(), log.machine, 'web', vms.knowledge) ?? [],
      );
    const [files, bugs] =
      Object.entries(BUGS).find(([, each]) => each.some(([rule]) => rule === name)) ??
      assert.fail('no bug');
    assert.deepEqual(findings(CORE_RULES), []);
    assert.notDeepEqual(
      findings(await rulesWith(files, bugs.find(([rule]) => rule === name) as Bug)),
      [],
    );
  });
}
