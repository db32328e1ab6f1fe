// NBD's handshake, beside the client. A guest stands still while its QEMU shakes hands, so only
// questions about the export cross the link. Wishes for richer replies are declined here, which
// also gives every later reply a known length.
#pragma once
#include "relay/packer.h"

namespace dwcp::relay {

// The queues of a relay stage between an NBD client here and a server at the peer.
struct NbdWays {
  ByteQueue* from_client;
  ByteQueue* to_client;
  ByteQueue* from_server;
  Packer* to_server;
};

class NbdHandshake {
 public:
  enum class State {
    kGreeting,
    kClientFlags,
    kOption,
    kReplies,
    kMirror,  // over: an NbdMirror can take what follows
    kOpaque,  // over: TLS, an export without FLUSH, or no NBD at all
  };

  explicit NbdHandshake(const NbdWays& ways) : ways_(ways) {}
  State state() const { return state_; }
  // Takes one message. False when none is whole.
  bool Step();

 private:
  bool TakeGreeting();
  bool TakeClientFlags();
  bool TakeOption();
  bool TakeReply();
  void Decline(uint32_t option);
  bool Forward(size_t bytes, State next);
  bool Become(State next);

  NbdWays ways_;
  State state_ = State::kGreeting;
  uint32_t option_ = 0;  // that the server is answering
  uint16_t export_flags_ = 0;
  uint32_t block_bytes_min_ = 1;
};

}  // namespace dwcp::relay
