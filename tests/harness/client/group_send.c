/* `quipu-harness group-send`: measures the CPU time that devices spend on a group's messages,
 * including their in-memory databases and their system calls. The sender and the other members are
 * pools of which only one runs at a time. */
#include "base/minmax.h"
#include "client/quipu_groups.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/device_pool.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"

#define MEMBERS 1024
#define ADDED_AT_ONCE 256
#define MESSAGES 500
#define BATCH 20

struct group_run {
	struct device_pool sender, others;
	uint64_t group;
	uint64_t send_us, receive_us;
};

static int sync_device(struct device_pool *pool, size_t i, struct err *e)
{
	struct quipu_op op = { 0 };

	quipu_sync(pool->devices[i].q, &op);
	return pool_wait_op(pool, i, &op, e);
}

/* Only the first member stays, and it accepts the sender. The others must have keys, no more. */
static int register_members(struct group_run *run, struct err *e)
{
	struct quipu_error error;

	if (pool_register(&run->sender, NULL, 1, e) ||
	    pool_register(&run->others, NULL, run->others.n, e))
		return e->code;
	for (size_t i = 1; i < run->others.n; i++)
		pool_close_device(&run->others, i);
	if (pool_check(quipu_set_contact(run->others.devices[0].q, run->sender.devices[0].account,
					 "sender", &error),
		       &error, e))
		return e->code;
	return sync_device(&run->others, 0, e);
}

static int create_group(struct group_run *run, struct err *e)
{
	struct quipu *q = run->sender.devices[0].q;
	uint64_t ids[ADDED_AT_ONCE];

	for (size_t at = 0; at < run->others.n; at += ADDED_AT_ONCE) {
		size_t n = min_u64(run->others.n - at, ADDED_AT_ONCE);
		struct quipu_op op = { 0 };

		for (size_t i = 0; i < n; i++)
			ids[i] = run->others.devices[at + i].account;
		if (at)
			quipu_group_add(q, run->group, ids, n, &op);
		else
			quipu_group_create(q, "bench", NULL, ids, n, &run->group, &op);
		if (pool_wait_op(&run->sender, 0, &op, e))
			return e->code;
	}
	return 0;
}

/* Sends one message at a time, as a user does. */
static int send_batch(struct group_run *run, unsigned n, struct err *e)
{
	static const char text[] = "Shall we meet at the station at half past six?";
	uint64_t begin_us = own_cpu_us(), sent_us;

	while (n--)
		if (pool_send(&run->sender, 0, run->group, text, sizeof text - 1, NULL, e) ||
		    pool_wait(&run->sender, &run->sender.sent, run->sender.sent + 1,
			      "acknowledgements", e))
			return e->code;
	if (sync_device(&run->sender, 0, e))
		return e->code;
	sent_us = own_cpu_us();
	if (pool_wait(&run->others, &run->others.received, run->sender.sent, "deliveries", e))
		return e->code;
	run->send_us += sent_us - begin_us;
	run->receive_us += own_cpu_us() - sent_us;
	return 0;
}

static int measure(struct group_run *run, struct report *r, struct err *e)
{
	uint64_t begin_us;

	if (register_members(run, e))
		return e->code;
	begin_us = own_cpu_us();
	if (create_group(run, e) || send_batch(run, 1, e))
		return e->code;
	report_real(r, "create_and_first_cpu_ms",
		    (double)(own_cpu_us() - begin_us - run->receive_us) / 1000);
	run->send_us = run->receive_us = 0;
	for (unsigned i = 0; i < MESSAGES / BATCH; i++)
		if (send_batch(run, BATCH, e))
			return e->code;
	report_real(r, "send_cpu_us", (double)run->send_us / MESSAGES);
	report_real(r, "receive_cpu_us", (double)run->receive_us / MESSAGES);
	return 0;
}

int bench_group_send(const struct harness_options *o)
{
	size_t members = o->common.connections ? max_u64(o->common.connections, 2) : MEMBERS;
	struct group_run run = { .sender = { .o = &o->common, .n = 1 },
				 .others = { .o = &o->common, .n = members - 1 } };
	struct err e = { 0 };
	struct report r;

	pool_open(&run.sender);
	pool_open(&run.others);
	report_init(&r, &o->common, "group-send");
	report_u64(&r, "members", members);
	if (measure(&run, &r, &e))
		report_fail(&r, "%s", e.msg);
	pool_close(&run.sender);
	pool_close(&run.others);
	return report_end(&r);
}
