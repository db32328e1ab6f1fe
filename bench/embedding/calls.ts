/** The calls that `bench embedding` times. dwcp and grpc-js each implement them between two hosts. */
import type { Readable } from 'node:stream';
import protobuf from 'protobufjs';
import type { StartNodeOptions } from '../../src/api.ts';

export interface Echo {
  readonly serial: number;
  readonly data: Buffer;
}

export interface Calls {
  /** Resolves with the other host's echo. */
  ask(message: Echo): Promise<Echo>;
  /** Resolves when the other host has read all pieces. */
  send(pieces: Iterable<Buffer>): Promise<void>;
}

/** Starts to serve the other host's calls, and passes its streams to `read`. */
export type StartCalls = (
  options: StartNodeOptions,
  read: (stream: Readable) => Promise<void>,
) => Promise<Calls>;

const SCHEMA = 'syntax = "proto3"; message Echo { uint32 serial = 1; bytes data = 2; }';

export const ECHO_TYPE: protobuf.Type = protobuf.parse(SCHEMA).root.lookupType('Echo');
