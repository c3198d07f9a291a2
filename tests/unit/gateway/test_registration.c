/* Tests the building blocks of registration by phone number: verification tokens, rate
 * limits, and the check that keeps outgoing requests away from private addresses. */
#include "base/bytes.h"
#include "base/os/fetch.h"
#include "base/rand.h"
#include "gateway/auth/verification_token.h"
#include "gateway/limits/rate_limit.h"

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

/* Checks that `text` parses to `digits` and `prefix`, or is rejected if `digits` is 0. */
static char dir[] = "/tmp/quipu-registration-XXXXXX";

static struct verification_key *open_key(const char *name)
{
	struct verification_key *k;
	struct err e = { 0 };
	char path[80];

	snprintf(path, sizeof path, "%s/%s", dir, name);
	if (verification_key_open(&k, path, true, &rand_real, &e))
		fail_msg("%s", e.msg);
	return k;
}

static void test_verification_tokens_are_authenticated_and_expire(void **state)
{
	struct verification_key *k, *same, *other;
	char text[VERIFICATION_TOKEN_LEN + 1], second[VERIFICATION_TOKEN_LEN + 1];
	struct verification_token t, u;
	uint8_t a[32], b[32];
	unsigned i;

	(void)state;
	assert_non_null(mkdtemp(dir));
	k = open_key("one");
	same = open_key("one");
	other = open_key("two");
	verification_token_create(k, 46701234567, 1000, &rand_real, text);
	assert_true(verification_token_decrypt(same, text, 1000, &t));
	assert_int_equal(t.digits, 46701234567);
	assert_false(verification_token_decrypt(other, text, 1000, &u));
	assert_true(verification_token_decrypt(k, text, 999 + VERIFICATION_TTL_S, &u) &&
		    !u.expired);
	assert_true(verification_token_decrypt(k, text, 1000 + VERIFICATION_TTL_S, &u) &&
		    u.expired);
	assert_true(verification_token_decrypt(k, text, 900, &u) && u.expired); /* in the future */
	/* A second token for the same number has the same tag but a different ID. */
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
		char saved = text[i];

		text[i] = saved == 'A' ? 'B' : 'A';
		assert_false(verification_token_decrypt(k, text, 1000, &u));
		text[i] = saved;
	}
	text[i - 1] = 0;
	assert_false(verification_token_decrypt(k, text, 1000, &u));
	verification_key_free(k);
	verification_key_free(same);
	verification_key_free(other);
}

/* Uses the key file that the previous test created, and then removes the directory. */
static void test_bad_key_files_are_rejected(void **state)
{
	struct verification_key *k;
	char path[80], cmd[120];
	struct err e = { 0 };

	(void)state;
	snprintf(path, sizeof path, "%s/one", dir);
	assert_int_equal(chmod(path, 0644), 0);
	assert_int_equal(verification_key_open(&k, path, true, &rand_real, &e), ERR_PERM);
	assert_int_equal(chmod(path, 0600), 0);
	assert_int_equal(truncate(path, 20), 0);
	assert_int_equal(verification_key_open(&k, path, true, &rand_real, &e), ERR_FORMAT);
	snprintf(path, sizeof path, "%s/none", dir);
	assert_int_equal(verification_key_open(&k, path, false, &rand_real, &e), ERR_NOT_FOUND);
	snprintf(cmd, sizeof cmd, "rm -r %s", dir);
	assert_int_equal(system(cmd), 0);
}

static void test_rate_limits_refill_and_survive_table_overflow(void **state)
{
	static const struct rate_limit b = { "few", 3, 1000 }, other = { "other", 3, 1000 },
				       none = { "none", 0, 0 }, slow = { "slow", 20, 3600000 };
	struct rate_status status;
	struct rate_limiter l;
	uint64_t i, rejected = 0;

	(void)state;
	rate_limiter_init(&l, 0, 1);
	for (i = 0; i < 3; i++)
		assert_int_equal(rate_limit_take(&l, &b, "x", 1, 5000, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 5000, NULL), 1000);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 5400, &status), 600);
	assert_int_equal(status.tokens, 0);
	assert_int_equal(status.full_ms, 2600);
	assert_int_equal(rate_limit_take(&l, &b, "y", 1, 5400, &status), 0);
	assert_int_equal(status.tokens, 2);
	assert_int_equal(status.full_ms, 1000);
	assert_int_equal(rate_limit_take(&l, &other, "x", 1, 5400, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &none, "x", 1, 5400, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 1000);
	/* When the table overflows, new keys are still admitted and the emptiest bucket is evicted
	 * last. */
	for (i = 0; i < 10 * RATE_LIMITER_BUCKETS_MIN; i++)
		rejected += rate_limit_take(&l, &b, &i, 8, 6000, NULL) != 0;
	assert_int_equal(rejected, 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 1000);
	/* Many keys of a limit that takes hours to refill do not evict another limit's bucket. */
	for (i = 0; i < 10 * RATE_LIMITER_BUCKETS_MIN; i++)
		rejected += rate_limit_take(&l, &slow, &i, 8, 6000, NULL) != 0;
	assert_int_equal(rejected, 0);
	assert_int_equal(rate_limit_take(&l, &b, "x", 1, 6000, NULL), 1000);
	rate_limiter_release(&l);
}

static bool is_private(const char *text)
{
	struct sockaddr_in6 v6 = { .sin6_family = AF_INET6 };
	struct sockaddr_in v4 = { .sin_family = AF_INET };

	if (inet_pton(AF_INET, text, &v4.sin_addr) == 1)
		return fetch_is_private_address((const struct sockaddr *)&v4);
	assert_int_equal(inet_pton(AF_INET6, text, &v6.sin6_addr), 1);
	return fetch_is_private_address((const struct sockaddr *)&v6);
}

static void test_private_addresses_are_detected(void **state)
{
	/* clang-format off */
	static const char *const private_addresses[] = {
		"127.0.0.1", "127.8.8.8", "10.1.2.3", "172.16.0.1", "172.31.255.255",
		"192.168.1.1", "169.254.169.254", "100.64.0.1", "0.0.0.0", "224.0.0.1",
		"255.255.255.255", "192.0.2.1", "198.18.0.1", "::1", "::", "fe80::1",
		"fd00::1", "ff02::1", "::ffff:127.0.0.1", "::ffff:10.0.0.1",
		"64:ff9b::7f00:1", "2002:7f00:1::1", "2001::1", "2001:db8::1",
	};
	/* clang-format on */
	/* clang-format off */
	static const char *const public_addresses[] = {
		"8.8.8.8", "172.32.0.1", "172.15.255.255", "100.128.0.1", "192.0.1.1",
		"223.255.255.255", "2a00:1450:4001:80b::200e", "2606:4700::1111",
		"::ffff:8.8.8.8", "2001:4860:4860::8888",
	};
	/* clang-format on */
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof private_addresses / sizeof private_addresses[0]; i++)
		if (!is_private(private_addresses[i]))
			fail_msg("%s was classified as public", private_addresses[i]);
	for (i = 0; i < sizeof public_addresses / sizeof public_addresses[0]; i++)
		if (is_private(public_addresses[i]))
			fail_msg("%s was classified as private", public_addresses[i]);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_verification_tokens_are_authenticated_and_expire),
		cmocka_unit_test(test_bad_key_files_are_rejected),
		cmocka_unit_test(test_rate_limits_refill_and_survive_table_overflow),
		cmocka_unit_test(test_private_addresses_are_detected),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
