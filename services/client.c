/* Converts between typed requests and the byte strings that the consensus layer carries. */
#include "services/client.h"

static void on_result(struct shard_call *raw, int status, const struct fsm_result *r)
{
	struct service_call *call = raw->arg;

	call->cb(call, status, status ? NULL : r);
}

static void send_request(struct shard_client *client, uint32_t shard, const struct buf *request,
			 bool is_query, struct service_call *call)
{
	call->shard = shard;
	call->raw.cb = on_result;
	call->raw.arg = call;
	if (is_query)
		shard_client_query(client, shard, request->data, request->len, &call->raw);
	else
		shard_client_propose(client, shard, request->data, request->len, &call->raw);
}

static void on_operation_result(struct service_call *call, int status, const struct fsm_result *r)
{
	operation_complete(call->op, call->arg, status, r);
}

void service_start(struct shard_client *client, uint32_t shard, struct op_call op, void *arg,
		   struct service_call *call)
{
	struct buf *request = shard_client_request_buffer(client);

	operation_cmd(op, request);
	call->op = op;
	call->cb = on_operation_result;
	call->arg = arg;
	send_request(client, shard, request, op.op->is_query, call);
}

void service_propose(struct shard_client *client, uint32_t shard, const struct cmd *cmd,
		     struct service_call *call)
{
	struct buf *request = shard_client_request_buffer(client);

	cmd_encode(request, cmd);
	send_request(client, shard, request, cmd->op && cmd->op->is_query, call);
}

void service_query(struct shard_client *client, uint32_t shard, enum system_query_type type,
		   struct service_call *call)
{
	struct buf *request = shard_client_request_buffer(client);

	buf_u8(request, (uint8_t)type);
	send_request(client, shard, request, true, call);
}

void service_commit(struct consumer_task *task, struct op_call op)
{
	operation_cmd(op, consumer_commit_buffer(task));
	consumer_commit(task);
}

void service_cancel(struct shard_client *client, struct service_call *call)
{
	shard_client_cancel(client, &call->raw);
}
