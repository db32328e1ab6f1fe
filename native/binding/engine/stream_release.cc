// Takes an authenticated connection out of the engine, for another program to use.
#include <fcntl.h>
#include <sys/epoll.h>

#include "binding/engine/engine_wrap.h"
#include "engine/stream/stream.h"

namespace dwcp {

// releaseStream(stream): returns the socket of a stream that has finished its handshake and is not
// attached, or null. The caller must close it.
Napi::Value EngineWrap::ReleaseStream(const Napi::CallbackInfo& info) {
  Engine::Guard guard(engine_.get());
  Stream* stream = engine_->stream(info[0].As<Napi::Number>().Int32Value());
  if (stream == nullptr || stream->state() != Stream::State::kJoined) return info.Env().Null();
  // The listener's answer to the handshake may still be queued. Any thread that holds the lock may
  // write for a stream that is not attached.
  stream->OnEvents(EPOLLOUT);
  const int fd = fcntl(stream->fd(), F_DUPFD_CLOEXEC, 3);
  stream->Close("", "");
  return fd < 0 ? info.Env().Null() : Napi::Number::New(info.Env(), fd);
}

}  // namespace dwcp
