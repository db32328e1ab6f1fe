/** `virsh migrate --live --copy-storage-all` between two libvirts over two relays. The lab checks guest and disk after each move. */
import assert from 'node:assert/strict';
import { closeSync, openSync, writeSync } from 'node:fs';
import { test } from 'node:test';
import { until } from '../../util/until.ts';
import { imageOf, SMALL_GUEST, withRelayLab } from './relay-lab.ts';

const IN_THE_LAB = { withinMs: 300_000 };

test("migrating a libvirt VM through dwcp's relays", (t) =>
  withRelayLab('metro', SMALL_GUEST, async (lab) => {
    await lab.startRelays();

    await t.test(
      'the VM migrates with its disk, and the relay acknowledges disk writes early',
      async () => {
        const { relayLog } = lab.source;
        const { error } = await lab.migrate('ports');
        assert.equal(error, null);
        const ended = () => relayLog.filter(({ msg }) => msg === 'a connection ended');
        await until(() => ended().length === 2, 'disk and memory have ended', IN_THE_LAB);
        for (const line of ended()) t.diagnostic(JSON.stringify(line));
        const { earlyWrites = 0, unchangedPages = 0 } =
          ended().find(({ stage }) => stage === 'disk') ?? {};
        assert.ok(earlyWrites > 0 && unchangedPages > 0);
      },
    );

    await t.test('the check of the copied disk detects one deliberately changed byte', async () => {
      const fd = openSync(imageOf(lab.destination), 'r+');
      writeSync(fd, 'x', SMALL_GUEST.diskBytes - 1);
      closeSync(fd);
      assert.equal(await lab.badBlocks(), 1);
    });

    await t.test("the migration fails when the source's relay is killed", async () => {
      const { source, destination } = lab;
      const midway = (await lab.linkBytes()) + 2 ** 20;
      const migration = lab.migrate('ports', ['--bandwidth', '2']);
      await until(
        async () => (await lab.linkBytes()) > midway,
        'the disk is on its way',
        IN_THE_LAB,
      );
      await source.killRelay();
      assert.notEqual((await migration).error, null);
      await lab.startRelay(source);
      await destination.linked();
    });

    await t.test(
      'the VM migrates by post-copy, and the relay skips pages that the destination has cached',
      async () => {
        const { relayLog } = lab.source;
        assert.equal(
          (await lab.migrate('sockets', ['--postcopy', '--postcopy-after-precopy'])).error,
          null,
        );
        await until(
          () => relayLog.some(({ stage, knownPages = 0 }) => stage === 'stream' && knownPages > 0),
          'memory has ended with known pages',
          IN_THE_LAB,
        );
      },
    );

    await t.test(
      'a parallel migration uses relays configured only in qemu.conf, and skips cached memory and disk pages',
      async () => {
        const { relayLog } = lab.source;
        const earlier = relayLog.length;
        for (const host of [lab.source, lab.destination]) await host.relayByDefault();
        const { error } = await lab.migrate('configured', [
          '--parallel',
          '--copy-storage-synchronous-writes',
        ]);
        assert.equal(error, null);
        const ended = () => relayLog.slice(earlier).filter(({ reason }) => reason !== undefined);
        await until(
          () => ended().length === 4,
          'disk, memory and two channels have ended',
          IN_THE_LAB,
        );
        for (const line of ended()) t.diagnostic(JSON.stringify(line));
        const known = (wanted: string): number =>
          ended().reduce(
            (sum, { stage, knownPages = 0 }) => sum + (stage === wanted ? knownPages : 0),
            0,
          );
        assert.ok(known('disk') > 2_000 && known('stream') > 2_000);
      },
    );

    await t.test(
      'the migration continues over the same connections after the link between the relays is cut and restored',
      async () => {
        // Empty caches make the disk cross the link in full.
        await lab.startRelays();
        const { relayLog } = lab.source;
        const midway = (await lab.linkBytes()) + 2 ** 20;
        // The bandwidth limit keeps the migration from finishing between two polls.
        const migration = lab.migrate('ports', ['--bandwidth', '12']);
        await until(
          async () => (await lab.linkBytes()) > midway,
          'the disk is on its way',
          IN_THE_LAB,
        );
        const earlier = relayLog.length;
        const events = () => relayLog.slice(earlier).map(({ msg }) => msg);
        await lab.stock.cut('a');
        await until(
          () => events().includes('a link is down'),
          'the relay has lost its link',
          IN_THE_LAB,
        );
        await lab.stock.heal('a');
        assert.equal((await migration).error, null);
        const ended = () => events().filter((msg) => msg === 'a connection ended');
        await until(() => ended().length === 2, 'disk and memory have ended', IN_THE_LAB);
        assert.equal(
          events().find((msg) => msg === 'a link is up' || msg === 'a connection ended'),
          'a link is up',
          'no connection ended before the link was back',
        );
      },
    );

    await t.test("dwcp doctor reports the host's relay and migration address as ok", async () => {
      const report = await lab.source.host.run('dwcp', 'doctor', '--libvirt');
      t.diagnostic(report);
      assert.match(report, /ok +relay /);
      assert.match(report, /ok +migration address /);
    });
  }));
