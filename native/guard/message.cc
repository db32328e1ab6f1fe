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

bool ParseVm(std::string_view rest, Vm& vm) {
  unsigned parked = 0;
  if (!TakeId(rest, vm.id) || !TakeNumber(rest, vm.deadline_us)) return false;
  if (!TakeNumber(rest, parked) || parked > 1) return false;
  vm.is_parked = parked == 1;
  vm.label = rest;
  return true;
}

bool ParseWriter(std::string_view rest, Writer& writer) {
  if (!TakeId(rest, writer.id)) return false;
  while (!rest.empty()) {
    if (!TakeNumber(rest, writer.account.emplace_back())) return false;
  }
  return writer.account.size() >= 2;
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
  if (type != "file" || rest.empty() || vm.writers.empty()) return false;
  vm.writers.back().files.emplace(rest);
  return true;
}

std::string TextOf(const ProcessId& id) {
  return std::to_string(id.pid) + ' ' + std::to_string(id.start_ticks);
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
  const auto add = [&](const std::string& record) { bytes.append(record).push_back('\0'); };
  add(message.verb + ' ' + message.text);
  for (const Vm& vm : message.vms) {
    add("vm " + TextOf(vm.id) + ' ' + std::to_string(vm.deadline_us) +
        (vm.is_parked ? " 1 " : " 0 ") + vm.label);
    if (message.verb != "saved") continue;
    add("agent " + vm.agent);
    for (const Writer& writer : vm.writers) {
      std::string record = "process " + TextOf(writer.id);
      for (const uint32_t id : writer.account) record += ' ' + std::to_string(id);
      add(record);
      for (const std::string& file : writer.files) add("file " + file);
    }
  }
  add("end");
  return bytes;
}

}  // namespace dwcp
