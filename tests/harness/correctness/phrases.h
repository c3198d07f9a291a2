/* Finds fragments of corpus messages in data that should contain only ciphertext.
 *
 * Each message contributes its consecutive 24-byte fragments, and its beginning in base64 (both
 * alphabets) and UTF-16. The search compares byte[i] XOR byte[i + 4] instead of the bytes
 * themselves. That cancels the four-byte WebSocket mask (RFC 6455, section 5.3), so masked and
 * unmasked text both match. */
#ifndef QUIPU_TESTS_HARNESS_CORRECTNESS_PHRASES_H
#define QUIPU_TESTS_HARNESS_CORRECTNESS_PHRASES_H

#include "tests/harness/common/traffic.h"

#define PHRASE_BYTES 24
#define PHRASE_BYTES_MAX 32 /* UTF-16 phrases are longer because half their bytes are zero */

enum phrase_form { PHRASE_PLAIN, PHRASE_BASE64, PHRASE_UTF16, PHRASE_FORMS };
extern const char *const phrase_forms[PHRASE_FORMS];

struct phrases;

/* Indexes the messages of `t`. Messages shorter than PHRASE_BYTES are skipped. */
struct phrases *phrases_new(const struct traffic *t);
void phrases_free(struct phrases *set);
size_t phrases_count(const struct phrases *set);

struct phrase_match {
	size_t offset; /* offset in the searched data */
	uint32_t text; /* index of the message in the corpus */
	enum phrase_form form;
};
/* Calls `found` for each match in the `n` bytes at `p`, until it returns false. To search data
 * in chunks, overlap them by PHRASE_BYTES_MAX - 1 bytes. */
void phrases_find(const struct phrases *set, const void *p, size_t n,
		  bool (*found)(void *arg, const struct phrase_match *match), void *arg);

#endif
