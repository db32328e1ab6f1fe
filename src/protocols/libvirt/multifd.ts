/**
 * Decides over how many multifd channels the source QEMU hands its pages to the agent. The agent
 * merges them, so the destination gets an ordinary stream. But a stream with channels that the agent
 * cannot parse fails, where a single one would travel unparsed. So every doubt means none.
 */
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { CodecPolicy } from '../../ports/transport.ts';
import { fieldsOf } from '../vmm/answers.ts';
import { attributeAt, find, findAll } from './xml.ts';

export interface MultifdFacts {
  readonly domain: XmlElement;
  /** QEMU's answers to `query-version` and `query-migrate-parameters`. */
  readonly version: unknown;
  readonly settings: unknown;
  readonly coreCount: number;
}

/** The newest release whose channels are tested. */
const QEMU_MAJOR_MAX = 11;
/**
 * One thread fills a slower link, even with pages that compress to a quarter. The channels' buffers
 * would there take long to send, and only blur the predicted downtime.
 */
const FAST_LINK_BYTES_PER_SEC = 250e6;
/** A channel has a thread in QEMU and one in the agent, and carries some 3 GB/s. */
const CHANNELS = { min: 2, max: 8, coresEach: 4 };

/** 0 means a single stream. */
export function chooseChannelCount(facts: MultifdFacts): number {
  if (!hasKnownChannels(facts)) return 0;
  if (!mayConnectItself(facts.domain) || mayHaveUnknownSections(facts.domain)) return 0;
  const wanted = Math.floor(facts.coreCount / CHANNELS.coresEach);
  return Math.min(CHANNELS.max, Math.max(CHANNELS.min, wanted));
}

/** A limit of 0 is none. The policy alone may not show it: a pinned mode sends raw pages under any. */
export function isFastEnoughForChannels(policy: CodecPolicy, limitBytesPerSec: number): boolean {
  if (limitBytesPerSec > 0 && limitBytesPerSec < FAST_LINK_BYTES_PER_SEC) return false;
  if (policy.kind !== 'adaptive') return policy.kind === 'raw';
  return (policy.wireBytesPerSec ?? 0) >= FAST_LINK_BYTES_PER_SEC;
}

/** Machine types before 9.0 send their zero pages beside the channels. */
function hasKnownChannels({ version, settings }: MultifdFacts): boolean {
  const { major } = fieldsOf(fieldsOf(version)['qemu']);
  const { 'zero-page-detection': zeroPages, 'multifd-compression': compression } =
    fieldsOf(settings);
  return Number(major) <= QEMU_MAJOR_MAX && zeroPages === 'multifd' && compression === 'none';
}

/** libvirtd connects a single stream for QEMU. SELinux would not let QEMU reach the agent's socket. */
function mayConnectItself(domain: XmlElement): boolean {
  return findAll(domain, 'seclabel').every(
    ({ attributes }) => attributes['model'] !== 'selinux' || attributes['type'] === 'none',
  );
}

function mayHaveUnknownSections(domain: XmlElement): boolean {
  const passesDeviceThrough =
    find(domain, 'devices/hostdev') !== undefined ||
    findAll(domain, 'devices/interface').some(({ attributes }) => attributes['type'] === 'hostdev');
  const hasOwnArguments = domain.children.some(({ name }) => name.endsWith(':commandline'));
  return (
    passesDeviceThrough || hasOwnArguments || attributeAt(domain, 'os/type', 'arch') !== 'x86_64'
  );
}
