// The base of Source and Target: a thread that relays between two local Unix sockets, one to QEMU
// and one to a byte stream that the engine forwards. The owner must stop the thread before the
// sockets are destroyed.
#pragma once
#include <poll.h>

#include <atomic>
#include <functional>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

#include "memory/wakeup.h"

namespace dwcp::qemu {

// Reading stops while a write queue holds this many bytes, which applies back-pressure.
constexpr size_t kQueuedBytesMax = 1 << 20;
constexpr size_t kPieceBytes = 256 * 1024;

struct RelayEvent {
  const char* type;
  std::string message;
};

// One non-blocking connection and its write queue.
class Peer {
 public:
  ~Peer() { Close(); }
  void Adopt(int fd) { fd_ = fd; }
  int fd() const { return fd_; }
  bool open() const { return fd_ >= 0; }
  void Close();
  size_t queued_bytes() const { return queue_.size() - written_; }
  bool full() const { return queued_bytes() >= kQueuedBytesMax; }
  // Whether the other side has read every byte, including those in the kernel's buffer.
  bool IsAllRead() const;
  void Write(const uint8_t* bytes, size_t count);
  std::vector<uint8_t>& queue() { return queue_; }
  // Shuts down the sending direction once the queue is written.
  void EndAfterQueue() { ending_ = true; }
  // False when the other side is gone.
  bool Flush();
  // Bytes read, 0 when none are there, -1 at the end or on an error.
  ssize_t Read(uint8_t* bytes, size_t count);

 private:
  int fd_ = -1;
  std::vector<uint8_t> queue_;
  size_t written_ = 0;
  bool ending_ = false;
};

class Relay {
 public:
  // Called from any thread when events wait.
  using Notify = std::function<void()>;
  explicit Relay(Notify notify);
  virtual ~Relay();
  Relay(const Relay&) = delete;
  Relay& operator=(const Relay&) = delete;
  std::vector<RelayEvent> TakeEvents();
  // Stops the thread. Idempotent. Must be called before the derived object is destroyed.
  void Stop();

 protected:
  void Start();
  void Wake();
  void Emit(const char* type, std::string message = "");
  // Prepare lists descriptors to poll, Turn handles the result. Both run on the thread, unlocked.
  virtual void Prepare(std::vector<pollfd>* wanted) = 0;
  virtual void Turn(const std::vector<pollfd>& ready) = 0;
  // The poll timeout in milliseconds, or -1 for none.
  virtual int WaitMs() const { return -1; }
  // Accepts one connection, and closes the listener if that `is_last`. Returns -1 if none is
  // waiting. A permanent failure sets `error` and closes the listener too, which would otherwise
  // stay readable for ever.
  static int AcceptOnce(int* listen_fd, const std::string& path, int* error, bool is_last = true);
  static short EventsOf(const std::vector<pollfd>& ready, int fd);

 private:
  void Run();

  Notify notify_;
  Wakeup wakeup_;
  std::atomic<bool> stopping_{false};
  std::thread thread_;
  std::mutex event_mutex_;
  std::vector<RelayEvent> events_;
};

}  // namespace dwcp::qemu
