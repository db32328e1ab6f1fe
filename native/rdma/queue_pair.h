// A reliable connected queue pair. rdma_cm takes the pair from reset to ready-to-send while it
// connects. Our only transition is to the error state, which flushes all posted requests.
#pragma once
#include <memory>
#include <string>

#include "rdma/completion_queue.h"
#include "rdma/connection.h"

#if DWCP_HAS_VERBS
namespace dwcp {

class QueuePair {
 public:
  enum class State { kReset, kInit, kReadyToReceive, kReadyToSend, kDraining, kError, kUnknown };
  struct Depth {
    uint32_t sends, receives, parts, inline_bytes;
  };
  // Sends and receives both complete on `completions`. Returns null and sets `why` on failure.
  static std::unique_ptr<QueuePair> Create(std::shared_ptr<Connection> connection,
                                           std::shared_ptr<ProtectionDomain> domain,
                                           std::shared_ptr<CompletionQueue> completions,
                                           const Depth& depth, std::string* why);
  // Afterwards the device touches no memory on behalf of this queue pair.
  ~QueuePair();
  QueuePair(const QueuePair&) = delete;
  QueuePair& operator=(const QueuePair&) = delete;

  // Returns 0 or minus errno. A chain of requests costs one doorbell.
  int PostSends(ibv_send_wr* first);
  int PostReceives(ibv_recv_wr* first);
  // Stops the pair and flushes its outstanding requests. Returns 0 or minus errno.
  int MoveToError();
  State state() const;
  const char* StatusText(ibv_wc_status status) const;

 private:
  QueuePair(std::shared_ptr<Connection> connection, std::shared_ptr<ProtectionDomain> domain,
            std::shared_ptr<CompletionQueue> completions)
      : connection_(std::move(connection)),
        domain_(std::move(domain)),
        completions_(std::move(completions)),
        pair_(connection_->id()->qp) {}

  std::shared_ptr<Connection> connection_;
  std::shared_ptr<ProtectionDomain> domain_;
  std::shared_ptr<CompletionQueue> completions_;
  ibv_qp* pair_;
};

}  // namespace dwcp
#endif
