/**
 * The physical controls of one host: its power switch, its storage cable, and its agent's
 * supervisor.
 */
import { REJOIN_KEY } from '../../../src/actors/consensus/owner-records.ts';
import type { StartNodeOptions } from '../../../src/api.ts';
import { forgetCluster } from '../../../src/storage/forget-cluster.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import type { SimAgents } from '../../agents/agents.ts';
import { storageOf } from '../../hypervisor/disk/storage.ts';
import type { SimHost } from '../../world/world.ts';
import type { Copies } from './copies.ts';
import type { SiteLibvirt } from './libvirt.ts';
import type { SiteProtection } from './protection.ts';

interface MachineSite {
  readonly agents: SimAgents;
  readonly copies: Copies;
  readonly libvirt: SiteLibvirt | null;
  readonly protection: SiteProtection | null;
}

export class Machine {
  readonly host: SimHost;
  /** The `group` section of the agent's configuration. */
  group: Partial<StartNodeOptions['group']>;
  /** The error with which the agent last exited. Reset to null when the host is reinstalled. */
  exit: DwcpError | null = null;
  /** The data directory was emptied or restored, and the host has not committed anything since. */
  hasLostRecords = false;
  powerLosses = 0;
  isPowered = true;
  isHung = false;
  /** When its agent was first asked to prepare a shutdown. Null again after the next boot. */
  shutdownSinceUs: number | null = null;
  /** The host is cut off from its storage, so its guests block permanently and can harm nothing. */
  isIsolated = false;
  /** Its fence device says "off" to everything, and switches nothing. */
  hasLyingFenceDevice = false;
  readonly #site: MachineSite;
  #isAgentHeld = false;
  #mustRejoin = false;
  #isUnplugged = false;
  #backAtUs = 0;
  #locks = 0;
  #mountDelayUs = 0;
  #mountedAtUs = 0;

  constructor(site: MachineSite, host: SimHost, group: Machine['group']) {
    this.#site = site;
    this.host = host;
    this.group = group;
  }

  /** Starts the agent when an ordinary fault ends, unless the host is being kept down. */
  boot(): void {
    if (this.#isAgentHeld) this.host.crash();
    else if (!this.#mustRejoin) this.#site.agents.boot(this.host);
    else {
      forgetCluster(this.host.disk, REJOIN_KEY, ({ ok }) => {
        this.#mustRejoin = !ok;
        this.boot();
      });
    }
  }

  /** `dwcp host rejoin`. The VMs keep running. */
  rejoin(): void {
    this.#mustRejoin = true;
    this.exit = null;
    this.stopAgent(0);
  }

  /** Stops only the agent, so the VMs keep running. The supervisor restarts it after `forUs`. */
  stopAgent(forUs: number): void {
    this.#isAgentHeld = true;
    if (this.host.up) this.host.crash();
    this.#comeBackAfter(forUs);
  }

  /** With `silently`, the peers get no TCP reset and must wait for their links to time out. */
  powerOff(forUs: number, silently: boolean): void {
    if (silently) this.#unplug();
    this.losePower();
    this.isPowered = false;
    this.stopAgent(forUs);
  }

  losePower(): void {
    this.powerLosses += 1;
    storageOf(this.host).losePower();
    this.#site.libvirt?.on(this.host).losePower();
    this.#site.protection?.guardOf(this.host).losePower();
    for (const copy of this.#site.copies.on(this.host)) this.#site.copies.kill(copy);
    storageOf(this.host).link.losePower();
    this.isHung = false;
    this.isIsolated = false;
  }

  /** At the next boot, the storage is mounted this long after the agent starts. */
  delayMounts(us: number): void {
    this.#mountDelayUs = us;
  }

  get isMounted(): boolean {
    return this.host.world.nowUs >= this.#mountedAtUs;
  }

  mountProblem(): DwcpError | null {
    return this.isMounted ? null : new DwcpError('ERR_DWCP_NOT_MOUNTED', 'storage is not mounted');
  }

  /** The agent and the network are paused. The guests keep running. */
  hang(forUs: number): void {
    if (!this.isPowered) return;
    this.isHung = true;
    this.#unplug();
    if (this.host.up) this.host.pause();
    this.#comeBackAfter(forUs);
  }

  setIsolated(isIsolated: boolean): void {
    this.isIsolated = isIsolated;
    for (const { process } of this.#site.copies.on(this.host)) process.setBlocked(isIsolated);
  }

  /** The host stays as it is, off or hung, until the returned function is called. */
  lock(): () => void {
    this.#locks += 1;
    return () => {
      this.#locks -= 1;
      this.#comeBackAfter(0);
    };
  }

  get isLocked(): boolean {
    return this.#locks > 0;
  }

  /** Cuts the current outage short. */
  endOutageEarly(): void {
    this.#backAtUs = 0;
    this.#comeBackAfter(0);
  }

  #unplug(): void {
    if (!this.#isUnplugged) this.host.world.network.cut([this.host.index], false, 1);
    this.#isUnplugged = true;
  }

  #comeBackAfter(us: number): void {
    const { world, name } = this.host;
    this.#backAtUs = Math.max(this.#backAtUs, world.nowUs + us);
    world.schedule(this.#backAtUs, 'back', name, null, () => this.#comeBack());
  }

  #comeBack(): void {
    const { host } = this;
    if (this.#locks > 0 || host.world.nowUs < this.#backAtUs) return;
    if (this.#isUnplugged) host.world.network.cut([host.index], false, -1);
    if (this.isHung) host.resume();
    const mustBoot = this.#isAgentHeld && !host.up;
    this.#isUnplugged = false;
    this.#isAgentHeld = false;
    this.isHung = false;
    if (!this.isPowered) {
      this.shutdownSinceUs = null;
      this.#mountedAtUs = host.world.nowUs + this.#mountDelayUs;
      this.#mountDelayUs = 0;
    }
    this.isPowered = true;
    if (!mustBoot) return;
    host.restart();
    this.boot();
  }
}
