/* Tests AWS Signature Version 4 against "Examples: Signature Calculations" in the S3 API
 * reference. */
#include "base/crypto/hash.h"
#include "media/s3/sigv4.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

#define EMPTY_SHA256 "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
#define SCOPE "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request"

static struct sigv4 example_request(const char *path)
{
	return (struct sigv4){
		.id = "AKIAIOSFODNN7EXAMPLE",
		.secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
		.region = "us-east-1",
		.service = "s3",
		.time_s = 1369353600, /* 24 May 2013, 0:00 */
		.method = "GET",
		.path = path,
		.headers = { { "x-amz-date", "20130524T000000Z" },
			     { "host", "examplebucket.s3.amazonaws.com" },
			     { "x-amz-content-sha256", EMPTY_SHA256 } },
		.n_headers = 3,
		.payload = EMPTY_SHA256,
	};
}

static void assert_authorization(const struct sigv4 *s, const char *signed_headers,
				 const char *signature)
{
	struct buf got = BUF_INIT, want = BUF_INIT;

	sigv4_authorization(&got, s);
	buf_u8(&got, 0);
	buf_printf(&want, SCOPE ",SignedHeaders=%s,Signature=%s", signed_headers, signature);
	buf_u8(&want, 0);
	assert_string_equal((char *)got.data, (char *)want.data);
	buf_release(&got);
	buf_release(&want);
}

static void test_range_get_matches_aws_example(void **state)
{
	struct sigv4 s = example_request("/test.txt");

	(void)state;
	s.headers[s.n_headers++] = (struct sigv4_pair){ "range", "bytes=0-9" };
	assert_authorization(&s, "host;range;x-amz-content-sha256;x-amz-date",
			     "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41");
}

static void test_put_matches_aws_example(void **state)
{
	struct sigv4 s = example_request("/test$file.text");
	struct buf target = BUF_INIT;
	uint8_t hash[SHA256_LEN];
	char *sum;

	(void)state;
	sha256("Welcome to Amazon S3.", 21, hash);
	sum = hex_text(hash, sizeof hash);
	s.method = "PUT";
	s.payload = s.headers[2].value = sum;
	s.headers[3] = (struct sigv4_pair){ "date", "Fri, 24 May 2013 00:00:00 GMT" };
	s.headers[4] = (struct sigv4_pair){ "x-amz-storage-class", "REDUCED_REDUNDANCY" };
	s.n_headers = 5;
	assert_authorization(&s, "date;host;x-amz-content-sha256;x-amz-date;x-amz-storage-class",
			     "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd");
	sigv4_target(&target, &s);
	assert_int_equal(target.len, 17);
	assert_memory_equal(target.data, "/test%24file.text", 17);
	buf_release(&target);
	free(sum);
}

static void test_query_strings_match_aws_examples(void **state)
{
	struct sigv4 s = example_request("/");
	struct buf target = BUF_INIT;

	(void)state;
	s.query[s.n_query++] = (struct sigv4_pair){ "lifecycle", "" };
	assert_authorization(&s, "host;x-amz-content-sha256;x-amz-date",
			     "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543");
	s.query[0] = (struct sigv4_pair){ "prefix", "J" };
	s.query[s.n_query++] = (struct sigv4_pair){ "max-keys", "2" };
	assert_authorization(&s, "host;x-amz-content-sha256;x-amz-date",
			     "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7");
	sigv4_target(&target, &s);
	assert_int_equal(target.len, 21);
	assert_memory_equal(target.data, "/?max-keys=2&prefix=J", 21);
	buf_release(&target);
}

static void test_presigned_url_matches_aws_example(void **state)
{
	struct sigv4 s = example_request("/test.txt");
	struct buf url = BUF_INIT;

	(void)state;
	s.headers[0] = s.headers[1];
	s.n_headers = 1;
	sigv4_presign(&url, &s, 86400, NULL);
	buf_u8(&url, 0);
	assert_string_equal((char *)url.data,
			    "/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential="
			    "AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request"
			    "&X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400"
			    "&X-Amz-SignedHeaders=host&X-Amz-Signature="
			    "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404");
	buf_release(&url);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_range_get_matches_aws_example),
		cmocka_unit_test(test_put_matches_aws_example),
		cmocka_unit_test(test_query_strings_match_aws_examples),
		cmocka_unit_test(test_presigned_url_matches_aws_example),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
