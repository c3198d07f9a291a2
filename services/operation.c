/* The sender's side of a shard command or query: encodes the request, and decodes the response. */
#include "services/operation.h"

#define TABLE "services/operation.tbl"
#include "base/codec/schema_define.inc"

struct cmd operation_cmd(struct op_call call, struct buf *out)
{
	size_t start = out->len;

	buf_u8(out, CMD_OPERATION);
	buf_varint(out, call.op->number);
	schema_encode(out, call.op->request(), call.request);
	return (struct cmd){ .type = CMD_OPERATION,
			     .op = call.op,
			     .account = call.op->target(call.request).key,
			     .bytes = out->data + start,
			     .bytes_len = (uint32_t)(out->len - start) };
}

int operation_response(const struct operation *op, int err, const struct fsm_result *result,
		       void *response)
{
	/* As `err`, ERR_FORMAT only means that the leader refused to propose the request. */
	int status = err == ERR_FORMAT ? ST_BAD_REQUEST : err ? err : result->status;
	struct schema_reader reader = { .skip_unknown = true };
	bool decoded = false;

	/* A request that is rejected before it reaches its handler has only a status. */
	if (!err && result->len) {
		reader.in = cursor_of(result->data, result->len);
		decoded = !schema_read_all(&reader, op->response(), response);
		if (!decoded)
			status = op->is_query ? ERR_FORMAT : ERR_UNKNOWN_OUTCOME;
	}
	if (!decoded)
		memset(response, 0, op->response()->size);
	memcpy(response, &status, sizeof status);
	return status;
}

void operation_complete(struct op_call call, void *arg, int err, const struct fsm_result *result)
{
	union schema_storage response;

	if (!call.cb)
		return;
	operation_response(call.op, err, result, &response);
	call.op->invoke_callback(call.cb, arg, &response);
}
