// The format of the guard's requests, its answers and its saved list. A message is a sequence of
// records, each of which ends with a zero byte:
//
//   VERB TEXT
//   vm PID START_TICKS DEADLINE_US IS_PARKED LABEL     any number of these
//   end
//
// The answer to "watch" lists the VMs that are dead or being killed, and may have writes left.
//
// Under the verb "saved", each VM is followed by what the guard has found out about it:
//
//   agent NAME
//   stage STAGE STOPPED_AT_US IS_LOST
//   process PID START_TICKS UID GID GROUP...           any number of these, each with:
//     cgroup PATH
//     file PATH                                        any number of these, each with:
//       identity MOUNT_ID INODE FILE_SYSTEM DEVICE FLAGS IS_LOCKED TYPE
//     connection ADDRESS PORT LOCAL_PORT               any number of these
//
// Each file and connection is followed by:
//
//   output FD WRITES
//   blocked ADDRESS PORT LOCAL_PORT                    any number of these
//
// A new release reads the list that an old one saved, and answers an old agent.
#pragma once
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "guard/vm.h"

namespace dwcp {

constexpr size_t kVmsMax = 4096;
constexpr size_t kRequestBytesMax = 4 << 20;

struct Message {
  std::string verb;
  std::string text;
  std::vector<Vm> vms;
};

// Empty if the bytes are malformed or incomplete.
std::optional<Message> Parse(std::string_view bytes);
std::string Format(const Message& message);

}  // namespace dwcp
