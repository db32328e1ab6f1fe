/** A program that starts a host with a process on it, prints what must not outlive it, and waits. */
import { tmpdir } from 'node:os';
import { startHosts } from '../separate-hosts.ts';

const host = (await startHosts({ nodes: ['a'] })).host('a');
const daemon = Number(await host.run('sh', '-c', 'setsid sleep 600 >/dev/null 2>&1 & echo $!'));
console.log(JSON.stringify({ pids: [process.pid, host.pid, daemon], directory: tmpdir() }));
