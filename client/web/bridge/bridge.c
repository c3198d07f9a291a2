/* Dispatches the web app's calls and libquipu's events to bridge modules, and outputs results. */
#include "client/web/bridge/method.h"

#include <string.h>

#define CALLS_MAX 1024 /* operations in progress */

static const struct bridge_module *const modules[] = {
	&bridge_account,     &bridge_contacts, &bridge_messages, &bridge_events,
	&bridge_attachments, &bridge_backup,   &bridge_calls,	 NULL,
};
#define FOR_EACH_MODULE(m) for (const struct bridge_module *const *m = modules; *m; m++)

static struct list calls = { &calls, &calls };
static unsigned n_calls;

/* ---- Output ------------------------------------------------------------------------------ */

static int append_text(const char *text, size_t size, void *out)
{
	buf_put(out, text, size);
	return 0;
}

static void output(json_t *value)
{
	struct buf text = BUF_INIT;

	if (json_dump_callback(value, append_text, &text, JSON_COMPACT) == 0)
		bridge_output((const char *)text.data, text.len);
	json_decref(value);
	prim_wipe_buf(&text);
}

void bridge_emit(const char *type, json_t *fields)
{
	json_object_set_new(fields, "type", json_string(type));
	output(json_pack("{s:o}", "event", fields));
}

void bridge_forward(struct quipu *q, const struct quipu_event *event)
{
	output(json_pack("{s:o}", "event", json_from_event(q, event)));
}

/* ---- Calls ------------------------------------------------------------------------------- */

static void free_call(struct bridge_call *c)
{
	list_remove(&c->link);
	n_calls--;
	json_decref(c->params);
	quipu_free(c->out);
	quipu_free(c);
}

static void finish(struct bridge_call *c, const struct quipu_error *error)
{
	json_t *response = json_pack("{s:I}", "id", (json_int_t)c->id), *result = NULL;

	if (!error->code && c->method->result)
		result = c->method->result(c);
	if (error->code)
		json_object_set_new(response, "problem", json_from_problem(error));
	else
		json_object_set_new(response, "result", result ? result : json_null());
	free_call(c);
	output(response);
}

static void on_done(struct quipu_op *op)
{
	finish(op->arg, &op->error);
}

struct quipu_op *bridge_op(struct bridge_call *c)
{
	c->is_operation = true;
	c->op.done = on_done;
	c->op.arg = c;
	return &c->op;
}

static const struct bridge_method *find_method(const char *name)
{
	FOR_EACH_MODULE(m)
	for (const struct bridge_method *it = (*m)->methods; it && it->name; it++)
		if (strcmp(it->name, name) == 0)
			return it;
	return NULL;
}

static int start(struct bridge_call *c, const char *method)
{
	c->method = find_method(method);
	if (!c->method)
		return runtime_fail(&c->error, QUIPU_ERR_INVALID, "invalid",
				    "cannot call %s: no such method", method);
	if (n_calls > CALLS_MAX)
		return runtime_fail(&c->error, QUIPU_ERR_BUSY, "busy",
				    "cannot call %s: %d calls are in progress", method, CALLS_MAX);
	if (params_validate(c, c->method->params))
		return c->error.code;
	return c->method->run ? c->method->run(c) : QUIPU_OK;
}

void bridge_call(struct quipu *q, uint32_t id, const char *method, const char *params, size_t size)
{
	struct bridge_call *c = result_new(sizeof *c);
	int rv;

	c->q = q;
	c->id = id;
	c->params = size ? json_loadb(params, size, JSON_ALLOW_NUL, NULL) : NULL;
	list_append(&calls, &c->link);
	n_calls++;
	rv = start(c, method);
	if (!rv && c->is_operation)
		return;
	if (!rv)
		c->error.code = QUIPU_OK;
	else if (c->op.error.code)
		c->error = c->op.error;
	else if (!c->error.code)
		runtime_fail(&c->error, rv, "failed", "%s failed", method);
	finish(c, &c->error);
}

void bridge_cancel(struct quipu *q, uint32_t id)
{
	LIST_FOREACH(it, &calls) {
		struct bridge_call *c = container_of(it, struct bridge_call, link);

		if (c->id == id) {
			quipu_cancel(q, &c->op);
			runtime_fail(&c->error, QUIPU_ERR_CANCELED, "canceled",
				     "the operation was canceled");
			finish(c, &c->error);
			return;
		}
	}
}

/* ---- Hooks ------------------------------------------------------------------------------- */

void bridge_on_event(struct quipu *q, const struct quipu_event *event, void *arg)
{
	(void)arg;
	FOR_EACH_MODULE(m)
	if ((*m)->on_event)
		(*m)->on_event(q, event);
}

void bridge_flush(struct quipu *q)
{
	FOR_EACH_MODULE(m)
	if ((*m)->flush)
		(*m)->flush(q);
}

void bridge_close(struct quipu *q)
{
	struct list *it;

	while ((it = list_pop(&calls))) {
		struct bridge_call *c = container_of(it, struct bridge_call, link);

		quipu_cancel(q, &c->op);
		free_call(c);
	}
	FOR_EACH_MODULE(m)
	if ((*m)->close)
		(*m)->close(q);
}
