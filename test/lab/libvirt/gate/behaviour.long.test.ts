/** The libvirt suite on two real libvirtds. */
import { once } from 'node:events';
import { chmodSync, mkdirSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { after, before } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { buildDomain } from '../../../../bench/libvirt/cluster/domains.ts';
import { type LabHost, SOCKET } from '../../../../bench/libvirt/cluster/host.ts';
import { LibvirtCluster } from '../../../../bench/libvirt/cluster/lab.ts';
import { libvirtDaemon } from '../../../../src/hypervisors/libvirt/real/daemon.ts';
import type { Host, Stream } from '../../../libvirt-behaviour/fixture.ts';
import { libvirtBehaviour } from '../../../libvirt-behaviour/suite.ts';
import { until } from '../../../util/until.ts';

/** Some tests show that libvirtd does nothing, which no condition can await. */
const SETTLE_MS = 700;
/** The type of the last message on QEMU's return path. */
const LOADED = 1;
const STREAMS = '/run/streams';

const lab = new LibvirtCluster({ hosts: ['a', 'b'], dwcp: 'none', nfs: false });
let streams = 0;
before(() => lab.start());
after(() => lab.stop());

libvirtBehaviour(() => ({
  source: hostOf(lab.host('a')),
  destination: hostOf(lab.host('b')),
  xml: (name) => buildDomain(lab.host('a'), lab.shared, { name, fillPercent: 1 }),
  openStream: () => streamBetween(lab.host('a'), lab.host('b')),
  until: async (holds, complaint) => void (await until(holds, complaint)),
  settle: () => delay(SETTLE_MS),
}));

function hostOf(host: LabHost): Host {
  const daemon = libvirtDaemon(host.file(SOCKET));
  const keepers: number[] = [];
  return {
    connect: () =>
      new Promise((resolve, reject) =>
        daemon.connect((opened) => {
          if (!opened.ok) return reject(opened.error);
          const keep = opened.value.startJobKeeper.bind(opened.value);
          opened.value.startJobKeeper = (label, done) =>
            keep(label, (kept) => {
              if (kept.ok) keepers.push(kept.value.pid);
              done(kept);
            });
          resolve(opened.value);
        }),
      ),
    restartDaemon: () => host.restartDaemon(),
    hasQemu: (name) => host.qemuPid(name) !== null,
    signalQemu: (name, signal) => {
      const pid = host.qemuPid(name);
      if (pid !== null) process.kill(pid, signal);
    },
    killKeepers: async () => {
      for (const pid of keepers.splice(0)) process.kill(pid, 'SIGKILL');
    },
  };
}

async function streamBetween(source: LabHost, destination: LabHost): Promise<Stream> {
  streams += 1;
  const path = `${STREAMS}/${streams}`;
  for (const host of [source, destination]) {
    mkdirSync(host.file(STREAMS), { recursive: true });
    chmodSync(host.file(STREAMS), 0o777);
  }
  const ends: Socket[] = [];
  let isAnswered = true;
  const server = createServer((near) => {
    const far = connect(destination.file(path));
    ends.push(near, far);
    for (const end of ends) end.on('error', () => {});
    near.pipe(far);
    far.on('data', (bytes) => {
      // From QEMU 8.1 on, the source needs an earlier answer to reach the switchover.
      if (isAnswered || bytes.readUInt16BE(0) !== LOADED) near.write(bytes);
    });
  });
  await once(server.listen({ path: source.file(path), writableAll: true }), 'listening');
  return {
    path,
    dropAnswers: () => {
      isAnswered = false;
    },
    cut: () => {
      server.close();
      for (const end of ends) end.destroy();
    },
  };
}
