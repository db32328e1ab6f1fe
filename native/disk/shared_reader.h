// Reads referenced pages from the disks that both hosts can read, or from a disk's copy.
// Neighbouring pages share one read, and several threads keep the storage's queue full.
#pragma once
#include <array>
#include <condition_variable>
#include <deque>
#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "codec/storage.h"
#include "disk/open_image.h"
#include "disk/shared_file.h"

namespace dwcp::disk {

class SharedReader final : public StorageReader, public std::enable_shared_from_this<SharedReader> {
 public:
  SharedReader(std::vector<SharedFile> files, uint64_t timeout_us);
  // For a disk's copy, which needs no Allow.
  SharedReader(const DiskSecret& secret, std::weak_ptr<OpenImage> copy, uint64_t timeout_us);

  // Names the files that may be opened. Reads wait for this call, and fail for any other file.
  void Allow(const std::vector<std::string>& paths);
  bool Knows(const ContentHash& name) const override { return FileOf(name) < files_.size(); }
  uint64_t timeout_us() const override { return timeout_us_; }
  std::unique_ptr<StorageRead> Read(std::vector<ContentHash> names,
                                    std::function<void()> on_done) override;
  // Whether a read has been under way for longer than the timeout.
  bool IsStuck();
  // Ends the threads, without waiting for them. They close the files.
  void Close();

 private:
  static constexpr size_t kThreadsMax = 16;
  // One thread of QEMU serves a qcow2 copy, and has to end each connection during the downtime.
  static constexpr size_t kCopyThreadsMax = 4;
  struct Run;
  struct Job;
  class Handle;
  struct Task {
    std::shared_ptr<Job> job;
    Run* run;
  };
  size_t FileOf(const ContentHash& name) const;
  std::shared_ptr<Job> Plan(std::vector<ContentHash> names) const;
  // These two require `mutex_`.
  bool HasOverdueRead() const;
  void Dispatch();
  void Work(size_t thread);

  const std::vector<SharedFile> files_;
  const uint64_t timeout_us_;
  std::function<std::unique_ptr<Image>(const std::string& path)> open_ = OpenUncached;
  size_t threads_max_ = kThreadsMax;
  std::deque<DiskContents> contents_;  // by file
  std::mutex mutex_;                   // never held during I/O
  std::condition_variable changed_;
  std::deque<Task> tasks_;
  std::vector<bool> is_usable_;  // by file: allowed, and no read has failed
  size_t threads_ = 0, idle_ = 0;
  std::array<uint64_t, kThreadsMax> reading_since_us_{};  // 0 while the thread is idle
  bool is_allowed_ = false, is_closed_ = false;
};

}  // namespace dwcp::disk
