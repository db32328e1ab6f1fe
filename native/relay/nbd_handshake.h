// Proxies the NBD handshake on the client's host. The VM is paused while its QEMU negotiates, so
// only options about the export cross the link. Structured replies, metadata contexts and extended
// headers are declined locally, which also gives every later reply a known length.
#pragma once
#include "relay/packer.h"

namespace dwcp::relay {

// The input and output queues of a proxy between an NBD client on this host and an NBD server on
// the peer.
struct NbdQueues {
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
    kMirror,  // finished: an NbdMirror can handle the requests
    kOpaque,  // finished, pass through: TLS, an export without FLUSH, or not NBD at all
  };

  explicit NbdHandshake(const NbdQueues& queues) : queues_(queues) {}
  State state() const { return state_; }
  // Handles one message. Returns false if none is complete.
  bool Step();

 private:
  bool TakeGreeting();
  bool TakeClientFlags();
  bool TakeOption();
  bool TakeReply();
  void Decline(uint32_t option);
  bool Forward(size_t bytes, State next);
  bool EnterState(State next);

  NbdQueues queues_;
  State state_ = State::kGreeting;
  uint32_t option_ = 0;  // the option that the server is answering
  uint16_t export_flags_ = 0;
  uint32_t block_bytes_min_ = 1;
};

}  // namespace dwcp::relay
