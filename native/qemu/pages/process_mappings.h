// Reads the list of another process's memory mappings.
#pragma once
#include <sys/sysmacros.h>
#include <sys/types.h>

#include <cinttypes>
#include <cstdio>
#include <fstream>
#include <string>
#include <vector>

namespace dwcp::qemu {

struct ProcessMapping {
  uint64_t start, end;
  bool is_writable;
  uint64_t file_offset;
  dev_t device;
  uint64_t inode;  // 0 for anonymous memory
  std::string name;
};

// In the order of their addresses. Empty if the process is gone or may not be inspected.
inline std::vector<ProcessMapping> ReadMappings(pid_t pid) {
  std::vector<ProcessMapping> mappings;
  std::ifstream maps("/proc/" + std::to_string(pid) + "/maps");
  for (std::string line; std::getline(maps, line);) {
    uint64_t start, end, offset, inode;
    unsigned major, minor;
    char rights[5];
    int name_at = 0;
    const int fields =
        std::sscanf(line.c_str(), "%" SCNx64 "-%" SCNx64 " %4s %" SCNx64 " %x:%x %" SCNu64 " %n",
                    &start, &end, rights, &offset, &major, &minor, &inode, &name_at);
    if (fields != 7) continue;
    mappings.push_back(
        {start, end, rights[1] == 'w', offset, makedev(major, minor), inode, line.substr(name_at)});
  }
  return mappings;
}

}  // namespace dwcp::qemu
