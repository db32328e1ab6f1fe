// Both ends of a pipe, used as JavaScript uses them: from the main thread, in pieces of any size.
#pragma once
#include <algorithm>
#include <cstring>
#include <memory>
#include <random>
#include <vector>

#include "engine/engine.h"
#include "engine/transfer/pipe_transfer.h"

namespace dwcp {

class PipeEnds {
 public:
  PipeEnds(Engine* source, int source_link, Engine* target, int target_link, uint64_t seed,
           uint64_t window_bytes)
      : source_(source), target_(target), random_(seed), sent_(1 + random_() % (1 << 19)) {
    for (uint8_t& byte : sent_) byte = static_cast<uint8_t>(random_());
    const TransferName name{seed, 3};
    {
      Engine::Guard guard(target);
      Link* link = target->link(target_link);
      receiver_ = new PipeReceiver(link, target->NextHandle(), name, window_bytes);
      link->AddReceiver(std::unique_ptr<Receiver>(receiver_));
    }
    Engine::Guard guard(source);
    Link* link = source->link(source_link);
    sender_ = new PipeSender(link, source->NextHandle(), name, window_bytes);
    link->AddSender(std::unique_ptr<Sender>(sender_));
  }

  bool done() const { return read_bytes_ == sent_.size(); }

  // Writes and reads once. Returns false if other bytes arrived than were written.
  bool Step() {
    if (const size_t size = std::min(DrawSize(), sent_.size() - written_bytes_)) {
      uint8_t* next = sent_.data() + written_bytes_;
      Engine::Turn turn(source_);
      written_bytes_ += sender_->Write({{next, size / 2}, {next + size / 2, size - size / 2}});
    }
    std::vector<uint8_t> got(DrawSize());
    Engine::Turn turn(target_);
    const size_t count = receiver_->Read(got.data(), got.size());
    if (count > written_bytes_ - read_bytes_) return false;
    read_bytes_ += count;
    return std::memcmp(got.data(), sent_.data() + read_bytes_ - count, count) == 0;
  }

 private:
  size_t DrawSize() { return 1 + random_() % (random_() % 2 == 0 ? 64 : 1 << 17); }

  Engine* source_;
  Engine* target_;
  std::mt19937_64 random_;
  std::vector<uint8_t> sent_;
  PipeSender* sender_;      // owned by its link
  PipeReceiver* receiver_;  // owned by its link
  size_t written_bytes_ = 0, read_bytes_ = 0;
};

}  // namespace dwcp
