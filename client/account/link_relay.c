/* The HTTP requests that both sides of linking share. See link_relay.h. */
#include "base/codec/base64.h"
#include "client/account/link_relay.h"
#include "client/content/text.h"

#include <stdio.h>

#define POLL_QUERY "?wait=8&for=" /* in seconds; below the timeout of a request */
#define LIFETIME_US 300000000	  /* of a link request, from its last message */
#define RETRY_MS 2000

static_assert(LINKING_NAME_MAX == QUIPU_NAME_MAX &&
		      sizeof((struct quipu_link){ 0 }.account_name) == QUIPU_NAME_MAX + 1,
	      "the API and the format must have the same limit");

void link_relay_path(const struct link_op *op, const char *separator, const char *name,
		     char path[LINK_PATH_SIZE])
{
	struct buf id = BUF_INIT;

	base64url_put(&id, op->channel.code.id, LINKING_ID);
	snprintf(path, LINK_PATH_SIZE, "/v1/devices/link/%.*s%s%s", (int)id.len,
		 (const char *)id.data, separator, name);
	buf_release(&id);
}

static void begin(struct link_op *op, const char *name, void (*next)(struct link_op *op))
{
	op->name = name;
	op->next = next;
	op->deadline_us = clock_us(op->base.common.q->clock) + LIFETIME_US;
}

void link_relay_fail(struct runtime_op *op, const struct runtime_response *r)
{
	if (strcmp(r->problem, "forbidden") == 0)
		runtime_op_fail(op, QUIPU_ERR_DENIED, "refused",
				"cannot link device: the link was refused on one of the devices");
	else
		runtime_op_fail_response(op, r, "cannot link device");
}

/* Returns false after failing the operation. */
static bool may_repeat(struct link_op *op, const struct runtime_response *r)
{
	struct runtime_op *common = &op->base.common;
	bool temporary = r->ok || client_status_is_transient(r->status);

	if (temporary && clock_us(common->q->clock) < op->deadline_us)
		return true;
	if (op->on_failure)
		op->on_failure(op, r);
	else if (r->ok || r->status == 404)
		runtime_op_fail(common, QUIPU_ERR_TIMEOUT, "link",
				"cannot link device: the link code has expired before the link was "
				"confirmed on both devices");
	else
		link_relay_fail(common, r);
	return false;
}

static void put_message(struct link_op *op, uint32_t delay_ms);

/* With 409, the server has another such message. Only the primary device makes several attempts. */
static void on_stored(struct runtime_op *common, const struct runtime_response *r)
{
	struct link_op *op = (struct link_op *)common;

	if (r->ok || (r->status == 409 && strcmp(op->name, "acceptance") != 0))
		op->next(op);
	else if (may_repeat(op, r))
		put_message(op, RETRY_MS);
}

static void put_message(struct link_op *op, uint32_t delay_ms)
{
	char path[LINK_PATH_SIZE];
	const struct runtime_request request = {
		.method = "PUT",
		.path = path,
		.json = json_pack("{s:o}", "message",
				  json_bytes(op->message.data, op->message.len)),
		.anonymous = strcmp(op->name, "acceptance") == 0,
		.repeatable = true,
		.delay_ms = delay_ms,
	};

	link_relay_path(op, "/", op->name, path);
	runtime_op_request(&op->base.common, &request, on_stored);
}

void link_relay_send(struct link_op *op, const char *name, void (*next)(struct link_op *op))
{
	begin(op, name, next);
	put_message(op, 0);
}

static void poll_message(struct link_op *op, uint32_t delay_ms);

static void on_polled(struct runtime_op *common, const struct runtime_response *r)
{
	struct link_op *op = (struct link_op *)common;

	buf_clear(&op->message);
	if (r->ok && json_get_buf(json_object_get(r->json, op->name), &op->message))
		op->next(op);
	else if (may_repeat(op, r))
		poll_message(op, r->ok ? RETRY_MS / 10 : RETRY_MS);
}

static void poll_message(struct link_op *op, uint32_t delay_ms)
{
	char path[LINK_PATH_SIZE];
	const struct runtime_request request = {
		.method = "GET", .path = path, .anonymous = true, .delay_ms = delay_ms
	};

	link_relay_path(op, POLL_QUERY, op->name, path);
	runtime_op_request(&op->base.common, &request, on_polled);
}

void link_relay_receive(struct link_op *op, const char *name, void (*next)(struct link_op *op))
{
	begin(op, name, next);
	poll_message(op, 0);
}

void link_relay_release(struct runtime_op *op)
{
	buf_release(&((struct link_op *)op)->message);
}

void link_relay_reject(struct link_op *op, int rv)
{
	runtime_op_fail(&op->base.common, QUIPU_ERR_VERIFY, "link",
			"cannot link device: the other device's %s %s", op->name,
			rv == ERR_FORMAT ? "is malformed" : "failed authentication");
}

/* A pasted code may have white space around it. */
bool link_relay_parse_code(struct link_op *op, const char *text)
{
	int rv;

	text += strspn(text, " \t\r\n");
	rv = linking_code_parse(&op->channel.code, bytes_of(text, strcspn(text, " \t\r\n")));
	if (rv)
		runtime_op_fail(
			&op->base.common, QUIPU_ERR_INVALID, "code", "cannot link device: %s",
			rv == ERR_VERSION ? "the link code is from another version of Quipu" :
					    "invalid link code");
	return rv == 0;
}

/* With 404, the request has expired, which has the same effect. */
static void on_refused(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok || r->status == 404)
		runtime_op_succeed(op);
	else
		runtime_op_fail_response(op, r, "cannot refuse the link");
}

int quipu_link_refuse(struct quipu *q, const char *code, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct link_op) };
	struct link_op *op = runtime_op_start(q, &type, user);
	char path[LINK_PATH_SIZE];
	const struct runtime_request request = {
		.method = "DELETE", .path = path, .anonymous = true, .repeatable = true
	};

	if (!op)
		return user->error.code;
	link_discard(q->account_module);
	if (link_relay_parse_code(op, code)) {
		link_relay_path(op, "", "", path);
		runtime_op_request(&op->base.common, &request, on_refused);
	}
	return QUIPU_OK;
}

static bool copy_name(char out[QUIPU_NAME_MAX + 1], const char *name)
{
	struct buf b = BUF_INIT;
	bool valid = text_normalize_name(&b, bytes_text(name), QUIPU_NAME_MAX, NULL) == 0;

	if (valid)
		memcpy(out, b.data, b.len + 1);
	buf_release(&b);
	return valid;
}

bool link_describe(const struct linking_channel *c, struct quipu_link *link)
{
	*link = (struct quipu_link){ .account = c->offer.account };
	linking_digits(c, link->digits);
	return copy_name(link->device_name, c->code.name) &&
	       copy_name(link->account_name, c->offer.name);
}
