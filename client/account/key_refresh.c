/* quipu_refresh_keys(): looks up an account's latest device list on request. */
#include "client/account/account.h"

#include <inttypes.h>

struct lookup_op {
	struct runtime_op common;
	uint64_t account;
	enum { LOOKUP_DUE, LOOKUP_RUNNING, LOOKUP_DONE } state;
};

static void poll_lookup(struct runtime_op *common)
{
	struct lookup_op *op = (struct lookup_op *)common;
	struct quipu *q = common->q;
	struct sessions_peer_info info;

	if (op->state == LOOKUP_DUE &&
	    (op->account != q->account || !account_awaits_publication(q))) {
		op->state = LOOKUP_RUNNING;
		sessions_lookup(q->sessions, op->account);
		runtime_wake(q);
	}
	if (op->state != LOOKUP_RUNNING || sessions_lookup_pending(q->sessions, op->account))
		return;
	op->state = LOOKUP_DONE;
	sessions_get_peer(q->sessions, op->account, &info);
	if (op->account == q->account && sessions_unlisted(q->sessions))
		account_fail_unlisted(common);
	else if (info.known)
		runtime_op_succeed(common);
	else if (info.unproven)
		runtime_op_fail(common, QUIPU_ERR_VERIFY, "unproven",
				"the device list of %s failed key transparency verification",
				quipu_name(q, op->account));
	else
		runtime_op_fail(common, QUIPU_ERR_NOT_FOUND, "no-keys",
				"%s has not published any encryption keys",
				quipu_name(q, op->account));
}

/* The session manager forgets its lookups when another process takes the device. */
static void resume_lookup(struct runtime_op *common)
{
	struct lookup_op *op = (struct lookup_op *)common;

	if (op->state == LOOKUP_RUNNING)
		op->state = LOOKUP_DUE;
	runtime_wake(common->q);
}

int quipu_refresh_keys(struct quipu *q, uint64_t account, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct lookup_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .resume = resume_lookup,
						     .poll = poll_lookup };
	struct lookup_op *op;

	if (!account || quipu_is_group(account))
		return runtime_op_reject(
			user, QUIPU_ERR_INVALID, "account",
			"cannot fetch the keys of %016" PRIx64 ": it is not an account", account);
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	op->account = account;
	runtime_wake(q);
	return QUIPU_OK;
}
