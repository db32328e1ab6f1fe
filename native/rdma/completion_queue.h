// A completion queue, with a descriptor for epoll.
#pragma once
#include <memory>
#include <string>

#include "rdma/protection_domain.h"

#if DWCP_HAS_VERBS
namespace dwcp {

class CompletionQueue {
 public:
  static constexpr int kBatch = 32;
  // Returns null and sets `why` on failure.
  static std::unique_ptr<CompletionQueue> Create(std::shared_ptr<ProtectionDomain> domain,
                                                 int entries, std::string* why);
  ~CompletionQueue();
  CompletionQueue(const CompletionQueue&) = delete;
  CompletionQueue& operator=(const CompletionQueue&) = delete;

  int fd() const { return channel_->fd; }
  ibv_cq* get() const { return queue_; }
  // The next completion makes the descriptor readable. Poll after arming, because earlier
  // completions raise no event.
  bool Arm() { return ibv_req_notify_cq(queue_, 0) == 0; }
  // Drains the descriptor's events.
  void TakeEvents();
  // Returns the number of completions in `out`, or a negative value on failure.
  int Poll(ibv_wc (&out)[kBatch]) { return ibv_poll_cq(queue_, kBatch, out); }

 private:
  CompletionQueue(std::shared_ptr<ProtectionDomain> domain, ibv_comp_channel* channel,
                  ibv_cq* queue)
      : domain_(std::move(domain)), channel_(channel), queue_(queue) {}

  std::shared_ptr<ProtectionDomain> domain_;
  ibv_comp_channel* channel_;
  ibv_cq* queue_;
  unsigned unacknowledged_ = 0;
};

}  // namespace dwcp
#endif
