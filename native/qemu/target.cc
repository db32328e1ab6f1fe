#include "qemu/target.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <system_error>
#include <utility>

#include "engine/local_socket.h"
#include "qemu/control_stream.h"
#include "qemu/token_reader.h"

namespace dwcp::qemu {
namespace {

uint64_t NowUs() {
  timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return static_cast<uint64_t>(now.tv_sec) * 1000000 + static_cast<uint64_t>(now.tv_nsec) / 1000;
}

}  // namespace

Target::Target(Notify notify, std::shared_ptr<Region> staging, std::string listen_path,
               const std::string& qemu_path, PageDigester digester, uint64_t ram_pages)
    : Relay(std::move(notify)),
      staging_(std::move(staging)),
      listen_path_(std::move(listen_path)),
      piece_(kPieceBytes),
      fed_(std::move(digester), staging_->page_count()),
      ram_(staging_, &fed_),
      tap_(&fed_, ram_pages),
      due_(staging_->page_count()) {
  const int qemu_fd = ConnectLocal(qemu_path);
  if (qemu_fd < 0) throw std::system_error(-qemu_fd, std::generic_category(), qemu_path);
  qemu_.Adopt(qemu_fd);
  listen_fd_ = ListenLocal(listen_path_);
  if (listen_fd_ < 0) throw std::system_error(-listen_fd_, std::generic_category(), listen_path_);
  Start();
}

Target::~Target() {
  Stop();
  if (listen_fd_ >= 0) {
    close(listen_fd_);
    unlink(listen_path_.c_str());
  }
  if (fresh_fd_ >= 0) close(fresh_fd_);
  if (offered_fd_ >= 0) close(offered_fd_);
}

void Target::TakeConnection(int fd, RamPlace ram) {
  const int copy = fcntl(fd, F_DUPFD_CLOEXEC, 3);
  if (copy < 0) throw std::system_error(errno, std::generic_category(), "a dedicated connection");
  {
    std::lock_guard<std::mutex> lock(mutex_);
    offered_fd_ = copy;
    offered_ram_ = ram;
  }
  Wake();
}

void Target::AllowPlacing(RamPlace ram) {
  std::lock_guard<std::mutex> lock(mutex_);
  allowed_ram_ = ram;
}

void Target::Replace(const std::string& qemu_path) {
  const int qemu_fd = ConnectLocal(qemu_path);
  if (qemu_fd < 0) throw std::system_error(-qemu_fd, std::generic_category(), qemu_path);
  {
    std::lock_guard<std::mutex> lock(mutex_);
    if (fresh_fd_ >= 0) close(fresh_fd_);
    fresh_fd_ = qemu_fd;
  }
  Wake();
}

void Target::Feed(const PageSet& pages, const PageSet& zeros) {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    if (is_last_ || lost_) return;
    due_.Add(pages, zeros, counters_.pages);
  }
  Wake();
}

void Target::Finish(const PageSet& pages, const PageSet& zeros) {
  {
    std::lock_guard<std::mutex> lock(mutex_);
    due_.Add(pages, zeros, counters_.pages);
    is_last_ = true;
  }
  Wake();
}

TargetCounters Target::counters() {
  std::lock_guard<std::mutex> lock(mutex_);
  TargetCounters counters = counters_;
  counters.queued_pages = due_.page_count();
  counters.queued_zero_pages = due_.zero_count() + unread_zeros_;
  return counters;
}

bool Target::MayReadControl() {
  if (control_ended_ || qemu_.full() || later_.size() >= kQueuedBytesMax) return false;
  // Keep reading frames while a replacement QEMU starts, so that pre-copy rounds continue.
  if (!qemu_.open() && mode_ != Mode::kControl) return false;
  return mode_ != Mode::kAwaitFinish && mode_ != Mode::kDedicated && mode_ != Mode::kFailed;
}

bool Target::MayReadConnection() {
  if (mode_ == Mode::kUndecided && !placer_) {
    std::lock_guard<std::mutex> lock(mutex_);
    if (offered_fd_ < 0) return false;
    connection_.Adopt(std::exchange(offered_fd_, -1));
    placer_.emplace(offered_ram_);
  }
  const bool is_wanted = mode_ == Mode::kUndecided || mode_ == Mode::kDedicated;
  return is_wanted && connection_.open() && qemu_.open() && !qemu_.full();
}

void Target::Prepare(std::vector<pollfd>* wanted) {
  TakeFresh();
  AwaitZeros();
  Generate();
  if (qemu_.open() && !qemu_.Flush()) {
    const bool may_be_replaced = MayBeReplaced();
    QemuGone();
    if (!may_be_replaced) control_.Close();
  }
  if (busy_since_us_ > 0 && qemu_.queued_bytes() == 0) {
    std::lock_guard<std::mutex> lock(mutex_);
    counters_.busy_us += NowUs() - busy_since_us_;
    busy_since_us_ = 0;
  }
  if (control_.open() && !control_.Flush()) control_.Close();
  if (listen_fd_ >= 0) wanted->push_back({listen_fd_, POLLIN, 0});
  if (control_.open()) {
    short events = MayReadControl() ? POLLIN : 0;
    if (control_.queued_bytes() > 0) events |= POLLOUT;
    if (events != 0) wanted->push_back({control_.fd(), events, 0});
  }
  if (MayReadConnection()) wanted->push_back({connection_.fd(), POLLIN, 0});
  if (qemu_.open()) {
    short events = control_.open() && !control_.full() ? POLLIN : 0;
    if (qemu_.queued_bytes() > 0 || HasMore()) events |= POLLOUT;
    if (events != 0) wanted->push_back({qemu_.fd(), events, 0});
  }
}

int Target::WaitMs() const { return unread_zeros_ > 0 ? 1 : -1; }

void Target::Turn(const std::vector<pollfd>& ready) {
  if (EventsOf(ready, listen_fd_) != 0) {
    int error = 0;
    const int fd = AcceptOnce(&listen_fd_, listen_path_, &error);
    if (fd >= 0) control_.Adopt(fd);
    if (error != 0) Fail("cannot accept the control stream's connection");
  }
  if ((EventsOf(ready, qemu_.fd()) & (POLLIN | POLLHUP | POLLERR)) != 0 && control_.open()) {
    const ssize_t got = qemu_.Read(piece_.data(), piece_.size());
    if (got > 0) control_.Write(piece_.data(), static_cast<size_t>(got));
    if (got < 0) QemuGone();
  }
  if (EventsOf(ready, control_.fd()) != 0 && MayReadControl()) ReadControl();
  if (EventsOf(ready, connection_.fd()) != 0 && MayReadConnection()) ReadConnection();
}

void Target::ReadConnection() {
  const ssize_t got = connection_.Read(piece_.data(), piece_.size());
  // QEMU keeps waiting after a broken connection. The source notices too, and decides what follows.
  if (got < 0) connection_.Close();
  if (got <= 0) return;
  if (std::exchange(mode_, Mode::kDedicated) == Mode::kUndecided) Emit("dedicated");
  PassOn(static_cast<size_t>(got));
}

void Target::BeginPassThrough() {
  mode_ = Mode::kPassThrough;
  placer_.reset();
  Emit("passThrough");
  std::lock_guard<std::mutex> lock(mutex_);
  if (allowed_ram_) placer_.emplace(*allowed_ram_);
}

// Gives QEMU the next bytes of an unchanged stream, which are in `piece_`.
void Target::PassOn(size_t count) {
  tap_.Feed(piece_.data(), count);
  if (!placer_) return qemu_.Write(piece_.data(), count);
  if (placer_->Feed(piece_.data(), count, &qemu_.queue())) return;
  mode_ = Mode::kFailed;
  Emit("unplaced", placer_->error());
}

void Target::ReadControl() {
  const ssize_t got = control_.Read(piece_.data(), piece_.size());
  if (got < 0) {
    control_ended_ = true;
    qemu_.EndAfterQueue();
    return;
  }
  if (got == 0) return;
  if (mode_ == Mode::kUndecided && piece_[0] == kPassThrough) BeginPassThrough();
  if (mode_ == Mode::kUndecided) mode_ = Mode::kControl;
  if (mode_ == Mode::kPassThrough) return PassOn(static_cast<size_t>(got));
  if (mode_ == Mode::kDevices) return qemu_.Write(piece_.data(), static_cast<size_t>(got));
  unread_.insert(unread_.end(), piece_.begin(), piece_.begin() + got);
  while (ReadFrame()) {
  }
}

// Handles one frame. Returns false if none is complete, or if no more may be read now.
bool Target::ReadFrame() {
  if (mode_ != Mode::kControl) return false;
  FieldReader in(unread_.data(), unread_.size());
  const uint8_t type = in.U8();
  const uint32_t count = in.Be32();
  if (!in.complete()) return false;
  if (count > kControlBytesMax + kControlHeaderBytes) {
    Fail("a frame of the control stream is too large");
    return false;
  }
  const uint8_t* bytes = in.Take(count);
  if (bytes == nullptr) return false;
  const bool has_layout = ram_.page_count() > 0;
  if (type == kControlLayout && !has_layout) {
    TakeLayout(bytes, count);
  } else if (type == kControlBytes && has_layout) {
    is_kept_ = is_kept_ && kept_.size() + count <= kQueuedBytesMax;
    if (is_kept_) kept_.insert(kept_.end(), bytes, bytes + count);
    if (qemu_.open()) later_.insert(later_.end(), bytes, bytes + count);
  } else if (type == kControlRound && has_layout) {
    Emit("round");
  } else if (type == kControlRamEnded && has_layout) {
    EndRam(bytes, count);
  } else {
    Fail("the control stream has an unexpected frame");
  }
  unread_.erase(unread_.begin(), unread_.begin() + kControlHeaderBytes + count);
  return mode_ == Mode::kControl;
}

void Target::TakeLayout(const uint8_t* bytes, size_t count) {
  if (!ram_.ReadLayout(bytes, count))
    return Fail("the RAM layout from the source is invalid or too large");
  {
    std::lock_guard<std::mutex> lock(mutex_);
    counters_.pages = ram_.page_count();
  }
  Emit("pages");
}

void Target::EndRam(const uint8_t* bytes, size_t count) {
  if (count != 0 && count != sizeof(uint64_t))
    return Fail("the control frame for the end of RAM is malformed");
  {
    std::lock_guard<std::mutex> lock(mutex_);
    counters_.last_sequence = count == 0 ? 0 : FieldReader(bytes, count).Be64();
  }
  // Give QEMU no more pages until the agent calls Finish, because a newer version of a queued page
  // may still be in flight.
  mode_ = Mode::kAwaitFinish;
  Emit("ramEnded");
}

void Target::AwaitZeros() {
  if (unread_zeros_ == 0 || !qemu_.IsAllRead()) return;
  std::lock_guard<std::mutex> lock(mutex_);
  unread_zeros_ = 0;
  if (!is_last_ && due_.empty()) Emit("fed");
}

// Generates QEMU's next piece of input once QEMU has taken the previous piece.
void Target::Generate() {
  while (qemu_.open() && qemu_.queued_bytes() == 0 && HasMore()) {
    if (!later_.empty()) {
      qemu_.Write(later_.data(), later_.size());
      later_.clear();
      return;
    }
    RamPart part;
    bool is_last;
    {
      std::lock_guard<std::mutex> lock(mutex_);
      is_last = is_last_;
      part = due_.Take();
      unread_zeros_ = part.zeros.size();
    }
    if (!part.empty()) {
      WriteRam(part);
      if (!is_last && unread_zeros_ == 0 && !HasMore()) Emit("fed");
      continue;
    }
    ram_.WriteEnd(&qemu_.queue());
    mode_ = Mode::kDevices;
    qemu_.Write(unread_.data(), unread_.size());
    unread_.clear();
    return;
  }
}

// Whether there are bytes that may be written to QEMU now. Bytes that are being held back must not
// count: the thread would poll a writable socket, write nothing, and spin.
bool Target::HasMore() {
  if (mode_ == Mode::kFailed || mode_ == Mode::kPassThrough || unread_zeros_ > 0) return false;
  if (!later_.empty()) return true;
  std::lock_guard<std::mutex> lock(mutex_);
  if (mode_ == Mode::kAwaitFinish) return is_last_;
  return mode_ == Mode::kControl && !due_.empty();
}

void Target::WriteRam(const RamPart& part) {
  if (busy_since_us_ == 0 && !part.pages.empty()) busy_since_us_ = NowUs();
  const Written written = ram_.Write(part, &qemu_.queue());
  std::lock_guard<std::mutex> lock(mutex_);
  counters_.fed_pages += written.pages;
  counters_.fed_zero_pages += written.zeros;
}

// A QEMU that has received device state cannot be replaced, because that state is not kept.
bool Target::MayBeReplaced() const {
  return is_kept_ && (mode_ == Mode::kUndecided || mode_ == Mode::kControl);
}

void Target::QemuGone() {
  qemu_.Close();
  busy_since_us_ = 0;
  if (!MayBeReplaced()) {
    // Forward QEMU's last bytes to the source before closing the connection to the source.
    control_.EndAfterQueue();
    return;
  }
  Forget();
  Emit("lost");
}

void Target::Forget() {
  // The connection's pages would go to the dead process.
  connection_.Close();
  {
    std::lock_guard<std::mutex> lock(mutex_);
    lost_ = true;
    allowed_ram_.reset();
    due_.Clear();
    unread_zeros_ = 0;
    ram_.Restart();
  }
  later_.clear();
}

void Target::TakeFresh() {
  int fd;
  bool is_lost;
  {
    std::lock_guard<std::mutex> lock(mutex_);
    fd = fresh_fd_;
    fresh_fd_ = -1;
    is_lost = lost_;
  }
  if (fd < 0) return;
  if (!is_lost && MayBeReplaced()) {
    qemu_.Close();
    busy_since_us_ = 0;
    Forget();
    is_lost = true;
  }
  if (!is_lost || !is_kept_ || mode_ == Mode::kFailed) {
    close(fd);
    return Fail("the migration has gone too far to restart the destination QEMU");
  }
  qemu_.Adopt(fd);
  later_ = kept_;
  {
    std::lock_guard<std::mutex> lock(mutex_);
    lost_ = false;
  }
  Emit("replaced");
}

void Target::Fail(const std::string& message) {
  mode_ = Mode::kFailed;
  Emit("failed", message);
}

}  // namespace dwcp::qemu
