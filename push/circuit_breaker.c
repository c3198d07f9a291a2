/* State transitions of the circuit breaker. See circuit_breaker.h. */
#include "push/circuit_breaker.h"
#include "base/backoff.h"

uint32_t gate_enter(struct gate *breaker, uint64_t now_ms, struct rand *rand)
{
	if (now_ms < breaker->until_ms) {
		uint32_t remaining_ms = (uint32_t)(breaker->until_ms - now_ms);

		return remaining_ms +
		       (uint32_t)backoff_jitter_down(GATE_FIRST_MS + remaining_ms / 4, rand);
	}
	if (breaker->trial)
		return GATE_FIRST_MS + (uint32_t)backoff_jitter_down(2 * GATE_FIRST_MS, rand);
	breaker->trial = breaker->rests > 0;
	return 0;
}

void gate_well(struct gate *breaker, uint64_t now_ms)
{
	/* Ignore a late response to a request that was sent before the breaker opened. */
	if (now_ms < breaker->until_ms)
		return;
	*breaker = (struct gate){ 0 };
}

static void open_breaker(struct gate *breaker, uint64_t now_ms, uint32_t ms)
{
	breaker->failures = 0;
	breaker->trial = false;
	if (now_ms + ms > breaker->until_ms)
		breaker->until_ms = now_ms + ms;
}

bool gate_ill(struct gate *breaker, uint64_t now_ms, uint32_t retry_after_ms, struct rand *rand)
{
	bool was_open = now_ms < breaker->until_ms;
	uint32_t ms;

	if (retry_after_ms) {
		breaker->rests += !was_open;
		open_breaker(breaker, now_ms,
			     retry_after_ms < GATE_SAID_MS ? retry_after_ms : GATE_SAID_MS);
		return !was_open;
	}
	if (was_open || (!breaker->trial && ++breaker->failures < GATE_FAILURES))
		return false;
	ms = (uint32_t)backoff_delay(GATE_FIRST_MS, GATE_REST_MS, breaker->rests++);
	open_breaker(breaker, now_ms, (uint32_t)backoff_jitter_down(ms, rand));
	return true;
}

void gate_left(struct gate *breaker)
{
	breaker->trial = false;
}
