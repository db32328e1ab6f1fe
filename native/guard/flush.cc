#include "guard/flush.h"

#include <grp.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/sysmacros.h>

#include <csignal>

#include "guard/block_device.h"
#include "guard/connections.h"
#include "guard/direct_writes.h"
#include "guard/files.h"
#include "guard/mounts.h"
#include "guard/pinned_file.h"
#include "guard/threads.h"

namespace dwcp {
namespace {

constexpr useconds_t kPollUs = 10'000;
constexpr useconds_t kRetryUs = 100'000;

template <typename Condition>
void Await(Condition is_true) {
  while (!is_true()) usleep(kPollUs);
}

// The file or its device is gone, or takes no writes.
bool HasNothingToFlush(int error) {
  return std::set{ENOENT, ESTALE, ENXIO, ENOMEDIUM, EINVAL, EROFS}.count(error) > 0;
}

// A file server may squash root, and a process may have got a file that its user cannot open.
void SwitchAccount(const std::vector<uint32_t>& account) {
  if (static_cast<uid_t>(setfsuid(geteuid())) == geteuid()) {
    setgroups(account.size() - 1, account.data() + 1);
    setfsgid(account[1]);
    setfsuid(account[0]);
  }
  // A change of credentials clears it.
  prctl(PR_SET_PDEATHSIG, SIGKILL);
}

// A failed write is reported once. The next attempt shows whether any is still cached.
template <typename Attempt>
void Repeat(const Writer& writer, const std::string& path, Attempt attempt) {
  for (bool is_first = true;; is_first = false) {
    try {
      return attempt();
    } catch (const std::system_error& error) {
      if (HasNothingToFlush(error.code().value())) return;
      if (error.code().value() == EACCES) SwitchAccount(writer.account);
      if (is_first) Log("flushing " + path + " again, after " + error.what());
      if (!is_first) usleep(kRetryUs);
    }
  }
}

// The type and the device number, which no server has to be asked for.
struct statx KindOf(const Descriptor& pin) {
  struct statx kind {};
  if (statx(pin.fd(), "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_TYPE, &kind) != 0) {
    ThrowErrno("statx");
  }
  return kind;
}

uint64_t BlockDeviceOf(const Descriptor& pin) {
  const struct statx kind = KindOf(pin);
  return S_ISBLK(kind.stx_mode) ? makedev(kind.stx_rdev_major, kind.stx_rdev_minor) : 0;
}

void Sync(const Descriptor& pin) {
  // Opening any other kind of device could have an effect.
  const unsigned mode = KindOf(pin).stx_mode;
  if (!S_ISREG(mode) && !S_ISBLK(mode) && !S_ISDIR(mode)) return;
  if (fsync(Reopen(pin, O_RDONLY).fd()) != 0) ThrowErrno("fsync");
  // With nothing to write, fsync succeeds during an outage too. Such a VM is held, and so not
  // killed for its locks.
  if (S_ISBLK(mode)) return ReadDirectly(pin);
  struct statfs ignored {};
  fstatfs(pin.fd(), &ignored);
}

void SyncFileSystem(const Descriptor& pin) {
  if (syncfs(Reopen(pin, O_RDONLY).fd()) != 0) ThrowErrno("syncfs");
}

void SyncSwtpmState(const Writer& writer, const File& lock, const Descriptor& pin) {
  const std::string path = ParentOf(lock.path);
  const int fd = open(path.c_str(), O_PATH | O_CLOEXEC);
  if (fd < 0) return SyncFileSystem(pin);
  const Descriptor directory(fd, "open");
  const std::string inside = PathOf(directory) + '/';
  if (!PinByName(inside + kSwtpmLock, lock)) return SyncFileSystem(pin);
  for (const std::string& name : ListDirectory(inside)) {
    Repeat(writer, path + '/' + name, [&] {
      Sync({open((inside + name).c_str(), O_PATH | O_CLOEXEC), "open"});
    });
  }
  Sync(directory);
}

// For a process that has exited. Returns null once it has flushed the file by other means.
Pin FindClosedFile(const File& file) {
  for (bool is_first = true;; is_first = false) {
    if (Pin pin = PinByName(file.path, file)) return pin;
    // A list of release 0.4.0 has nothing else to go by, and a file in memory has no storage.
    if (file.mount_id == 0 || (file.type == "tmpfs" && file.device == 0)) return nullptr;
    if (file.device != 0) {
      if (Pin pin = PinByName("/dev/block/" + DeviceText(file.device), file)) return pin;
      if (ReadLink(SysfsDirectory(file.device)).empty()) return nullptr;
    } else if (const Pin mount = PinFileSystem(file)) {
      // It was renamed or deleted.
      SyncFileSystem(*mount);
      return nullptr;
    }
    if (is_first) Log("cannot flush " + file.path + ", because its storage is no longer there");
    usleep(kRetryUs);
  }
}

void FlushFile(const Writer& writer, const Output& output, FlushProgress& progress) {
  const File& file = output.file;
  Pin pin = PinByDescriptor(writer.id, output);
  progress.device = file.device;
  if (pin) Repeat(writer, file.path, [&] { progress.device = BlockDeviceOf(*pin); });
  const DirectWrites direct_writes(writer.id, output, progress.device, pin != nullptr);
  progress.needs_exit = direct_writes.needs_exit();
  progress.is_prepared = true;

  const auto is_at_rest = [&] { return progress.is_stopped && !MayStillWrite(writer.id, output); };
  Await(is_at_rest);
  if (!pin) Repeat(writer, file.path, [&] { pin = FindClosedFile(file); });
  if (!pin) return;
  // io_uring may hand a request that came back unfinished to a new thread.
  Repeat(writer, file.path,
         [&] { Await([&] { return direct_writes.HaveEnded(*pin) && is_at_rest(); }); });
  Repeat(writer, file.path,
         [&] { IsSwtpmLock(file) ? SyncSwtpmState(writer, file, *pin) : Sync(*pin); });
}

}  // namespace

void Flush(const Writer& writer, const Output& output, FlushProgress& progress) {
  if (output.peer) {
    progress.is_prepared = true;
    Await([&] {
      return progress.is_stopped && !MayStillWrite(writer.id, output) &&
             IsDelivered(writer.id, output);
    });
    // As for a file: a VM whose server is away is held, and so not killed for its locks.
    AwaitServer(writer.id, output);
  } else {
    FlushFile(writer, output, progress);
  }
  progress.is_flushed = true;
}

}  // namespace dwcp
