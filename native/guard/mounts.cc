#include "guard/mounts.h"

#include <sys/sysmacros.h>

#include <algorithm>

#include "guard/process.h"
#include "guard/system.h"

namespace dwcp {
namespace {

constexpr uint64_t kWriteLockByte = 101;

// The kernel writes a space in a path as \040.
std::string Unescape(std::string path) {
  for (size_t at = 0; (at = path.find('\\', at)) != std::string::npos; ++at) {
    path.replace(at, 4, 1, static_cast<char>(std::stoi(path.substr(at + 1, 3), nullptr, 8)));
  }
  return path;
}

// A lock's line ends with its first and last byte.
bool HasWriteLockByte(const std::vector<std::string>& words) {
  const std::string& last = words.back();
  return std::stoull(words.at(words.size() - 2)) <= kWriteLockByte &&
         (last == "EOF" || std::stoull(last) >= kWriteLockByte);
}

}  // namespace

std::vector<Mount> MountsOf(int pid) {
  std::vector<Mount> mounts;
  for (const std::string& line : Split(ReadText(ProcPath(pid, "mountinfo")), "\n")) {
    const std::vector<std::string> words = Split(line, " ");
    const auto dash = std::find(words.begin(), words.end(), "-");
    mounts.push_back({std::stoi(words.at(0)), ParseDevice(words.at(2)), Unescape(words.at(3)),
                      Unescape(words.at(4)), words.at(dash - words.begin() + 1),
                      ',' + words.back() + ','});
  }
  return mounts;
}

Mount MountAt(const std::string& path) {
  Mount found;
  for (const Mount& mount : MountsOf(getpid())) {
    if (IsWithin(path, mount.point) && mount.point.size() >= found.point.size()) found = mount;
  }
  return found;
}

DescriptorInfo ReadDescriptorInfo(int pid, int fd) {
  DescriptorInfo info;
  const std::string text = ReadText(ProcPath(pid, "fdinfo/" + std::to_string(fd)));
  for (const std::string& line : Split(text, "\n")) {
    const std::vector<std::string> words = Split(line);
    if (words.size() < 2) continue;
    if (words[0] == "flags:") info.flags = std::stoi(words[1], nullptr, 8);
    if (words[0] == "mnt_id:") info.mount_id = std::stoi(words[1]);
    if (words[0] == "ino:") info.inode = std::stoull(words[1]);
    if (words[0] == "lock:") info.is_locked |= HasWriteLockByte(words);
  }
  return info;
}

std::string DeviceText(uint64_t device) {
  return std::to_string(major(device)) + ':' + std::to_string(minor(device));
}

uint64_t ParseDevice(const std::string& text) {
  return makedev(std::stoul(text), std::stoul(text.substr(text.find(':') + 1)));
}

}  // namespace dwcp
