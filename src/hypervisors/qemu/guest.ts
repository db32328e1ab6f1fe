export { RealQemuGuest as QemuGuest } from './real/guest.ts';
