// The engine's interfaces to disks that both hosts can read, because they are shared or were
// copied. Such storage may be slow or hang, so no method here waits for it: other threads do all
// opening, reading and closing.
#pragma once
#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "codec/content.h"

namespace dwcp {

class Region;

// The sender's index of the disks' pages. It grows while pages are being sent.
class StorageIndex {
 public:
  virtual ~StorageIndex() = default;
  // Starts, pauses or continues indexing. No disk is opened before the first `true`.
  virtual void SetReading(bool is_reading) = 0;
  // Before reading starts: lets the index skip what this memory has not cached.
  virtual void Follow(std::shared_ptr<Region> memory) = 0;
  // The time that a reference saves the wire, against which further reading is weighed.
  virtual void SetPageUs(double us) = 0;
  virtual bool is_complete() const = 0;
  virtual uint64_t read_bytes() const = 0;
  // Those of them that were not zeros, which storage may deliver without sending them.
  virtual uint64_t data_bytes() const = 0;
  // The processor time of all its threads so far.
  virtual uint64_t cpu_us() const = 0;
  // Makes a reference to a disk page that probably equals this page. Thread-safe.
  virtual bool Name(const uint8_t* bytes, PageCrc crc, ContentHash* name) const = 0;
  // Ends indexing and frees the index. Name finds nothing afterwards.
  virtual void Close() = 0;
};

// The reads for one chunk. Destroying it cancels those that have not begun.
class StorageRead {
 public:
  virtual ~StorageRead() = default;
  virtual bool is_done() const = 0;
  // The page for the reference at `index`. Null if it is not read yet, or differs from its hash.
  virtual const uint8_t* Page(size_t index) const = 0;
};

// Resolves references at the receiver. Thread-safe.
class StorageReader {
 public:
  virtual ~StorageReader() = default;
  virtual bool Knows(const ContentHash& name) const = 0;
  // How long a received chunk waits. Its unread pages are then refused, and come in full.
  virtual uint64_t timeout_us() const = 0;
  // Begins to read known references. Any thread may call `on_done`, even after the read was
  // destroyed. Returns null while the storage does not answer.
  virtual std::unique_ptr<StorageRead> Read(std::vector<ContentHash> names,
                                            std::function<void()> on_done) = 0;
};

using StorageIndexes = std::vector<std::shared_ptr<StorageIndex>>;
using StorageReaders = std::vector<std::shared_ptr<StorageReader>>;

}  // namespace dwcp
