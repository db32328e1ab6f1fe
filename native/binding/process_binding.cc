#include "binding/process_binding.h"

#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <cstdint>
#include <cstdio>
#include <filesystem>
#include <string>

#include "qemu/process_sockets.h"

namespace dwcp {
namespace {

// `struct procmap_query` of Linux 6.11, which older headers lack.
struct MapQuery {
  uint64_t size, flags, address;
  uint64_t start, end, permissions, page_bytes, offset, inode;
  uint32_t major, minor, name_bytes, build_id_bytes;
  uint64_t name, build_id;
};
constexpr unsigned long kProcmapQuery = _IOWR('f', 17, MapQuery);
constexpr uint64_t kShared = 0x08, kCoveringOrNext = 0x10, kFileBacked = 0x20;

// False only if the kernel has gone through all shared mappings, and none is of this file.
bool MayShare(int maps, uint32_t major, uint32_t minor, double inode) {
  for (uint64_t address = 0;;) {
    MapQuery query = {};
    query.size = sizeof query;
    query.flags = kShared | kCoveringOrNext | kFileBacked;
    query.address = address;
    if (ioctl(maps, kProcmapQuery, &query) != 0) return errno != ENOENT;
    const bool is_same_device = query.major == major && query.minor == minor;
    if (is_same_device && static_cast<double>(query.inode) == inode) return true;
    address = query.end;
  }
}

// JavaScript function mayShareFile(pid, device, inode).
Napi::Value MayShareFile(const Napi::CallbackInfo& info) {
  const int pid = info[0].As<Napi::Number>();
  const std::string device = info[1].As<Napi::String>();
  const double inode = info[2].As<Napi::Number>();
  uint32_t major, minor;
  if (std::sscanf(device.c_str(), "%x:%x", &major, &minor) != 2)
    throw Napi::TypeError::New(info.Env(), "a device is written as MAJOR:MINOR");
  const int maps = open(("/proc/" + std::to_string(pid) + "/maps").c_str(), O_RDONLY | O_CLOEXEC);
  const bool may_share = maps < 0 || MayShare(maps, major, minor, inode);
  if (maps >= 0) close(maps);
  return Napi::Boolean::New(info.Env(), may_share);
}

// JavaScript function duplicateAcceptedSocket(pid, name).
Napi::Value DuplicateAcceptedSocket(const Napi::CallbackInfo& info) {
  const int pid = info[0].As<Napi::Number>();
  const std::string name = info[1].As<Napi::String>();
  const auto is_accepted = [&name](int socket) {
    sockaddr_un address{};
    socklen_t bytes = sizeof address;
    if (getpeername(socket, reinterpret_cast<sockaddr*>(&address), &bytes) != 0) return false;
    address = {};
    // One byte less, so that the path ends with a zero.
    bytes = sizeof address - 1;
    return getsockname(socket, reinterpret_cast<sockaddr*>(&address), &bytes) == 0 &&
           std::filesystem::path(address.sun_path).filename() == name;
  };
  return Napi::Number::New(info.Env(), qemu::DuplicateUnixSocket(pid, is_accepted));
}

}  // namespace

void RegisterProcesses(Napi::Env env, Napi::Object exports) {
  exports.Set("mayShareFile", Napi::Function::New(env, MayShareFile));
  exports.Set("duplicateAcceptedSocket", Napi::Function::New(env, DuplicateAcceptedSocket));
}

}  // namespace dwcp
