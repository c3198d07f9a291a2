/* Tests signed CDN download URLs in the formats of nginx secure_link and Amazon CloudFront. The
 * signing key is written to a temporary file. */
#include "media/cdn/signed_url.h"
#include "base/codec/base64.h"

#include <openssl/evp.h>
#include <openssl/pem.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
/* cmocka.h must follow the standard headers. */
#include <cmocka.h>

#define NAME "3f0c1d52a7e64b8e9d2a7c51f08b6e44"

static char key_path[] = "/tmp/quipu-url-key-XXXXXX";

static int setup(void **state)
{
	int fd = mkstemp(key_path); /* 0600 */

	(void)state;
	return fd < 0 ? -1 : close(fd);
}

static int teardown(void **state)
{
	(void)state;
	return unlink(key_path);
}

static void write_key_file(const char *text)
{
	FILE *f = fopen(key_path, "w");

	assert_non_null(f);
	fputs(text, f);
	assert_int_equal(fclose(f), 0);
}

static void assert_signed_url(const struct url_signer *s, const char *want)
{
	struct buf url = BUF_INIT;

	url_signer_sign(s, NAME, 2147483647, &url);
	buf_u8(&url, 0);
	assert_string_equal((char *)url.data, want);
	buf_release(&url);
}

static void test_nginx_url_matches_known_signature(void **state)
{
	struct url_signer *s;
	struct err e;

	(void)state;
	write_key_file("a-secret-of-some-length\n");
	assert_int_equal(url_signer_open(&s, "https://x.example/a/", key_path, "", false, &e), 0);
	/* printf '%s' '2147483647/a/3f/NAME a-secret-of-some-length' | md5sum */
	assert_signed_url(s, "https://x.example/a/3f/" NAME
			     "?expires=2147483647&md5=QpU_eHhtEx237Ybe9G1a3g");
	write_key_file("short");
	assert_int_equal(url_signer_reload(s, &e), ERR_CONFIG);
	assert_signed_url(s, "https://x.example/a/3f/" NAME
			     "?expires=2147483647&md5=QpU_eHhtEx237Ybe9G1a3g");
	url_signer_free(s);
	assert_int_equal(url_signer_open(&s, "http://x.example", "", "", true, &e), 0);
	assert_signed_url(s, "http://x.example/" NAME);
	url_signer_free(s);
}

/* The policy follows "Create a signed URL using a canned policy" in the CloudFront guide. */
static void test_cloudfront_signature_verifies(void **state)
{
	static const char
		prefix[] = "https://d.cloudfront.net/3f/" NAME
			   "?Expires=2147483647&Key-Pair-Id=K2JCJMDEHXQW5F&Signature=",
		suffix[] = "&Hash-Algorithm=SHA256",
		policy[] = "{\"Statement\":[{\"Resource\":\"https://d.cloudfront.net/3f/" NAME
			   "\",\"Condition\":{\"DateLessThan\":{\"AWS:EpochTime\":"
			   "2147483647}}}]}";
	EVP_PKEY *key = EVP_RSA_gen(2048);
	EVP_MD_CTX *md = EVP_MD_CTX_new();
	FILE *f = fopen(key_path, "w");
	struct buf url = BUF_INIT, sig = BUF_INIT;
	struct url_signer *s;
	struct err e;
	char *from, *p;

	(void)state;
	assert_int_equal(PEM_write_PrivateKey(f, key, NULL, NULL, 0, NULL, NULL), 1);
	assert_int_equal(fclose(f), 0);
	assert_int_equal(url_signer_open(&s, "https://d.cloudfront.net", key_path, "K2JCJMDEHXQW5F",
					 false, &e),
			 0);
	url_signer_sign(s, NAME, 2147483647, &url);
	buf_u8(&url, 0);
	from = (char *)url.data;
	assert_memory_equal(from, prefix, strlen(prefix));
	from += strlen(prefix);
	p = strchr(from, '&');
	assert_string_equal(p, suffix);
	*p = 0;
	for (p = from; *p; p++)
		*p = *p == '-' ? '+' : *p == '~' ? '/' : *p == '_' ? '=' : *p;
	assert_true(base64_get(&sig, from, strlen(from)));
	assert_int_equal(EVP_DigestVerifyInit(md, NULL, EVP_sha256(), NULL, key), 1);
	assert_int_equal(
		EVP_DigestVerify(md, sig.data, sig.len, (const uint8_t *)policy, strlen(policy)),
		1);
	EVP_MD_CTX_free(md);
	EVP_PKEY_free(key);
	buf_release(&url);
	buf_release(&sig);
	url_signer_free(s);
}

static void test_invalid_configuration_is_rejected(void **state)
{
	static const char *const urls[] = { "",		 "ftp://x",	"http://",
					    "http:///a", "https://a b", "https://x?a" };
	struct url_signer *s;
	struct err e;
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof urls / sizeof *urls; i++)
		assert_int_equal(url_signer_open(&s, urls[i], "", "", false, &e), ERR_CONFIG);
	assert_int_equal(url_signer_open(&s, "https://x", "", "K1", false, &e), ERR_CONFIG);
	write_key_file("a-secret-of-some-length\n");
	assert_int_equal(url_signer_open(&s, "https://x", key_path, "K1", false, &e), ERR_FORMAT);
	assert_non_null(strstr(e.msg, "media.origin_key"));
	assert_int_equal(url_signer_open(&s, "https://x", key_path, "K&1", false, &e), ERR_CONFIG);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_nginx_url_matches_known_signature),
		cmocka_unit_test(test_cloudfront_signature_verifies),
		cmocka_unit_test(test_invalid_configuration_is_rejected),
	};

	return cmocka_run_group_tests(tests, setup, teardown);
}
