#include "guard/message.h"

#include <algorithm>
#include <charconv>

namespace dwcp {
namespace {

// Removes the text up to the separator, and the separator.
std::string_view Take(std::string_view& rest, char separator) {
  const std::string_view taken = rest.substr(0, rest.find(separator));
  rest.remove_prefix(std::min(rest.size(), taken.size() + 1));
  return taken;
}

template <typename Number>
bool TakeNumber(std::string_view& rest, Number& number) {
  const std::string_view word = Take(rest, ' ');
  const auto [end, error] = std::from_chars(word.data(), word.data() + word.size(), number);
  return error == std::errc() && end == word.data() + word.size();
}

bool TakeId(std::string_view& rest, ProcessId& id) {
  return TakeNumber(rest, id.pid) && id.pid > 1 && TakeNumber(rest, id.start_ticks);
}

// For a flag or an enumeration.
template <typename Value>
bool TakeUpTo(std::string_view& rest, Value& value, Value last) {
  unsigned number = 0;
  if (!TakeNumber(rest, number) || number > static_cast<unsigned>(last)) return false;
  value = static_cast<Value>(number);
  return true;
}

bool ParseVm(std::string_view rest, Vm& vm) {
  if (!TakeId(rest, vm.id) || !TakeNumber(rest, vm.deadline_us)) return false;
  if (!TakeUpTo(rest, vm.is_parked, true)) return false;
  vm.label = rest;
  return true;
}

bool ParseEndpoint(std::string_view rest, Endpoint& endpoint) {
  endpoint.address = Take(rest, ' ');
  return TakeNumber(rest, endpoint.port) && endpoint.port != 0 &&
         TakeNumber(rest, endpoint.local_port);
}

bool ParseIdentity(std::string_view rest, File& file) {
  const bool has_numbers = TakeNumber(rest, file.mount_id) && TakeNumber(rest, file.inode) &&
                           TakeNumber(rest, file.file_system) && TakeNumber(rest, file.device) &&
                           TakeNumber(rest, file.flags) && TakeUpTo(rest, file.is_locked, true);
  file.type = rest;
  return has_numbers;
}

bool ParseWriter(std::string_view rest, Writer& writer) {
  if (!TakeId(rest, writer.id)) return false;
  while (!rest.empty()) {
    if (!TakeNumber(rest, writer.account.emplace_back())) return false;
  }
  return writer.account.size() >= 2;
}

bool ParseOfOutput(std::string_view type, std::string_view rest, Output& output) {
  if (type == "identity") return !output.peer && ParseIdentity(rest, output.file);
  if (type == "output") {
    return TakeNumber(rest, output.fd) && TakeUpTo(rest, output.writes, Writes::kHeld);
  }
  Endpoint endpoint;
  if (type != "blocked" || !ParseEndpoint(rest, endpoint)) return false;
  output.blocked.insert(endpoint);
  return true;
}

bool ParseOfWriter(std::string_view type, std::string_view rest, Writer& writer) {
  if (type == "cgroup") {
    writer.cgroup = rest;
    return true;
  }
  if (type == "connection") {
    return ParseEndpoint(rest, writer.outputs.emplace_back().peer.emplace());
  }
  if (type == "file") {
    if (rest.empty()) return false;
    std::string& path = writer.outputs.emplace_back().file.path = rest;
    // Release 0.4.0 saved swtpm's directory in place of its lock.
    if (path.back() == '/') path += kSwtpmLock;
    return true;
  }
  return !writer.outputs.empty() && ParseOfOutput(type, rest, writer.outputs.back());
}

bool ParseRecord(std::string_view rest, Message& message) {
  const std::string_view type = Take(rest, ' ');
  if (type == "vm") {
    return message.vms.size() < kVmsMax && ParseVm(rest, message.vms.emplace_back());
  }
  if (message.verb != "saved" || message.vms.empty()) return false;
  Vm& vm = message.vms.back();
  if (type == "process") return ParseWriter(rest, vm.writers.emplace_back());
  if (type == "agent") {
    vm.agent = rest;
    return true;
  }
  if (type == "stage") {
    return TakeUpTo(rest, vm.stage, Stage::kKilled) && TakeNumber(rest, vm.stopped_at_us) &&
           TakeUpTo(rest, vm.is_lost, true);
  }
  return !vm.writers.empty() && ParseOfWriter(type, rest, vm.writers.back());
}

// Each number comes after a space.
template <typename... Numbers>
std::string Words(Numbers... numbers) {
  return ((' ' + std::to_string(+numbers)) + ...);
}

std::string TextOf(const Endpoint& endpoint) {
  return endpoint.address + Words(endpoint.port, endpoint.local_port);
}

void Add(std::string& bytes, const std::string& record) { bytes.append(record).push_back('\0'); }

void AddOutput(std::string& bytes, const Output& output) {
  const File& file = output.file;
  if (output.peer) {
    Add(bytes, "connection " + TextOf(*output.peer));
  } else {
    const std::string numbers =
        Words(file.mount_id, file.inode, file.file_system, file.device, file.flags, file.is_locked);
    Add(bytes, "file " + file.path);
    Add(bytes, "identity" + numbers + ' ' + file.type);
  }
  Add(bytes, "output" + Words(output.fd, static_cast<int>(output.writes)));
  for (const Endpoint& endpoint : output.blocked) Add(bytes, "blocked " + TextOf(endpoint));
}

void AddWriter(std::string& bytes, const Writer& writer) {
  std::string record = "process" + Words(writer.id.pid, writer.id.start_ticks);
  for (const uint32_t id : writer.account) record += Words(id);
  Add(bytes, record);
  Add(bytes, "cgroup " + writer.cgroup);
  for (const Output& output : writer.outputs) AddOutput(bytes, output);
}

}  // namespace

std::optional<Message> Parse(std::string_view bytes) {
  if (bytes.empty() || bytes.back() != '\0') return std::nullopt;
  Message message;
  std::string_view head = Take(bytes, '\0');
  message.verb = Take(head, ' ');
  message.text = head;
  while (!bytes.empty()) {
    const std::string_view record = Take(bytes, '\0');
    if (record == "end" && bytes.empty()) return message;
    if (!ParseRecord(record, message)) break;
  }
  return std::nullopt;
}

std::string Format(const Message& message) {
  std::string bytes;
  Add(bytes, message.verb + ' ' + message.text);
  for (const Vm& vm : message.vms) {
    const std::string numbers = Words(vm.id.pid, vm.id.start_ticks, vm.deadline_us, vm.is_parked);
    Add(bytes, "vm" + numbers + ' ' + vm.label);
    if (message.verb != "saved") continue;
    Add(bytes, "agent " + vm.agent);
    Add(bytes, "stage" + Words(static_cast<int>(vm.stage), vm.stopped_at_us, vm.is_lost));
    for (const Writer& writer : vm.writers) AddWriter(bytes, writer);
  }
  Add(bytes, "end");
  return bytes;
}

}  // namespace dwcp
