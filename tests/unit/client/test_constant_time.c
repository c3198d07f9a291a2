/* No branch and no address depends on a secret: under valgrind, secrets count as
 * memory that nobody has written, and memcheck reports what is decided by it.  This
 * program runs itself under valgrind; without one, or with a sanitizer in it, its test
 * is skipped.
 *
 * tests/unit/client/test_constant_time.supp names the verdicts that are no secrets: whether a MAC
 * holds, whether a DH result is zero, the padding of a text whose MAC held.
 *
 * ML-KEM draws its public matrix from a seed by rejection, which memcheck cannot tell
 * from a leak; so KEM seeds stay known here. */
#include "base/assert.h"
#include "client/e2ee/handshake.h"
#include "client/e2ee/payload.h"
#include "client/e2ee/ratchet.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
/* after the four headers that it needs */
#include <cmocka.h>

#if __has_include(<valgrind/memcheck.h>) && !defined(__SANITIZE_ADDRESS__) && \
	!defined(__SANITIZE_THREAD__)
#include <valgrind/memcheck.h>
#define CAN_RUN true
#define HIDE(p, n) VALGRIND_MAKE_MEM_UNDEFINED(p, n)
#define SHOW(p, n) VALGRIND_MAKE_MEM_DEFINED(p, n)
#else
#define CAN_RUN false
#define HIDE(p, n) ((void)(p))
#define SHOW(p, n) ((void)(p))
#define VALGRIND_COUNT_ERRORS 0
#endif

#define SUPPRESSIONS "tests/unit/client/test_constant_time.supp"
enum { LEAKS = 3 }; /* exit status of the program under valgrind */

static struct rand dice;

static unsigned errors(void)
{
	return VALGRIND_COUNT_ERRORS;
}

/* ---- under valgrind ----------------------------------------------------------------- */

static void shake_hands(enum suite suite, struct handshake *a, struct handshake *b)
{
	struct device_identity ann, bob;
	struct remote_device to_bob = { .suites = SUITES_ALL }, to_ann = { .suites = SUITES_ALL };
	uint8_t spk[PRIM_KEY], spk_sk[PRIM_KEY], opk[PRIM_KEY], opk_sk[PRIM_KEY];
	uint8_t kem[PRIM_KEM_PK], kem_seed[PRIM_KEM_SEED];
	struct handshake_public public = { spk, opk, kem };
	struct handshake_secret secret = { spk_sk, opk_sk, kem_seed, a->ek, a->kem_ct };

	identity_generate(&ann, SUITES_ALL, &dice);
	identity_generate(&bob, SUITES_ALL, &dice);
	memcpy(to_bob.ik, bob.ik.public, PRIM_KEY);
	memcpy(to_ann.ik, ann.ik.public, PRIM_KEY);
	prim_dh_keypair(spk, spk_sk, &dice);
	prim_dh_keypair(opk, opk_sk, &dice);
	prim_kem_keypair(kem, kem_seed, &dice);
	HIDE(ann.dh_sk, PRIM_KEY);
	HIDE(bob.dh_sk, PRIM_KEY);
	HIDE(spk_sk, PRIM_KEY);
	HIDE(opk_sk, PRIM_KEY);
	AZ(handshake_initiate(a, suite, &ann, &to_bob, &public, &dice));
	SHOW(a->ek, PRIM_KEY);
	SHOW(a->kem_ct, PRIM_KEM_CT);
	AZ(handshake_respond(b, suite, &bob, &to_ann, &secret));
}

static void pass(struct ratchet *from, struct ratchet *to, const uint8_t *ad, size_t ad_len)
{
	uint8_t text[PAYLOAD_KEY], out[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	struct ratchet_update step;
	struct buf m = BUF_INIT;
	size_t len;

	rand_fill(&dice, text, sizeof text);
	HIDE(text, sizeof text);
	AZ(ratchet_prepare_send(from, &dice));
	SHOW(from->pk, PRIM_KEY);
	ratchet_encrypt(from, ad, ad_len, text, sizeof text, &m);
	SHOW(m.data, m.len);
	AZ(ratchet_try_decrypt(to, ad, ad_len, m.data, m.len, out, &len, &step));
	SHOW(&len, sizeof len);
	SHOW(out, sizeof out);
	SHOW(text, sizeof text);
	AN(len == sizeof text && memcmp(out, text, len) == 0);
	ratchet_commit(to, &step);
	buf_release(&m);
}

static void talk(enum suite suite)
{
	struct handshake a, b;
	struct ratchet ann, bob;
	uint8_t spk[PRIM_KEY], spk_sk[PRIM_KEY];
	size_t ad_len = handshake_ad_len(suite);
	unsigned i;

	shake_hands(suite, &a, &b);
	prim_dh_keypair(spk, spk_sk, &dice);
	HIDE(spk_sk, PRIM_KEY);
	ratchet_init_initiator(&ann, a.secret, spk);
	ratchet_init_responder(&bob, b.secret, spk, spk_sk);
	for (i = 0; i < 3; i++) {
		pass(&ann, &bob, a.ad, ad_len);
		pass(&ann, &bob, a.ad, ad_len);
		pass(&bob, &ann, b.ad, ad_len);
	}
	ratchet_release(&ann);
	ratchet_release(&bob);
}

static void payload(void)
{
	uint8_t content[200], key[PAYLOAD_KEY];
	struct buf body = BUF_INIT, got = BUF_INIT;

	rand_fill(&dice, content, sizeof content);
	HIDE(content, sizeof content);
	payload_encrypt(content, sizeof content, &dice, &body, key);
	SHOW(body.data, body.len);
	HIDE(key, PRIM_KEY);
	AZ(payload_decrypt(body.data, body.len, key, &got));
	SHOW(&got.len, sizeof got.len);
	AN(got.len == sizeof content);
	buf_release(&body);
	buf_release(&got);
}

/* Compare as nobody should; memcheck must see it. */
static bool leak_is_seen(void)
{
	uint8_t secret[PRIM_KEY] = { 1 };
	unsigned before = errors();
	volatile int found = 0;

	HIDE(secret, sizeof secret);
	if (secret[7] == 3)
		found = 1;
	SHOW(secret, sizeof secret);
	(void)found;
	return errors() > before;
}

static int watched(void)
{
	unsigned leaks;

	prim_init();
	rand_seeded(&dice, 1);
	payload();
	talk(SUITE_CLASSIC);
	talk(SUITE_HYBRID);
	leaks = errors();
	return leaks ? LEAKS : leak_is_seen() ? 0 : 1;
}

/* ---- the test ---------------------------------------------------------------------------- */

static const char *self;

static void nothing_depends_on_secrets(void **state)
{
	int status;
	pid_t pid;

	(void)state;
	if (!CAN_RUN || access("/usr/bin/valgrind", X_OK) != 0) {
		print_message("needs valgrind, and a build without sanitizers\n");
		skip();
	}
	fflush(NULL);
	pid = fork();
	if (pid == 0) {
		execl("/usr/bin/valgrind", "valgrind", "-q", "--track-origins=yes",
		      "--suppressions=" SUPPRESSIONS, self, "watched", NULL);
		_exit(127);
	}
	assert_int_equal(waitpid(pid, &status, 0), pid);
	assert_true(WIFEXITED(status));
	assert_int_equal(WEXITSTATUS(status), 0);
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(nothing_depends_on_secrets),
	};

	if (argc > 1)
		return watched();
	self = argv[0];
	return cmocka_run_group_tests(tests, NULL, NULL);
}
