/** `npm run lab:rdma -- COMMAND...`: runs the command on an emulated host that has an RDMA device (rxe0, soft-RoCE). */
import { labCommand } from '../emulated/command.ts';

/**
 * GID 1 becomes 10.7.0.1 as RoCE v2. An interface MTU of 4500 allows the largest RDMA path MTU,
 * 4096.
 */
const NETWORK = `
set -e
ip -batch - <<END
link set lo up
link add va mtu 4500 type veth peer name vb mtu 4500
addr add 10.7.0.1/24 dev va
link set va up
link set vb up
END
rdma link add rxe0 type rxe netdev va
for try in 0 1 2 3 4 5 6 7 8 9; do
  read -r state < /sys/class/infiniband/rxe0/ports/1/state
  test "$state" = "4: ACTIVE" && exit 0
  sleep 0.2
done
echo "rxe0 is in state $state" >&2
exit 1
`;

await labCommand({
  name: 'rdma',
  // The usual kernel is too old for a QEMU's direct path.
  guest: process.env['DWCP_LAB_KERNEL'] === 'recent' ? 'recent-lab' : 'lab',
  hardware: ['-cpu', 'max', '-smp', '2'],
  // With two CPUs the guest sometimes crashes while booting on a busy host, because one CPU runs
  // stale code.
  bootsMax: 3,
  setUp: NETWORK,
  environment: { LAB_DEVICE: 'rxe0', LAB_ADDRESS: '10.7.0.1' },
  defaultLimitSec: 600,
});
