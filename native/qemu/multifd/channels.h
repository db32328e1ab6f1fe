// The multifd channels of one migration, and their merger. Only the relay's thread may call it,
// unless a method says otherwise.
#pragma once
#include <memory>
#include <mutex>
#include <vector>

#include "qemu/multifd/channel.h"
#include "qemu/multifd/merger.h"

namespace dwcp::qemu {

class MultifdChannels {
 public:
  MultifdChannels(size_t count, const StreamParser* parser, TokenSink* sink)
      : count_(count), merger_(count, parser, sink) {}

  MultifdMerger& merger() { return merger_; }
  size_t missing_count() const { return count_ - channels_.size(); }

  // As MultifdChannel's constructor.
  void Add(int socket, std::function<void()> wake) {
    auto channel = std::make_unique<MultifdChannel>(socket, std::move(wake));
    std::lock_guard<std::mutex> lock(mutex_);
    channels_.push_back(std::move(channel));
  }

  bool is_shut_down() const { return is_shut_down_; }
  void ShutDown() {
    is_shut_down_ = true;
    for (const auto& channel : channels_) channel->ShutDown();
  }

  // Gives the merger the pieces that have come, and returns whether it can step.
  bool Collect() {
    for (size_t index = 0; index < channels_.size(); index++) {
      if (!merger_.NeedsPiece(index)) continue;
      if (std::optional<Piece> piece = channels_[index]->Take())
        merger_.Offer(index, std::move(*piece));
    }
    return merger_.CanStep();
  }

  void Reuse(MultifdMerger::Passed passed) {
    if (passed.buffer != nullptr) channels_[passed.channel]->Reuse(std::move(passed.buffer));
  }

  std::optional<std::string> failure() {
    for (const auto& channel : channels_) {
      if (std::optional<std::string> why = channel->failure()) return why;
    }
    return std::nullopt;
  }

  // For any thread.
  uint64_t waiting_bytes() {
    std::lock_guard<std::mutex> lock(mutex_);
    uint64_t bytes = 0;
    for (const auto& channel : channels_) bytes += channel->waiting_bytes();
    return bytes;
  }

 private:
  const size_t count_;
  MultifdMerger merger_;
  bool is_shut_down_ = false;
  std::mutex mutex_;  // held to change `channels_`, and by other threads to read it
  std::vector<std::unique_ptr<MultifdChannel>> channels_;
};

}  // namespace dwcp::qemu
