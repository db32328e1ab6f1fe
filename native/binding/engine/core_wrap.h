// Wraps a C++ class from core/, which does no I/O, in a JavaScript class, given a table of its
// methods.
#pragma once
#include <napi.h>

#include <optional>
#include <stdexcept>
#include <type_traits>
#include <vector>

#include "core/check.h"

namespace dwcp {

// Reads the arguments of a call as booleans, integers and lists of integers.
struct Arguments {
  uint64_t operator[](size_t index) const { return Whole(info[index]); }
  int Int(size_t index) const { return static_cast<int>((*this)[index]); }
  bool Bool(size_t index) const { return info[index].As<Napi::Boolean>(); }
  template <typename T>
  std::vector<T> List(size_t index) const {
    const auto array = info[index].As<Napi::Array>();
    std::vector<T> list(array.Length());
    for (uint32_t i = 0; i < list.size(); i++) list[i] = static_cast<T>(Whole(array.Get(i)));
    return list;
  }
  static uint64_t Whole(const Napi::Value& value) {
    return static_cast<uint64_t>(value.As<Napi::Number>().Int64Value());
  }

  const Napi::CallbackInfo& info;
};

template <typename T>
Napi::Value ToValue(Napi::Env env, const T& value) {
  return Napi::Value::From(env, value);
}

template <typename T>
Napi::Value ToValue(Napi::Env env, const std::vector<T>& list) {
  Napi::Array array = Napi::Array::New(env, list.size());
  for (uint32_t i = 0; i < list.size(); i++) array.Set(i, ToValue(env, list[i]));
  return array;
}

template <typename T>
Napi::Value ToValue(Napi::Env env, const std::optional<T>& value) {
  return value ? ToValue(env, *value) : env.Null();
}

// While this is in scope, a failed DWCP_CHECK throws instead of ending the process. That is safe
// because only tests and the simulator use these objects, never a real VM.
struct ThrowingChecks {
  ThrowingChecks() {
    on_check_failed = [](const char* expected) { throw std::logic_error(expected); };
  }
  ~ThrowingChecks() { on_check_failed = nullptr; }
};

// A JavaScript class that wraps one C++ object of type Core. `Index...` lists which JavaScript
// constructor arguments are passed to Core's constructor.
template <typename Core, size_t... Index>
class CoreWrap : public Napi::ObjectWrap<CoreWrap<Core, Index...>> {
 public:
  explicit CoreWrap(const Napi::CallbackInfo& info)
      : Napi::ObjectWrap<CoreWrap>(info), core_(Arguments{info}[Index]...) {}

  // Defines a JavaScript method `name` that runs `call`, a lambda without captures that takes
  // (Core&, Arguments). The method is writable, so that tests can replace it.
  template <typename Lambda>
  static Napi::ClassPropertyDescriptor<CoreWrap> Method(const char* name, Lambda call) {
    using Result = std::invoke_result_t<Lambda, Core&, Arguments>;
    Result (*function)(Core&, Arguments) = call;
    return CoreWrap::InstanceMethod(name, &CoreWrap::Call<Result>, napi_default_method,
                                    reinterpret_cast<void*>(function));
  }
  static void Export(Napi::Object exports, const char* name,
                     const std::vector<Napi::ClassPropertyDescriptor<CoreWrap>>& methods) {
    exports.Set(name, CoreWrap::DefineClass(exports.Env(), name, methods));
  }

 private:
  template <typename Result>
  Napi::Value Call(const Napi::CallbackInfo& info) {
    const auto function = reinterpret_cast<Result (*)(Core&, Arguments)>(info.Data());
    const ThrowingChecks checks;
    try {
      if constexpr (std::is_void_v<Result>) {
        function(core_, {info});
        return info.Env().Undefined();
      } else {
        return ToValue(info.Env(), function(core_, {info}));
      }
    } catch (const std::logic_error& error) {
      throw Napi::TypeError::New(info.Env(), std::string("assertion failed: ") + error.what());
    }
  }

  Core core_;
};

}  // namespace dwcp
