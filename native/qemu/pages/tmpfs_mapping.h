// Tells which pages of another process's mapping are holes in a tmpfs file. Reading such a page
// through the mapping would allocate it.
#pragma once
#include <fcntl.h>
#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <cerrno>
#include <filesystem>
#include <optional>
#include <string>

#include "memory/region.h"
#include "qemu/pages/process_mappings.h"

namespace dwcp::qemu {

inline bool IsFileOf(const ProcessMapping& mapping, const struct stat& file) {
  return file.st_dev == mapping.device && file.st_ino == mapping.inode;
}

// The path of the process's descriptor for the mapped file, if that is a regular file on a tmpfs.
inline std::optional<std::string> FindTmpfsFile(pid_t pid, const ProcessMapping& mapping) {
  namespace fs = std::filesystem;
  std::error_code error, ignored;
  for (fs::directory_iterator each("/proc/" + std::to_string(pid) + "/fd", error);
       !error && each != fs::directory_iterator(); each.increment(error)) {
    // The name comes first, because looking at a disk image can wait for its storage.
    if (fs::read_symlink(each->path(), ignored) != mapping.name) continue;
    const char* path = each->path().c_str();
    struct stat file;
    struct statfs system;
    if (stat(path, &file) != 0 || !IsFileOf(mapping, file)) continue;
    if (S_ISREG(file.st_mode) && statfs(path, &system) == 0 && system.f_type == TMPFS_MAGIC)
      return path;
  }
  return std::nullopt;
}

struct TmpfsMapping {
  // Empty unless one mapping holds all the pages, and the process has its file open.
  static std::optional<TmpfsMapping> Find(pid_t pid, uint64_t address, uint64_t pages) {
    for (const ProcessMapping& each : ReadMappings(pid)) {
      if (address < each.start || address + pages * kPageBytes > each.end) continue;
      if (const auto path = FindTmpfsFile(pid, each)) return TmpfsMapping{*path, each};
    }
    return std::nullopt;
  }

  // Calls `found(index)` for those of the `count` pages from `address` that are no holes. Returns
  // false if it cannot tell. The file is not kept open, or its memory would outlive the process.
  template <typename Found>
  bool ForEachDataPage(uint64_t address, uint64_t count, Found found) const {
    const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0) return false;
    const uint64_t first = (mapping.file_offset + address - mapping.start) / kPageBytes;
    // The process may have reused the descriptor.
    struct stat file;
    bool is_known = fstat(fd, &file) == 0 && IsFileOf(mapping, file);
    for (uint64_t index = 0; is_known && index < count; index++) {
      const off_t data = lseek(fd, static_cast<off_t>((first + index) * kPageBytes), SEEK_DATA);
      if (data < 0) {
        is_known = errno == ENXIO;
        break;
      }
      index = static_cast<uint64_t>(data) / kPageBytes - first;
      if (index < count) found(index);
    }
    close(fd);
    return is_known;
  }

  std::string path;
  ProcessMapping mapping;
};

}  // namespace dwcp::qemu
