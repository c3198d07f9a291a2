/* Synchronizes the snapshot of the account state (client/sessions/account_state.h) with the
 * server, using ETags for optimistic concurrency control. This happens once a day and during
 * linking. */
#include "client/account/account.h"
#include "client/runtime/if_match.h"
#include "client/sessions/account_state.h"

#include <stdio.h>

#define CHECK_INTERVAL_US (3600ull * 1000000)
#define OVERDUE_RETRY_US 60000000
#define REQUEST_DELAY_US 5000000 /* lets the delta that caused a request be acknowledged first */

static void fetch_snapshot(struct account_op *op);

static void finish_sync(struct account_op *op)
{
	account_state_snapshot_checked(op->common.q->sessions);
	op->next(op);
}

static void abandon_sync(struct account_op *op, int code, const char *cause)
{
	/* An outage is reported by the connection state. */
	if (code != QUIPU_ERR_NETWORK)
		runtime_warn(op->common.q, code, "account-state",
			     "cannot sync the account state: %s", cause);
	op->next(op);
}

static void abandon_after_response(struct account_op *op, const struct runtime_response *r)
{
	char cause[80];

	if (!account_state_snapshot_overdue(op->common.q->sessions))
		account_state_request_snapshot(op->common.q->sessions);
	snprintf(cause, sizeof cause, "HTTP status %u %.40s", r->status, r->problem);
	abandon_sync(op, r->status ? QUIPU_ERR_SERVER : QUIPU_ERR_NETWORK, cause);
}

static void on_uploaded(struct runtime_op *common, const struct runtime_response *r)
{
	struct account_op *op = (struct account_op *)common;

	if (r->ok)
		finish_sync(op);
	else if (r->status == 412 && ++op->snapshot_attempts < IF_MATCH_CONFLICTS_MAX)
		fetch_snapshot(op);
	else
		abandon_after_response(op, r);
}

static void upload_snapshot(struct account_op *op, const struct runtime_response *fetched)
{
	char headers[IF_MATCH_SIZE];
	struct runtime_request request = { .method = "PUT",
					   .path = "/v1/state",
					   .headers = headers };
	struct buf encrypted = BUF_INIT;

	if (!if_match_headers(headers, fetched)) {
		abandon_sync(op, QUIPU_ERR_SERVER, "the response has no valid ETag");
		return;
	}
	account_state_on_uploading(op->common.q->sessions);
	account_state_export_snapshot(op->common.q->sessions, &encrypted);
	request.json = json_pack("{s:o}", "state", json_bytes(encrypted.data, encrypted.len));
	buf_release(&encrypted);
	runtime_op_request(&op->common, &request, on_uploaded);
}

static int merge_snapshot(struct session_manager *m, const json_t *response, bool *needs_upload,
			  struct err *e)
{
	struct buf b = BUF_INIT;
	int rv;

	if (json_get_buf(json_object_get(response, "state"), &b))
		rv = account_state_merge_snapshot(m, b.data, b.len, needs_upload, e);
	else
		rv = err_set(e, ERR_FORMAT, "response field \"state\" is missing or not base64url");
	buf_release(&b);
	/* The state key has changed. Every device then synchronizes, so no state is lost. */
	if (rv == ERR_CHECKSUM) {
		*needs_upload = true;
		return 0;
	}
	return rv;
}

static void on_fetched(struct runtime_op *common, const struct runtime_response *r)
{
	struct account_op *op = (struct account_op *)common;
	bool needs_upload = true;
	struct err e;

	if (!r->ok && r->status != 404)
		abandon_after_response(op, r);
	else if (r->ok && merge_snapshot(common->q->sessions, r->json, &needs_upload, &e))
		abandon_sync(op, QUIPU_ERR_VERIFY, e.msg);
	else if (needs_upload)
		upload_snapshot(op, r);
	else
		finish_sync(op);
}

static void fetch_snapshot(struct account_op *op)
{
	runtime_op_request(&op->common,
			   &(struct runtime_request){ .method = "GET", .path = "/v1/state" },
			   on_fetched);
}

void snapshot_sync(struct account_op *op, void (*next)(struct account_op *op))
{
	op->next = next;
	op->snapshot_attempts = 0;
	fetch_snapshot(op);
}

/* ---- The daily synchronization ----------------------------------------------------------- */

static void finish_daily(struct account_op *op)
{
	runtime_op_succeed(&op->common);
}

/* A linked device fetches its device list first, because it may have missed a new state key. */
static void start_daily(struct runtime_op *op)
{
	((struct account_op *)op)->next = NULL;
	if (!sessions_is_primary(op->q->sessions))
		sessions_lookup(op->q->sessions, op->q->account);
	runtime_wake(op->q);
}

static void poll_daily(struct runtime_op *common)
{
	struct account_op *op = (struct account_op *)common;
	struct session_manager *m = common->q->sessions;
	bool linked = !sessions_is_primary(m);

	if (op->next)
		return;
	if (linked && sessions_lookup_failed(m, common->q->account))
		finish_daily(op); /* it stays due */
	else if (!linked || !sessions_lookup_pending(m, common->q->account))
		snapshot_sync(op, finish_daily);
}

static void release_daily(struct runtime_op *op)
{
	op->q->account_module->snapshot.running = false;
}

static const struct runtime_op_type daily_type = {
	.size = sizeof(struct account_op),
	.needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
	.resume = start_daily,
	.poll = poll_daily,
	.release = release_daily,
};

/* A delay would let a short-lived process exit with state that only this device has. */
void snapshot_on_restore(struct quipu *q)
{
	account_state_take_snapshot_request(q->sessions);
	q->account_module->snapshot.check_us = 0;
}

void snapshot_poll(struct quipu *q)
{
	struct account *a = q->account_module;
	uint64_t now_us = clock_us(q->clock);
	struct runtime_op *op;

	if (!a->snapshot.running && account_state_take_snapshot_request(q->sessions))
		a->snapshot.check_us = now_us + REQUEST_DELAY_US;
	if (now_us < a->snapshot.check_us)
		return;
	a->snapshot.check_us = now_us + (account_state_snapshot_overdue(q->sessions) ?
						 OVERDUE_RETRY_US :
						 CHECK_INTERVAL_US);
	if (a->snapshot.running || !account_state_snapshot_due(q->sessions))
		return;
	op = runtime_op_start(q, &daily_type, NULL);
	if (!op)
		return;
	a->snapshot.running = true;
	start_daily(op);
}
