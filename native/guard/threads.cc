#include "guard/threads.h"

#include <sys/syscall.h>

#include "guard/files.h"
#include "guard/process.h"
#include "guard/system.h"

namespace dwcp {
namespace {

// PF_IO_WORKER of the kernel.
constexpr unsigned kIsIoWorker = 0x10;

// The freezer and SIGKILL both end every interruptible sleep. So the only one left is the
// freezer's.
bool IsAtRest(const Stat& stat) {
  return std::string_view("STt").find(stat.state) != std::string_view::npos;
}

bool MayThreadWrite(const std::string& thread, const Output& output) {
  const Stat before = ReadStat(thread + "/stat");
  if (before.is_exiting()) return false;
  // The call's number and arguments, or "running" unless the thread really sleeps.
  const std::vector<std::string> call = Split(ReadText(thread + "/syscall"));
  const Stat after = ReadStat(thread + "/stat");
  if (after.is_exiting()) return false;
  if (call.size() < 3 || before.state != after.state) return true;
  if (IsAtRest(after)) return false;
  // swtpm opens and renames its state by name.
  if (IsSwtpmLock(output.file)) return true;
  const long number = std::stol(call[0]);
  // These go through a queue of requests, which may be for any disk.
  if ((after.flags & kIsIoWorker) != 0 || number == SYS_io_uring_enter) {
    return (output.file.flags & O_ACCMODE) == O_RDWR;
  }
  if (number == SYS_io_submit) return (output.file.flags & O_DIRECT) != 0;
  const size_t argument = number == SYS_copy_file_range || number == SYS_splice ? 3 : 1;
  return static_cast<int>(std::stoull(call.at(argument), nullptr, 16)) == output.fd;
}

}  // namespace

bool MayStillWrite(const ProcessId& id, const Output& output) {
  if (!Exists(id)) return false;
  const std::string threads = ProcPath(id.pid, "task/");
  for (const std::string& name : ListDirectory(threads)) {
    if (MayThreadWrite(threads + name, output)) return true;
  }
  return false;
}

}  // namespace dwcp
