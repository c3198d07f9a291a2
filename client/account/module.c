/* The hooks of libquipu's account module, which drive its background work. */
#include "base/alloc.h"
#include "client/account/account.h"

#include <stdlib.h>

static void open_module(struct quipu *q)
{
	q->account_module = xcalloc(1, sizeof *q->account_module);
}

static void close_module(struct quipu *q)
{
	registration_discard(q->account_module);
	link_discard(q->account_module);
	free(q->account_module);
}

static void poll_module(struct quipu *q)
{
	if (!runtime_wants_connection(q) || !runtime_caught_up(q))
		return;
	snapshot_poll(q);
	settings_poll(q);
}

/* Other users cannot write to this device until its keys are published. */
static bool is_busy(struct quipu *q)
{
	const struct session_manager *m = q->sessions;
	unsigned status;

	return q->account_module->snapshot.running ||
	       (m && !sessions_published(m) && !sessions_unlisted(m) &&
		!sessions_publish_failures(m, &status));
}

const struct runtime_module account_module = {
	.open = open_module,
	.close = close_module,
	.poll = poll_module,
	.deadline_us = snapshot_deadline_us,
	.busy = is_busy,
};
