#include "qemu/pages/process_ram.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/uio.h>
#include <unistd.h>

#include <algorithm>
#include <mutex>
#include <string>
#include <system_error>
#include <utility>

#include "memory/page_kernels.h"

namespace dwcp::qemu {
namespace {

constexpr uint64_t kPagemapPages = 512;
constexpr uint64_t kPresentOrSwapped = uint64_t{3} << 62;

int OpenProcFile(pid_t pid, const char* name) {
  return open(("/proc/" + std::to_string(pid) + "/" + name).c_str(), O_RDONLY | O_CLOEXEC);
}

iovec Pages(uint64_t address, uint64_t count) {
  return {reinterpret_cast<void*>(address), count * kPageBytes};
}

// A short count means that the kernel could not provide a page.
int ErrorOf(ssize_t copied, uint64_t pages) {
  if (copied == static_cast<ssize_t>(pages * kPageBytes)) return 0;
  return copied < 0 ? errno : EFAULT;
}

std::vector<MappedBlock> WithTmpfsMappings(pid_t pid, std::vector<MappedBlock> blocks) {
  for (MappedBlock& block : blocks) {
    if (!block.is_anonymous) block.tmpfs = TmpfsMapping::Find(pid, block.address, block.pages);
  }
  return blocks;
}

}  // namespace

ProcessRam::ProcessRam(pid_t pid, std::vector<MappedBlock> blocks)
    : pid_(pid),
      blocks_(WithTmpfsMappings(pid, std::move(blocks))),
      memory_fd_(OpenProcFile(pid, "mem")),
      pagemap_fd_(OpenProcFile(pid, "pagemap")) {}

ProcessRam::~ProcessRam() {
  if (memory_fd_ >= 0) close(memory_fd_);
  if (pagemap_fd_ >= 0) close(pagemap_fd_);
}

uint64_t ProcessRam::size_bytes() const {
  uint64_t pages = 0;
  for (const MappedBlock& block : blocks_) pages += block.pages;
  return pages * kPageBytes;
}

template <typename Work>
int ProcessRam::ForEachPart(uint64_t first, uint64_t count, Work work) const {
  for (const MappedBlock& block : blocks_) {
    if (first >= block.pages) {
      first -= block.pages;
      continue;
    }
    const uint64_t part = std::min(count, block.pages - first);
    const int error = work(block, block.address + first * kPageBytes, part);
    if (error != 0 || part == count) return error;
    count -= part;
    first = 0;
  }
  return ERANGE;
}

template <typename Work>
int ProcessRam::Change(uint64_t first, uint64_t count, Work work) {
  std::shared_lock<std::shared_mutex> lock(write_mutex_);
  if (are_writes_stopped_ || is_gone_) return 0;
  const int error = ForEachPart(first, count, work);
  if (error == ESRCH) is_gone_ = true;
  return error == ESRCH ? 0 : error;
}

int ProcessRam::Read(uint64_t page, uint8_t* to) {
  return ForEachPart(page, 1, [&](const MappedBlock&, uint64_t address, uint64_t) {
    const ssize_t got = pread(memory_fd_, to, kPageBytes, static_cast<off_t>(address));
    if (got != 0) return ErrorOf(got, 1);
    // The process is gone.
    std::fill_n(to, kPageBytes, 0);
    return 0;
  });
}

int ProcessRam::Write(uint64_t first, uint64_t count, const uint8_t* bytes) {
  return Change(first, count, [&](const MappedBlock&, uint64_t address, uint64_t part) {
    const uint8_t* from = bytes;
    bytes += part * kPageBytes;
    return WriteAt(address, part, from);
  });
}

int ProcessRam::WriteAt(uint64_t address, uint64_t count, const uint8_t* bytes) const {
  const iovec from = Pages(reinterpret_cast<uint64_t>(bytes), count), to = Pages(address, count);
  return ErrorOf(process_vm_writev(pid_, &from, 1, &to, 1, 0), count);
}

void ProcessRam::AddData(const MappedBlock& block, uint64_t first, uint64_t count, uint64_t address,
                         ProcessReader* reader) const {
  uint64_t entries[kPagemapPages];
  for (uint64_t part; count > 0; count -= part, first += part, address += part * kPageBytes) {
    part = std::min(count, kPagemapPages);
    const auto entry_bytes = static_cast<ssize_t>(part * sizeof entries[0]);
    const auto offset = static_cast<off_t>(address / kPageBytes * sizeof entries[0]);
    // A file may have pages that the process has not mapped, and a private mapping the reverse.
    const auto mark_present = [&](uint64_t index) { entries[index] = kPresentOrSwapped; };
    const bool is_known =
        (block.is_anonymous || block.tmpfs) &&
        pread(pagemap_fd_, entries, entry_bytes, offset) == entry_bytes &&
        (block.is_anonymous || block.tmpfs->ForEachDataPage(address, part, mark_present));
    if (!is_known) std::fill_n(entries, part, kPresentOrSwapped);
    for (uint64_t at = 0, end; at < part; at = end + 1) {
      for (end = at; end < part && (entries[end] & kPresentOrSwapped) != 0;) end++;
      reader->Add(first + at, end - at, address + at * kPageBytes);
    }
  }
}

// The pages almost always are zero already, and writing would allocate them. So only those that may
// hold data are read, and only those that do are written.
int ProcessRam::Clear(uint64_t first, uint64_t count) {
  return Change(first, count, [&](const MappedBlock& block, uint64_t address, uint64_t part) {
    int error = 0;
    ProcessReader reader(pid_, [&](uint64_t index, uint64_t pages, const uint8_t* bytes) {
      for (uint64_t i = 0; i < pages && error == 0; i++) {
        if (!IsZeroPage(bytes + i * kPageBytes))
          error = WriteAt(address + (index + i) * kPageBytes, 1, kZeroPage);
      }
    });
    AddData(block, 0, part, address, &reader);
    const int read_error = reader.Flush();
    return read_error != 0 ? read_error : error;
  });
}

void ProcessRam::Visit(const std::vector<PageRun>& runs, bool skips_holes,
                       const PageVisitor& visit) const {
  ProcessReader reader(pid_, visit);
  int error = 0;
  for (auto run = runs.begin(); run != runs.end() && error == 0; run++) {
    uint64_t page = run->first;
    error = ForEachPart(page, run->count,
                        [&](const MappedBlock& block, uint64_t address, uint64_t part) {
                          skips_holes ? AddData(block, page, part, address, &reader)
                                      : reader.Add(page, part, address);
                          page += part;
                          return 0;
                        });
  }
  if (error == 0) error = reader.Flush();
  // The death of the process is reported elsewhere.
  if (error != 0 && error != ESRCH)
    throw std::system_error(error, std::generic_category(), "process_vm_readv");
}

bool ProcessRam::StopWrites() {
  std::lock_guard<std::shared_mutex> lock(write_mutex_);
  are_writes_stopped_ = true;
  return !is_gone_;
}

}  // namespace dwcp::qemu
