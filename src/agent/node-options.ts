/** Turns an agent's configuration into the options of its node. */
import type { Logger } from 'pino';
import type { StartNodeOptions } from '../api.ts';
import type { AgentConfig } from './config.ts';

export function nodeOptions(config: AgentConfig, logger: Logger): StartNodeOptions {
  const { mode, modeRules, streams, chunkBytes, windowBytes, congestionControl, maxBandwidth } =
    config.link;
  return {
    id: config.id,
    listen: config.listen,
    advertise: config.advertise,
    advertiseBulkPort: config.advertiseBulkPort,
    peers: config.peers.map(({ id, address, trustedNetwork }) => {
      return { id, ...address, ...(trustedNetwork === undefined ? {} : { trustedNetwork }) };
    }),
    encryption: config.link.encryption,
    cipher: config.link.cipher,
    group: config.group,
    dataDir: config.dataDir,
    labels: config.labels,
    memoryOvercommit: config.memoryOvercommit,
    placement: config.placement,
    network: config.network,
    fencing: config.fencing,
    shutdown: config.shutdown,
    identity: config.identity,
    bulkPort: config.bulkPort,
    linkMode: mode,
    linkModeRules: modeRules,
    streams,
    threads: config.link.threads,
    chunkBytes,
    windowBytes,
    congestionControl,
    transport: config.link.transport,
    requireTransport: config.link.requireTransport,
    maxBandwidth,
    maxConcurrentMigrations: config.migrations.concurrent,
    resumeGraceMs: config.migrations.resumeGraceMs,
    throttlePercentMax: config.migrations.throttlePercentMax,
    allowPostcopy: config.migrations.allowPostcopy,
    directUnderKvm: config.migrations.directUnderKvm,
    diskReferences: config.migrations.diskReferences,
    sharePages: config.migrations.sharePages,
    maxCpuPercent: config.migrations.maxCpuPercent,
    migrationBandwidth: config.migrations.maxBandwidth,
    migrationNetwork: config.migrations.network,
    qemu: config.qemu,
    libvirt: config.libvirt,
    guardSocket: config.guardSocket,
    ...(config.cache === null ? {} : { contentCache: config.cache }),
    logger,
  };
}
