// Sizes the buffer of QEMU's end of the migration socket. With the kernel's default, QEMU and the
// relay wake each other for every few pages, which takes a fifth of their time on a fast link. But
// QEMU takes buffered pages for delivered, so the buffer holds only a few milliseconds of them.
#pragma once
#include <chrono>
#include <cstddef>
#include <optional>

namespace dwcp::qemu {

class SendBuffer {
 public:
  using Clock = std::chrono::steady_clock;

  // Records a read from `socket`, our end. Does nothing more if QEMU's end is out of reach.
  void Read(int socket, size_t bytes, Clock::time_point now = Clock::now());
  bool is_enlarged() const { return usual_bytes_ > 0; }

 private:
  void Resize(int socket, bool enlarges);

  std::optional<Clock::time_point> since_;
  size_t read_bytes_ = 0;
  int usual_bytes_ = 0;  // the size to return to, while the buffer is enlarged
  bool is_reachable_ = true;
};

}  // namespace dwcp::qemu
