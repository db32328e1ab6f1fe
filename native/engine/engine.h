// The native engine for bulk data: I/O threads drive the sockets with epoll. One lock
// protects all state. An I/O thread releases it (Engine::Unlocked) only to copy, hash, send,
// receive or write data. A call from JavaScript (Guard) waits until no I/O thread is in an Unlocked
// scope, so it may safely close anything.
#pragma once
#include <atomic>
#include <condition_variable>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <system_error>
#include <thread>
#include <unordered_map>
#include <vector>

#include "engine/encode_pool.h"
#include "engine/engine_lock.h"
#include "engine/io_loop.h"
#include "engine/link.h"
#include "engine/stream/stream.h"

namespace dwcp {

constexpr size_t kUnjoinedMax = 1024;
constexpr uint64_t kJoinTimeoutUs = 5000000;
// Errors on unauthenticated connections are rate-limited: each error code is reported at most once
// in this interval.
constexpr uint64_t kRefusalReportIntervalUs = 1000000;
// New streams are refused while this many events are waiting for JavaScript.
constexpr size_t kEventsMax = 8192;

// An event for JavaScript. Depending on `type`, `id` is a stream handle, a transfer handle or a
// number of connections.
struct Event {
  const char* type;
  int id;
  std::string code;
  std::string message;
  int error_number = 0;
  std::vector<uint8_t> bytes;
  std::vector<uint8_t> challenge;
};

class Engine {
 public:
  using Notify = std::function<void()>;
  // `notify` is called from any thread when the event queue stops being empty.
  // The numbers of threads are limits: a thread starts only when it is needed.
  Engine(Notify notify, size_t io_threads, size_t encode_threads);
  ~Engine();

  // Locks the engine for a read-only call from JavaScript. Does not wake the I/O threads.
  class ReadGuard {
   public:
    explicit ReadGuard(Engine* engine) : engine_(engine), lock_(engine->mutex_, std::defer_lock) {
      engine_->waiting_++;
      lock_.lock();
      engine_->unlocked_work_done_.wait(lock_, [this] { return engine_->unlocked_threads_ == 0; });
      engine_->waiting_--;
    }

   protected:
    Engine* engine_;
    std::unique_lock<EngineLock> lock_;
  };

  // Locks the engine for a call that changes it, and afterwards wakes the I/O threads to recompute
  // their deadlines.
  class Guard : ReadGuard {
   public:
    explicit Guard(Engine* engine) : ReadGuard(engine) {}
    ~Guard() {
      lock_.unlock();
      engine_->Wake();
    }
  };

  // Locks the engine while an I/O thread serves one socket. A waiting Guard gets the lock first.
  // It also suffices for a call from JavaScript that frees nothing that an unlocked thread uses.
  class Turn {
   public:
    explicit Turn(Engine* engine) : engine_(engine) {
      while (engine_->waiting_ > 0) std::this_thread::yield();
      engine_->mutex_.lock();
    }
    ~Turn() { engine_->mutex_.unlock(); }
    Turn(const Turn&) = delete;
    Turn& operator=(const Turn&) = delete;

   private:
    Engine* engine_;
  };

  // Releases the lock within a Turn, for work on data. No object that this thread uses can be
  // closed meanwhile, but other I/O threads may change the engine's state.
  class Unlocked {
   public:
    explicit Unlocked(Engine* engine) : engine_(engine) {
      engine_->unlocked_threads_++;
      engine_->mutex_.unlock();
    }
    ~Unlocked() {
      engine_->mutex_.lock();
      if (--engine_->unlocked_threads_ == 0 && engine_->waiting_ > 0)
        engine_->unlocked_work_done_.notify_all();
    }
    Unlocked(const Unlocked&) = delete;
    Unlocked& operator=(const Unlocked&) = delete;

   private:
    Engine* engine_;
  };

  // Releases the lock while an encode worker builds a chunk. Unlike Unlocked, it does not block a
  // Guard. Only a caller that frees the sender waits for it, in AwaitEncoders.
  class Detached {
   public:
    Detached(Engine* engine, Sender* sender) : engine_(engine), sender_(sender) {
      sender_->encoding_++;
      engine_->mutex_.unlock();
    }
    ~Detached() {
      engine_->mutex_.lock();
      if (--sender_->encoding_ == 0 && engine_->waiting_ > 0)
        engine_->unlocked_work_done_.notify_all();
    }
    Detached(const Detached&) = delete;
    Detached& operator=(const Detached&) = delete;

   private:
    Engine* engine_;
    Sender* sender_;
  };

  // Callers of the following methods must hold the engine's lock through a Guard. Listen returns
  // the TCP port, or a negative errno.
  int Listen(const std::string& host, int port);
  int Dial(const std::string& host, int port, const std::string& local,
           const std::string& congestion, uint64_t timeout_ms);
  Stream* stream(int id);
  Link* OpenLink(uint64_t window_bytes, uint32_t chunk_bytes);
  Link* link(int id);
  void CloseLink(int id);
  Sender* sender(int handle);
  Receiver* receiver(int handle);
  void CloseTransfer(int handle);
  int NextHandle() { return next_handle_++; }
  void Register(Sender* sender, int link_id);
  void Register(Receiver* receiver, int link_id);

  // Callers of these methods must not hold the engine's lock.
  uint64_t lock_held_ns() const { return mutex_.held_ns(); }
  void Stop();
  std::vector<Event> TakeEvents();

  // Internal methods, for any thread that holds the lock.
  void Emit(Event event);
  void Accepted(int fd, const std::string& remote);
  // Reports, rate-limited, the error of a connection that failed before JavaScript knew of it.
  void Refused(const std::string& code, const std::string& message, int error_number);
  bool Backlogged();
  void Retire(int stream_id);
  void Tick(IoLoop* loop, uint64_t now_us);
  bool HasTransfers() const;
  // Returns the microseconds until the first link that is held by its bandwidth limit may send
  // again, or `wait_us` if that is sooner.
  uint64_t UntilPacedUs(uint64_t now_us, uint64_t wait_us);
  // The loop for listeners, local sockets and the links' timers, which need no load balancing.
  IoLoop* first_loop() { return loops_.front().get(); }
  size_t io_threads() const { return loop_count_; }
  bool stopping() const { return stopping_; }
  bool uses_rdma() const { return rdma_ != nullptr; }
  void StartEncoders() { encoders_.Start(); }
  void KickEncoders() { encoders_.Kick(); }
  Sender* NextToEncode();
  // Whether a Guard is waiting for the lock, in which case the current Turn should end soon.
  bool wanted() const { return waiting_ > 0; }
  static uint64_t NowUs();
  // Returns the engine's RDMA resources, opening them on first use. Returns null and sets `why` on
  // failure.
  RdmaFabric* rdma(std::string* why);
  void ForgetRdma(Stream* stream) {
    if (rdma_ != nullptr) rdma_->Forget(stream);
  }

 private:
  void ReportRefusals(uint64_t now_us);
  void StartLoop();
  IoLoop* LoopFor(const std::string& remote);
  void Wake();
  // Waits until no worker is building a chunk for these senders. Requires a Guard, and releases the
  // lock while it waits.
  void AwaitEncoders(const std::vector<Sender*>& senders);

  Notify notify_;
  EngineLock mutex_;
  std::atomic<int> waiting_{0};
  std::atomic<bool> stopping_{false};
  std::atomic<bool> stopped_{false};  // the threads are gone and so are the descriptors
  int unlocked_threads_ = 0;
  std::condition_variable_any unlocked_work_done_;  // signalled when unlocked work has ended
  int next_id_ = 1;
  int next_handle_ = 1;
  std::vector<std::unique_ptr<Pollable>> listeners_;
  std::map<int, std::unique_ptr<Stream>> streams_;
  std::map<int, std::unique_ptr<Link>> links_;
  std::unordered_map<int, std::pair<Sender*, int>> senders_;
  std::unordered_map<int, std::pair<Receiver*, int>> receivers_;
  struct Refusals {
    uint64_t reported_us = 0;
    int unreported_count = 0;
    int error_number = 0;
    std::string message;
  };
  std::map<std::string, Refusals> refusals_;  // by code
  std::mutex event_mutex_;
  std::vector<Event> events_;
  // Never resized, because Wake reads it without the lock. The first `loop_count_` are running.
  std::vector<std::unique_ptr<IoLoop>> loops_;
  std::atomic<size_t> loop_count_{0};
  std::unique_ptr<RdmaFabric> rdma_;
  EncodePool encoders_;
};

}  // namespace dwcp
