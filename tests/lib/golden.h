/* Helpers for golden files in JSON, which implementations in other languages also read. Byte
 * strings are stored as hex, and 64-bit numbers as hex strings of 16 digits. */
#ifndef QUIPU_TESTS_LIB_GOLDEN_H
#define QUIPU_TESTS_LIB_GOLDEN_H

#include "base/buf.h"

#include <jansson.h>

json_t *golden_hex(const void *p, size_t n);
json_t *golden_id(uint64_t id);

/* Decodes a JSON hex string and appends it to `out`. Returns false if it is not valid hex. */
bool golden_bytes(struct buf *out, const json_t *hex);

/* Returns true if the file's contents equal `actual`, and otherwise prints the differences to
 * stderr. If QUIPU_GOLDEN is set in the environment, the file is regenerated first. Takes
 * ownership of `actual`. */
bool golden_matches(const char *path, json_t *actual);

#endif
