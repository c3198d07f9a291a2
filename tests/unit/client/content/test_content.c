/* Tests the encoding of message content: required and optional fields of each kind, canonical
 * CBOR, and rejection of invalid content. */
#include "base/proto/keylog.h"
#include "base/assert.h"
#include "client/content/archive.h"
#include "client/content/content.h"
#include "client/content/profile.h"
#include "tests/lib/hex.h"
#include "tests/lib/keychain.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static const uint8_t three_ids[48] = { 1, [16] = 2, [32] = 3 };

/* Returns content of the given kind with only its required fields. */
static struct content minimal_content(enum content_kind kind)
{
	struct content c = { .kind = kind,
			     .conversation = 0x4f0c9a1be2d37715,
			     .mid = { 0x60, 0x7c },
			     .sent_ms = 1765000000000 };

	switch (kind) {
	case CONTENT_TEXT:
		c.text = bytes_text("Hallo");
		break;
	case CONTENT_REPLY:
	case CONTENT_EDIT:
	case CONTENT_REACTION:
		c.text = bytes_text("\xf0\x9f\x91\x8d");
		[[fallthrough]];
	case CONTENT_DELETE:
	case CONTENT_PIN:
	case CONTENT_UNPIN:
	case CONTENT_OPENED:
	case CONTENT_VOTE:
	case CONTENT_POLL_CLOSE:
		c.ref.sender = 7;
		break;
	case CONTENT_POLL:
		c.text = bytes_text("A");
		c.options = bytes_text("B\nC\n");
		break;
	case CONTENT_LOCATION:
		c.position.present = true;
		break;
	case CONTENT_CARD:
		c.text = bytes_text("A");
		c.phone = 12025550123;
		break;
	case CONTENT_VIEW_ONCE:
		c.attachments[c.attachments_n++].type = bytes_text("audio/ogg");
		break;
	case CONTENT_CALL_STATUS:
		c.call.outcome = 5;
		[[fallthrough]];
	case CONTENT_CALL_RING:
	case CONTENT_CALL_ANSWER:
	case CONTENT_CALL_DATA:
		c.ref.sender = 7;
		break;
	case CONTENT_RETRY:
		c.reason = CONTENT_NO_SENDER_KEY;
		break;
	case CONTENT_DELIVERED:
	case CONTENT_READ:
		c.messages = bytes_of(three_ids, sizeof three_ids);
		break;
	case CONTENT_PRIMARY_OFFER:
		c.data = bytes_of("\x01\x02", 2);
		[[fallthrough]];
	case CONTENT_PRIMARY_READY:
		c.version = 3;
		break;
	case CONTENT_RESEND:
		c.ref.sender = 7;
		[[fallthrough]];
	case CONTENT_SENDER_KEY:
	case CONTENT_STATE:
	case CONTENT_HISTORY:
	case CONTENT_HISTORY_QUERY:
	case CONTENT_READ_TIMES:
	case CONTENT_CONTACT_STATUS:
		c.data = bytes_of("\x01\x02", 2);
		break;
	case CONTENT_ATTACHMENT_MOVED:
		c.data = bytes_of(three_ids, 16);
		[[fallthrough]];
	case CONTENT_ATTACHMENT_QUERY:
	case CONTENT_ATTACHMENT_ANSWER:
		c.ref.sender = 7;
		c.hash = bytes_of(three_ids, SHA256_LEN);
		break;
	case CONTENT_GROUP_ANSWER:
		c.group = 1ull << 63;
		break;
	case CONTENT_GROUP_QUERY:
		c.group = 1ull << 63;
		c.version = 3;
		break;
	default:
		break;
	}
	return c;
}

static struct attachment image_attachment(void)
{
	struct attachment a = { .object = { 1 },
				.key = { 2 },
				.digest = { 3 },
				.len = 123456,
				.width = 640,
				.height = 480 };

	a.type = bytes_text("image/jpeg");
	a.name = bytes_text("Urlaub.jpg");
	a.thumb = bytes_text("not really a picture");
	return a;
}

/* Checks that decoding restores the fields and that encoding again yields the same bytes. */
static void assert_round_trip(const struct content *c)
{
	struct buf once = BUF_INIT, twice = BUF_INIT;
	struct content d;
	struct err e;
	size_t n;

	if (content_encode(c, &once, &e))
		fail_msg("%s: %s", content_kind_name(c->kind), e.msg);
	if (content_decode(&d, once.data, once.len, &e))
		fail_msg("%s: %s", content_kind_name(c->kind), e.msg);
	assert_int_equal(d.kind, c->kind);
	assert_true(content_matches_envelope(&d, c->conversation, c->mid));
	assert_true(d.sent_ms == c->sent_ms && d.timer_s == c->timer_s);
	assert_true(bytes_equal(d.text, c->text) && bytes_equal(d.data, c->data));
	assert_true(bytes_equal(d.messages, c->messages) && bytes_equal(d.ranges, c->ranges));
	assert_true(d.ref.sender == c->ref.sender && d.reason == c->reason);
	assert_int_equal(d.attachments_n, c->attachments_n);
	assert_int_equal(content_encode(&d, &twice, &e), 0);
	assert_int_equal(twice.len, once.len);
	assert_memory_equal(twice.data, once.data, once.len);
	/* Truncated input and trailing bytes are rejected. */
	for (n = 0; n < once.len; n++)
		assert_int_equal(content_decode(&d, once.data, n, &e), ERR_FORMAT);
	buf_u8(&once, 0);
	assert_int_equal(content_decode(&d, once.data, once.len, &e), ERR_FORMAT);
	buf_release(&once);
	buf_release(&twice);
}

static void test_every_kind_round_trips(void **state)
{
	int kind;

	(void)state;
	for (kind = 1; kind < CONTENT_KINDS; kind++) {
		struct content c = minimal_content((enum content_kind)kind);

		assert_round_trip(&c);
		c.head = bytes_of((const uint8_t[KEYLOG_GOSSIP_LEN]){ 1 }, KEYLOG_GOSSIP_LEN);
		assert_round_trip(&c);
	}
	assert_int_equal(content_class(CONTENT_TEXT), 1);
	assert_int_equal(content_class(CONTENT_READ), 2);
	assert_int_equal(content_class(CONTENT_RETRY), 4);
	assert_int_equal(content_class(CONTENT_SENDER_KEY), 4);
	assert_int_equal(content_class(CONTENT_STATE), 6);
}

static void test_optional_fields_round_trip(void **state)
{
	struct content c = minimal_content(CONTENT_TEXT);

	(void)state;
	c.attachments[0] = c.attachments[1] = image_attachment();
	c.attachments[1].name = c.attachments[1].thumb = bytes_of(NULL, 0);
	c.attachments[1].duration_ms = 1500;
	c.attachments[1].blurhash = bytes_text("LEHV6nWB2yk8pyo0adR*.7kCMdnj");
	c.attachments_n = 2;
	c.ranges = bytes_of("\2\0\0\0\1\3\0\0\0\1", 2 * CONTENT_RANGE_LEN);
	c.timer_s = 86400;
	c.forwarded = 3;
	c.profile_version = 1765000000;
	c.profile_key[15] = 1;
	assert_round_trip(&c);
}

/* The expected bytes are hand-written deterministic CBOR, which every implementation must match. */
static void test_encoding_matches_expected_bytes(void **state)
{
	struct content c = minimal_content(CONTENT_REACTION);
	struct buf b = BUF_INIT;
	struct err e;

	(void)state;
	assert_int_equal(content_encode(&c, &b, &e), 0);
	assert_true(hex_equals(b.data, b.len,
			       "a60104021b4f0c9a1be2d377150350607c0000000000000000000000000000"
			       "041b0000019af232b2000564f09f918d0682075000000000000000000000000000"
			       "000000"));
	buf_release(&b);
}

static void assert_encode_fails(struct content *c, const char *reason)
{
	struct buf b = BUF_INIT;
	struct err e;

	buf_u8(&b, 42);
	assert_int_equal(content_encode(c, &b, &e), ERR_INVALID);
	if (!strstr(e.msg, reason))
		fail_msg("\"%s\" does not contain \"%s\"", e.msg, reason);
	assert_int_equal(b.len, 1);
	buf_release(&b);
}

static void test_encoder_rejects_invalid_content(void **state)
{
	static uint8_t filler[CONTENT_MAX];
	struct content c = minimal_content(CONTENT_TEXT);
	unsigned i;

	(void)state;
	memset(filler, 'x', sizeof filler);
	c.text = bytes_of(filler, CONTENT_TEXT_MAX + 1);
	assert_encode_fails(&c, "the text is too long");
	c.text = bytes_text("\xff");
	assert_encode_fails(&c, "not valid UTF-8");
	c.text.len = 0;
	assert_encode_fails(&c, "neither text nor an attachment");
	c = minimal_content(CONTENT_REACTION);
	c.text = bytes_of(filler, CONTENT_REACTION_MAX + 1);
	assert_encode_fails(&c, "the text is too long");
	c = minimal_content(CONTENT_DELETE);
	c.ref.sender = 0;
	assert_encode_fails(&c, "missing");
	c = minimal_content(CONTENT_DELETE);
	c.text = bytes_text("why");
	assert_encode_fails(&c, "not allowed");
	c = minimal_content(CONTENT_READ);
	c.messages.len = 47;
	assert_encode_fails(&c, "message IDs");
	c = minimal_content(CONTENT_POLL);
	c.flags = 2;
	assert_encode_fails(&c, "flag");
	c = minimal_content(CONTENT_TEXT);
	c.attachments[0] = image_attachment();
	c.attachments_n = 1;
	c.attachments[0].name = bytes_text("../etc/passwd");
	assert_encode_fails(&c, "name");
	c.attachments[0].name = bytes_text("two\nlines");
	assert_encode_fails(&c, "name");

	/* Each field is within its limit, but the total is too large. */
	c = minimal_content(CONTENT_TEXT);
	c.text = bytes_of(filler, CONTENT_TEXT_MAX);
	for (i = 0; i < CONTENT_ATTACHMENTS_MAX; i++) {
		c.attachments[i] = image_attachment();
		c.attachments[i].thumb = bytes_of(filler, ATTACHMENT_THUMB_MAX);
	}
	c.attachments_n = i;
	assert_encode_fails(&c, "exceeds the limit");
}

static struct profile_signer largest_signer(struct keychain *k)
{
	struct buf list = BUF_INIT;

	keychain_init(k, 7);
	for (uint32_t device = 1; device <= DEVLIST_DEVICES_MAX; device++)
		keychain_add(k, device);
	keychain_list(k, &list);
	buf_release(&list);
	for (unsigned i = 0; i < k->list.n; i++)
		k->list.devices[i].has_state_key = true;
	devlist_sign(&k->list, &k->aik);
	return (struct profile_signer){ k->list, 1 };
}

static void test_largest_profile_fits_the_server_and_needs_its_key(void **state)
{
	static uint8_t filler[CONTENT_PICTURE_MAX];
	const struct user_profile in = { .version = 1765000000,
					 .name = { filler, PROFILE_NAME_LEN_MAX },
					 .picture = { filler, sizeof filler } };
	struct buf blob = BUF_INIT, storage = BUF_INIT;
	uint8_t key[PROFILE_KEY_LEN] = { 1 };
	struct profile_signer signer;
	struct user_profile out;
	struct keychain k;
	struct bytes bytes;

	(void)state;
	prim_init();
	profile_encode(&(struct user_profile){ .version = 1,
					       .name = bytes_text("A"),
					       .picture = bytes_text("p") },
		       &blob);
	assert_true(hex_equals(blob.data, blob.len, "a30101026141034170"));
	buf_clear(&blob);
	signer = largest_signer(&k);
	profile_encrypt(key, &in, &signer, &k.devices[0].identity, &rand_real, &blob);
	assert_true(blob.len <= 16384);
	bytes = bytes_of(blob.data, blob.len);
	assert_int_equal(profile_decrypt(key, 8, bytes, &out, &signer, &storage), ERR_CHECKSUM);
	assert_int_equal(profile_decrypt(key, 7, bytes, &out, &signer, &storage), 0);
	assert_true(out.version == in.version && bytes_equal(out.picture, in.picture));
	buf_clear(&storage);
	key[15] ^= 1;
	assert_int_equal(profile_decrypt(key, 7, bytes, &out, &signer, &storage), ERR_CHECKSUM);
	buf_release(&blob);
	buf_release(&storage);
}

static void test_holder_of_the_profile_key_cannot_write_a_profile(void **state)
{
	const uint8_t key[PROFILE_KEY_LEN] = { 1 };
	struct user_profile p = { .version = 1 };
	struct sign_key forger;
	struct keychain k;

	(void)state;
	sign_key_generate(&forger, &rand_real);
	for (int lists_itself = 0; lists_itself < 2; lists_itself++) {
		struct profile_signer signer = largest_signer(&k);
		struct buf blob = BUF_INIT, storage = BUF_INIT;

		if (lists_itself)
			memcpy(signer.list.devices[0].identity, forger.public, SIGN_PUBLIC_LEN);
		profile_encrypt(key, &p, &signer, &forger, &rand_real, &blob);
		assert_int_equal(profile_decrypt(key, 7, buf_bytes(&blob), &p, &signer, &storage),
				 ERR_SIGNATURE);
		buf_release(&blob);
		buf_release(&storage);
	}
}

static int decode_hex(const char *hex)
{
	struct buf b = BUF_INIT;
	struct content c;
	struct err e;
	int rv;

	hex_put(&b, hex);
	rv = content_decode(&c, b.data, b.len, &e);
	buf_release(&b);
	return rv;
}

/* CBOR of the common required fields 2 to 4: conversation, message ID and send time. */
#define COMMON_FIELDS                              \
	"0201035000000000000000000000000000000000" \
	"0401"

static void test_decoder_rejects_invalid_content(void **state)
{
	struct content c;
	struct err e;

	(void)state;
	assert_int_equal(decode_hex("a5"
				    "0101" COMMON_FIELDS "056141"),
			 0);
	assert_int_equal(decode_hex("a5"
				    "0101" COMMON_FIELDS "0561ff"),
			 ERR_FORMAT); /* invalid UTF-8 */
	assert_int_equal(decode_hex("a5"
				    "0101" COMMON_FIELDS "054141"),
			 ERR_FORMAT); /* byte string instead of text */
	assert_int_equal(decode_hex("a5"
				    "0101" COMMON_FIELDS "05780141"),
			 ERR_FORMAT); /* length not in shortest form */
	assert_int_equal(decode_hex("a6"
				    "0101" COMMON_FIELDS "0561410800"),
			 ERR_FORMAT); /* optional field with the value 0 */
	assert_int_equal(decode_hex("a5"
				    "0101" COMMON_FIELDS "0801"),
			 ERR_FORMAT); /* no text */
	assert_int_equal(decode_hex("a6"
				    "0101" COMMON_FIELDS "05614117ff"),
			 ERR_FORMAT); /* an unknown field with a malformed value */
	assert_int_equal(decode_hex("a6"
				    "0101" COMMON_FIELDS "056141056141"),
			 ERR_FORMAT); /* duplicate key */
	assert_int_equal(decode_hex("a4"
				    "0100" COMMON_FIELDS),
			 ERR_FORMAT);
	/* An unknown kind is a version error if the CBOR is well-formed, else a format error. */
	assert_int_equal(decode_hex("a5"
				    "011863" COMMON_FIELDS "13f5"),
			 ERR_VERSION);
	assert_int_equal(decode_hex("a5"
				    "011863" COMMON_FIELDS "13"),
			 ERR_FORMAT);
	assert_int_equal(content_decode(&c, NULL, 0, &e), ERR_FORMAT);
}

static void test_decoder_checks_the_rules_of_each_kind(void **state)
{
#define POLL "a6011821" COMMON_FIELDS "056141181d"
#define LOCATION "a5011824" COMMON_FIELDS "181f83"
#define CARD "a6011825" COMMON_FIELDS "0561411820"
	struct content once = minimal_content(CONTENT_VIEW_ONCE);
	struct buf b = BUF_INIT;

	(void)state;
	assert_int_equal(decode_hex(POLL "64420a430a"), 0);
	assert_int_equal(decode_hex(POLL "62420a"), ERR_FORMAT);       /* one option */
	assert_int_equal(decode_hex(POLL "63420a0a"), ERR_FORMAT);     /* an empty one */
	assert_int_equal(decode_hex(POLL "65420a430a44"), ERR_FORMAT); /* an unterminated one */
	assert_int_equal(
		decode_hex(POLL "781a410a410a410a410a410a410a410a410a410a410a410a410a410a"),
		ERR_FORMAT);
	assert_int_equal(decode_hex(LOCATION "1a6b49d2001ad693a40000"), 0); /* 90 north, 180 east */
	assert_int_equal(decode_hex(LOCATION "1a6b49d2011ad693a40000"), ERR_FORMAT);
	assert_int_equal(decode_hex(LOCATION "1a6b49d2001ad693a40100"), ERR_FORMAT);
	assert_int_equal(decode_hex(CARD "1b00038d7ea4c67fff"), 0); /* 15 digits */
	assert_int_equal(decode_hex(CARD "1b00038d7ea4c68000"), ERR_FORMAT);
	once.attachments[0].thumb = bytes_text("preview");
	assert_int_equal(content_encode(&once, &b, NULL), ERR_INVALID);
	once.attachments[0] = (struct attachment){ .type = bytes_text("application/pdf") };
	assert_int_equal(content_encode(&once, &b, NULL), ERR_INVALID);
}

static struct content read_hex(const char *hex, struct content_format format, struct buf *b)
{
	struct content c;

	buf_clear(b);
	hex_put(b, hex);
	assert_true(content_read(&c, &format, bytes_of(b->data, b->len)));
	return c;
}

static void test_unknown_fields_and_flags_are_skipped(void **state)
{
	const struct content_format all = { 0 };
	struct buf b = BUF_INIT;
	struct content c;

	(void)state;
	/* A field of other kinds (12), flags 1 and 64, and the keys 60 and 1000. */
	c = read_hex("aa011821" COMMON_FIELDS
		     "0561410c010d1841181d64420a430a183c82a10102401903e8f5",
		     all, &b);
	assert_int_equal(c.kind, CONTENT_POLL);
	assert_true(bytes_equal(c.text, bytes_text("A")));
	assert_int_equal(c.flags, CONTENT_MULTIPLE);
	assert_int_equal(c.reason, 0);
	/* Unknown keys must ascend too, and cannot hide a known one. */
	assert_int_equal(decode_hex("a70101" COMMON_FIELDS "056141183d00183c00"), ERR_FORMAT);
	assert_int_equal(decode_hex("a70101" COMMON_FIELDS "056141183c000801"), ERR_FORMAT);
	c = read_hex("a60101" COMMON_FIELDS "0561410e02",
		     (struct content_format){ .missing_fields = 1 << CONTENT_F_FORWARDED }, &b);
	assert_true(c.kind == CONTENT_TEXT && c.forwarded == 0);
	buf_release(&b);
}

static void test_content_of_a_later_version_yields_the_common_fields(void **state)
{
	const struct content_format all = { 0 };
	struct buf b = BUF_INIT;
	struct content c;

	(void)state;
	c = read_hex("a6011863" COMMON_FIELDS "05f508183c", all, &b);
	assert_true(c.kind == CONTENT_UNKNOWN && c.conversation == 1 && c.timer_s == 60);
	/* A text whose only content is in a new field. */
	c = read_hex("a60101" COMMON_FIELDS "08183c183c01", all, &b);
	assert_true(c.kind == CONTENT_UNKNOWN && c.timer_s == 60);
	buf_clear(&b);
	hex_put(&b, "a20118630201");
	assert_false(content_read(&c, &all, bytes_of(b.data, b.len)));
	buf_release(&b);
}

static void test_stored_form_keeps_unknown_fields(void **state)
{
	struct buf b = BUF_INIT, stored = BUF_INIT;
	struct content c = read_hex("a70101" COMMON_FIELDS "056141"
				    "11820150000102030405060708090a0b0c0d0e0f"
				    "183cf5",
				    (struct content_format){ 0 }, &b);

	(void)state;
	content_encode_for_storage(bytes_of(b.data, b.len), 2, c.mid, &stored);
	assert_true(hex_equals(stored.data, stored.len,
			       "a6010102020350000000000000000000000000000000000400056141183cf5"));
	buf_release(&b);
	buf_release(&stored);
}

/* Adds the field {60: [true]} to a map that has fewer than 23 entries. */
static void add_unknown_field(struct buf *map)
{
	map->data[0]++;
	hex_put(map, "183c81f5");
}

static void test_nested_formats_skip_unknown_fields(void **state)
{
	struct attachment a = image_attachment();
	struct buf b = BUF_INIT, again = BUF_INIT;
	struct user_profile p = { .version = 1 };
	struct archive_header h = { .index = 7 };
	struct cursor c;

	(void)state;
	attachment_encode(&b, &a);
	add_unknown_field(&b);
	c = cursor_of(b.data, b.len);
	attachment_decode(&c, &a);
	assert_true(cursor_done(&c) && a.width == 640);

	buf_clear(&b);
	archive_encode_header(&h, &b);
	add_unknown_field(&b);
	assert_int_equal(archive_open(&c, &h, b.data, b.len), 0);
	assert_true(cursor_done(&c) && h.index == 7);

	/* An older device keeps the field when it changes the profile. */
	buf_clear(&b);
	profile_encode(&p, &b);
	add_unknown_field(&b);
	assert_int_equal(profile_decode(&p, bytes_of(b.data, b.len)), 0);
	p.name = bytes_text("A");
	profile_encode(&p, &again);
	assert_true(hex_equals(again.data, again.len, "a30101026141183c81f5"));
	buf_release(&b);
	buf_release(&again);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_every_kind_round_trips),
		cmocka_unit_test(test_optional_fields_round_trip),
		cmocka_unit_test(test_encoding_matches_expected_bytes),
		cmocka_unit_test(test_encoder_rejects_invalid_content),
		cmocka_unit_test(test_largest_profile_fits_the_server_and_needs_its_key),
		cmocka_unit_test(test_holder_of_the_profile_key_cannot_write_a_profile),
		cmocka_unit_test(test_decoder_rejects_invalid_content),
		cmocka_unit_test(test_decoder_checks_the_rules_of_each_kind),
		cmocka_unit_test(test_unknown_fields_and_flags_are_skipped),
		cmocka_unit_test(test_content_of_a_later_version_yields_the_common_fields),
		cmocka_unit_test(test_stored_form_keeps_unknown_fields),
		cmocka_unit_test(test_nested_formats_skip_unknown_fields),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
