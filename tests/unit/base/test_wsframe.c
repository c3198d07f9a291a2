/* Tests WebSocket framing (RFC 6455): parsing of input that arrives in arbitrary pieces, and the
 * close codes for invalid frames. Also tests the base64url and UTF-8 codecs. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/codec/utf8.h"
#include "base/proto/wsframe.h"
#include "base/rand.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

static const uint8_t mask[4] = { 0x37, 0xfa, 0x21, 0x3d };

/* The example in RFC 6455, section 1.3. */
static void accept_key_matches_rfc_example(void **state)
{
	char out[29];

	(void)state;
	ws_accept("dGhlIHNhbXBsZSBub25jZQ==", 24, out);
	assert_string_equal(out, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
}

/* The examples in RFC 6455, section 5.7. */
static void frames_match_rfc_examples(void **state)
{
	static const uint8_t hello[] = { 0x81, 0x05, 'H', 'e', 'l', 'l', 'o' };
	static const uint8_t masked[] = { 0x81, 0x85, 0x37, 0xfa, 0x21, 0x3d,
					  0x7f, 0x9f, 0x4d, 0x51, 0x58 };
	struct buf b = BUF_INIT;

	(void)state;
	ws_frame(&b, WS_TEXT, "Hello", 5, NULL);
	assert_int_equal(b.len, sizeof hello);
	assert_memory_equal(b.data, hello, b.len);
	buf_clear(&b);
	ws_frame(&b, WS_TEXT, "Hello", 5, mask);
	assert_int_equal(b.len, sizeof masked);
	assert_memory_equal(b.data, masked, b.len);
	buf_release(&b);
}

/* The payload of a complete frame is returned as a pointer into the input buffer. */
static void complete_frames_are_not_copied(void **state)
{
	struct buf in = BUF_INIT;
	struct ws_reader r;
	struct ws_message m;
	const char *error;
	unsigned code;
	uint8_t *p;
	size_t n;

	(void)state;
	ws_frame(&in, WS_BINARY, "first", 5, mask);
	ws_frame(&in, WS_BINARY, "second", 6, mask);
	p = in.data;
	n = in.len;
	ws_reader_init(&r, true, 100);
	assert_int_equal(ws_read(&r, &p, &n, &m, &code, &error), 1);
	assert_ptr_equal(m.p, in.data + 6);
	assert_memory_equal(m.p, "first", 5);
	assert_int_equal(ws_read(&r, &p, &n, &m, &code, &error), 1);
	assert_ptr_equal(m.p, in.data + 11 + 6);
	assert_memory_equal(m.p, "second", 6);
	assert_int_equal(ws_read(&r, &p, &n, &m, &code, &error), 0);
	assert_null(r.part.data);
	ws_reader_release(&r);
	buf_release(&in);
}

struct received {
	unsigned n;
	struct ws_message last;
	struct buf log; /* op, length, bytes of each message */
	unsigned code;
	const char *error;
};

/* Feeds the input to the reader in chunks of at most `piece` bytes. Each chunk is allocated
 * separately, so that sanitizers detect out-of-bounds reads. */
static int feed(struct ws_reader *r, const uint8_t *in, size_t n, size_t piece, struct received *g)
{
	size_t at, take;
	int rv = 0;

	g->n = 0;
	g->error = NULL;
	buf_clear(&g->log);
	for (at = 0; at < n && rv >= 0; at += take) {
		uint8_t *copy, *p;
		size_t left;

		take = n - at < piece ? n - at : piece;
		p = copy = malloc(take);
		assert_non_null(copy);
		memcpy(copy, in + at, take);
		left = take;
		while ((rv = ws_read(r, &p, &left, &g->last, &g->code, &g->error)) > 0) {
			g->n++;
			buf_u8(&g->log, (uint8_t)g->last.op);
			buf_u32(&g->log, g->last.code);
			buf_lv(&g->log, g->last.p, g->last.n);
		}
		if (rv == 0) {
			assert_int_equal(left, 0);
			assert_ptr_equal(p, copy + take);
		}
		free(copy);
	}
	return rv;
}

static void every_split_gives_the_same_messages(void **state)
{
	static const size_t sizes[] = { 0, 1, 7, 8, 9, 125, 126, 127, 65535, 65536, 70001 };
	struct buf in = BUF_INIT, want = BUF_INIT;
	struct received g = { .log = BUF_INIT };
	struct ws_reader r;
	uint8_t *bytes;
	size_t i, piece;
	int is_server;

	(void)state;
	bytes = malloc(70001);
	assert_non_null(bytes);
	for (i = 0; i < 70001; i++)
		bytes[i] = (uint8_t)(i * 7 + i / 251);
	for (is_server = 0; is_server < 2; is_server++) {
		const uint8_t *m = is_server ? mask : NULL;

		buf_clear(&in);
		buf_clear(&want);
		for (i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
			ws_frame(&in, WS_BINARY, bytes, sizes[i], m);
			buf_u8(&want, WS_BINARY);
			buf_u32(&want, 0);
			buf_lv(&want, bytes, sizes[i]);
		}
		ws_frame(&in, WS_PING, "hi", 2, m);
		ws_close_frame(&in, 4401, "token", m);
		buf_puts(&in, "data after a close frame is ignored");
		buf_u8(&want, WS_PING);
		buf_u32(&want, 0);
		buf_lv(&want, "hi", 2);
		buf_u8(&want, WS_CLOSE);
		buf_u32(&want, 4401);
		buf_lv(&want, "token", 5);
		for (piece = 1; piece <= in.len; piece = piece * 2 + 1) {
			ws_reader_init(&r, is_server, 70001);
			AZ(feed(&r, in.data, in.len, piece, &g));
			assert_int_equal(g.log.len, want.len);
			assert_memory_equal(g.log.data, want.data, want.len);
			assert_null(r.part.data); /* an idle reader holds no buffers */
			assert_null(r.message.data);
			ws_reader_release(&r);
		}
	}
	free(bytes);
	buf_release(&in);
	buf_release(&want);
	buf_release(&g.log);
}

/* ws_begin() and ws_end() produce the same bytes as ws_frame() for every header size. */
static void in_place_framing_matches_ws_frame(void **state)
{
	static const size_t sizes[] = { 0, 1, 125, 126, 65535, 65536, 100000 };
	struct buf a = BUF_INIT, b = BUF_INIT;
	uint8_t *bytes = calloc(1, 100000);
	size_t i, at;

	(void)state;
	assert_non_null(bytes);
	for (i = 0; i < 100000; i++)
		bytes[i] = (uint8_t)(i * 13);
	for (i = 0; i < sizeof sizes / sizeof sizes[0]; i++) {
		ws_frame(&a, WS_TEXT, bytes, sizes[i], NULL);
		at = ws_begin(&b);
		buf_put(&b, bytes, sizes[i]);
		ws_end(&b, at, WS_TEXT);
	}
	assert_int_equal(a.len, b.len);
	assert_memory_equal(a.data, b.data, a.len);
	free(bytes);
	buf_release(&a);
	buf_release(&b);
}

static void fragments_are_joined_around_control_frames(void **state)
{
	/* "é€", fragmented inside both characters, with a ping after the first fragment. */
	static const uint8_t in[] = { 0x01, 0x01, 0xc3, 0x89, 0x00, 0x00, 0x02,
				      0xa9, 0xe2, 0x80, 0x02, 0x82, 0xac };
	struct received g = { .log = BUF_INIT };
	struct ws_reader r;
	size_t piece;

	(void)state;
	for (piece = 1; piece <= sizeof in; piece++) {
		ws_reader_init(&r, false, 5);
		AZ(feed(&r, in, sizeof in, piece, &g));
		assert_int_equal(g.n, 2);
		assert_int_equal(g.log.data[0], WS_PING);
		assert_int_equal(g.log.data[6], WS_TEXT);
		assert_memory_equal(g.log.data + 12, "\xc3\xa9\xe2\x82\xac", 5);
		assert_null(r.message.data);
		ws_reader_release(&r);
	}
	buf_release(&g.log);
}

struct frame_case {
	const char *bytes; /* unmasked server frames in hex */
	unsigned code;	   /* expected close code, or 0 if the input is valid */
};

static void invalid_frames_get_the_right_close_code(void **state)
{
	/* clang-format off */
	static const struct frame_case table[] = {
		{ "8200", 0 },
		{ "c200", 1002 }, { "a200", 1002 }, { "9200", 1002 }, /* RSV */
		{ "8300", 1002 }, { "8700", 1002 }, { "8b00", 1002 }, /* opcodes */
		{ "8f00", 1002 },
		{ "828000000000", 1002 },			/* masked */
		{ "8000", 1002 }, { "0000", 1002 },		/* stray continuation */
		{ "0200 8200", 1002 }, { "0200 8100", 1002 },	/* interleaved messages */
		{ "0200 8000", 0 }, { "0200 0000 8900 8000", 0 },
		{ "0900", 1002 }, { "0800", 1002 },		/* fragmented control */
		{ "897e007e", 1002 }, { "8a7f", 1002 },		/* control > 125 */
		{ "827e007d", 1002 }, { "827e007e", 0 },	/* shortest form */
		{ "827f000000000000ffff", 1002 },
		{ "827f8000000000000000", 1002 },
		{ "827e03e8", 0 }, { "827e03e9", 1009 },	/* size limit of 1000 */
		{ "827f0000000000010000", 1009 },
		{ "827f7fffffffffffffff", 1009 },
		{ "027e03e7", 0 },
		{ "0201aa 807e03e7", 0 }, { "0201aa 807e03e8", 1009 },
		{ "8102c3a9", 0 }, { "8102c328", 1007 }, { "8101c3", 1007 },
		{ "0101c3 8000", 1007 }, { "0101c3 800128", 1007 },
		{ "0101c3 8001a9", 0 }, { "8202c328", 0 },
		{ "8103eda080", 1007 },
		{ "8800", 0 }, { "880103", 1002 },		/* close */
		{ "880203e8", 0 }, { "880203e7", 1002 }, { "880203ec", 1002 },
		{ "880203ed", 1002 }, { "880203ee", 1002 }, { "880203f7", 1002 },
		{ "880203f6", 0 }, { "88020bb7", 1002 }, { "88020bb8", 0 },
		{ "88021387", 0 }, { "88021388", 1002 },
		{ "880403e8c3a9", 0 }, { "880403e8c328", 1007 },
		{ "8800 ffff", 0 },				/* data after close */
	};
	/* clang-format on */
	struct received g = { .log = BUF_INIT };
	struct ws_reader r;
	uint8_t bytes[64];
	size_t i, n, piece;

	(void)state;
	for (i = 0; i < sizeof table / sizeof table[0]; i++) {
		const char *hex = table[i].bytes;
		unsigned v;

		for (n = 0; *hex; hex += *hex == ' ' ? 1 : 2)
			if (*hex != ' ') {
				assert_int_equal(sscanf(hex, "%2x", &v), 1);
				bytes[n++] = (uint8_t)v;
			}
		for (piece = 1; piece <= n; piece++) {
			int rv;

			ws_reader_init(&r, false, 1000);
			g.code = 0;
			rv = feed(&r, bytes, n, piece, &g);
			if (rv != (table[i].code ? -1 : 0) || g.code != table[i].code)
				fail_msg("%s in chunks of %zu: result %d, code %u, expected %u",
					 table[i].bytes, piece, rv, g.code, table[i].code);
			ws_reader_release(&r);
		}
	}
	buf_release(&g.log);
}

static void server_rejects_unmasked_frames(void **state)
{
	static const uint8_t in[] = { 0x82, 0x00 };
	struct received g = { .log = BUF_INIT };
	struct ws_reader r;

	(void)state;
	ws_reader_init(&r, true, 1000);
	assert_int_equal(feed(&r, in, 2, 2, &g), -1);
	assert_int_equal(g.code, 1002);
	assert_string_equal(g.error, "client frame is not masked");
	/* The error is reported only once. */
	assert_int_equal(feed(&r, in, 2, 2, &g), 0);
	ws_reader_release(&r);
	buf_release(&g.log);
}

/* Memory use depends on the bytes received, not on the length that the header declares. */
static void declared_length_is_not_preallocated(void **state)
{
	static const uint8_t in[] = { 0x82, 0xff, 0, 0, 0, 0, 0, 0x0f, 0, 0, 1, 2, 3, 4, 9 };
	struct received g = { .log = BUF_INIT };
	struct ws_reader r;

	(void)state;
	ws_reader_init(&r, true, 16 << 20);
	AZ(feed(&r, in, sizeof in, sizeof in, &g));
	assert_true(r.part.cap <= 64);
	ws_reader_release(&r);
	buf_release(&g.log);
}

static void close_reason_is_truncated_at_character_boundary(void **state)
{
	struct buf b = BUF_INIT;
	char reason[200];
	unsigned i;

	(void)state;
	for (i = 0; i < 198; i += 3)
		memcpy(reason + i, "\xe2\x82\xac", 4);
	ws_close_frame(&b, 1000, reason, NULL);
	assert_int_equal(b.data[1], 2 + 123); /* 41 complete characters */
	assert_true(utf8_valid(b.data + 4, b.len - 4));
	buf_clear(&b);
	ws_close_frame(&b, 1000, reason + 1, NULL); /* invalid first byte: reason omitted */
	assert_int_equal(b.data[1], 2);
	buf_clear(&b);
	ws_close_frame(&b, 1005, "x", NULL);
	assert_int_equal(b.len, 2);
	buf_release(&b);
}

/* ---- base64, UTF-8 ------------------------------------------------------------------ */

static void base64_round_trips_and_rejects_invalid_input(void **state)
{
	/* The vectors of RFC 4648, section 10, without padding. */
	static const char *const vectors[] = { "",	 "Zg",	    "Zm8",     "Zm9v",
					       "Zm9vYg", "Zm9vYmE", "Zm9vYmFy" };
	/* clang-format off */
	static const char *const invalid[] = {
		"A", "AAAAA", "AB", "AAB", "Zg==", "Zh", "Zm9=", "Zm 9", "Zm9\n",
		"+AAA", "/AAA", "AA.A", "A{AA", "AA\x80" "A", "@AAA", "AA[A", "AA`A",
	};
	/* clang-format on */
	struct buf b = BUF_INIT, text = BUF_INIT;
	struct rand rng;
	size_t i, n;

	(void)state;
	for (n = 0; n <= 6; n++) {
		buf_clear(&text);
		base64url_put(&text, "foobar", n);
		assert_int_equal(text.len, strlen(vectors[n]));
		assert_memory_equal(text.data, vectors[n], text.len);
	}
	for (i = 0; i < sizeof invalid / sizeof invalid[0]; i++) {
		buf_clear(&b);
		buf_puts(&b, "kept");
		if (base64url_get(&b, invalid[i], strlen(invalid[i])))
			fail_msg("%s was accepted", invalid[i]);
		assert_int_equal(b.len, 4);
	}
	rand_seeded(&rng, 11);
	for (i = 0; i < 2000; i++) {
		uint8_t in[100];

		n = rand_below(&rng, sizeof in);
		rand_fill(&rng, in, n);
		buf_clear(&text);
		buf_clear(&b);
		base64url_put(&text, in, n);
		assert_true(base64url_get(&b, (char *)text.data, text.len));
		assert_int_equal(b.len, n);
		if (n)
			assert_memory_equal(b.data, in, n);
	}
	buf_clear(&text);
	base64_put(&text, "\xfb\xff", 2);
	buf_u8(&text, 0);
	assert_string_equal((char *)text.data, "+/8=");
	buf_release(&b);
	buf_release(&text);
}

/* Encodes code points as RFC 3629 specifies and validates each one both in a single call and
 * split across two. Then validates every two-byte sequence. */
static void utf8_validation_matches_rfc_3629(void **state)
{
	uint32_t u;
	unsigned n, cut;

	(void)state;
	for (u = 0; u < 0x120000; u += u < 0x10100 ? 1 : 61) {
		bool ok = u <= 0x10ffff && (u < 0xd800 || u > 0xdfff);
		uint8_t s[4];

		n = u < 0x80 ? 1 : u < 0x800 ? 2 : u < 0x10000 ? 3 : 4;
		for (cut = n; cut-- > 1;)
			s[cut] = (uint8_t)(0x80 | (u >> 6 * (n - 1 - cut) & 63));
		s[0] = (uint8_t)(n == 1 ? u : (0xf00u >> n & 0xff) | u >> 6 * (n - 1));
		assert_int_equal(utf8_valid(s, n), ok);
		for (cut = 0; cut < n; cut++) {
			struct utf8 st = { 0, 0, 0 };

			assert_int_equal(utf8_feed(&st, s, cut) &&
						 utf8_feed(&st, s + cut, n - cut) && !st.need,
					 ok);
			if (cut)
				assert_false(utf8_valid(s, cut));
		}
	}
	for (u = 0; u < 0x10000; u++) {
		uint8_t s[2] = { (uint8_t)(u >> 8), (uint8_t)u };
		bool two = s[0] >= 0xc2 && s[0] <= 0xdf && (s[1] & 0xc0) == 0x80;

		assert_int_equal(utf8_valid(s, 2), two || (s[0] < 0x80 && s[1] < 0x80));
	}
	/* Overlong encodings. */
	assert_false(utf8_valid("\xe0\x9f\xbf", 3));
	assert_false(utf8_valid("\xf0\x8f\xbf\xbf", 4));
	/* Non-ASCII bytes inside a long ASCII run, which is validated eight bytes at a time. */
	assert_false(utf8_valid("aaaaaaaaaaa\xff"
				"aaaaaaaaaaaaaaa",
				27));
	assert_true(utf8_valid("aaaaaaaaaaa\xc3\xa9"
			       "aaaaaaaaaaaaaaa",
			       28));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(accept_key_matches_rfc_example),
		cmocka_unit_test(frames_match_rfc_examples),
		cmocka_unit_test(complete_frames_are_not_copied),
		cmocka_unit_test(every_split_gives_the_same_messages),
		cmocka_unit_test(in_place_framing_matches_ws_frame),
		cmocka_unit_test(fragments_are_joined_around_control_frames),
		cmocka_unit_test(invalid_frames_get_the_right_close_code),
		cmocka_unit_test(server_rejects_unmasked_frames),
		cmocka_unit_test(declared_length_is_not_preallocated),
		cmocka_unit_test(close_reason_is_truncated_at_character_boundary),
		cmocka_unit_test(base64_round_trips_and_rejects_invalid_input),
		cmocka_unit_test(utf8_validation_matches_rfc_3629),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
