/** Import this before the simulator, so that it saves these functions without their tripwires. */
import childProcess from 'node:child_process';
import crypto, { pbkdf2 } from 'node:crypto';
import dgram from 'node:dgram';
import dns from 'node:dns';
import fs from 'node:fs';
import http from 'node:http';
import net from 'node:net';
import { promisify } from 'node:util';
import workerThreads from 'node:worker_threads';

export const realSetTimeout: typeof setTimeout = setTimeout;

export const early = {
  childProcess: { ...childProcess } as typeof childProcess,
  dgram: { ...dgram } as typeof dgram,
  dns: { ...dns } as typeof dns,
  fs: { ...fs } as typeof fs,
  files: { ...fs.promises } as typeof fs.promises,
  http: { ...http } as typeof http,
  net: { ...net } as typeof net,
  Worker: workerThreads.Worker as typeof workerThreads.Worker,
  kill: process.kill as typeof process.kill,
  fetch: fetch as typeof fetch,
  execFile: promisify(childProcess.execFile) as (file: string, args: string[]) => Promise<unknown>,
  pbkdf2: promisify(pbkdf2) as (...args: unknown[]) => Promise<unknown>,
  randomBytes: promisify(crypto.randomBytes) as (size: number) => Promise<unknown>,
};
