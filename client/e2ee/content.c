#include "client/e2ee/content.h"
#include "base/assert.h"

#define F(name) (1u << CONTENT_F_##name)
#define EVERY (F(KIND) | F(CONVERSATION) | F(MID) | F(SENT))
#define ANY_KIND (F(RESEND) | F(HEAD))

static const struct rule {
	const char *name;
	unsigned class;
	uint32_t needed, optional;
} rules[CONTENT_KINDS] = {
#define X(num, NAME, class, needed, optional) [num] = { #NAME, class, needed, optional },
#include "client/e2ee/content.tbl"
};

unsigned content_class(enum content_kind kind)
{
	AN(kind > 0 && kind < CONTENT_KINDS);
	return rules[kind].class;
}

const char *content_kind_name(enum content_kind kind)
{
	AN(kind > 0 && kind < CONTENT_KINDS);
	return rules[kind].name;
}

bool content_fits(const struct content *c, uint64_t to, const uint8_t mid[CONTENT_MID])
{
	return c->conversation == to && memcmp(c->mid, mid, CONTENT_MID) == 0;
}

/* ---- the rules, for both directions */

/* The fields that are not empty. */
static uint32_t filled(const struct content *c)
{
	return (c->text.n ? F(TEXT) : 0) | (c->ref.sender ? F(REF) : 0) |
	       (c->attachments_n ? F(ATTACHMENTS) : 0) | (c->timer_s ? F(TIMER) : 0) |
	       (c->mentions.n ? F(MENTIONS) : 0) | (c->messages.n ? F(MESSAGES) : 0) |
	       (c->data.n ? F(DATA) : 0) | (c->reason ? F(REASON) : 0) | (c->flags ? F(FLAGS) : 0) |
	       (c->forwarded ? F(FORWARDED) : 0) | (c->resent ? F(RESEND) : 0) |
	       (c->head_size ? F(HEAD) : 0);
}

static size_t text_max(enum content_kind kind)
{
	return kind == CONTENT_REACTION ? CONTENT_REACTION_MAX :
	       kind == CONTENT_GROUP	? CONTENT_TITLE_MAX :
					  CONTENT_TEXT_MAX;
}

/* What is wrong with it; NULL when nothing is.  Limits of single attachments are
 * attachment.h's, that of the whole is the encoder's and the decoder's. */
static const char *fault_of(const struct content *c)
{
	/* Needed ones that may be empty: a withdrawn reaction, a timer that is off. */
	static const uint32_t may_be_empty = F(TEXT) | F(TIMER);
	const struct rule *r = &rules[c->kind];
	uint32_t have = filled(c);

	if (have & ~(r->needed | r->optional | ANY_KIND))
		return "a field that its kind has not";
	if (r->needed & ~may_be_empty & ~have)
		return "a field missing";
	if (r->class == 1 && !(have & (F(TEXT) | F(ATTACHMENTS))))
		return "neither text nor attachment";
	if (c->text.n > text_max(c->kind))
		return "too long a text";
	if (c->attachments_n > CONTENT_ATTACHMENTS_MAX)
		return "too many attachments";
	if (c->kind == CONTENT_GROUP && c->attachments_n > 1)
		return "more than one picture";
	if (c->mentions.n % 8 || content_mentions(c) > CONTENT_MENTIONS_MAX)
		return "too many mentions";
	if (c->messages.n % CONTENT_MID || content_messages(c) > CONTENT_MESSAGES_MAX)
		return "too many message ids";
	if (c->flags & ~(uint32_t)CONTENT_VIEW_ONCE)
		return "an unknown flag";
	return NULL;
}

/* ---- writing */

static void put_members(struct buf *b, const struct content *c, uint32_t has)
{
	unsigned i;

	fields_put_uint(b, CONTENT_F_KIND, c->kind);
	fields_put_uint(b, CONTENT_F_CONVERSATION, c->conversation);
	fields_put_bytes(b, CONTENT_F_MID, c->mid, CONTENT_MID);
	fields_put_uint(b, CONTENT_F_SENT, c->sent_ms);
	if (has & F(TEXT))
		fields_put_text(b, CONTENT_F_TEXT, c->text);
	if (has & F(REF)) {
		cbor_put_head(b, CBOR_UINT, CONTENT_F_REF);
		cbor_put_head(b, CBOR_ARRAY, 2);
		cbor_put_head(b, CBOR_UINT, c->ref.sender);
		cbor_put_bytes(b, CBOR_BYTES, c->ref.mid, CONTENT_MID);
	}
	if (has & F(ATTACHMENTS)) {
		cbor_put_head(b, CBOR_UINT, CONTENT_F_ATTACHMENTS);
		cbor_put_head(b, CBOR_ARRAY, c->attachments_n);
		for (i = 0; i < c->attachments_n; i++)
			attachment_put(b, &c->attachments[i]);
	}
	if (has & F(TIMER))
		fields_put_uint(b, CONTENT_F_TIMER, c->timer_s);
	if (has & F(MENTIONS))
		fields_put_bytes(b, CONTENT_F_MENTIONS, c->mentions.p, c->mentions.n);
	if (has & F(MESSAGES))
		fields_put_bytes(b, CONTENT_F_MESSAGES, c->messages.p, c->messages.n);
	if (has & F(DATA))
		fields_put_bytes(b, CONTENT_F_DATA, c->data.p, c->data.n);
	if (has & F(REASON))
		fields_put_uint(b, CONTENT_F_REASON, c->reason);
	if (has & F(FLAGS))
		fields_put_uint(b, CONTENT_F_FLAGS, c->flags);
	if (has & F(FORWARDED))
		fields_put_uint(b, CONTENT_F_FORWARDED, c->forwarded);
	if (has & F(RESEND))
		fields_put_bytes(b, CONTENT_F_RESEND, c->resend, CONTENT_MID);
	if (has & F(HEAD)) {
		cbor_put_head(b, CBOR_UINT, CONTENT_F_HEAD);
		cbor_put_head(b, CBOR_ARRAY, 2);
		cbor_put_head(b, CBOR_UINT, c->head_size);
		cbor_put_bytes(b, CBOR_BYTES, c->head_root, SHA256_LEN);
	}
}

int content_encode(const struct content *c, struct buf *out, struct err *e)
{
	const char *fault;
	size_t start = out->len;
	uint32_t has;
	unsigned i;

	AN(c->kind > 0 && c->kind < CONTENT_KINDS);
	fault = fault_of(c);
	if (fault)
		return err_set(e, ERR_INVALID, "a message with %s", fault);
	for (i = 0; i < c->attachments_n; i++)
		if (attachment_check(&c->attachments[i], e))
			return ERR_INVALID;
	has = EVERY | rules[c->kind].needed | filled(c);
	cbor_put_head(out, CBOR_MAP, (uint64_t)__builtin_popcount(has));
	put_members(out, c, has);
	if (out->len - start > CONTENT_MAX) {
		prim_wipe(out->data + start, out->len - start);
		out->len = start;
		return err_set(e, ERR_INVALID, "a message of more than %d bytes", CONTENT_MAX);
	}
	return 0;
}

/* ---- reading */

/* [number, bytes] */
static uint64_t get_pair(struct fields *f, void *p, size_t n)
{
	uint64_t v;

	if (cbor_want(f->c, CBOR_ARRAY) != 2)
		f->c->bad = true;
	v = fields_uint(f, UINT64_MAX);
	fields_exact(f, p, n);
	return v;
}

/* Returns the fields that were there. */
static uint32_t get_members(struct fields *f, struct content *c)
{
	uint32_t got = F(KIND);
	unsigned i;

#define TAKE(name) (fields_take(f, CONTENT_F_##name) && (got |= F(name)))
	if (TAKE(CONVERSATION))
		c->conversation = fields_uint(f, UINT64_MAX);
	if (TAKE(MID))
		fields_exact(f, c->mid, CONTENT_MID);
	if (TAKE(SENT))
		c->sent_ms = fields_uint(f, UINT64_MAX);
	if (TAKE(TEXT))
		c->text = fields_text(f, CONTENT_TEXT_MAX);
	if (TAKE(REF))
		c->ref.sender = get_pair(f, c->ref.mid, CONTENT_MID);
	if (TAKE(ATTACHMENTS)) {
		uint64_t n = cbor_want(f->c, CBOR_ARRAY);

		if (n > CONTENT_ATTACHMENTS_MAX)
			f->c->bad = true;
		for (i = 0; i < n && !f->c->bad; i++)
			attachment_get(f->c, &c->attachments[i]);
		c->attachments_n = i;
	}
	if (TAKE(TIMER))
		c->timer_s = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(MENTIONS))
		c->mentions = fields_bytes(f, 8 * CONTENT_MENTIONS_MAX);
	if (TAKE(MESSAGES))
		c->messages = fields_bytes(f, CONTENT_MID * CONTENT_MESSAGES_MAX);
	if (TAKE(DATA))
		c->data = fields_bytes(f, CONTENT_MAX);
	if (TAKE(REASON))
		c->reason = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(FLAGS))
		c->flags = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(FORWARDED))
		c->forwarded = (uint32_t)fields_uint(f, UINT32_MAX);
	if (TAKE(RESEND)) {
		fields_exact(f, c->resend, CONTENT_MID);
		c->resent = true;
	}
	if (TAKE(HEAD))
		c->head_size = get_pair(f, c->head_root, SHA256_LEN);
#undef TAKE
	return got;
}

int content_decode(struct content *c, const void *p, size_t n, struct err *e)
{
	struct cursor cur = cursor_of(p, n);
	struct fields f;
	const char *fault;
	uint64_t kind;
	uint32_t got;

	memset(c, 0, sizeof *c);
	if (n > CONTENT_MAX)
		return err_set(e, ERR_FORMAT, "a content of %zu bytes", n);
	f = fields_of(&cur);
	fields_need(&f, CONTENT_F_KIND);
	kind = fields_uint(&f, UINT64_MAX);
	if (cur.bad || kind == 0)
		return err_set(e, ERR_FORMAT, "a content that is none");
	if (kind >= CONTENT_KINDS) {
		cur = cursor_of(p, n);
		cbor_skip(&cur, CBOR_ANY, 8);
		if (!cursor_done(&cur))
			return err_set(e, ERR_FORMAT, "a content that is none");
		return err_set(e, ERR_VERSION, "a content of the unknown kind %llu",
			       (unsigned long long)kind);
	}
	c->kind = (enum content_kind)kind;
	got = get_members(&f, c);
	fields_end(&f);
	if (!cursor_done(&cur))
		return err_set(e, ERR_FORMAT, "%s that is damaged", rules[kind].name);
	fault = fault_of(c);
	/* An optional field with an empty value would be a second spelling. */
	if (!fault && got != (EVERY | rules[kind].needed | filled(c)))
		fault = "fields missing or empty";
	if (fault)
		return err_set(e, ERR_FORMAT, "%s with %s", rules[kind].name, fault);
	return 0;
}
