/* Checks that no branch or memory address in the encryption code depends on a secret. The program
 * runs itself under valgrind and marks secrets as uninitialized, so that memcheck reports such
 * dependencies. The test is skipped without valgrind and in sanitizer builds.
 *
 * test_constant_time.supp suppresses results that are public: whether a MAC is valid, whether a DH
 * result is zero, and the padding of an authenticated plaintext.
 *
 * KEM seeds are not marked. ML-KEM derives its public matrix from the seed by rejection sampling,
 * which memcheck cannot distinguish from a leak. */
#include "base/assert.h"
#include "client/e2ee/pairwise/handshake.h"
#include "client/e2ee/pairwise/payload.h"
#include "client/e2ee/pairwise/ratchet.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#if __has_include(<valgrind/memcheck.h>) && !defined(__SANITIZE_ADDRESS__) && \
	!defined(__SANITIZE_THREAD__)
#include <valgrind/memcheck.h>
#define CAN_RUN true
#define MARK_SECRET(p, n) VALGRIND_MAKE_MEM_UNDEFINED(p, n)
#define MARK_PUBLIC(p, n) VALGRIND_MAKE_MEM_DEFINED(p, n)
#else
#define CAN_RUN false
#define MARK_SECRET(p, n) ((void)(p))
#define MARK_PUBLIC(p, n) ((void)(p))
#define VALGRIND_COUNT_ERRORS 0
#endif

#define SUPPRESSIONS "tests/unit/client/e2ee/test_constant_time.supp"
enum { EXIT_LEAKS = 3 }; /* exit status of the child process if memcheck reported errors */

static struct rand rng;

static unsigned memcheck_errors(void)
{
	return VALGRIND_COUNT_ERRORS;
}

/* ---- under valgrind ----------------------------------------------------------------- */

static void run_handshake(enum suite suite, struct handshake *a, struct handshake *b)
{
	struct device_identity ann, bob;
	struct remote_device to_bob = { .suites = SUITES_ALL }, to_ann = { .suites = SUITES_ALL };
	uint8_t spk[PRIM_KEY], spk_sk[PRIM_KEY], opk[PRIM_KEY], opk_sk[PRIM_KEY];
	uint8_t kem[PRIM_KEM_PK], kem_seed[PRIM_KEM_SEED];
	struct handshake_public public = { spk, opk, kem };
	struct handshake_secret secret = { spk_sk, opk_sk, kem_seed, a->ek, a->kem_ct };

	identity_generate(&ann, SUITES_ALL, &rng);
	identity_generate(&bob, SUITES_ALL, &rng);
	memcpy(to_bob.ik, bob.ik.public, PRIM_KEY);
	memcpy(to_ann.ik, ann.ik.public, PRIM_KEY);
	prim_dh_keypair(spk, spk_sk, &rng);
	prim_dh_keypair(opk, opk_sk, &rng);
	rand_fill(&rng, kem_seed, PRIM_KEM_SEED);
	prim_kem_from_seed(kem, (uint8_t[PRIM_KEM_SK]){ 0 }, kem_seed);
	MARK_SECRET(ann.dh_sk, PRIM_KEY);
	MARK_SECRET(bob.dh_sk, PRIM_KEY);
	MARK_SECRET(spk_sk, PRIM_KEY);
	MARK_SECRET(opk_sk, PRIM_KEY);
	AZ(handshake_initiate(a, suite, &ann, &to_bob, &public, &rng));
	MARK_PUBLIC(a->ek, PRIM_KEY);
	MARK_PUBLIC(a->kem_ct, PRIM_KEM_CT);
	AZ(handshake_respond(b, suite, &bob, &to_ann, &secret));
}

static void exchange_message(struct ratchet *from, struct ratchet *to, const uint8_t *ad,
			     size_t ad_len)
{
	uint8_t text[PAYLOAD_KEY], out[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK];
	struct ratchet_update update;
	struct buf m = BUF_INIT;
	size_t len;

	rand_fill(&rng, text, sizeof text);
	MARK_SECRET(text, sizeof text);
	AZ(ratchet_prepare_send(from, &rng));
	MARK_PUBLIC(from->pk, PRIM_KEY);
	ratchet_encrypt(from, ad, ad_len, text, sizeof text, &m);
	MARK_PUBLIC(m.data, m.len);
	AZ(ratchet_try_decrypt(to, ad, ad_len, m.data, m.len, out, &len, &update));
	MARK_PUBLIC(&len, sizeof len);
	MARK_PUBLIC(out, sizeof out);
	MARK_PUBLIC(text, sizeof text);
	AN(len == sizeof text && memcmp(out, text, len) == 0);
	ratchet_commit(to, &update);
	buf_release(&m);
}

static void run_session(enum suite suite)
{
	struct handshake a, b;
	struct ratchet ann, bob;
	uint8_t spk[PRIM_KEY], spk_sk[PRIM_KEY];
	size_t ad_len = handshake_ad_len(suite);
	unsigned i;

	run_handshake(suite, &a, &b);
	prim_dh_keypair(spk, spk_sk, &rng);
	MARK_SECRET(spk_sk, PRIM_KEY);
	ratchet_init_initiator(&ann, a.secret, spk);
	ratchet_init_responder(&bob, b.secret, spk, spk_sk);
	for (i = 0; i < 3; i++) {
		exchange_message(&ann, &bob, a.ad, ad_len);
		exchange_message(&ann, &bob, a.ad, ad_len);
		exchange_message(&bob, &ann, b.ad, ad_len);
	}
	ratchet_release(&ann);
	ratchet_release(&bob);
}

static void run_payload_round_trip(void)
{
	uint8_t content[200], key[PAYLOAD_KEY];
	struct buf body = BUF_INIT, got = BUF_INIT;

	rand_fill(&rng, content, sizeof content);
	MARK_SECRET(content, sizeof content);
	payload_encrypt(content, sizeof content, &rng, &body, key);
	MARK_PUBLIC(body.data, body.len);
	MARK_SECRET(key, PRIM_KEY);
	AZ(payload_decrypt(body.data, body.len, key, &got));
	MARK_PUBLIC(&got.len, sizeof got.len);
	AN(got.len == sizeof content);
	buf_release(&body);
	buf_release(&got);
}

/* Positive control: branches on a secret and returns true if memcheck reported it. */
static bool deliberate_leak_is_detected(void)
{
	uint8_t secret[PRIM_KEY] = { 1 };
	unsigned before = memcheck_errors();
	volatile int found = 0;

	MARK_SECRET(secret, sizeof secret);
	if (secret[7] == 3)
		found = 1;
	MARK_PUBLIC(secret, sizeof secret);
	(void)found;
	return memcheck_errors() > before;
}

static int run_under_valgrind(void)
{
	unsigned leaks;

	prim_init();
	rand_seeded(&rng, 1);
	run_payload_round_trip();
	run_session(SUITE_CLASSIC);
	run_session(SUITE_HYBRID);
	leaks = memcheck_errors();
	return leaks ? EXIT_LEAKS : deliberate_leak_is_detected() ? 0 : 1;
}

/* ---- the test ---------------------------------------------------------------------------- */

static const char *program_path;

static void no_branch_or_address_depends_on_a_secret(void **state)
{
	int status;
	pid_t pid;

	(void)state;
	if (!CAN_RUN || access("/usr/bin/valgrind", X_OK) != 0) {
		print_message("skipped: requires valgrind and a build without sanitizers\n");
		skip();
	}
	fflush(NULL);
	pid = fork();
	if (pid == 0) {
		execl("/usr/bin/valgrind", "valgrind", "-q", "--track-origins=yes",
		      "--suppressions=" SUPPRESSIONS, program_path, "child", NULL);
		_exit(127);
	}
	assert_int_equal(waitpid(pid, &status, 0), pid);
	assert_true(WIFEXITED(status));
	assert_int_equal(WEXITSTATUS(status), 0);
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(no_branch_or_address_depends_on_a_secret),
	};

	if (argc > 1)
		return run_under_valgrind();
	program_path = argv[0];
	return cmocka_run_group_tests(tests, NULL, NULL);
}
