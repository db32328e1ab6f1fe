/**
 * Three hosts on two links of the lab. Host a has a link to each of the others, and routes between them.
 *
 *   b --- a --- c
 */
import { execFileSync } from 'node:child_process';
import type { WanShape } from '../../../src/lab/wan/profiles.ts';
import { withWan } from '../../../src/lab/wan/wan.ts';
import { ip } from '../../wan/guest-lan.ts';

export interface Star {
  readonly addresses: Readonly<Record<string, string>>;
  /** The prefix that runs a command on each host. */
  readonly enter: Readonly<Record<string, readonly string[]>>;
}

/** Every link of the lab begins with the same two addresses. */
const ADDRESS_C = '10.213.79.3';

export function withStar<T>(profile: WanShape, work: (star: Star) => Promise<T>): Promise<T> {
  return withWan({ profile }, (toB) =>
    withWan({ profile, seed: 2 }, (toC) => {
      ip('-n', toC.a, 'link', 'set', 'wan', 'down');
      ip('-n', toC.a, 'link', 'set', 'wan', 'name', 'wan-c');
      ip('-n', toC.a, 'link', 'set', 'wan-c', 'netns', toB.a);
      ip('-n', toB.a, 'link', 'set', 'wan-c', 'up');
      ip('-n', toB.a, 'route', 'add', ADDRESS_C, 'dev', 'wan-c', 'src', toB.addresses.a);
      ip('-n', toC.b, 'address', 'flush', 'dev', 'wan');
      ip('-n', toC.b, 'address', 'add', `${ADDRESS_C}/24`, 'dev', 'wan');
      const [enter = '', ...args] = toB.enter.a;
      execFileSync(enter, [...args, 'sh', '-c', 'echo 1 > /proc/sys/net/ipv4/ip_forward']);
      return work({
        addresses: { ...toB.addresses, c: ADDRESS_C },
        enter: { ...toB.enter, c: toC.enter.b },
      });
    }),
  );
}
