#include "binding/socket_binding.h"

#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <cerrno>
#include <cstddef>
#include <string>

#include "binding/native_error.h"
#include "engine/send_descriptor.h"

namespace dwcp {
namespace {

int Descriptor(const Napi::Value& value) { return value.As<Napi::Number>().Int32Value(); }

// sendDescriptor(socket, byte, fd): sends one byte over a Unix socket, with a copy of `fd`
// attached. Returns whether it was sent. A single byte cannot be sent in part.
Napi::Value SendDescriptor(const Napi::CallbackInfo& info) {
  auto byte = static_cast<uint8_t>(info[1].As<Napi::Number>().Uint32Value());
  const ssize_t sent =
      SendWithDescriptor(Descriptor(info[0]), {&byte, 1}, Descriptor(info[2]), MSG_DONTWAIT);
  return Napi::Boolean::New(info.Env(), sent == 1);
}

// sendDatagram(path, text): sends to a Unix datagram socket, which Node cannot. A path that begins
// with a zero byte is abstract. Returns whether the text was sent.
Napi::Value SendDatagram(const Napi::CallbackInfo& info) {
  const std::string path = info[0].As<Napi::String>();
  const std::string text = info[1].As<Napi::String>();
  sockaddr_un to{AF_UNIX, {}};
  if (path.size() > sizeof to.sun_path) return Napi::Boolean::New(info.Env(), false);
  const socklen_t size = offsetof(sockaddr_un, sun_path) + path.copy(to.sun_path, path.size());
  const int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return Napi::Boolean::New(info.Env(), false);
  const ssize_t sent =
      sendto(fd, text.data(), text.size(), 0, reinterpret_cast<sockaddr*>(&to), size);
  close(fd);
  return Napi::Boolean::New(info.Env(), sent >= 0);
}

// setCongestionControl(socket, name): returns whether the kernel accepted that TCP algorithm.
Napi::Value SetCongestionControl(const Napi::CallbackInfo& info) {
  const std::string name = info[1].As<Napi::String>();
  const auto size = static_cast<socklen_t>(name.size());
  const int status =
      setsockopt(Descriptor(info[0]), IPPROTO_TCP, TCP_CONGESTION, name.data(), size);
  return Napi::Boolean::New(info.Env(), status == 0);
}

// attachTap(fd, name, isMultiqueue, hasVnetHeader): makes a descriptor of /dev/net/tun a queue of
// that tap, which is created unless it exists. Returns the name, in which the kernel replaces %d.
Napi::Value AttachTap(const Napi::CallbackInfo& info) {
  const std::string name = info[1].As<Napi::String>();
  ifreq request{};
  name.copy(request.ifr_name, IFNAMSIZ - 1);
  request.ifr_flags = IFF_TAP | IFF_NO_PI | (info[2].ToBoolean() ? IFF_MULTI_QUEUE : 0) |
                      (info[3].ToBoolean() ? IFF_VNET_HDR : 0);
  if (ioctl(Descriptor(info[0]), TUNSETIFF, &request) != 0) {
    const std::error_code code(errno, std::generic_category());
    throw NativeError(info.Env(), std::system_error(code, name));
  }
  return Napi::String::New(info.Env(), request.ifr_name);
}

}  // namespace

void RegisterSockets(Napi::Env env, Napi::Object exports) {
  exports.Set("sendDescriptor", Napi::Function::New<SendDescriptor>(env));
  exports.Set("sendDatagram", Napi::Function::New<SendDatagram>(env));
  exports.Set("setCongestionControl", Napi::Function::New<SetCongestionControl>(env));
  exports.Set("attachTap", Napi::Function::New<AttachTap>(env));
}

}  // namespace dwcp
