/* State transitions of the circuit breaker that suspends requests to a failing push server. */
#include "base/backoff.h"
#include "push/provider/circuit_breaker.h"

uint32_t breaker_admit(struct circuit_breaker *breaker, uint64_t now_ms, struct rand *rand)
{
	if (now_ms < breaker->until_ms) {
		uint32_t remaining_ms = (uint32_t)(breaker->until_ms - now_ms);

		return remaining_ms + (uint32_t)backoff_jitter_down(
					      BREAKER_BACKOFF_MIN_MS + remaining_ms / 4, rand);
	}
	if (breaker->trial)
		return BREAKER_BACKOFF_MIN_MS +
		       (uint32_t)backoff_jitter_down(2 * BREAKER_BACKOFF_MIN_MS, rand);
	breaker->trial = breaker->open_count > 0;
	return 0;
}

void breaker_record_success(struct circuit_breaker *breaker, uint64_t now_ms)
{
	/* Ignore a late response to a request that was sent before the breaker opened. */
	if (now_ms < breaker->until_ms)
		return;
	*breaker = (struct circuit_breaker){ 0 };
}

static void open_breaker(struct circuit_breaker *breaker, uint64_t now_ms, uint32_t ms)
{
	breaker->failures = 0;
	breaker->trial = false;
	if (now_ms + ms > breaker->until_ms)
		breaker->until_ms = now_ms + ms;
}

bool breaker_record_failure(struct circuit_breaker *breaker, uint64_t now_ms,
			    uint32_t retry_after_ms, struct rand *rand)
{
	bool was_open = now_ms < breaker->until_ms;
	uint32_t ms;

	if (retry_after_ms) {
		breaker->open_count += !was_open;
		open_breaker(breaker, now_ms,
			     retry_after_ms < BREAKER_RETRY_AFTER_MAX_MS ?
				     retry_after_ms :
				     BREAKER_RETRY_AFTER_MAX_MS);
		return !was_open;
	}
	if (was_open || (!breaker->trial && ++breaker->failures < BREAKER_FAILURES))
		return false;
	ms = (uint32_t)backoff_delay(BREAKER_BACKOFF_MIN_MS, BREAKER_BACKOFF_MAX_MS,
				     breaker->open_count++);
	open_breaker(breaker, now_ms, (uint32_t)backoff_jitter_down(ms, rand));
	return true;
}

void breaker_record_cancel(struct circuit_breaker *breaker)
{
	breaker->trial = false;
}
