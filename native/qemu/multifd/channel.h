// Reads one multifd channel of QEMU on a thread of its own. Copying the pages out of the socket is
// nearly all of a relay's work, so this lets a large host spread it over its cores.
#pragma once
#include <condition_variable>
#include <deque>
#include <functional>
#include <mutex>
#include <thread>

#include "qemu/multifd/piece.h"
#include "qemu/multifd_parser.h"

namespace dwcp::qemu {

// Thread-safe.
class MultifdChannel final : private TokenSink {
 public:
  // Takes the socket over. The thread calls `wake` when Take has a piece again, and on a failure.
  // Throws std::system_error.
  MultifdChannel(int socket, std::function<void()> wake);
  ~MultifdChannel() override;

  // QEMU's writes fail from now on. What it has written can still be taken.
  void ShutDown();
  std::optional<Piece> Take();
  // Returns the buffer of a piece, or one that has replaced it.
  void Reuse(PageQueue::Buffer buffer);
  // Why the channel cannot be parsed. Its end is no failure, because QEMU reports that itself.
  std::optional<std::string> failure();
  // What QEMU has written and nobody has taken.
  uint64_t waiting_bytes();

 private:
  void OnToken(const Token& token) override { token_ = token; }
  void OnBytes(const uint8_t*, size_t) override {}
  void Run();
  // These return false when the thread must end.
  bool ReadHeader(size_t bytes, TokenKind expected);
  bool ReadPages();
  bool Read(std::vector<iovec> parts);
  bool Fail(const std::string& why);
  PageQueue::Buffer TakeBuffer();

  const int socket_;
  const std::function<void()> wake_;
  // Only the thread touches these two.
  MultifdParser parser_{this};
  Token token_;

  std::mutex mutex_;  // guards the fields below
  std::condition_variable has_room_;
  std::deque<Piece> pieces_;
  std::vector<PageQueue::Buffer> free_buffers_;
  std::optional<std::string> failure_;
  bool is_awaited_ = true;
  bool is_stopping_ = false;
  std::thread thread_;
};

}  // namespace dwcp::qemu
