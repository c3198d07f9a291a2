/* The frames of the WebSocket client protocol, declared in wire.tbl and specified in
 * docs/reference/protocol.md.
 *
 * quipu.v1.cbor uses deterministic CBOR (base/codec/cbor.h) with integer keys. quipu.v1.json
 * uses JSON (RFC 8259) with field names, IDs as 16 hex digits, and bytes as unpadded base64url.
 * Both reject duplicate keys and nesting deeper than WIRE_DEPTH_MAX.
 *
 * In memory, a frame is a struct wire indexed by field number. Composite values (arrays and
 * maps) are held as CBOR in either format, and accessed through the iterators and builders
 * below. */
#ifndef QUIPU_BASE_PROTO_WIRE_H
#define QUIPU_BASE_PROTO_WIRE_H

#include "base/buf.h"
#include "base/codec/json_writer.h"
#include "base/err.h"

#include <stdint.h>

#define WIRE_U_MAX ((1ull << 53) - 1) /* The largest integer that is exact in JavaScript. */
#define WIRE_DEPTH_MAX 8
#define WIRE_KEY_BYTES_MAX 2048
#define WIRE_SUBPROTOCOL_CBOR "quipu.v1.cbor"
#define WIRE_SUBPROTOCOL_JSON "quipu.v1.json"

enum wire_format { WIRE_CBOR, WIRE_JSON };
enum wire_side { WIRE_CLIENT = 1, WIRE_SERVER = 2, WIRE_BOTH = 3 };

/* Field numbers, such as W_TOKEN. W_T is the frame type. */
enum wire_field {
#define FIELD(key, NAME, name, type, max) W_##NAME = key,
#include "base/proto/wire.tbl"
	WIRE_FIELDS = 53
};
/* Frame types, such as WIRE_HELLO. */
enum wire_frame {
#define FRAME(num, NAME, name, side, needed, optional) WIRE_##NAME = num,
#include "base/proto/wire.tbl"
	WIRE_FRAMES = 21
};

struct wire_bytes {
	const uint8_t *p;
	uint32_t n;
};

struct wire {
	uint64_t has;			  /* Bit k is set if field k is present. */
	uint64_t u[WIRE_FIELDS];	  /* Integers, booleans and IDs. */
	struct wire_bytes b[WIRE_FIELDS]; /* Text, bytes and composite values. */
};

/* Initializes an empty frame of type `t`. */
static inline void wire_start(struct wire *w, enum wire_frame t)
{
	w->has = 1;
	w->u[W_T] = t;
}
static inline bool wire_has(const struct wire *w, enum wire_field k)
{
	return w->has >> k & 1;
}
/* Returns an integer field, or 0 if it is absent. */
static inline uint64_t wire_u(const struct wire *w, enum wire_field k)
{
	return wire_has(w, k) ? w->u[k] : 0;
}
static inline void wire_set(struct wire *w, enum wire_field k, uint64_t v)
{
	w->has |= 1ull << k;
	w->u[k] = v;
}
/* Sets a text, bytes or composite field. `p` must stay valid until the frame is encoded. */
static inline void wire_put(struct wire *w, enum wire_field k, const void *p, size_t n)
{
	w->has |= 1ull << k;
	w->b[k].p = (const uint8_t *)p;
	w->b[k].n = (uint32_t)n;
}
void wire_puts(struct wire *w, enum wire_field k, const char *s);

/* Returns whether `w` has exactly the fields that base/proto/wire.tbl allows for its type, each
 * within its range. The contents of composite values are not examined. */
bool wire_is_valid(const struct wire *w);
/* Appends one frame to `out`. Returns 0, or ERR_FORMAT with `out` unchanged if the
 * frame is invalid. The server must use this function, because the values in its
 * responses derive from requests, peers and stored records. */
int wire_try_encode(const struct wire *w, enum wire_format f, struct buf *out);
/* Like wire_try_encode(), for a frame whose validity is an invariant of the caller. */
void wire_encode(const struct wire *w, enum wire_format f, struct buf *out);

/* Decodes one complete frame sent by the side `from`, skipping unknown fields. `w` points into
 * the input for CBOR, or into `scratch` for JSON. `scratch` is overwritten, and may be NULL for
 * CBOR.
 *
 * Returns 0, ERR_FORMAT for an invalid frame, or ERR_NOT_FOUND for a frame type that `from`
 * does not send. In the last case `w` holds the type and any request ID. */
int wire_decode(struct wire *w, enum wire_format f, enum wire_side from, const void *p, size_t n,
		struct buf *scratch, struct err *e);

/* Return the name of a frame type or field, or NULL if it is unknown. */
const char *wire_frame_name(unsigned t);
const char *wire_field_name(unsigned k);

/* Returns an upper bound on the size of a deliver frame in either format, given the sizes of
 * its body and key in bytes. */
size_t wire_deliver_max(size_t body, size_t keys);

/* ---- Composite values -------------------------------------------------------------------- */

/* A message's key, encrypted for one recipient device. */
struct wire_key {
	uint32_t device;
	uint8_t kind;		 /* 1 for a key exchange, 2 for a ratchet message. */
	struct wire_bytes bytes; /* At most WIRE_KEY_BYTES_MAX. */
};
struct wire_iter {
	const uint8_t *p, *end;
	uint32_t left; /* Number of elements that remain. */
};
/* Starts iterating over a field of type KEYS, KEY, IDS, ITEMS or WORDS. The functions below
 * read the next element, and return false at the end or on a malformed element. */
void wire_iter_init(struct wire_iter *it, const struct wire *w, enum wire_field k);
bool wire_iter_key(struct wire_iter *it, struct wire_key *key);
bool wire_iter_id(struct wire_iter *it, uint64_t *id);
bool wire_iter_word(struct wire_iter *it, struct wire_bytes *word);

/* An item is a deliver frame encoded without its type. item->u[W_T] is still set. */
bool wire_iter_item(struct wire_iter *it, struct wire *item);

/* Builders. Each appends a CBOR value to `b`; pass the result to wire_put(). */
void wire_make_array(struct buf *b, uint32_t n); /* The caller then appends n elements. */
void wire_make_key(struct buf *b, const struct wire_key *key);
void wire_make_id(struct buf *b, uint64_t id);
/* Returns 0, or ERR_FORMAT with `b` unchanged if the frame is invalid. */
int wire_make_item(struct buf *b, const struct wire *deliver);
struct wire_limit {
	const char *name;
	uint64_t value;
};
void wire_make_limits(struct buf *b, const struct wire_limit *l, unsigned n);

/* A list of device IDs in a problem. */
struct wire_numbers {
	const uint32_t *v;
	uint32_t n; /* An empty list is omitted. */
};

/* Problem details (RFC 9457). `type` is encoded with the prefix "/problems/". Fields other
 * than `type` and `status` are omitted if NULL or 0. */
struct wire_problem {
	const char *type, *title, *detail, *instance, *outcome;
	unsigned status;
	/* Extensions that let the client correct a rejected send: */
	bool own;      /* The problem concerns the sender's own devices. */
	uint32_t list; /* Current device list epoch. */
	struct wire_numbers missing, extra, stale; /* Mismatched devices. */
	uint32_t gepoch;			   /* Current group epoch. */
	const char *bucket;			   /* The rate limit that was exceeded. */
};
void wire_make_problem(struct buf *b, const struct wire_problem *p);

/* Writes the fields of a problem into an open JSON object, for a REST response. Its strings must
 * be valid UTF-8. */
void wire_problem_json(struct json_writer *out, const struct wire_problem *p);

/* Copies the problem type, without its prefix, into `name` as a possibly truncated C string. A
 * missing or invalid type becomes "internal". `status` may be NULL. */
void wire_problem_name(const struct wire *w, char *name, size_t size, unsigned *status);

/* Returns a text field of the problem, such as "detail". The result is empty if it is absent. */
struct wire_bytes wire_problem_text(const struct wire *w, const char *name);

/* Copies up to `max` elements of an integer array field to `v`, and returns their count. */
uint32_t wire_problem_numbers(const struct wire *w, const char *name, uint32_t *v, uint32_t max);

/* Returns true if a boolean field of the problem is present and true. */
bool wire_problem_flag(const struct wire *w, const char *name);

#endif
