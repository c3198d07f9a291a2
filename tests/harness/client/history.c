/* `quipu-harness history`: creates a device that has many conversations, by exchanging real
 * messages with temporary accounts. The benchmark of the web app links a browser to that device. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "tests/harness/common/commands.h"
#include "tests/harness/common/device_pool.h"
#include "tests/harness/common/traffic.h"
#include "tools/quipu-bench/generator/fleet.h"
#include "tools/quipu-bench/generator/report.h"

#include <inttypes.h>
#include <stdlib.h>

#define MESSAGES_DEFAULT 100000
#define CHATS_DEFAULT 500
#define LONG_CHAT_SHARE 10 /* the first chat gets one message in this many */
#define TURN 4		   /* consecutive messages of one chat that go in the same direction */
#define ROUND 2000	   /* messages in flight */

struct history_run {
	const struct harness_options *o;
	struct device_pool owner, peers;
	struct traffic texts;
	uint64_t *lengths; /* messages so far in each chat */
	uint64_t queued, others;
};

static int add_contact(struct pool_device *device, const struct pool_device *contact,
		       const char *name, struct err *e)
{
	struct quipu_error error;

	return pool_check(quipu_set_contact(device->q, contact->account, name, &error), &error, e);
}

static int introduce(struct history_run *run, struct err *e)
{
	char name[32];
	int rv = 0;

	for (size_t i = 0; !rv && i < run->peers.n; i++) {
		snprintf(name, sizeof name, "Contact %zu", i + 1);
		rv = add_contact(run->owner.devices, &run->peers.devices[i], name, e);
		if (!rv)
			rv = add_contact(&run->peers.devices[i], run->owner.devices, "Owner", e);
	}
	return rv;
}

static int queue_message(struct history_run *run, struct err *e)
{
	const struct corpus_message *m = &run->texts.messages[run->queued % run->texts.n];
	size_t chat = run->queued++ % LONG_CHAT_SHARE ? run->others++ % run->peers.n : 0;
	const void *text = run->texts.bytes.data + m->offset;

	if (run->lengths[chat]++ / TURN % 2)
		return pool_send(&run->peers, chat, run->owner.devices->account, text, m->len, NULL,
				 e);
	return pool_send(&run->owner, 0, run->peers.devices[chat].account, text, m->len, NULL, e);
}

static int await_deliveries(struct history_run *run, struct err *e)
{
	struct stall_detector stall = { 0 };
	uint64_t delivered;

	while ((delivered = run->owner.received + run->peers.received) < run->queued) {
		if (run->owner.faults || run->peers.faults ||
		    !is_progressing(run->owner.o, &stall, delivered))
			return err_set(e, ERR_TIMEOUT,
				       "stopped after %" PRIu64 " of %" PRIu64 " deliveries: %s %s",
				       delivered, run->queued, run->owner.last_error,
				       run->peers.last_error);
		pool_poll(&run->owner, 1);
		pool_poll(&run->peers, 1);
	}
	return 0;
}

static int exchange_round(struct history_run *run, uint64_t n, struct err *e)
{
	struct quipu_error error;
	int rv = 0, status;

	quipu_batch_begin(run->owner.devices->q);
	while (!rv && n--)
		rv = queue_message(run, e);
	status = quipu_batch_end(run->owner.devices->q, &error);
	return rv || pool_check(status, &error, e) ? e->code : await_deliveries(run, e);
}

static int fill(struct history_run *run, uint64_t messages, struct err *e)
{
	struct quipu_op op = { 0 };

	if (traffic_from_options(&run->texts, run->o, e) ||
	    pool_register(&run->peers, NULL, run->peers.n, e) ||
	    pool_register(&run->owner, NULL, 1, e) || introduce(run, e))
		return e->code;
	while (run->queued < messages)
		if (exchange_round(run, min_u64(ROUND, messages - run->queued), e))
			return e->code;
	quipu_sync(run->owner.devices->q, &op);
	return pool_wait_op(&run->owner, 0, &op, e);
}

int bench_history(const struct harness_options *o)
{
	char *directory = xasprintf("%s/history", o->common.data);
	struct history_run run = {
		.o = o,
		.owner = { .o = &o->common, .n = 1, .directory = directory },
		.peers = { .o = &o->common,
			   .n = o->common.connections ? o->common.connections : CHATS_DEFAULT },
	};
	uint64_t begin_us = bench_now_us();
	struct err e = { 0 };
	struct report r;

	run.lengths = xcalloc(run.peers.n, sizeof *run.lengths);
	report_init(&r, &o->common, "history");
	pool_open(&run.owner);
	pool_open(&run.peers);
	if (fill(&run, o->common.messages ? o->common.messages : MESSAGES_DEFAULT, &e))
		report_fail(&r, "%s", e.msg);
	report_u64(&r, "messages", run.queued);
	report_u64(&r, "chats", run.peers.n);
	report_real(&r, "seconds", seconds_since(begin_us));
	pool_close(&run.owner);
	pool_close(&run.peers);
	traffic_release(&run.texts);
	free(run.lengths);
	free(directory);
	return report_end(&r);
}
