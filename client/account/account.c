/* The hooks of the account module, and the helpers that its operations share. */
#include "base/alloc.h"
#include "client/account/account.h"
#include "client/content/text.h"
#include "client/runtime/modules.h"

#include <stdlib.h>
#include <string.h>

#define PUBLISH_FAILURES_MAX 6 /* the messenger's backoff spreads them over 8 to 16 seconds */

void account_op_fail(struct core_op *op, const struct quipu_error *error)
{
	core_op_fail(op, error->code, error->name, "%s", error->message);
}

int account_copy_name(struct quipu *q, char out[QUIPU_NAME_MAX + 1], const char *name,
		      struct quipu_op *user)
{
	struct buf b = BUF_INIT;
	struct err e;
	int rv = text_normalize_name(&b, span_text(name ? name : quipu_account(q)->name),
				     QUIPU_NAME_MAX, &e);

	if (rv)
		rv = core_op_reject(user, QUIPU_ERR_INVALID, "name", "cannot set up the device: %s",
				    e.msg);
	else
		memcpy(out, b.data, b.len + 1);
	buf_release(&b);
	return rv;
}

struct key_search {
	const struct vault *vault;
	struct messenger_contact_info *info;
};

static void on_contact_row(void *arg, const struct client_row *row)
{
	const struct key_search *s = arg;

	messenger_read_contact(s->vault, row, s->info);
}

void account_read_keys(struct quipu *q, uint64_t account, struct messenger_contact_info *info)
{
	struct key_search s = { q->vault, info };

	memset(info, 0, sizeof *info);
	if (q->messenger)
		messenger_get_contact(q->messenger, account, info);
	else if (account != DB_ANY_ID)
		db_store_rows(q->db, messenger_contact_table(), account, on_contact_row, &s);
}

/* ---- Waiting for the messenger ----------------------------------------------------------- */

void account_await_publication(struct account_op *op, const char *error,
			       void (*next)(struct account_op *op))
{
	op->publish_error = error;
	op->next = next;
	messenger_retry_publication(op->core.q->messenger);
	core_wake(op->core.q);
}

void account_op_poll(struct core_op *core)
{
	struct account_op *op = (struct account_op *)core;
	struct messenger *m = core->q->messenger;
	const char *error = op->publish_error;
	struct quipu_error reason;
	unsigned status;

	if (!error)
		return;
	if (quipu_state(core->q, &reason) == QUIPU_STATE_STOPPED) {
		account_op_fail(core, &reason);
	} else if (messenger_unlisted(m)) {
		core_op_fail(core, QUIPU_ERR_DENIED, "not-linked",
			     "%s: this device is not on the account's device list", error);
	} else if (messenger_published(m)) {
		op->publish_error = NULL;
		op->next(op);
	} else if (messenger_publish_failures(m, &status) < PUBLISH_FAILURES_MAX) {
		return;
	} else if (status) {
		core_op_fail(core, QUIPU_ERR_SERVER, "publish",
			     "%s: the key directory returned HTTP status %u", error, status);
	} else {
		core_op_fail(core, QUIPU_ERR_NETWORK, "network", "%s: no gateway responded", error);
	}
}

/* ---- Hooks ------------------------------------------------------------------------------- */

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
	if (!core_wants_connection(q) || !core_caught_up(q))
		return;
	snapshot_poll(q);
	settings_poll(q);
}

/* Other users cannot write to this device until its keys are published. */
static bool is_busy(struct quipu *q)
{
	const struct messenger *m = q->messenger;
	unsigned status;

	return q->account_module->snapshot.running ||
	       (m && !messenger_published(m) && !messenger_unlisted(m) &&
		!messenger_publish_failures(m, &status));
}

const struct core_module account_module = {
	.open = open_module,
	.close = close_module,
	.poll = poll_module,
	.deadline_us = snapshot_deadline_us,
	.busy = is_busy,
};
