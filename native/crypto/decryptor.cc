#include "crypto/decryptor.h"

namespace dwcp {

Decryptor::Decryptor(const uint8_t* secret, size_t key_bytes) : chain_(secret, key_bytes) {
  keys_[0] = chain_.Next();
  keys_[1] = chain_.Next();
  newest_ = 1;
}

bool Decryptor::Decrypt(const uint8_t* nonce, const CipherSpan& associated, const CipherSpan* parts,
                        size_t count, const uint8_t* tag) {
  const Nonce parsed_nonce = Nonce::Read(nonce);
  if (parsed_nonce.lane >= kLanes || parsed_nonce.counter == 0) return false;
  std::unique_lock<std::mutex> held;
  Context* context = Take(&held);
  if (!Prepare(context, parsed_nonce.generation)) return false;
  if (!context->gcm->Decrypt(nonce, associated, parts, count, tag)) return false;
  AdvanceKeys(parsed_nonce.generation);
  return true;
}

Decryptor::Context* Decryptor::Take(std::unique_lock<std::mutex>* held) {
  for (Context& context : contexts_) {
    *held = std::unique_lock<std::mutex>(context.mutex, std::try_to_lock);
    if (held->owns_lock()) return &context;
  }
  *held = std::unique_lock<std::mutex>(contexts_[0].mutex);
  return &contexts_[0];
}

bool Decryptor::Prepare(Context* context, uint32_t generation) {
  std::lock_guard<std::mutex> lock(keys_mutex_);
  if (!IsKept(generation)) return false;
  if (context->generation == generation) return true;
  if (context->gcm == nullptr) context->gcm = std::make_unique<GcmContext>();
  context->gcm->SetKey(keys_[generation % kKeysKept], false);
  context->generation = generation;
  return true;
}

// Called after a frame was authenticated. If it used the newest key, derives the next key. A forged
// frame never gets here, so it cannot advance the keys.
void Decryptor::AdvanceKeys(uint32_t generation) {
  std::lock_guard<std::mutex> lock(keys_mutex_);
  if (generation != newest_) return;
  newest_++;
  keys_[newest_ % kKeysKept] = chain_.Next();
}

bool Decryptor::Mark(const uint8_t* nonce) {
  const Nonce parsed_nonce = Nonce::Read(nonce);
  return seen_.Mark(parsed_nonce.generation, parsed_nonce.lane, parsed_nonce.counter);
}

}  // namespace dwcp
