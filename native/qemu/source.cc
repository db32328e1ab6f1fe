#include "qemu/source.h"

#include <errno.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <system_error>
#include <utility>

#include "engine/local_socket.h"
#include "memory/region.h"
#include "qemu/control_stream.h"

namespace dwcp::qemu {
namespace {

// The relay's other sockets get their turn after this many pieces.
constexpr int kPiecesPerTurnMax = 16;

pid_t PeerPid(int socket) {
  ucred peer{};
  socklen_t bytes = sizeof peer;
  return getsockopt(socket, SOL_SOCKET, SO_PEERCRED, &peer, &bytes) == 0 ? peer.pid : -1;
}

[[noreturn]] void Refuse(int error, const std::string& path) {
  throw std::system_error(-error, std::generic_category(), path);
}

}  // namespace

Source::Source(Notify notify, std::string listen_path, const std::string& control_path,
               std::optional<BlockChoice> choice, RescannedBlocks rescanned, MultifdOptions multifd)
    : Relay(std::move(notify)),
      listen_path_(std::move(listen_path)),
      choice_(choice.value_or(BlockChoice{})),
      connecting_pid_(multifd.pid),
      rescan_(std::move(rescanned), &parser_, this),
      channels_(multifd.channel_count == 0
                    ? nullptr
                    : std::make_unique<MultifdChannels>(multifd.channel_count, &parser_, &rescan_)),
      parser_(channels_ ? static_cast<TokenSink*>(&channels_->merger()) : &rescan_),
      buffer_(new uint8_t[PageQueue::kBufferBytes]) {
  if (!choice) {
    mode_ = Mode::kPassThrough;
    parser_.ReadUntilPostcopy();
  }
  const int control_fd = ConnectLocal(control_path);
  if (control_fd < 0) Refuse(control_fd, control_path);
  control_.Adopt(control_fd);
  listen_fd_ = ListenLocal(listen_path_, 1 + static_cast<int>(multifd.channel_count));
  if (listen_fd_ < 0) Refuse(listen_fd_, listen_path_);
  Start();
}

Source::~Source() {
  Stop();
  if (listen_fd_ >= 0) {
    close(listen_fd_);
    unlink(listen_path_.c_str());
  }
}

std::shared_ptr<PageQueue> Source::pages() {
  std::lock_guard<std::mutex> lock(queue_mutex_);
  return queue_;
}

void Source::Drain() {
  is_drain_requested_ = true;
  Wake();
}

void Source::ReadToEnd() {
  reads_to_end_ = true;
  Wake();
}

void Source::DeferHotPages(std::shared_ptr<Region> ram) {
  std::lock_guard<std::mutex> lock(queue_mutex_);
  offered_ram_ = std::move(ram);
}

bool Source::MayRead() {
  if (!qemu_.open() || qemu_ended_ || control_.full()) return false;
  if (is_draining() && !reads_to_end_) return false;
  if (mode_ == Mode::kPages) return queue_->HasCapacity();
  // QEMU counts queued bytes as delivered, so they would add to the downtime.
  if (mode_ == Mode::kPassThrough) return control_.queued_bytes() == 0;
  return mode_ != Mode::kAwaitsChunks && mode_ != Mode::kFailed;
}

void Source::Prepare(std::vector<pollfd>* wanted) {
  if (is_draining() && (queue_ == nullptr || queue_->IsAcknowledged())) {
    passes_.OnDrained();
    if (is_drain_requested_.exchange(false)) Emit("drained");
  }
  // The search for hot pages uses only the time in which the relay would wait for the link.
  if (deferred_ && !reads_to_end_ && !queue_->HasCapacity() && deferred_->Search()) Wake();
  if (mode_ == Mode::kAwaitsChunks) SendDeferredPages();
  if (mode_ == Mode::kAwaitsChunks) EndRam();
  if (qemu_ended_ && mode_ != Mode::kAwaitsChunks) control_.EndAfterQueue();
  if (queue_ != nullptr) wanted->push_back({queue_->reader_wakeup().fd(), POLLIN, 0});
  if (control_.open() && !control_.Flush()) {
    control_.Close();
    qemu_.Close();
    Fail("the control stream broke");
  }
  if (MayRead() && (rescan_.is_running() || (channels_ && channels_->Collect()))) Wake();
  if (listen_fd_ >= 0) wanted->push_back({listen_fd_, POLLIN, 0});
  if (qemu_.open()) {
    short events = MayRead() && !lets_qemu_write_ && !awaits_channels() ? POLLIN : 0;
    if (qemu_.queued_bytes() > 0) events |= POLLOUT;
    if (channels_ && !channels_->is_shut_down()) events |= POLLRDHUP;
    // Skip the socket if no event is wanted: poll always reports a hang-up, so the thread would
    // spin.
    if (events != 0) wanted->push_back({qemu_.fd(), events, 0});
  }
  if (control_.open()) {
    short events = qemu_.open() && !qemu_.full() ? POLLIN : 0;
    if (control_.queued_bytes() > 0) events |= POLLOUT;
    if (events != 0) wanted->push_back({control_.fd(), events, 0});
  }
}

void Source::Turn(const std::vector<pollfd>& ready) {
  lets_qemu_write_ = false;
  if (EventsOf(ready, listen_fd_) != 0) Accept();
  if (queue_ != nullptr && EventsOf(ready, queue_->reader_wakeup().fd()) != 0) {
    queue_->reader_wakeup().Reset();
  }
  const short control = EventsOf(ready, control_.fd());
  if ((control & (POLLIN | POLLHUP | POLLERR)) != 0 && qemu_.open()) {
    uint8_t reply[4096];
    const ssize_t got = control_.Read(reply, sizeof reply);
    if (got > 0) qemu_.Write(reply, static_cast<size_t>(got));
    if (got < 0) {
      // The agent ended the migration. Close QEMU's connection so that QEMU notices.
      control_.Close();
      qemu_.Close();
    }
  }
  if (!qemu_.Flush()) {
    // QEMU is gone. Close the socket, or its unsent bytes would keep poll returning for ever.
    qemu_ended_ = true;
    qemu_.Close();
  }
  if (channels_ && has_connected_ && !channels_->is_shut_down()) {
    // A cancel shuts only the main stream down, and then waits for its writes to the channels.
    if (!qemu_.open() || (EventsOf(ready, qemu_.fd()) & ~(POLLIN | POLLOUT)) != 0)
      channels_->ShutDown();
  }
  if (!MayRead()) return;
  if (rescan_.is_running()) return ContinueRescan();
  if (EventsOf(ready, qemu_.fd()) != 0 && !awaits_channels()) ReadQemu();
  if (channels_) ReadChannels();
}

// The main stream connects first.
void Source::Accept() {
  const size_t missing = (has_connected_ ? 0 : 1) + (channels_ ? channels_->missing_count() : 0);
  int error = 0;
  const int fd = AcceptOnce(&listen_fd_, listen_path_, &error, /*is_last=*/missing == 1);
  if (error != 0) Fail("QEMU's connection could not be accepted");
  if (fd < 0) return;
  if (channels_ && PeerPid(fd) != connecting_pid_) {
    close(fd);
    return Fail("another process than QEMU has connected to its socket");
  }
  if (!std::exchange(has_connected_, true)) return qemu_.Adopt(fd);
  try {
    channels_->Add(fd, [this] { Wake(); });
  } catch (const std::system_error&) {
    Fail("the agent cannot start a thread for a multifd channel");
  }
}

void Source::ReadQemu() {
  uint8_t* const bytes = buffer_.get() + kPageBytes;
  constexpr size_t kReadBytes = PageQueue::kBufferBytes - kPageBytes;
  const ssize_t got = qemu_.Read(bytes, kReadBytes);
  if (got > 0) parser_.Feed(bytes, static_cast<size_t>(got));
  if (got > 0 && mode_ == Mode::kPages) {
    send_buffer_.Read(qemu_.fd(), static_cast<size_t>(got));
    lets_qemu_write_ = send_buffer_.is_enlarged() && static_cast<size_t>(got) < kReadBytes;
  }
  if (got < 0) {
    qemu_ended_ = true;
    parser_.Finish();
    if (mode_ == Mode::kUndecided)
      PassThrough("QEMU's migration stream ended before its first page");
  }
  if (channels_) channels_->merger().OnFed();
  if (awaits_channels()) reads_to_end_ = true;
  SendParsed(&buffer_);
}

void Source::ReadChannels() {
  for (int left = kPiecesPerTurnMax; left > 0 && MayRead() && channels_->Collect(); left--) {
    MultifdMerger::Passed passed = channels_->merger().Step();
    SendParsed(&passed.buffer);
    channels_->Reuse(std::move(passed));
  }
  if (const std::optional<std::string> why = channels_->failure()) Fail(*why);
}

void Source::ContinueRescan() {
  try {
    rescan_.Step(buffer_.get(), PageQueue::kBufferBytes);
    SendParsed(&buffer_);
  } catch (const std::system_error& error) {
    mode_ = Mode::kFailed;
    Emit("rescanFailed", std::string("the paused VM's RAM is unreadable: ") + error.what());
  }
}

// The pages that were read lie in `buffer`.
void Source::SendParsed(PageQueue::Buffer* buffer) {
  if (queue_ != nullptr) {
    LeaveOutHotPages();
    queue_->Push(read_pages_, buffer);
  }
  read_pages_.clear();
  if (mode_ == Mode::kPages) FrameWritten();
  if (mode_ == Mode::kPassThrough || mode_ == Mode::kDevices) SendUnframed();
}

void Source::LeaveOutHotPages() {
  if (!deferred_) {
    std::lock_guard<std::mutex> lock(queue_mutex_);
    const std::shared_ptr<Region> ram = std::move(offered_ram_);
    if (ram && ram->size_bytes() == parser_.blocks()[ChosenBlocks().front()].bytes)
      deferred_.emplace(ram);
  }
  if (deferred_) deferred_->Filter(&read_pages_);
}

void Source::SendDeferredPages() {
  while (deferred_ && !deferred_->empty() && queue_->HasCapacity()) {
    if (!deferred_->Read(buffer_.get(), PageQueue::kBufferBytes, &read_pages_))
      return Fail("the paused VM's RAM is unreadable");
    queue_->Push(std::exchange(read_pages_, {}), &buffer_);
  }
}

// Sends the device state as soon as the last chunk of pages has its sequence number. The
// destination waits for that chunk, which saves a round trip of downtime.
void Source::EndRam() {
  if (deferred_ && !deferred_->empty()) return;
  const std::optional<uint64_t> last_sequence = queue_->LastSequence();
  if (!last_sequence) return;
  ByteOutput awaited;
  awaited.Be64(*last_sequence);
  Frame(kControlRamEnded, awaited.bytes.data(), awaited.bytes.size());
  mode_ = Mode::kDevices;
  SendUnframed();
}

void Source::SendUnframed() {
  if (mode_ == Mode::kDevices && device_state_end_.IsCompletedBy(writer_.bytes())) Emit("written");
  control_.Write(writer_.bytes().data(), writer_.bytes().size());
  writer_.bytes().clear();
}

void Source::Frame(uint8_t type, const uint8_t* body, size_t count) {
  ByteOutput frame;
  frame.U8(type);
  frame.Be32(count);
  control_.Write(frame.bytes.data(), frame.bytes.size());
  control_.Write(body, count);
}

void Source::FrameWritten() {
  std::vector<uint8_t>& bytes = writer_.bytes();
  for (size_t at = 0; at < bytes.size(); at += kControlBytesMax) {
    Frame(kControlBytes, bytes.data() + at, std::min<size_t>(kControlBytesMax, bytes.size() - at));
  }
  bytes.clear();
}

// Indexes into the stream's list of blocks, in the order of their pages' numbers.
std::vector<size_t> Source::ChosenBlocks() const {
  const std::vector<RamBlock>& blocks = parser_.blocks();
  const auto rank = [&](size_t index) {
    return std::find(choice_.first.begin(), choice_.first.end(), blocks[index].name);
  };
  std::vector<size_t> chosen;
  for (size_t i = 0; i < blocks.size(); i++) {
    const bool is_large = blocks[i].bytes >= choice_.bytes_min;
    if (is_large || rank(i) != choice_.first.end()) chosen.push_back(i);
  }
  std::stable_sort(chosen.begin(), chosen.end(),
                   [&](size_t one, size_t other) { return rank(one) < rank(other); });
  return chosen;
}

// Chooses between extracting pages and pass-through, at the first section with pages. All earlier
// bytes are still buffered, so either is possible.
void Source::Decide() {
  const std::vector<size_t> chosen = ChosenBlocks();
  ByteOutput layout;
  layout.Be32(parser_.ram_section());
  layout.Be32(chosen.size());
  first_pages_.resize(parser_.blocks().size());
  uint64_t pages = 0;
  for (const size_t index : chosen) {
    const RamBlock& block = parser_.blocks()[index];
    first_pages_[index] = static_cast<uint32_t>(pages);
    pages += block.bytes / kTargetPageBytes;
    layout.Str8(block.name);
    layout.Be64(block.bytes);
  }
  if (pages == 0 || pages > kLayoutPagesMax)
    return PassThrough("the VM's RAM blocks are too small or too large");
  auto queue = std::make_shared<PageQueue>(pages);
  if (queue->reader_wakeup().fd() < 0 || queue->sender_wakeup().fd() < 0)
    return PassThrough("the agent is out of file descriptors");
  mode_ = Mode::kPages;
  FrameWritten();
  Frame(kControlLayout, layout.bytes.data(), layout.bytes.size());
  {
    std::lock_guard<std::mutex> lock(queue_mutex_);
    queue_ = std::move(queue);
  }
  Emit("pages");
}

void Source::PassThrough(const std::string& why) {
  if (channels_) return Fail(why);
  mode_ = Mode::kPassThrough;
  Emit("passThrough", why);
}

void Source::OnToken(const Token& token) {
  const bool begins = token.kind == TokenKind::kSectionPart || token.kind == TokenKind::kSectionEnd;
  if (mode_ == Mode::kUndecided && begins) Decide();
  // The VM's RAM is shared memory that QEMU leaves out of the stream, so there are no pages to
  // extract.
  if (mode_ == Mode::kUndecided && token.kind == TokenKind::kGuestAddress) {
    PassThrough("the VM's RAM is shared and is not in the migration stream");
  }
  if (mode_ == Mode::kUndecided && token.kind == TokenKind::kOpaque) PassThrough(token.text);
  if (mode_ == Mode::kPages) return RamToken(token);
  if (mode_ != Mode::kFailed) writer_.OnToken(token);
}

// QEMU writes sections at a high rate, so those that end up empty are left out.
void Source::RamToken(const Token& token) {
  switch (token.kind) {
    case TokenKind::kSectionPart:
      unwritten_section_ = token;
      return;
    case TokenKind::kZero:
    case TokenKind::kPage:
      return PageToken(token);
    case TokenKind::kSectionEnd:
      reads_to_end_ = true;  // QEMU writes this section only for a paused VM
      is_last_section_ = true;
      [[fallthrough]];
    case TokenKind::kCommand:
    case TokenKind::kSideSection:
    case TokenKind::kEndOfRecords:
      if (!unwritten_section_) writer_.OnToken(token);
      return;
    case TokenKind::kFooter:
      if (!unwritten_section_) writer_.OnToken(token);
      unwritten_section_.reset();
      if (!is_last_section_) return;
      FrameWritten();
      mode_ = Mode::kAwaitsChunks;
      return;
    default:
      // Earlier pages were already taken out of the stream, so it is too late to fall back to
      // forwarding the stream unchanged.
      return Fail(token.kind == TokenKind::kOpaque
                      ? token.text
                      : "QEMU's migration stream has an unsupported record type");
  }
}

void Source::PageToken(const Token& token) {
  passes_.OnPage(token);
  const std::optional<uint32_t> first_page = first_pages_[token.block];
  if (!first_page) {
    if (unwritten_section_) writer_.OnToken(*unwritten_section_);
    unwritten_section_.reset();
    return writer_.OnToken(token);
  }
  // The parser has checked that a page lies within its block.
  const auto page = static_cast<uint32_t>(*first_page + token.offset / kTargetPageBytes);
  if (token.kind == TokenKind::kPage) {
    page_ = page;
  } else if (token.fill == 0) {
    read_pages_.push_back({page, nullptr});
  } else {
    Fail("a zero-page record has a non-zero fill byte");
  }
}

void Source::OnBytes(const uint8_t* bytes, size_t count) {
  if (mode_ == Mode::kFailed) return;
  if (!page_) return writer_.OnBytes(bytes, count);
  if (count < kPageBytes) {
    split_page_.insert(split_page_.end(), bytes, bytes + count);
    if (split_page_.size() < kPageBytes) return;
    std::copy(split_page_.begin(), split_page_.end(), buffer_.get());
    split_page_.clear();
    bytes = buffer_.get();
  }
  read_pages_.push_back({*page_, bytes});
  page_.reset();
}

void Source::Fail(const std::string& message) {
  if (mode_ == Mode::kFailed) return;
  mode_ = Mode::kFailed;
  Emit("failed", message);
}

}  // namespace dwcp::qemu
