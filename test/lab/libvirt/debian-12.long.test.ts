import { test } from 'node:test';
import { withStockLab } from '../../../bench/libvirt/stock/lab.ts';
import { migratesTwice } from './gate/example.ts';
import { followsVirsh } from './gate/lifecycle.ts';

test('on Debian 12, a stock domain migrates twice', () =>
  withStockLab({ release: 12 }, migratesTwice));

test('on Debian 12, libvirt starts no second copy', () =>
  withStockLab({ release: 12 }, followsVirsh));
