/* A growable byte buffer. Its owner frees the memory with buf_release().
 *
 * Appending never fails (see base/alloc.h), but may move the data. The caller must limit how
 * much untrusted input it appends. */
#ifndef QUIPU_BASE_BUF_H
#define QUIPU_BASE_BUF_H

#include "base/bytes.h"

#include <stddef.h>
#include <stdint.h>

struct buf {
	uint8_t *data;
	size_t len, cap;
};

#define BUF_INIT { NULL, 0, 0 }

static inline void buf_init(struct buf *b)
{
	b->data = NULL;
	b->len = b->cap = 0;
}
/* Empties the buffer but keeps its memory. */
static inline void buf_clear(struct buf *b)
{
	b->len = 0;
}
void buf_release(struct buf *b);

/* The contents, which are valid until the buffer changes. */
static inline struct bytes buf_bytes(const struct buf *b)
{
	return bytes_of(b->data, b->len);
}

/* Ensures capacity for n more bytes and returns a pointer to that space. Does not change len. */
uint8_t *buf_reserve(struct buf *b, size_t n);

/* Appends n uninitialized bytes and returns a pointer to them. */
uint8_t *buf_extend(struct buf *b, size_t n);

/* Append bytes, a string or formatted text. No terminating NUL is counted in len. */
void buf_put(struct buf *b, const void *p, size_t n);
void buf_puts(struct buf *b, const char *s);
void buf_printf(struct buf *b, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Append a little-endian integer. */
void buf_u8(struct buf *b, uint8_t v);
void buf_u16(struct buf *b, uint16_t v);
void buf_u32(struct buf *b, uint32_t v);
void buf_u64(struct buf *b, uint64_t v);

/* Appends an unsigned LEB128 integer, which takes at most 10 bytes. */
void buf_varint(struct buf *b, uint64_t v);

/* Appends a length-prefixed value: n as a varint, followed by the n bytes. */
void buf_lv(struct buf *b, const void *p, size_t n);

/* Removes the first n bytes and moves the remainder to the front. n must not exceed len. */
void buf_consume(struct buf *b, size_t n);

/* Returns the contents, which the caller must free, and leaves `b` empty. */
uint8_t *buf_take(struct buf *b, size_t *len);

#endif
