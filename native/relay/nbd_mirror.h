// Proxies NBD requests on the client's host. Writes are acknowledged at once ("early"), and only
// their changed pages are forwarded. NBD allows both: it promises durability only with FLUSH or
// FUA, and those wait for the server's reply.
//
// A server may execute requests in any order. So a FLUSH, or a request that overlaps one in flight,
// waits at the server's host until all earlier requests are complete: a barrier. A failed write
// ends the connection, and its reply arrives before any later FLUSH reaches the server.
#pragma once
#include <map>
#include <optional>

#include "relay/disk_ledger.h"
#include "relay/nbd_handshake.h"

namespace dwcp::relay {

class NbdMirror {
 public:
  // `handshake_bytes`: the number of bytes that the server has written so far.
  NbdMirror(const NbdQueues& queues, uint64_t handshake_bytes, Savings* savings)
      : queues_(queues), savings_(savings), server_bytes_(handshake_bytes) {}

  // Takes one request or reply, or a piece of its data. False when nothing can be taken.
  bool Step();
  // Whether new requests can be taken now. If not, even complete ones have to wait.
  bool TakesRequests() const;
  bool awaits_server() const { return !unanswered_.empty() || read_left_ > 0; }
  bool awaits_client() const { return write_.bytes > 0 || !queues_.from_client->empty(); }

 private:
  struct Request {
    uint16_t flags, type;
    uint64_t cookie, offset;
    uint32_t bytes;
    bool is_early() const;
    bool may_fail() const;
  };

  bool TakeRequest();
  bool TakeEarlyData();
  bool TakeDurableData();
  bool TakeReply();
  bool TakeReadData();
  void ForwardChanged(uint64_t begin, uint64_t end);
  void Forward(const Request& request);
  bool Overlaps(const Request& request) const;
  void Answer(const Request& request, uint32_t error);

  NbdQueues queues_;
  Savings* savings_;
  DiskLedger ledger_;
  ByteQueue head_;
  Request write_{};  // the part of a WRITE whose data is still to come
  uint32_t read_left_ = 0;
  // Forwarded requests get new cookies, since the client may reuse one after an early reply.
  uint64_t last_cookie_ = 0, barrier_cookie_ = 0;
  std::optional<uint64_t> flushed_cookie_;  // the cookie of the last successful FLUSH
  std::map<uint64_t, Request> unanswered_;
  // The disk ranges (start to end offset) of the requests that the server may be executing
  // concurrently. They never overlap: an overlapping request waits for all earlier ones.
  std::map<uint64_t, uint64_t> busy_;
  // How many bytes the NBD server will have written in total once it has answered every request
  // forwarded so far.
  uint64_t server_bytes_;
};

}  // namespace dwcp::relay
