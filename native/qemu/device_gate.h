// Relays the migration stream of a QEMU that leaves its shared RAM out (x-ignore-shared) to a
// destination QEMU on which nobody can set that capability, such as one that libvirt started.
//
// It removes the capability's traces, so the destination keeps what is in its RAM. And it holds the
// stream back from the final RAM section on. QEMU writes that section once the VM is paused and its
// disks are drained, and the destination's devices must not load before the last pages are there.
#pragma once
#include "qemu/pages/ram_rescan.h"
#include "qemu/relay.h"
#include "qemu/stream_parser.h"
#include "qemu/stream_writer.h"

namespace dwcp::qemu {

// Events: "paused" when the hold begins, and "failed" if the stream cannot be followed that far.
class DeviceGate final : public Relay, private TokenSink {
 public:
  // Listens at `listen_path` for QEMU, and forwards to `onward_path`. Throws std::system_error.
  DeviceGate(Notify notify, std::string listen_path, const std::string& onward_path,
             RescannedBlocks rescanned);
  ~DeviceGate() override;

  // Ends the hold. Call it only after the event "paused".
  void Open();

 private:
  enum class Phase { kPassing, kHolding, kOpen, kFailed };

  void Prepare(std::vector<pollfd>* wanted) override;
  void Turn(const std::vector<pollfd>& ready) override;
  void OnToken(const Token& token) override;
  void OnBytes(const uint8_t* bytes, size_t count) override;
  bool IsTrace(const Token& token);
  bool MayRead();
  void ReadQemu();
  void ContinueRescan();
  void Forward();
  void Fail(const std::string& message);

  const std::string listen_path_;
  std::atomic<bool> opened_{false};

  // State that only the relay thread touches.
  int listen_fd_ = -1;
  Peer qemu_;
  Peer onward_;
  std::vector<uint8_t> piece_;
  RamRescan rescan_;
  StreamParser parser_;
  StreamWriter writer_;
  Phase phase_ = Phase::kPassing;
  bool in_capabilities_ = false;
  bool qemu_ended_ = false;
};

}  // namespace dwcp::qemu
