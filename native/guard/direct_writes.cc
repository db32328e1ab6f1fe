#include "guard/direct_writes.h"

#include <sys/sysmacros.h>

#include "guard/block_device.h"
#include "guard/pinned_file.h"
#include "guard/process.h"

namespace dwcp {
namespace {

constexpr off_t kFirstMarkByte = off_t{1} << 62;
constexpr int kFdBits = 24;

bool UsesAsynchronousIo(int pid) {
  for (const std::string& name : ListDirectory(ProcPath(pid, "fd"))) {
    if (ReadLink(ProcPath(pid, "fd/" + name)) == "anon_inode:[io_uring]") return true;
  }
  // A process that is exiting has no mappings to go by.
  const std::string maps = ReadText(ProcPath(pid, "maps"));
  return maps.empty() || maps.find(" /[aio]") != std::string::npos;
}

bool WaitsInRead(const Descriptor& pin) {
  char byte;
  [[maybe_unused]] const ssize_t ignored = read(Reopen(pin, O_RDONLY).fd(), &byte, 1);
  return true;
}

// This changes no data. At most it reserves the first block.
bool WaitsInAllocation(const Descriptor& pin) {
  const Descriptor file = Reopen(pin, O_WRONLY);
  return fallocate(file.fd(), FALLOC_FL_KEEP_SIZE, 0, 1) == 0 || errno == ENOSPC || errno == EDQUOT;
}

bool HasNoFuseRequest(uint64_t file_system) {
  const std::string connection = std::to_string(major(file_system) << 20 | minor(file_system));
  return ReadText("/sys/fs/fuse/connections/" + connection + "/waiting") == "0\n";
}

}  // namespace

DirectWrites::Proof DirectWrites::ProofFor(const std::string& type) {
  const auto is_among = [&](const std::set<std::string>& types) { return types.count(type) > 0; };
  // These finish a write within its call, or wait for it in fsync.
  if (is_among({"tmpfs", "zfs", "btrfs"})) return Proof::kNotNeeded;
  // These call the kernel's inode_dio_wait before a buffered read, or before an allocation.
  if (is_among({"nfs", "nfs4", "ceph", "gfs2"})) return Proof::kBufferedRead;
  if (is_among({"ext4", "xfs", "ocfs2", "overlay"})) return Proof::kAllocation;
  return StartsWith(type, "fuse") || type == "virtiofs" ? Proof::kIdleFuse : Proof::kLastClose;
}

DirectWrites::DirectWrites(const ProcessId& id, const Output& output, uint64_t device,
                           bool is_alive)
    : file_system_(output.file.file_system), device_(device), is_alive_(is_alive) {
  const int flags = output.file.flags;
  if ((flags & O_DIRECT) == 0 || (is_alive && !UsesAsynchronousIo(id.pid))) return;
  proof_ = device == 0 ? ProofFor(output.file.type) : Proof::kIdleDevice;
  if (proof_ == Proof::kNotNeeded || proof_ == Proof::kBufferedRead) return;
  mark_.l_type = (flags & O_ACCMODE) == O_WRONLY ? F_WRLCK : F_RDLCK;
  mark_.l_start = kFirstMarkByte + (off_t{id.pid} << kFdBits) + output.fd;
  mark_.l_len = 1;
  if (!is_alive) return;
  if (device != 0 && IsThrottled(id, device)) proof_ = Proof::kLastClose;
  WithDescriptor(id, output.fd,
                 [&](int copy) { has_marked_ = fcntl(copy, F_OFD_SETLK, &mark_) == 0; });
}

bool DirectWrites::IsMarked(const Descriptor& pin) const {
  struct flock conflict = mark_;
  conflict.l_type = F_WRLCK;
  if (fcntl(Reopen(pin, O_RDONLY).fd(), F_OFD_GETLK, &conflict) != 0) ThrowErrno("F_OFD_GETLK");
  return conflict.l_type != F_UNLCK;
}

bool DirectWrites::HaveEnded(const Descriptor& pin) const {
  if (proof_ == Proof::kNotNeeded) return true;
  if (proof_ == Proof::kBufferedRead) return WaitsInRead(pin);
  if (has_marked_ && !IsMarked(pin)) return true;
  // An earlier guard has marked and killed it, and nothing says any more whether it was throttled.
  if (!is_alive_ && IsMarked(pin)) return false;
  if (proof_ == Proof::kAllocation) return WaitsInAllocation(pin);
  if (proof_ == Proof::kIdleDevice) return StaysIdle(pin, device_);
  if (proof_ == Proof::kIdleFuse) return HasNoFuseRequest(file_system_);
  return !is_alive_;
}

}  // namespace dwcp
