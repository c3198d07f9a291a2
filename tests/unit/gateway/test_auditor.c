/* Tests the auditor gate against a fake shard client and clock: the cache, the load on shard 0,
 * cancellation and the read rate limits. */
#include "base/server/conf.h"
#include "gateway/auth/auditor.h"
#include "gateway/routing/router.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#define LIFETIME_MS 60000
#define PENDING AUDITOR_CHECK_PENDING

static struct fixture {
	struct clock clock;
	uint64_t now_ms;
	struct rand rand;
	struct router router;
	struct auditor_gate *gate;
	struct service_call *query; /* in flight */
	unsigned n_queries;
	uint32_t epoch;
	struct buf table; /* the response of shard 0 */
} fx;

/* ---- Fake shard client ------------------------------------------------------------------- */

void service_query(struct shard_client *client, uint32_t shard, enum system_query_type q,
		   struct service_call *call)
{
	(void)client;
	(void)q;
	(void)call;
	fail_msg("the gate sent a system query to shard %u", shard);
}

void service_propose(struct shard_client *client, uint32_t shard, const struct cmd *cmd,
		     struct service_call *call)
{
	(void)client;
	assert_int_equal(shard, 0);
	assert_ptr_equal(cmd->op, &auditor_list_op);
	assert_null(fx.query);
	fx.query = call;
	fx.n_queries++;
}

void service_cancel(struct shard_client *client, struct service_call *call)
{
	(void)client;
	assert_ptr_equal(call, fx.query);
	fx.query = NULL;
}

uint32_t shard_client_shard_count(const struct shard_client *client)
{
	(void)client;
	return 16;
}

uint32_t shard_client_shard_of(const struct shard_client *client, uint64_t key)
{
	(void)client;
	return key % 4;
}

uint32_t shard_client_epoch(const struct shard_client *client)
{
	(void)client;
	return fx.epoch;
}

/* ---- Helpers ----------------------------------------------------------------------------- */

static uint64_t mono_us(struct clock *clock)
{
	(void)clock;
	return fx.now_ms * 1000;
}

static uint64_t wall_ms(struct clock *clock)
{
	return clock_ms(clock);
}

static void open_gate(uint64_t read_rate, uint64_t node_read_rate)
{
	static struct conf conf;

	conf.audit.read_rate = read_rate;
	conf.audit.node_read_rate = node_read_rate;
	auditor_gate_free(fx.gate);
	fx.gate = auditor_gate_new(&fx.router, &conf);
}

static void grant(const char *name, const char *secret)
{
	struct auditor_grant_request cmd = { .credential = { .granted_ms = fx.now_ms,
							     .expires_ms = fx.now_ms + LIFETIME_MS,
							     .epoch = fx.epoch } };

	memcpy(cmd.credential.name, name, strlen(name));
	sha256(secret, strlen(secret), cmd.credential.secret_hash);
	auditor_credential_put(&fx.table, &cmd.credential);
}

static int setup(void **state)
{
	(void)state;
	fx = (struct fixture){ .clock = { mono_us, wall_ms, NULL }, .now_ms = 100000, .epoch = 1 };
	rand_seeded(&fx.rand, 1);
	router_init(&fx.router, NULL, &fx.clock, &fx.rand);
	open_gate(0, 0);
	grant("acme", "right");
	return 0;
}

static int teardown(void **state)
{
	(void)state;
	auditor_gate_free(fx.gate);
	assert_int_equal(fx.router.n_open, 0);
	router_release(&fx.router);
	buf_release(&fx.table);
	return 0;
}

static void advance(uint64_t ms)
{
	fx.now_ms += ms;
	router_tick(&fx.router);
	auditor_gate_tick(fx.gate);
}

static void respond(void)
{
	struct service_call *call = fx.query;
	struct auditor_list_response list = { .credentials = buf_bytes(&fx.table) };
	static struct buf encoded;

	buf_clear(&encoded);
	schema_encode(&encoded, auditor_list_response_schema(), &list);
	assert_non_null(call);
	fx.query = NULL;
	call->cb(call, 0, &(struct fsm_result){ .data = encoded.data, .len = encoded.len });
}

struct attempt {
	struct auditor_check check;
	int verdict;
};

static void on_verdict(struct auditor_check *check, enum auditor_verdict verdict)
{
	struct attempt *a = check->arg;

	assert_int_equal(a->verdict, PENDING);
	a->verdict = verdict;
}

static int start(struct attempt *a, const char *name, const char *secret)
{
	*a = (struct attempt){ .check = { .cb = on_verdict, .arg = a } };
	auditor_init(&a->check.auditor, name, strlen(name), secret, strlen(secret));
	a->verdict = auditor_check(fx.gate, &a->check);
	return a->verdict;
}

/* Runs a check to its end, while shard 0 responds promptly. */
static int verdict_of(const char *name, const char *secret)
{
	struct attempt a;

	if (start(&a, name, secret) == PENDING) {
		advance(AUDITOR_REFRESH_MIN_MS);
		respond();
	}
	return a.verdict;
}

/* ---- Tests ------------------------------------------------------------------------------- */

static void test_name_and_secret_must_both_match(void **state)
{
	(void)state;
	grant("other", "second");
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_ALLOWED);
	assert_int_equal(verdict_of("other", "second"), AUDITOR_ALLOWED);
	assert_int_equal(verdict_of("acme", "second"), AUDITOR_DENIED);
	assert_int_equal(verdict_of("acme", ""), AUDITOR_DENIED);
	assert_int_equal(verdict_of("acm", "right"), AUDITOR_DENIED);
	assert_int_equal(verdict_of("acme\n", "right"), AUDITOR_DENIED);
	assert_int_equal(verdict_of("", "right"), AUDITOR_DENIED);
}

static void test_revocation_takes_effect_when_the_cache_expires(void **state)
{
	(void)state;
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_ALLOWED);
	buf_clear(&fx.table);
	advance(AUDITOR_CACHE_MS);
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_DENIED);
}

static void test_expiry_and_a_new_epoch_take_effect_despite_the_cache(void **state)
{
	(void)state;
	advance(LIFETIME_MS - AUDITOR_REFRESH_MIN_MS - 1);
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_ALLOWED);
	advance(1);
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_DENIED);
	grant("other", "second");
	assert_int_equal(verdict_of("other", "second"), AUDITOR_ALLOWED);
	fx.epoch++;
	assert_int_equal(verdict_of("other", "second"), AUDITOR_DENIED);
}

static void test_gate_fails_closed_without_shard_0(void **state)
{
	struct attempt a;

	(void)state;
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_ALLOWED);
	advance(AUDITOR_CACHE_MS);
	assert_int_equal(start(&a, "acme", "right"), PENDING);
	advance(0);
	advance(ROUTER_TIMEOUT_MS);
	assert_int_equal(a.verdict, AUDITOR_UNAVAILABLE);
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_ALLOWED);
}

static void test_slow_response_does_not_extend_the_cache(void **state)
{
	struct attempt a;

	(void)state;
	start(&a, "acme", "right");
	advance(0);
	advance(AUDITOR_CACHE_MS);
	respond();
	assert_int_equal(a.verdict, AUDITOR_ALLOWED);
	buf_clear(&fx.table);
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_DENIED);
}

static void test_earlier_query_cannot_deny_a_new_credential(void **state)
{
	struct attempt first, second;

	(void)state;
	start(&first, "acme", "right");
	advance(0);
	start(&second, "other", "second");
	respond();
	assert_int_equal(second.verdict, PENDING);
	grant("other", "second");
	advance(AUDITOR_REFRESH_MIN_MS);
	respond();
	assert_int_equal(second.verdict, AUDITOR_ALLOWED);
}

static void test_guesses_share_queries_and_do_not_delay_a_valid_auditor(void **state)
{
	enum { GUESSES = 5000 };
	static struct attempt guesses[GUESSES];
	struct attempt valid;

	(void)state;
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_ALLOWED);
	for (unsigned i = 0; i < GUESSES; i++) {
		start(&guesses[i], "acme", "wrong");
		assert_int_equal(start(&valid, "acme", "right"), AUDITOR_ALLOWED);
		advance(1);
		if (fx.query)
			respond();
	}
	assert_int_equal(fx.n_queries, 1 + GUESSES / AUDITOR_REFRESH_MIN_MS);
	for (unsigned i = 0; i < GUESSES; i++)
		assert_int_equal(guesses[i].verdict, AUDITOR_DENIED);
}

static void test_active_reader_never_waits_and_idle_gate_sends_nothing(void **state)
{
	struct attempt a;

	(void)state;
	assert_int_equal(verdict_of("acme", "right"), AUDITOR_ALLOWED);
	for (unsigned i = 0; i < 100; i++) {
		advance(AUDITOR_CACHE_MS / 10);
		if (fx.query)
			respond();
		assert_int_equal(start(&a, "acme", "right"), AUDITOR_ALLOWED);
	}
	advance(AUDITOR_CACHE_MS);
	if (fx.query)
		respond();
	assert_int_equal(auditor_gate_deadline_ms(fx.gate), UINT64_MAX);
}

static void test_canceled_check_gets_no_callback(void **state)
{
	struct attempt unused = { 0 }, queued, covered, kept;

	(void)state;
	auditor_check_cancel(&unused.check);
	start(&queued, "acme", "right");
	start(&covered, "acme", "right");
	start(&kept, "acme", "right");
	auditor_check_cancel(&queued.check);
	advance(0);
	auditor_check_cancel(&covered.check);
	respond();
	auditor_check_cancel(&kept.check);
	assert_int_equal(queued.verdict, PENDING);
	assert_int_equal(covered.verdict, PENDING);
	assert_int_equal(kept.verdict, AUDITOR_ALLOWED);
}

/* Returns the total bytes that n auditors read in ten seconds, in responses of `size`. */
static uint64_t read_greedily(unsigned n, size_t size)
{
	uint64_t total = 0;

	advance(10000);
	for (unsigned ms = 0; ms < 10000; ms++, advance(1))
		for (unsigned i = 0; i < n; i++) {
			struct auditor auditor = { .name = { (char)('a' + i) } };

			if (auditor_read_wait_ms(fx.gate, &auditor))
				continue;
			auditor_read_charge(fx.gate, &auditor, size);
			total += size;
		}
	return total;
}

static void test_read_rates_limit_each_auditor_and_the_node(void **state)
{
	(void)state;
	assert_int_equal(read_greedily(1, 100000), 100000 * 10000);
	open_gate(1000000, 3000000);
	assert_in_range(read_greedily(1, 100000), 10000000, 10300000);
	assert_in_range(read_greedily(2, 100000), 20000000, 20600000);
	assert_in_range(read_greedily(8, 100000), 30000000, 30500000);
	assert_in_range(read_greedily(1, 1) * AUDITOR_READ_COST_MIN, 10000000, 10300000);
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(test_##name, setup, teardown)
	const struct CMUnitTest tests[] = {
		T(name_and_secret_must_both_match),
		T(revocation_takes_effect_when_the_cache_expires),
		T(expiry_and_a_new_epoch_take_effect_despite_the_cache),
		T(gate_fails_closed_without_shard_0),
		T(slow_response_does_not_extend_the_cache),
		T(earlier_query_cannot_deny_a_new_credential),
		T(guesses_share_queries_and_do_not_delay_a_valid_auditor),
		T(active_reader_never_waits_and_idle_gate_sends_nothing),
		T(canceled_check_gets_no_callback),
		T(read_rates_limit_each_auditor_and_the_node),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
