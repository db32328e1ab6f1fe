/**
 * The device that this directory's tests use. The lab sets it, or the user does on a machine with a
 * real RDMA NIC.
 */
import { assert } from '../../src/util/assert.ts';

export interface LabDevice {
  /** The device's name in libibverbs. */
  readonly name: string;
  /** The IP address of the underlying network interface. */
  readonly address: string;
}

export function labDevice(): LabDevice {
  const { LAB_DEVICE: name, LAB_ADDRESS: address } = process.env;
  assert(
    name !== undefined && address !== undefined,
    'these tests run in the lab: npm run test:rdma',
  );
  return { name, address };
}
