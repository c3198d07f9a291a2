/* Converts between typed requests and the byte strings that the consensus layer carries. */
#include "services/client.h"

static void on_result(struct shard_call *raw, int status, const struct fsm_result *packed)
{
	struct service_call *call = raw->arg;
	struct result r;

	if (!status && !result_unpack(&r, packed))
		status = ERR_UNKNOWN_OUTCOME;
	call->cb(call, status, status ? NULL : &r);
}

void service_propose(struct shard_client *client, uint32_t shard, const struct cmd *cmd,
		     struct service_call *call)
{
	struct buf *request = shard_client_request_buffer(client);

	cmd_encode(request, cmd);
	call->raw.cb = on_result;
	call->raw.arg = call;
	shard_client_propose(client, shard, request->data, request->len, &call->raw);
}

void service_query(struct shard_client *client, uint32_t shard, const struct query *q,
		   struct service_call *call)
{
	struct buf *request = shard_client_request_buffer(client);

	query_encode(request, q);
	call->raw.cb = on_result;
	call->raw.arg = call;
	shard_client_query(client, shard, request->data, request->len, &call->raw);
}

void service_cancel(struct shard_client *client, struct service_call *call)
{
	shard_client_cancel(client, &call->raw);
}
