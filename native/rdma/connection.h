// Connection setup through rdma_cm. No call blocks: each step completes with a channel event.
#pragma once
#include <sys/socket.h>

#include <array>
#include <cstdint>
#include <memory>
#include <string>

#include "rdma/library.h"

#if DWCP_HAS_VERBS
namespace dwcp {

class Connection;

class ConnectionEvents {
 public:
  // The bound on the private data of a request or an accept. rdma_cm pads the data with zeros.
  static constexpr size_t kDataBytesMax = 196;
  struct Event {
    rdma_cm_event_type type;
    int status;  // the step's status from rdma_cm; 0 is success
    Connection* connection;
    rdma_cm_id* caller;  // set for a connect request, which must be adopted to be answered
    size_t data_bytes;
    std::array<uint8_t, kDataBytesMax> data;
  };
  static std::shared_ptr<ConnectionEvents> Open(std::string* why);
  ConnectionEvents(const VerbsLibrary& verbs, rdma_event_channel* channel)
      : verbs_(verbs), channel_(channel) {}
  ~ConnectionEvents() { verbs_.destroy_event_channel(channel_); }
  ConnectionEvents(const ConnectionEvents&) = delete;
  ConnectionEvents& operator=(const ConnectionEvents&) = delete;

  const VerbsLibrary& verbs() const { return verbs_; }
  rdma_event_channel* get() const { return channel_; }
  int fd() const { return channel_->fd; }
  // Returns false if no event waits. The event is already acknowledged, so its handler may destroy
  // the connection.
  bool Next(Event* out);
  const char* Name(const Event& event) const { return verbs_.event_str(event.type); }

 private:
  const VerbsLibrary& verbs_;
  rdma_event_channel* channel_;
};

class Connection {
 public:
  // Returns null and sets `why` on failure.
  static std::shared_ptr<Connection> Create(std::shared_ptr<ConnectionEvents> events, void* owner,
                                            std::string* why);
  // Takes over an incoming request. The owner must create the queue pair and accept, or reject.
  static std::shared_ptr<Connection> Adopt(std::shared_ptr<ConnectionEvents> events,
                                           rdma_cm_id* caller, void* owner);
  Connection(std::shared_ptr<ConnectionEvents> events, rdma_cm_id* id, void* owner);
  ~Connection();
  Connection(const Connection&) = delete;
  Connection& operator=(const Connection&) = delete;

  const VerbsLibrary& verbs() const { return events_->verbs(); }
  rdma_cm_id* id() const { return id_; }
  void* owner() const { return owner_; }
  // Later events of this connection have no owner.
  void ClearOwner() { owner_ = nullptr; }
  // Null until the address was resolved, or for a listener of every address.
  ibv_context* device() const { return id_->verbs; }

  // Each call returns 0 or minus errno.
  int Listen(const sockaddr* address, int backlog);
  int ResolveAddress(const sockaddr* source, const sockaddr* target, int timeout_ms);
  int ResolveRoute(int timeout_ms);
  int Connect(const void* data, size_t bytes);
  int Accept(const void* data, size_t bytes);
  int Reject();
  int Disconnect();
  uint16_t port() const;  // host order

 private:
  std::shared_ptr<ConnectionEvents> events_;
  rdma_cm_id* id_;
  void* owner_;
};

}  // namespace dwcp
#endif
