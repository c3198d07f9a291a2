/* Decodes the commands and queries of a shard and dispatches them to the services. */
#include "services/account/account_fsm.h"
#include "services/account/quota.h"
#include "services/chat/retention.h"
#include "services/chat/send.h"
#include "services/dispatch/dispatch.h"
#include "services/dispatch/move.h"

static bool find_operation(const struct service_ops *const *services, uint64_t number,
			   struct decoded_operation *out)
{
	for (; (out->service = *services); services++)
		for (const struct operation *const *op = out->service->operations; (out->op = *op);
		     op++)
			if (out->op->number == number)
				return true;
	return false;
}

int services_decode(const struct service_ops *const *services, struct decoded_operation *out,
		    const uint8_t *p, size_t n, struct err *e)
{
	struct schema_reader reader = { .in = cursor_of(p, n), .err = e };
	uint8_t type = cursor_u8(&reader.in);
	uint64_t number = cursor_varint(&reader.in);
	int rv;

	if (type != CMD_OPERATION || !find_operation(services, number, out))
		return err_set(e, ERR_FORMAT,
			       "cannot decode type %u, operation %llu: it is unknown", type,
			       (unsigned long long)number);
	reader.level = out->op->level;
	rv = schema_read_all(&reader, out->op->request(), &out->request);
	out->level = reader.level;
	return rv;
}

static uint32_t command_level(const void *services, const uint8_t *cmd, size_t len)
{
	if (cmd[0] == CMD_OPERATION) {
		struct decoded_operation d; /* declared here, so that a send does not zero it */

		if (!services_decode(services, &d, cmd, len, NULL))
			return d.level;
	}
	return 1;
}

static unsigned worker_roles(const void *services, bool is_query, const uint8_t *request,
			     size_t len)
{
	struct cursor in = cursor_of(request, len);
	uint8_t type = cursor_u8(&in);

	if (type == CMD_OPERATION) {
		struct decoded_operation d;

		if (find_operation(services, cursor_varint(&in), &d))
			return d.op->worker_roles;
	}
	/* A system query has the same type byte. */
	return type == CMD_SEND && !is_query ? ROLE_GATEWAY : NODES_ONLY;
}

static bool validate_operation(const void *services, const uint8_t *cmd, size_t len,
			       struct command_cost *cost)
{
	struct decoded_operation d;

	if (services_decode(services, &d, cmd, len, NULL) || d.op->is_query)
		return false;
	cost->needs_space = d.op->flags & NEEDS_SPACE;
	if (d.op->flags & NO_RECORDS)
		cost->records = cost->extra_bytes = 0;
	if (d.service->cost)
		d.service->cost(d.op, &d.request, cost);
	return true;
}

static int check_target(struct fsm *m, const struct decoded_operation *d)
{
	struct op_target target = d->op->target(&d->request);

	if (target.key &&
	    !(d->op->is_query ? fsm_key_readable(m, target.key) : fsm_key_writable(m, target.key)))
		return ST_MOVED;
	if (target.caller && !account_caller_active(m, target.caller))
		return account_inactive_status(m, target.caller->account, target.caller->device);
	return ST_OK;
}

/* Sets r->status and appends the response to `out`. Returns 0 or a store error. */
static int run_operation(struct fsm *m, const struct decoded_operation *d, const uint8_t *nonce,
			 struct fsm_result *r, struct buf *out, struct err *e)
{
	const struct schema *schema = d->op->response();
	struct op_context ctx = { .nonce = nonce, .err = e };
	union schema_storage response;

	r->status = check_target(m, d);
	if (r->status)
		return 0;
	memset(&response, 0, schema->size);
	r->status = d->op->handle(m, &d->request, &response, &ctx);
	if (r->status >= 0 && schema->n_fields)
		schema_encode(out, schema, &response);
	buf_release(&ctx.scratch);
	return r->status < 0 ? r->status : 0;
}

static int apply_operation(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
			   struct fsm_result *r, struct err *e)
{
	struct decoded_operation d;
	int rv = services_decode(m->arg, &d, cmd, len, e);

	if (!rv && d.op->is_query)
		return err_set(e, ERR_FORMAT, "cannot apply %s: it is a query", d.op->name);
	return rv ? rv : run_operation(m, &d, nonce, r, m->result_data, e);
}

static int query_operation(struct fsm *m, const uint8_t *query, size_t len, struct fsm_result *r,
			   struct buf *out, struct err *e)
{
	struct decoded_operation d;

	if (services_decode(m->arg, &d, query, len, NULL) || !d.op->is_query) {
		r->status = ST_BAD_REQUEST;
		return 0;
	}
	return run_operation(m, &d, NULL, r, out, e);
}

static bool validate_command(const void *services, const uint8_t *cmd, size_t len,
			     struct command_cost *cost)
{
	struct cmd c;

	if (cmd[0] == CMD_OPERATION)
		return validate_operation(services, cmd, len, cost);
	if (cmd_decode(&c, cmd, len, NULL))
		return false;
	cost->needs_space = true;
	cost->extra_bytes = 0;
	return true;
}

static int apply_command(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
			 struct fsm_result *result, struct err *e)
{
	struct send_result r = { .shard = m->shard };
	struct cmd c;
	int rv;

	if (cmd[0] == CMD_OPERATION)
		return apply_operation(m, cmd, len, nonce, result, e);
	rv = cmd_decode(&c, cmd, len, e);
	if (!rv)
		rv = chat_apply_send(m, &c.send, nonce, &r, e);
	result->status = r.status;
	send_result_encode(m->result_data, &r);
	return rv;
}

/* Sends depend on account lookups, so these must not wait behind pages of messages. */
static bool query_is_cheap(const uint8_t *query, size_t len)
{
	return len > 1 && query[0] == CMD_OPERATION && query[1] == account_get_op.number;
}

const struct fsm_ops services_fsm = {
	.validate = validate_command,
	.apply = apply_command,
	.query = query_operation,
	.command_level = command_level,
	.worker_roles = worker_roles,
	.query_is_cheap = query_is_cheap,
	.validate_settings = quota_settings_valid,
	.retention = &chat_retention,
	.move = &services_move_ops,
};
