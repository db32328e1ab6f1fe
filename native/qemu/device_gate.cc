#include "qemu/device_gate.h"

#include <unistd.h>

#include <system_error>

#include "engine/local_socket.h"

namespace dwcp::qemu {
namespace {

// QEMU may write this much during the hold, so that it saves its devices while the last pages go.
constexpr size_t kHeldBytesMax = 16 << 20;

int OrThrow(int fd, const std::string& path) {
  if (fd < 0) throw std::system_error(-fd, std::generic_category(), path);
  return fd;
}

}  // namespace

DeviceGate::DeviceGate(Notify notify, std::string listen_path, const std::string& onward_path,
                       RescannedBlocks rescanned)
    : Relay(std::move(notify)),
      listen_path_(std::move(listen_path)),
      piece_(kPieceBytes),
      rescan_(std::move(rescanned), &parser_, this),
      parser_(&rescan_) {
  onward_.Adopt(OrThrow(ConnectLocal(onward_path), onward_path));
  listen_fd_ = OrThrow(ListenLocal(listen_path_), listen_path_);
  Start();
}

DeviceGate::~DeviceGate() {
  Stop();
  if (listen_fd_ < 0) return;
  close(listen_fd_);
  unlink(listen_path_.c_str());
}

void DeviceGate::Open() {
  opened_ = true;
  Wake();
}

bool DeviceGate::MayRead() {
  // QEMU counts queued bytes as delivered, so they would add to the downtime.
  if (phase_ == Phase::kPassing && onward_.queued_bytes() > 0) return false;
  return qemu_.open() && !qemu_ended_ && !onward_.full() && writer_.bytes().size() < kHeldBytesMax;
}

void DeviceGate::Prepare(std::vector<pollfd>* wanted) {
  if (phase_ == Phase::kHolding && opened_) {
    phase_ = Phase::kOpen;
    Forward();
  }
  if (phase_ == Phase::kOpen && qemu_ended_) onward_.EndAfterQueue();
  if (!onward_.Flush()) Fail("the connection to the destination broke");
  if (rescan_.is_running() && MayRead()) Wake();
  // A socket with no wanted event is left out: poll always reports a hang-up, and would spin.
  const auto want = [wanted](const Peer& peer, bool reads) {
    const short events = (reads ? POLLIN : 0) | (peer.queued_bytes() > 0 ? POLLOUT : 0);
    if (peer.open() && events != 0) wanted->push_back({peer.fd(), events, 0});
  };
  if (listen_fd_ >= 0) wanted->push_back({listen_fd_, POLLIN, 0});
  want(qemu_, MayRead());
  want(onward_, qemu_.open() && !qemu_.full());
}

void DeviceGate::Turn(const std::vector<pollfd>& ready) {
  if (EventsOf(ready, listen_fd_) != 0) {
    int error = 0;
    qemu_.Adopt(AcceptOnce(&listen_fd_, listen_path_, &error));
    if (error != 0) Fail("QEMU's connection could not be accepted");
  }
  if ((EventsOf(ready, onward_.fd()) & ~POLLOUT) != 0 && qemu_.open()) {
    const ssize_t got = onward_.Read(piece_.data(), piece_.size());
    if (got > 0) qemu_.Write(piece_.data(), static_cast<size_t>(got));
    // The agent ended the migration, which QEMU must notice.
    if (got < 0) {
      qemu_.Flush();
      qemu_.Close();
      onward_.Close();
    }
  }
  if (!qemu_.Flush()) Fail("QEMU closed its connection");
  if (!MayRead()) return;
  if (rescan_.is_running()) {
    ContinueRescan();
  } else if (EventsOf(ready, qemu_.fd()) != 0) {
    ReadQemu();
  }
  if (phase_ != Phase::kHolding) Forward();
}

void DeviceGate::ReadQemu() {
  const ssize_t got = qemu_.Read(piece_.data(), piece_.size());
  if (got > 0) parser_.Feed(piece_.data(), static_cast<size_t>(got));
  if (got < 0) {
    qemu_ended_ = true;
    if (phase_ == Phase::kPassing) return Fail("it ended before QEMU paused the VM");
    parser_.Finish();
  }
}

void DeviceGate::ContinueRescan() {
  try {
    rescan_.Step(piece_.data(), piece_.size());
  } catch (const std::system_error& error) {
    Fail(std::string("the paused VM's video memory is unreadable: ") + error.what());
  }
}

void DeviceGate::Forward() {
  onward_.Write(writer_.bytes().data(), writer_.bytes().size());
  writer_.bytes().clear();
}

void DeviceGate::OnToken(const Token& token) {
  if (phase_ == Phase::kPassing && token.kind == TokenKind::kOpaque) return Fail(token.text);
  if (phase_ == Phase::kPassing && token.kind == TokenKind::kSectionEnd) {
    Forward();
    phase_ = Phase::kHolding;
    Emit("paused");
  }
  if (!IsTrace(token)) writer_.OnToken(token);
}

void DeviceGate::OnBytes(const uint8_t* bytes, size_t count) { writer_.OnBytes(bytes, count); }

// The traces are the list of capabilities, in which the parser accepts only x-ignore-shared, and
// the guest address of each RAM block.
bool DeviceGate::IsTrace(const Token& token) {
  if (token.kind != TokenKind::kWord && token.kind != TokenKind::kName) {
    in_capabilities_ =
        token.kind == TokenKind::kSubsection && token.text == "configuration/capabilities";
  }
  return in_capabilities_ || token.kind == TokenKind::kGuestAddress;
}

// Closes both sockets, so that no device state reaches the destination and QEMU gives up.
void DeviceGate::Fail(const std::string& message) {
  qemu_.Close();
  onward_.Close();
  if (phase_ != Phase::kFailed) Emit("failed", message);
  phase_ = Phase::kFailed;
}

}  // namespace dwcp::qemu
