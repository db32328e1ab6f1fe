#include "guard/pinned_file.h"

#include <sys/stat.h>

#include "guard/mounts.h"
#include "guard/process.h"

namespace dwcp {
namespace {

Pin PinPath(const std::string& path) {
  const int fd = open(path.c_str(), O_PATH | O_CLOEXEC);
  if (fd >= 0) return std::make_unique<Descriptor>(fd, "open");
  if (errno != ESTALE && errno != ENOTDIR) RequireGone(path);
  return nullptr;
}

// Not by fstat, whose device number is another on btrfs and overlayfs.
bool IsOn(const Descriptor& pin, uint64_t file_system) {
  const int mount_id = ReadDescriptorInfo(getpid(), pin.fd()).mount_id;
  for (const Mount& mount : MountsOf(getpid())) {
    if (mount.id == mount_id) return mount.file_system == file_system;
  }
  return false;
}

bool IsSame(const Descriptor& pin, const File& file) {
  // Release 0.4.0 saved nothing but the name.
  if (file.mount_id == 0) return true;
  if (file.device != 0) {
    struct stat status {};
    return fstat(pin.fd(), &status) == 0 && S_ISBLK(status.st_mode) &&
           status.st_rdev == file.device;
  }
  const uint64_t inode = ReadDescriptorInfo(getpid(), pin.fd()).inode;
  return inode != 0 && inode == file.inode && IsOn(pin, file.file_system);
}

}  // namespace

Pin PinByDescriptor(const ProcessId& id, const Output& output) {
  if (output.fd < 0 || !Exists(id)) return nullptr;
  Pin pin = PinPath(ProcPath(id.pid, "fd/" + std::to_string(output.fd)));
  if (!pin || !Exists(id)) return nullptr;
  const DescriptorInfo info = ReadDescriptorInfo(getpid(), pin->fd());
  if (info.mount_id != output.file.mount_id || info.inode != output.file.inode) return nullptr;
  return pin;
}

Pin PinByName(const std::string& path, const File& file) {
  Pin pin = PinPath(path);
  return pin && IsSame(*pin, file) ? std::move(pin) : nullptr;
}

Pin PinFileSystem(const File& file) {
  for (const Mount& mount : MountsOf(getpid())) {
    if (mount.file_system != file.file_system) continue;
    Pin pin = PinPath(mount.point);
    if (pin && IsOn(*pin, file.file_system)) return pin;
  }
  return nullptr;
}

std::string PathOf(const Descriptor& pin) { return "/proc/self/fd/" + std::to_string(pin.fd()); }

Descriptor Reopen(const Descriptor& pin, int flags) {
  return {open(PathOf(pin).c_str(), flags | O_CLOEXEC), "open"};
}

}  // namespace dwcp
