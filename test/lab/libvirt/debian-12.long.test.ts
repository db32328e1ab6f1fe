import { test } from 'node:test';
import { withLibvirtCluster } from '../../../bench/libvirt/cluster/lab.ts';
import { migratesTwice } from './gate/example.ts';
import { followsVirsh } from './gate/lifecycle.ts';

test('on Debian 12, a stock domain migrates twice', () =>
  withLibvirtCluster({ release: 12 }, migratesTwice));

test('on Debian 12, libvirt cannot start a second copy of a managed domain', () =>
  withLibvirtCluster({ release: 12 }, followsVirsh));
