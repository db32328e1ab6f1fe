/** One host of `bench ask`. It runs a dwcp node or grpc-js, and echoes the other host's calls. */
import { randomBytes } from 'node:crypto';
import type { handleUnaryCall } from '@grpc/grpc-js';
import protobuf from 'protobufjs';
import type { StartNodeOptions } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';
import { median, quantile } from '../statistics.ts';

export interface AskOrder {
  readonly calls: number;
  readonly payloadBytes: number;
}

export interface AskAnswer {
  readonly medianUs: number;
  readonly p99Us: number;
}

interface Echo {
  readonly serial: number;
  readonly data: Buffer;
}

type Call = (message: Echo) => Promise<Echo>;

const options = JSON.parse(process.argv[2] ?? '') as StartNodeOptions;
const SCHEMA = 'syntax = "proto3"; message Echo { uint32 serial = 1; bytes data = 2; }';
const Wire = protobuf.parse(SCHEMA).root.lookupType('Echo');

async function dwcpCall(): Promise<Call> {
  const { defineActor, startNode } = await import('../../src/index.ts');
  const echo = defineActor<void, Echo, Echo>({
    name: 'echo',
    message: Wire,
    reply: Wire,
    initialState: () => {},
    behavior: (_state, message, { reply }) => reply(message),
  });
  const node = await startNode({ ...options, actors: [echo] });
  await node.ready();
  const actor = node.actor(echo, 'host-1');
  return (message) => actor.ask(message);
}

async function grpcCall(): Promise<Call> {
  const { openGrpcEnds } = await import('./grpc-ends.ts');
  const path = '/bench.Echo/Call';
  const encode = (message: Echo): Buffer => Wire.encode(message).finish() as Buffer;
  const decode = (bytes: Buffer): Echo => Wire.decode(bytes) as unknown as Echo;
  const echo: handleUnaryCall<Echo, Echo> = ({ request }, done) => done(null, request);
  const client = await openGrpcEnds(options, (server) => {
    server.register(path, echo, encode, decode, 'unary');
  });
  return (message) =>
    new Promise((resolve, reject) => {
      client.makeUnaryRequest(path, encode, decode, message, (error, reply) =>
        reply === undefined ? reject(error) : resolve(reply),
      );
    });
}

async function measure(call: Call, { calls, payloadBytes }: AskOrder): Promise<AskAnswer> {
  const data = randomBytes(payloadBytes);
  const tripsUs: number[] = [];
  for (let serial = 1; serial <= calls; serial += 1) {
    const startedMs = performance.now();
    const reply = await call({ serial, data });
    tripsUs.push((performance.now() - startedMs) * 1000);
    assert(reply.serial === serial && data.equals(reply.data), `call ${serial} was echoed`);
  }
  return { medianUs: median(tripsUs), p99Us: quantile(tripsUs, 0.99) };
}

process.once('disconnect', () => process.exit());
const call = await (process.argv[3] === 'grpc' ? grpcCall() : dwcpCall());
process.on('message', async (order: AskOrder) => process.send?.(await measure(call, order)));
process.send?.('ready');
