/** The log's rules on a VM's definition and its current disks. */

import { DEFINITION_PREFIX } from '../../../src/ports/ownership/types.ts';
import {
  type CurrentDisks,
  currentDisks,
} from '../../../src/protocols/ownership/history/current-disks.ts';
import { BYSTANDER, type LogRules, NEWCOMER, type Trial } from './trial.ts';

export const DISK_RULES: LogRules = {
  'a-start-follows-snapshots': (trial) => {
    const disks = defineOn(trial, '/base');
    for (const overlay of ['/first', '/second']) trial.accepts(trial.ran(overlay));
    const { host } = trial.run;
    trial.accepts({ type: 'unregister', ...trial.run });
    trial.expect(placeOf(disks()) === `/second on ${host}`, 'a backing file would boot');
  },
  'a-start-follows-copied-disks': (trial) => {
    const disks = defineOn(trial, '/base');
    trial.accepts(trial.switchOver({ ...trial.prepare(), copiesDisks: true }));
    trial.expect(disks().type === 'unreported', "the source's image still counts as current");
    trial.accepts(trial.ran('/base'));
    trial.expect(placeOf(disks()) === `/base on ${NEWCOMER}`, 'the copy does not count as current');
  },
  'a-doubtful-file-does-not-boot': (trial) => {
    const { histories } = trial.log;
    trial.accepts(trial.ran('/base'));
    const revision = histories.get(trial.vm)?.revision ?? 0;
    const sharedAs = (file: string): CurrentDisks =>
      currentDisks(
        { sharedFiles: [file], localFiles: [], topFiles: [file], revision, areCurrent: false },
        histories.get(trial.vm),
      );
    trial.accepts(trial.switchOver({ ...trial.prepare(), copiesDisks: true }));
    trial.accepts(trial.ran('/base'));
    trial.expect(
      placeOf(sharedAs('/base')) === `/base on ${NEWCOMER}`,
      'a shared volume counts after its copy',
    );
    trial.expect(
      sharedAs('/link-to-base').type === 'unmatched',
      'another name hides a copied disk',
    );
  },
  'a-new-run-inherits-no-drives': (trial) => {
    const disks = defineOn(trial, '/base');
    trial.accepts(trial.switchOver({ ...trial.prepare(), copiesDisks: true }));
    trial.accepts({ type: 'unregister', ...trial.run });
    trial.accepts({ type: 'register', vm: trial.vm, host: BYSTANDER });
    trial.expect(disks().type === 'unreported', 'a new start hides an unreported copy');
    const again = defineOn(trial, '/other');
    trial.accepts(trial.vouchedClaim());
    trial.accepts(trial.ran('/unrelated'));
    const images = trial.log.histories.get(trial.vm)?.images ?? [];
    const isFollowed = images.some(
      ({ file, formerFiles }) => file === '/unrelated' && formerFiles.includes('/other'),
    );
    trial.expect(
      !isFollowed && !placeOf(again()).startsWith('/unrelated'),
      "a drive's name outlives its run",
    );
  },
  'no-lost-definitions': (trial) => {
    const key = DEFINITION_PREFIX + trial.vm;
    const revision = trial.log.documents.byKey.get(key)?.revision ?? 0;
    const voters = trial.log.hosts.voters();
    const put = { type: 'put', key, revision, text: 'another' } as const;
    for (const host of voters) trial.refuses({ ...put, host, revision: revision - 1 });
    if (trial.isPbft) trial.refuses({ ...put, host: voters[0] ?? '' });
  },
};

/** The VM runs on `file`, and the operator truthfully declares that current. Returns what a later start would find. */
function defineOn(trial: Trial, file: string): () => CurrentDisks {
  trial.accepts(trial.ran(file));
  const { histories } = trial.log;
  const revision = histories.get(trial.vm)?.revision ?? 0;
  const files = { sharedFiles: [], localFiles: [file], topFiles: [file] };
  return () => currentDisks({ ...files, revision, areCurrent: true }, histories.get(trial.vm));
}

function placeOf(disks: CurrentDisks): string {
  const image = disks.type === 'known' ? disks.followed[0]?.image : undefined;
  return `${image?.file} on ${image?.host}`;
}
