// Objects on a heap mostly point to their neighbours, so objects of one kind differ in every
// pointer. Replacing such a pointer with its distance from its own place makes them alike again,
// which takes a third off a compressed JVM heap.
//
// A page is seen as words of 32 bits: compressed pointers, or the low halves of full ones.
#pragma once
#include <cstdint>

namespace dwcp {

// What a pointer to the start of a page would be. Its lowest bit says that pointers count in units
// of 8 bytes, as in a JVM with a large heap.
using PointerBase = uint32_t;
constexpr PointerBase kNoPointers = 0;

// Guesses the base from the page's own content. A wrong guess only costs compression.
PointerBase FindPointerBase(const uint8_t* page);

// Makes the pointers near their own place relative. For any page and base, a second call undoes it.
void ToggleRelativePointers(uint8_t* page, PointerBase base);

}  // namespace dwcp
