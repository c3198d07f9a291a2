/* Encodes, decodes and validates message content. content.h describes the format. */
#include "client/content/content.h"
#include "base/assert.h"
#include "base/codec/utf8.h"
#include "base/proto/group_change.h"
#include "base/proto/keylog.h"
#include "base/proto/message_class.h"

#define F(name) (1ull << CONTENT_F_##name)
#define ALWAYS_REQUIRED (F(KIND) | F(CONVERSATION) | F(MID) | F(SENT))
#define ALWAYS_ALLOWED F(HEAD)
#define TRANSMISSION_ONLY (F(HEAD) | F(PROFILE) | F(NUMBER))
#define PHONE_MAX 999999999999999ull /* E.164 allows 15 digits */

static_assert(CONTENT_KINDS <= 64 && CONTENT_FIELDS <= 64, "kinds and fields are bits of a mask");

static const struct rule {
	const char *name;
	unsigned class;
	uint64_t required, optional;
} rules[CONTENT_KINDS] = {
	[CONTENT_UNKNOWN] = { "UNKNOWN", 0, 0, F(REF) | F(TIMER) | F(PROFILE) },
#define X(num, NAME, class, timeline, required, optional) \
	[num] = { #NAME, class, required, (optional) | (class == CLASS_MESSAGE ? F(NUMBER) : 0) },
#include "client/content/content.tbl"
};

unsigned content_resent_class(const struct content *answer, const struct content *resent)
{
	if (resent->kind != CONTENT_UNKNOWN)
		return content_class(resent->kind);
	return answer->cls == CLASS_CONTROL ? CLASS_CONTROL : CLASS_MESSAGE;
}

unsigned content_class(enum content_kind kind)
{
	AN(kind < CONTENT_KINDS);
	return rules[kind].class;
}

bool content_fits_class(const struct content *c, unsigned cls)
{
	return c->kind == CONTENT_UNKNOWN || content_class(c->kind) == cls;
}

unsigned content_format_level(const struct content_format *format)
{
	return (unsigned)(CONTENT_REVISION + CONTENT_KINDS + CONTENT_FIELDS -
			  __builtin_popcountll(format->missing_kinds) -
			  __builtin_popcountll(format->missing_fields));
}

const char *content_kind_name(enum content_kind kind)
{
	AN(kind < CONTENT_KINDS);
	return rules[kind].name;
}

bool content_is_forwardable(enum content_kind kind)
{
	return kind == CONTENT_REPLY || rules[kind].optional & F(FORWARDED);
}

bool content_next_option(struct bytes *rest, struct bytes *option)
{
	const uint8_t *end = rest->len ? memchr(rest->data, '\n', rest->len) : NULL;

	if (!end)
		return false;
	*option = bytes_of(rest->data, (size_t)(end - rest->data));
	*rest = bytes_of(end + 1, rest->len - option->len - 1);
	return true;
}

bool content_matches_envelope(const struct content *c, uint64_t to,
			      const uint8_t mid[CONTENT_MID_LEN])
{
	return c->conversation == to && memcmp(c->mid, mid, CONTENT_MID_LEN) == 0;
}

/* ---- validation -------------------------------------------------------------------------- */

/* Returns the bit mask of the nonempty fields. */
static uint64_t nonempty_fields(const struct content *c)
{
	return (c->text.len ? F(TEXT) : 0) | (c->ref.sender ? F(REF) : 0) |
	       (c->attachments_n ? F(ATTACHMENTS) : 0) | (c->timer_s ? F(TIMER) : 0) |
	       (c->ranges.len ? F(RANGES) : 0) | (c->messages.len ? F(MESSAGES) : 0) |
	       (c->data.len ? F(DATA) : 0) | (c->reason ? F(REASON) : 0) |
	       (c->flags ? F(FLAGS) : 0) | (c->forwarded ? F(FORWARDED) : 0) |
	       (c->head.len ? F(HEAD) : 0) | (c->profile_version ? F(PROFILE) : 0) |
	       (c->group ? F(GROUP) : 0) | (c->picture.len ? F(PICTURE) : 0) |
	       (c->version ? F(VERSION) : 0) | (c->hash.len ? F(HASH) : 0) |
	       (c->call.outcome ? F(CALL) : 0) | (c->table_key.len ? F(TABLE_KEY) : 0) |
	       (c->recipient.len ? F(RECIPIENT) : 0) | (c->identity ? F(IDENTITY) : 0) |
	       (c->lamport ? F(LAMPORT) : 0) | (c->time_ms ? F(TIME) : 0) |
	       (c->cls ? F(CLASS) : 0) | (c->number ? F(NUMBER) : 0) |
	       (c->options.len ? F(OPTIONS) : 0) | (c->choices ? F(CHOICES) : 0) |
	       (c->position.present ? F(POSITION) : 0) | (c->phone ? F(PHONE) : 0) |
	       (c->description.len ? F(DESCRIPTION) : 0);
}

static size_t text_max(enum content_kind kind)
{
	if (kind == CONTENT_GROUP || kind == CONTENT_GROUP_ANSWER)
		return CONTENT_TITLE_MAX;
	if (kind == CONTENT_POLL)
		return CONTENT_QUESTION_MAX;
	if (kind == CONTENT_LOCATION || kind == CONTENT_CARD)
		return CONTENT_OPTION_MAX;
	return kind == CONTENT_REACTION ? CONTENT_REACTION_MAX : CONTENT_TEXT_MAX;
}

static uint32_t allowed_flags(enum content_kind kind)
{
	if (kind == CONTENT_CALL_STATUS)
		return CONTENT_WITHDRAWN;
	return kind == CONTENT_CALL ? CONTENT_VIDEO : CONTENT_MULTIPLE;
}

static bool options_are_valid(struct bytes rest)
{
	struct bytes option;
	unsigned n = 0;

	if (!utf8_valid(rest.data, rest.len))
		return false;
	for (; content_next_option(&rest, &option); n++)
		if (!option.len || option.len > CONTENT_OPTION_MAX)
			return false;
	return !rest.len && n >= 2 && n <= CONTENT_OPTIONS_MAX;
}

static bool is_bare_media(const struct attachment *a)
{
	return !a->name.len && !a->blurhash.len && !a->thumb.len &&
	       (attachment_has_type(a, "image/") || attachment_has_type(a, "video/") ||
		attachment_has_type(a, "audio/"));
}

static const char *kind_error(const struct content *c)
{
	if (c->kind == CONTENT_POLL && !options_are_valid(c->options))
		return "a poll needs 2 to 12 options, each one line of 1 to 256 bytes in UTF-8";
	if (c->position.latitude > 180u * CONTENT_UNITS_PER_DEGREE ||
	    c->position.longitude > 360u * CONTENT_UNITS_PER_DEGREE)
		return "the coordinates are out of range";
	if (c->phone > PHONE_MAX)
		return "the phone number is too long";
	if (c->kind == CONTENT_VIEW_ONCE && c->attachments_n &&
	    (c->attachments_n != 1 || !is_bare_media(c->attachments)))
		return "a view-once message must be one photo, video or audio file";
	return NULL;
}

/* Returns a description of the first violated rule, or NULL. The callers validate individual
 * attachments and the total size. */
static const char *validation_error(const struct content *c)
{
	/* Required fields may be empty to remove a reaction or to disable the timer. */
	static const uint64_t may_be_empty = F(TEXT) | F(TIMER);
	const struct rule *r = &rules[c->kind];
	uint64_t present = nonempty_fields(c);

	if (present & ~(r->required | r->optional | ALWAYS_ALLOWED))
		return "a field is not allowed in this kind of message";
	if (r->required & ~may_be_empty & ~present)
		return "a required field is missing";
	if (r->class == CLASS_MESSAGE && c->kind != CONTENT_CALL && c->kind != CONTENT_VIEW_ONCE &&
	    !(present & (F(TEXT) | F(ATTACHMENTS) | F(POSITION))))
		return "the message has neither text nor an attachment";
	if (c->text.len > text_max(c->kind))
		return "the text is too long";
	if (c->attachments_n > CONTENT_ATTACHMENTS_MAX)
		return "too many attachments";
	if (c->picture.len > CONTENT_PICTURE_MAX)
		return "the picture is too large";
	if (c->description.len > CONTENT_DESCRIPTION_MAX)
		return "the description is too long";
	if (c->head.len && c->head.len != KEYLOG_GOSSIP_LEN)
		return "the tree head has the wrong length";
	if (c->hash.len && c->hash.len != SHA256_LEN)
		return "the hash has the wrong length";
	if (c->table_key.len && c->table_key.len != PRIM_KEY)
		return "the table key has the wrong length";
	if (c->recipient.len && c->recipient.len != GROUP_IDENTITY_LEN)
		return "the recipient has the wrong length";
	if (c->ranges.len % CONTENT_RANGE_LEN || c->ranges.len > CONTENT_RANGES_LEN_MAX)
		return "too many ranges";
	if (c->messages.len % CONTENT_MID_LEN || content_message_count(c) > CONTENT_MESSAGES_MAX)
		return "too many message IDs";
	if (c->flags & ~allowed_flags(c->kind))
		return "an unknown flag is set";
	if (c->call.outcome > CONTENT_OUTCOME_MAX)
		return "the outcome of the call is unknown";
	return kind_error(c);
}

/* ---- encoding ---------------------------------------------------------------------------- */

/* Appends a key and the array [unsigned integer, n bytes]. */
static void encode_pair(struct buf *b, unsigned key, uint64_t v, const void *p, size_t n)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_head(b, CBOR_ARRAY, 2);
	cbor_put_head(b, CBOR_UINT, v);
	cbor_put_bytes(b, CBOR_BYTES, p, n);
}

static void encode_triple(struct buf *b, unsigned key, uint32_t x, uint32_t y, uint32_t z)
{
	cbor_put_head(b, CBOR_UINT, key);
	cbor_put_head(b, CBOR_ARRAY, 3);
	cbor_put_head(b, CBOR_UINT, x);
	cbor_put_head(b, CBOR_UINT, y);
	cbor_put_head(b, CBOR_UINT, z);
}

static void encode_fields(struct buf *b, const struct content *c, uint64_t present)
{
	unsigned i;

	fields_put_uint(b, CONTENT_F_KIND, c->kind);
	fields_put_uint(b, CONTENT_F_CONVERSATION, c->conversation);
	fields_put_bytes(b, CONTENT_F_MID, c->mid, CONTENT_MID_LEN);
	fields_put_uint(b, CONTENT_F_SENT, c->sent_ms);
	if (present & F(TEXT))
		fields_put_text(b, CONTENT_F_TEXT, c->text);
	if (present & F(REF))
		encode_pair(b, CONTENT_F_REF, c->ref.sender, c->ref.mid, CONTENT_MID_LEN);
	if (present & F(ATTACHMENTS)) {
		cbor_put_head(b, CBOR_UINT, CONTENT_F_ATTACHMENTS);
		cbor_put_head(b, CBOR_ARRAY, c->attachments_n);
		for (i = 0; i < c->attachments_n; i++)
			attachment_encode(b, &c->attachments[i]);
	}
	if (present & F(TIMER))
		fields_put_uint(b, CONTENT_F_TIMER, c->timer_s);
	if (present & F(RANGES))
		fields_put_bytes(b, CONTENT_F_RANGES, c->ranges.data, c->ranges.len);
	if (present & F(MESSAGES))
		fields_put_bytes(b, CONTENT_F_MESSAGES, c->messages.data, c->messages.len);
	if (present & F(DATA))
		fields_put_bytes(b, CONTENT_F_DATA, c->data.data, c->data.len);
	if (present & F(REASON))
		fields_put_uint(b, CONTENT_F_REASON, c->reason);
	if (present & F(FLAGS))
		fields_put_uint(b, CONTENT_F_FLAGS, c->flags);
	if (present & F(FORWARDED))
		fields_put_uint(b, CONTENT_F_FORWARDED, c->forwarded);
	if (present & F(CALL))
		encode_triple(b, CONTENT_F_CALL, c->call.outcome, c->call.device,
			      c->call.duration_ms);
	if (present & F(HEAD))
		fields_put_bytes(b, CONTENT_F_HEAD, c->head.data, c->head.len);
	if (present & F(PROFILE))
		encode_pair(b, CONTENT_F_PROFILE, c->profile_version, c->profile_key,
			    CONTENT_PROFILE_KEY_LEN);
	if (present & F(GROUP))
		fields_put_uint(b, CONTENT_F_GROUP, c->group);
	if (present & F(PICTURE))
		fields_put_bytes(b, CONTENT_F_PICTURE, c->picture.data, c->picture.len);
	if (present & F(VERSION))
		fields_put_uint(b, CONTENT_F_VERSION, c->version);
	if (present & F(HASH))
		fields_put_bytes(b, CONTENT_F_HASH, c->hash.data, c->hash.len);
	if (present & F(TABLE_KEY))
		fields_put_bytes(b, CONTENT_F_TABLE_KEY, c->table_key.data, c->table_key.len);
	if (present & F(RECIPIENT))
		fields_put_bytes(b, CONTENT_F_RECIPIENT, c->recipient.data, c->recipient.len);
	if (present & F(IDENTITY))
		fields_put_uint(b, CONTENT_F_IDENTITY, c->identity);
	if (present & F(LAMPORT))
		fields_put_uint(b, CONTENT_F_LAMPORT, c->lamport);
	if (present & F(TIME))
		fields_put_uint(b, CONTENT_F_TIME, c->time_ms);
	if (present & F(CLASS))
		fields_put_uint(b, CONTENT_F_CLASS, c->cls);
	if (present & F(NUMBER))
		fields_put_uint(b, CONTENT_F_NUMBER, c->number);
	if (present & F(OPTIONS))
		fields_put_text(b, CONTENT_F_OPTIONS, c->options);
	if (present & F(CHOICES))
		fields_put_uint(b, CONTENT_F_CHOICES, c->choices);
	if (present & F(POSITION))
		encode_triple(b, CONTENT_F_POSITION, c->position.latitude, c->position.longitude,
			      c->position.accuracy_m);
	if (present & F(PHONE))
		fields_put_uint(b, CONTENT_F_PHONE, c->phone);
	if (present & F(DESCRIPTION))
		fields_put_text(b, CONTENT_F_DESCRIPTION, c->description);
}

int content_encode(const struct content *c, struct buf *out, struct err *e)
{
	const char *error;
	size_t start = out->len;
	uint64_t present;
	unsigned i;

	AN(c->kind > 0 && c->kind < CONTENT_KINDS);
	error = validation_error(c);
	if (!error && !(utf8_valid(c->text.data, c->text.len) &&
			utf8_valid(c->description.data, c->description.len)))
		error = "the text is not valid UTF-8";
	if (error)
		return err_set(e, ERR_INVALID, "cannot encode message: %s", error);
	for (i = 0; i < c->attachments_n; i++)
		if (attachment_check(&c->attachments[i], e))
			return ERR_INVALID;
	present = ALWAYS_REQUIRED | rules[c->kind].required | nonempty_fields(c);
	cbor_put_head(out, CBOR_MAP, (uint64_t)__builtin_popcountll(present));
	encode_fields(out, c, present);
	if (out->len - start > CONTENT_MAX) {
		prim_wipe(out->data + start, out->len - start);
		out->len = start;
		return err_set(e, ERR_INVALID,
			       "cannot encode message: the size exceeds the limit of %d bytes",
			       CONTENT_MAX);
	}
	return 0;
}

/* ---- decoding ---------------------------------------------------------------------------- */

/* Reads the array [unsigned integer, n bytes] and returns the integer. */
static uint64_t decode_pair(struct fields *f, void *p, size_t n)
{
	uint64_t v;

	if (cbor_expect(f->c, CBOR_ARRAY) != 2)
		f->c->bad = true;
	v = fields_uint(f, UINT64_MAX);
	fields_exact(f, p, n);
	return v;
}

static void decode_triple(struct fields *f, uint32_t *x, uint32_t *y, uint32_t *z)
{
	if (cbor_expect(f->c, CBOR_ARRAY) != 3)
		f->c->bad = true;
	*x = (uint32_t)fields_uint(f, UINT32_MAX);
	*y = (uint32_t)fields_uint(f, UINT32_MAX);
	*z = (uint32_t)fields_uint(f, UINT32_MAX);
}

/* Returns true if the field is next and is one of `known`. The caller then reads its value. */
static bool take_known(struct fields *f, enum content_field field, uint64_t known)
{
	if (!fields_take(f, field))
		return false;
	if (known >> field & 1)
		return true;
	fields_skip_value(f);
	return false;
}

/* Returns the bit mask of the `known` fields that were present. */
static uint64_t decode_fields(struct fields *f, struct content *c, uint64_t known)
{
	uint64_t present = F(KIND);
	unsigned i;

#define TAKE(name) (take_known(f, CONTENT_F_##name, known) && (present |= F(name)))
	if (TAKE(CONVERSATION))
		c->conversation = fields_uint(f, UINT64_MAX);
	if (TAKE(MID))
		fields_exact(f, c->mid, CONTENT_MID_LEN);
	if (TAKE(SENT))
		c->sent_ms = fields_uint(f, UINT64_MAX);
	if (TAKE(TEXT))
		c->text = fields_text(f, CONTENT_TEXT_MAX);
	if (TAKE(REF))
		c->ref.sender = decode_pair(f, c->ref.mid, CONTENT_MID_LEN);
	if (TAKE(ATTACHMENTS)) {
		struct cursor whole = *f->c;
		uint64_t n = cbor_expect(f->c, CBOR_ARRAY);

		/* Storing the content skips this value, with the unknown fields inside it. */
		cbor_skip(&whole, CBOR_ANY, FIELDS_DEPTH_MAX);
		if (whole.bad || n > CONTENT_ATTACHMENTS_MAX)
			f->c->bad = true;
		for (i = 0; i < n && !f->c->bad; i++)
			attachment_decode(f->c, &c->attachments[i]);
		c->attachments_n = i;
	}
	if (TAKE(TIMER))
		c->timer_s = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(RANGES))
		c->ranges = fields_bytes(f, CONTENT_RANGES_LEN_MAX);
	if (TAKE(MESSAGES))
		c->messages = fields_bytes(f, CONTENT_MID_LEN * CONTENT_MESSAGES_MAX);
	if (TAKE(DATA))
		c->data = fields_bytes(f, CONTENT_MAX);
	if (TAKE(REASON))
		c->reason = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(FLAGS))
		c->flags = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(FORWARDED))
		c->forwarded = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(CALL))
		decode_triple(f, &c->call.outcome, &c->call.device, &c->call.duration_ms);
	if (TAKE(HEAD))
		c->head = fields_bytes(f, KEYLOG_GOSSIP_LEN);
	if (TAKE(PROFILE))
		c->profile_version = decode_pair(f, c->profile_key, CONTENT_PROFILE_KEY_LEN);
	if (TAKE(GROUP))
		c->group = fields_uint(f, UINT64_MAX);
	if (TAKE(PICTURE))
		c->picture = fields_bytes(f, CONTENT_PICTURE_MAX);
	if (TAKE(VERSION))
		c->version = fields_uint(f, UINT64_MAX);
	if (TAKE(HASH))
		c->hash = fields_bytes(f, SHA256_LEN);
	if (TAKE(TABLE_KEY))
		c->table_key = fields_bytes(f, PRIM_KEY);
	if (TAKE(RECIPIENT))
		c->recipient = fields_bytes(f, GROUP_IDENTITY_LEN);
	if (TAKE(IDENTITY))
		c->identity = fields_uint(f, UINT64_MAX);
	if (TAKE(LAMPORT))
		c->lamport = fields_uint(f, UINT64_MAX);
	if (TAKE(TIME))
		c->time_ms = fields_uint(f, UINT64_MAX);
	if (TAKE(CLASS))
		c->cls = fields_uint(f, UINT64_MAX);
	if (TAKE(NUMBER))
		c->number = fields_uint(f, UINT64_MAX);
	if (TAKE(OPTIONS))
		c->options = fields_text(f, CONTENT_MAX);
	if (TAKE(CHOICES))
		c->choices = (uint32_t)fields_uint(f, UINT32_MAX);
	c->position.present = TAKE(POSITION);
	if (c->position.present)
		decode_triple(f, &c->position.latitude, &c->position.longitude,
			      &c->position.accuracy_m);
	if (TAKE(PHONE))
		c->phone = fields_uint(f, UINT64_MAX);
	if (TAKE(DESCRIPTION))
		c->description = fields_text(f, CONTENT_DESCRIPTION_MAX);
#undef TAKE
	fields_skip_rest(f, CONTENT_FIELDS - 1);
	return present;
}

static int decode_as(struct content *c, const struct content_format *format, struct bytes encoded,
		     struct err *e)
{
	struct cursor cur = cursor_of(encoded.data, encoded.len);
	uint64_t kind, required, present;
	const struct rule *r;
	const char *error;
	struct fields f;

	memset(c, 0, sizeof *c);
	if (encoded.len > CONTENT_MAX)
		return err_set(e, ERR_FORMAT,
			       "cannot decode message: %zu bytes exceed the size limit",
			       encoded.len);
	f = fields_begin(&cur);
	fields_require(&f, CONTENT_F_KIND);
	kind = fields_uint(&f, UINT64_MAX);
	if (cur.bad || kind == 0)
		return err_set(e, ERR_FORMAT,
			       "cannot decode message: invalid CBOR or missing kind");
	if (kind < CONTENT_KINDS && !(format->missing_kinds >> kind & 1))
		c->kind = (enum content_kind)kind;
	r = &rules[c->kind];
	required = ALWAYS_REQUIRED | r->required;
	present = decode_fields(
		&f, c, required | ((r->optional | ALWAYS_ALLOWED) & ~format->missing_fields));
	if (!cursor_done(&cur) || required & ~present)
		return err_set(e, ERR_FORMAT,
			       "cannot decode %s message: a field is malformed or missing",
			       r->name);
	if (c->kind == CONTENT_UNKNOWN)
		return err_set(e, ERR_VERSION, "cannot decode message: unknown kind %llu",
			       (unsigned long long)kind);
	/* The canonical encoding omits empty optional fields. */
	error = present != (required | nonempty_fields(c)) ? "an optional field is empty" : NULL;
	c->flags &= allowed_flags(c->kind);
	if (error || (error = validation_error(c)))
		return err_set(e, ERR_FORMAT, "cannot decode %s message: %s", r->name, error);
	return 0;
}

int content_decode(struct content *c, const void *p, size_t n, struct err *e)
{
	return decode_as(c, &(struct content_format){ 0 }, bytes_of(p, n), e);
}

bool content_read(struct content *c, const struct content_format *format, struct bytes encoded)
{
	const struct content_format no_kinds = { UINT64_MAX, format->missing_fields };
	int rv = decode_as(c, format, encoded, NULL);

	if (rv == ERR_FORMAT)
		rv = decode_as(c, &no_kinds, encoded, NULL);
	return rv != ERR_FORMAT;
}

/* ---- storage ----------------------------------------------------------------------------- */

/* Consumes the next field, and returns its encoding unless it is to be omitted or replaced. */
static struct bytes next_copied_field(struct fields *f)
{
	const uint8_t *start = f->c->p;
	uint64_t key = fields_next_key(f);
	bool copied = key >= CONTENT_FIELDS || !((ALWAYS_REQUIRED | TRANSMISSION_ONLY) >> key & 1);

	fields_skip_value(f);
	return bytes_of(start, copied ? (size_t)(f->c->p - start) : 0);
}

void content_encode_for_storage(struct bytes encoded, uint64_t conversation,
				const uint8_t mid[CONTENT_MID_LEN], struct buf *out)
{
	struct cursor cur = cursor_of(encoded.data, encoded.len);
	struct fields f = fields_begin(&cur);
	uint64_t n = (uint64_t)__builtin_popcountll(ALWAYS_REQUIRED);

	while (f.left && !cur.bad)
		n += next_copied_field(&f).len > 0;
	/* Growing the buffer would leave copies of the plaintext in freed memory. */
	buf_reserve(out, encoded.len + 4 * CBOR_HEAD_MAX);
	cbor_put_head(out, CBOR_MAP, n);
	cur = cursor_of(encoded.data, encoded.len);
	f = fields_begin(&cur);
	fields_require(&f, CONTENT_F_KIND);
	fields_put_uint(out, CONTENT_F_KIND, fields_uint(&f, UINT64_MAX));
	fields_put_uint(out, CONTENT_F_CONVERSATION, conversation);
	fields_put_bytes(out, CONTENT_F_MID, mid, CONTENT_MID_LEN);
	fields_put_uint(out, CONTENT_F_SENT, 0);
	while (f.left && !cur.bad) {
		struct bytes field = next_copied_field(&f);

		buf_put(out, field.data, field.len);
	}
}
