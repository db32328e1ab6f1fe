#include "writes/write_sampler.h"

#include <algorithm>
#include <cmath>
#include <cstring>
#include <random>
#include <utility>

namespace dwcp {
namespace {

// A poll reads 32 MiB, whatever the size of the RAM.
constexpr uint64_t kSampledPagesMax = 8192;
constexpr size_t kWindowPollsMax = 4096;
// This much of a window's changes is compressed, to learn their ratio.
constexpr size_t kTrialBytes = 64 * 1024;

// The sampled pages that have changed within one window.
struct Tally {
  double bytes = 0, rewritten_bytes = 0, squared_bytes = 0;
  std::vector<uint8_t> trial;

  void Add(const uint8_t* page, ChangedCells cells, const PageDigester& digester) {
    if (cells.empty()) return;
    const bool is_rewritten = cells.bytes() > kDeltaBytesMax;
    const size_t record_bytes = is_rewritten ? kPageBytes : kDeltaHeaderBytes + cells.bytes();
    if (is_rewritten) rewritten_bytes += kPageBytes;
    bytes += static_cast<double>(record_bytes);
    squared_bytes += static_cast<double>(record_bytes * record_bytes);
    if (trial.size() >= kTrialBytes) return;
    trial.resize(trial.size() + record_bytes);
    uint8_t* record = trial.data() + trial.size() - record_bytes;
    if (is_rewritten) {
      std::memcpy(record, page, kPageBytes);
    } else {
      WriteDelta(record, page, digester.Digest(page), cells);
    }
  }

  double WireBytesAtLeast(Compressor* compressor) const {
    if (trial.empty()) return 0;
    std::vector<uint8_t> out(trial.size());
    const size_t compressed =
        compressor->Compress({Codec::kZstd, 1}, trial.data(), trial.size(), out.data(), out.size());
    const double ratio = compressed == 0 ? 1 : static_cast<double>(compressed) / trial.size();
    return ratio * std::max(0.0, bytes - 2 * std::sqrt(squared_bytes));
  }
};

}  // namespace

void WriteSampler::SampledPage::Update(const GridHashes& now, uint32_t poll) {
  for (size_t i = 0; i < kGridSide; i++) {
    if (now.rows[i] != hashes.rows[i]) row_polls[i] = poll;
    if (now.columns[i] != hashes.columns[i]) column_polls[i] = poll;
  }
  hashes = now;
}

ChangedCells WriteSampler::SampledPage::ChangedAfter(uint32_t poll) const {
  ChangedCells cells{};
  for (size_t i = 0; i < kGridSide; i++) {
    if (row_polls[i] > poll) cells.rows |= 1 << i;
    if (column_polls[i] > poll) cells.columns |= 1 << i;
  }
  return cells;
}

WriteSampler::WriteSampler(std::shared_ptr<Region> ram) : ram_(std::move(ram)) {
  std::mt19937_64 random(std::random_device{}());
  const uint64_t stride = (ram_->page_count() + kSampledPagesMax - 1) / kSampledPagesMax;
  const GridHashes of_hole = hasher_.HashGrid(kZeroPage);
  for (uint64_t first = 0; first + stride <= ram_->page_count(); first += stride) {
    pages_.push_back({first + random() % stride, of_hole});
  }
  std::shuffle(pages_.begin(), pages_.end(), random);
}

WriteSample WriteSampler::Poll() {
  const uint32_t poll = polls_++;
  poll_times_.push_front(std::chrono::steady_clock::now());
  if (poll_times_.size() > kWindowPollsMax + 1) poll_times_.pop_back();
  std::vector<Tally> tallies;
  while (size_t{1} << tallies.size() < poll_times_.size()) tallies.emplace_back();
  for (SampledPage& page : pages_) {
    ram_->VisitData(page.number, page.number + 1, [&](uint64_t, uint64_t, const uint8_t* bytes) {
      page.Update(hasher_.HashGrid(bytes), poll);
      for (size_t i = 0; i < tallies.size(); i++) {
        tallies[i].Add(bytes, page.ChangedAfter(poll - (1 << i)), hasher_);
      }
    });
  }
  WriteSample sample;
  const double weight = static_cast<double>(ram_->page_count()) / pages_.size();
  for (size_t i = 0; i < tallies.size(); i++) {
    const auto length = poll_times_.front() - poll_times_[size_t{1} << i];
    sample.windows.push_back({std::chrono::duration_cast<std::chrono::microseconds>(length),
                              weight * tallies[i].WireBytesAtLeast(&compressor_)});
  }
  if (!tallies.empty())
    sample.rewritten_share = tallies[0].rewritten_bytes / std::max(1.0, tallies[0].bytes);
  return sample;
}

}  // namespace dwcp
