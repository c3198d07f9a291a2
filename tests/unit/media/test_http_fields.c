/* Tests the parsing of HTTP headers for media transfers: Range for downloads, and the metadata and
 * checksum headers of the tus resumable upload protocol. */
#include "base/codec/base64.h"
#include "base/timestamp.h"
#include "media/transfer/range.h"
#include "media/transfer/tus.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void test_range_header_parsing(void **state)
{
	static const struct {
		const char *s;
		uint64_t size;
		enum range want;
		uint64_t from, len;
	} cases[] = {
		{ NULL, 10, RANGE_ALL, 0, 10 },
		{ "bytes=0-0", 10, RANGE_PART, 0, 1 },
		{ "bytes=2-4", 10, RANGE_PART, 2, 3 },
		{ "Bytes=2-", 10, RANGE_PART, 2, 8 },
		{ "bytes=2-99", 10, RANGE_PART, 2, 8 },
		{ "bytes=9-9", 10, RANGE_PART, 9, 1 },
		{ "bytes=-3", 10, RANGE_PART, 7, 3 },
		{ "bytes=-30", 10, RANGE_PART, 0, 10 },
		{ "bytes=10-", 10, RANGE_UNSATISFIABLE, 0, 10 },
		{ "bytes=-0", 10, RANGE_UNSATISFIABLE, 0, 10 },
		{ "bytes=0-", 0, RANGE_UNSATISFIABLE, 0, 0 },
		{ "bytes=-5", 0, RANGE_UNSATISFIABLE, 0, 0 },
		{ "bytes=4-2", 10, RANGE_ALL, 0, 10 },
		{ "bytes=0-1,4-5", 10, RANGE_ALL, 0, 10 },
		{ "bytes=", 10, RANGE_ALL, 0, 10 },
		{ "bytes=-", 10, RANGE_ALL, 0, 10 },
		{ "bytes=a-b", 10, RANGE_ALL, 0, 10 },
		{ "bytes= 1-2", 10, RANGE_ALL, 0, 10 },
		{ "bytes=1-2 ", 10, RANGE_ALL, 0, 10 },
		{ "bytes=--2", 10, RANGE_ALL, 0, 10 },
		{ "bytes=1-2-3", 10, RANGE_ALL, 0, 10 },
		{ "items=0-1", 10, RANGE_ALL, 0, 10 },
		{ "bytes=99999999999999999999-", 10, RANGE_ALL, 0, 10 },
		{ "bytes=0-18446744073709551615", 10, RANGE_ALL, 0, 10 },
		{ "bytes=0-999999999999999999", 10, RANGE_PART, 0, 10 },
	};
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof cases / sizeof cases[0]; i++) {
		uint64_t from, len;

		if (range_parse(cases[i].s, cases[i].size, &from, &len) != cases[i].want ||
		    from != cases[i].from || len != cases[i].len)
			fail_msg("wrong result for %s with size %d", cases[i].s,
				 (int)cases[i].size);
	}
}

static void test_padded_base64_is_strict(void **state)
{
	static const char *const good[] = { "", "Zg==", "Zm8=", "Zm9v", "+/+/" };
	static const char *const bad[] = { "Z",	   "Zg",       "Zg=",  "Zh==",	"Zm9=",
					   "====", "Zg==Zg==", "-_-_", "Zm9v=", "Zg= =" };
	struct buf b = BUF_INIT;
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof good / sizeof *good; i++) {
		struct buf reencoded = BUF_INIT;

		buf_clear(&b);
		assert_true(base64_get(&b, good[i], strlen(good[i])));
		base64_put(&reencoded, b.data, b.len);
		assert_int_equal(reencoded.len, strlen(good[i]));
		assert_memory_equal(reencoded.data ? (char *)reencoded.data : "", good[i],
				    reencoded.len);
		buf_release(&reencoded);
	}
	for (i = 0; i < sizeof bad / sizeof *bad; i++)
		if (base64_get(&b, bad[i], strlen(bad[i])))
			fail_msg("%s was accepted", bad[i]);
	buf_release(&b);
}

#define ZEROS "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="

static void test_tus_metadata_parsing(void **state)
{
	static const struct {
		const char *s;
		bool good, has_digest;
	} cases[] = {
		{ "digest " ZEROS, true, true },
		{ "filename YQ==,digest " ZEROS ",private", true, true },
		{ "filename YQ==, digest " ZEROS, true, true },
		{ "filename YQ==", true, false },
		{ "digest", false, false },
		{ "digest YQ==", false, false },
		{ "digest " ZEROS ",digest " ZEROS, false, false },
		{ "a YQ==,a YQ==", false, false },
		{ "", false, false },
		{ ",", false, false },
		{ "a YQ", false, false },
		{ "a YQ== b", false, false },
		{ "a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p", true, false },
		{ "a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q", false, false },
	};
	uint8_t digest[32];
	struct buf b = BUF_INIT;
	unsigned i;
	bool has_digest;

	(void)state;
	for (i = 0; i < sizeof cases / sizeof *cases; i++) {
		bool good = tus_parse_metadata(cases[i].s, digest, &has_digest);

		if (good != cases[i].good || (good && has_digest != cases[i].has_digest))
			fail_msg("wrong result for %s", cases[i].s);
	}
	/* The digest may also be hex text, because python3-tuspy can send only strings. */
	buf_puts(&b, "digest ");
	base64_put(&b, "00112233445566778899aabbccddeeff00112233445566778899AABBCCDDEEFF", 64);
	buf_u8(&b, 0);
	assert_true(tus_parse_metadata((char *)b.data, digest, &has_digest) && has_digest);
	assert_int_equal(digest[1], 0x11);
	assert_int_equal(digest[31], 0xff);
	buf_release(&b);
}

static void test_tus_checksums_numbers_and_dates(void **state)
{
	struct tus_checksum c;
	char date[TIMESTAMP_SIZE];
	uint64_t v;

	(void)state;
	assert_true(tus_parse_checksum("sha256 " ZEROS, &c));
	assert_int_equal(c.n, 32);
	assert_true(tus_parse_checksum("sha1 AAAAAAAAAAAAAAAAAAAAAAAAAAA=", &c));
	assert_int_equal(c.kind, DIGEST_SHA1);
	assert_false(tus_parse_checksum("sha1 " ZEROS, &c));
	assert_false(tus_parse_checksum("md5 AAAA", &c));
	assert_false(tus_parse_checksum("sha256", &c));
	assert_true(tus_parse_number("0", 10, &v) && !v);
	assert_true(tus_parse_number("10", 10, &v) && v == 10);
	assert_false(tus_parse_number("11", 10, &v));
	assert_false(tus_parse_number("", 10, &v));
	assert_false(tus_parse_number("-1", 10, &v));
	assert_false(tus_parse_number("1e3", 10, &v));
	assert_false(tus_parse_number("1000000000000000", UINT64_MAX, &v)); /* 16 digits */
	timestamp_format_http(date, 784111777000);
	assert_string_equal(date, "Sun, 06 Nov 1994 08:49:37 GMT");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_range_header_parsing),
		cmocka_unit_test(test_padded_base64_is_strict),
		cmocka_unit_test(test_tus_metadata_parsing),
		cmocka_unit_test(test_tus_checksums_numbers_and_dates),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
