#include "disk/shared_reader.h"

#include <algorithm>
#include <atomic>
#include <chrono>
#include <exception>
#include <thread>
#include <tuple>
#include <utility>

namespace dwcp::disk {
namespace {

constexpr uint64_t kRunPagesMax = 64;
// A thread that ends returns its heap to the kernel, which takes milliseconds. The reader closes
// just as the VM resumes, when the VM needs the processors most, so its threads end later.
constexpr std::chrono::milliseconds kExitDelay{100};

uint64_t NowUs() {
  const auto now = std::chrono::steady_clock::now().time_since_epoch();
  return static_cast<uint64_t>(now / std::chrono::microseconds(1));
}

}  // namespace

// Consecutive pages of one file.
struct SharedReader::Run {
  Run(size_t in, uint64_t from) : file(in), first(from) {}
  const size_t file;
  const uint64_t first;
  uint64_t count = 1;
  AlignedPages bytes;  // belongs to the reading thread until `is_read`
  std::atomic<bool> is_read{false};
};

struct SharedReader::Job {
  std::vector<ContentHash> names;
  std::vector<const Run*> run_of;  // by name
  std::deque<Run> runs;
  std::atomic<size_t> runs_left{0};
  std::atomic<bool> is_cancelled{false};
  std::function<void()> on_done;
};

class SharedReader::Handle final : public StorageRead {
 public:
  Handle(std::shared_ptr<const SharedReader> reader, std::shared_ptr<Job> job)
      : reader_(std::move(reader)), job_(std::move(job)) {}
  ~Handle() override { job_->is_cancelled = true; }
  bool is_done() const override { return job_->runs_left == 0; }
  const uint8_t* Page(size_t index) const override {
    const Run& run = *job_->run_of[index];
    if (!run.is_read) return nullptr;
    const ContentHash& name = job_->names[index];
    const uint8_t* bytes = &run.bytes[(DiskContents::PageOf(name) - run.first) * kPageBytes];
    return reader_->contents_[run.file].Matches(name, bytes) ? bytes : nullptr;
  }

 private:
  const std::shared_ptr<const SharedReader> reader_;
  const std::shared_ptr<Job> job_;
};

SharedReader::SharedReader(std::vector<SharedFile> files, uint64_t timeout_us)
    : files_(std::move(files)), timeout_us_(timeout_us), is_usable_(files_.size()) {
  for (const SharedFile& file : files_) contents_.emplace_back(file.secret, uint64_t{0});
}

SharedReader::SharedReader(const DiskSecret& secret, std::weak_ptr<OpenImage> copy,
                           uint64_t timeout_us)
    : SharedReader({{"", secret}}, timeout_us) {
  open_ = [copy = std::move(copy)](const std::string&) {
    const std::shared_ptr<OpenImage> image = copy.lock();
    return image == nullptr ? nullptr : image->Reopen();
  };
  threads_max_ = kCopyThreadsMax;
  is_usable_[0] = is_allowed_ = true;
}

size_t SharedReader::FileOf(const ContentHash& name) const {
  size_t file = 0;
  while (file < contents_.size() && !contents_[file].Knows(name)) file++;
  return file;
}

void SharedReader::Allow(const std::vector<std::string>& paths) {
  std::lock_guard<std::mutex> lock(mutex_);
  for (size_t file = 0; file < files_.size(); file++) {
    is_usable_[file] = std::find(paths.begin(), paths.end(), files_[file].path) != paths.end();
  }
  is_allowed_ = true;
  Dispatch();
}

void SharedReader::Close() {
  std::lock_guard<std::mutex> lock(mutex_);
  is_closed_ = true;
  tasks_.clear();
  changed_.notify_all();
}

std::shared_ptr<SharedReader::Job> SharedReader::Plan(std::vector<ContentHash> names) const {
  std::vector<std::tuple<size_t, uint64_t, size_t>> places;
  for (size_t i = 0; i < names.size(); i++) {
    places.emplace_back(FileOf(names[i]), DiskContents::PageOf(names[i]), i);
  }
  std::sort(places.begin(), places.end());
  auto job = std::make_shared<Job>();
  job->run_of.resize(names.size());
  for (const auto& [file, page, index] : places) {
    Run* run = job->runs.empty() ? nullptr : &job->runs.back();
    const bool continues = run != nullptr && run->file == file && page - run->first <= run->count &&
                           page - run->first < kRunPagesMax;
    if (!continues) run = &job->runs.emplace_back(file, page);
    run->count = page - run->first + 1;
    job->run_of[index] = run;
  }
  job->runs_left = job->runs.size();
  job->names = std::move(names);
  return job;
}

std::unique_ptr<StorageRead> SharedReader::Read(std::vector<ContentHash> names,
                                                std::function<void()> on_done) {
  const std::shared_ptr<Job> job = Plan(std::move(names));
  job->on_done = std::move(on_done);
  std::lock_guard<std::mutex> lock(mutex_);
  while (!tasks_.empty() && tasks_.front().job->is_cancelled) tasks_.pop_front();
  if (is_closed_ || HasOverdueRead()) return nullptr;
  for (Run& run : job->runs) tasks_.push_back({job, &run});
  Dispatch();
  return std::make_unique<Handle>(shared_from_this(), job);
}

bool SharedReader::IsStuck() {
  std::lock_guard<std::mutex> lock(mutex_);
  return HasOverdueRead();
}

bool SharedReader::HasOverdueRead() const {
  const uint64_t now_us = NowUs();
  return std::any_of(reading_since_us_.begin(), reading_since_us_.end(),
                     [&](uint64_t us) { return us != 0 && now_us - us > timeout_us_; });
}

void SharedReader::Dispatch() {
  if (!is_allowed_) return;
  for (size_t i = 0; i < std::min(idle_, tasks_.size()); i++) changed_.notify_one();
  for (size_t served = idle_; served < tasks_.size() && threads_ < threads_max_; served++) {
    const auto work = [self = shared_from_this(), thread = threads_] { self->Work(thread); };
    if (!StartStorageThread(work)) return;
    threads_++;
  }
}

void SharedReader::Work(size_t thread) {
  // Each thread has its own descriptors, so that no other thread has to close them.
  std::vector<std::unique_ptr<Image>> images(files_.size());
  const auto read = [&](Run* run) {
    std::unique_ptr<Image>& image = images[run->file];
    if (image == nullptr) image = open_(files_[run->file].path);
    if (image == nullptr) return false;
    const uint64_t end = image->page_count();
    if (run->first >= end || run->count > end - run->first) return true;
    try {
      run->bytes = AllocatePages(run->count);
      image->Read(run->first, run->count, run->bytes.get());
    } catch (const std::exception&) {
      return false;
    }
    run->is_read = true;
    return true;
  };
  std::unique_lock<std::mutex> lock(mutex_);
  while (true) {
    idle_++;
    changed_.wait(lock, [this] { return is_closed_ || !tasks_.empty(); });
    idle_--;
    if (is_closed_) break;
    const Task task = std::move(tasks_.front());
    tasks_.pop_front();
    if (!task.job->is_cancelled && is_usable_[task.run->file]) {
      reading_since_us_[thread] = NowUs();
      lock.unlock();
      const bool works = read(task.run);
      lock.lock();
      reading_since_us_[thread] = 0;
      if (!works) is_usable_[task.run->file] = false;
    }
    if (--task.job->runs_left == 0) task.job->on_done();
  }
  lock.unlock();
  images.clear();
  std::this_thread::sleep_for(kExitDelay);
}

}  // namespace dwcp::disk
