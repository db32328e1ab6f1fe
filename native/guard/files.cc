#include "guard/files.h"

#include <sys/stat.h>

#include <algorithm>

#include "guard/mounts.h"
#include "guard/process.h"
#include "guard/system.h"

namespace dwcp {
namespace {

// A mount that was detached since the last look is no longer listed, so what was known counts.
void FindFileSystem(const Writer& writer, int fd, std::vector<Mount>& mounts, File& file) {
  for (const Output& known : writer.outputs) {
    const bool is_same = known.file.mount_id == file.mount_id && known.file.inode == file.inode;
    if (!is_same || known.fd != fd) continue;
    file.file_system = known.file.file_system;
    file.type = known.file.type;
    return;
  }
  if (mounts.empty()) mounts = MountsOf(writer.id.pid);
  for (const Mount& mount : mounts) {
    if (mount.id != file.mount_id) continue;
    file.file_system = mount.file_system;
    file.type = mount.type;
  }
}

// Only a file system in memory is asked what kind of file it is. Device nodes are on those.
bool MayBeStorage(const std::string& link, File& file) {
  struct stat status {};
  if (file.type != "tmpfs" && file.type != "devtmpfs") return file.type != "devpts";
  if (stat(link.c_str(), &status) != 0) return true;
  if (S_ISBLK(status.st_mode)) file.device = status.st_rdev;
  return S_ISBLK(status.st_mode) || S_ISREG(status.st_mode);
}

std::optional<Output> Inspect(const Writer& writer, int fd, std::vector<Mount>& mounts) {
  const std::string link = ProcPath(writer.id.pid, "fd/" + std::to_string(fd));
  Output output;
  output.fd = fd;
  File& file = output.file;
  file.path = ReadLink(link);
  if (file.path[0] != '/' || EndsWith(file.path, " (deleted)")) return std::nullopt;
  const DescriptorInfo info = ReadDescriptorInfo(writer.id.pid, fd);
  if ((info.flags & O_ACCMODE) == O_RDONLY) return std::nullopt;
  file.flags = info.flags;
  file.mount_id = info.mount_id;
  file.inode = info.inode;
  // A pid file's lock keeps no other host out.
  file.is_locked = info.is_locked && !IsWithin(file.path, "/run");
  FindFileSystem(writer, fd, mounts, file);
  if (!MayBeStorage(link, file)) return std::nullopt;
  return output;
}

}  // namespace

void UpdateFiles(Writer& writer) {
  if (!Exists(writer.id)) return;
  const std::string directory = ProcPath(writer.id.pid, "fd");
  std::vector<Mount> mounts;
  std::vector<Output> outputs;
  for (const std::string& name : ListDirectory(directory)) {
    if (const auto output = Inspect(writer, std::stoi(name), mounts)) outputs.push_back(*output);
  }
  // It may have exited half-way through the list.
  if (ListDirectory(directory).empty() || !Exists(writer.id)) return;
  // swtpm gives up its lock for a migration, without a flush.
  for (Output known : writer.outputs) {
    const auto is_same = [&](const Output& each) { return each.file.path == known.file.path; };
    if (!IsSwtpmLock(known.file) || std::any_of(outputs.begin(), outputs.end(), is_same)) continue;
    known.fd = -1;
    known.file.is_locked = false;
    outputs.push_back(known);
  }
  writer.outputs = std::move(outputs);
}

bool IsSwtpmLock(const File& file) { return BaseName(file.path) == kSwtpmLock; }

}  // namespace dwcp
