#include "disk/written_files.h"

#include <sys/stat.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <fstream>

namespace dwcp::disk {
namespace {

namespace fs = std::filesystem;

// Empty if the process is gone.
std::string LinesOf(const fs::path& file, std::initializer_list<const char*> prefixes) {
  std::ifstream stream(file);
  std::string lines;
  for (std::string line; std::getline(stream, line);)
    for (const char* prefix : prefixes)
      if (line.rfind(prefix, 0) == 0) lines += line;
  return lines;
}

std::string TargetOf(const fs::path& link) {
  std::error_code error;
  return fs::read_symlink(link, error);
}

// Empty unless the descriptor may write to a file or a block device.
std::string WrittenPath(const fs::path& descriptor) {
  // The mode of the link tells how the file was opened.
  struct stat s;
  if (lstat(descriptor.c_str(), &s) != 0 || (s.st_mode & S_IWUSR) == 0) return {};
  const std::string path = TargetOf(descriptor);
  const auto starts_with = [&](const char* prefix) { return path.rfind(prefix, 0) == 0; };
  if (!starts_with("/") || starts_with("/memfd:") || starts_with("/proc/") || starts_with("/sys/"))
    return {};
  const bool is_character_device =
      starts_with("/dev/") && stat(descriptor.c_str(), &s) == 0 && S_ISCHR(s.st_mode);
  return is_character_device ? "" : path;
}

std::string Describe(const fs::path& process, const std::string& own_network) {
  std::string files;
  int count = 0;
  std::error_code error;
  for (fs::directory_iterator each(process / "fd", error), end; !error && each != end;
       each.increment(error)) {
    const std::string path = WrittenPath(each->path());
    if (path.empty()) continue;
    const std::string fd = each->path().filename();
    files += fd + '\0' + path + '\0' + LinesOf(process / "fdinfo" / fd, {"mnt_id", "ino"}) + '\0';
    count++;
  }
  // The kernel guards this link as it does those of the descriptors.
  const std::string network = fs::read_symlink(process / "ns/net", error);
  if (error == std::errc::no_such_file_or_directory) return {};
  if (error && count == 0) count = -1;
  const bool is_contained = !error && network != own_network;
  return process.filename().string() + '\0' + LinesOf(process / "stat", {""}) + '\0' +
         TargetOf(process / "exe") + '\0' + std::to_string(is_contained) + '\0' +
         std::to_string(count) + '\0' + files;
}

}  // namespace

std::string FindWrittenFiles(const std::vector<int64_t>& skipped_pids) {
  const std::string own_network = TargetOf("/proc/self/ns/net");
  std::string answer;
  for (const fs::directory_entry& each : fs::directory_iterator("/proc")) {
    const int64_t pid = std::atoll(each.path().filename().c_str());
    if (pid > 0 && std::count(skipped_pids.begin(), skipped_pids.end(), pid) == 0)
      answer += Describe(each.path(), own_network);
  }
  return answer;
}

}  // namespace dwcp::disk
