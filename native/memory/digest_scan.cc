#include "memory/digest_scan.h"

#include <fcntl.h>
#include <sys/ioctl.h>
#include <sys/uio.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <optional>
#include <string>
#include <system_error>

#include "memory/parallel.h"
#include "memory/process_reader.h"
#include "memory/tracking/descriptor.h"
#include "memory/tracking/pagemap_scan.h"

namespace dwcp {
namespace {

// What a thread takes at a time: a whole number of huge pages.
constexpr uint64_t kSlicePages = 2048;

class Scanner {
 public:
  explicit Scanner(const DigestScan& scan)
      : scan_(scan),
        end_(scan.first_page + scan.page_count),
        digests_(scan.page_count, scan.digester.zero_page_digest()) {
    if (scan.region != nullptr && !scan.marks_discarded) return;
    const std::string path = "/proc/" + std::to_string(scan.pid) + "/pagemap";
    const int fd = open(path.c_str(), O_RDONLY | O_CLOEXEC);
    // Otherwise the page map only saves reads.
    if (fd >= 0 || scan.marks_discarded) pagemap_.emplace(fd, path.c_str());
  }

  DigestRuns Run() {
    uint64_t first = scan_.first_page;
    // Starting threads takes longer than a range without data does.
    for (; first < end_ && !has_read_; first += kSlicePages) DigestSlice(first);
    const uint64_t slices = first < end_ ? (end_ - first + kSlicePages - 1) / kSlicePages : 0;
    ForEachInParallel(slices, BackgroundThreadsMax(),
                      [&](uint64_t slice) { DigestSlice(first + slice * kSlicePages); });
    return DigestRuns::Fold(scan_.page_count, [this](uint32_t at) { return digests_[at]; });
  }

 private:
  void DigestSlice(uint64_t first) {
    const uint64_t end = std::min(end_, first + kSlicePages);
    // The entries come first, because reading a page may map it.
    uint64_t entries[kSlicePages];
    if (scan_.marks_discarded) ReadEntries(first, end, entries);
    const PageVisitor digest = [this](uint64_t page, uint64_t count, const uint8_t* bytes) {
      has_read_.store(true, std::memory_order_relaxed);
      scan_.digester.DigestPages(bytes, count, &DigestOf(page));
    };
    if (scan_.region != nullptr) {
      scan_.region->VisitData(first, end, digest);
    } else {
      VisitForeign(first, end, digest);
    }
    if (scan_.marks_discarded) MarkDiscarded(first, end, entries);
  }

  // Skips the pages that map the kernel's page of zeros, as unused RAM does once QEMU has read it.
  // A kernel before 6.7 cannot list them, and then all pages are read.
  void VisitForeign(uint64_t first, uint64_t end, const PageVisitor& visit) const {
    pagemap::Range zeros[kSlicePages / 2];
    pagemap::Request request{};
    request.size = sizeof request;
    request.start = AddressOf(first);
    request.end = AddressOf(end);
    request.ranges = reinterpret_cast<uint64_t>(zeros);
    request.ranges_count = std::size(zeros);
    request.category_mask = request.return_mask = pagemap::kPageIsZeroPage;
    const int found = pagemap_ ? ioctl(pagemap_->fd(), pagemap::kScan, &request) : 0;
    ProcessReader reader(scan_.pid, visit);
    for (int i = 0; i < found; i++) {
      reader.Add(first, (zeros[i].start - AddressOf(first)) / kPageBytes, AddressOf(first));
      first = (zeros[i].end - scan_.address) / kPageBytes;
    }
    reader.Add(first, end - first, AddressOf(first));
    if (const int error = reader.Flush())
      throw std::system_error(error, std::generic_category(), "process_vm_readv");
  }

  void ReadEntries(uint64_t first, uint64_t end, uint64_t* entries) const {
    const size_t bytes = (end - first) * sizeof *entries;
    const auto position = static_cast<off_t>(AddressOf(first) / kPageBytes * sizeof *entries);
    const ssize_t read = pread(pagemap_->fd(), entries, bytes, position);
    if (read == static_cast<ssize_t>(bytes)) return;
    throw std::system_error(read < 0 ? errno : ESRCH, std::generic_category(), "reading pagemap");
  }

  void MarkDiscarded(uint64_t first, uint64_t end, const uint64_t* entries) {
    constexpr uint64_t kPresent = uint64_t{1} << 63;
    // "Page of a file" and "mapped only here". The kernel's page of zeros has neither.
    constexpr uint64_t kRealPage = uint64_t{1} << 61 | uint64_t{1} << 56;
    for (uint64_t page = first; page < end; page++) {
      const uint64_t entry = entries[page - first];
      const bool has_memory = (entry & kPresent) != 0 && (entry & kRealPage) != 0;
      if (!has_memory && DigestOf(page) == scan_.digester.zero_page_digest())
        DigestOf(page) = kNeverWritten;
    }
  }

  uint64_t AddressOf(uint64_t page) const { return scan_.address + page * kPageBytes; }
  PageDigest& DigestOf(uint64_t page) { return digests_[page - scan_.first_page]; }

  const DigestScan& scan_;
  const uint64_t end_;
  std::atomic<bool> has_read_{false};
  std::vector<PageDigest> digests_;
  std::optional<Descriptor> pagemap_;
};

}  // namespace

DigestRuns ScanDigests(const DigestScan& scan) { return Scanner(scan).Run(); }

void ReadProcess(pid_t pid, uint64_t address, void* bytes, size_t count) {
  const iovec to{bytes, count};
  const iovec from{reinterpret_cast<void*>(address), count};
  const ssize_t read = process_vm_readv(pid, &to, 1, &from, 1, 0);
  if (read == static_cast<ssize_t>(count)) return;
  throw std::system_error(read < 0 ? errno : EFAULT, std::generic_category(), "process_vm_readv");
}

void ProbeProcessPage(pid_t pid, uint64_t address) {
  uint8_t page[kPageBytes];
  ReadProcess(pid, address, page, sizeof page);
}

}  // namespace dwcp
