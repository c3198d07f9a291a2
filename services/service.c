/* Decodes the commands and queries of a shard and dispatches them to the services. */
#include "services/service.h"
#include "base/assert.h"
#include "services/account/quota.h"
#include "services/chat/chat_impl.h"
#include "services/move.h"

static const struct service_ops *find_service(const struct service_ops *const *list, unsigned type)
{
	while (*list && (*list)->type != type)
		list++;
	return *list;
}

void services_record_appended(struct fsm *m, uint32_t account_flags, uint64_t offset)
{
	const struct service_ops *const *s;

	for (s = m->arg; *s; s++)
		if ((*s)->record_appended)
			(*s)->record_appended(m, account_flags, offset);
}

void services_device_removed(struct fsm *m, uint64_t account, uint32_t device)
{
	const struct service_ops *const *s;

	for (s = m->arg; *s; s++)
		if ((*s)->device_removed)
			(*s)->device_removed(m, account, device);
}

void services_account_erased(struct fsm *m, uint64_t account)
{
	const struct service_ops *const *s;

	for (s = m->arg; *s; s++)
		if ((*s)->account_erased)
			(*s)->account_erased(m, account);
}

static bool find_operation(const struct service_ops *const *services, uint64_t number,
			   struct decoded_operation *out)
{
	for (; (out->service = *services); services++)
		for (const struct operation *const *op = out->service->operations;
		     op && (out->op = *op); op++)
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
	struct decoded_operation d;

	if (cmd[0] != CMD_OPERATION || services_decode(services, &d, cmd, len, NULL))
		return 1;
	return d.level;
}

static bool validate_operation(const void *services, const uint8_t *cmd, size_t len,
			       struct command_cost *cost)
{
	struct decoded_operation d;

	if (services_decode(services, &d, cmd, len, NULL) || d.op->is_query)
		return false;
	cost->needs_space = d.op->flags & NEEDS_SPACE;
	cost->allows_worker = d.op->flags & ALLOWS_WORKER;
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
	return target.caller && !account_caller_active(m, target.caller) ? ST_DEVICE_REMOVED :
									   ST_OK;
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

void service_reply(struct fsm *m, struct result *r, const void *p, size_t n)
{
	AN(!r->records_len);
	buf_put(m->result_data, p, n);
	r->records_len = n;
	r->n_records = n > 0;
}

static bool allows_worker(const void *services, const struct cmd *c)
{
	const struct service_ops *service;

	switch (c->type) {
	case CMD_SEND:
	case CMD_CURSOR:
	case CMD_DEVICE_REMOVE:
		return true;
	case CMD_RETAIN: /* Users can delete their accounts, unless an operator has set a hold. */
		return c->retain.op == RETAIN_ERASE;
	default:
		service = find_service(services, c->type);
		return service && service->allows_worker && c->bytes_len &&
		       service->allows_worker(c);
	}
}

static bool validate_command(const void *services, const uint8_t *cmd, size_t len,
			     struct command_cost *cost)
{
	const struct service_ops *service;
	struct cmd c;

	if (cmd[0] == CMD_OPERATION)
		return validate_operation(services, cmd, len, cost);
	if (cmd_decode(&c, cmd, len, NULL))
		return false;
	cost->allows_worker = allows_worker(services, &c);
	switch (c.type) {
	case CMD_SEND:
		cost->extra_bytes = 0;
		cost->needs_space = true;
		return true;
	case CMD_CURSOR:
		cost->extra_bytes = 0;
		return true;
	case CMD_ACCOUNT_ADD:
	case CMD_DEVICE_ADD:
		cost->needs_space = true;
		return true;
	case CMD_DEVICE_REMOVE:
	case CMD_RETAIN:
		return true;
	default:
		service = find_service(services, c.type);
		return service != NULL;
	}
}

bool service_allows_all(const struct cmd *c)
{
	(void)c;
	return true;
}

static int dispatch_command(struct fsm *m, const struct cmd *c, const uint8_t nonce[16],
			    struct result *r, struct err *e)
{
	const struct service_ops *service;

	switch (c->type) {
	case CMD_SEND:
		return chat_apply_send(m, &c->send, nonce, r, e, &r->status);
	case CMD_CURSOR:
		r->status = account_advance_cursor(m, c);
		return 0;
	case CMD_ACCOUNT_ADD:
		r->status = account_create(m, c->account);
		return 0;
	case CMD_DEVICE_ADD:
		r->status = account_add_device(m, c->account, &r->device);
		r->epoch = r->status ? 0 : DEVICE_FIRST_EPOCH;
		return 0;
	case CMD_DEVICE_REMOVE:
		r->status = account_remove_device(m, c->account, c->device);
		return 0;
	case CMD_RETAIN:
		r->status = chat_apply_retention(m, c, nonce);
		return 0;
	default:
		service = find_service(m->arg, c->type);
		if (!service)
			return err_set(e, ERR_FORMAT, "no service handles command type %u",
				       c->type);
		return service->apply(m, c, nonce, r, e);
	}
}

static bool serves_command(const struct fsm *m, const struct cmd *c)
{
	const struct service_ops *service;
	uint64_t key;

	if (c->type == CMD_SEND)
		return fsm_key_writable(m, c->send.to);
	service = find_service(m->arg, c->type);
	key = service && service->command_key ? service->command_key(c) : c->account;
	return !key || fsm_key_writable(m, key);
}

static bool serves_query(const struct fsm *m, const struct query *q)
{
	const struct service_ops *service = find_service(m->arg, q->type);
	uint64_t key = service && service->query_key ? service->query_key(q) : q->account;

	return !key || fsm_key_readable(m, key);
}

static int apply_command(struct fsm *m, const uint8_t *cmd, size_t len, const uint8_t nonce[16],
			 struct fsm_result *packed, struct err *e)
{
	struct result r = { .shard = m->shard };
	struct cmd c;
	int rv;

	if (cmd[0] == CMD_OPERATION)
		return apply_operation(m, cmd, len, nonce, packed, e);
	rv = cmd_decode(&c, cmd, len, e);
	if (!rv)
		rv = serves_command(m, &c) ? dispatch_command(m, &c, nonce, &r, e) :
					     chat_apply_moved(m, &c, &r, e);
	result_pack(packed, &r, m->result_data);
	return rv;
}

int services_query_local(struct fsm *m, const struct query *q, struct result *r, struct buf *out,
			 struct err *e)
{
	const struct service_ops *service = find_service(m->arg, q->type);
	int rv;

	*r = (struct result){ .shard = m->shard };
	buf_clear(out);
	if (q->type == QUERY_ACCOUNT || q->type == QUERY_PAGE)
		rv = inbox_query(m, q, r, out, e);
	else if (service)
		rv = service->query(m, q, r, out, e);
	else
		rv = err_set(e, ERR_FORMAT, "no service handles query type %u", q->type);
	r->records = out->data;
	r->records_len = out->len;
	return rv ? rv : store_check(m->store, e);
}

static int execute_query(struct fsm *m, const uint8_t *query, size_t len, struct fsm_result *packed,
			 struct buf *out, struct err *e)
{
	struct result r;
	struct query q;
	int rv;

	if (query[0] == CMD_OPERATION)
		return query_operation(m, query, len, packed, out, e);
	if (!query_parse(&q, query, len))
		return err_set(e, ERR_FORMAT, "cannot decode query: wrong length or invalid field");
	if (!serves_query(m, &q)) {
		packed->status = ST_MOVED;
		return 0;
	}
	rv = services_query_local(m, &q, &r, out, e);
	result_pack(packed, &r, out);
	return rv;
}

static bool validate_query(const uint8_t *query, size_t len)
{
	struct query q;

	return query[0] == CMD_OPERATION || !query_decode(&q, query, len, NULL);
}

/* Sends depend on account lookups, so these must not wait behind pages of messages. */
static bool query_is_cheap(unsigned type)
{
	return type == QUERY_ACCOUNT;
}

const struct fsm_ops services_fsm = {
	.validate = validate_command,
	.apply = apply_command,
	.query = execute_query,
	.command_level = command_level,
	.validate_query = validate_query,
	.query_is_cheap = query_is_cheap,
	.validate_settings = quota_settings_valid,
	.retention = &chat_retention,
	.move = &services_move_ops,
};
