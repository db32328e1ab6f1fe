/**
 * `npm run lab:kvm -- COMMAND...`: runs the command on an emulated host that has a working /dev/kvm. QEMU emulates
 * AMD's SVM with nested paging, and Debian's kernel runs its real kvm_amd on that. $LAB_SLOW_DISK is an empty block
 * device whose reads are throttled.
 */
import { labCommand, ONE_PROCESSOR } from '../emulated/command.ts';

const SLOW_DISK_BYTES = 8 * 2 ** 20;
const SLOW_READ_BYTES_PER_SEC = 512 * 2 ** 10;

/** `snapshot=on` keeps what is written in a temporary file that has no name. */
const SLOW_DISK = [
  ...['if=none', 'id=slow', 'driver=null-co', 'read-zeroes=on', `size=${SLOW_DISK_BYTES}`],
  ...['snapshot=on', `throttling.bps-read=${SLOW_READ_BYTES_PER_SEC}`],
];

await labCommand({
  name: 'kvm',
  guest: 'kvm-lab',
  hardware: [
    ...ONE_PROCESSOR,
    ...['-drive', SLOW_DISK.join(','), '-device', 'virtio-blk-pci,drive=slow'],
  ],
  bootsMax: 1,
  setUp: 'ip link set lo up && test -c /dev/kvm && test -b /dev/vda',
  // The checkout was built outside, and nothing can be fetched from inside.
  environment: { LAB_SLOW_DISK: '/dev/vda', DWCP_NO_SETUP: '1' },
  defaultLimitSec: 3600,
});
