import type { dwcp } from '#wire';
import type { HostPort } from '../../ports/transport.ts';
import { DwcpError } from '../../util/errors.ts';
import { agreedKeyBits } from './encryption.ts';
import { type EncryptionParameters, KEY_RANDOM_BYTES } from './link-keys.ts';
import { type NetworkOffer, parseNetworkOffer } from './network-path.ts';

/**
 * The protocol versions that this build supports: 2 is 0.4.0, and 3 is 0.5.0. A release that changes
 * what hosts say to each other raises the highest. Features are for what depends on a host's setup.
 */
const PROTOCOL_VERSION_MIN = 2;
const PROTOCOL_VERSION_MAX = 3;
/**
 * The hello claims every older version too. An old peer would otherwise refuse the link first, and
 * never read this host's refusal, which tells its operator how to upgrade.
 */
const PROTOCOL_VERSION_CLAIMED_MIN = 1;
const INCOMPATIBLE_HINT = { hint: 'Check that both hosts run a compatible release of dwcp.' };

/** Where peers reach a host's ports. Behind NAT, it listens on other addresses. */
export interface AdvertisedAddresses {
  readonly control: HostPort;
  readonly bulk: HostPort;
}

export interface HandshakeOptions {
  readonly nodeId: string;
  /** The name in the peer's certificate. The peer's hello must give the same name. */
  readonly peer: string;
  /** 16 bytes that identify this process. */
  readonly incarnation: Uint8Array;
  /**
   * The id of the peer's process during the previous link, which reveals whether it has restarted
   * since. Null if there was no previous link.
   */
  readonly lastPeerIncarnation: Uint8Array | null;
  /** Features that this build knows, by name. */
  readonly features: readonly string[];
  readonly requiredFeatures: readonly string[];
  readonly advertised: AdvertisedAddresses;
  readonly network: NetworkOffer;
  /** 32 fresh random bytes, this side's contribution to the session's encryption keys. */
  readonly keyRandom: Uint8Array;
  /** Which cluster this host is in; see `protocols/ownership/introduction.ts`. */
  readonly introduction?: Uint8Array | undefined;
  /**
   * Checks the peer's statement of which cluster it is in, and returns a reason to reject the peer,
   * or null. Called after all other checks pass.
   */
  readonly checkIntroduction?: (introduction: Uint8Array) => DwcpError | null;
}

export type HandshakeInput =
  | { readonly type: 'start' }
  | { readonly type: 'hello'; readonly hello: dwcp.LinkHello }
  | { readonly type: 'refused'; readonly refusal: dwcp.LinkRefused };

export type HandshakeEffect =
  | { readonly type: 'send'; readonly envelope: dwcp.IEnvelope }
  | { readonly type: 'established'; readonly agreement: LinkAgreement }
  /** The handshake failed. Close the channel once the pending messages have been sent. */
  | { readonly type: 'refused'; readonly error: DwcpError };

export interface LinkAgreement {
  readonly version: number;
  /** Optional features that both sides know. */
  readonly features: readonly string[];
  readonly peerIncarnation: Uint8Array;
  readonly peerRestarted: boolean;
  /** As the peer states them, unchecked. */
  readonly peerAddresses: AdvertisedAddresses;
  readonly peerNetwork: NetworkOffer;
  /** Null if neither side wants its frames encrypted. */
  readonly encryption: EncryptionParameters | null;
}

/**
 * The handshake of one control channel. Both sides send a hello at once, and each validates the
 * other's independently.
 */
export class LinkHandshake {
  readonly #options: HandshakeOptions;
  #isFinished = false;

  constructor(options: HandshakeOptions) {
    this.#options = options;
  }

  step(input: HandshakeInput): readonly HandshakeEffect[] {
    switch (input.type) {
      case 'start':
        return [
          { type: 'send', envelope: { from: 'link', to: 'link', linkHello: this.#buildHello() } },
        ];
      case 'refused':
        this.#isFinished = true;
        return [{ type: 'refused', error: refusalError(this.#options.peer, input.refusal) }];
      case 'hello':
        return this.#onHello(input.hello);
    }
  }

  #buildHello(): dwcp.ILinkHello {
    const { nodeId, incarnation, features, requiredFeatures, advertised, keyRandom } =
      this.#options;
    return {
      versionMax: PROTOCOL_VERSION_MAX,
      versionMin: PROTOCOL_VERSION_CLAIMED_MIN,
      node: nodeId,
      incarnation,
      requiredFeatures,
      optionalFeatures: features.filter((feature) => !requiredFeatures.includes(feature)),
      controlHost: advertised.control.host,
      controlPort: advertised.control.port,
      bulkHost: advertised.bulk.host,
      bulkPort: advertised.bulk.port,
      network: this.#options.network,
      keyRandom,
      introduction: this.#options.introduction,
    };
  }

  #onHello(hello: dwcp.LinkHello): readonly HandshakeEffect[] {
    const error = this.#isFinished
      ? duplicateHelloError(this.#options.peer)
      : this.#validateHello(hello);
    this.#isFinished = true;
    if (error !== null) return refusalEffects(error);
    const peerIncarnation = Uint8Array.from(hello.incarnation);
    const lastIncarnation = this.#options.lastPeerIncarnation;
    const known = new Set(this.#options.features);
    return [
      {
        type: 'established',
        agreement: {
          version: Math.min(PROTOCOL_VERSION_MAX, hello.versionMax),
          features: featuresOf(hello).filter((feature) => known.has(feature)),
          peerIncarnation,
          peerRestarted:
            lastIncarnation !== null && !equalBytesConstantTime(lastIncarnation, peerIncarnation),
          peerAddresses: {
            control: { host: hello.controlHost, port: hello.controlPort },
            bulk: { host: hello.bulkHost, port: hello.bulkPort },
          },
          peerNetwork: parseNetworkOffer(hello.network),
          encryption: this.#negotiateEncryption(hello),
        },
      },
    ];
  }

  #negotiateEncryption(hello: dwcp.LinkHello): EncryptionParameters | null {
    const { requiredFeatures, keyRandom } = this.#options;
    const keyBits = agreedKeyBits(requiredFeatures, hello.requiredFeatures);
    if (keyBits === null) return null;
    return { keyBits, ownRandom: keyRandom, peerRandom: Uint8Array.from(hello.keyRandom) };
  }

  #validateHello(hello: dwcp.LinkHello): DwcpError | null {
    const { peer, features, requiredFeatures } = this.#options;
    const [min, max] = [hello.versionMin, hello.versionMax];
    if (max < PROTOCOL_VERSION_MIN) return olderReleaseError(peer);
    if (min > PROTOCOL_VERSION_MAX) {
      return new DwcpError(
        'ERR_DWCP_VERSION',
        `${peer} supports protocol versions ${min} to ${max}, but this host supports ${PROTOCOL_VERSION_MIN} to ${PROTOCOL_VERSION_MAX}`,
        { hint: 'Upgrade dwcp on the older of the two hosts.' },
      );
    }
    if (hello.node !== peer) {
      return new DwcpError(
        'ERR_DWCP_IDENTITY',
        `the peer's certificate is for ${peer}, but it identifies itself as ${hello.node}`,
        { hint: 'Give the peer a certificate that was issued for its own name.' },
      );
    }
    const unknownFeature = hello.requiredFeatures.find((feature) => !features.includes(feature));
    if (unknownFeature !== undefined) {
      return new DwcpError(
        'ERR_DWCP_FEATURE',
        `${peer} requires the feature "${unknownFeature}" for connections between agents, and this host does not offer it`,
        {
          hint: 'Upgrade dwcp on this host, or turn the feature off on the peer.',
        },
      );
    }
    const peerFeatures = featuresOf(hello);
    const missingFeature = requiredFeatures.find((feature) => !peerFeatures.includes(feature));
    if (missingFeature !== undefined) {
      return new DwcpError(
        'ERR_DWCP_FEATURE',
        `${peer} lacks the feature "${missingFeature}", which this host requires for connections between agents`,
        {
          hint: 'Upgrade dwcp on the peer, or turn the feature off on this host.',
        },
      );
    }
    if (hello.incarnation.length !== 16) {
      return new DwcpError(
        'ERR_DWCP_PROTOCOL',
        `${peer} sent an invalid handshake: it lacks the 16-byte id of its agent process`,
        INCOMPATIBLE_HINT,
      );
    }
    const peerRandom = this.#negotiateEncryption(hello)?.peerRandom;
    if (peerRandom !== undefined && peerRandom.length !== KEY_RANDOM_BYTES) {
      const expectedText = `${KEY_RANDOM_BYTES} random bytes`;
      return new DwcpError(
        'ERR_DWCP_PROTOCOL',
        `the handshake from ${peer} lacks the ${expectedText} for key derivation`,
        INCOMPATIBLE_HINT,
      );
    }
    return this.#options.checkIntroduction?.(hello.introduction) ?? null;
  }
}

function featuresOf(hello: dwcp.LinkHello): readonly string[] {
  return [...hello.requiredFeatures, ...hello.optionalFeatures];
}

/** Sends the peer the reason for a refusal, and closes the channel. */
export function refusalEffects(error: DwcpError): readonly HandshakeEffect[] {
  const linkRefused = { code: error.code, message: error.message };
  return [
    { type: 'send', envelope: { from: 'link', to: 'link', linkRefused } },
    { type: 'refused', error },
  ];
}

/** The peer is sent the message but not the hint, so the message itself says what to do. */
function olderReleaseError(peer: string): DwcpError {
  const what = `${peer} runs a release of dwcp before 0.4.0, which 0.5.0 and later do not connect to: upgrade ${peer} to 0.4.0 first`;
  return new DwcpError('ERR_DWCP_VERSION', what, {
    hint: 'Its VMs keep running. See "From a release before 0.4.0" in docs/releases.md.',
  });
}

function duplicateHelloError(peer: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_PROTOCOL',
    `${peer} sent a second handshake on the same connection`,
    INCOMPATIBLE_HINT,
  );
}

/**
 * Converts the peer's refusal of the handshake into an error with the same code. An unknown code,
 * from a newer peer, becomes `ERR_DWCP_PROTOCOL`.
 */
function refusalError(peer: string, refused: dwcp.LinkRefused): DwcpError {
  const known = ['ERR_DWCP_VERSION', 'ERR_DWCP_FEATURE', 'ERR_DWCP_IDENTITY'] as const;
  const code = known.find((name) => name === refused.code) ?? 'ERR_DWCP_PROTOCOL';
  return new DwcpError(code, `refused by ${peer}: ${refused.message || 'no reason given'}`, {
    hint: 'That host rejected the connection. Check its log, and the releases and certificates of both hosts.',
  });
}

/** Compares in constant time. */
export function equalBytesConstantTime(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  let difference = 0;
  for (let index = 0; index < a.length; index += 1) {
    difference |= (a[index] ?? 0) ^ (b[index] ?? 0);
  }
  return difference === 0;
}
