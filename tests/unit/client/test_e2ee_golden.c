/* Known answers of client/e2ee/ in tests/golden/e2ee/, for its twin in JavaScript and for
 * whoever writes a third one: inputs, the random bytes that were drawn, and outputs.
 * Bytes are hex, accounts and groups are 16 hex digits.  QUIPU_GOLDEN=write makes the files
 * anew: only for a new version of a format. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/content/blob.h"
#include "client/content/content.h"
#include "client/content/crdt.h"
#include "client/e2ee/invitation.h"
#include "client/e2ee/linking.h"
#include "client/e2ee/recovery.h"
#include "client/e2ee/safety.h"
#include "client/e2ee/sender_key.h"
#include "client/e2ee/title.h"
#include "client/e2ee/vault.h"
#include "tests/lib/hex.h"

#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

/* ---- dice that write down what they gave */

struct tape {
	struct rand r;
	struct rand from;
	struct buf drawn;
};

static void tape_fill(struct rand *r, void *p, size_t n)
{
	struct tape *t = (struct tape *)r;

	rand_fill(&t->from, p, n);
	buf_put(&t->drawn, p, n);
}

static struct tape tape = { .r = { .fill = tape_fill } };

static json_t *hex(const void *p, size_t n)
{
	char *s = hex_text(p, n);
	json_t *j = json_string(s);

	free(s);
	return j;
}
static json_t *span(struct span s)
{
	return hex(s.p, s.n);
}
static json_t *text(struct span s)
{
	return json_stringn((const char *)s.p, s.n);
}
static json_t *id(uint64_t v)
{
	char s[17];

	snprintf(s, sizeof s, "%016llx", (unsigned long long)v);
	return json_string(s);
}
static json_t *number(uint64_t v)
{
	return json_integer((json_int_t)v);
}
/* What was drawn since the last call, in order. */
static json_t *drawn(void)
{
	json_t *j = hex(tape.drawn.data, tape.drawn.len);

	buf_clear(&tape.drawn);
	return j;
}
static json_t *taken(struct buf *b)
{
	json_t *j = hex(b->data, b->len);

	buf_release(b);
	return j;
}
#define SET(o, name, value) AZ(json_object_set_new(o, name, value))

static void golden(const char *name, json_t *doc)
{
	char path[128], *got = json_dumps(doc, JSON_INDENT(1)), *want;
	size_t n = strlen(got);
	FILE *f;

	snprintf(path, sizeof path, "tests/golden/e2ee/%s.json", name);
	if (getenv("QUIPU_GOLDEN")) {
		f = fopen(path, "wb");
		assert_non_null(f);
		fprintf(f, "%s\n", got);
		assert_int_equal(fclose(f), 0);
	}
	f = fopen(path, "rb");
	if (!f)
		fail_msg("%s cannot be read: run from the top folder", path);
	want = xcalloc(1, n + 3);
	AN(fread(want, 1, n + 2, f) <= n + 2);
	fclose(f);
	if (strncmp(want, got, n) || strcmp(want + n, "\n"))
		fail_msg("%s differs from what the code makes", path);
	free(want);
	free(got);
	json_decref(doc);
}

/* ---- one file per format */

static json_t *attachment_json(const struct attachment *a)
{
	json_t *o = json_object();

	SET(o, "object", hex(a->object, 16));
	SET(o, "key", hex(a->key, 32));
	SET(o, "length", number(a->len));
	SET(o, "digest", hex(a->digest, 32));
	SET(o, "type", text(a->type));
	if (a->name.n)
		SET(o, "name", text(a->name));
	if (a->width)
		SET(o, "width", json_integer(a->width));
	if (a->height)
		SET(o, "height", json_integer(a->height));
	if (a->duration_ms)
		SET(o, "duration", json_integer(a->duration_ms));
	if (a->blurhash.n)
		SET(o, "blurhash", text(a->blurhash));
	if (a->thumb.n)
		SET(o, "thumbnail", span(a->thumb));
	return o;
}

static json_t *content_json(const struct content *c)
{
	json_t *o = json_object(), *list;
	struct buf b = BUF_INIT;
	struct err e;
	size_t i;

	SET(o, "kind", json_string(content_kind_name(c->kind)));
	SET(o, "conversation", id(c->conversation));
	SET(o, "mid", hex(c->mid, 16));
	SET(o, "sent", number(c->sent_ms));
	if (c->text.p)
		SET(o, "text", text(c->text));
	if (c->ref.sender)
		SET(o, "reference", json_pack("[oo]", id(c->ref.sender), hex(c->ref.mid, 16)));
	if (c->attachments_n) {
		SET(o, "attachments", list = json_array());
		for (i = 0; i < c->attachments_n; i++)
			json_array_append_new(list, attachment_json(&c->attachments[i]));
	}
	if (c->timer_s || c->kind == CONTENT_TIMER)
		SET(o, "timer", json_integer(c->timer_s));
	if (c->mentions.n) {
		SET(o, "mentions", list = json_array());
		for (i = 0; i < content_mention_count(c); i++)
			json_array_append_new(list, id(content_mention(c, i)));
	}
	if (c->messages.n) {
		SET(o, "messages", list = json_array());
		for (i = 0; i < content_message_count(c); i++)
			json_array_append_new(list, hex(content_message(c, i), 16));
	}
	if (c->data.n)
		SET(o, "data", span(c->data));
	if (c->reason)
		SET(o, "reason", json_integer(c->reason));
	if (c->flags)
		SET(o, "flags", json_integer(c->flags));
	if (c->forwarded)
		SET(o, "forwarded", json_integer(c->forwarded));
	if (c->resent)
		SET(o, "resend", hex(c->resend, 16));
	if (c->head_size)
		SET(o, "head", json_pack("[oo]", number(c->head_size), hex(c->head_root, 32)));
	AZ(content_encode(c, &b, &e));
	SET(o, "cbor", taken(&b));
	return o;
}

static void test_content(void **state)
{
	static const uint8_t people[] = { 0x4f, 0x0c, 0x9a, 0x1b, 0xe2, 0xd3, 0x77, 0x15 };
	static const uint8_t mids[32] = { 1, 2, [16] = 3, 4 };
	struct content base = { .conversation = 0x8000000000000001,
				.mid = { 0x60, 0x7c, 0xea, 0xd6 },
				.sent_ms = 1765000000000 };
	json_t *all = json_array();
	int kind;

	(void)state;
	for (kind = 1; kind < CONTENT_KINDS; kind++) {
		struct content c = base;

		c.kind = (enum content_kind)kind;
		switch (kind) {
		case CONTENT_TEXT:
			c.text = span_text("Hallo @4f0c9a1be2d37715 \xe2\x98\x95");
			c.mentions = span_of(people, sizeof people);
			c.timer_s = 604800;
			c.flags = CONTENT_VIEW_ONCE;
			c.forwarded = 1;
			break;
		case CONTENT_REPLY:
			c.ref.sender = UINT64_MAX;
			c.attachments_n = 1;
			c.attachments[0] = (struct attachment){
				.object = { 1 },
				.key = { 2 },
				.digest = { 3 },
				.len = 4000000000,
				.type = span_text("video/mp4"),
				.name = span_text("Ausflug.mp4"),
				.width = 1280,
				.height = 720,
				.duration_ms = 61500,
				.blurhash = span_text("LEHV6nWB2yk8pyo0adR*.7kCMdnj"),
				.thumb = span_text("thumbnail")
			};
			break;
		case CONTENT_EDIT:
			c.text = span_text("Hallo!");
			c.ref.sender = 7;
			break;
		case CONTENT_REACTION:
			c.text = span_text(""); /* withdrawn */
			c.ref.sender = 7;
			break;
		case CONTENT_RETRY:
			c.reason = CONTENT_NO_SENDER_KEY;
			/* fall through */
		case CONTENT_DELETE:
			c.ref.sender = 7;
			break;
		case CONTENT_DELIVERED:
		case CONTENT_READ:
		case CONTENT_PLAYED:
			c.messages = span_of(mids, sizeof mids);
			break;
		case CONTENT_GROUP:
			c.text = span_text("Familie");
			c.resent = true;
			c.head_size = 1u << 20;
			break;
		case CONTENT_SENDER_KEY:
		case CONTENT_STATE:
		case CONTENT_HISTORY:
			c.data = span_text("data");
			break;
		default:
			break;
		}
		json_array_append_new(all, content_json(&c));
	}
	golden("content", all);
}

static void test_attachment(void **state)
{
	static const size_t lens[] = { 0, 1, 1000, 65535, 65536, 65537, 140000 };
	struct attachment_encryptor *s = xmalloc(sizeof *s);
	uint8_t *file = xmalloc(140000);
	json_t *all = json_array();
	size_t i, at, n, taken_n;

	(void)state;
	for (i = 0; i < 140000; i++)
		file[i] = (uint8_t)(i * 7 % 251);
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		struct attachment a = { .type = span_text("application/octet-stream") };
		json_t *o = json_object();
		struct buf out = BUF_INIT;

		attachment_encrypt_init(s, &a, &tape.r);
		for (at = 0; at < lens[i]; at += taken_n)
			out.len += attachment_encrypt_update(
				s, file + at, lens[i] - at, &taken_n,
				buf_reserve(&out, ATTACHMENT_ENCRYPTED_CHUNK));
		while ((n = attachment_encrypt_final(
				s, buf_reserve(&out, ATTACHMENT_ENCRYPTED_CHUNK))))
			out.len += n;
		SET(o, "file", json_string("byte i is i * 7 mod 251"));
		SET(o, "random", drawn());
		SET(o, "pointer", attachment_json(&a));
		SET(o, "padded", number(attachment_padded_len(a.len)));
		SET(o, "sealedLength", number(out.len));
		if (out.len <= 1100)
			SET(o, "sealed", hex(out.data, out.len));
		buf_release(&out);
		json_array_append_new(all, o);
	}
	free(file);
	free(s);
	golden("attachment", all);
}

static void test_senderkey(void **state)
{
	static const char *said[] = { "", "Hallo Gruppe", "Das hier ist die dritte Nachricht" };
	struct sender_key_context from = { 0x8000000000000001, 3, 0x4f0c9a1be2d37715, 2 };
	json_t *o = json_object(), *list = json_array(), *one;
	struct buf b = BUF_INIT;
	struct sender_key_record theirs;
	struct sender_key_distribution offer;
	struct sender_key k;
	struct err e;
	unsigned i;

	(void)state;
	sender_key_generate(&k, 1765000000000, &tape.r);
	SET(o, "from",
	    json_pack("{so si so si}", "group", id(from.group), "gepoch", from.gepoch, "account",
		      id(from.account), "device", from.device));
	SET(o, "random", drawn()); /* id, chain, seed of the pair */
	SET(o, "id", json_integer(k.id));
	sender_key_encode_distribution(&k, from.group, &b);
	assert_int_equal(sender_key_decode_distribution(&offer, b.data, b.len, &e), 0);
	sender_key_record_init(&theirs);
	assert_int_equal(sender_key_record_add(&theirs, &offer), 0);
	SET(o, "offer", taken(&b));
	SET(o, "messages", list);
	for (i = 0; i < 3; i++) {
		struct buf back = BUF_INIT;

		assert_int_equal(
			sender_key_encrypt(&k, &from, said[i], strlen(said[i]), 1765000000000, &b),
			0);
		if (i != 1) /* the second is late, so that its seed is in the row */
			assert_int_equal(sender_key_decrypt(&theirs, &from, b.data, b.len, &back),
					 0);
		buf_release(&back);
		one = json_object();
		SET(one, "content", hex(said[i], strlen(said[i])));
		SET(one, "message", taken(&b));
		json_array_append_new(list, one);
	}
	sender_key_encode(&k, &b);
	SET(o, "ownRow", taken(&b));
	sender_key_record_encode(&theirs, &b);
	SET(o, "peerRow", taken(&b));
	sender_key_record_release(&theirs);
	golden("senderkey", o);
}

static void test_safety(void **state)
{
	uint8_t aik[2][32] = { { 1 }, { 2 } }, side[2][32], qr[SAFETY_QR];
	static const uint64_t account[2] = { 0x4f0c9a1be2d37715, 7 };
	json_t *o = json_object(), *sides = json_array(), *one;
	char digits[SAFETY_DIGITS + 1];
	int i;

	(void)state;
	for (i = 0; i < 2; i++) {
		safety_fingerprint(side[i], aik[i], account[i]);
		one = json_object();
		SET(one, "account", id(account[i]));
		SET(one, "aik", hex(aik[i], 32));
		SET(one, "hash", hex(side[i], 32));
		json_array_append_new(sides, one);
	}
	safety_digits(digits, side[0], side[1]);
	safety_qr(qr, side[0], side[1]);
	SET(o, "sides", sides);
	SET(o, "digits", json_string(digits));
	SET(o, "codeOfTheFirst", hex(qr, sizeof qr));
	golden("safety", o);
}

static void test_linking(void **state)
{
	struct linking_grant g = { .account = 0x4f0c9a1be2d37715,
				   .aik = { 1 },
				   .list = span_text("signed list"),
				   .state_key = { 2 } };
	char qr[LINKING_QR + 1], digits[LINKING_DIGITS + 1];
	uint8_t link[LINKING_ID], seed[LINKING_KEM_SEED];
	json_t *o = json_object();
	struct linking_request offer;
	struct linking_code code;
	struct buf b = BUF_INIT;
	struct err e;

	(void)state;
	rand_fill(&tape.r, link, sizeof link); /* by the server */
	linking_start(&offer, seed, &tape.r);
	memcpy(offer.id, link, sizeof link);
	memset(offer.ik, 3, sizeof offer.ik);
	memset(offer.auth, 4, sizeof offer.auth);
	SET(o, "offerRandom", drawn()); /* link id, seed of the KEM key */
	linking_request_encode(&offer, &b);
	SET(o, "offer", taken(&b));
	linking_code_from_request(&code, &offer);
	linking_qr_format(qr, &code);
	SET(o, "code", json_string(qr));
	SET(o, "grant",
	    json_pack("{so so so so}", "account", id(g.account), "aik", hex(g.aik, 32), "list",
		      span(g.list), "stateKey", hex(g.state_key, 32)));
	assert_int_equal(linking_encrypt_grant(&offer, &code, &g, &tape.r, &b, digits, &e), 0);
	SET(o, "grantRandom", drawn()); /* of X-Wing's encapsulation */
	SET(o, "sealed", taken(&b));
	SET(o, "digits", json_string(digits));
	golden("linking", o);
}

static void test_invitation(void **state)
{
	const uint64_t group = 0x8f0c9a1be2d37715;
	struct invitation i = {
		.group = group, .seed = { 1 }, .change_hash = { 2 }, .title = "Caf\xc3\xa9"
	};
	struct span title = span_text(i.title);
	json_t *o = json_object();
	uint8_t key[32] = { 3 };
	struct buf b = BUF_INIT;

	(void)state;
	SET(o, "group", id(group));
	SET(o, "seed", hex(i.seed, sizeof i.seed));
	SET(o, "made", hex(i.change_hash, sizeof i.change_hash));
	SET(o, "title", text(title));
	invitation_format_link(&i, &b);
	SET(o, "invitation", text(span_of(b.data, b.len)));
	buf_clear(&b);
	SET(o, "titleKey", hex(key, sizeof key));
	title_encrypt(key, group, title, &b);
	SET(o, "sealedTitle", taken(&b));
	golden("invitation", o);
}

static void test_vault(void **state)
{
	struct vault_context at = { 3, span_text("row"), 7 };
	struct recovery r = { 0x4f0c9a1be2d37715, { 1 }, { 2 } };
	static const struct key_wrap_cost cheap = { 1, 8 };
	struct span pass = span_text("korrekt Pferd Batterie \xc3\xbc");
	struct vault *v = vault_new(&tape.r);
	json_t *o = json_object();
	struct buf b = BUF_INIT;
	struct err e;

	(void)state;
	SET(o, "masterKey", drawn());
	vault_encrypt(v, &at, "data", 4, &tape.r, &b);
	SET(o, "row",
	    json_pack("{si ss si ss so so}", "table", at.table, "row", "726f77", "version", 7,
		      "data", "64617461", "random", drawn(), "sealed", taken(&b)));
	assert_int_equal(vault_export_key(v, NULL, cheap, &tape.r, &b, &e), 0);
	SET(o, "keyFile", taken(&b));
	SET(o, "passphrase", text(pass));
	assert_int_equal(vault_export_key(v, &pass, cheap, &tape.r, &b, &e), 0);
	SET(o, "keyFileLocked", taken(&b));
	assert_int_equal(recovery_encrypt(&r, pass, cheap, &tape.r, &b, &e), 0);
	SET(o, "recovery",
	    json_pack("{so so so so}", "account", id(r.account), "aikSeed", hex(r.aik_seed, 32),
		      "stateKey", hex(r.state_key, 32), "box", taken(&b)));
	vault_free(v);
	golden("vault", o);
}

static void test_crdt(void **state)
{
	json_t *o = json_object(), *list = json_array(), *one;
	uint8_t room[8], message[24], mid[CRDT_TAG] = { 5 };
	struct span where = crdt_conversation_key(room, 0x4f0c9a1be2d37715);
	struct span what = crdt_message_key(message, 7, mid);
	struct span label = span_of("\x4f\x0c\x9a\x1b\xe2\xd3\x77\x15"
				    "Familie",
				    15);
	struct buf b = BUF_INIT;
	struct crdt doc, change;
	struct err e;
	unsigned i;

	(void)state;
	crdt_init(&doc);
	for (i = 0; i < 6; i++) {
		crdt_init(&change);
		if (i == 0) {
			crdt_raise(&change, CRDT_READ, where, 12345);
			crdt_write(&change, CRDT_DRAFT, where, span_text("Ich wollte"));
		} else if (i == 1) {
			crdt_write(&change, CRDT_DRAFT, where, span_text(""));
			crdt_add(&change, CRDT_SAVED, what);
		} else if (i == 2) {
			crdt_add(&change, CRDT_LABEL, label);
			crdt_write(&change, CRDT_REACTION, what, span_text("+"));
		} else if (i == 3) {
			crdt_add(&change, CRDT_LABEL, label); /* a second tag */
		} else if (i == 4) {
			crdt_remove(&change, CRDT_LABEL, label, &doc);
		} else {
			crdt_add(&change, CRDT_HIDDEN, what);
		}
		mid[0] = (uint8_t)(0x10 + i);
		crdt_encode(&change, &b);
		assert_int_equal(crdt_apply(&doc, b.data, b.len, 100 + i, 1 + i % 2, mid, &e), 0);
		one = json_object();
		SET(one, "lamport", json_integer(100 + i));
		SET(one, "device", json_integer(1 + i % 2));
		SET(one, "mid", hex(mid, 16));
		SET(one, "change", taken(&b));
		json_array_append_new(list, one);
		crdt_release(&change);
	}
	crdt_encode(&doc, &b);
	SET(o, "changes", list);
	SET(o, "document", taken(&b));
	crdt_release(&doc);
	golden("crdt", o);
}

static void test_blob(void **state)
{
	static const char *kinds[] = { "state", "profile" };
	uint8_t state_key[32] = { 1 }, key[32];
	uint64_t account = 0x4f0c9a1be2d37715;
	json_t *all = json_array(), *o;
	struct buf b = BUF_INIT;
	int kind;

	(void)state;
	for (kind = BLOB_STATE; kind <= BLOB_PROFILE; kind++) {
		blob_derive_key(key, (enum blob_kind)kind, state_key);
		blob_encrypt(key, account, "Quipu", 5, &tape.r, &b);
		o = json_object();
		SET(o, "kind", json_string(kinds[kind]));
		SET(o, "stateKey", hex(state_key, 32));
		SET(o, "key", hex(key, 32));
		SET(o, "account", id(account));
		SET(o, "data", hex("Quipu", 5));
		SET(o, "random", drawn());
		SET(o, "sealed", taken(&b));
		json_array_append_new(all, o);
	}
	golden("blob", all);
}

/* Each file has dice of its own, so that one can be made anew alone. */
static int dice(void **state)
{
	(void)state;
	rand_seeded(&tape.from, 2026);
	buf_clear(&tape.drawn);
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(test_content, dice),
		cmocka_unit_test_setup(test_attachment, dice),
		cmocka_unit_test_setup(test_senderkey, dice),
		cmocka_unit_test_setup(test_safety, dice),
		cmocka_unit_test_setup(test_linking, dice),
		cmocka_unit_test_setup(test_invitation, dice),
		cmocka_unit_test_setup(test_vault, dice),
		cmocka_unit_test_setup(test_crdt, dice),
		cmocka_unit_test_setup(test_blob, dice),
	};
	int rv;

	prim_init();
	rv = cmocka_run_group_tests(tests, NULL, NULL);
	buf_release(&tape.drawn);
	return rv;
}
