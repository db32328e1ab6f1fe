#include "qemu/target.h"

#include <errno.h>
#include <unistd.h>

#include <system_error>
#include <utility>

#include "engine/local_socket.h"
#include "qemu/control_stream.h"
#include "qemu/token_reader.h"

namespace dwcp::qemu {
namespace {

// A dying QEMU loses its memory before it closes its socket, so the search is repeated for a while.
constexpr int kFinderStepsMax = 2000;

// Empty if the list is invalid.
std::vector<RamBlock> ReadBlocks(FieldReader* in) {
  std::vector<RamBlock> blocks;
  const uint32_t count = in->Be32();
  uint64_t pages = 0;
  while (blocks.size() < count) {
    std::string name = in->Str8();
    const uint64_t bytes = in->Be64();
    pages += bytes / kTargetPageBytes;
    if (bytes == 0 || bytes % kTargetPageBytes != 0) return {};
    if (!in->complete() || count > kRamBlocksMax || pages > kLayoutPagesMax) return {};
    blocks.push_back({std::move(name), bytes});
  }
  return blocks;
}

}  // namespace

Target::Target(Notify notify, const TargetOptions& options)
    : Relay(std::move(notify)),
      listen_path_(options.listen_path),
      piece_(kPieceBytes),
      fed_(options.digester, options.ram_pages),
      pid_(options.pid),
      tap_(&fed_, options.memory_blocks) {
  const int qemu_fd = ConnectLocal(options.qemu_path);
  if (qemu_fd < 0) throw std::system_error(-qemu_fd, std::generic_category(), options.qemu_path);
  qemu_.Adopt(qemu_fd);
  listen_fd_ = ListenLocal(listen_path_);
  if (listen_fd_ < 0) throw std::system_error(-listen_fd_, std::generic_category(), listen_path_);
  Start();
}

Target::~Target() {
  Stop();
  StopRamWrites();
  if (listen_fd_ >= 0) {
    close(listen_fd_);
    unlink(listen_path_.c_str());
  }
  if (replacement_fd_ >= 0) close(replacement_fd_);
}

bool Target::Replace(const std::string& qemu_path, pid_t pid) {
  std::lock_guard<std::mutex> lock(mutex_);
  if (has_begun_) return false;
  const int fd = ConnectLocal(qemu_path);
  if (fd < 0) throw std::system_error(-fd, std::generic_category(), qemu_path);
  if (replacement_fd_ >= 0) close(replacement_fd_);
  replacement_fd_ = fd;
  replacement_pid_ = pid;
  Wake();
  return true;
}

// `begins` says that the stream's first bytes have been read, so that no later QEMU can get them.
void Target::TakeReplacement(bool begins) {
  std::lock_guard<std::mutex> lock(mutex_);
  has_begun_ = begins;
  if (replacement_fd_ < 0) return;
  qemu_.Close();
  qemu_.Adopt(std::exchange(replacement_fd_, -1));
  pid_ = replacement_pid_;
}

void Target::Finish() {
  is_finished_ = StopRamWrites();
  Wake();
}

TargetState Target::state() {
  std::lock_guard<std::mutex> lock(mutex_);
  return state_;
}

bool Target::StopRamWrites() {
  const std::shared_ptr<ProcessRam> ram = state().ram;
  return ram != nullptr && ram->StopWrites();
}

bool Target::MayReadControl() {
  if (control_ended_) return false;
  // Without a QEMU the bytes are dropped, so that the source goes on until it is told why to stop.
  if (mode_ == Mode::kLost) return true;
  if (!qemu_.open() || qemu_.full()) return false;
  return mode_ == Mode::kUndecided || mode_ == Mode::kPassThrough || mode_ == Mode::kControl ||
         mode_ == Mode::kDevices;
}

void Target::Prepare(std::vector<pollfd>* wanted) {
  if (mode_ == Mode::kUndecided) TakeReplacement(/*begins=*/false);
  if (mode_ == Mode::kFinding && qemu_.IsAllRead()) FindBlocks();
  if (mode_ == Mode::kAwaitFinish && is_finished_) {
    mode_ = Mode::kDevices;
    qemu_.Write(unread_.data(), unread_.size());
    unread_.clear();
  }
  if (qemu_.open() && !qemu_.Flush()) {
    QemuGone();
    if (mode_ != Mode::kLost && mode_ != Mode::kUndecided) control_.Close();
  }
  if (control_.open() && !control_.Flush()) control_.Close();
  if (listen_fd_ >= 0) wanted->push_back({listen_fd_, POLLIN, 0});
  if (control_.open()) {
    short events = MayReadControl() ? POLLIN : 0;
    if (control_.queued_bytes() > 0) events |= POLLOUT;
    if (events != 0) wanted->push_back({control_.fd(), events, 0});
  }
  if (qemu_.open()) {
    short events = control_.open() && !control_.full() ? POLLIN : 0;
    if (qemu_.queued_bytes() > 0) events |= POLLOUT;
    if (events != 0) wanted->push_back({qemu_.fd(), events, 0});
  }
}

int Target::WaitMs() const { return mode_ == Mode::kFinding ? 1 : -1; }

void Target::Turn(const std::vector<pollfd>& ready) {
  if (EventsOf(ready, listen_fd_) != 0) {
    int error = 0;
    const int fd = AcceptOnce(&listen_fd_, listen_path_, &error);
    if (fd >= 0) control_.Adopt(fd);
    if (error != 0) Fail("failed", "cannot accept the control stream's connection");
  }
  if ((EventsOf(ready, qemu_.fd()) & (POLLIN | POLLHUP | POLLERR)) != 0 && control_.open()) {
    const ssize_t got = qemu_.Read(piece_.data(), piece_.size());
    if (got > 0) control_.Write(piece_.data(), static_cast<size_t>(got));
    if (got < 0) QemuGone();
  }
  if (EventsOf(ready, control_.fd()) != 0 && MayReadControl()) ReadControl();
}

void Target::ReadControl() {
  const ssize_t got = control_.Read(piece_.data(), piece_.size());
  if (got < 0) {
    control_ended_ = true;
    qemu_.EndAfterQueue();
  }
  if (got <= 0 || mode_ == Mode::kLost) return;
  const auto count = static_cast<size_t>(got);
  if (mode_ == Mode::kUndecided) {
    TakeReplacement(/*begins=*/true);
    mode_ = piece_[0] == kPassThrough ? Mode::kPassThrough : Mode::kControl;
    if (mode_ == Mode::kPassThrough) Emit("passThrough");
  }
  if (mode_ == Mode::kPassThrough) tap_.Feed(piece_.data(), count);
  if (mode_ != Mode::kControl) return qemu_.Write(piece_.data(), count);
  unread_.insert(unread_.end(), piece_.begin(), piece_.begin() + got);
  while (ReadFrame()) {
  }
}

// Handles one frame. Returns false if none is complete, or if no more may be read now.
bool Target::ReadFrame() {
  FieldReader in(unread_.data(), unread_.size());
  const uint8_t type = in.U8();
  const uint32_t count = in.Be32();
  if (!in.complete()) return false;
  if (count > kControlBytesMax) {
    Fail("failed", "a frame of the control stream is too large");
    return false;
  }
  const uint8_t* bytes = in.Take(count);
  if (bytes == nullptr) return false;
  if (type == kControlBytes) {
    qemu_.Write(bytes, count);
  } else if (type == kControlLayout && !finder_ && pid_ != 0) {
    TakeLayout(bytes, count);
  } else if (type == kControlRamEnded && finder_) {
    EndRam(bytes, count);
  } else {
    Fail("failed", "the control stream has an unexpected frame");
  }
  unread_.erase(unread_.begin(), unread_.begin() + kControlHeaderBytes + count);
  return mode_ == Mode::kControl;
}

void Target::TakeLayout(const uint8_t* bytes, size_t count) {
  FieldReader in(bytes, count);
  const uint32_t section = in.Be32();
  std::vector<RamBlock> blocks = ReadBlocks(&in);
  if (blocks.empty() || in.used() != count)
    return Fail("failed", "the RAM layout from the source is invalid or too large");
  finder_.emplace(pid_, section, blocks);
  mode_ = Mode::kFinding;
  std::lock_guard<std::mutex> lock(mutex_);
  state_.blocks = std::move(blocks);
}

void Target::FindBlocks() {
  const std::optional<std::vector<MappedBlock>> blocks = finder_->Step(&qemu_.queue());
  if (!blocks) {
    if (++finder_steps_ == kFinderStepsMax) Fail("unplaced", "its RAM blocks were not found");
    return;
  }
  auto ram = std::make_shared<ProcessRam>(pid_, *blocks);
  // The source may leave a page out, such as one in a balloon, so no marker may stay.
  uint64_t first_page = 0;
  for (const MappedBlock& block : *blocks) {
    if (const int error = ram->Clear(first_page, 1))
      return Fail("unplaced", std::generic_category().message(error));
    first_page += block.pages;
  }
  {
    std::lock_guard<std::mutex> lock(mutex_);
    state_.ram = std::move(ram);
  }
  Emit("pages");
  mode_ = Mode::kControl;
  while (ReadFrame()) {
  }
}

void Target::EndRam(const uint8_t* bytes, size_t count) {
  if (count != sizeof(uint64_t))
    return Fail("failed", "the control frame for the end of RAM is malformed");
  {
    std::lock_guard<std::mutex> lock(mutex_);
    state_.last_sequence = FieldReader(bytes, count).Be64();
  }
  mode_ = Mode::kAwaitFinish;
  Emit("ramEnded");
}

void Target::QemuGone() {
  qemu_.Close();
  // Its process id may be reused.
  StopRamWrites();
  if (mode_ != Mode::kUndecided && mode_ != Mode::kControl && mode_ != Mode::kFinding) {
    // Forward QEMU's last bytes to the source before closing the connection to the source.
    control_.EndAfterQueue();
    return;
  }
  if (mode_ != Mode::kUndecided) mode_ = Mode::kLost;
  Emit("lost");
}

void Target::Fail(const char* event, const std::string& message) {
  mode_ = Mode::kFailed;
  Emit(event, message);
}

}  // namespace dwcp::qemu
