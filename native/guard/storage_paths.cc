#include "guard/storage_paths.h"

#include <cstdlib>
#include <stdexcept>

#include "guard/block_device.h"
#include "guard/mounts.h"
#include "guard/sockets.h"
#include "guard/system.h"

namespace dwcp {
namespace {

constexpr uint16_t kRpcbindPort = 111;

void Require(bool is_true, const std::string& otherwise) {
  if (!is_true) throw std::runtime_error(otherwise);
}

Endpoint EndpointAt(const std::string& address, unsigned long port) {
  Require(port > 0 && port <= UINT16_MAX, "the port of " + address + " is unknown");
  return {SocketAddress::Of(address, 0).text(), static_cast<uint16_t>(port), 0};
}

std::string OptionOf(const Mount& mount, const std::string& name, const std::string& otherwise) {
  for (const std::string& option : Split(mount.options, ",")) {
    if (StartsWith(option, name + '=')) return option.substr(name.size() + 1);
  }
  return otherwise;
}

// The lines about the mount, which follow each other in the order of mountinfo.
std::string StatisticsOf(size_t index, const Mount& mount) {
  const std::string text = '\n' + ReadText("/proc/self/mountstats");
  size_t at = text.find("\ndevice ");
  for (size_t skipped = 0; skipped < index && at != std::string::npos; ++skipped) {
    at = text.find("\ndevice ", at + 1);
  }
  Require(at != std::string::npos, "its mount has gone");
  const std::string lines = text.substr(at, text.find("\ndevice ", at + 1) - at);
  // A mount may have come or gone in between. The kernel escapes a path's white space.
  const std::string plain = mount.point.substr(0, mount.point.find_first_of(" \t\n\\"));
  Require(lines.find(" mounted on " + plain) != std::string::npos &&
              lines.find("\txprt:") != std::string::npos,
          "the mounts have changed");
  return lines;
}

void RequireOneServer(const Mount& mount, const std::string& statistics) {
  Require(StartsWith(OptionOf(mount, "proto", ""), "tcp"), "its NFS mount does not use TCP");
  unsigned long transports = 0;
  for (const std::string& line : Split(statistics, "\n")) {
    transports += StartsWith(line, "\txprt:");
    const size_t layout = line.find("pnfs=");
    Require(layout == std::string::npos || StartsWith(line.substr(layout), "pnfs=not configured"),
            "its NFS mount uses pNFS");
  }
  Require(transports <= std::stoul(OptionOf(mount, "nconnect", "1")) &&
              std::stoul(OptionOf(mount, "max_connect", "1")) <= 1,
          "its NFS mount may use several addresses of the server");
}

Endpoints PathsToNfs(const Mount& mount) {
  const std::string address = OptionOf(mount, "addr", "");
  // This lists only the mounts whose connections are in the guard's network namespace.
  for (const std::string& line : Split(ReadText("/proc/net/nfsfs/volumes"), "\n")) {
    const std::vector<std::string> words = Split(line);
    if (words.at(3) != DeviceText(mount.file_system)) continue;
    Endpoints paths{EndpointAt(address, std::stoul(words[2], nullptr, 16))};
    // A client of NFS 3 may ask for a new port when it reconnects.
    if (words[0] != "v4") paths.insert(EndpointAt(address, kRpcbindPort));
    return paths;
  }
  throw std::runtime_error("its NFS mount belongs to another network namespace");
}

std::string ReadWord(const std::string& path) {
  const std::vector<std::string> words = Split(ReadText(path));
  return words.empty() ? "" : words[0];
}

void AddPortal(const std::string& prefix, Endpoints& paths) {
  const std::string port = ReadWord(prefix + "port");
  paths.insert(EndpointAt(ReadWord(prefix + "address"), std::strtoul(port.c_str(), nullptr, 10)));
}

// The directory of an iSCSI disk is .../hostH/sessionS/targetT/LUN/block/NAME.
void AddSession(const std::string& disk, Endpoints& paths) {
  const std::string session = disk.substr(0, disk.find("/target"));
  const std::string driver = "/sys/class/scsi_host/" + BaseName(ParentOf(session)) + "/proc_name";
  Require(StartsWith(BaseName(session), "session") && ReadWord(driver) == "iscsi_tcp",
          BaseName(disk) + " is no iSCSI disk over TCP");
  bool has_connection = false;
  for (const std::string& name : ListDirectory(session)) {
    if (!StartsWith(name, "connection")) continue;
    const std::string connection = "/sys/class/iscsi_connection/" + name;
    AddPortal(connection + "/persistent_", paths);
    has_connection = true;
    try {
      // The target may have redirected the login.
      AddPortal(connection + '/', paths);
    } catch (const std::system_error& error) {
      if (error.code().value() != ENOTCONN) throw;
    }
  }
  Require(has_connection, BaseName(disk) + " has no iSCSI connection");
}

void AddDevice(const std::string& link, Endpoints& paths) {
  char resolved[PATH_MAX];
  if (realpath(link.c_str(), resolved) == nullptr) ThrowErrno(link);
  const std::string directory = resolved;
  if (!ReadText(directory + "/partition").empty()) return AddDevice(ParentOf(directory), paths);
  const std::string name = BaseName(directory);
  if (!StartsWith(name, "dm-") && !StartsWith(name, "md")) return AddSession(directory, paths);
  const std::vector<std::string> parts = ListDirectory(directory + "/slaves");
  Require(!parts.empty(), name + " has no disks");
  for (const std::string& part : parts) AddDevice(directory + "/slaves/" + part, paths);
}

}  // namespace

Endpoints PathsToFileSystem(uint64_t file_system) {
  const std::vector<Mount> mounts = MountsOf(getpid());
  for (size_t index = 0; index < mounts.size(); ++index) {
    const Mount& mount = mounts[index];
    if (mount.file_system != file_system) continue;
    Require(mount.type == "nfs" || mount.type == "nfs4", "it is on " + mount.type + ", not on NFS");
    RequireOneServer(mount, StatisticsOf(index, mount));
    return PathsToNfs(mount);
  }
  throw std::runtime_error("its file system is no longer mounted");
}

Endpoints PathsToDevice(uint64_t device) {
  Endpoints paths;
  AddDevice(SysfsDirectory(device), paths);
  return paths;
}

Endpoints KnownPathsTo(const std::string& path) {
  const Mount mount = MountAt(path);
  try {
    return StartsWith(mount.type, "nfs") ? PathsToNfs(mount) : PathsToDevice(mount.file_system);
  } catch (const std::exception&) {
    return {};
  }
}

}  // namespace dwcp
