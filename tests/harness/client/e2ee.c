/* `quipu-harness e2ee`: measures the CPU time that a device spends on one encrypted message,
 * including its in-memory database and its system calls.
 *
 * There are two sides, each a pool of devices with its own event loop. Only one side runs at a
 * time, which separates the cost of sending from that of receiving. In each round, every device
 * of one side sends a message to every device of the other. */
#include "base/alloc.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/device_pool.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"

#include <stdlib.h>
#include <string.h>

#define SIDE_DEVICES 8

struct e2ee_run {
	struct device_pool side[2];
	char *text;
	size_t size;
};

struct cost {
	uint64_t send_us, receive_us, n;
};

static int run_round(struct e2ee_run *run, unsigned sending_side, struct cost *cost, struct err *e)
{
	struct device_pool *from = &run->side[sending_side], *to = &run->side[!sending_side];
	uint64_t n = from->n * to->n, goal = from->sent + n, begin_us = own_cpu_us(), sent_us;
	size_t i;

	for (i = 0; i < n; i++)
		if (pool_send(from, i / to->n, to->devices[i % to->n].account, run->text, run->size,
			      NULL, e))
			return e->code;
	if (pool_wait(from, &from->sent, goal, "acknowledgements", e))
		return e->code;
	sent_us = own_cpu_us();
	if (pool_wait(to, &to->received, goal, "deliveries", e))
		return e->code;
	cost->send_us += sent_us - begin_us;
	cost->receive_us += own_cpu_us() - sent_us;
	cost->n += n;
	return 0;
}

static void report_cost(struct report *r, const char *kind, const struct cost *c)
{
	char name[80];

	snprintf(name, sizeof name, "%s_send_cpu_us", kind);
	report_real(r, name, (double)c->send_us / (double)c->n);
	snprintf(name, sizeof name, "%s_receive_cpu_us", kind);
	report_real(r, name, (double)c->receive_us / (double)c->n);
}

static int measure(struct e2ee_run *run, const struct harness_options *o, struct report *r,
		   struct err *e)
{
	struct cost first = { 0 }, new_chain = { 0 }, same_chain = { 0 };
	unsigned side = 1;
	uint64_t begin_us;

	if (pool_register(&run->side[0], NULL, SIDE_DEVICES, e) ||
	    pool_register(&run->side[1], NULL, SIDE_DEVICES, e) || run_round(run, 0, &first, e))
		return e->code;
	/* A change of direction starts a new ratchet chain, which the next round continues. */
	for (begin_us = bench_now_us();
	     !same_chain.n || seconds_since(begin_us) < o->common.seconds; side = !side)
		if (run_round(run, side, &new_chain, e) || run_round(run, side, &same_chain, e))
			return e->code;
	report_cost(r, "first", &first);
	report_cost(r, "new_chain", &new_chain);
	report_cost(r, "same_chain", &same_chain);
	return 0;
}

int bench_e2ee(const struct harness_options *o)
{
	struct e2ee_run run = { .size = o->common.bytes ? o->common.bytes : 256 };
	struct err e = { 0 };
	struct report r;
	unsigned i;

	run.text = memset(xmalloc(run.size), 'x', run.size);
	for (i = 0; i < 2; i++) {
		run.side[i] = (struct device_pool){ .o = &o->common, .n = SIDE_DEVICES };
		pool_open(&run.side[i]);
	}
	report_init(&r, &o->common, "e2ee");
	report_u64(&r, "bytes", run.size);
	if (measure(&run, o, &r, &e))
		report_fail(&r, "%s", e.msg);
	for (i = 0; i < 2; i++)
		pool_close(&run.side[i]);
	free(run.text);
	return report_end(&r);
}
