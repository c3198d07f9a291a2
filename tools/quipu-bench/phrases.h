/* Pieces of texts, to be found in bytes where only ciphertext belongs.
 *
 * Each text gives all its pieces of 24 bytes, and its beginning as base64 (both alphabets,
 * all three ways to stand in it) and as UTF-16.  What is compared is not the bytes but each
 * byte XOR the fourth after it: a mask of four bytes, as WebSocket clients put on all they
 * say (RFC 6455 5.3), is gone from that, and a text without one is found all the same. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_PHRASES_H
#define QUIPU_TOOLS_QUIPU_BENCH_PHRASES_H

#include "tools/quipu-bench/traffic.h"

#include <stdbool.h>

#define PHRASE_BYTES 24
#define PHRASE_BYTES_MAX 32 /* in UTF-16 half of them say nothing */

enum phrase_form { PHRASE_PLAIN, PHRASE_BASE64, PHRASE_UTF16, PHRASE_FORMS };
extern const char *const phrase_forms[PHRASE_FORMS];

struct phrases;

struct phrases *phrases_new(const struct traffic *t);
void phrases_free(struct phrases *f);
size_t phrases_count(const struct phrases *f);

struct phrase_found {
	size_t at;     /* in the bytes that were given */
	uint32_t text; /* of the traffic */
	enum phrase_form form;
};
/* `found` is called for each; false: that is enough.  Who gives bytes in parts repeats the
 * last PHRASE_BYTES_MAX - 1 of each in front of the next. */
void phrases_find(const struct phrases *f, const void *p, size_t n,
		  bool (*found)(void *arg, const struct phrase_found *x), void *arg);

#endif
