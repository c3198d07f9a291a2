/* Private declarations shared by the CBOR and JSON frame codecs. See wire.tbl for the field
 * types. */
#ifndef QUIPU_BASE_PROTO_WIRE_IMPL_H
#define QUIPU_BASE_PROTO_WIRE_IMPL_H

#include "base/codec/cbor.h"
#include "base/proto/wire.h"

enum wire_type {
	WT_NONE,
	WT_U,
	WT_T,
	WT_ID,
	WT_S,
	WT_B,
	WT_B16,
	WT_IDS,
	WT_KEY,
	WT_KEYS,
	WT_ITEMS,
	WT_PROBLEM,
	WT_LIMITS,
	WT_WORDS
};
struct wire_field_def {
	const char *name;
	enum wire_type type;
	uint64_t max;
};
struct wire_frame_def {
	const char *name;
	enum wire_side side;
	uint64_t required, optional; /* Field masks, excluding the frame type. */
};
extern const struct wire_field_def wire_fields[WIRE_FIELDS];
extern const struct wire_frame_def wire_frames[WIRE_FRAMES];

#define BIT(k) (1ull << (k))
#define WIRE_FLAG_GONE 16u /* In W_FLAGS: the record's contents were deleted. */
#define WORD_MAX 64u	   /* Maximum bytes in a WORDS element or a LIMITS name. */

/* Returns the mask of required fields. The deliver frame of a deleted record needs only its
 * inbox sequence number and flags. */
static inline uint64_t wire_required_fields(const struct wire *w)
{
	uint64_t needed = wire_frames[w->u[W_T]].required;

	if (w->u[W_T] == WIRE_DELIVER && wire_u(w, W_FLAGS) & WIRE_FLAG_GONE)
		needed = BIT(W_N) | BIT(W_FLAGS);
	return needed;
}

/* Appends the fields of `w` as a CBOR map, including the frame type if with_type is set. */
void wire_fields_put(const struct wire *w, struct buf *out, bool with_type);

/* Decodes an element of an ITEMS array: a deliver frame without its type. Sets c->bad on
 * failure. */
void wire_item_get(struct wire *w, struct cursor *c, struct err *e);

/* Encode a frame as JSON, and transcode a JSON frame to CBOR. Both return 0 or ERR_FORMAT. */
int wire_json_put(const struct wire *w, struct buf *out);
int wire_json_to_cbor(const void *p, size_t n, struct buf *out, struct err *e);

#endif
