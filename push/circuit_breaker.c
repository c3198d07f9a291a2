#include "push/circuit_breaker.h"
#include "base/backoff.h"

uint32_t gate_enter(struct gate *g, uint64_t now_ms, struct rand *rand)
{
	if (now_ms < g->until_ms) {
		uint32_t left = (uint32_t)(g->until_ms - now_ms);

		return left + (uint32_t)backoff_jitter_down(GATE_FIRST_MS + left / 4, rand);
	}
	if (g->trial)
		return GATE_FIRST_MS + (uint32_t)backoff_jitter_down(2 * GATE_FIRST_MS, rand);
	g->trial = g->rests > 0;
	return 0;
}

void gate_well(struct gate *g, uint64_t now_ms)
{
	/* An answer to what went before it was shut says nothing. */
	if (now_ms < g->until_ms)
		return;
	*g = (struct gate){ 0 };
}

static void shut(struct gate *g, uint64_t now_ms, uint32_t ms)
{
	g->failures = 0;
	g->trial = false;
	if (now_ms + ms > g->until_ms)
		g->until_ms = now_ms + ms;
}

bool gate_ill(struct gate *g, uint64_t now_ms, uint32_t said_ms, struct rand *rand)
{
	bool was_shut = now_ms < g->until_ms;
	uint32_t ms;

	if (said_ms) {
		g->rests += !was_shut;
		shut(g, now_ms, said_ms < GATE_SAID_MS ? said_ms : GATE_SAID_MS);
		return !was_shut;
	}
	if (was_shut || (!g->trial && ++g->failures < GATE_FAILURES))
		return false;
	ms = (uint32_t)backoff_delay(GATE_FIRST_MS, GATE_REST_MS, g->rests++);
	shut(g, now_ms, (uint32_t)backoff_jitter_down(ms, rand));
	return true;
}

void gate_left(struct gate *g)
{
	g->trial = false;
}
