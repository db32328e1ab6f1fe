// One end of an encoded connection, between a program of this host and the peer's transcoder.
// The class has no sockets and no thread: a driver fills two queues, steps, and empties two others.
//
//   from_program -> PageFinder, or NbdHandshake and NbdMirror -> Packer   -> to_peer
//   to_program   <-                NbdHandshake and NbdMirror <- Unpacker <- from_peer
//
// The side that sends first determines the protocol: the local program for a migration stream, or
// the remote server for NBD.
#pragma once
#include <optional>

#include "relay/nbd_mirror.h"
#include "relay/page_finder.h"
#include "relay/unpacker.h"

namespace dwcp::relay {

enum class Stage { kSilent, kHandshake, kDisk, kStream };

class Transcoder {
 public:
  // `cache` holds pages that this host received earlier, which the peer need not resend. May be
  // null.
  explicit Transcoder(PageCache* cache)
      : packer_(&to_peer, &savings_), unpacker_(&to_peer, cache) {}

  ByteQueue from_program, to_program, from_peer, to_peer;

  // Translates as much data from the two input queues as the output queues have space for. Throws
  // `Broken` on an error that is fatal to the connection.
  void Step(uint64_t now_us);
  // Nothing more will be added to `from_program`.
  void ProgramEnded() { program_ended_ = true; }

  // How many more bytes the caller may append to the input queues `from_program` and `from_peer`.
  size_t program_capacity() const;
  size_t peer_capacity() const;
  // Whether the local program has received everything up to the end of the peer's stream.
  bool delivered_all() const { return unpacker_.done() && to_program.empty() && unpacked_.empty(); }
  bool done() const { return delivered_all() && packer_.done() && to_peer.empty(); }
  // Whether reading is being rate-limited. The caller must then call Step again soon, even if no
  // queue changes.
  bool awaits_time() const { return brake_.blocks(); }
  Stage stage() const { return stage_; }
  const Savings& savings() const { return savings_; }

 private:
  bool TakeFrame(uint64_t now_us);
  bool Deliver();
  bool Translate();
  bool ChooseProtocol();
  bool ShakeHands();
  bool Mirror();
  bool PassStream();
  NbdQueues nbd_queues() { return {&from_program, &to_program, &unpacked_, &packer_}; }
  bool program_lags() const { return to_program.size() >= kBatchBytesMax; }

  Savings savings_;
  Brake brake_;
  Packer packer_;
  Unpacker unpacker_;
  ByteQueue unpacked_;
  Stage stage_ = Stage::kSilent;
  std::optional<PageFinder> finder_;
  std::optional<NbdHandshake> handshake_;
  std::optional<NbdMirror> mirror_;
  uint64_t passed_bytes_ = 0;     // bytes read from the local program; barriers wait for this
  uint64_t handshake_bytes_ = 0;  // handshake bytes received from the NBD server
  bool program_ended_ = false;
};

}  // namespace dwcp::relay
