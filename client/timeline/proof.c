/* Fetches the server's proof that a sent message is in its log (docs/reference/audit-api.md). */
#include "client/runtime/runtime.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

struct proof_op {
	struct runtime_op common;
	char **out;
};

static void on_proof(struct runtime_op *common, const struct runtime_response *r)
{
	size_t len;

	if (!r->ok) {
		runtime_op_fail_response(common, r, "cannot fetch the proof of the message");
		return;
	}
	len = r->http->in.len - r->http->header_len;
	*((struct proof_op *)common)->out = memcpy(result_new(len + 1),
						   client_response_body(r->http), len);
	runtime_op_succeed(common);
}

int quipu_get_proof(struct quipu *q, uint64_t message, char **proof, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct proof_op),
						     .needs = RUNTIME_ACTIVE };
	struct quipu_message *m;
	struct quipu_error e;
	struct proof_op *op;
	char path[96];
	bool has_position;

	if (quipu_get_message(q, message, &m, &e))
		return runtime_op_reject(user, e.code, e.name, "%s", e.message);
	has_position = m->author == q->account && m->device == q->device &&
		       m->delivery >= QUIPU_DELIVERY_SENT;
	snprintf(path, sizeof path, "/v1/messages/proof?shard=%u&offset=%" PRIu64, m->shard,
		 m->offset);
	quipu_free(m);
	if (!has_position)
		return runtime_op_reject(
			user, QUIPU_ERR_DENIED, "not-sent",
			"cannot prove the message: it was not sent from this device, "
			"or the server has not acknowledged it");
	op = runtime_op_start(q, &type, user);
	if (!op)
		return user->error.code;
	op->out = proof;
	runtime_op_request(&op->common, &(struct runtime_request){ .method = "GET", .path = path },
			   on_proof);
	return QUIPU_OK;
}
