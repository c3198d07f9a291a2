/* Sends the requests of key_search.h. */
#include "client/account/key_search.h"

#include <string.h>

#define ATTEMPTS_MAX 8 /* of a search that others keep superseding */

void search_fail_with_alarm(struct search_op *op, const char *reason)
{
	struct quipu *q = op->common.q;
	uint64_t account = keylog_label_account(&op->search.query.label);

	op->alarmed = true;
	if (account && account != q->account)
		key_log_distrust(q->sessions, account, reason);
	else
		key_log_alarm(q->sessions, reason);
	runtime_op_fail(&op->common, QUIPU_ERR_VERIFY, "alarm", "%s: %s", op->action, reason);
}

/* ---- Labels ------------------------------------------------------------------------------ */

static void send_search(struct search_op *op, struct keylog_label label, uint32_t first);

static void on_search_response(struct runtime_op *common, const struct runtime_response *r)
{
	struct search_op *op = (struct search_op *)common;
	struct key_log_answer answer;
	enum key_log_verdict verdict;
	struct err e = { 0 };

	if (strcmp(r->problem, "not-cosigned") == 0) {
		op->not_cosigned = true;
		runtime_op_fail(common, QUIPU_ERR_SERVER, r->problem, "%s: %s", op->action,
				quipu_explain(r->problem));
		return;
	}
	if (r->status != 200) {
		runtime_op_fail_response(common, r, op->action);
		return;
	}
	verdict = key_log_verify(common->q->sessions, &op->search,
				 bytes_of(client_response_body(r->http), (size_t)r->http->length),
				 &answer, &e);
	if (verdict == KEY_LOG_PROVEN)
		op->done(op, &answer);
	else if (verdict == KEY_LOG_CONTRADICTED)
		search_fail_with_alarm(op, e.msg);
	else if (verdict == KEY_LOG_SUPERSEDED && ++op->attempts < ATTEMPTS_MAX)
		send_search(op, op->search.query.label, op->search.query.first);
	else
		runtime_op_fail(common, QUIPU_ERR_SERVER, "no-recent-proof", "%s: %s", op->action,
				e.msg);
	buf_release(&answer.storage);
}

static void send_search(struct search_op *op, struct keylog_label label, uint32_t first)
{
	char path[KEY_LOG_PATH_SIZE];

	key_log_prepare(op->common.q->sessions, &op->search, label, first);
	key_log_format_path(&op->search, path);
	runtime_op_request(&op->common, &(struct runtime_request){ .method = "GET", .path = path },
			   on_search_response);
}

void search_label(struct search_op *op, struct keylog_label label, uint32_t first,
		  search_done *done)
{
	op->done = done;
	op->attempts = 0;
	send_search(op, label, first);
}

/* ---- Phone numbers ----------------------------------------------------------------------- */

static void on_evaluated(struct runtime_op *common, const struct runtime_response *r)
{
	struct search_op *op = (struct search_op *)common;
	const json_t *elements = json_object_get(r->json, "elements");
	struct oprf_batch *batch = &op->discovery.batch;
	bool valid = json_get_bytes(json_object_get(r->json, "proof"), batch->proof, OPRF_PROOF);

	for (size_t i = 0; valid && i < batch->n; i++)
		valid = json_get_bytes(json_array_get(elements, i), batch->evaluated[i],
				       OPRF_ELEMENT);
	if (!r->ok)
		runtime_op_fail_response(common, r, op->action);
	else if (!valid)
		runtime_op_fail(common, QUIPU_ERR_SERVER, "find", "%s: malformed server response",
				op->action);
	else if (!discovery_finalize(&op->discovery, op->oprf_key))
		search_fail_with_alarm(op, "the server looked up a phone number with a key that is "
					   "not in the key log");
	else
		op->evaluated(op);
}

static void on_oprf_key(struct search_op *op, const struct key_log_answer *answer)
{
	struct runtime_request request = { .method = "POST", .path = "/v1/discovery/evaluate" };
	const struct oprf_batch *batch = &op->discovery.batch;
	json_t *elements = json_array();

	memcpy(op->oprf_key, keylog_last_value(&answer->proof), sizeof op->oprf_key);
	for (size_t i = 0; i < batch->n; i++)
		json_array_append_new(elements, json_bytes(batch->blinded[i], OPRF_ELEMENT));
	request.json = json_pack("{s:o}", "elements", elements);
	runtime_op_request(&op->common, &request, on_evaluated);
}

void search_evaluate_numbers(struct search_op *op, void (*done)(struct search_op *op))
{
	op->evaluated = done;
	search_label(op, (struct keylog_label){ .kind = KEYLOG_OPRF_KEY }, 0, on_oprf_key);
}
