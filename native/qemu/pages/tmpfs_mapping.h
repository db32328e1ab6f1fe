// Tells which pages of another process's mapping are holes in a tmpfs file. Reading such a page
// through the mapping would allocate it.
#pragma once
#include <fcntl.h>
#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <cerrno>
#include <cinttypes>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <optional>
#include <string>

#include "memory/region.h"

namespace dwcp::qemu {

// The path in `process`/fd of that file, if it is a regular file on a tmpfs.
inline std::optional<std::string> FindTmpfsFile(const std::string& process, const std::string& name,
                                                dev_t device, ino_t inode) {
  namespace fs = std::filesystem;
  std::error_code error, ignored;
  for (fs::directory_iterator each(process + "/fd", error);
       !error && each != fs::directory_iterator(); each.increment(error)) {
    // The name comes first, because looking at a disk image can wait for its storage.
    if (fs::read_symlink(each->path(), ignored) != name) continue;
    const char* path = each->path().c_str();
    struct stat file;
    struct statfs system;
    if (stat(path, &file) != 0 || file.st_dev != device || file.st_ino != inode) continue;
    if (S_ISREG(file.st_mode) && statfs(path, &system) == 0 && system.f_type == TMPFS_MAGIC)
      return path;
  }
  return std::nullopt;
}

struct TmpfsMapping {
  // Empty unless one mapping holds all the pages, and the process has its file open.
  static std::optional<TmpfsMapping> Find(pid_t pid, uint64_t address, uint64_t pages) {
    const std::string process = "/proc/" + std::to_string(pid);
    std::ifstream maps(process + "/maps");
    for (std::string line; std::getline(maps, line);) {
      uint64_t start, end, offset, inode;
      unsigned major, minor;
      int name_at = 0;
      const int fields =
          std::sscanf(line.c_str(), "%" SCNx64 "-%" SCNx64 " %*s %" SCNx64 " %x:%x %" SCNu64 " %n",
                      &start, &end, &offset, &major, &minor, &inode, &name_at);
      if (fields != 6 || address < start || address + pages * kPageBytes > end) continue;
      const auto path = FindTmpfsFile(process, line.substr(name_at), makedev(major, minor), inode);
      if (path) return TmpfsMapping{*path, start, offset};
    }
    return std::nullopt;
  }

  // Calls `found(index)` for those of the `count` pages from `address` that are no holes. Returns
  // false if it cannot tell. The file is not kept open, or its memory would outlive the process.
  template <typename Found>
  bool ForEachDataPage(uint64_t address, uint64_t count, Found found) const {
    const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0) return false;
    const uint64_t first = (file_offset + address - start_address) / kPageBytes;
    bool is_known = true;
    for (uint64_t index = 0; index < count; index++) {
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
  uint64_t start_address;
  uint64_t file_offset;
};

}  // namespace dwcp::qemu
