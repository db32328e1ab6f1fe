// One I/O thread with its own epoll set. A socket stays with one loop for its whole life. The loop
// holds the engine's lock while it handles events, except during bulk copies and system calls.
#pragma once
#include <memory>
#include <thread>
#include <vector>

#include "codec/byte_codec.h"
#include "codec/page_decoder.h"
#include "engine/pollable.h"
#include "memory/page_kernels.h"

namespace dwcp {

class Engine;

class IoLoop {
 public:
  explicit IoLoop(Engine* engine);
  ~IoLoop();
  IoLoop(const IoLoop&) = delete;
  IoLoop& operator=(const IoLoop&) = delete;

  void Start();
  void Join() { thread_.join(); }
  // Closes the loop's descriptors. Call it after Join.
  void Close();
  // Interrupts epoll_wait, so that the loop recomputes its timeout.
  void Wake();
  int epoll_fd() const { return epoll_fd_; }
  // The CRCs of the pages of the chunk that this thread builds.
  PageCrc* page_crcs() { return page_crcs_.data(); }
  PageDecoder& decoder() { return decoder_; }
  ByteCodec& byte_codec() { return byte_codec_; }
  // Frees `object` after the current batch of epoll events, which may still point to it.
  void DeleteLater(std::unique_ptr<Pollable> object) {
    pending_deletes_.push_back(std::move(object));
  }
  // Returns the heap's free memory to the kernel, once this thread has released the engine's lock.
  // glibc would keep it in the arena of each thread that a migration used.
  void TrimHeapLater() { is_trim_due_ = true; }

  uint32_t stream_count = 0;

 private:
  void Run();

  Engine* engine_;
  int epoll_fd_ = -1;
  int wake_fd_ = -1;
  uint64_t last_tick_us_ = 0;
  bool is_trim_due_ = false;
  std::unique_ptr<Pollable> wake_;
  std::vector<std::unique_ptr<Pollable>> pending_deletes_;
  std::vector<PageCrc> page_crcs_;
  PageDecoder decoder_;
  ByteCodec byte_codec_;
  std::thread thread_;
};

}  // namespace dwcp
