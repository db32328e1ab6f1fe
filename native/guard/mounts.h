// The mounts that a process sees. Reading them does not wait for their storage.
#pragma once
#include <cstdint>
#include <string>
#include <vector>

namespace dwcp {

struct Mount {
  int id = 0;
  uint64_t file_system = 0;
  // The directory of the file system that is mounted, and where.
  std::string root;
  std::string point;
  std::string type;
  // Those of the file system, each between two commas.
  std::string options;
};

std::vector<Mount> MountsOf(int pid);

// The mount of this process through which a path without symbolic links leads.
Mount MountAt(const std::string& path);

// What /proc/PID/fdinfo says of a descriptor. A number is 0 where it does not say.
struct DescriptorInfo {
  int flags = 0;
  int mount_id = 0;
  uint64_t inode = 0;
  // It has the lock that QEMU takes for writing, or one that includes it.
  bool is_locked = false;
};
DescriptorInfo ReadDescriptorInfo(int pid, int fd);

// As "8:16".
std::string DeviceText(uint64_t device);
uint64_t ParseDevice(const std::string& text);

}  // namespace dwcp
