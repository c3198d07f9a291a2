/* Known-answer tests for the end-to-end encryption formats. Each file in tests/golden/e2ee/ holds
 * inputs, the random bytes consumed and outputs, so that other implementations such as
 * tests/interop/e2ee/ can check themselves against it. Bytes are hex, and account and group IDs
 * have 16 hex digits. QUIPU_GOLDEN=write regenerates the files; do that only for a new format
 * version. */
#include "base/proto/keylog.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/content/blob.h"
#include "client/content/content.h"
#include "client/content/crdt.h"
#include "client/e2ee/account/safety.h"
#include "client/e2ee/group/invitation.h"
#include "client/e2ee/group/sender_key.h"
#include "client/e2ee/group/title.h"
#include "client/e2ee/vault.h"
#include "tests/lib/hex.h"
#include "tests/lib/link_exchange.h"

#include <jansson.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

/* ---- a random generator that records its output */

struct recording_rng {
	struct rand r;
	struct rand from;
	struct buf recorded;
};

static void recording_fill(struct rand *r, void *p, size_t n)
{
	struct recording_rng *t = (struct recording_rng *)r;

	rand_fill(&t->from, p, n);
	buf_put(&t->recorded, p, n);
}

static struct recording_rng recorder = { .r = { .fill = recording_fill } };

static json_t *hex(const void *p, size_t n)
{
	char *s = hex_text(p, n);
	json_t *j = json_string(s);

	free(s);
	return j;
}
static json_t *span(struct bytes s)
{
	return hex(s.data, s.len);
}
static json_t *text(struct bytes s)
{
	return json_stringn((const char *)s.data, s.len);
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
/* Returns the random bytes consumed since the last call. */
static json_t *take_recorded_bytes(void)
{
	json_t *j = hex(recorder.recorded.data, recorder.recorded.len);

	buf_clear(&recorder.recorded);
	return j;
}
static json_t *hex_and_release(struct buf *b)
{
	json_t *j = hex(b->data, b->len);

	buf_release(b);
	return j;
}
#define SET(o, name, value) AZ(json_object_set_new(o, name, value))

static void check_golden(const char *name, json_t *doc)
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
		fail_msg("cannot read %s: run the test from the repository root", path);
	want = xcalloc(1, n + 3);
	AN(fread(want, 1, n + 2, f) <= n + 2);
	fclose(f);
	if (strncmp(want, got, n) || strcmp(want + n, "\n"))
		fail_msg("%s differs from the generated output", path);
	free(want);
	free(got);
	json_decref(doc);
}

/* ---- one golden file per format */

static json_t *attachment_json(const struct attachment *a)
{
	json_t *o = json_object();

	SET(o, "object", hex(a->object, 16));
	SET(o, "key", hex(a->key, 32));
	SET(o, "length", number(a->len));
	SET(o, "digest", hex(a->digest, 32));
	SET(o, "type", text(a->type));
	if (a->name.len)
		SET(o, "name", text(a->name));
	if (a->width)
		SET(o, "width", json_integer(a->width));
	if (a->height)
		SET(o, "height", json_integer(a->height));
	if (a->duration_ms)
		SET(o, "duration", json_integer(a->duration_ms));
	if (a->blurhash.len)
		SET(o, "blurhash", text(a->blurhash));
	if (a->thumb.len)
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
	if (c->text.data)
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
	if (c->ranges.len) {
		SET(o, "ranges", list = json_array());
		for (i = 0; i < c->ranges.len; i += CONTENT_RANGE_LEN) {
			const uint8_t *p = c->ranges.data + i;

			json_array_append_new(
				list, json_pack("[iii]", p[0], p[1] << 8 | p[2], p[3] << 8 | p[4]));
		}
	}
	if (c->messages.len) {
		SET(o, "messages", list = json_array());
		for (i = 0; i < content_message_count(c); i++)
			json_array_append_new(list, hex(content_message(c, i), 16));
	}
	if (c->data.len)
		SET(o, "data", span(c->data));
	if (c->reason)
		SET(o, "reason", json_integer(c->reason));
	if (c->flags)
		SET(o, "flags", json_integer(c->flags));
	if (c->forwarded)
		SET(o, "forwarded", json_integer(c->forwarded));
	if (c->head.len)
		SET(o, "head", hex(c->head.data, c->head.len));
	if (c->profile_version)
		SET(o, "profile",
		    json_pack("[oo]", number(c->profile_version),
			      hex(c->profile_key, sizeof c->profile_key)));
	if (c->group)
		SET(o, "group", id(c->group));
	if (c->version)
		SET(o, "version", number(c->version));
	if (c->hash.len)
		SET(o, "hash", span(c->hash));
	if (c->table_key.len)
		SET(o, "tableKey", span(c->table_key));
	if (c->recipient.len)
		SET(o, "recipient", span(c->recipient));
	AZ(content_encode(c, &b, &e));
	SET(o, "cbor", hex_and_release(&b));
	return o;
}

static void test_content_matches_golden(void **state)
{
	static const uint8_t ranges[] = { 2, 0, 0, 0, 5, 1, 0, 6, 0, 17 };
	static const uint8_t mids[32] = { 1, 2, [16] = 3, 4 };
	struct content base = { .conversation = 0x8000000000000001,
				.mid = { 0x60, 0x7c, 0xea, 0xd6 },
				.sent_ms = 1765000000000 };
	static const uint8_t head[KEYLOG_GOSSIP_LEN] = { [3] = 1, [9] = 16 };
	json_t *all = json_array();
	int kind;

	(void)state;
	for (kind = 1; kind <= CONTENT_GROUP_ANSWER; kind++) {
		struct content c = base;

		c.kind = (enum content_kind)kind;
		switch (kind) {
		case CONTENT_TEXT:
			c.text = bytes_text("Hallo @4f0c9a1be2d37715 \xe2\x98\x95");
			c.ranges = bytes_of(ranges, sizeof ranges);
			c.timer_s = 604800;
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
				.type = bytes_text("video/mp4"),
				.name = bytes_text("Ausflug.mp4"),
				.width = 1280,
				.height = 720,
				.duration_ms = 61500,
				.blurhash = bytes_text("LEHV6nWB2yk8pyo0adR*.7kCMdnj"),
				.thumb = bytes_text("thumbnail")
			};
			break;
		case CONTENT_EDIT:
			c.text = bytes_text("Hallo!");
			c.ref.sender = 7;
			break;
		case CONTENT_REACTION:
			c.text = bytes_text(""); /* an empty reaction withdraws the previous one */
			c.ref.sender = 7;
			break;
		case CONTENT_RETRY:
			c.reason = CONTENT_UNDECRYPTABLE;
			c.messages = bytes_of(mids, sizeof mids);
			break;
		case CONTENT_RESEND:
			c.data = bytes_text("data");
			c.version = 3;
			c.hash = bytes_of(mids, sizeof mids);
			[[fallthrough]];
		case CONTENT_DELETE:
		case CONTENT_OPENED:
			c.ref.sender = 7;
			break;
		case CONTENT_DELIVERED:
		case CONTENT_READ:
			c.messages = bytes_of(mids, sizeof mids);
			break;
		case CONTENT_GROUP:
			c.text = bytes_text("Familie");
			c.head = bytes_of(head, sizeof head);
			c.profile_version = 1765000000;
			c.profile_key[0] = 1;
			break;
		case CONTENT_GROUP_QUERY:
			c.version = 3;
			[[fallthrough]];
		case CONTENT_GROUP_ANSWER:
			c.group = 0x8000000000000002;
			if (kind == CONTENT_GROUP_ANSWER)
				c.table_key = bytes_text("the 32 bytes of a new table key.");
			break;
		case CONTENT_SENDER_KEY:
			c.recipient = bytes_text("fingerprint of 16...");
			[[fallthrough]];
		case CONTENT_STATE:
		case CONTENT_HISTORY:
			c.data = bytes_text("data");
			break;
		default:
			break;
		}
		json_array_append_new(all, content_json(&c));
		if (kind != CONTENT_RESEND)
			continue;
		c.data = bytes_of(NULL, 0);
		c.group = 0x8000000000000002;
		json_array_append_new(all, content_json(&c));
	}
	check_golden("content", all);
}

static void test_attachment_matches_golden(void **state)
{
	static const size_t lens[] = { 0, 1, 1000, 65535, 65536, 65537, 140000 };
	struct attachment_encryptor *s = xmalloc(sizeof *s);
	uint8_t *file = xmalloc(140000);
	json_t *all = json_array();
	size_t i, at, n, consumed;

	(void)state;
	for (i = 0; i < 140000; i++)
		file[i] = (uint8_t)(i * 7 % 251);
	for (i = 0; i < sizeof lens / sizeof *lens; i++) {
		struct attachment a = { .type = bytes_text("application/octet-stream") };
		json_t *o = json_object();
		struct buf out = BUF_INIT;

		attachment_encrypt_init(s, &a, &recorder.r);
		for (at = 0; at < lens[i]; at += consumed)
			out.len += attachment_encrypt_update(
				s, file + at, lens[i] - at, &consumed,
				buf_reserve(&out, ATTACHMENT_ENCRYPTED_CHUNK));
		while ((n = attachment_encrypt_final(
				s, buf_reserve(&out, ATTACHMENT_ENCRYPTED_CHUNK))))
			out.len += n;
		SET(o, "file", json_string("byte i is i * 7 mod 251"));
		SET(o, "random", take_recorded_bytes());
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
	check_golden("attachment", all);
}

static void test_sender_key_matches_golden(void **state)
{
	static const char *texts[] = { "", "Hallo Gruppe", "Das hier ist die dritte Nachricht" };
	struct sender_key_context from = {
		0x8000000000000001, 3, 0x4f0c9a1be2d37715, 2, { 7, [15] = 9 }
	};
	json_t *o = json_object(), *list = json_array(), *item;
	struct buf b = BUF_INIT;
	struct sender_key_record peer_record;
	struct sender_key_distribution offer;
	struct sender_key k;
	struct err e;
	unsigned i;

	(void)state;
	sender_key_generate(&k, 1765000000000, &recorder.r);
	SET(o, "from",
	    json_pack("{so si so si so}", "group", id(from.group), "gepoch", from.gepoch, "account",
		      id(from.account), "device", from.device, "stateHash",
		      hex(from.state_hash, sizeof from.state_hash)));
	SET(o, "random", take_recorded_bytes()); /* key ID, chain key, seed of the signing key */
	SET(o, "id", json_integer(k.id));
	sender_key_encode_distribution(&k, from.group, &b);
	assert_int_equal(sender_key_decode_distribution(&offer, b.data, b.len, &e), 0);
	sender_key_record_init(&peer_record);
	assert_int_equal(sender_key_record_add(&peer_record, &offer), 0);
	SET(o, "offer", hex_and_release(&b));
	SET(o, "messages", list);
	for (i = 0; i < 3; i++) {
		struct buf decrypted = BUF_INIT;

		assert_int_equal(sender_key_encrypt(&k, &from, texts[i], strlen(texts[i]),
						    1765000000000, &b),
				 0);
		if (i != 1) /* skip the second message so that the row contains a skipped key */
			assert_int_equal(
				sender_key_decrypt(&peer_record, &from, b.data, b.len, &decrypted),
				0);
		buf_release(&decrypted);
		item = json_object();
		SET(item, "content", hex(texts[i], strlen(texts[i])));
		SET(item, "message", hex_and_release(&b));
		json_array_append_new(list, item);
	}
	sender_key_encode(&k, &b);
	SET(o, "ownRow", hex_and_release(&b));
	sender_key_record_encode(&peer_record, &b);
	SET(o, "peerRow", hex_and_release(&b));
	sender_key_record_release(&peer_record);
	check_golden("senderkey", o);
}

static void test_safety_number_matches_golden(void **state)
{
	uint8_t aik[2][32] = { { 1 }, { 2 } }, side[2][32], qr[SAFETY_QR];
	static const uint64_t account[2] = { 0x4f0c9a1be2d37715, 7 };
	json_t *o = json_object(), *sides = json_array(), *item;
	char digits[SAFETY_DIGITS + 1];
	int i;

	(void)state;
	for (i = 0; i < 2; i++) {
		safety_fingerprint(side[i], aik[i], account[i]);
		item = json_object();
		SET(item, "account", id(account[i]));
		SET(item, "aik", hex(aik[i], 32));
		SET(item, "hash", hex(side[i], 32));
		json_array_append_new(sides, item);
	}
	safety_digits(digits, side[0], side[1]);
	safety_qr(qr, side[0], side[1]);
	SET(o, "sides", sides);
	SET(o, "digits", json_string(digits));
	SET(o, "codeOfTheFirst", hex(qr, sizeof qr));
	check_golden("safety", o);
}

static void test_linking_matches_golden(void **state)
{
	char digits[LINKING_DIGITS + 1];
	json_t *o = json_object();
	struct link_exchange x;
	struct buf b = BUF_INIT;

	(void)state;
	link_exchange_init(&x, &recorder.from);
	SET(o, "kemSeed", hex(x.seed, sizeof x.seed));
	SET(o, "identitySeed", hex(x.ik.secret, SIGN_SEED_LEN));
	SET(o, "authKey", hex(x.device.request.auth, PRIM_KEY));
	SET(o, "aikSeed", hex(x.aik.secret, SIGN_SEED_LEN));
	SET(o, "account", id(x.primary.offer.account));
	SET(o, "accountName", json_string(x.primary.offer.name));
	SET(o, "wrappingKey", hex(x.grant.wrapping_key, PRIM_KEY));
	SET(o, "keyLog", hex(x.grant.key_log, x.grant.key_log_len));
	devlist_encode(&b, &x.grant.list);
	SET(o, "list", hex_and_release(&b));
	linking_code_format(&b, &x.device.code);
	SET(o, "code", json_string((const char *)b.data));
	buf_clear(&b);
	linking_put_offer(&x.primary, &recorder.r, &b);
	AZ(linking_receive_offer(&x.device, x.seed, buf_bytes(&b)));
	SET(o, "offer", hex_and_release(&b));
	linking_put_acceptance(&x.device, &x.ik, &recorder.r, &b);
	SET(o, "acceptance", hex_and_release(&b));
	linking_put_grant(&x.primary, &x.grant, &x.aik, &recorder.r, &b);
	SET(o, "grant", hex_and_release(&b));
	SET(o, "nonces", take_recorded_bytes());
	linking_digits(&x.device, digits);
	SET(o, "digits", json_string(digits));
	check_golden("linking", o);
}

static void test_invitation_matches_golden(void **state)
{
	const uint64_t group = 0x8f0c9a1be2d37715;
	struct invitation i = {
		.group = group, .seed = { 1 }, .change_hash = { 2 }, .title = "Caf\xc3\xa9"
	};
	struct bytes title = bytes_text(i.title);
	json_t *o = json_object();
	uint8_t key[32] = { 3 };
	struct buf b = BUF_INIT;

	(void)state;
	SET(o, "group", id(group));
	SET(o, "seed", hex(i.seed, sizeof i.seed));
	SET(o, "made", hex(i.change_hash, sizeof i.change_hash));
	SET(o, "title", text(title));
	invitation_format_link(&i, &b);
	SET(o, "invitation", text(bytes_of(b.data, b.len)));
	buf_clear(&b);
	SET(o, "titleKey", hex(key, sizeof key));
	title_encrypt(key, group, title, NULL, &b);
	SET(o, "sealedTitle", hex_and_release(&b));
	check_golden("invitation", o);
}

static void test_vault_matches_golden(void **state)
{
	struct vault_context at = { 3, bytes_text("row"), 7 };
	static const struct key_wrap_cost min_cost = { 1, 8 };
	struct bytes passphrase = bytes_text("korrekt Pferd Batterie \xc3\xbc");
	struct vault *v = vault_new(&recorder.r);
	json_t *o = json_object();
	struct buf b = BUF_INIT;
	struct err e;

	(void)state;
	SET(o, "masterKey", take_recorded_bytes());
	vault_encrypt(v, &at, "data", 4, &recorder.r, &b);
	SET(o, "row",
	    json_pack("{si ss si ss so so}", "table", at.table, "row", "726f77", "version", 7,
		      "data", "64617461", "random", take_recorded_bytes(), "sealed",
		      hex_and_release(&b)));
	assert_int_equal(vault_export_key(v, NULL, min_cost, &recorder.r, &b, &e), 0);
	SET(o, "keyFile", hex_and_release(&b));
	SET(o, "passphrase", text(passphrase));
	assert_int_equal(vault_export_key(v, &passphrase, min_cost, &recorder.r, &b, &e), 0);
	SET(o, "keyFileLocked", hex_and_release(&b));
	vault_free(v);
	check_golden("vault", o);
}

static void test_crdt_matches_golden(void **state)
{
	json_t *o = json_object(), *list = json_array(), *item;
	uint8_t conversation_buf[8], mid[CRDT_TAG] = { 5 };
	struct bytes conversation_key = crdt_conversation_key(conversation_buf, 0x4f0c9a1be2d37715);
	struct bytes label = bytes_of("\x4f\x0c\x9a\x1b\xe2\xd3\x77\x15"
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
			crdt_raise(&change, CRDT_READ, conversation_key, 12345);
			crdt_write(&change, CRDT_DRAFT, conversation_key, bytes_text("Ich wollte"));
		} else if (i == 1) {
			crdt_write(&change, CRDT_DRAFT, conversation_key, bytes_text(""));
		} else if (i == 2) {
			crdt_add(&change, CRDT_LABEL, label);
			crdt_write(&change, CRDT_NAME, conversation_key, bytes_text("+"));
		} else if (i == 3) {
			crdt_add(&change, CRDT_LABEL, label); /* a second tag */
		} else if (i == 4) {
			crdt_remove(&change, CRDT_LABEL, label, &doc);
		} else {
			crdt_raise(&change, CRDT_DECLINED, conversation_key, 7);
		}
		mid[0] = (uint8_t)(0x10 + i);
		crdt_encode(&change, &b);
		assert_int_equal(crdt_apply(&doc, b.data, b.len, 100 + i, 1 + i % 2, mid, &e), 0);
		item = json_object();
		SET(item, "lamport", json_integer(100 + i));
		SET(item, "device", json_integer(1 + i % 2));
		SET(item, "mid", hex(mid, 16));
		SET(item, "change", hex_and_release(&b));
		json_array_append_new(list, item);
		crdt_release(&change);
	}
	crdt_encode(&doc, &b);
	SET(o, "changes", list);
	SET(o, "document", hex_and_release(&b));
	crdt_release(&doc);
	check_golden("crdt", o);
}

static void test_blob_matches_golden(void **state)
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
		blob_encrypt(key, account, "Quipu", 5, &recorder.r, &b);
		o = json_object();
		SET(o, "kind", json_string(kinds[kind]));
		SET(o, "stateKey", hex(state_key, 32));
		SET(o, "key", hex(key, 32));
		SET(o, "account", id(account));
		SET(o, "data", hex("Quipu", 5));
		SET(o, "random", take_recorded_bytes());
		SET(o, "sealed", hex_and_release(&b));
		json_array_append_new(all, o);
	}
	check_golden("blob", all);
}

/* Reseeds before each test, so that each golden file is independent of the others. */
static int reset_rng(void **state)
{
	(void)state;
	rand_seeded(&recorder.from, 2026);
	buf_clear(&recorder.recorded);
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(test_content_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_attachment_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_sender_key_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_safety_number_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_linking_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_invitation_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_vault_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_crdt_matches_golden, reset_rng),
		cmocka_unit_test_setup(test_blob_matches_golden, reset_rng),
	};
	int rv;

	prim_init();
	rv = cmocka_run_group_tests(tests, NULL, NULL);
	buf_release(&recorder.recorded);
	return rv;
}
