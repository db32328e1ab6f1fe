// Tests that a transfer's timers keep their rate while the I/O thread that runs them has no stream,
// as after a reconnect. Built with sanitizers by scripts/sanitize.mjs.
#include <atomic>
#include <chrono>
#include <thread>

#include "core/check.h"
#include "engine/engine.h"

namespace {

using dwcp::Engine;

// These ticks take one second at the normal rate, and fifty at the idle rate.
constexpr int kTicks = 50;
constexpr uint64_t kTimeoutUs = 20000000;
constexpr uint32_t kWindowBytes = 65536;

class TickCounter final : public dwcp::Receiver {
 public:
  TickCounter(dwcp::Link* link, std::atomic<int>* ticks)
      : Receiver(link, link->engine()->NextHandle(), {1, 1}, kWindowBytes, 0), ticks_(ticks) {}
  void Tick(uint64_t) override { ++*ticks_; }
  const char* Check(const dwcp::FrameHeader&, dwcp::Buffer*) override { return "takes no chunks"; }
  bool Take(const dwcp::FrameHeader&, dwcp::Buffer*, const dwcp::DecodedChunk&) override {
    return false;
  }
  void Fail(const std::string&, const std::string&) override {}

 private:
  std::atomic<int>* ticks_;
};

}  // namespace

int main() {
  std::atomic<int> ticks{0};
  Engine engine([] {}, 2, 1);
  {
    Engine::Guard guard(&engine);
    dwcp::Link* link = engine.OpenLink(kWindowBytes, kWindowBytes);
    link->AddReceiver(std::make_unique<TickCounter>(link, &ticks));
  }
  const uint64_t deadline_us = Engine::NowUs() + kTimeoutUs;
  while (ticks < kTicks) {
    DWCP_CHECK(Engine::NowUs() < deadline_us, "an open transfer's timers run at the normal rate");
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
}
