/** The log's rules on a VM's definition and its current disks. */

import { VM_DEFINITION_PREFIX } from '../../../src/ports/ownership/types.ts';
import {
  type CurrentDisks,
  currentDisks,
} from '../../../src/protocols/ownership/history/current-disks.ts';
import { BYSTANDER, type LogFixture, type LogRules, NEWCOMER } from './fixture.ts';

export const DISK_RULES: LogRules = {
  'a-start-follows-snapshots': (fixture) => {
    const disks = declareCurrentDisk(fixture, '/base');
    for (const overlay of ['/first', '/second']) fixture.accepts(fixture.ran(overlay));
    const { host } = fixture.run;
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.expect(placeOf(disks()) === `/second on ${host}`, 'a backing file would boot');
  },
  'a-start-follows-copied-disks': (fixture) => {
    const disks = declareCurrentDisk(fixture, '/base');
    fixture.accepts(fixture.switchOver({ ...fixture.prepare(), copiesDisks: true }));
    fixture.expect(disks().type === 'unreported', "the source's image still counts as current");
    fixture.accepts(fixture.ran('/base'));
    fixture.expect(
      placeOf(disks()) === `/base on ${NEWCOMER}`,
      'the copy does not count as current',
    );
  },
  'a-doubtful-file-does-not-boot': (fixture) => {
    const { histories } = fixture.log;
    fixture.accepts(fixture.ran('/base'));
    const revision = histories.get(fixture.vm)?.revision ?? 0;
    const sharedAs = (file: string): CurrentDisks =>
      currentDisks(
        { sharedFiles: [file], localFiles: [], topFiles: [file], revision, areCurrent: false },
        histories.get(fixture.vm),
      );
    fixture.accepts(fixture.switchOver({ ...fixture.prepare(), copiesDisks: true }));
    fixture.accepts(fixture.ran('/base'));
    fixture.expect(
      placeOf(sharedAs('/base')) === `/base on ${NEWCOMER}`,
      'a shared volume counts after its copy',
    );
    fixture.expect(
      sharedAs('/link-to-base').type === 'unmatched',
      'another name hides a copied disk',
    );
  },
  'a-new-run-inherits-no-drives': (fixture) => {
    const disks = declareCurrentDisk(fixture, '/base');
    fixture.accepts(fixture.switchOver({ ...fixture.prepare(), copiesDisks: true }));
    fixture.accepts({ type: 'unregister', ...fixture.run });
    fixture.accepts({ type: 'register', vm: fixture.vm, host: BYSTANDER });
    fixture.expect(disks().type === 'unreported', 'a new start hides an unreported copy');
    const again = declareCurrentDisk(fixture, '/other');
    fixture.accepts(fixture.attestedClaim());
    fixture.accepts(fixture.ran('/unrelated'));
    const images = fixture.log.histories.get(fixture.vm)?.images ?? [];
    const isFollowed = images.some(
      ({ file, formerFiles }) => file === '/unrelated' && formerFiles.includes('/other'),
    );
    fixture.expect(
      !isFollowed && !placeOf(again()).startsWith('/unrelated'),
      "a drive's name outlives its run",
    );
  },
  'no-lost-definitions': (fixture) => {
    const key = VM_DEFINITION_PREFIX + fixture.vm;
    const revision = fixture.log.documents.byKey.get(key)?.revision ?? 0;
    const voters = fixture.log.hosts.voters();
    const put = { type: 'put', key, revision, text: 'another' } as const;
    for (const host of voters) fixture.refuses({ ...put, host, revision: revision - 1 });
    if (fixture.isPbft) fixture.refuses({ ...put, host: voters[0] ?? '' });
  },
};

/** The VM runs on `file`, and the operator truthfully declares that current. Returns what a later start would find. */
function declareCurrentDisk(fixture: LogFixture, file: string): () => CurrentDisks {
  fixture.accepts(fixture.ran(file));
  const { histories } = fixture.log;
  const revision = histories.get(fixture.vm)?.revision ?? 0;
  const files = { sharedFiles: [], localFiles: [file], topFiles: [file] };
  return () => currentDisks({ ...files, revision, areCurrent: true }, histories.get(fixture.vm));
}

function placeOf(disks: CurrentDisks): string {
  const image = disks.type === 'known' ? disks.followed[0]?.image : undefined;
  return `${image?.file} on ${image?.host}`;
}
