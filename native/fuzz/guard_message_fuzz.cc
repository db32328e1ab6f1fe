// libFuzzer target for the guard's messages. What the parser accepts is within its bounds, and
// reads back the same after it is formatted.
#include <cstdint>
#include <string>

#include "core/check.h"
#include "guard/message.h"

using namespace dwcp;

namespace {

void Check(const std::string& bytes) {
  const std::optional<Message> message = Parse(bytes);
  if (!message) return;
  DWCP_CHECK(message->vms.size() <= kVmsMax, "the list is bounded");
  for (const Vm& vm : message->vms) {
    DWCP_CHECK(vm.id.pid > 1, "a VM is neither init nor a process group");
    DWCP_CHECK(message->verb == "saved" || vm.writers.empty(), "no request names a file");
    for (const Writer& writer : vm.writers) {
      DWCP_CHECK(writer.account.size() >= 2, "a writer has an account");
      for (const Output& output : writer.outputs) {
        DWCP_CHECK(output.peer.has_value() == output.file.path.empty(), "an output is of one kind");
        for (const Endpoint& each : output.blocked) DWCP_CHECK(each.port != 0, "a block is narrow");
      }
    }
  }
  const std::string formatted = Format(*message);
  const std::optional<Message> again = Parse(formatted);
  DWCP_CHECK(again && Format(*again) == formatted, "a message reads back the same");
  DWCP_CHECK(!Parse(formatted.substr(0, bytes.size() % formatted.size())), "a part is refused");
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace std::string_literals;
  const std::string input(reinterpret_cast<const char*>(data), size);
  // The valid beginnings take the input to each kind of record.
  const std::string vm = "saved \0vm 2 3 4 0 a\0"s;
  const std::string writer = vm + "process 2 3 0 0\0"s;
  const std::string file = writer + "file /a\0"s;
  for (const std::string& start :
       {""s, "watch a\0vm "s, vm + "stage ", vm + "process ", writer + "connection ",
        file + "identity ", file + "output ", file + "blocked "}) {
    Check(start + input);
    Check(start + input + "\0end\0"s);
  }
  return 0;
}
