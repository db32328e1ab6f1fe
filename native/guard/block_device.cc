#include "guard/block_device.h"

#include "guard/mounts.h"
#include "guard/pinned_file.h"
#include "guard/process.h"

namespace dwcp {
namespace {

constexpr useconds_t kIdleUs = 250'000;
constexpr size_t kSectorBytesMax = 65536;

// Columns of the device's "stat" file.
constexpr size_t kReads = 0;
constexpr size_t kWrites = 4;
constexpr size_t kInFlight = 8;

// The limit of a partition is that of its disk, so there any limit counts.
bool HasWriteLimit(const std::string& path, uint64_t device) {
  const bool is_partition = !ReadText(SysfsDirectory(device) + "/partition").empty();
  for (const std::string& line : Split(ReadText(path), "\n")) {
    const auto has = [&](const char* text) { return line.find(text) != std::string::npos; };
    if (has("wbps=max") && has("wiops=max")) continue;
    if (is_partition || StartsWith(line, DeviceText(device) + ' ')) return true;
  }
  return false;
}

bool HasWriteLimitFrom(const Mount& hierarchy, std::string cgroup, uint64_t device) {
  for (;; cgroup = ParentOf(cgroup)) {
    for (const char* name :
         {"/io.max", "/blkio.throttle.write_bps_device", "/blkio.throttle.write_iops_device"}) {
      if (HasWriteLimit(hierarchy.point + cgroup + name, device)) return true;
    }
    if (cgroup.empty()) return false;
  }
}

}  // namespace

std::string SysfsDirectory(uint64_t device) { return "/sys/dev/block/" + DeviceText(device); }

bool IsThrottled(const ProcessId& id, uint64_t device) {
  const std::vector<Mount> mounts = MountsOf(getpid());
  for (const std::string& line : Split(ReadText(ProcPath(id.pid, "cgroup")), "\n")) {
    const std::string cgroup = line.substr(line.find('/'));
    const bool is_v2 = StartsWith(line, "0::");
    if (!is_v2 && line.find("blkio") > line.find('/')) continue;
    for (const Mount& mount : mounts) {
      const bool is_blkio = mount.options.find(",blkio,") != std::string::npos;
      if (is_v2 ? mount.type != "cgroup2" : !is_blkio) continue;
      if (HasWriteLimitFrom(mount, cgroup, device)) return true;
    }
  }
  return false;
}

void ReadDirectly(const Descriptor& pin) {
  alignas(4096) char sector[kSectorBytesMax];
  const Descriptor device = Reopen(pin, O_RDONLY | O_DIRECT);
  [[maybe_unused]] const ssize_t ignored = read(device.fd(), sector, sizeof sector);
}

bool StaysIdle(const Descriptor& pin, uint64_t device) {
  const std::string path = SysfsDirectory(device) + "/stat";
  const std::vector<std::string> before = Split(ReadText(path));
  if (before.empty() || before.at(kInFlight) != "0") return false;
  usleep(kIdleUs);
  ReadDirectly(pin);
  const std::vector<std::string> after = Split(ReadText(path));
  // The read also shows that this device counts its requests at all.
  return !after.empty() && after.at(kReads) != before.at(kReads) &&
         after.at(kWrites) == before.at(kWrites) && after.at(kInFlight) == "0";
}

}  // namespace dwcp
