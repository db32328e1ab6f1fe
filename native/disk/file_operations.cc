#include "disk/file_operations.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <climits>
#include <cstdlib>
#include <map>
#include <memory>
#include <system_error>

#include "crypto/sha256.h"
#include "disk/written_files.h"
#include "memory/tracking/descriptor.h"

namespace dwcp::disk {
namespace {

using Request = const FileRequest&;

// The kernel's limit.
constexpr int kLinksMax = 40;
constexpr size_t kDirectIoAlignment = 4096;

[[noreturn]] void Fail(int error) { throw std::system_error(error, std::generic_category()); }

template <typename Result>
Result Checked(Result result) {
  if (result < 0) Fail(errno);
  return result;
}

// The answer of a system call that only succeeds or fails.
std::string Done(int result) {
  Checked(result);
  return {};
}

template <typename... Number>
std::string Numbers(Number... numbers) {
  const int64_t all[] = {static_cast<int64_t>(numbers)...};
  return {reinterpret_cast<const char*>(all), sizeof all};
}

// A zero byte would cut the path short, and so name another file.
const char* WholePath(const std::string& path) {
  if (path.find('\0') != std::string::npos) Fail(EINVAL);
  return path.c_str();
}

const char* Path(Request r) { return WholePath(r.path); }
const char* SecondPath(Request r) { return WholePath(r.text); }
int Int(Request r, size_t at) { return static_cast<int>(r.numbers.at(at)); }
unsigned Unsigned(Request r, size_t at) { return static_cast<unsigned>(r.numbers.at(at)); }
int Fd(Request r) { return Int(r, 0); }

std::string Status(int fd, const char* path, int flags, unsigned wanted = STATX_BASIC_STATS) {
  struct statx s;
  Checked(statx(fd, path, flags, wanted | STATX_BTIME, &s));
  return Numbers(makedev(s.stx_dev_major, s.stx_dev_minor),
                 makedev(s.stx_rdev_major, s.stx_rdev_minor), s.stx_ino, s.stx_mode, s.stx_nlink,
                 s.stx_uid, s.stx_gid, s.stx_size, s.stx_blocks, s.stx_blksize, s.stx_mtime.tv_sec,
                 s.stx_mtime.tv_nsec, s.stx_ctime.tv_sec, s.stx_ctime.tv_nsec, s.stx_btime.tv_sec,
                 s.stx_btime.tv_nsec);
}

std::string FileSystemStatus(Request r) {
  struct statfs s;
  Checked(statfs(Path(r), &s));
  return Numbers(s.f_type, s.f_bsize, s.f_blocks, s.f_bavail);
}

std::string RealPath(Request r) {
  char path[PATH_MAX];
  if (realpath(Path(r), path) == nullptr) Fail(errno);
  return path;
}

std::string ReadLink(Request r) {
  char target[PATH_MAX];
  return {target, static_cast<size_t>(Checked(readlink(Path(r), target, sizeof target)))};
}

// Each name ends with a zero byte.
std::string List(Request r) {
  const std::unique_ptr<DIR, int (*)(DIR*)> directory(opendir(Path(r)), closedir);
  if (directory == nullptr) Fail(errno);
  std::string names;
  for (;;) {
    errno = 0;
    const dirent* entry = readdir(directory.get());
    if (entry == nullptr && errno != 0) Fail(errno);
    if (entry == nullptr) return names;
    const std::string name = entry->d_name;
    if (name != "." && name != "..") names += name + '\0';
  }
}

std::string Open(Request r) {
  // A pipe without a peer would look like storage that hangs.
  struct stat s;
  const int no_wait = stat(Path(r), &s) == 0 && S_ISFIFO(s.st_mode) ? O_NONBLOCK : 0;
  return Numbers(Checked(open(Path(r), Int(r, 0) | no_wait | O_CLOEXEC, Unsigned(r, 1))));
}

// Closes the file, but keeps its descriptor's number from being reused.
std::string Disconnect(Request r) {
  const Descriptor nothing(open("/dev/null", O_RDONLY | O_CLOEXEC), "/dev/null");
  return Done(dup3(nothing.fd(), Fd(r), O_CLOEXEC));
}

// One read, so it may return less.
std::string ReadAt(int fd, int64_t offset, size_t count) {
  std::string memory(count + kDirectIoAlignment, '\0');
  const size_t start = -reinterpret_cast<uintptr_t>(memory.data()) % kDirectIoAlignment;
  const ssize_t got = Checked(TEMP_FAILURE_RETRY(pread(fd, &memory[start], count, offset)));
  return memory.substr(start, static_cast<size_t>(got));
}

std::string Write(Request r) {
  for (size_t at = 0; at < r.text.size();) {
    const ssize_t written = TEMP_FAILURE_RETRY(write(Fd(r), &r.text[at], r.text.size() - at));
    at += static_cast<size_t>(Checked(written));
  }
  return {};
}

std::string SizeAndLock(Request r) {
  struct flock lock = {};
  lock.l_type = F_WRLCK;
  const bool is_locked = fcntl(Fd(r), F_OFD_GETLK, &lock) == 0 && lock.l_type != F_UNLCK;
  return Numbers(lseek(Fd(r), 0, SEEK_END), is_locked);
}

std::string SkipHole(Request r) {
  const off_t offset = r.numbers.at(1);
  // The size comes first, so that data which is appended meanwhile does not count as a hole.
  const off_t size = lseek(Fd(r), 0, SEEK_END);
  off_t end = lseek(Fd(r), offset, SEEK_DATA);
  if (end < 0 && errno == ENXIO) end = size;
  // After any other error the storage cannot tell, and everything counts as data.
  return Numbers(std::max(offset, end));
}

std::string HashSamples(Request r) {
  Sha256 hash;
  const auto add = [&](const std::string& bytes) {
    hash.Add(bytes.data(), bytes.size());
    return static_cast<int64_t>(bytes.size());
  };
  add(r.text);
  for (size_t i = 2; i < r.numbers.size(); i++) {
    const int64_t end = r.numbers[i] + r.numbers[1];
    for (int64_t at = r.numbers[i], got = 1; got > 0 && at < end; at += got)
      got = add(ReadAt(Fd(r), at, static_cast<size_t>(end - at)));
  }
  return hash.Finish();
}

// What an operation acts on.
enum Subject { kTarget, kName, kDescriptor };

struct Operation {
  Subject subject;
  std::string (*perform)(Request);
};

// Never destroyed, because threads still run while the process exits.
const auto& kOperations = *new std::map<std::string, Operation>{
    {"stat", {kTarget, [](Request r) { return Status(AT_FDCWD, Path(r), 0); }}},
    {"identify",
     {kTarget, [](Request r) { return Status(AT_FDCWD, Path(r), 0, STATX_TYPE | STATX_INO); }}},
    {"statfs", {kTarget, FileSystemStatus}},
    {"realpath", {kTarget, RealPath}},
    {"scandir", {kTarget, List}},
    {"findWrittenFiles", {kTarget, [](Request r) { return FindWrittenFiles(r.numbers); }}},
    {"access", {kTarget, [](Request r) { return Done(access(Path(r), Int(r, 0))); }}},
    {"chmod", {kTarget, [](Request r) { return Done(chmod(Path(r), Unsigned(r, 0))); }}},
    {"truncate", {kTarget, [](Request r) { return Done(truncate(Path(r), r.numbers.at(0))); }}},
    {"open", {kTarget, Open}},
    {"lstat", {kName, [](Request r) { return Status(AT_FDCWD, Path(r), AT_SYMLINK_NOFOLLOW); }}},
    {"readlink", {kName, ReadLink}},
    {"lchown",
     {kName, [](Request r) { return Done(lchown(Path(r), Unsigned(r, 0), Unsigned(r, 1))); }}},
    {"mkdir", {kName, [](Request r) { return Done(mkdir(Path(r), Unsigned(r, 0))); }}},
    {"rmdir", {kName, [](Request r) { return Done(rmdir(Path(r))); }}},
    {"unlink", {kName, [](Request r) { return Done(unlink(Path(r))); }}},
    {"rename", {kName, [](Request r) { return Done(rename(Path(r), SecondPath(r))); }}},
    {"link", {kName, [](Request r) { return Done(link(Path(r), SecondPath(r))); }}},
    {"symlink", {kName, [](Request r) { return Done(symlink(SecondPath(r), Path(r))); }}},
    {"fstat", {kDescriptor, [](Request r) { return Status(Fd(r), "", AT_EMPTY_PATH); }}},
    {"read",
     {kDescriptor, [](Request r) { return ReadAt(Fd(r), r.numbers.at(1), Unsigned(r, 2)); }}},
    {"write", {kDescriptor, Write}},
    {"fsync", {kDescriptor, [](Request r) { return Done(fsync(Fd(r))); }}},
    {"fdatasync", {kDescriptor, [](Request r) { return Done(fdatasync(Fd(r))); }}},
    {"ftruncate", {kDescriptor, [](Request r) { return Done(ftruncate(Fd(r), r.numbers.at(1))); }}},
    {"fchmod", {kDescriptor, [](Request r) { return Done(fchmod(Fd(r), Unsigned(r, 1))); }}},
    {"fchown",
     {kDescriptor, [](Request r) { return Done(fchown(Fd(r), Unsigned(r, 1), Unsigned(r, 2))); }}},
    {"sizeAndLock", {kDescriptor, SizeAndLock}},
    {"skipHole", {kDescriptor, SkipHole}},
    {"hashSamples", {kDescriptor, HashSamples}},
    {"disconnect", {kDescriptor, Disconnect}},
    {"close", {kDescriptor, [](Request r) { return Done(close(Fd(r))); }}},
};

// Follows the path as the kernel will, to learn on which storage a hang is, and to keep out of it.
// A link in /proc/PID/fd reads as its file's path.
void Walk(Request request, Subject subject, const OnPlace& on_place) {
  std::string place;
  std::string rest = request.path;
  for (int links = 0; !rest.empty() && links <= kLinksMax;) {
    const size_t slash = rest.find('/');
    const std::string name = rest.substr(0, slash);
    rest.erase(0, slash == std::string::npos ? slash : slash + 1);
    if (name == "..") place.erase(std::min(place.rfind('/'), place.size()));
    if (name.empty() || name == "." || name == "..") continue;
    const std::string next = place + '/' + name;
    on_place(next);
    if (request.avoided.count(next) > 0) Fail(ECANCELED);
    if (subject == kDescriptor || (subject == kName && rest.empty())) {
      place = next;
      continue;
    }
    char target[PATH_MAX];
    const ssize_t length = readlink(next.c_str(), target, sizeof target);
    if (length <= 0) {
      place = next;
      continue;
    }
    links++;
    if (target[0] == '/') place.clear();
    rest = std::string(target, static_cast<size_t>(length)) + '/' + rest;
  }
}

}  // namespace

std::string Perform(const FileRequest& request, const OnPlace& on_place) {
  if (request.path.size() >= PATH_MAX) Fail(ENAMETOOLONG);
  const Operation& operation = kOperations.at(request.operation);
  Walk(request, operation.subject, on_place);
  return operation.perform(request);
}

}  // namespace dwcp::disk
