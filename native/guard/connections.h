// A VM's own TCP connections, such as those to an NBD, iSCSI or Ceph server. The kernel goes on
// sending what a frozen or dead process has left in them, even minutes later.
#pragma once
#include <vector>

#include "guard/vm.h"

namespace dwcp {

// Those that the process has made. One that it has accepted, such as a console's, is no storage.
std::vector<Output> FindConnections(const ProcessId& id);

// Whether the server has acknowledged all that the process has sent.
bool IsDelivered(const ProcessId& id, const Output& connection);

// Blocks until the server shows that it can be reached, which may be never. It may have got a
// request just before an outage, and then nothing is left to acknowledge.
void AwaitServer(const ProcessId& id, const Output& connection);

// While this is set, the connections discard their data when they close, whoever kills the process.
void SetDiscardOnClose(const Writer& writer, bool discards);

// Discards that data now. A killed process closes its sockets only after it has freed its memory.
void Disconnect(const ProcessId& id, const Output& connection);

}  // namespace dwcp
