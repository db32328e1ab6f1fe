// Reads pages of another process, which needs the right to trace it. Scattered pages share a system
// call, because the call itself costs more than copying a page.
#pragma once
#include <sys/types.h>
#include <sys/uio.h>

#include <algorithm>
#include <cerrno>
#include <utility>

#include "memory/region.h"

namespace dwcp {

class ProcessReader {
 public:
  ProcessReader(pid_t pid, PageVisitor visit) : pid_(pid), visit_(std::move(visit)) {}

  // Has the `count` pages at `address` visited as those from `first` on, by `Flush` at the latest.
  void Add(uint64_t first, uint64_t count, uint64_t address) {
    for (uint64_t part; count > 0; count -= part, first += part, address += part * kPageBytes) {
      part = std::min(count, kBatchPages - page_count_);
      first_pages_[run_count_] = first;
      runs_[run_count_++] = {reinterpret_cast<void*>(address), part * kPageBytes};
      page_count_ += part;
      if (page_count_ == kBatchPages) Flush();
    }
  }

  // Returns 0, or the errno of the first failed read. Nothing is visited after that read.
  int Flush() {
    const size_t run_count = std::exchange(run_count_, 0);
    const iovec to{bytes_, std::exchange(page_count_, 0) * kPageBytes};
    if (run_count == 0 || error_ != 0) return error_;
    const ssize_t read = process_vm_readv(pid_, &to, 1, runs_, run_count, 0);
    // A short count means that the kernel could not provide a page.
    if (read != static_cast<ssize_t>(to.iov_len)) return error_ = read < 0 ? errno : EFAULT;
    for (size_t run = 0, at = 0; run < run_count; at += runs_[run++].iov_len) {
      visit_(first_pages_[run], runs_[run].iov_len / kPageBytes, bytes_ + at);
    }
    return 0;
  }

 private:
  // Few enough to be still in the processor's cache when they are visited.
  static constexpr uint64_t kBatchPages = 32;

  const pid_t pid_;
  const PageVisitor visit_;
  int error_ = 0;
  uint64_t page_count_ = 0;
  size_t run_count_ = 0;
  uint64_t first_pages_[kBatchPages];
  iovec runs_[kBatchPages];
  alignas(64) uint8_t bytes_[kBatchPages * kPageBytes];
};

}  // namespace dwcp
