// Private RAM: takes the pages out of QEMU's migration stream. QEMU tracks the guest's writes,
// skips zero pages and pauses the VM.
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

#include <optional>

#include "pages.h"
#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace dwcp::floor {
namespace {

constexpr uint8_t kZeros[kPageBytes] = {};
constexpr int kDescriptorsMax = 256;

// With the default buffer, QEMU and this process would wake each other for every few pages.
void EnlargePeersBuffer(int fd, const std::string& path) {
  ucred peer{};
  socklen_t length = sizeof peer;
  Check(getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &length) == 0, "SO_PEERCRED");
  const long process = syscall(SYS_pidfd_open, peer.pid, 0);
  for (int theirs = 0; theirs < kDescriptorsMax; theirs++) {
    const int copy = static_cast<int>(syscall(SYS_pidfd_getfd, process, theirs, 0));
    if (copy < 0) continue;
    sockaddr_un to{};
    length = sizeof to;
    const bool is_found =
        getpeername(copy, reinterpret_cast<sockaddr*>(&to), &length) == 0 && path == to.sun_path &&
        setsockopt(copy, SOL_SOCKET, SO_SNDBUFFORCE, &kSocketBytes, sizeof kSocketBytes) == 0;
    close(copy);
    if (is_found) return;
  }
  Check(false, "QEMU's socket");
}

class Stream final : public Pages, private qemu::TokenSink {
 public:
  explicit Stream(const Plan& plan)
      : plan_(plan), was_sent_(plan.ram_bytes / kPageBytes), parser_(this) {
    sockaddr_un address{AF_UNIX, {}};
    plan.stream_path.copy(address.sun_path, sizeof address.sun_path - 1);
    Check(bind(listener_, reinterpret_cast<sockaddr*>(&address), sizeof address) == 0, "bind");
    Check(listen(listener_, 1) == 0, "listen");
  }

  void Begin() override {
    Check((fd_ = accept(listener_, nullptr, nullptr)) >= 0, "accept");
    EnlargePeersBuffer(fd_, plan_.stream_path);
  }

  bool Take(Batch* batch) override {
    batch_ = batch;
    batch->after = after_;
    const size_t got = Read(batch->buffer, kBatchPages * kPageBytes);
    // The batch points into its buffer, so its last page must be whole.
    if (missing_bytes_ > 0) Read(batch->buffer + got, missing_bytes_);
    batches_++;
    return got > 0;
  }

  // Devices read memory while they load, so the rest of the stream comes last.
  void End() override {
    const int fd = TunedSocket();
    const auto* to = reinterpret_cast<const sockaddr*>(&plan_.destination_qemu);
    Check(connect(fd, to, sizeof plan_.destination_qemu) == 0, "connect to QEMU");
    WriteAll(fd, rest_.bytes().data(), rest_.bytes().size());
    close(fd);
  }

 private:
  size_t Read(uint8_t* to, size_t count) {
    const size_t got = ReadAll(fd_, to, count);
    parser_.Feed(to, got);
    return got;
  }

  void OnToken(const qemu::Token& token) override {
    using Kind = qemu::TokenKind;
    if (token.kind == Kind::kRamBlock && token.value == plan_.ram_bytes) ram_block_ = token.block;
    const bool is_page = token.kind == Kind::kPage;
    if (ram_block_ != token.block || !(is_page || token.kind == Kind::kZero))
      return rest_.OnToken(token);
    const auto page = static_cast<uint32_t>(token.offset / kPageBytes);
    // QEMU sends each round in ascending order. This batch holds the end of one and the start of
    // the next, and so is written alone.
    if (page <= page_) batch_->after = batches_, after_ = batches_ + 1;
    page_ = page;
    if (is_page) missing_bytes_ = kPageBytes, was_sent_[page] = true;
    if (!is_page && was_sent_[page]) batch_->pages.push_back({page, kZeros});
  }

  void OnBytes(const uint8_t* bytes, size_t count) override {
    if (missing_bytes_ == 0) return rest_.OnBytes(bytes, count);
    if (missing_bytes_ == kPageBytes) batch_->pages.push_back({uint32_t(page_), bytes});
    missing_bytes_ -= count;
  }

  const Plan& plan_;
  const int listener_ = socket(AF_UNIX, SOCK_STREAM, 0);
  int fd_ = -1;
  std::vector<bool> was_sent_;
  qemu::StreamParser parser_;
  qemu::StreamWriter rest_;
  std::optional<uint32_t> ram_block_;
  Batch* batch_ = nullptr;
  int64_t page_ = -1;
  size_t missing_bytes_ = 0;  // of that page
  uint32_t batches_ = 0, after_ = 0;
};

}  // namespace

std::unique_ptr<Pages> StreamPages(const Plan& plan) { return std::make_unique<Stream>(plan); }

}  // namespace dwcp::floor
