/* The steps and helpers that the operations of libquipu's account module share. */
#include "client/account/account.h"
#include "client/content/text.h"
#include "client/runtime/runtime.h"
#include "client/sessions/key_store.h"

#include <string.h>

#define PUBLISH_FAILURES_MAX 6 /* the session manager's backoff spreads them over 8 to 16 seconds */

void account_op_fail(struct runtime_op *op, const struct quipu_error *error)
{
	runtime_op_fail(op, error->code, error->name, "%s", error->message);
}

bool account_op_hand_over(struct account_op *op, struct account_op *successor,
			  const struct quipu_op *attempt)
{
	if (!successor) {
		account_op_fail(&op->common, &attempt->error);
		return false;
	}
	successor->common.user = op->common.user;
	op->common.user = NULL;
	runtime_op_succeed(&op->common);
	return true;
}

int account_copy_name(struct quipu *q, char out[QUIPU_NAME_MAX + 1], const char *name,
		      struct quipu_op *user)
{
	struct buf b = BUF_INIT;
	struct err e;
	int rv = text_normalize_name(&b, bytes_text(name ? name : quipu_account(q)->name),
				     QUIPU_NAME_MAX, &e);

	if (rv)
		rv = runtime_op_reject(user, QUIPU_ERR_INVALID, "name",
				       "cannot set up the device: %s", e.msg);
	else
		memcpy(out, b.data, b.len + 1);
	buf_release(&b);
	return rv;
}

/* ---- Waiting for the session manager ------------------------------------------------------ */

void account_await_publication(struct account_op *op, const char *error,
			       void (*next)(struct account_op *op))
{
	op->publish_error = error;
	op->next = next;
	sessions_retry_publication(op->common.q->sessions);
	runtime_wake(op->common.q);
}

void account_op_poll(struct runtime_op *common)
{
	struct account_op *op = (struct account_op *)common;
	struct session_manager *m = common->q->sessions;
	const char *error = op->publish_error;
	struct quipu_error reason;
	unsigned status;

	if (!error)
		return;
	if (quipu_state(common->q, &reason) == QUIPU_STATE_STOPPED) {
		account_op_fail(common, &reason);
	} else if (sessions_unlisted(m)) {
		runtime_op_fail(common, QUIPU_ERR_DENIED, "not-linked",
				"%s: this device is not on the account's device list", error);
	} else if (sessions_published(m)) {
		if (sessions_is_revoking_invites(m))
			return;
		op->publish_error = NULL;
		op->next(op);
	} else if (sessions_publish_failures(m, &status) < PUBLISH_FAILURES_MAX) {
		return;
	} else if (status) {
		runtime_op_fail(common, QUIPU_ERR_SERVER, "publish",
				"%s: the key directory returned HTTP status %u", error, status);
	} else {
		runtime_op_fail(common, QUIPU_ERR_NETWORK, "network", "%s: no gateway responded",
				error);
	}
}

bool account_awaits_publication(const struct quipu *q)
{
	unsigned status;

	if (sessions_published(q->sessions) || sessions_unlisted(q->sessions))
		return false;
	return !sessions_publish_failures(q->sessions, &status) || status == 0 || status >= 500;
}

void account_fail_unlisted(struct runtime_op *op)
{
	runtime_op_fail(op, QUIPU_ERR_DENIED, "not-linked",
			"this device is not linked to its account: the account's device list does "
			"not contain its keys");
}
