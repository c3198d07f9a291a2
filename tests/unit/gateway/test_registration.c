/* What registration by number stands on: numbers, sealed tickets, limits, and where
 * requests of the server may not go. */
#include "base/bytes.h"
#include "base/rand.h"
#include "base/os/fetch.h"
#include "gateway/rate_limit.h"
#include "gateway/auth/phone.h"
#include "gateway/auth/verification_token.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static void number(const char *text, uint64_t digits, const char *prefix)
{
	struct phone p;
	const char *why;
	char out[PHONE_MAX];
	bool good = phone_parse(&p, text, &why);

	assert_int_equal(good, digits != 0);
	if (!good)
		return;
	assert_int_equal(p.digits, digits);
	assert_string_equal(p.prefix, prefix);
	phone_format(p.digits, out);
	assert_true(phone_parse(&p, out, &why));
	assert_int_equal(p.digits, digits);
}

static void test_numbers(void **state)
{
	(void)state;
	number("+46 70-123 45 67", 46701234567, "46");
	number("+1 (650) 253.0000", 16502530000, "1");
	number("+1 876 253 0000", 18762530000, "1876"); /* a share of +1 */
	number("+77012345678", 77012345678, "77");
	number("+79012345678", 79012345678, "7");
	number("+4670123456", 0, NULL);
	number("+467012345678", 0, NULL);
	number("46701234567", 0, NULL);
	number("0046701234567", 0, NULL);
	number("+046701234567", 0, NULL);
	number("+", 0, NULL);
	number("", 0, NULL);
	number("+46701234567;ext=1", 0, NULL);
	number("+46\t701234567", 0, NULL);
	number("+99999999999999999999999999999999999999", 0, NULL);
	number("+881612345678", 0, NULL); /* a satellite */
	number("+210123456789", 0, NULL); /* no country */
}

static char folder[] = "/tmp/quipu-registration-XXXXXX";

static struct verification_key *key_of(const char *name)
{
	struct verification_key *k;
	struct err e = { 0 };
	char path[80];

	snprintf(path, sizeof path, "%s/%s", folder, name);
	if (verification_key_open(&k, path, true, &rand_real, &e))
		fail_msg("%s", e.msg);
	return k;
}

static void test_tickets(void **state)
{
	struct verification_key *k, *same, *other;
	char text[VERIFICATION_TOKEN_LEN + 1], second[VERIFICATION_TOKEN_LEN + 1];
	struct verification_token t, u;
	uint8_t a[32], b[32];
	unsigned i;

	(void)state;
	assert_non_null(mkdtemp(folder));
	k = key_of("one");
	same = key_of("one");
	other = key_of("two");
	verification_token_create(k, 46701234567, 1000, &rand_real, text);
	assert_true(verification_token_decrypt(same, text, 1000, &t));
	assert_int_equal(t.digits, 46701234567);
	assert_false(verification_token_decrypt(other, text, 1000, &u));
	assert_true(verification_token_decrypt(k, text, 999 + VERIFICATION_TTL_S, &u));
	assert_false(verification_token_decrypt(k, text, 1000 + VERIFICATION_TTL_S, &u));
	assert_false(verification_token_decrypt(k, text, 900, &u)); /* of a clock far ahead */
	/* The number's next one is another verification of the same tag. */
	verification_token_create(k, 46701234567, 1000, &rand_real, second);
	assert_string_not_equal(text, second);
	assert_true(verification_token_decrypt(k, second, 1000, &u));
	assert_memory_equal(t.tag, u.tag, 16);
	assert_memory_not_equal(t.id, u.id, 16);
	verification_hash_code(k, &t, "123456", a);
	verification_hash_code(same, &t, "123456", b);
	assert_memory_equal(a, b, 32);
	verification_hash_code(k, &u, "123456", b);
	assert_memory_not_equal(a, b, 32);
	verification_hash_code(k, &t, "123457", b);
	assert_memory_not_equal(a, b, 32);
	for (i = 0; i < VERIFICATION_TOKEN_LEN; i++) {
		char was = text[i];

		text[i] = was == 'A' ? 'B' : 'A';
		assert_false(verification_token_decrypt(k, text, 1000, &u));
		text[i] = was;
	}
	text[i - 1] = 0;
	assert_false(verification_token_decrypt(k, text, 1000, &u));
	verification_key_free(k);
	verification_key_free(same);
	verification_key_free(other);
}

static void test_key_files(void **state)
{
	struct verification_key *k;
	char path[80], cmd[120];
	struct err e = { 0 };

	(void)state;
	snprintf(path, sizeof path, "%s/one", folder);
	assert_int_equal(chmod(path, 0640), 0);
	assert_int_equal(verification_key_open(&k, path, true, &rand_real, &e), ERR_PERM);
	assert_int_equal(chmod(path, 0600), 0);
	assert_int_equal(truncate(path, 20), 0);
	assert_int_equal(verification_key_open(&k, path, true, &rand_real, &e), ERR_FORMAT);
	snprintf(path, sizeof path, "%s/none", folder);
	assert_int_equal(verification_key_open(&k, path, false, &rand_real, &e), ERR_NOT_FOUND);
	snprintf(cmd, sizeof cmd, "rm -r %s", folder);
	assert_int_equal(system(cmd), 0);
}

static void test_limits(void **state)
{
	static const struct rate_limit b = { "few", 3, 1000 }, other = { "other", 3, 1000 },
				       none = { "none", 0, 0 }, slow = { "slow", 20, 3600000 };
	struct rate_status left;
	struct rate_limiter l;
	uint64_t i, refused = 0;

	(void)state;
	rate_limiter_init(&l, 1);
	for (i = 0; i < 3; i++)
		assert_int_equal(rate_limit_take(&l, &b, "x", 1, 5000, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 5000, NULL), 1000);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 5400, &left), 600);
	assert_int_equal(left.tokens, 0);
	assert_int_equal(left.full_ms, 2600);
	assert_int_equal(rate_limit_take(&l, &b, "y", 1, 5400, &left), 0);
	assert_int_equal(left.tokens, 2);
	assert_int_equal(left.full_ms, 1000);
	assert_int_equal(rate_limit_take(&l, &other, "x", 1, 5400, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &none, "x", 1, 5400, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 1000);
	/* However many keys come, nobody is refused for others, and who has used most is
	 * remembered longest. */
	for (i = 0; i < 10 * RATE_LIMITER_BUCKETS; i++)
		refused += rate_limit_take(&l, &b, &i, 8, 6000, NULL) != 0;
	assert_int_equal(refused, 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 1000);
	/* Nor does one with many keys, each for hours, undo another. */
	for (i = 0; i < 10 * RATE_LIMITER_BUCKETS; i++)
		refused += rate_limit_take(&l, &slow, &i, 8, 6000, NULL) != 0;
	assert_int_equal(refused, 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 1000);
	rate_limiter_release(&l);
}

static bool near(const char *text)
{
	struct sockaddr_in6 six = { .sin6_family = AF_INET6 };
	struct sockaddr_in four = { .sin_family = AF_INET };

	if (inet_pton(AF_INET, text, &four.sin_addr) == 1)
		return fetch_is_private_address((const struct sockaddr *)&four);
	assert_int_equal(inet_pton(AF_INET6, text, &six.sin6_addr), 1);
	return fetch_is_private_address((const struct sockaddr *)&six);
}

static void test_near(void **state)
{
	/* clang-format off */
	static const char *const here[] = {
		"127.0.0.1", "127.8.8.8", "10.1.2.3", "172.16.0.1", "172.31.255.255",
		"192.168.1.1", "169.254.169.254", "100.64.0.1", "0.0.0.0", "224.0.0.1",
		"255.255.255.255", "192.0.2.1", "198.18.0.1", "::1", "::", "fe80::1",
		"fd00::1", "ff02::1", "::ffff:127.0.0.1", "::ffff:10.0.0.1",
		"64:ff9b::7f00:1", "2002:7f00:1::1", "2001::1", "2001:db8::1",
	};
	/* clang-format on */
	/* clang-format off */
	static const char *const there[] = {
		"8.8.8.8", "172.32.0.1", "172.15.255.255", "100.128.0.1", "192.0.1.1",
		"223.255.255.255", "2a00:1450:4001:80b::200e", "2606:4700::1111",
		"::ffff:8.8.8.8", "2001:4860:4860::8888",
	};
	/* clang-format on */
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof here / sizeof here[0]; i++)
		if (!near(here[i]))
			fail_msg("%s is far", here[i]);
	for (i = 0; i < sizeof there / sizeof there[0]; i++)
		if (near(there[i]))
			fail_msg("%s is near", there[i]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_numbers),	  cmocka_unit_test(test_tickets),
		cmocka_unit_test(test_key_files), cmocka_unit_test(test_limits),
		cmocka_unit_test(test_near),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
