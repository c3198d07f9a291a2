#include "push/circuit_breaker.h"

/* Half of it for sure, the other half by lot. */
static uint32_t jitter(uint32_t ms, struct rand *rand)
{
	return ms / 2 + (uint32_t)rand_below(rand, ms / 2 + 1);
}

uint32_t gate_enter(struct gate *g, uint64_t now_ms, struct rand *rand)
{
	if (now_ms < g->until_ms) {
		uint32_t left = (uint32_t)(g->until_ms - now_ms);

		return left + jitter(GATE_FIRST_MS + left / 4, rand);
	}
	if (g->trial)
		return GATE_FIRST_MS + jitter(2 * GATE_FIRST_MS, rand);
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
	uint32_t ms = GATE_REST_MS;

	if (said_ms) {
		g->rests += !was_shut;
		shut(g, now_ms, said_ms < GATE_SAID_MS ? said_ms : GATE_SAID_MS);
		return !was_shut;
	}
	if (was_shut || (!g->trial && ++g->failures < GATE_FAILURES))
		return false;
	if (g->rests < 9)
		ms = GATE_FIRST_MS << g->rests;
	g->rests++;
	shut(g, now_ms, jitter(ms < GATE_REST_MS ? ms : GATE_REST_MS, rand));
	return true;
}

void gate_left(struct gate *g)
{
	g->trial = false;
}
