/* The entry into libquipu: local calls, batches and the start of operations. Each obtains what it
 * needs, such as the device lock, and the outermost one commits. */
#include "base/assert.h"
#include "client/runtime/runtime_impl.h"

void runtime_flush_soon(struct quipu *q)
{
	q->runtime->sync_due = true;
	runtime_wake(q);
}

int runtime_enter(struct quipu *q, unsigned needs, struct quipu_error *error)
{
	int rv;

	if (q->runtime->depth == 0)
		runtime_notice_external(q);
	if (needs & RUNTIME_CONNECT && !q->runtime->want_connection)
		quipu_connect(q);
	rv = runtime_check_needs(q, needs, error);
	if (!rv && needs & (RUNTIME_DEVICE | RUNTIME_CONNECT)) {
		rv = holder_acquire(q, error);
		/* A device with damaged keys can still register or link again. */
		if (rv == QUIPU_ERR_STOPPED && needs == RUNTIME_DEVICE)
			rv = QUIPU_OK;
		/* The previous holder may have found that the device must stop. */
		if (!rv)
			rv = runtime_check_needs(q, needs, error);
		runtime_wake(q);
	}
	q->runtime->depth += rv == QUIPU_OK;
	return rv;
}

/* Ends the outermost local call or batch. */
static int finish_call(struct quipu *q, struct quipu_error *error)
{
	struct runtime *rt = q->runtime;
	int rv = QUIPU_OK;

	if (rt->sync_due || db_error(q->db))
		rv = runtime_commit(q, false, error);
	if (!rt->running)
		holder_release_if_due(q);
	return rv;
}

int runtime_leave(struct quipu *q, int rv, struct quipu_error *error)
{
	struct runtime *rt = q->runtime;
	int storage_rv = QUIPU_OK;

	AN(rt->depth);
	if (--rt->depth == 0 && db_in_transaction(q->db)) {
		rt->sync_due = true;
		runtime_wake(q);
	}
	if (rt->depth == 0 && rt->batch == 0)
		storage_rv = finish_call(q, error);
	else if (db_error(q->db))
		storage_rv = runtime_fail_err(error, db_error(q->db));
	return storage_rv ? storage_rv : rv;
}

void quipu_batch_begin(struct quipu *q)
{
	q->runtime->batch++;
}

int quipu_batch_end(struct quipu *q, struct quipu_error *error)
{
	struct runtime *rt = q->runtime;

	/* While events are delivered, the outermost batch belongs to runtime_run(). */
	if (rt->batch <= rt->running)
		return runtime_fail(error, QUIPU_ERR_INVALID, "invalid",
				    "cannot end the batch: none is open");
	if (--rt->batch > rt->running)
		return db_error(q->db) ? runtime_fail_err(error, db_error(q->db)) : QUIPU_OK;
	return finish_call(q, error);
}

void *runtime_op_start(struct quipu *q, const struct runtime_op_type *type, struct quipu_op *user)
{
	if (runtime_enter(q, type->needs, user ? &user->error : NULL)) {
		if (user)
			user->finished = true;
		return NULL;
	}
	q->runtime->depth--; /* runtime_run() commits what the operation writes */
	return ops_add(q, type, user);
}

void quipu_cancel(struct quipu *q, struct quipu_op *user)
{
	ops_cancel(q, user);
	if (!q->runtime->running && !q->runtime->batch)
		holder_release_if_due(q);
}
