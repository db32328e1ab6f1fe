#include "guard/flush.h"

#include <sys/fsuid.h>
#include <sys/stat.h>
#include <sys/syscall.h>

#include <chrono>
#include <thread>

#include "guard/system.h"

namespace dwcp {
namespace {

constexpr std::chrono::milliseconds kRetryDelay(100);

void SyncFile(const std::string& path) {
  // Opening any other kind of device could have an effect, so the type is checked first.
  const Descriptor found(open(path.c_str(), O_PATH | O_CLOEXEC), "open");
  struct stat status {};
  if (fstat(found.fd(), &status) != 0) throw std::system_error(errno, std::generic_category());
  if (!S_ISREG(status.st_mode) && !S_ISBLK(status.st_mode) && !S_ISDIR(status.st_mode)) return;
  const std::string same = "/proc/self/fd/" + std::to_string(found.fd());
  const Descriptor file(open(same.c_str(), O_RDONLY | O_CLOEXEC), "open");
  // NFS goes on with the direct writes of a killed process. A buffered read waits for them.
  char byte;
  [[maybe_unused]] const ssize_t ignored = read(file.fd(), &byte, 1);
  if (fsync(file.fd()) != 0) throw std::system_error(errno, std::generic_category(), "fsync");
}

// The file or its device is gone, or takes no writes.
bool HasNothingToFlush(int error) {
  return std::set{ENOENT, ESTALE, ENXIO, ENOMEDIUM, EINVAL, EROFS}.count(error) > 0;
}

// A file server may squash root, and a process may have got a file that its user cannot open.
void SwitchAccount(const std::vector<uint32_t>& account) {
  if (static_cast<uid_t>(setfsuid(geteuid())) != geteuid()) return;
  // glibc's setgroups would change every thread.
  syscall(SYS_setgroups, account.size() - 1, account.data() + 1);
  setfsgid(account[1]);
  setfsuid(account[0]);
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
      if (!is_first) std::this_thread::sleep_for(kRetryDelay);
    }
  }
}

}  // namespace

void Flush(const Writer& writer) {
  for (const std::string& path : writer.files) {
    std::vector<std::string> names;
    if (path.back() == '/') Repeat(writer, path, [&] { names = ListDirectory(path); });
    names.emplace_back();  // the path itself
    for (const std::string& name : names)
      Repeat(writer, path + name, [&] { SyncFile(path + name); });
  }
}

}  // namespace dwcp
