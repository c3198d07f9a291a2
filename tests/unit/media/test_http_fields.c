/* Fields of up- and downloads: ranges of every odd shape, metadata and checksums of tus. */
#include "base/codec/base64.h"
#include "media/range.h"
#include "media/tus.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

static void test_ranges(void **state)
{
	static const struct {
		const char *s;
		uint64_t size;
		enum range want;
		uint64_t from, len;
	} rows[] = {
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
	for (i = 0; i < sizeof rows / sizeof rows[0]; i++) {
		uint64_t from, len;

		if (range_parse(rows[i].s, rows[i].size, &from, &len) != rows[i].want ||
		    from != rows[i].from || len != rows[i].len)
			fail_msg("%s of %d", rows[i].s, (int)rows[i].size);
	}
}

static void test_base64(void **state)
{
	static const char *const good[] = { "", "Zg==", "Zm8=", "Zm9v", "+/+/" };
	static const char *const bad[] = { "Z",	   "Zg",       "Zg=",  "Zh==",	"Zm9=",
					   "====", "Zg==Zg==", "-_-_", "Zm9v=", "Zg= =" };
	struct buf b = BUF_INIT;
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof good / sizeof *good; i++) {
		struct buf again = BUF_INIT;

		buf_clear(&b);
		assert_true(base64_get(&b, good[i], strlen(good[i])));
		base64_put(&again, b.data, b.len);
		assert_int_equal(again.len, strlen(good[i]));
		assert_memory_equal(again.data ? (char *)again.data : "", good[i], again.len);
		buf_release(&again);
	}
	for (i = 0; i < sizeof bad / sizeof *bad; i++)
		if (base64_get(&b, bad[i], strlen(bad[i])))
			fail_msg("%s", bad[i]);
	buf_release(&b);
}

#define ZEROS "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="

static void test_metadata(void **state)
{
	static const struct {
		const char *s;
		bool good, has;
	} rows[] = {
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
	bool has;

	(void)state;
	for (i = 0; i < sizeof rows / sizeof *rows; i++) {
		bool good = tus_parse_metadata(rows[i].s, digest, &has);

		if (good != rows[i].good || (good && has != rows[i].has))
			fail_msg("%s", rows[i].s);
	}
	/* As python3-tuspy has it, which takes texts. */
	buf_puts(&b, "digest ");
	base64_put(&b, "00112233445566778899aabbccddeeff00112233445566778899AABBCCDDEEFF", 64);
	buf_u8(&b, 0);
	assert_true(tus_parse_metadata((char *)b.data, digest, &has) && has);
	assert_int_equal(digest[1], 0x11);
	assert_int_equal(digest[31], 0xff);
	buf_release(&b);
}

static void test_checksums_and_numbers(void **state)
{
	struct tus_checksum c;
	char date[32];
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
	tus_format_date(date, 784111777000);
	assert_string_equal(date, "Sun, 06 Nov 1994 08:49:37 GMT");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_ranges),
		cmocka_unit_test(test_base64),
		cmocka_unit_test(test_metadata),
		cmocka_unit_test(test_checksums_and_numbers),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
